//! The port where a node publishes: an XPUB socket on its own thread, behind a guard. A slow
//! subscriber loses messages and delays nobody.

use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use system::StepError;
use system::threads::{self, ThreadEnd};
use tokio::runtime::Handle;
use zmq::{Context, DONTWAIT, PollItem, SNDMORE, Socket};

use super::limits::{BODY_BYTES, HIGH_WATER, ITERATION_PUBLICATIONS, ITERATION_SUBSCRIPTIONS};
use super::queue::{JobSubscriptions, Publication, PublishQueue};
use super::topics::REPEATED;
use crate::guarded_socket::GuardedSocket;

/// Longest time for the last messages to leave the socket when the port closes.
const LINGER_MS: i32 = 100;
/// Longest time for the guard to pass them on after that.
const GUARD_LINGER: Duration = Duration::from_millis(100);

/// The bound port. Dropping it closes the port, which is free afterwards.
#[derive(Debug)]
pub(crate) struct Publisher {
    queue: Arc<PublishQueue>,
    thread: Option<JoinHandle<()>>,
    guarded_socket: GuardedSocket,
}

impl Publisher {
    /// Opens `endpoint` (`tcp://HOST:PORT`), served on `handle`, with a private socket in `folder`. Publishes
    /// the messages in `queue`. `repeats` returns the messages to repeat for a new subscriber. Its argument is
    /// true if agents' messages are wanted too.
    pub(crate) fn start(
        handle: &Handle,
        folder: &Path,
        endpoint: &str,
        queue: Arc<PublishQueue>,
        repeats: impl Fn(bool) -> Vec<Publication> + Send + 'static,
    ) -> Result<Self, StepError> {
        let failed = |why: String| StepError::new(format!("binding the port for news to {endpoint}"), why);
        // The public port goes first, because it may be in use. Early subscribers wait at the guard.
        let guarded_socket = GuardedSocket::open(handle, folder, endpoint).map_err(failed)?;
        let context = Context::new();
        let socket =
            bound(&context, &guarded_socket.private_endpoint()).map_err(|error| failed(error.to_string()))?;
        let jobs = JobSubscriptions::default();
        let publisher =
            PublisherThread { context, socket, queue: Arc::clone(&queue), repeats: Box::new(repeats), jobs };
        let thread = threads::spawn("publisher", move || publisher.run());
        let thread = thread.map_err(|error| failed(error.to_string()))?;
        Ok(Self { queue, thread: Some(thread), guarded_socket })
    }

    /// Returns the bound address, with the actual port if the system chose it.
    pub(crate) fn address(&self) -> String {
        self.guarded_socket.address()
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.queue.close();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("news: the publisher's thread ended by a panic");
        }
        self.guarded_socket.wait_until_empty(GUARD_LINGER);
    }
}

/// Creates the socket that publishes. The guard in front of it limits what comes in.
fn bound(context: &Context, private: &str) -> zmq::Result<Socket> {
    let socket = context.socket(zmq::XPUB)?;
    socket.set_linger(LINGER_MS)?;
    socket.set_sndhwm(HIGH_WATER)?;
    // Reports each subscription, even if another client already has the same one.
    socket.set_xpub_verbose(true)?;
    // No heartbeats: ZMTP 3.0 does not have them, and its libraries would close the
    // connection. The guard detects hosts that are gone.
    socket.bind(private)?;
    Ok(socket)
}

/// State of the thread.
struct PublisherThread {
    context: Context,
    socket: Socket,
    queue: Arc<PublishQueue>,
    repeats: Box<dyn Fn(bool) -> Vec<Publication> + Send>,
    jobs: JobSubscriptions,
}

/// Subscriptions that arrived in one iteration: whether there was any, and whether one includes repeated agents' messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SubscriptionChanges {
    any: bool,
    messages: bool,
}

impl PublisherThread {
    fn run(mut self) -> ThreadEnd {
        let mut end = ThreadEnd::Failed;
        let mut more = false;
        while self.wait(more) {
            let changes = self.subscriptions();
            // Read before the messages are taken. Nothing is queued after the queue is closed, so none can be missed.
            let closing = self.queue.is_closing();
            let publications = self.queue.take(ITERATION_PUBLICATIONS);
            more = publications.len() == ITERATION_PUBLICATIONS;
            for publication in publications {
                self.send(&publication);
            }
            // Repeated after the waiting messages, so that no subscriber receives an older value after a newer one.
            if changes.any {
                for publication in (self.repeats)(changes.messages) {
                    self.send(&publication);
                }
            }
            if closing && !more {
                end = ThreadEnd::Closed;
                break;
            }
        }
        self.queue.want_jobs(false);
        let Self { mut context, socket, .. } = self;
        drop(socket);
        // Returns when the socket is closed.
        if let Err(error) = context.destroy() {
            tracing::warn!(%error, "news: closing the publisher's context");
        }
        end
    }

    /// Waits until there is work to do. Returns false if polling fails, which ends the port.
    fn wait(&self, more: bool) -> bool {
        let mut items = [
            PollItem::from_fd(self.queue.waker().as_raw_fd(), zmq::POLLIN),
            self.socket.as_poll_item(zmq::POLLIN),
        ];
        match zmq::poll(&mut items, if more { 0 } else { -1 }) {
            Ok(_) => self.queue.waker().clear(),
            Err(zmq::Error::EINTR) => {}
            Err(error) => {
                tracing::error!(%error, "news: waiting for the publisher's socket failed, it ends");
                return false;
            }
        }
        true
    }

    /// Reads starts and ends of subscriptions. Each is a byte, 1 or 0, followed by the prefix of the topics.
    fn subscriptions(&mut self) -> SubscriptionChanges {
        let mut changes = SubscriptionChanges::default();
        for _ in 0..ITERATION_SUBSCRIPTIONS {
            let Ok(frame) = self.socket.recv_bytes(DONTWAIT) else { break };
            let Some((subscribed, prefix)) = frame.split_first().filter(|(subscribed, _)| **subscribed <= 1)
            else {
                continue;
            };
            self.jobs.record(prefix, *subscribed == 1);
            if *subscribed == 1 {
                changes.any = true;
                changes.messages |= prefix.starts_with(REPEATED.as_bytes());
            }
        }
        self.queue.want_jobs(self.jobs.any());
        changes
    }

    fn send(&self, (topic, body): &Publication) {
        if body.len() > BODY_BYTES {
            self.queue.count_dropped(1);
            return;
        }
        // A subscriber whose queue is full loses the message, and the socket never blocks. Any error concerns the whole socket,
        // and then the message is lost for all subscribers.
        let sent = self.socket.send(topic.as_bytes(), DONTWAIT | SNDMORE);
        if sent.and_then(|()| self.socket.send(body.as_bytes(), DONTWAIT)).is_err() {
            self.queue.count_dropped(1);
        }
    }
}

#[cfg(test)]
mod tests;
