//! What the log lines of facts say.

use logdb::Level;
use protocol::{
    Adjustment, AttemptRef, BatchCounts, FactKind, FailureReason, JobId, JobState, LeaderTerm, LossCause,
    NodeId, RecentSlot, ScheduleChange, SlotOutcome,
};
use text::text_of_time;

use super::name_of;
use super::steps::{Members, Step};

/// The log line of a fact: its level, its kind, the node that it is about, and the text.
pub(super) struct LogLine {
    pub(super) level: Level,
    pub(super) event: &'static str,
    pub(super) node: Option<NodeId>,
    pub(super) message: String,
}

pub(super) fn line_of(what: &FactKind, members: &Members) -> LogLine {
    let info = |event, node, message| LogLine { level: Level::Info, event, node, message };
    let warn = |event, node, message| LogLine { level: Level::Warn, event, node, message };
    match what {
        FactKind::Accepted { job, gateway } => {
            info("accepted", Some(*gateway), step_text(Step::Created, *job, members))
        }
        FactKind::Assigned { attempt, node } => {
            info("dispatched", Some(*node), step_text(Step::Dispatched(*node), attempt.job, members))
        }
        FactKind::Finished { attempt, node, state, reason } => {
            let message = step_text(Step::Result, attempt.job, members) + &ending(*state, *reason);
            info("finished", Some(*node), message)
        }
        FactKind::Failed { attempt, node, reason, .. } => {
            warn("failed", Some(*node), failed(*attempt, &name_of(*node, members), *reason))
        }
        FactKind::Requeued { attempt, node, state: JobState::Failed, .. } => warn(
            "failed",
            Some(*node),
            format!("Gave up {}: too many workers were lost under it", attempt.job),
        ),
        FactKind::Requeued { attempt, node, cause: cause @ LossCause::Requested, .. } => {
            info("requeued", Some(*node), lost_sentence(*attempt, &name_of(*node, members), *cause))
        }
        FactKind::Requeued { attempt, node, cause, .. } => requeued(attempt.job, *node, *cause, members),
        FactKind::Superseded { attempt, node } => {
            let (name, AttemptRef { job, attempt }) = (name_of(*node, members), attempt);
            let message = format!("Late result of attempt {attempt} of {job} from {name} changes nothing");
            info("superseded", Some(*node), message)
        }
        FactKind::Cancelled { job } => info("cancelled", None, format!("Cancelled {job}: somebody asked")),
        FactKind::Expired { job, reason: FailureReason::Exit } => {
            warn("expired", None, format!("Gave up {job}: no other node could run its command"))
        }
        FactKind::Expired { job, reason } => {
            warn("expired", None, format!("Gave up {job} before it ran ({})", reason.name()))
        }
        FactKind::Released { job } => {
            info("released", None, format!("{job} may start now: it waits for a worker"))
        }
        FactKind::Joined { node, name } => info("joined", Some(*node), format!("{name} is a member now")),
        FactKind::Opened => info("opened", None, "Enough voters were in sync: jobs are accepted".to_string()),
        FactKind::Forgotten { upto } => {
            let message = format!("History is past its retention up to the end of job number {upto}");
            info("forgotten", None, message)
        }
        FactKind::Recovered { epoch, node, name } => warn("recovered", Some(*node), recovered(*epoch, name)),
        FactKind::Drained { node, draining } => drained(*node, &name_of(*node, members), *draining),
        FactKind::Adopted { attempt, node, .. } => adopted(*attempt, *node, &name_of(*node, members)),
        FactKind::Continued { attempt, node } => continued(*attempt, *node, &name_of(*node, members)),
        FactKind::Frozen { frozen } => frozen_or_not(*frozen),
        FactKind::CallDropped { call } => {
            warn("unheard", None, format!("Gave up call {call} to the front end: too many are owed to it"))
        }
        FactKind::Led(leader) => info("promoted", Some(leader.node), led(leader)),
        FactKind::Upgraded { level } => info("upgraded", None, upgraded(*level)),
        FactKind::ScheduleChanged { name, change } => schedule_changed(name, *change),
        FactKind::Slot { schedule, slot } => slot_decided(schedule, *slot),
        FactKind::BatchEnded { batch, round, counts, .. } => batch_ended(*batch, *round, *counts),
        FactKind::CallLost { about, host, cause, .. } => warn("webhook", None, cause.describe(about, host)),
        FactKind::TimeCorrected { back_ms } => warn("clock", None, time_corrected(*back_ms)),
        FactKind::Left { node } => {
            warn("left", Some(*node), format!("{} is no member any more", name_of(*node, members)))
        }
        FactKind::Answered { job, by } => info("cached", None, answered_by(*job, *by)),
        FactKind::Adjusted { job, adjustment, .. } => info("adjusted", None, adjusted(*job, *adjustment)),
        FactKind::Updated { job, fields, timeout_ms } => {
            info("updated", None, updated(*job, fields, *timeout_ms))
        }
    }
}

