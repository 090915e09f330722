//! Chooses among the nodes that fit a job, and records what has decided.

use alloc::vec::Vec;

use protocol::{Advantage, Comparison, JobSpec, NodeFigures, NodeId, PlacementReason};

use super::{Candidate, Policy, Preferences, RunsJobs, find_obstacles};
use crate::limits::{CPU_PRESSURE_PERMILLE, MEMORY_PRESSURE_PERMILLE, SENT_CPU_MILLI, SLOTS_PERMILLE};

/// A smaller difference in a measured part of the score may not show in whole percents.
const VISIBLE_SCORE: u64 = 10;

/// The node that gets a job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chosen<'a> {
    pub(crate) best: Candidate<'a>,
    /// The least loaded of the others.
    runner_up: Option<Candidate<'a>>,
    /// Number of nodes that fit.
    pub(crate) candidates: u32,
    /// Why the least loaded node was passed over, if it was.
    preference: Option<Advantage>,
}

impl Chosen<'_> {
    /// The reason without figures.
    pub(crate) fn reason(&self) -> PlacementReason {
        let candidates = self.candidates;
        match self.preference {
            Some(Advantage::Fullest) => PlacementReason::Fullest { candidates },
            Some(Advantage::HasInputs) => PlacementReason::HasInputs { candidates },
            Some(Advantage::MostTime) => PlacementReason::MostTime { candidates },
            _ if candidates == 1 => PlacementReason::Only,
            _ => PlacementReason::LeastLoaded { candidates, score: score(&self.best) },
        }
    }

    /// The reason from [`protocol::figures::LEVEL`] on.
    pub(crate) fn reason_with_figures(&self) -> PlacementReason {
        let chosen = figures(&self.best);
        let Some(runner_up) = &self.runner_up else { return PlacementReason::OnlyWithFigures(chosen) };
        PlacementReason::Compared(Comparison {
            advantage: self.preference.unwrap_or_else(|| advantage(&self.best, runner_up)),
            candidates: u16::try_from(self.candidates).unwrap_or(u16::MAX),
            chosen,
            runner_up: runner_up.node.id,
            runner_up_figures: figures(runner_up),
        })
    }
}

/// Chooses the node for a job. `last` is the node that was chosen last.
pub(crate) fn choose<'a>(
    spec: &JobSpec,
    candidates: impl Iterator<Item = Candidate<'a>>,
    (runs_jobs, policy): (RunsJobs, Policy),
    others_could: bool,
    last: NodeId,
    preferences: Preferences,
) -> Option<Chosen<'a>> {
    let suitable = candidates.filter(|candidate| {
        let mut fits = true;
        find_obstacles(spec, candidate, runs_jobs, others_could, |_| fits = false);
        fits
    });
    let rank = |candidate: &Candidate<'_>| {
        let busy = match policy {
            Policy::Single => (score(candidate), candidate.node.running),
            Policy::Multi => (0, 0),
        };
        (busy, candidate.node.id <= last, candidate.node.id)
    };
    if preferences.is_none() {
        return first_two(suitable, rank);
    }
    let mut nodes: Vec<Candidate<'_>> = suitable.collect();
    nodes.sort_by_cached_key(rank);
    let by_load = Chosen {
        best: *nodes.first()?,
        runner_up: nodes.get(1).copied(),
        candidates: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
        preference: None,
    };
    let preference = preferences.narrow(spec, &mut nodes);
    if preference.is_none() {
        return Some(by_load);
    }
    Some(Chosen { best: *nodes.first()?, runner_up: Some(by_load.best), preference, ..by_load })
}

