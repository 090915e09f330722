//! What level 1 of the cluster added: fields of a job, commands, and records of the ledger, which are stored in snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fixtures::V0_2_0;
use protocol::{
    Batch, BatchCounts, BatchEnd, BatchRecord, BatchRound, CacheRule, CallLoss, CallSubject, CatchUp,
    ClusterChange, Command, EarlierResult, FinalJob, Fire, JobExtensions, JobId, JobSpec, JobState,
    LeaderTerm, Outcome, Overlap, OwedCall, Parent, RecentSlot, RoundStart, Schedule, ScheduleOrder,
    ScheduleSpec, SlotOutcome, StartTime, WantedEnd, Webhook, submit,
};

use crate::commands::{ORIGIN, check_commands, full_outcome, full_spec, submission};
use crate::{JOB, NODE, OTHER_JOB, WALL_MS};

const BATCH: JobId = JobId(JOB.0 - 1);

fn webhook() -> Arc<Webhook> {
    Arc::new(Webhook {
        url: "https://hooks.example.org:8443/T0/geheim?x=1".to_string(),
        on: vec![JobState::Succeeded, JobState::Failed, JobState::Cancelled],
        body: Some("{\"text\": \"größer: {{text}}\"}".to_string()),
    })
}

fn short_webhook() -> Arc<Webhook> {
    Arc::new(Webhook { url: "http://10.0.0.7/".to_string(), on: Vec::new(), body: None })
}

fn answer(outcome: Option<Outcome>) -> Option<EarlierResult> {
    Some(EarlierResult { job: OTHER_JOB, finished_wall_ms: WALL_MS - 5_000, outcome: outcome.map(Arc::new) })
}

/// A job with every field set.
pub(crate) fn full_spec_of_level_1() -> JobSpec {
    let parent = |on, ended| Parent { job: OTHER_JOB, on, ended };
    let rule = CacheRule { key: [7; 32], max_age_ms: 3_600_000, answer: answer(Some(full_outcome())) };
    let extensions = JobExtensions {
        workdir: Some("/srv/données".to_string()),
        executables: vec!["in/données.bin".to_string()],
        start: Some(StartTime::At(WALL_MS + 90_000)),
        expires: Some(StartTime::After(86_400_000)),
        after: vec![
            parent(WantedEnd::Succeeded, None),
            parent(WantedEnd::Failed, Some(JobState::Failed)),
            parent(WantedEnd::Ended, Some(JobState::Cancelled)),
        ],
        batch: Some(BATCH),
        cache: Some(Box::new(rule)),
        webhooks: vec![webhook(), short_webhook()],
        ..full_spec().extensions
    };
    JobSpec { extensions, ..full_spec() }
}

pub(crate) fn with(extensions: JobExtensions) -> JobSpec {
    JobSpec { extensions, ..submit::defaults("echo") }
}

fn check_new_commands(name: &str, commands: Vec<Command>) {
    let levels: Vec<u16> = commands.iter().map(Command::level).collect();
    assert!(levels.iter().all(|level| *level == 1), "older programs must never see {name}: {levels:?}");
    check_commands(V0_2_0, name, commands);
}

#[test]
fn jobs_with_new_fields_are_read() {
    let none = JobExtensions::default;
    check_new_commands("submit, every field of level 1", vec![submission(full_spec_of_level_1(), Some("k"))]);
    let rule = |answer| Some(Box::new(CacheRule { key: [9; 32], max_age_ms: 0, answer }));
    let jobs = [
        JobExtensions { start: Some(StartTime::After(10_000)), ..none() },
        JobExtensions { expires: Some(StartTime::At(WALL_MS)), ..none() },
        JobExtensions { cache: rule(None), ..none() },
        JobExtensions { cache: rule(answer(None)), ..none() },
        JobExtensions { webhooks: vec![short_webhook()], ..none() },
    ];
    check_new_commands(
        "submit, one field of level 1",
        jobs.map(|extensions| submission(with(extensions), None)).into(),
    );
    let level_0 = JobExtensions {
        workdir: Some("/srv".to_string()),
        executables: vec!["run".to_string()],
        files: BTreeMap::from([("run".to_string(), Bytes::from_static(b"echo"))]),
        ..none()
    };
    check_commands(V0_2_0, "submit, folder and executable file", vec![submission(with(level_0), None)]);
}

