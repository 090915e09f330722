//! Messages of the broker link: which ones are accepted, and in which session answers are sent.

use protocol::{
    Answer, Envelope, ExpectedAttempts, Forward, Mutant, NodeId, Refusal, ToMaster, ToNode, WorkerSummary,
};

use crate::core::{LeaderSession, LocalMessage, NodeCore};
use crate::transfers::Transfers;
use crate::{LeaderAddress, Output};

/// With so many sessions, the leader drops those of nodes that are not members.
const SESSIONS: usize = 2 * protocol::limits::MEMBERS;

impl NodeCore {
    /// Follows another leader (possibly this node itself) or none, in a new session.
    pub(crate) fn follow(&mut self, leader: Option<(NodeId, u64)>) {
        if self.following.map(|f| (f.node, f.term)) == leader {
            return;
        }
        self.following = leader.map(|(node, term)| {
            self.last_session += 1;
            LeaderSession { node, term, session: self.last_session }
        });
        self.roster_is_new = false;
        self.links.mark_changed();
        self.leader_silent_ms = 0;
        self.transfers = Transfers::default();
        self.announce_leader();
        self.begin_worker_session();
        self.gateway.set_leader(self.following.map(|following| following.node));
    }

    /// Tells the driver which leader to use. Repeated when the leader's address changed.
    pub(crate) fn announce_leader(&mut self) {
        let me = self.me();
        let other = self.following.filter(|f| f.node != me);
        let leader = other.map(|f| LeaderAddress {
            node: f.node,
            address: self
                .ledger
                .member(f.node)
                .filter(|_| !self.forwards())
                .map(|member| member.broker.clone()),
            session: f.session,
        });
        self.outputs.push(Output::Follow(leader));
    }

    pub(crate) fn send_to_leader(&mut self, body: ToMaster) {
        let Some(following) = self.following else { return };
        let envelope = Envelope {
            from: self.me(),
            boot: self.settings.member.boot,
            session: following.session,
            term: following.term,
            body,
        };
        if following.node == self.me() {
            self.local_messages.push_back(LocalMessage::Master(envelope));
        } else {
            self.outputs.push(Output::ToMaster(envelope));
        }
    }

    /// Delivers the messages that this node has sent to itself since the last round.
    pub(crate) fn deliver_local(&mut self) {
        for _ in 0..self.local_messages.len() {
            match self.local_messages.pop_front() {
                Some(LocalMessage::Master(envelope)) => self.on_message_to_leader(envelope),
                Some(LocalMessage::Node(envelope)) => self.on_message_from_leader(envelope),
                None => return,
            }
        }
    }

    /// Handles a message to the leader. Only the leader of the same term accepts it, and only from the newest session
    /// of the sender.
    pub(crate) fn on_message_to_leader(&mut self, envelope: Envelope<ToMaster>) {
        let (from, boot, session) = (envelope.from, envelope.boot, envelope.session);
        let is_leader = self.master.is_some() && self.consensus.term() == envelope.term;
        if !is_leader {
            if let ToMaster::Forward(Forward { number, .. }) = envelope.body {
                let body = ToNode::Forwarded { number, answer: Answer::Refused(Refusal::NotLeader) };
                self.send_to_node(from, session, envelope.term, body);
            }
            return;
        }
        if self.refuse_superseded(&envelope) {
            return;
        }
        let known = self.sessions.get(&from).copied();
        if known.is_some_and(|known| (boot, session) < known) {
            return;
        }
        if known != Some((boot, session)) {
            // The master's actions so far belong to the earlier session. In the new one, numbers of answers start
            // anew, so an old answer with a high number would make the worker ignore the new ones.
            self.drain_master();
            // During a leadership check, messages were not sent yet. They are dropped, as if they had been lost on the network.
            if let Some(master) = &mut self.master {
                master.drop_unsent(from);
            }
            if self.sessions.len() >= SESSIONS {
                self.sessions.retain(|node, _| self.ledger.member(*node).is_some());
            }
            self.sessions.insert(from, (boot, session));
        }
        if self.refuse_unproven_run(&envelope) || self.refuse_diverged(&envelope) {
            return;
        }
        self.acknowledge_early(&envelope);
        if let Some(master) = &mut self.master {
            master.on_message(&self.ledger, from, boot, session, envelope.body);
            master.record_run(&self.ledger, from);
        }
    }

