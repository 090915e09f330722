//! Threads for calls that may never return. They serve nothing else, and the process does not wait for them at its end.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::mpsc::{SendError, SyncSender, sync_channel};
use std::task::{Context, Poll, ready};
use std::thread;

use nix::libc;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

/// Most threads that look at the paths of jobs at once. A share that hangs keeps about one for each slot.
pub(crate) const MAX_THREADS: usize = 1_024;
/// Most threads that wait for further work, because starting one takes longer than its work.
const IDLE_THREADS: usize = 4;
const NAME: &str = "job-paths";

static THREADS: Threads = Threads::new(MAX_THREADS);

type Work = Box<dyn FnOnce() + Send>;

struct Threads {
    free: Semaphore,
    idle: Mutex<Vec<SyncSender<Work>>>,
}

/// The result of work on such a thread. Dropping it does not stop the work.
#[derive(Debug)]
pub(crate) struct Call<T>(oneshot::Receiver<thread::Result<T>>);

impl<T> Future for Call<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match ready!(Pin::new(&mut self.0).poll(context)) {
            Ok(Ok(done)) => Poll::Ready(done),
            Ok(Err(panic)) => resume_unwind(panic),
            Err(lost) => resume_unwind(Box::new(lost)),
        }
    }
}

/// Starts `work` at once. Fails if no thread is free, or the system can create none.
pub(crate) fn try_start<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<Call<T>> {
    THREADS.try_start(work)
}

/// Runs `work`, which touches paths that a user has named, on a thread that serves nothing else. Waits until one is free.
///
/// # Errors
/// The system can create no thread.
pub async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let permit = THREADS.free.acquire().await.map_err(io::Error::other)?;
    Ok(THREADS.start(permit, work)?.await)
}

/// Whether [`try_start`] would find a thread.
pub(crate) fn has_free() -> bool {
    THREADS.free.available_permits() > 0
}

impl Threads {
    const fn new(limit: usize) -> Self {
        Self { free: Semaphore::const_new(limit), idle: Mutex::new(Vec::new()) }
    }

    fn try_start<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Call<T>> {
        let permit = self.free.try_acquire().map_err(io::Error::other)?;
        self.start(permit, work)
    }

    fn start<T: Send + 'static>(
        &'static self,
        permit: SemaphorePermit<'static>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Call<T>> {
        let (sender, receiver) = oneshot::channel();
        self.execute(Box::new(move || {
            let done = catch_unwind(AssertUnwindSafe(work));
            drop(permit);
            // Nobody waits any more if the attempt has ended.
            let _ = sender.send(done);
        }))?;
        Ok(Call(receiver))
    }

    fn execute(&'static self, mut work: Work) -> io::Result<()> {
        let idle = self.idle.lock().pop();
        if let Some(idle) = idle {
            match idle.send(work) {
                Ok(()) => return Ok(()),
                Err(SendError(unsent)) => work = unsent,
            }
        }
        thread::Builder::new().name(NAME.to_owned()).spawn(move || self.serve(work))?;
        Ok(())
    }

    fn serve(&self, first: Work) {
        let (sender, receiver) = sync_channel(1);
        first();
        loop {
            let mut idle = self.idle.lock();
            if idle.len() >= IDLE_THREADS {
                return;
            }
            idle.push(sender.clone());
            drop(idle);
            let Ok(work) = receiver.recv() else { return };
            work();
        }
    }
}

/// Runs `work` with a table of descriptors of its own, and waits for it. A process that the node starts gets a copy of the node's
/// table, and closing a file on a FUSE share asks its server. So one open file on a hung share would hang every new supervisor.
///
/// `work` must neither use a descriptor that it has not opened, nor return one. Waking a task uses one.
#[expect(unsafe_code, reason = "no library offers `close_range`")]
pub(crate) fn with_own_descriptors<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let apart = || {
        // SAFETY: the call closes only this new thread's copies of the descriptors, which `work` does not use. Before Linux 5.9 it
        // fails and changes nothing.
        unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
        work()
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(NAME.to_owned()).spawn_scoped(scope, apart)?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn work_beyond_the_limit_is_refused_until_a_thread_returns() {
        static TWO: Threads = Threads::new(2);
        let (first_answer, first) = sync_channel::<u8>(1);
        let (_second_answer, second) = sync_channel::<u8>(1);
        let first = TWO.try_start(move || first.recv()).unwrap();
        // Its thread still counts.
        drop(TWO.try_start(move || second.recv()).unwrap());
        assert!(TWO.try_start(|| 0).is_err());
        first_answer.send(1).unwrap();
        assert_eq!(first.await, Ok(1));
        assert_eq!(TWO.try_start(|| 2).unwrap().await, 2);
    }

    #[test]
    fn a_file_that_is_opened_apart_is_not_among_those_that_a_child_would_get() {
        let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let path = file.canonicalize().unwrap();
        let is_open = |table: &str| {
            let mut open = fs::read_dir(table).unwrap().flatten();
            open.any(|entry| entry.path().read_link().is_ok_and(|target| target == path))
        };
        let found = with_own_descriptors(|| {
            let _open = fs::File::open(&path)?;
            Ok([is_open("/proc/thread-self/fd"), is_open("/proc/self/fd")])
        });
        assert_eq!(found.unwrap(), [true, false]);
    }
}
