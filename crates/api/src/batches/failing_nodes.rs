//! Names the nodes that keep failing the jobs of a batch. The leader forgets its pauses when the batch ends, so the attempts are read.

use std::collections::{BTreeMap, BTreeSet};

use master::{FailureStreak, pause_advice};
use node::{NodeView, json};
use node_services::batch_items::{Failure, Item};
use protocol::{BatchRecord, JobState, NodeId, Warning, WarningCode};

/// Most nodes that the warning names.
const NAMED: usize = 5;

/// The end of one attempt, or of one item of a chunk.
struct AttemptEnd {
    at_ms: u64,
    node: NodeId,
    step: Option<usize>,
    is_success: bool,
}

/// A node on which the jobs of a batch keep failing.
struct FailingNode {
    id: NodeId,
    /// The jobs that it has failed in a row.
    failures: u32,
    is_paused: bool,
    /// Jobs like the failed ones succeed on another node. Without that, bad inputs are as likely a cause.
    has_success_elsewhere: bool,
}

pub(super) fn warning(items: &[Item], record: &BatchRecord, view: &NodeView) -> Option<Warning> {
    let is_paused = |id: NodeId| {
        record.end().is_none()
            && view.roster.iter().any(|node| node.id == id && node.offer.pause(record.id).is_some())
    };
    let failing = failing(items, record.started_wall_ms, is_paused);
    let text = warning_text(&failing, |id| json::node_name(&view.ledger, id))?;
    Some(WarningCode::FailingNode.with(text))
}

fn warning_text(failing: &[FailingNode], name: impl Fn(NodeId) -> String) -> Option<String> {
    let first = name(failing.first()?.id);
    let mut parts = Vec::new();
    for node in failing.iter().take(NAMED) {
        let pause = if node.is_paused { " and is paused for the batch" } else { "" };
        parts.push(format!("{} failed {} jobs in a row{pause}", name(node.id), node.failures));
    }
    if failing.len() > NAMED {
        parts.push(format!("so did {} more nodes", failing.len() - NAMED));
    }
    let facts = parts.join(", ");
    if let Some(node) = failing.iter().find(|node| !node.has_success_elsewhere) {
        return Some(format!("{facts}; {}", pause_advice(&name(node.id))));
    }
    Some(format!(
        "{facts}, unlike other nodes; if the machine is the cause, `understudy drain {first}` keeps all jobs away until it is repaired"
    ))
}

/// The nodes that keep failing since `from_ms`, if they are paused or another one succeeds.
fn failing(items: &[Item], from_ms: u64, is_paused: impl Fn(NodeId) -> bool) -> Vec<FailingNode> {
    let mut ends: Vec<AttemptEnd> = items.iter().flat_map(|item| ends_of(item, from_ms)).collect();
    ends.sort_by_key(|end| end.at_ms);
    let mut streaks: BTreeMap<NodeId, FailureStreak> = BTreeMap::new();
    let mut last_steps = BTreeMap::new();
    for end in &ends {
        streaks.entry(end.node).or_default().add(end.is_success);
        last_steps.insert(end.node, end.step);
    }
    // A step that only one node can run fails only there.
    let elsewhere = ends.iter().filter(|end| end.is_success && streaks[&end.node].is_succeeding());
    let good_steps: BTreeSet<Option<usize>> = elsewhere.map(|end| end.step).collect();
    let mut failing = Vec::new();
    for (id, streak) in streaks {
        let is_paused = is_paused(id);
        let has_success_elsewhere = good_steps.contains(&last_steps[&id]);
        if streak.is_failing() && (has_success_elsewhere || is_paused) {
            failing.push(FailingNode { id, failures: streak.failures, is_paused, has_success_elsewhere });
        }
    }
    failing
}

/// The successes of a job, and its worst failure on each node since `from_ms`. The items of a chunk count like jobs.
fn ends_of(item: &Item, from_ms: u64) -> Vec<AttemptEnd> {
    let has_succeeded = item.state == JobState::Succeeded;
    let mut ends = Vec::new();
    let mut failed: BTreeMap<NodeId, Failure> = BTreeMap::new();
    for failure in &item.failures {
        let Failure { node, at_ms, counts } = *failure;
        if counts.succeeded > 0 {
            ends.push(AttemptEnd { at_ms, node, step: item.step, is_success: true });
        }
        if failed.get(&node).is_none_or(|worst| worst.counts.failed_in_a_row <= counts.failed_in_a_row) {
            failed.insert(node, *failure);
        }
    }
    // A job that has only failed, and on several nodes, is itself the more likely cause.
    if has_succeeded || !ends.is_empty() || failed.len() == 1 {
        for Failure { node, at_ms, counts } in failed.into_values().filter(|failure| failure.at_ms >= from_ms)
        {
            for _ in 0..counts.failed_in_a_row {
                ends.push(AttemptEnd { at_ms, node, step: item.step, is_success: false });
            }
        }
    }
    if has_succeeded && let Some(((node, _), at_ms)) = item.attempt.zip(item.finished_ms) {
        ends.push(AttemptEnd { at_ms, node, step: item.step, is_success: true });
    }
    ends
}