#[test]
fn commands_about_waiting_jobs_and_webhooks_are_read() {
    let lost = [CallLoss::Late, CallLoss::TooMany, CallLoss::Forgotten];
    let settle = Command::SettleCalls { delivered: vec![1, 300], lost: (20_001..).zip(lost).collect() };
    check_new_commands("ready, settled calls", vec![Command::Ready { job: JOB }, settle]);
}

#[test]
fn changes_of_the_level_and_the_leader_are_read() {
    let lead = |silent_ms| Command::Configure(ClusterChange::Lead { node: NODE, silent_ms });
    check_new_commands("leaders", vec![lead(None), lead(Some(1_250))]);
    check_commands(V0_2_0, "level", vec![Command::Configure(ClusterChange::Level(1))]);
}

fn schedule_spec(overlap: Overlap, catch_up: CatchUp) -> Arc<ScheduleSpec> {
    let (name, cron) = ("záloha".to_string(), "30 2 * * *".to_string());
    let timezone = "Europe/Prague".to_string();
    Arc::new(ScheduleSpec { name, cron, timezone, overlap, catch_up, job: Arc::new(full_spec()) })
}

/// Every change of a schedule.
pub(crate) fn schedule_orders() -> Vec<ScheduleOrder> {
    let name = || "záloha".to_string();
    let put = |overlap, catch_up, request: Option<[u8; 32]>| {
        let schedule = schedule_spec(overlap, catch_up);
        ScheduleOrder::Put { schedule, is_new: request.is_some(), request }
    };
    vec![
        put(Overlap::Skip, CatchUp::None, Some([3; 32])),
        put(Overlap::Queue, CatchUp::Last, None),
        put(Overlap::Replace, CatchUp::All, None),
        ScheduleOrder::Pause { name: name() },
        ScheduleOrder::Resume { name: name() },
        ScheduleOrder::Remove { name: name() },
        ScheduleOrder::Run { name: name(), job: JOB, key: Some("by hand".to_string()), fingerprint: [4; 32] },
    ]
}

#[test]
fn commands_about_schedules_are_read() {
    let orders = schedule_orders().into_iter().map(|order| Command::Schedule { order, origin: ORIGIN });
    check_new_commands("schedules", orders.collect());
    let fire = Fire {
        name: "záloha".to_string(),
        change: 70_000,
        after_ms: WALL_MS - 60_000,
        upto_ms: WALL_MS,
        slots: vec![WALL_MS - 50_000, WALL_MS - 20_000],
        missed: 300,
    };
    check_new_commands("due schedule", vec![Command::Fire(fire)]);
}

/// The first round of a batch, and a retry.
pub(crate) fn batch_rounds() -> [BatchRound; 2] {
    let start = RoundStart::First { name: "převod".to_string(), webhooks: vec![webhook(), short_webhook()] };
    let round = |start, has_final, specs, key| {
        let jobs = Batch { first: JOB, specs, key, fingerprint: [1; 32] };
        BatchRound { batch: BATCH, start, has_final, jobs }
    };
    let last = JobExtensions {
        retry_of: Some(OTHER_JOB),
        after: vec![Parent { job: BATCH, on: WantedEnd::Ended, ended: None }],
        batch: Some(BATCH),
        ..JobExtensions::default()
    };
    let specs = [full_spec_of_level_1(), with(last)].map(Arc::new);
    [
        round(start, true, specs.to_vec(), Some("batch".to_string())),
        round(RoundStart::Retry { ended: 2 }, false, specs[1..].to_vec(), None),
    ]
}

