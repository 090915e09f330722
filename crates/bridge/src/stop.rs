//! Stop signal of a bridge, which also wakes its thread.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use system::Waker;
use tokio::sync::watch;
use zmq::PollItem;

/// Longest duration of one poll.
const MAX_POLL: Duration = Duration::from_secs(60);

/// Tells a bridge to stop. Clones share one signal. After the first signal, the bridge takes nothing new and finishes open work.
/// After the second, it stops at once.
#[derive(Clone, Debug)]
pub struct StopSignal {
    signals: watch::Sender<u8>,
    waker: Arc<Waker>,
}

impl StopSignal {
    /// Creates a signal that is not set.
    ///
    /// # Errors
    /// If the system has no file descriptor left.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { signals: watch::Sender::new(0), waker: Arc::new(Waker::new()?) })
    }

    /// Signals the bridge to stop. A second call makes it stop at once.
    pub fn signal(&self) {
        self.signals.send_modify(|signals| *signals = signals.saturating_add(1));
        self.wake();
    }

    /// Waits until `signal` was called this many times.
    pub(crate) async fn signalled(&self, times: u8) {
        // No error is possible while `self` holds the sender.
        let _ = self.signals.subscribe().wait_for(|signals| *signals >= times).await;
    }

    /// Returns true if the bridge was told to stop.
    #[must_use]
    pub fn is_signalled(&self) -> bool {
        *self.signals.borrow() > 0
    }

    /// Returns true if the bridge was told to stop at once.
    pub(crate) fn is_urgent(&self) -> bool {
        *self.signals.borrow() > 1
    }

    /// Wakes the bridge's thread.
    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Waits until one of the sockets is ready, the time is due or the thread is woken.
    pub(crate) fn poll<'a>(
        &self,
        sockets: impl IntoIterator<Item = PollItem<'a>>,
        due: Option<Instant>,
    ) -> zmq::Result<()> {
        let timeout = due.map_or(MAX_POLL, |due| due.saturating_duration_since(Instant::now()).min(MAX_POLL));
        // Rounded up, because a poll that ends too early would cause an iteration without work.
        let timeout_ms = i64::try_from(timeout.as_micros().div_ceil(1_000)).unwrap_or(i64::MAX);
        let mut items = vec![PollItem::from_fd(self.waker.as_raw_fd(), zmq::POLLIN)];
        items.extend(sockets);
        match zmq::poll(&mut items, timeout_ms) {
            Ok(_) | Err(zmq::Error::EINTR) => self.waker.clear(),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