#[cfg(test)]
mod tests {
    use protocol::chunk_rounds::ItemCounts;

    use super::*;

    /// A job that has failed on these nodes, and then perhaps succeeded on one.
    fn job(failed_on: &[u64], succeeded_on: Option<u64>, at_ms: u64) -> Item {
        let state = if succeeded_on.is_some() { JobState::Succeeded } else { JobState::Failed };
        let counts = ItemCounts::ONE_FAILURE;
        Item {
            failures: failed_on.iter().map(|node| Failure { node: NodeId(*node), at_ms, counts }).collect(),
            attempt: succeeded_on.map(|node| (NodeId(node), 0)),
            ..super::super::summary::tests::item(state, Some((0, at_ms)))
        }
    }

    fn named(groups: &[(usize, Item)], from_ms: u64) -> Vec<(u64, u32)> {
        let items: Vec<Item> = groups.iter().flat_map(|(jobs, item)| vec![item.clone(); *jobs]).collect();
        failing(&items, from_ms, |_| false).into_iter().map(|node| (node.id.0, node.failures)).collect()
    }

    #[test]
    fn the_inputs_are_named_as_a_cause_until_a_job_has_succeeded_elsewhere() {
        let text = |items: &[Item]| {
            let failing = failing(items, 0, |id| id == NodeId(1));
            warning_text(&failing, |id| format!("n{}", id.0)).unwrap()
        };
        let facts = "n1 failed 16 jobs in a row and is paused for the batch";
        let undecided = format!("{facts}; {}", pause_advice("n1"));
        let mut items = vec![job(&[1], None, 5); 16];
        assert_eq!(text(&items), undecided);
        items.push(job(&[], Some(1), 4));
        assert_eq!(text(&items), undecided, "an earlier success on the same node");
        items.push(Item { step: Some(1), ..job(&[], Some(2), 6) });
        assert_eq!(text(&items), undecided, "a success of another step");
        items.push(job(&[], Some(2), 7));
        assert!(
            text(&items).starts_with(&format!("{facts}, unlike other nodes; if the machine is the cause"))
        );
    }

    #[test]
    fn the_items_of_a_chunk_count_like_jobs() {
        // Each attempt has its node, its successes, and the failures after those.
        let chunk = |attempts: &[(u64, u32, u32)]| {
            let mut item = job(&[], None, 5);
            for &(node, succeeded, failed_in_a_row) in attempts {
                let counts = ItemCounts { succeeded, failed_in_a_row };
                item.failures.push(Failure { node: NodeId(node), at_ms: 5, counts });
            }
            [(1, item), (1, job(&[], Some(2), 4))]
        };
        assert_eq!(named(&chunk(&[(1, 0, 500)]), 0), [(1, 500)]);
        assert_eq!(named(&chunk(&[(1, 0, 500), (2, 499, 0), (1, 0, 1)]), 0), [(1, 500)]);
        assert_eq!(named(&chunk(&[(1, 495, 5)]), 0), [], "a few bad inputs");
        assert_eq!(named(&chunk(&[(1, 0, 500), (2, 0, 1)]), 0), [], "they fail everywhere");
    }

    #[test]
    fn a_node_is_named_if_it_keeps_failing_while_another_succeeds() {
        let (good, bad) = (job(&[], Some(2), 5), job(&[1], None, 5));
        assert_eq!(named(&[(3, bad.clone()), (1, good.clone())], 0), [(1, 3)]);
        assert_eq!(named(&[(4, job(&[1], Some(2), 5))], 0), [(1, 4)], "its jobs succeeded elsewhere");
        assert_eq!(named(&[(10, bad.clone()), (1, good.clone()), (9, job(&[], Some(1), 4))], 0), [(1, 10)]);
        assert_eq!(named(&[(2, bad.clone()), (1, good.clone())], 0), []);
        assert_eq!(named(&[(30, bad.clone()), (3, job(&[2], None, 5))], 0), [], "it fails everywhere");
        assert_eq!(named(&[(3, job(&[2, 3, 1], None, 4)), (1, good.clone())], 0), [], "three bad inputs");
        assert_eq!(
            named(&[(3, bad.clone()), (1, good.clone()), (1, job(&[], Some(1), 6))], 0),
            [],
            "it is repaired"
        );
        assert_eq!(named(&[(1, job(&[1, 1, 1], None, 5)), (1, good.clone())], 0), [], "one bad input");
        assert_eq!(
            named(&[(3, Item { step: Some(1), ..bad.clone() }), (1, good.clone())], 0),
            [],
            "one bad step"
        );
        assert_eq!(named(&[(3, bad), (1, good)], 6), [], "an earlier round");
    }
}
