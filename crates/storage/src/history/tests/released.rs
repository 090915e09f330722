//! Checks that rows and messages of released versions can still be read: job rows, and answers to other nodes.

use fixtures::{Release, V0_1_0, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0};
use protocol::chunk_rounds::ItemCounts;
use protocol::inputs::{InputSource, Section};
use protocol::step::{ListedItem, Step};
use protocol::workdir_id::{FileSystem, SeenFolder, WorkdirId};
use protocol::{
    Attempt, AttemptDetails, AttemptState, CacheRule, EarlierResult, EndRecord, FileKind, FileMetadata,
    FileSum, JobExtensions, LostAfter, NodeFigures, Packages, Parent, PlacementReason, Revision, StartTime,
    StderrRun, StoredFile, WantedEnd, WarningCode, Webhook, codec,
};

use super::*;
use crate::history::rows::JobRow;
use crate::history::sync::{SyncReply, SyncRow, SyncRowBody};

const REV: Revision = Revision { epoch: 1, index: 70_000, n: 3 };

fn attempts() -> Vec<Attempt> {
    use AttemptState::{Cancelled, Failed, Lost, Running, Succeeded, Superseded};
    let attempt = |(number, state)| Attempt {
        number,
        node: NodeId(0xfedc_ba98_7654_3210),
        boot: Boot(3),
        term: 12,
        state,
        reason: (state == Failed).then_some(FailureReason::Quiet),
        exit_code: Some(-1),
        signal: Some(9),
        started_wall_ms: 1_750_000_000_001,
        finished_wall_ms: Some(1_750_000_000_002),
        cpu_ms: Some(300),
        details: AttemptDetails {
            memory_peak_bytes: Some(77 << 20),
            placement: (state != Lost).then_some(PlacementReason::Prefetched { candidates: 2 }),
            ..AttemptDetails::default()
        },
    };
    (1..).zip([Running, Succeeded, Failed, Lost, Superseded, Cancelled]).map(attempt).collect()
}

/// A job in this state, with every field set.
fn full_job(state: JobState) -> Job {
    let mut spec = labelled("sh", &[("štítek", "žlutý")]);
    spec.payload = Bytes::from_static("Grüße".as_bytes());
    let mut outcome = Outcome::failure(FailureReason::Exit, "exit code 3".to_owned());
    outcome.output = Bytes::from_static(&[0xff, b'o']);
    Job {
        id: JobId(0x0191_2345_6789_abcd_ef01_2345_6789_abcd),
        spec: Arc::new(spec),
        order: 300,
        state,
        reason: Some(FailureReason::Exit),
        not_before_ms: Some(86_400_000),
        not_before_wall_ms: Some(1_750_000_000_003),
        submitted_wall_ms: 1_750_000_000_000,
        started_wall_ms: Some(1_750_000_000_001),
        finished_wall_ms: Some(1_750_000_000_004),
        attempts: attempts(),
        failures: 2,
        lost: 1,
        result: Some(Arc::new(outcome)),
        ending: Some(EndRecord { number: 200, rev: REV, clock_ms: 86_400_001 }),
        rev: REV,
    }
}

/// A job that succeeded and has every field that level 1 of the cluster added.
fn full_job_of_level_1() -> Job {
    let mut job = full_job(JobState::Succeeded);
    let parent = |on, ended| Parent { job: JobId(7), on, ended: Some(ended) };
    let webhook = |on, body: Option<&str>| {
        let url = "https://hooks.example.org/T0/geheim".to_owned();
        Arc::new(Webhook { url, on, body: body.map(str::to_owned) })
    };
    let spec = Arc::make_mut(&mut job.spec);
    spec.extensions = JobExtensions {
        start: Some(StartTime::At(1_750_000_000_000)),
        expires: Some(StartTime::After(86_400_000)),
        after: vec![
            parent(WantedEnd::Succeeded, JobState::Succeeded),
            parent(WantedEnd::Ended, JobState::Cancelled),
        ],
        batch: Some(JobId(job.id.0 - 1)),
        cache: Some(Box::new(CacheRule { key: [7; 32], max_age_ms: 3_600_000, answer: None })),
        webhooks: vec![
            webhook(vec![JobState::Failed], Some("{\"a\": \"{{text}}\"}")),
            webhook(Vec::new(), None),
        ],
        ..JobExtensions::default()
    };
    job
}

