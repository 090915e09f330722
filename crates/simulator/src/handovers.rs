//! Restarts that hand their attempts over, jobs with `lost_after`, and the invariants `handover_keeps` and `waited_for`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node_core::{HandedAttempts, Input};
use protocol::absence::RESTART_WAIT_MS;
use protocol::level::RESTART_LEVEL;
use protocol::{AttemptRef, Boot, Job, JobSpec, LossCause, LostAfter, NodeId};

use crate::executor::SimExecutor;
use crate::invariants::{CheckResult, InvariantChecker, must};
use crate::limits::{FIRST_SEED_WITH_HANDOVERS, FIRST_SEED_WITH_HOLDS, MS, SECOND, TICK_MS};
use crate::node::ClusterConfig;
use crate::process_faults::{Fault, FaultEnd};
use crate::world::World;

/// How many of a hundred faults are followed by a restart.
const RESTART_PERCENT: u64 = 60;
/// How long a node waits at most until it may restart.
const PREPARE_US: u64 = 3 * SECOND;

/// What outlasts the run of a node.
pub(crate) struct Handover {
    attempts: HandedAttempts,
    pub(crate) executor: SimExecutor,
    /// Ends of attempts that no run has heard of yet.
    pub(crate) ends: Vec<Input>,
}

/// What the checks know about restarts and waits.
#[derive(Default)]
pub(crate) struct HandoverHistory {
    /// The first of the runs that have handed their attempts on to the current one.
    pub(crate) first_boots: BTreeMap<NodeId, Boot>,
    /// Runs that restarted after the cluster had recorded their announcement, and when. Removed if the attempts are not handed on.
    announced: BTreeMap<NodeId, (Boot, u64)>,
    /// Attempts that a later run has adopted.
    pub(crate) continued: BTreeSet<AttemptRef>,
    /// When the leader last heard of a node, while no silence of it was recorded or about to be.
    pub(crate) heard_us: BTreeMap<NodeId, u64>,
    /// The setting `queue.lost_after`.
    pub(crate) lost_after: Option<LostAfter>,
}

impl ClusterConfig {
    /// Other seeds draw no number for handovers, so their histories do not depend on them.
    fn has_handovers(self) -> bool {
        self.seed % FIRST_SEED_WITH_HOLDS >= FIRST_SEED_WITH_HANDOVERS
    }

    /// Not where older programs run, which may keep the level too low until the end.
    fn has_lost_after(self) -> bool {
        self.has_handovers() && !self.has_old_programs()
    }

    /// The setting `queue.lost_after`.
    pub(crate) fn lost_after(self) -> Option<LostAfter> {
        match self.seed % 7 {
            _ if !self.has_lost_after() => None,
            0 => Some(LostAfter::Fixed(5_000)),
            1 => Some(LostAfter::Auto),
            _ => None,
        }
    }

    /// Gives some jobs a `lost_after` that is longer than some faults, and shorter than others.
    pub(crate) fn add_lost_after(self, spec: &mut JobSpec, number: u64) {
        if self.has_lost_after() && number % 3 == 1 && spec.extensions.recodex.is_none() {
            spec.extensions.lost_after = Some(LostAfter::Fixed(4_000 + 1_000 * (number % 5)));
        }
    }
}

