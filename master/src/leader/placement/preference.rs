//! The three reasons to pass over the least loaded node. Each narrows the choice that the one before has left.
//!
//! 1. **Time.** A job that may outlast every node gets the one with the most time left.
//! 2. **Packing.** While large jobs wait, a job that reserves cores gets the node with the fewest free ones, so that others can empty.
//! 3. **Inputs.** Of nodes that are about equally loaded, the one that has most of the job's large input files saves their transfer.
//!
//! None of them leads to an overloaded node.

use alloc::vec::Vec;

use protocol::placement_hints::LARGE_FILE_BYTES;
use protocol::{Advantage, JobSpec, StoredFile};

use super::choice::cpu_score;
use super::{Candidate, Resource, score};
use crate::limits::{
    EQUAL_SCORE, OVERLOAD_CPU_PRESSURE_PERMILLE, OVERLOAD_MEMORY_PRESSURE_PERMILLE, SENT_CPU_MILLI,
};

/// The reasons that apply to a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Preferences {
    pub(crate) most_time: bool,
    pub(crate) fullest: bool,
    pub(crate) inputs: bool,
}

impl Preferences {
    pub(super) fn is_none(self) -> bool {
        self == Self::default()
    }

    /// Keeps the preferred ones of `nodes`, which all fit and are sorted by load. Returns the reason if the first is another one now.
    pub(super) fn narrow(self, spec: &JobSpec, nodes: &mut Vec<Candidate<'_>>) -> Option<Advantage> {
        let is_usable = |node: &Candidate<'_>| !is_saturated(spec, node) && !is_stalling(node);
        let mut reason = None;
        if self.most_time && keep_greatest(nodes, |node| is_usable(node).then(|| node.node.offer.lifetime()))
        {
            reason = Some(Advantage::MostTime);
        }
        let fullness =
            |node: &Candidate<'_>| is_usable(node).then(|| core::cmp::Reverse(free_cpu_milli(node)));
        if self.fullest && keep_greatest(nodes, fullness) {
            reason = reason.or(Some(Advantage::Fullest));
        }
        let most_score = score(nodes.first()?) + EQUAL_SCORE;
        // Stalls count through the score here: nodes of one machine all have the same.
        let held = |node: &Candidate<'_>| {
            let is_equal = settled_score(node) <= most_score && !is_saturated(spec, node);
            Some(input_bytes(spec, node)).filter(|bytes| is_equal && *bytes > 0)
        };
        if self.inputs && keep_greatest(nodes, held) {
            reason = reason.or(Some(Advantage::HasInputs));
        }
        reason
    }
}

/// Keeps the nodes with the greatest key, or all if none has one. Returns true if the first node is another one now.
fn keep_greatest<K: Ord>(nodes: &mut Vec<Candidate<'_>>, key: impl Fn(&Candidate<'_>) -> Option<K>) -> bool {
    let first = nodes.first().map(|node| node.node.id);
    let greatest = nodes.iter().map(&key).max().flatten();
    nodes.retain(|node| key(node) == greatest);
    first != nodes.first().map(|node| node.node.id)
}

/// The inputs of a job that count for placement.
pub(crate) fn large_inputs(spec: &JobSpec) -> impl Iterator<Item = &StoredFile> {
    spec.extensions.stored_files.iter().filter(|file| file.bytes >= LARGE_FILE_BYTES)
}

fn input_bytes(spec: &JobSpec, node: &Candidate<'_>) -> u64 {
    let held = large_inputs(spec).filter(|file| node.node.offer.has_file(file.sum));
    held.map(|file| file.bytes).fold(0, u64::saturating_add)
}

fn free_cpu_milli(node: &Candidate<'_>) -> u64 {
    u64::from(node.node.load.cpu_total_milli).saturating_sub(node.reserved.of(Resource::Cpu))
}

/// The score, without the processor use of a node that runs nothing: that is left over from its last job or transfer.
fn settled_score(node: &Candidate<'_>) -> u64 {
    if node.node.running == 0 { score(node) - cpu_score(node) } else { score(node) }
}

/// Returns true if, whatever is reserved, less than half of the job's cores is really idle, or its memory is not really free.
fn is_saturated(spec: &JobSpec, node: &Candidate<'_>) -> bool {
    let load = &node.node.load;
    let wanted_milli = match spec.cpu_milli {
        0 => SENT_CPU_MILLI.min(load.cpu_total_milli.into()),
        milli => milli.into(),
    };
    let idle_milli = u64::from(load.cpu_total_milli.saturating_sub(load.cpu_used_milli));
    let free_bytes = load.memory_total_bytes.saturating_sub(load.memory_used_bytes);
    idle_milli < wanted_milli / 2 || free_bytes < spec.memory_bytes.max(load.memory_total_bytes / 20)
}

/// Returns true if the node's processes often wait for a processor or for memory.
fn is_stalling(node: &Candidate<'_>) -> bool {
    let load = &node.node.load;
    load.cpu_pressure_permille >= OVERLOAD_CPU_PRESSURE_PERMILLE
        || load.memory_pressure_permille >= OVERLOAD_MEMORY_PRESSURE_PERMILLE
}