/// Checks that a row of a job can be read that `first` and later releases have written, and that the job is still written the
/// same way.
fn check_row(first: Release, name: &str, job: &Job) {
    let row = JobRow::of(job);
    for release in first.and_later() {
        let head = release.message(&format!("row of {name}"), job, &row.head);
        let body = row.body.as_ref().map(|body| release.message(&format!("body of {name}"), job, body));
        assert_eq!(JobRow::read(&head, body.as_deref()).as_ref(), Some(job), "{name} of {release:?}");
        assert_eq!((&row.head, &row.body), (&head, &body), "{name} is written as in {release:?}");
    }
}

#[test]
fn rows_of_jobs_are_read() {
    for state in [JobState::Succeeded, JobState::Failed, JobState::Cancelled] {
        check_row(V0_1_0, &format!("a {} job", state.name()), &full_job(state));
    }
    let mut job = full_job(JobState::Failed);
    add_files(&mut job);
    check_row(V0_1_0, "a job with files", &job);
}

fn add_files(job: &mut Job) {
    let files = |name: &str| BTreeMap::from([(name.to_owned(), Bytes::from_static(b"content"))]);
    let spec = Arc::make_mut(&mut job.spec);
    (spec.stdin, spec.extensions.files) = (Some(Bytes::from_static(b"stdin")), files("in.txt"));
    let result = Arc::make_mut(job.result.as_mut().unwrap());
    (result.stderr, result.files) = (Bytes::from_static(b"stderr"), files("out.txt"));
}

#[test]
fn rows_of_jobs_with_fields_of_level_1_are_read() {
    let mut job = full_job_of_level_1();
    check_row(V0_2_0, "a job of level 1", &job);
    add_files(&mut job);
    let extensions = &mut Arc::make_mut(&mut job.spec).extensions;
    (extensions.workdir, extensions.executables) = (Some("/srv".to_owned()), vec!["in.txt".to_owned()]);
    check_row(V0_2_0, "a job of level 1 with files", &job);

    let mut answered = full_job_of_level_1();
    (answered.reason, answered.started_wall_ms, answered.attempts) = (None, None, Vec::new());
    let rule = Arc::make_mut(&mut answered.spec).extensions.cache.as_mut().unwrap();
    let earlier = EarlierResult { job: JobId(8), finished_wall_ms: 1_740_000_000_000, outcome: None };
    rule.answer = Some(earlier);
    assert_eq!(answered.answered_by(), Some(JobId(8)));
    check_row(V0_2_0, "an answered job", &answered);

    let never_ran = Job {
        state: JobState::Failed,
        reason: Some(FailureReason::Dependency),
        result: None,
        ..answered.clone()
    };
    check_row(V0_2_0, "a job that never ran", &never_ran);
}

#[test]
fn rows_of_jobs_with_fields_of_level_2_are_read() {
    let stored = |name: &str, kind| StoredFile {
        name: name.to_owned(),
        kind,
        sum: FileSum([0xa5; 32]),
        bytes: 5 << 30,
    };
    let mut job = full_job(JobState::Succeeded);
    let result = Arc::make_mut(job.result.as_mut().unwrap());
    result.stderr_runs = vec![StderrRun { after_output_bytes: 1, bytes: 6 }];
    result.stored_files = vec![stored("snímky", FileKind::Archive)];
    check_row(V0_3_0, "a job with a result of level 2", &job);
    Arc::make_mut(&mut job.spec).extensions = JobExtensions {
        user: "zoë".to_owned(),
        client_env: BTreeMap::from([("LANG".to_owned(), "cs_CZ.UTF-8".to_owned())]),
        node_home: true,
        whole_output: true,
        clock_lead_ms: 3_600_000,
        nice: 19,
        stored_files: vec![
            stored("", FileKind::Stdin),
            stored("run", FileKind::Executable),
            stored("scéna", FileKind::Plain),
        ],
        ..full_job_of_level_1().spec.extensions.clone()
    };
    check_row(V0_3_0, "a job of level 2", &job);
    add_files(&mut job);
    check_row(V0_3_0, "a job of level 2 with files", &job);
}

