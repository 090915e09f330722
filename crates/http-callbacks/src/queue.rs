//! The task that makes calls when they are due.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};

use crate::pacer::{Call, CallLimits, CallPacer};

/// Pause before [`Caller::report`] is tried again.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// Makes one kind of calls, and handles their answers.
pub trait Caller: Send + 'static {
    /// The kind.
    type Call: Call;
    /// What became of one try.
    type Answer: Send + 'static;

    /// Makes a call once.
    fn make(&self, call: Arc<Self::Call>) -> impl Future<Output = Self::Answer> + Send + 'static + use<Self>;

    /// Handles the end of a try. Must call [`CallPacer::finished`].
    fn finished(&mut self, call: &Self::Call, answer: Self::Answer, pacer: &SharedPacer<Self::Call>);

    /// Reports all calls that have ended by now at once. Returns false if that must be tried again.
    fn report(&mut self) -> bool {
        true
    }
}

/// The calls of a queue, which its task shares with its owner.
pub struct SharedPacer<C> {
    pacer: Mutex<CallPacer<C>>,
    changed: Notify,
}

impl<C> SharedPacer<C> {
    /// The event loop takes this lock too, so it must be held briefly.
    pub fn lock(&self) -> MutexGuard<'_, CallPacer<C>> {
        self.pacer.lock()
    }
}

/// Makes calls until it is dropped, which cancels those under way.
pub struct CallQueue<C> {
    shared: Arc<SharedPacer<C>>,
    task: AbortHandle,
}

impl<C: Call> CallQueue<C> {
    /// Starts without calls. None is made before `caller` is ready, and none at all if it is `None`.
    pub fn start(
        handle: &Handle,
        limits: CallLimits,
        caller: impl Future<Output = Option<impl Caller<Call = C>>> + Send + 'static,
    ) -> Self {
        let shared =
            Arc::new(SharedPacer { pacer: Mutex::new(CallPacer::new(limits)), changed: Notify::new() });
        let of_task = Arc::clone(&shared);
        let task = handle.spawn(async move {
            let Some(caller) = caller.await else { return };
            serve(caller, of_task).await;
        });
        Self { shared, task: task.abort_handle() }
    }

    /// Adds calls that are due now.
    pub fn add(&self, calls: impl IntoIterator<Item = Arc<C>>) {
        let (mut pacer, now) = (self.shared.lock(), Instant::now());
        calls.into_iter().for_each(|call| pacer.add(call, now));
        drop(pacer);
        self.shared.changed.notify_one();
    }

    /// Drops a call that is no longer owed.
    pub fn remove(&self, number: u64) {
        self.shared.lock().remove(number);
    }
}

impl<C> Drop for CallQueue<C> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve<W: Caller>(mut caller: W, shared: Arc<SharedPacer<W::Call>>) {
    let mut under_way = JoinSet::new();
    loop {
        let now = Instant::now();
        let next_due = {
            let mut pacer = shared.lock();
            while let Some(call) = pacer.next(now) {
                let answer = caller.make(Arc::clone(&call));
                under_way.spawn(async move { (call, answer.await) });
            }
            pacer.next_due()
        };
        let wakes_at = if caller.report() { next_due } else { Some(now + REPORT_PAUSE) };
        tokio::select! {
            Some(Ok((call, answer))) = under_way.join_next() => {
                caller.finished(&call, answer, &shared);
                while let Some(Ok((call, answer))) = under_way.try_join_next() {
                    caller.finished(&call, answer, &shared);
                }
            }
            () = shared.changed.notified() => {}
            () = tokio::time::sleep_until(wakes_at.unwrap_or(now).into()), if wakes_at.is_some() => {}
        }
    }
}
