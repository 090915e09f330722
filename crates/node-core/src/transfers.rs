//! Large messages and entries: they count as signs of life, and requests wait for them (`docs/adr/0026-slow-links.md`).

use consensus::limits::LARGE_ENTRY_BYTES;
use consensus::{LogWrite, Message, MessageKind, PeerId};
use protocol::flow::{self, TRANSFER_PAUSE_MS};
use protocol::limits::LIVENESS_MS;
use protocol::{Envelope, Mutant, NodeId, Request, ToMaster, codec};

use crate::Input;
use crate::core::NodeCore;

/// So many bytes may take long, even if they are few jobs.
const HEAVY_BYTES: usize = 4 << 20;

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// For how long a transfer still counts as going on.
    left_ms: u64,
    /// Numbers of the last report in this session, and of the last one that is answered.
    pub(crate) sent_report: u64,
    pub(crate) answered_report: u64,
}

impl NodeCore {
    /// Whether data travels between the nodes that requests and reads may wait behind.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.transfers.left_ms > 0 && !Mutant::TimesOutInTransfer.is(self.settings.mutant)
    }

    /// If an iteration with these inputs may build or apply a large entry: the messages that the driver has to send in each tick of
    /// that iteration, so that no election begins. Otherwise none.
    #[must_use]
    pub fn keep_alives_during(&self, inputs: &[Input]) -> Vec<Message> {
        let may_take_long = self.last_heavy_index > self.ledger.applied()
            || self.has_heavy_commands()
            || inputs.iter().any(is_heavy);
        if !may_take_long || Mutant::SilentWhileBusy.is(self.settings.mutant) {
            return Vec::new();
        }
        self.consensus.keep_alives()
    }

    fn has_heavy_commands(&self) -> bool {
        let Some(master) = &self.master else { return false };
        let bytes = master.waiting_bytes();
        bytes >= HEAVY_BYTES || (bytes >= LARGE_ENTRY_BYTES && master.has_waiting_batch())
    }

    /// A stream of single jobs makes large entries too, and would lose a tenth of its rate to the driver's changes of thread. An entry
    /// that begins with such a job is not heavy, because only a first command can exceed the leader's limits for one entry.
    pub(crate) fn note_heavy_entries(&mut self, writes: &[LogWrite]) {
        for entry in writes.iter().flat_map(|write| &write.entries) {
            if entry.data.len() >= LARGE_ENTRY_BYTES && !begins_with_single_job(&entry.data) {
                self.last_heavy_index = entry.index;
            }
        }
    }

    /// Whether the log has a large entry that is not applied yet.
    #[must_use]
    pub fn has_large_unapplied(&self) -> bool {
        self.consensus.has_large_unapplied()
    }

    pub(crate) fn note_transfer(&mut self) {
        self.transfers.left_ms = TRANSFER_PAUSE_MS;
    }

    pub(crate) fn tick_transfers(&mut self, tick_ms: u64) {
        self.transfers.left_ms = self.transfers.left_ms.saturating_sub(tick_ms);
        // Entries that each arrive quickly give no sign of a transfer, however many of them wait.
        if self.gateway.take_queue_progress() {
            self.note_transfer();
        }
        self.gateway.set_transferring(self.is_transferring());
    }

    pub(crate) fn on_peer_arriving(&mut self, peer: NodeId) {
        if !Mutant::IgnoresArrivingEntry.is(self.settings.mutant) && self.consensus.arriving(PeerId(peer.0)) {
            self.unled_ms = Some(0);
            self.links.on_message(peer);
            self.note_transfer();
        }
    }

    pub(crate) fn on_broker_arriving(&mut self, from: NodeId, session: u64) {
        if let Some(master) = &mut self.master {
            if !Mutant::IgnoresArrivingData.is(self.settings.mutant) {
                master.on_arriving(&self.ledger, from, session);
            }
        } else if self.following.is_some_and(|leader| leader.node == from && leader.session == session) {
            self.leader_silent_ms = 0;
            if self.transfers.sent_report > self.transfers.answered_report + 1 {
                self.note_transfer();
            }
        }
    }

    /// Gives and takes the signs of life of a follower that is busy with a large entry.
    pub(crate) fn exchange_keep_alives(&mut self, message: &Message) {
        if message.term() != self.consensus.term() {
            return;
        }
        if let Some(master) = self.master.as_mut().filter(|_| message.is_keep_alive()) {
            master.on_log_transfer();
            self.note_transfer();
        }
        // The answer to a heartbeat waits for the disk. A node whose disk hangs is to count as silent.
        let is_writing = self.consensus.has_large_unsynced() && self.disk_hangs.is_none();
        if is_writing
            && message.kind() == MessageKind::Heartbeat
            && !Mutant::SilentWhileWriting.is(self.settings.mutant)
        {
            self.consensus.send_keep_alives();
        }
    }

    /// Prepares the sending of a report, and says if this node hears the leader.
    pub(crate) fn before_report(&mut self, number: u64) {
        self.gateway.on_report_sent(number);
        self.transfers.sent_report = number;
        let hears = self.leader_silent_ms < LIVENESS_MS && !Mutant::NeverSaysHearing.is(self.settings.mutant);
        if hears && self.level() >= flow::LEVEL {
            self.send_to_leader(ToMaster::Hearing);
        }
    }
}

/// Reads the head of a [`protocol::CommandBatch`]: two times, the term, the number of commands, and the variant of the first.
fn begins_with_single_job(entry: &[u8]) -> bool {
    const SUBMIT: u32 = 0;
    matches!(codec::decode_first::<([u64; 4], u32)>(entry), Ok(((_, SUBMIT), _)))
}

fn is_heavy(input: &Input) -> bool {
    let request = match input {
        Input::Peer(message) => return message.bytes() >= HEAVY_BYTES as u64,
        Input::Request { request, .. } => request,
        Input::ToMaster(Envelope { body: ToMaster::Forward(forward), .. }) => &forward.request,
        _ => return false,
    };
    // One job takes little time, whatever its size.
    !matches!(request, Request::Submit { .. }) && worker::request_bytes(request) >= LARGE_ENTRY_BYTES
}