fn time_corrected(back_ms: u64) -> String {
    format!("The time of the cluster goes back {} s: a clock was ahead", back_ms / 1_000)
}

fn step_text(step: Step, job: JobId, members: &Members) -> String {
    let (before, after) = step.text(members);
    format!("{before}{job}{after}")
}

fn adjusted(job: JobId, adjustment: Adjustment) -> String {
    match adjustment {
        Adjustment::Hold => format!("Held {job}: it does not start until it is released"),
        Adjustment::Release => format!("Released {job}: it is not held any more"),
        Adjustment::Priority(priority) => format!("Gave {job} the priority {priority}"),
        Adjustment::Requeue(attempt) => {
            format!("Stopping attempt {attempt} of {job}, to queue the job again")
        }
    }
}

fn updated(job: JobId, fields: &[String], timeout_ms: Option<u64>) -> String {
    let mut line = format!("Updated {job}: {}", fields.join(", "));
    if fields.iter().any(|field| field == "timeout") {
        line +=
            &format!("; its time limit is now {}", timeout_ms.map_or("none".into(), text::exact_duration));
    }
    line
}

fn failed(attempt: AttemptRef, name: &str, reason: FailureReason) -> String {
    let (AttemptRef { job, attempt }, reason) = (attempt, reason.name());
    format!("Attempt {attempt} of {job} failed on {name} ({reason}); it will be tried again")
}

fn recovered(epoch: u32, name: &str) -> String {
    format!("Recovered by hand from the disk of {name}, epoch {epoch}: what was not on that disk is lost")
}

fn led(LeaderTerm { name, term, silent_ms, .. }: &LeaderTerm) -> String {
    match silent_ms {
        Some(silent_ms) => {
            format!("{name} leads in term {term}, {silent_ms} ms after the last word of the leader before")
        }
        None => format!("{name} leads in term {term}"),
    }
}

fn upgraded(level: u16) -> String {
    format!("All nodes are updated: the cluster has level {level} now")
}

fn answered_by(job: JobId, earlier: JobId) -> String {
    format!("{job} never runs: it has the result of {earlier}, which does the same")
}

fn schedule_changed(name: &str, change: ScheduleChange) -> LogLine {
    let done = match change {
        ScheduleChange::Made => "is new",
        ScheduleChange::Changed => "was changed",
        ScheduleChange::Paused => "is paused",
        ScheduleChange::Resumed => "was resumed",
        ScheduleChange::Removed => "was removed",
        ScheduleChange::Corrected => "begins anew at the present time: it was used while a clock was ahead",
    };
    let level = if change == ScheduleChange::Corrected { Level::Warn } else { Level::Info };
    LogLine { level, event: "schedule", node: None, message: format!("Schedule {name} {done}") }
}

fn slot_decided(schedule: &str, RecentSlot { at_ms, outcome }: RecentSlot) -> LogLine {
    let at = text_of_time(at_ms);
    let (level, message) = match outcome {
        SlotOutcome::Job(job) => (Level::Info, format!("Schedule {schedule} made {job} for {at}")),
        SlotOutcome::ByHand(job) => (Level::Info, format!("Schedule {schedule} made {job}: somebody asked")),
        SlotOutcome::Waits(job) => {
            (Level::Info, format!("Schedule {schedule} at {at}: its job waits for the end of {job}"))
        }
        SlotOutcome::Overlapped(job) => {
            (Level::Warn, format!("Schedule {schedule} made no job for {at}: {job} was still open"))
        }
        SlotOutcome::Dropped => (
            Level::Warn,
            format!("Schedule {schedule} makes no job for {at}: it was replaced, paused or changed"),
        ),
        SlotOutcome::Missed(slots) => {
            (Level::Warn, format!("Schedule {schedule} missed {slots} times up to {at}"))
        }
    };
    LogLine { level, event: "slot", node: None, message }
}