/// Finds the two nodes with the lowest rank in one pass.
fn first_two<'a, R: Ord + Copy>(
    mut nodes: impl Iterator<Item = Candidate<'a>>,
    rank: impl Fn(&Candidate<'_>) -> R,
) -> Option<Chosen<'a>> {
    let mut chosen = Chosen { best: nodes.next()?, runner_up: None, candidates: 1, preference: None };
    let mut best_rank = rank(&chosen.best);
    let mut second_rank = None;
    for node in nodes {
        chosen.candidates += 1;
        let own = rank(&node);
        if own < best_rank {
            (chosen.runner_up, second_rank) = (Some(chosen.best), Some(best_rank));
            (chosen.best, best_rank) = (node, own);
        } else if second_rank.is_none_or(|second| own < second) {
            (chosen.runner_up, second_rank) = (Some(node), Some(own));
        }
    }
    Some(chosen)
}

/// The load of a candidate: the sum of all kinds, each per mille of its capacity. The lowest score gets the job.
pub(crate) fn score(candidate: &Candidate<'_>) -> u64 {
    score_parts(candidate).iter().map(|(_, part)| part).sum()
}

/// Each kind of load, named by the advantage of having less of it.
fn score_parts(candidate: &Candidate<'_>) -> [(Advantage, u64); 6] {
    let load = &candidate.node.load;
    let cpu = per_mille(load.cpu_used_milli.into(), load.cpu_total_milli.into());
    let slots = per_mille(candidate.own_used.into(), candidate.node.offer.slots.into());
    [
        (Advantage::Cpu, cpu),
        (Advantage::Memory, per_mille(load.memory_used_bytes, load.memory_total_bytes) / 2),
        (Advantage::Slots, slots * SLOTS_PERMILLE / 1_000),
        (Advantage::Sent, cpu_score(candidate) - cpu),
        (Advantage::CpuPressure, u64::from(load.cpu_pressure_permille) * CPU_PRESSURE_PERMILLE / 1_000),
        (
            Advantage::MemoryPressure,
            u64::from(load.memory_pressure_permille) * MEMORY_PRESSURE_PERMILLE / 1_000,
        ),
    ]
}

/// The measured use of the processors, and that of the attempts on their way.
pub(super) fn cpu_score(candidate: &Candidate<'_>) -> u64 {
    let load = &candidate.node.load;
    let sent_milli = u64::from(candidate.sent) * SENT_CPU_MILLI;
    per_mille(u64::from(load.cpu_used_milli) + sent_milli, u64::from(load.cpu_total_milli))
}

fn per_mille(used: u64, total: u64) -> u64 {
    used.saturating_mul(1_000).checked_div(total).unwrap_or(0)
}

/// The kind of load in which the better node leads by most, or what has decided a tie.
fn advantage(best: &Candidate<'_>, other: &Candidate<'_>) -> Advantage {
    if score(best) == score(other) {
        return if best.node.running < other.node.running { Advantage::FewerJobs } else { Advantage::Turn };
    }
    let mut found = Advantage::Slight;
    let mut largest = 0;
    for ((kind, own), (_, others)) in score_parts(best).into_iter().zip(score_parts(other)) {
        let lead = others.saturating_sub(own);
        let is_visible = lead >= VISIBLE_SCORE
            || (kind == Advantage::Slots && best.own_used < other.own_used)
            || (kind == Advantage::Sent && best.sent < other.sent);
        if is_visible && lead > largest {
            (found, largest) = (kind, lead);
        }
    }
    found
}

/// The load of a candidate as people read it.
pub(super) fn figures(candidate: &Candidate<'_>) -> NodeFigures {
    let load = &candidate.node.load;
    let percent = |per_mille: u64| u8::try_from(per_mille / 10).unwrap_or(u8::MAX);
    NodeFigures {
        cpu_percent: percent(per_mille(load.cpu_used_milli.into(), load.cpu_total_milli.into())),
        memory_percent: percent(per_mille(load.memory_used_bytes, load.memory_total_bytes)),
        slots_used: u16::try_from(candidate.own_used).unwrap_or(u16::MAX),
        slots: u16::try_from(candidate.node.offer.slots).unwrap_or(u16::MAX),
        sent: u8::try_from(candidate.sent).unwrap_or(u8::MAX),
        cpu_pressure_percent: percent(load.cpu_pressure_permille.into()),
        memory_pressure_percent: percent(load.memory_pressure_permille.into()),
    }
}