/// A job that failed for an input, with every field of level 3 that an ended job can have.
fn full_job_of_level_3() -> Job {
    let stored = |name: &str, kind| StoredFile {
        name: name.to_owned(),
        kind,
        sum: FileSum([0xb0; 32]),
        bytes: 70_000,
    };
    let metadata = BTreeMap::from([("snímky".to_owned(), FileMetadata { mode: 0o750, mtime_ns: -1 })]);
    let source = InputSource { position: 0, pattern: Some("části/*".to_owned()) };
    let step = Step {
        run: JobId(6),
        position: 2,
        name: "převod".to_owned(),
        needs: vec![source.clone()],
        after: vec![1],
        each: Some(source.clone()),
        item: Some("části/a".to_owned()),
    };
    let mut job = full_job(JobState::Failed);
    job.reason = Some(FailureReason::Input);
    job.attempts[0].details.started_clock_ms = Some(86_400_000);
    job.attempts[5].details.is_requeued = true;
    let result = Arc::make_mut(job.result.as_mut().unwrap());
    result.stored_files = vec![stored("snímky", FileKind::Archive), stored("snímky", FileKind::Metadata)];
    result.file_metadata = metadata.clone();
    Arc::make_mut(&mut job.spec).extensions = JobExtensions {
        after: vec![Parent { job: JobId(7), on: WantedEnd::Unsuccessful, ended: Some(JobState::Failed) }],
        stored_files: vec![stored("", FileKind::Manifest)],
        file_metadata: metadata,
        kill_grace_ms: Some(30_000),
        lost_after: Some(LostAfter::Auto),
        input_from: vec![source],
        step: Some(Box::new(step)),
        sections: vec![Section { offset: 70_000, entries: 300, files_bytes: 5 << 30 }],
        start_error: Some("části/* matches nothing".to_owned()),
        isolated: true,
        image: Some("debian-13".to_owned()),
        secrets: vec!["HESLO".to_owned()],
        credential: true,
        shares_payload: true,
        shares_private_env: true,
        original_number: Some(1_000_042),
        overlays: vec!["snímky/a".to_owned()],
        ..JobExtensions::default()
    };
    job
}

#[test]
fn rows_of_jobs_with_fields_of_level_3_are_read() {
    let mut job = full_job_of_level_3();
    check_row(V0_4_0, "a job of level 3", &job);
    // These variables are the last part of the body, with or without files before them.
    let fields = serde_json::json!({"class": "sh", "private_env": {"SKRYTA": "žlutá"}});
    let private_env = submit::parse(fields.as_object().unwrap(), 0).unwrap().extensions.private_env;
    Arc::make_mut(&mut job.spec).extensions.private_env = private_env;
    check_row(V0_4_0, "a job with private variables", &job);
    add_files(&mut job);
    check_row(V0_4_0, "a job with private variables and files", &job);
}

