//! Notices a disk that has gone back to a snapshot ([`protocol::runs`]). Its node has forgotten votes, entries and attempts, so it ends.

use consensus::MessageKind;
use protocol::runs::{self, RunId};
use protocol::{Envelope, Mutant, ToMaster, ToNode};
use worker::Gateway;

use crate::core::NodeCore;
use crate::{CoreSettings, Output};

impl CoreSettings {
    pub(crate) fn run(&self) -> RunId {
        RunId { boot: self.member.boot, nonce: self.nonce }
    }

    pub(crate) fn new_gateway(&self) -> Gateway {
        let base = if Mutant::RepeatsRequestNumbers.is(self.mutant) { 0 } else { self.run().request_base() };
        Gateway::new().with_base(base).with_mutant(self.mutant)
    }
}

impl NodeCore {
    /// As the leader, refuses a message if its node has had a newer run or session. Returns true if it has.
    pub(crate) fn refuse_superseded(&mut self, envelope: &Envelope<ToMaster>) -> bool {
        let run = RunId::of_session(envelope.boot, envelope.session);
        let mut is_superseded = self.ledger.is_superseded(envelope.from, run);
        // A session with a higher boot number proves nothing: it may be that of a copy which was never admitted.
        if let Some(&(boot, session)) = self.sessions.get(&envelope.from)
            && boot == run.boot
        {
            is_superseded |= session > envelope.session || RunId::of_session(boot, session) != run;
        }
        if !is_superseded || Mutant::HearsOldDisk.is(self.settings.mutant) {
            return false;
        }
        if self.ledger.level() >= runs::LEVEL {
            // If the message was only late, its session has ended, and nobody reads this.
            self.send_to_node(envelope.from, envelope.session, envelope.term, ToNode::OldDisk);
        }
        true
    }

    /// Ends this node if its own ledger has runs or requests of it that it does not remember. This works under any leader.
    pub(crate) fn check_own_past(&mut self) {
        if Mutant::IgnoresOwnPast.is(self.settings.mutant) {
            return;
        }
        let run = self.settings.run();
        if self.ledger.is_superseded(self.me(), run) {
            self.stop_superseded();
        } else if let Some(number) = self.ledger.last_answered(self.me(), run.boot) {
            // A snapshot may have skipped the entry with that request.
            self.check_own_request(number);
        }
    }

    /// Ends this node if it has not made a request that the ledger has decided under its boot number.
    pub(crate) fn check_own_request(&mut self, number: u64) {
        if !self.gateway.has_used(number) {
            self.stop_superseded();
        }
    }

    /// Ends a sole voter that hears another leader of its own term. Its disk is from before the others could vote, and consensus
    /// would let both go on.
    pub(crate) fn check_rival_leader(&mut self, message: &consensus::Message) {
        let is_rival =
            self.is_master() && message.kind() == MessageKind::Heartbeat && message.term() == self.term();
        if is_rival && self.status().voters.len() == 1 {
            self.stop_with_old_disk(
                "this node takes itself for the only voter, but other nodes have elected a leader",
            );
        }
    }

    pub(crate) fn stop_superseded(&mut self) {
        self.stop_with_old_disk(
            "the cluster knows of a start or a request of this node that the node has forgotten",
        );
    }

    pub(crate) fn stop_with_old_disk(&mut self, evidence: &str) {
        let why = format!("{evidence}. Its data folder is out of date, as after a return to a snapshot");
        self.outputs.push(Output::NeedsRepair(why));
    }
}