#[test]
fn commands_about_batches_are_read() {
    let rounds = batch_rounds().map(|round| Command::SubmitBatch { round: Arc::new(round), origin: ORIGIN });
    check_new_commands("rounds of a batch", rounds.into());
    check_new_commands("cancelled batch", vec![Command::CancelBatch { batch: BATCH, origin: ORIGIN }]);
}

pub(crate) const COUNTS: BatchCounts = BatchCounts { open: 1, succeeded: 997, failed: 2, cancelled: 300 };

/// What became of slots, in every way.
pub(crate) fn recent_slots() -> Vec<RecentSlot> {
    let outcomes = [
        SlotOutcome::Job(JOB),
        SlotOutcome::ByHand(OTHER_JOB),
        SlotOutcome::Waits(JOB),
        SlotOutcome::Overlapped(OTHER_JOB),
        SlotOutcome::Dropped,
        SlotOutcome::Missed(300),
    ];
    (WALL_MS..).zip(outcomes).map(|(at_ms, outcome)| RecentSlot { at_ms, outcome }).collect()
}

/// The end of a job and that of a batch.
pub(crate) fn call_subjects() -> [CallSubject; 2] {
    let end = BatchEnd {
        id: BATCH,
        name: "převod".to_string(),
        round: 2,
        state: JobState::Failed,
        counts: COUNTS,
        started_wall_ms: WALL_MS,
        finished_wall_ms: WALL_MS + 5,
    };
    [CallSubject::Job(JOB), CallSubject::Batch(Arc::new(end))]
}

#[test]
fn schedules_in_snapshots_are_read() {
    let schedule = Schedule {
        spec: schedule_spec(Overlap::Queue, CatchUp::All),
        request: Some([3; 32]),
        change: 70_000,
        paused: true,
        paused_until_ms: None,
        settled_ms: WALL_MS,
        waiting: vec![WALL_MS - 2_000, WALL_MS - 1_000],
        last_job: Some(JOB),
        missed: 300,
        recent: recent_slots(),
    };
    V0_2_0.check("snapshot: schedule", &schedule);
}

#[test]
fn batches_in_snapshots_are_read() {
    let ended = BatchRecord {
        steps: Vec::new(),
        submitter: None,
        id: BATCH,
        name: "převod".to_string(),
        order: 300,
        round: 2,
        counts: COUNTS,
        final_job: Some(FinalJob { job: OTHER_JOB, on: WantedEnd::Succeeded, end: Some(JobState::Failed) }),
        jobs: (JOB, 1_300),
        retried: Arc::new(BTreeMap::from([(JOB, JobId(JOB.0 + 2_000))])),
        unsuccessful: Arc::new(BTreeMap::from([
            (OTHER_JOB, JobState::Failed),
            (JobId(JOB.0 + 2_000), JobState::Cancelled),
        ])),
        webhooks: vec![webhook(), short_webhook()],
        submitted_wall_ms: WALL_MS,
        started_wall_ms: WALL_MS + 1,
        finished_wall_ms: Some(WALL_MS + 2),
        ending: Some(200),
    };
    let last = FinalJob { job: OTHER_JOB, on: WantedEnd::Ended, end: None };
    let open = BatchRecord { final_job: Some(last), finished_wall_ms: None, ending: None, ..ended.clone() };
    V0_2_0.check("snapshot: batches", &vec![ended, open]);
}

#[test]
fn owed_calls_and_leaders_in_snapshots_are_read() {
    let call = |(number, about)| OwedCall {
        number,
        about,
        position: 2,
        epoch: 1,
        owed_ms: 86_400_000,
        webhook: webhook(),
    };
    V0_2_0.check("snapshot: owed calls", &(20_001..).zip(call_subjects()).map(call).collect::<Vec<_>>());
    let leader = |silent_ms| LeaderTerm {
        node: NODE,
        name: "worker1".to_string(),
        term: 12,
        since_ms: WALL_MS,
        silent_ms,
    };
    V0_2_0.check("snapshot: leaders", &vec![leader(None), leader(Some(1_250))]);
}
