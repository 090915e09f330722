//! Messages that wait for a sync.
//!
//! A message of a follower or candidate may promise something ("I stored up to 7", "you have my vote"), so it waits
//! until all earlier writes are synced. A leader's messages promise only its term, so they wait only for the write
//! that recorded this term. (With several voters that write is synced before any vote can arrive. A sole voter elects
//! itself at once: without this wait it could lead the same term twice, before and after a crash.)

use crate::Message;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Each message with the write that it waits for.
    pub(crate) waiting: Vec<(u64, Message)>,
    written: u64,
    synced: u64,
    term_written: u64,
}

impl Outbox {
    /// Records a new write. `of_term`: it contains a new term or vote.
    pub(crate) fn wrote(&mut self, number: u64, of_term: bool) {
        self.written = number;
        if of_term {
            self.term_written = number;
        }
    }

    /// Whether all writes are synced.
    pub(crate) fn all_synced(&self) -> bool {
        self.synced == self.written
    }

    /// Whether the last write of a term or vote is synced.
    pub(crate) fn is_term_synced(&self) -> bool {
        self.synced >= self.term_written
    }

    /// Number of the last write.
    pub(crate) fn last_written(&self) -> u64 {
        self.written
    }

    /// Holds a message back until the sync that it depends on.
    pub(crate) fn put(&mut self, message: Message, leader: bool) {
        let until = if leader { self.term_written } else { self.written };
        self.waiting.push((until, message));
    }

    /// The disk has synced `number` and all earlier writes.
    pub(crate) fn synced(&mut self, number: u64) {
        self.synced = self.synced.max(number);
    }

    /// Moves the messages that may be sent now to `into`, in order.
    pub(crate) fn take(&mut self, into: &mut Vec<Message>) {
        let ready = self.waiting.extract_if(.., |(until, _)| *until <= self.synced);
        into.extend(ready.map(|(_, message)| message));
    }
}
