//! Tracks when each leader last heard from each worker. A leader may take an attempt back only after the whole liveness time.

use std::collections::BTreeMap;

use protocol::limits::LIVENESS_MS;
use protocol::{AttemptRef, Boot, Envelope, LossCause, NodeId, ToMaster, WorkerReport};

use crate::invariants::{CheckResult, InvariantChecker, must};
use crate::limits::{MS, TICK_MS};

/// Minimum silence that counts as the whole liveness time. A leader counts ticks, and the first one may follow at once.
const SILENCE_US: u64 = (LIVENESS_MS - 2 * TICK_MS) * MS;

/// Last contacts between leaders and workers, as far as a leader may count them.
#[derive(Default)]
pub(crate) struct ContactTimes {
    contacts: BTreeMap<(usize, NodeId), LastContact>,
    /// Start of each leadership, by node.
    since_us: BTreeMap<usize, u64>,
}

#[derive(Clone, Copy, Debug)]
struct LastContact {
    since_us: u64,
    session: (Boot, u64),
    echo: u64,
    /// Whether the worker was once silent for the whole liveness time in this leadership.
    was_silent: bool,
}

impl ContactTimes {
    /// Starts a leadership. All times without contact count from now.
    pub(crate) fn promoted(&mut self, leader: usize, now_us: u64) {
        self.contacts.retain(|(by, _), _| *by != leader);
        self.since_us.insert(leader, now_us);
    }

    /// Returns the leader's last contact with a node in this leadership.
    fn of(&self, leader: usize, node: NodeId) -> Option<LastContact> {
        let since_us = *self.since_us.get(&leader)?;
        let no_contact = LastContact { since_us, session: (Boot(0), 0), echo: 0, was_silent: false };
        Some(self.contacts.get(&(leader, node)).copied().unwrap_or(no_contact))
    }

    /// Records a report. It counts as contact if it shows that the worker has received a newer answer. Returns true if it
    /// does, and the worker was never silent in this leadership.
    pub(crate) fn report(
        &mut self,
        leader: usize,
        envelope: &Envelope<ToMaster>,
        report: &WorkerReport,
        now_us: u64,
    ) -> bool {
        let Some(no_contact) = self.of(leader, envelope.from) else { return false };
        let contact = self.contacts.entry((leader, envelope.from)).or_insert(no_contact);
        let session = (envelope.boot, envelope.session);
        if session > contact.session {
            contact.session = session;
            contact.echo = 0;
        }
        let is_contact = session == contact.session && report.last_answer > contact.echo;
        if is_contact {
            contact.echo = report.last_answer;
            contact.was_silent |= now_us - contact.since_us >= SILENCE_US;
            contact.since_us = now_us;
        }
        is_contact && !contact.was_silent
    }

    /// `no_run_while_held`: a leader proposes to take an attempt back only from a worker that was silent for the whole liveness
    /// time, or has restarted since. (Only a job that no worker can hold is given to another.) `handover_keeps`: a restart that hands
    /// the attempt over is no such reason.
    pub(crate) fn check_requeue(
        &self,
        checker: &InvariantChecker,
        (leader, name): (usize, NodeId),
        attempt: AttemptRef,
        (cause, boot_now, now_us): (LossCause, impl Fn(NodeId) -> Boot, u64),
    ) -> CheckResult {
        let Some(assigned) = checker.assignment(attempt) else { return Ok(()) };
        let was_silent = self
            .of(leader, assigned.node)
            .is_some_and(|contact| contact.was_silent || now_us - contact.since_us >= SILENCE_US);
        let is_attached = checker.jobs.get(&attempt.job).is_some_and(|job| job.is_lab);
        let is_handed =
            checker.handovers.first_boots.get(&assigned.node).is_some_and(|first| *first <= assigned.boot);
        let lost = match cause {
            LossCause::Restarted if is_attached && checker.handovers.continued.contains(&attempt) => true,
            LossCause::Restarted if boot_now(assigned.node) == Boot(u64::MAX) => true,
            LossCause::Restarted => {
                boot_now(assigned.node) > assigned.boot && (is_attached || !is_handed || was_silent)
            }
            // The lab worker exceeded its time limit, disconnected or registered again, or the attempt never reached one.
            LossCause::Late => {
                checker.lost_attempts.contains(&attempt) || !checker.starts.contains_key(&attempt)
            }
            LossCause::WorkerGone => checker.lost_attempts.contains(&attempt),
            // The simulator has no real programs, so these causes cannot occur.
            LossCause::OutOfMemory | LossCause::Unsupervised => false,
            // Its clients requeue nothing.
            LossCause::Requested => false,
            LossCause::Silent if boot_now(assigned.node) == Boot(u64::MAX) => true,
            LossCause::Abandoned => checker.exiting.contains(&(assigned.node, assigned.boot)),
            LossCause::NotStarted => !checker.starts.contains_key(&attempt),
            LossCause::Silent if assigned.node == name => false,
            LossCause::Silent => was_silent,
        };
        let is_restart = cause == LossCause::Restarted && is_handed;
        must(lost, if is_restart { "handover_keeps" } else { "no_run_while_held" }, || {
            let contact = self.of(leader, assigned.node);
            format!(
                "{name:?} takes {attempt:?} from {assigned:?} ({cause:?}), which is alive and {contact:?}"
            )
        })
    }
}
