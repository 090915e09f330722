//! Queue of messages to publish, limited in number and bytes. Adding a message never blocks. If the queue is
//! full, the message is dropped and counted.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use system::StepError;
use system::Waker;

use super::limits::{JOB_SUBSCRIPTIONS, QUEUE_BYTES, QUEUE_ITEMS};
use super::topics::JOB;

/// Counted for each message in the limit, in addition to its bytes.
const OVERHEAD_BYTES: usize = 128;

/// Topic and body.
pub(crate) type Publication = (String, Arc<str>);

/// The queue was full or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PublishQueueFull;

/// Queue for the publisher's thread.
#[derive(Debug)]
pub(crate) struct PublishQueue {
    state: Mutex<PublishQueueState>,
    waker: Waker,
    dropped: AtomicU64,
    /// True if a client has subscribed to jobs. Otherwise jobs need not be serialized.
    jobs_wanted: AtomicBool,
}

#[derive(Debug, Default)]
struct PublishQueueState {
    publications: VecDeque<Publication>,
    bytes: usize,
    closing: bool,
}

impl PublishQueue {
    pub(crate) fn new() -> Result<Self, StepError> {
        let waker = Waker::new().map_err(|error| StepError::new("queueing news", error))?;
        let (dropped, jobs_wanted) = (AtomicU64::new(0), AtomicBool::new(false));
        Ok(Self { state: Mutex::default(), waker, dropped, jobs_wanted })
    }

    /// Wakes the thread when it has work to do.
    pub(crate) fn waker(&self) -> &Waker {
        &self.waker
    }

    /// Adds a message. Never blocks.
    pub(crate) fn put(&self, topic: String, body: Arc<str>) -> Result<(), PublishQueueFull> {
        let bytes = topic.len() + body.len() + OVERHEAD_BYTES;
        let mut state = self.state.lock();
        if state.closing || state.publications.len() >= QUEUE_ITEMS || state.bytes + bytes > QUEUE_BYTES {
            drop(state);
            self.count_dropped(1);
            return Err(PublishQueueFull);
        }
        let first = state.publications.is_empty();
        state.bytes += bytes;
        state.publications.push_back((topic, body));
        drop(state);
        // The first message in the queue wakes the thread. It sends until the queue is empty.
        if first {
            self.waker.wake();
        }
        Ok(())
    }

    /// Takes up to `limit` messages, oldest first.
    pub(crate) fn take(&self, limit: usize) -> Vec<Publication> {
        let mut state = self.state.lock();
        let count = limit.min(state.publications.len());
        let taken: Vec<Publication> = state.publications.drain(..count).collect();
        let bytes: usize = taken.iter().map(|(topic, body)| topic.len() + body.len() + OVERHEAD_BYTES).sum();
        state.bytes -= bytes;
        taken
    }

    /// Refuses new messages. Messages in the queue can still be sent.
    pub(crate) fn close(&self) {
        self.state.lock().closing = true;
        self.waker.wake();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.state.lock().closing
    }

    pub(crate) fn count_dropped(&self, count: u64) {
        self.dropped.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns how many messages were dropped because the queue was full or they were too large.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(crate) fn jobs_wanted(&self) -> bool {
        self.jobs_wanted.load(Ordering::Relaxed)
    }

    pub(crate) fn want_jobs(&self, wanted: bool) {
        self.jobs_wanted.store(wanted, Ordering::Relaxed);
    }
}

/// Subscriptions that include jobs. ZeroMQ reports each new one, and the end of the last one with the same prefix.
#[derive(Debug, Default)]
pub(crate) struct JobSubscriptions {
    known: BTreeSet<Vec<u8>>,
    /// True if there were more than [`JOB_SUBSCRIPTIONS`], so that their ends cannot be tracked.
    many: bool,
}

impl JobSubscriptions {
    /// Records the start or end of a subscription.
    pub(crate) fn record(&mut self, prefix: &[u8], subscribed: bool) {
        let job = JOB.as_bytes();
        if !prefix.starts_with(job) && !job.starts_with(prefix) {
            return;
        }
        if !subscribed {
            self.known.remove(prefix);
        } else if self.known.len() < JOB_SUBSCRIPTIONS {
            self.known.insert(prefix.to_vec());
        } else {
            self.many = true;
        }
    }

    /// Returns true if there may be any.
    pub(crate) fn any(&self) -> bool {
        self.many || !self.known.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_what_comes_and_counts_it() {
        let queue = PublishQueue::new().unwrap();
        for k in 0..QUEUE_ITEMS {
            assert_eq!(queue.put(k.to_string(), "x".into()), Ok(()));
        }
        assert_eq!((queue.put("more".into(), "x".into()), queue.dropped()), (Err(PublishQueueFull), 1));
        assert_eq!(queue.take(2).iter().map(|(topic, _)| topic.as_str()).collect::<Vec<_>>(), ["0", "1"]);
        assert_eq!(queue.put("fits".into(), "x".into()), Ok(()));
        queue.take(usize::MAX);
        let large: Arc<str> = "x".repeat(QUEUE_BYTES / 2).into();
        assert_eq!(queue.put(String::new(), Arc::clone(&large)), Ok(()));
        assert_eq!(queue.put(String::new(), large), Err(PublishQueueFull));
        queue.take(1);
        assert_eq!(queue.state.lock().bytes, 0);
        queue.close();
        assert_eq!(queue.put("late".into(), "x".into()), Err(PublishQueueFull));
    }

    #[test]
    fn jobs_are_wanted_while_any_subscription_covers_them() {
        let mut jobs = JobSubscriptions::default();
        jobs.record(b"info/", true);
        jobs.record(b"jobs", true);
        assert!(!jobs.any());
        for prefix in [&b""[..], b"jo", b"job/echo"] {
            jobs.record(prefix, true);
            assert!(jobs.any(), "{prefix:?}");
            jobs.record(prefix, false);
            assert!(!jobs.any(), "{prefix:?}");
        }
        for k in 0..=JOB_SUBSCRIPTIONS {
            jobs.record(format!("job/{k}").as_bytes(), true);
        }
        for k in 0..=JOB_SUBSCRIPTIONS {
            jobs.record(format!("job/{k}").as_bytes(), false);
        }
        assert!(jobs.any(), "too many to be told apart");
    }
}
