//! Queues between the event loop and the link's thread: a limited one for each peer. An eventfd wakes the thread.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use parking_lot::Mutex;
use protocol::NodeId;
use system::Waker;

use super::{LeaderEndpoint, RecipientFull};
use crate::link::session_key::{SessionKey, SessionKeySink};

/// Most bytes that wait for one peer. Beyond this, all its waiting messages are dropped.
pub(super) const QUEUE_BYTES: usize = 64 << 20;
/// Counted for each message in this limit, in addition to its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// Receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recipient {
    Master,
    Node(NodeId, u64),
}

#[derive(Debug)]
pub(super) struct LinkMailbox {
    state: Mutex<LinkMailboxState>,
    waker: Waker,
}

#[derive(Debug, Default)]
struct LinkMailboxState {
    closing: bool,
    /// Leader to connect to, until the thread has taken it.
    follow: Option<Option<LeaderEndpoint>>,
    queues: BTreeMap<Recipient, SendQueue>,
    keys: ValidKeys,
    /// True if the thread does not have the current keys yet.
    keys_changed: bool,
}

/// Currently valid keys. There are at most as many as connections on the consensus link.
#[derive(Clone, Debug, Default)]
pub(super) struct ValidKeys {
    /// Keys of the nodes that send to this one.
    pub(super) received: BTreeMap<NodeId, SessionKey>,
    /// Key of this node for the current leader.
    pub(super) confirmed: Option<SessionKey>,
}

#[derive(Debug, Default)]
struct SendQueue {
    messages: VecDeque<Vec<u8>>,
    bytes: usize,
}

/// Command for the thread, except sending.
pub(super) enum ThreadCommand {
    Close,
    Keys(ValidKeys),
    Follow(Option<LeaderEndpoint>),
}

impl LinkMailbox {
    pub(super) fn new() -> io::Result<Self> {
        let waker = Waker::new()?;
        Ok(Self { state: Mutex::default(), waker })
    }

    /// Wakes the thread when it has work to do.
    pub(super) fn waker(&self) -> &Waker {
        &self.waker
    }

    pub(super) fn close(&self) {
        self.state.lock().closing = true;
        self.waker.wake();
    }

    pub(super) fn follow(&self, leader: Option<LeaderEndpoint>) {
        let mut state = self.state.lock();
        state.follow = Some(leader);
        state.queues.remove(&Recipient::Master);
        drop(state);
        self.waker.wake();
    }

    pub(super) fn put(&self, to: Recipient, message: Vec<u8>) -> Result<(), RecipientFull> {
        let mut state = self.state.lock();
        let queue = state.queues.entry(to).or_default();
        let bytes = message.len() + MESSAGE_OVERHEAD_BYTES;
        if queue.bytes > 0 && queue.bytes + bytes > QUEUE_BYTES {
            state.queues.remove(&to);
            return Err(RecipientFull);
        }
        let was_empty = queue.messages.is_empty();
        queue.bytes += bytes;
        queue.messages.push_back(message);
        drop(state);
        // The first message in the queue wakes the thread. It sends until the queue is empty.
        if was_empty {
            self.waker.wake();
        }
        Ok(())
    }

    pub(super) fn next_command(&self) -> Option<ThreadCommand> {
        let mut state = self.state.lock();
        if state.closing {
            return Some(ThreadCommand::Close);
        }
        if std::mem::take(&mut state.keys_changed) {
            return Some(ThreadCommand::Keys(state.keys.clone()));
        }
        state.follow.take().map(ThreadCommand::Follow)
    }

    /// Returns the peers with waiting messages.
    pub(super) fn waiting(&self) -> Vec<Recipient> {
        self.state.lock().queues.keys().copied().collect()
    }

