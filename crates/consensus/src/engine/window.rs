//! Limits the entries on their way to a follower in bytes. The engine counts only messages, and sends another one for each heartbeat
//! that is answered. On a slow link that would fill the queue, partly with copies of one entry.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{self, MessageType};
use raft::{Progress, ProgressState, StateRole};

use super::Consensus;
use crate::limits::{APPEND_WINDOW_BYTES, PROBE_BYTES_MAX};
use crate::{Message, MessageKind, Mutant};

/// The windows of the followers in this leadership.
pub(super) type AppendWindows = BTreeMap<u64, AppendWindow>;

/// The messages with entries that a follower has not confirmed, the oldest first.
#[derive(Default)]
pub(super) struct AppendWindow(VecDeque<SentAppend>);

struct SentAppend {
    last_index: u64,
    bytes: usize,
}

impl AppendWindow {
    /// Counts a message, or takes its entries back if the window is full. The empty message shows whether earlier ones were lost.
    fn admit(&mut self, message: &mut eraftpb::Message, bytes: usize, follower: &mut Progress) {
        // Entries after the message's position are being sent again, so their first copies are lost.
        self.0.retain(|sent| sent.last_index > follower.matched && sent.last_index <= message.index);
        if self.0.iter().map(|sent| sent.bytes).sum::<usize>() < APPEND_WINDOW_BYTES {
            self.0.push_back(SentAppend { last_index: message.index + message.entries.len() as u64, bytes });
            return;
        }
        message.entries.clear();
        follower.next_idx = message.index + 1;
        // A full count pauses the engine. Each confirmation then lets it build one more message.
        follower.ins.reset();
        let mut indexes = self.0.iter().map(|sent| sent.last_index);
        while !follower.ins.full() {
            follower.ins.add(indexes.next().unwrap_or(message.index));
        }
    }
}

impl Consensus {
    /// Applies the limits to the messages that the engine has built since the last round.
    pub(super) fn limit_appends(&mut self) {
        if self.raw.raft.state != StateRole::Leader {
            self.windows.clear();
            return;
        }
        let mut messages = std::mem::take(&mut self.raw.raft.msgs);
        messages
            .retain_mut(|message| message.msg_type != MessageType::MsgAppend || self.limit_append(message));
        self.raw.raft.msgs = messages;
        self.windows.retain(|id, _| self.raw.raft.prs().get(*id).is_some());
    }

    /// Returns false if the message is not to be sent.
    fn limit_append(&mut self, message: &mut eraftpb::Message) -> bool {
        let limits_probes = !self.breaks(Mutant::ProbesWithEntries);
        let has_window = !self.breaks(Mutant::NoLogWindow);
        let Some(follower) = self.raw.raft.mut_prs().get_mut(message.to) else { return true };
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        if follower.state != ProgressState::Replicate {
            if bytes > PROBE_BYTES_MAX && limits_probes {
                message.entries.clear();
            }
        } else if message.index >= follower.next_idx {
            // The message follows entries that were taken back.
            return false;
        } else if bytes > 0 && has_window {
            self.windows.entry(message.to).or_default().admit(message, bytes, follower);
        }
        true
    }

    /// Resumes replication when a follower accepts an empty probe. The engine does that only if the answer confirms something new.
    pub(super) fn end_empty_probe(&mut self, answer: &Message) {
        let raft = &mut self.raw.raft;
        let is_accepted = answer.kind == MessageKind::AppendResponse && !answer.reject && answer.index > 0;
        if !is_accepted || raft.state != StateRole::Leader || answer.term != raft.term {
            return;
        }
        let Some(follower) = raft.mut_prs().get_mut(answer.from.0) else { return };
        if follower.state != ProgressState::Probe || answer.index < follower.matched {
            return;
        }
        let confirms_nothing = answer.index == follower.matched;
        if confirms_nothing {
            follower.become_replicate();
        }
        // A further probe that has not left yet would now keep its entries, which are about to be sent anyway.
        raft.msgs.retain(|probe| probe.to != answer.from.0 || probe.msg_type != MessageType::MsgAppend);
        if confirms_nothing {
            raft.send_append(answer.from.0);
        }
    }
}