impl World<'_> {
    /// Sometimes has a node restart, at about the time of another fault.
    pub(crate) fn maybe_restart_one(&mut self) {
        if !self.config.has_handovers() || !self.rng.percent(RESTART_PERCENT) {
            return;
        }
        let Some(host) = self.pick_node() else { return };
        let after_us = self.rng.below(SECOND);
        self.begin_fault(after_us, FaultEnd::PrepareRestart(host, self.nodes[host].boot));
    }

    pub(crate) fn prepare_restart(&mut self, host: usize, boot: Boot) {
        let is_allowed = |core: &node_core::NodeCore| core.level() >= RESTART_LEVEL || core.is_adopting();
        if self.nodes[host].run(boot).is_some_and(|running| is_allowed(&running.core)) {
            self.log(|| format!("n{} is told to restart", host + 1));
            self.push_input(host, Input::Restart);
            let patience_us = if self.rng.percent(20) { self.rng.below(30 * MS) } else { PREPARE_US };
            self.begin_fault(MS, FaultEnd::HandOver(host, boot, self.now_us + patience_us));
        }
    }

    /// Ends a run once it may restart, or at `until_us`. Its programs go on.
    pub(crate) fn hand_over(&mut self, host: usize, boot: Boot, until_us: u64) {
        let id = self.nodes[host].id;
        let Some(running) = self.nodes[host].run(boot).filter(|running| !running.core.is_leaving()) else {
            return;
        };
        let may_restart = running.core.may_restart();
        if running.paused || (!may_restart && self.now_us < until_us) {
            return self.begin_fault(10 * MS, FaultEnd::HandOver(host, boot, until_us));
        }
        // A leader that has not heard the node for long may be about to requeue its attempts.
        let is_alive = running.core.roster_is_new()
            && running.core.leaderless_ms() == 0
            && running.core.roster().iter().any(|node| node.id == id && node.alive);
        let handover = Handover {
            attempts: running.core.handed_attempts(),
            executor: std::mem::take(&mut running.executor),
            ends: running.inbox.take_ends(),
        };
        self.counts.fault(Fault::Handover);
        self.log(|| format!("n{} restarts (prepared: {may_restart}) with {:?}", host + 1, handover.attempts));
        let announced = self.checker.handovers.announced.get(&id).copied();
        let announced = if may_restart && is_alive { Some((boot, self.now_us)) } else { announced };
        let down_us = self.down_us();
        self.nodes[host].disk.close(&mut self.rng);
        self.end(host);
        // Sometimes the new program is killed before it has read the record.
        if !self.rng.percent(10) {
            self.nodes[host].handover = Some(handover);
            self.checker.handovers.announced.extend(announced.map(|announced| (id, announced)));
        }
        self.begin_fault(down_us, FaultEnd::Restart(host));
        // And sometimes the next run restarts at once, before its adoption is committed.
        if self.rng.percent(20) && self.now_us < self.faults_until_us {
            let again_us = down_us + self.rng.between(1, 20 * MS);
            self.begin_fault(again_us, FaultEnd::PrepareRestart(host, Boot(boot.0 + 1)));
        }
    }

    /// Gives a new run what the one before has left.
    pub(crate) fn take_over(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        match (node.handover.take(), &mut node.running) {
            (Some(Handover { attempts, executor, ends }), Some(running)) => {
                running.core.adopt(attempts);
                running.executor = executor;
                ends.into_iter().for_each(|end| running.inbox.put(end));
            }
            _ => node.first_boot = node.boot,
        }
        self.checker.handovers.first_boots.insert(node.id, node.first_boot);
    }
}

impl InvariantChecker {
    /// Records that a run has ended, and its programs with it.
    pub(crate) fn programs_ended(&mut self, node: NodeId) {
        self.handovers.announced.remove(&node);
    }

    /// Moves an attempt to a later run. `handover_keeps`: that run has got it from the run that had it.
    pub(crate) fn continued(&mut self, attempt: AttemptRef, after: &Arc<Job>) -> CheckResult {
        let index = attempt.attempt as usize - 1;
        let boot = after.attempts.get(index).map_or(Boot(0), |attempt| attempt.boot);
        self.handovers.continued.insert(attempt);
        let known = self.jobs.get_mut(&attempt.job).and_then(|known| known.attempts.get_mut(index));
        let before = known.map(|assigned| std::mem::replace(&mut assigned.boot, boot));
        must(before.is_some_and(|before| before <= boot), "handover_keeps", || {
            format!("{attempt:?} moves from {before:?} to {boot:?}")
        })
    }

    /// Checks the loss of an attempt.
    /// - `handover_keeps`: an announced restart loses no attempt of the node's own slots. (That none starts twice is always checked.)
    /// - `waited_for`: an attempt is not given up before its node was silent for `lost_after`, unless the node is no member any more.
    pub(crate) fn check_loss(
        &self,
        now_us: u64,
        attempt: AttemptRef,
        cause: LossCause,
        job: &Job,
    ) -> CheckResult {
        let Some(assigned) = self.assignment(attempt) else { return Ok(()) };
        if !matches!(cause, LossCause::Silent | LossCause::Restarted)
            || self.replicas.left.contains(&assigned.node)
        {
            return Ok(());
        }
        let is_own = self.jobs.get(&attempt.job).is_some_and(|known| !known.is_lab);
        let first_boot = self.handovers.first_boots.get(&assigned.node).copied().unwrap_or(Boot(0));
        let is_handed = self.handovers.announced.get(&assigned.node).is_some_and(|(boot, at_us)| {
            (first_boot..=*boot).contains(&assigned.boot)
                && now_us + PREPARE_US < at_us + RESTART_WAIT_MS * MS
        });
        must(!(is_own && is_handed), "handover_keeps", || {
            format!("{attempt:?} is lost ({cause:?}) although {assigned:?} was handed over")
        })?;
        let Some(LostAfter::Fixed(wait_ms)) = job.spec.extensions.lost_after.or(self.handovers.lost_after)
        else {
            return Ok(());
        };
        let silent_us = now_us - self.handovers.heard_us.get(&assigned.node).copied().unwrap_or(0);
        // A leader counts ticks, and the first one may follow at once.
        must(cause != LossCause::Silent || silent_us >= (wait_ms - 2 * TICK_MS) * MS, "waited_for", || {
            format!("{attempt:?} is lost after a silence of {} ms, not {wait_ms}", silent_us / MS)
        })
    }
}