    /// Takes the oldest message for a peer. [`LinkMailbox::put_back`] returns one that could not be sent. Messages wait until the
    /// thread has taken the newest [`ThreadCommand::Keys`], so that none is encrypted with a key that has ended, and those for the
    /// leader also wait for [`ThreadCommand::Follow`], so that none goes to the previous leader.
    pub(super) fn next(&self, to: Recipient) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        if state.keys_changed || (to == Recipient::Master && state.follow.is_some()) {
            return None;
        }
        let queue = state.queues.get_mut(&to)?;
        match queue.messages.pop_front() {
            Some(message) => {
                queue.bytes = queue.bytes.saturating_sub(message.len() + MESSAGE_OVERHEAD_BYTES);
                Some(message)
            }
            None => {
                state.queues.remove(&to);
                None
            }
        }
    }

    pub(super) fn put_back(&self, to: Recipient, message: Vec<u8>) {
        let mut state = self.state.lock();
        if to == Recipient::Master && state.follow.is_some() {
            return;
        }
        let queue = state.queues.entry(to).or_default();
        queue.bytes += message.len() + MESSAGE_OVERHEAD_BYTES;
        queue.messages.push_front(message);
    }

    /// Drops all messages that wait for a peer.
    pub(super) fn drop_queue(&self, to: Recipient) {
        self.state.lock().queues.remove(&to);
    }

    fn change_keys(&self, change: impl FnOnce(&mut ValidKeys)) {
        let mut state = self.state.lock();
        change(&mut state.keys);
        state.keys_changed = true;
        drop(state);
        self.waker.wake();
    }
}

impl SessionKeySink for LinkMailbox {
    fn key_received(&self, key: SessionKey) {
        self.change_keys(|keys| {
            keys.received.insert(key.peer, key);
        });
    }

    fn key_confirmed(&self, key: SessionKey) {
        self.change_keys(|keys| keys.confirmed = Some(key));
    }

    fn key_ended(&self, tag: u64) {
        self.change_keys(|keys| {
            keys.received.retain(|_, key| key.tag != tag);
            keys.confirmed.take_if(|key| key.tag == tag);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_lane_is_emptied_and_the_others_stay() {
        let mailbox = LinkMailbox::new().unwrap();
        let (slow, fine) = (Recipient::Node(NodeId(1), 1), Recipient::Node(NodeId(2), 1));
        mailbox.put(fine, vec![7]).unwrap();
        let large = 8 << 20;
        let accepted = (0..).take_while(|_| mailbox.put(slow, vec![0; large]).is_ok()).count();
        assert_eq!(accepted, QUEUE_BYTES / large - 1, "the bound counts more than the bare bytes");
        assert_eq!(mailbox.waiting(), vec![fine]);
        assert_eq!(mailbox.next(fine), Some(vec![7]));
        assert_eq!(mailbox.put(slow, vec![0; large]), Ok(()), "a repetition finds room");
    }

    #[test]
    fn another_lead_drops_what_waited_for_the_one_before() {
        let mailbox = LinkMailbox::new().unwrap();
        mailbox.put(Recipient::Master, vec![1]).unwrap();
        mailbox.follow(None);
        assert!(mailbox.waiting().is_empty());
    }

    #[test]
    fn nothing_leaves_while_the_thread_has_keys_that_have_ended() {
        let mailbox = LinkMailbox::new().unwrap();
        mailbox.put(Recipient::Master, vec![1]).unwrap();
        mailbox.key_ended(1);
        assert_eq!(mailbox.next(Recipient::Master), None);
        assert!(matches!(mailbox.next_command(), Some(ThreadCommand::Keys(_))));
        assert_eq!(mailbox.next(Recipient::Master), Some(vec![1]));
    }

    #[test]
    fn nothing_for_a_new_lead_leaves_while_the_old_one_is_followed() {
        let mailbox = LinkMailbox::new().unwrap();
        mailbox.put(Recipient::Master, vec![1]).unwrap();
        let old = mailbox.next(Recipient::Master).unwrap();
        mailbox.follow(None);
        mailbox.put(Recipient::Master, vec![2]).unwrap();
        mailbox.put_back(Recipient::Master, old);
        assert_eq!(mailbox.next(Recipient::Master), None);
        assert!(matches!(mailbox.next_command(), Some(ThreadCommand::Follow(None))));
        assert_eq!(mailbox.next(Recipient::Master), Some(vec![2]));
        assert_eq!(mailbox.next(Recipient::Master), None);
    }
}
