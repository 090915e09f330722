//! Keeps a restore from repeating work with `at_most_once`. The old cluster went on after the backup, so whatever was waiting then may
//! have run since. Jobs that were running need nothing here: they fail as lost.

use master::Ledger;
use protocol::{Adjustment, Boot, Command, ForwardId, JobState, NodeId, ScheduleOrder, adjustment};
use serde::Serialize;

/// What a restore has done about `at_most_once`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PreventedRepeats {
    /// Ids of the jobs that it has held, newest first.
    pub held_jobs: Vec<String>,
    /// Ids of those that it has cancelled instead, because the level of the backup has no holds.
    pub cancelled_jobs: Vec<String>,
    /// Names of the schedules that make no jobs for times before the restore.
    pub skipping_schedules: Vec<String>,
}

/// Returns the commands for the first entry of the new cluster, and what they do.
pub(super) fn prevent_repeats(ledger: &Ledger, wall_ms: u64) -> (Vec<Command>, PreventedRepeats) {
    let (mut commands, mut prevented) = (Vec::new(), PreventedRepeats::default());
    // No node has this id. The boot number rises with each restore, or the ledger would repeat its answers to an earlier one.
    let (boot, mut number) = (Boot(u64::from(ledger.epoch()) + 1), 0);
    let mut origin = || {
        number += 1;
        ForwardId { gateway: NodeId(0), boot, number, floor: number }
    };
    let waiting =
        ledger.newest(None).filter(|job| !job.state.is_terminal() && job.state != JobState::Running);
    for job in waiting.filter(|job| job.spec.extensions.at_most_once).map(|job| job.id) {
        if ledger.level() >= adjustment::LEVEL {
            commands.push(Command::Adjust { job, adjustment: Adjustment::Hold, origin: origin() });
            prevented.held_jobs.push(job.to_string());
        } else {
            commands.push(Command::Cancel { job });
            prevented.cancelled_jobs.push(job.to_string());
        }
    }
    for schedule in ledger.schedules() {
        let stays_paused =
            schedule.paused && schedule.paused_until_ms.is_none_or(|until_ms| until_ms > wall_ms);
        if schedule.spec.jobs().iter().any(|job| job.extensions.at_most_once) && !stays_paused {
            // The end of a pause settles all earlier times without a job.
            let name = || schedule.spec.name.clone();
            let orders = [ScheduleOrder::Pause { name: name() }, ScheduleOrder::Resume { name: name() }];
            commands.extend(orders.map(|order| Command::Schedule { order, origin: origin() }));
            prevented.skipping_schedules.push(name());
        }
    }
    (commands, prevented)
}