fn batch_ended(batch: JobId, round: u32, counts: BatchCounts) -> LogLine {
    let BatchCounts { succeeded, failed, cancelled, .. } = counts;
    let level = if failed + cancelled == 0 { Level::Info } else { Level::Warn };
    let message = format!(
        "Round {round} of batch {batch} has ended: {succeeded} succeeded, {failed} failed, {cancelled} cancelled"
    );
    LogLine { level, event: "batch", node: None, message }
}

fn adopted(attempt: AttemptRef, node: NodeId, name: &str) -> LogLine {
    let AttemptRef { job, attempt } = attempt;
    let message = format!("The worker with attempt {attempt} of {job} is attached to {name} now");
    LogLine { level: Level::Info, event: "adopted", node: Some(node), message }
}

fn continued(attempt: AttemptRef, node: NodeId, name: &str) -> LogLine {
    let AttemptRef { job, attempt } = attempt;
    let message = format!("Attempt {attempt} of {job} is still running after the restart of {name}");
    LogLine { level: Level::Info, event: "continued", node: Some(node), message }
}

fn frozen_or_not(frozen: bool) -> LogLine {
    let (level, event, message) = if frozen {
        (Level::Warn, "frozen", "No evaluations are taken")
    } else {
        (Level::Info, "thawed", "Evaluations are taken again")
    };
    LogLine { level, event, node: None, message: message.to_string() }
}

fn drained(node: NodeId, name: &str, draining: bool) -> LogLine {
    let (event, message) = if draining {
        ("draining", format!("{name} gets no new attempts; what runs there goes on"))
    } else {
        ("undrained", format!("{name} gets attempts again"))
    };
    LogLine { level: Level::Info, event, node: Some(node), message }
}

fn ending(state: JobState, reason: Option<FailureReason>) -> String {
    match (state, reason) {
        (JobState::Succeeded, _) => String::new(),
        (_, Some(reason)) => format!(" ({}: {})", state.name(), reason.name()),
        (_, None) => format!(" ({})", state.name()),
    }
}

fn requeued(job: JobId, node: NodeId, cause: LossCause, members: &Members) -> LogLine {
    let message = format!("Requeued {job}: {} is not counted on for it any more", name_of(node, members));
    LogLine { level: loss_level(cause), event: "requeued", node: Some(node), message }
}

/// Giving back an attempt before its start is part of normal work.
pub(super) fn loss_level(cause: LossCause) -> Level {
    if cause == LossCause::NotStarted { Level::Info } else { Level::Warn }
}

pub(super) fn lost_sentence(attempt: AttemptRef, name: &str, cause: LossCause) -> String {
    let AttemptRef { job, attempt } = attempt;
    match cause {
        LossCause::Silent => format!("Lost attempt {attempt} of {job}: {name} is silent"),
        LossCause::Restarted => format!("Lost attempt {attempt} of {job}: {name} started anew"),
        LossCause::Late => {
            format!(
                "Lost attempt {attempt} of {job}: a worker attached to {name} is late, so others may take it too"
            )
        }
        LossCause::WorkerGone => {
            format!("Lost attempt {attempt} of {job}: the worker attached to {name} is gone")
        }
        LossCause::OutOfMemory => {
            format!(
                "Lost attempt {attempt} of {job}: {name} had no memory left, and the kernel killed its program"
            )
        }
        LossCause::Unsupervised => {
            format!("Lost attempt {attempt} of {job}: the supervisor of its program on {name} was killed")
        }
        LossCause::Abandoned => {
            format!("Took back attempt {attempt} of {job}: {name} was told to end and left it unfinished")
        }
        LossCause::Requested => format!("Took back attempt {attempt} of {job} from {name} on request"),
        LossCause::NotStarted => {
            format!("Took back attempt {attempt} of {job}: {name} has not begun it and another node is free")
        }
    }
}
