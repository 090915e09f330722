//! What an update says of an attempt that may not reach its new time limit.

use std::sync::Arc;

use protocol::placement_hints::{Lifetime, PlacementHints};
use protocol::{
    Adjustment, Boot, Command, FailureReason, ForwardId, JobId, JobSetting, LossCause, NodeId, Outcome,
};

use crate::jobs::time_limits::{LimitedJob, Standing};
use crate::tests::fake_node::{FakeNode, start};

fn origin(number: u64) -> ForwardId {
    ForwardId { gateway: NodeId(9), boot: Boot(1), number, floor: number }
}

/// Starts a job, and gives it a limit of a minute.
fn limited_job(node: &FakeNode) -> (JobId, LimitedJob) {
    node.set_wall_ms(system::clock::wall_ms());
    let job = node.accept(1, "echo", b"");
    node.assign(job);
    let limited = LimitedJob::of(&node.view().ledger.job(job).unwrap());
    let settings = Arc::new(vec![JobSetting::Timeout(Some(60_000))]);
    node.apply(vec![Command::Update { job, settings, is_admin: true, origin: origin(1) }]);
    (job, limited)
}

fn standing_after(end: impl FnOnce(&FakeNode, JobId)) -> Standing {
    let (_app, node) = start();
    let (job, limited) = limited_job(&node);
    assert!(matches!(limited.standing(&node.view()), Standing::Running(..)));
    end(&node, job);
    limited.standing(&node.view())
}

#[tokio::test]
async fn a_lost_or_timed_out_attempt_has_missed_its_limit() {
    let lost = standing_after(|node, job| {
        node.apply(vec![Command::Requeue { job, attempt: 1, cause: LossCause::Silent }]);
    });
    assert!(matches!(lost, Standing::Missed(why) if why.contains("was lost")));

    let timeout = Outcome::failure(FailureReason::Timeout, String::new());
    let timed_out = standing_after(|node, job| node.finish(job, timeout));
    assert!(matches!(timed_out, Standing::Missed(why) if why.contains("out of time")));

    let succeeded = standing_after(|node, job| node.finish(job, Outcome::success("".into())));
    assert!(matches!(succeeded, Standing::Settled));
}

#[tokio::test]
async fn a_requeued_attempt_needs_no_new_limit() {
    let stopping = standing_after(|node, job| {
        node.apply(vec![Command::Adjust { job, adjustment: Adjustment::Requeue(1), origin: origin(2) }]);
    });
    assert!(matches!(stopping, Standing::Settled));
}

#[tokio::test]
async fn a_limit_beyond_the_end_of_the_node_gets_a_warning() {
    let (_app, node) = start();
    let (_, limited) = limited_job(&node);
    for (lifetime, warns) in
        [(Lifetime::Lasting, false), (Lifetime::Left(120_000), false), (Lifetime::Left(5_000), true)]
    {
        let hints = PlacementHints { lifetime, files: Vec::new() };
        node.change_other(|other| hints.add_to(&mut other.offer));
        assert_eq!(limited.node_ends_first(&node.view()).is_some(), warns, "{lifetime:?}");
    }
}