#[test]
fn rows_of_jobs_with_fields_of_level_4_are_read() {
    let mut job = full_job_of_level_3();
    let result = Arc::make_mut(job.result.as_mut().unwrap());
    result.warnings = vec![WarningCode::FilesDiscarded.with("snímek.png was deleted")];
    check_row(V0_5_0, "a job with a result of level 4", &job);
    job.attempts[0].details.placement = Some(PlacementReason::HasInputs { candidates: 300 });
    let extensions = &mut Arc::make_mut(&mut job.spec).extensions;
    extensions.warnings = vec![WarningCode::FilesIgnored.with("echo does not read scéna.blend")];
    extensions.nodes = vec!["master".to_owned(), "worker1".to_owned()];
    extensions.exclude_nodes = vec!["worker2".to_owned()];
    extensions.items = vec![ListedItem { name: "části/a".to_owned(), is_file: true }];
    extensions.create_folders = true;
    extensions.kill_after_ms = Some(7_230_000);
    check_row(V0_5_0, "a job of level 4", &job);
    add_files(&mut job);
    check_row(V0_5_0, "a job of level 4 with files", &job);
}

#[test]
fn rows_of_jobs_with_fields_of_level_5_are_read() {
    let mut job = full_job_of_level_3();
    job.attempts[0].details.items = Some(ItemCounts { succeeded: 300, failed_in_a_row: 2 });
    check_row(V0_6_0, "a job with an attempt of level 5", &job);
    assert_eq!(JobRow::of(&job).head[0], 9, "the format");
    let figures = NodeFigures { cpu_percent: 200, slots: 300, ..NodeFigures::default() };
    job.attempts[0].details.placement = Some(PlacementReason::OnlyWithFigures(figures));
    Arc::make_mut(job.result.as_mut().unwrap()).lasting_files = ["snímky".to_owned()].into();
    let seen = SeenFolder {
        machine: "a5".repeat(8),
        file_system: FileSystem::Shared,
        inode: 70_000,
        kernel_stamp: 9,
    };
    let extensions = &mut Arc::make_mut(&mut job.spec).extensions;
    extensions.failed_on = vec![job.attempts[0].node];
    extensions.exclude = vec!["*.tmp".to_owned()];
    extensions.workdir_id = Some(Arc::new(WorkdirId::new("/srv/dílna", "node.example".to_owned(), seen)));
    extensions.packages = Some(Arc::new(Packages {
        requirements: "--no-index\nsix==1.17.0\n".to_owned(),
        python: Some(">=3.11".to_owned()),
        preferred_python: Some("3.12".to_owned()),
    }));
    check_row(V0_6_0, "a job of level 5", &job);
    add_files(&mut job);
    // In the body, the requirements lie between the files and these variables.
    let fields = serde_json::json!({"class": "sh", "private_env": {"SKRYTA": "žlutá"}});
    let private_env = submit::parse(fields.as_object().unwrap(), 0).unwrap().extensions.private_env;
    Arc::make_mut(&mut job.spec).extensions.private_env = private_env;
    check_row(V0_6_0, "a job of level 5 with private variables and files", &job);
}

#[test]
fn answers_to_other_nodes_are_read() {
    let sent = |order, body| SyncRow { order, head: vec![4, 5], body };
    let rows =
        vec![sent(1, SyncRowBody::None), sent(2, SyncRowBody::Whole(vec![6])), sent(3, SyncRowBody::Long)];
    let fact = Fact { number: 9, rev: REV, wall_ms: 1, kind: protocol::FactKind::Opened };
    let answers = [
        ("history: ended jobs", SyncReply::Ends { through: 17, rows }),
        ("history: facts", SyncReply::Facts { through: 18, forgotten: 8, facts: vec![fact] }),
        ("history: part of a body", SyncReply::Body { whole_bytes: 70_000, part: vec![7, 8] }),
    ];
    for (name, answer) in answers {
        let encoded = codec::encode(&answer);
        for release in V0_1_0.and_later() {
            let bytes = release.message(name, &answer, &encoded);
            let read: SyncReply = codec::decode(&bytes).unwrap();
            // These types have no `PartialEq`.
            assert_eq!(format!("{read:?}"), format!("{answer:?}"));
            assert_eq!(encoded, bytes, "{name} is written as in {release:?}");
        }
    }
}
