//! The leader's side of [`protocol::flow`]: sends attempts as a node's window allows, and tells nodes what is still on its way.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::chunk_rounds::{self, MOVES_VARIABLE, ROUND_VARIABLE};
use protocol::flow::{self, TRANSFER_PAUSE_MS};
use protocol::{AttemptRef, Dispatch, Job, JobSpec, Mutant, NodeId, ToNode, WorkerReport};

use crate::leader::feasibility::nodes_without_command;
use crate::leader::{Master, RequestOrigin};
use crate::ledger::Ledger;
use crate::limits::REPEATED_ANSWERS;

impl Master {
    /// Sends a committed attempt to its worker, as soon as the window has room for it.
    pub(crate) fn dispatch(&mut self, ledger: &Ledger, to: NodeId, attempt: AttemptRef) {
        let Some(job) = ledger.changed_job(attempt.job) else { return };
        let Some(current) = job.current().filter(|current| current.number == attempt.attempt) else { return };
        if self.settings.hold_dispatch {
            return;
        }
        let has_window = !self.breaks(Mutant::NoDispatchWindow);
        let Some(peer) = self.peers.get_mut(&to) else { return };
        if has_window && !peer.dispatches.admit(attempt, job.spec.weight_bytes() as usize) {
            return;
        }
        let mut spec = ledger.with_secrets(&job.spec);
        // Built-in classes have no variables, and a copy of the job would slow them down.
        if let Some(number) = ledger.numbering().number(job.order)
            && !protocol::BUILT_IN_CLASSES.contains(&spec.class.as_str())
        {
            let (original, env) = (job.spec.extensions.original_number, &mut Arc::make_mut(&mut spec).env);
            env.insert(protocol::numbering::VARIABLE.into(), number.to_string());
            env.extend(
                original.map(|number| (protocol::numbering::ORIGINAL_VARIABLE.into(), number.to_string())),
            );
        }
        if ledger.level() >= chunk_rounds::LEVEL && spec.has_rounds() {
            self.describe_round(ledger, job, to, Arc::make_mut(&mut spec));
        }
        let dispatch = Dispatch { attempt, term: current.term, spec };
        self.send(to, ToNode::Dispatch(dispatch));
    }

    /// Tells the runner of a chunk on `node` how many rounds its items have had, and whether to leave their retries to another node.
    fn describe_round(&self, ledger: &Ledger, job: &Job, node: NodeId, sent: &mut JobSpec) {
        sent.env.insert(ROUND_VARIABLE.into(), (job.failures + 1).to_string());
        let mut excluded = nodes_without_command(job);
        excluded.push(node);
        if self.could_run_elsewhere(ledger, &job.spec, &excluded) != Some(false) {
            sent.env.insert(MOVES_VARIABLE.into(), "1".into());
        }
    }

    /// Sends the attempts for which a node's window has room now.
    pub(crate) fn dispatch_admitted(&mut self, ledger: &Ledger, to: NodeId) {
        while let Some(peer) = self.peers.get_mut(&to)
            && let Some(attempt) = peer.dispatches.next_admitted()
        {
            // The job may have been cancelled or taken from the node while it waited.
            let current = ledger.changed_job(attempt.job).and_then(|job| job.current());
            let is_wanted = current.is_some_and(|current| {
                (current.number, current.node) == (attempt.attempt, to) && !current.details.is_requeued
            });
            if is_wanted && !self.requeueing.contains(&attempt) {
                peer.mark_sent(attempt);
                self.dispatch(ledger, to, attempt);
            } else {
                peer.dispatches.remove(attempt);
            }
        }
    }

    /// Handles data of a node that arrives in this session, with the node's reports behind it.
    pub fn on_arriving(&mut self, ledger: &Ledger, from: NodeId, session: u64) {
        let trusts_all = self.breaks(Mutant::TrustsDeafNode);
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.session == session) else { return };
        if peer.contact.hears_leader() || trusts_all {
            peer.reset_silence(self.now_ms);
        }
        if ledger.level() >= flow::LEVEL && peer.contact.take_overdue_answer(self.now_ms) {
            self.send(from, ToNode::Transferring);
        }
    }

    /// Notes that a follower is receiving a large entry.
    pub fn on_log_transfer(&mut self) {
        self.log_transfer_until_ms = self.now_ms + TRANSFER_PAUSE_MS;
    }

    /// Tells a node what it need not repeat, and whether there is a reason to wait. The answer to its report follows.
    pub(crate) fn send_pending(&mut self, ledger: &Ledger, to: NodeId, report: &WorkerReport) {
        let Some(peer) = self.peers.get(&to).filter(|_| ledger.level() >= flow::LEVEL) else { return };
        let boot = peer.boot;
        let origin = |number| RequestOrigin { gateway: to, boot, number };
        if report.last_answer == 0 {
            // An answer may have been lost with the previous session. The node would send its large request once more to get it.
            for (number, answer) in ledger.newest_answers(to, boot).take(REPEATED_ANSWERS) {
                self.answer(origin(*number), answer.clone());
            }
        }
        let requests: Vec<u64> =
            self.submits.range(origin(0)..=origin(u64::MAX)).map(|of| of.number).collect();
        let mut results = report.unsettled.clone();
        results.retain(|attempt| self.results.get(attempt) == Some(&to));
        if requests.len() + results.len() > 0 && !self.breaks(Mutant::NeverSaysPending) {
            self.send(to, ToNode::Pending { requests, results });
        }
        if self.now_ms < self.log_transfer_until_ms {
            self.send(to, ToNode::Transferring);
        }
    }
}