    /// Does nothing, except for the mutant that acknowledges a job before a majority has it.
    fn acknowledge_early(&mut self, envelope: &Envelope<ToMaster>) {
        if let ToMaster::Forward(Forward { number, request: protocol::Request::Submit { job, .. }, .. }) =
            &envelope.body
            && Mutant::AckBeforeMajority.is(self.settings.mutant)
        {
            let answer = Answer::Accepted { job: *job, replayed: false };
            let body = ToNode::Forwarded { number: *number, answer };
            self.send_to_node(envelope.from, envelope.session, envelope.term, body);
        }
    }

    pub(crate) fn send_to_node(&mut self, to: NodeId, session: u64, term: u64, body: ToNode) {
        let envelope = Envelope { from: self.me(), boot: self.settings.member.boot, session, term, body };
        if to == self.me() {
            self.local_messages.push_back(LocalMessage::Node(envelope));
        } else {
            self.outputs.push(Output::ToNode { to, envelope });
        }
    }

    /// Stops this node, because its ledger has diverged from that of a majority.
    pub(crate) fn stop_diverged(&mut self, index: u64) {
        self.outputs.push(Output::NeedsRepair(format!(
            "at index {index} this node's ledger differs from that of a majority: keep its folder for a look, and start it \
             with an empty one. But if the others have gone back to a snapshot, only this folder has the jobs since then: \
             a repair gives them up, and `understudy recover` from this folder keeps them"
        )));
    }

    fn on_report_answer(&mut self, mut answered: ExpectedAttempts, summary: Option<WorkerSummary>) {
        self.roster = std::mem::take(&mut answered.roster).into();
        self.roster_is_new = true;
        self.retentions.update(&self.roster);
        if let Some(master) = &mut self.master {
            master.set_member_retentions(&self.retentions);
        }
        self.leader_silent_ms = 0;
        self.set_summary(summary);
        self.outputs.push(Output::Roster);
        self.transfers.answered_report = answered.report;
        self.gateway.on_report_answered(answered.report);
        self.worker.on_message(ToNode::Expected(answered));
    }

    /// Handles a message from the leader. Messages of another leader, session or term are ignored.
    pub(crate) fn on_message_from_leader(&mut self, envelope: Envelope<ToNode>) {
        let session = match self.following {
            Some(ours) if Mutant::EarlierSessionHeard.is(self.settings.mutant) => ours.session,
            _ => envelope.session,
        };
        if self.following != Some(LeaderSession { node: envelope.from, term: envelope.term, session }) {
            return;
        }
        match envelope.body {
            ToNode::Forwarded { number, answer } => self.gateway.on_answer(number, answer),
            ToNode::Expected(answered) => self.on_report_answer(answered, None),
            ToNode::ExpectedWithSummary(answered, summary) => self.on_report_answer(answered, Some(*summary)),
            ToNode::Diverged { index } => self.stop_diverged(index),
            ToNode::OldDisk => self.stop_superseded(),
            ToNode::Transferring => {
                self.leader_silent_ms = 0;
                self.note_transfer();
            }
            ToNode::Pending { ref requests, .. } => {
                self.gateway.on_pending(requests);
                self.worker.on_message(envelope.body);
            }
            body @ (ToNode::Dispatch(_)
            | ToNode::Settled { .. }
            | ToNode::Recall { .. }
            | ToNode::TimeLimits { .. }) => self.worker.on_message(body),
        }
    }
}
