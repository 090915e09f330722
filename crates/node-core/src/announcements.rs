//! Keeps the leader from recording a copy of a member as the member's next run ([`protocol::copies`]).

use std::collections::BTreeMap;

use protocol::copies::{IS_COPY, Process, Reach, Verdict, judge_announcement};
use protocol::{Answer, Envelope, Forward, NodeId, Refusal, Request, ToMaster, ToNode};

use crate::core::NodeCore;

impl NodeCore {
    /// Sets what this node has found at the addresses of its peers. Before the first call, it believes every request to join.
    pub fn set_reaches(&mut self, reaches: BTreeMap<NodeId, Reach>) {
        self.reaches = Some(reaches);
    }

    /// Refuses a request to join from a process that is not known to be the member. Returns true if it has.
    pub(crate) fn refuse_unproven_run(&mut self, envelope: &Envelope<ToMaster>) -> bool {
        let ToMaster::Forward(Forward { number, request, .. }) = &envelope.body else { return false };
        let (Request::Join { member, .. } | Request::JoinEphemeral { member, .. }) = request else {
            return false;
        };
        let Some(reaches) = &self.reaches else { return false };
        let Some(known) = self.ledger.member(member.id) else { return false };
        let is_leader = member.id == self.me();
        let reach = match is_leader {
            true => Reach::Answers(Process::of(&self.settings.member, 0)),
            false => reaches.get(&member.id).cloned().unwrap_or_default(),
        };
        // A node ends at once if its own request is refused for good, and the reach may be an iteration behind.
        let is_own_request = !is_leader && envelope.from == member.id && envelope.boot == member.boot;
        let (name, link) = (&known.name, &known.link);
        let refusal = match judge_announcement(member, known, &reach, self.settings.mutant) {
            Verdict::Accept => return false,
            Verdict::Copy if !is_own_request => {
                Refusal::Impossible(format!("another process is the node {name}, at {link}: {IS_COPY}"))
            }
            Verdict::Copy | Verdict::Wait => {
                Refusal::NotNow(format!("the leader has not reached this run of {name} at {link} yet"))
            }
        };
        let body = ToNode::Forwarded { number: *number, answer: Answer::Refused(refusal) };
        self.send_to_node(envelope.from, envelope.session, envelope.term, body);
        true
    }
}
