//! Facts in the encoding of the job history: blocks of consecutive facts.

use std::sync::Arc;

use fixtures::{Release, V0_1_0, V0_2_0, V0_3_0, V0_4_0};
use protocol::{
    Adjustment, AttemptRef, CallLoss, Fact, FactKind, FailureReason, JobState, LeaderTerm, LossCause,
    Revision, ScheduleChange,
};

use crate::level_1::{COUNTS, call_subjects, recent_slots};
use crate::level_2::ADJUSTMENTS;
use crate::{JOB, NODE, OTHER_JOB, OTHER_NODE, WALL_MS};

const ATTEMPT: AttemptRef = AttemptRef { job: JOB, attempt: 1 };

fn of_jobs() -> Vec<FactKind> {
    let (job, attempt, node) = (JOB, ATTEMPT, NODE);
    let (succeeded, failed) = (JobState::Succeeded, JobState::Failed);
    vec![
        FactKind::Accepted { job, gateway: OTHER_NODE },
        FactKind::Assigned { attempt, node },
        FactKind::Finished { attempt, node, state: succeeded, reason: None },
        FactKind::Finished { attempt, node, state: failed, reason: Some(FailureReason::Memory) },
        FactKind::Failed { attempt, node, reason: FailureReason::Exit, not_before_ms: 86_400_000 },
        FactKind::Requeued { attempt, node, cause: LossCause::Late, state: JobState::Queued },
        FactKind::Requeued { attempt, node, cause: LossCause::Silent, state: JobState::Scheduled },
        FactKind::Superseded { attempt, node },
        FactKind::Cancelled { job },
        FactKind::Expired { job, reason: FailureReason::Unsatisfiable },
        FactKind::Released { job },
        FactKind::Adopted { attempt, node, state: JobState::Running },
    ]
}

fn of_clusters() -> Vec<FactKind> {
    let (node, name) = (NODE, "worker1".to_string());
    vec![
        FactKind::Joined { node, name: name.clone() },
        FactKind::Opened,
        FactKind::Left { node },
        FactKind::Forgotten { upto: 10_300 },
        FactKind::Recovered { epoch: 1, node, name },
        FactKind::Drained { node, draining: true },
        FactKind::Frozen { frozen: false },
        FactKind::CallDropped { call: 20_001 },
    ]
}

fn of_level_1() -> Vec<FactKind> {
    let (node, name) = (NODE, "worker1".to_string());
    let schedule = || "záloha".to_string();
    let changes = [
        ScheduleChange::Made,
        ScheduleChange::Changed,
        ScheduleChange::Paused,
        ScheduleChange::Resumed,
        ScheduleChange::Removed,
    ];
    let causes = [CallLoss::Late, CallLoss::TooMany, CallLoss::Forgotten];
    let lost = |(about, cause)| FactKind::CallLost {
        call: 20_001,
        about,
        host: "hooks.example.org:8443".to_string(),
        cause,
    };
    let lost = call_subjects().into_iter().cycle().zip(causes).map(lost);
    let mut kinds = vec![
        FactKind::Upgraded { level: 1 },
        FactKind::Led(LeaderTerm { node, name, term: 12, since_ms: WALL_MS, silent_ms: Some(1_250) }),
        FactKind::BatchEnded { batch: OTHER_JOB, round: 2, state: JobState::Failed, counts: COUNTS },
        FactKind::Answered { job: JOB, by: OTHER_JOB },
    ];
    kinds.extend(changes.map(|change| FactKind::ScheduleChanged { name: schedule(), change }));
    kinds.extend(recent_slots().into_iter().map(|slot| FactKind::Slot { schedule: schedule(), slot }));
    kinds.extend(lost);
    kinds
}

fn of_level_2() -> Vec<FactKind> {
    let mut kinds = vec![
        FactKind::Upgraded { level: 2 },
        FactKind::TimeCorrected { back_ms: 3_600_000 },
        FactKind::ScheduleChanged { name: "záloha".to_string(), change: ScheduleChange::Corrected },
    ];
    kinds.extend(ADJUSTMENTS.map(|adjustment| FactKind::Adjusted {
        job: JOB,
        adjustment,
        priority_before: 4,
    }));
    kinds
}

fn of_level_3() -> Vec<FactKind> {
    vec![
        FactKind::Upgraded { level: 3 },
        FactKind::Continued { attempt: ATTEMPT, node: NODE },
        FactKind::Adjusted { job: JOB, adjustment: Adjustment::Requeue(1), priority_before: 4 },
        FactKind::Requeued {
            attempt: ATTEMPT,
            node: NODE,
            cause: LossCause::Requested,
            state: JobState::Queued,
        },
        FactKind::Expired { job: JOB, reason: FailureReason::Input },
    ]
}

/// Checks a block of facts of these kinds, which `first` was the first release to write.
fn check(first: Release, name: &str, kinds: Vec<FactKind>) {
    let fact = |(kind, n): (FactKind, u32)| {
        let rev = Revision { epoch: 1, index: 70_000, n };
        Arc::new(Fact { number: 1_000 + u64::from(n), rev, wall_ms: WALL_MS, kind })
    };
    let block: Vec<Arc<Fact>> = kinds.into_iter().zip(0..).map(fact).collect();
    first.check(&format!("facts of {name}"), &block);
}

#[test]
fn blocks_of_facts_are_read() {
    check(V0_1_0, "jobs", of_jobs());
    check(V0_1_0, "clusters", of_clusters());
    let lost = |cause| FactKind::Requeued { attempt: ATTEMPT, node: NODE, cause, state: JobState::Queued };
    let causes = [LossCause::OutOfMemory, LossCause::Unsupervised];
    check(V0_2_0, "newer losses", causes.map(lost).to_vec());
    check(V0_2_0, "level 1", of_level_1());
    check(V0_3_0, "level 2", of_level_2());
    check(V0_4_0, "level 3", of_level_3());
}
