//! What level 3 of the cluster added: fields of jobs and results, commands, messages of the broker link, and records in snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use fixtures::V0_4_0;
use protocol::inputs::{Content, InputSource, ManifestEntry, Section};
use protocol::people::{Grant, Invitation, PeopleChange, Person};
use protocol::secret::{LACKS_SECRET_HEADER, Secret, SecretChange, SecretName};
use protocol::step::{Step, StepRecord};
use protocol::{
    Adjustment, Batch, BatchRound, Boot, CERTIFICATE_HEADER, CacheRule, CatchUp, ClusterChange, Command,
    Dispatch, EarlierResult, FailureReason, FileKind, FileMetadata, FileSum, Forward, JobExtensions, JobId,
    JobNumbering, JobSpec, JobState, LossCause, LostAfter, Offer, Outcome, Overlap, Parent, PrivateEnv,
    Quota, Quotas, RESERVED_FOR_HEADER, Request, Resolution, RoundStart, ScheduleOrder, ScheduleSpec,
    Silence, StoredFile, ToMaster, ToNode, WantedEnd, quota, submit,
};
use serde_json::json;

use crate::commands::{ATTEMPT, ORIGIN, check_commands, member, submission};
use crate::level_1::{COUNTS, with};
use crate::level_2::{full_outcome_of_level_2, full_spec_of_level_2};
use crate::links::envelope;
use crate::{JOB, NODE, OTHER_JOB, WALL_MS};

const METADATA: FileMetadata = FileMetadata { mode: 0o640, mtime_ns: -1_500_000_001 };
const SECTION: Section = Section { offset: 70_000, entries: 300, files_bytes: 5 << 30 };
const CIPHERTEXT: Bytes = Bytes::from_static(&[0xc3; 46]);

fn stored(name: &str, kind: FileKind) -> StoredFile {
    StoredFile { name: name.to_string(), kind, sum: FileSum([0xb0; 32]), bytes: 70_000 }
}

fn source(position: usize, pattern: Option<&str>) -> InputSource {
    InputSource { position, pattern: pattern.map(str::to_string) }
}

fn step() -> Box<Step> {
    Box::new(Step {
        run: OTHER_JOB,
        position: 3,
        name: "převod".to_string(),
        needs: vec![source(0, None), source(1, Some("části/{/.}.out"))],
        after: vec![2],
        each: Some(source(1, Some("části/*"))),
        item: Some("části/a.csv".to_string()),
    })
}

#[expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
fn private_env() -> Option<PrivateEnv> {
    let fields = json!({"class": "sh", "private_env": {"A": "x=1", "SKRYTA": "žlutá"}});
    submit::parse(fields.as_object().unwrap(), 0).unwrap().extensions.private_env
}

/// A job with every field set.
pub(crate) fn full_spec_of_level_3() -> JobSpec {
    let mut extensions = JobExtensions {
        file_metadata: BTreeMap::from([("scéna.blend".to_string(), METADATA)]),
        kill_grace_ms: Some(30_000),
        lost_after: Some(LostAfter::Fixed(300_000)),
        input_from: vec![source(0, None), source(1, Some("části/*"))],
        step: Some(step()),
        sections: vec![SECTION],
        start_error: Some("části/* matches nothing".to_string()),
        steps: vec![Arc::new(with(JobExtensions { step: Some(step()), ..JobExtensions::default() }))],
        isolated: true,
        image: Some("debian-13".to_string()),
        secrets: vec!["DB".to_string(), "HESLO".to_string()],
        ciphertexts: BTreeMap::from([("HESLO".to_string(), CIPHERTEXT)]),
        private_env: private_env(),
        credential: true,
        shares_payload: true,
        shares_private_env: true,
        original_number: Some(1_000_042),
        overlays: vec!["bin/run".to_string()],
        ..full_spec_of_level_2().extensions
    };
    extensions.after.push(Parent { job: JOB, on: WantedEnd::Unsuccessful, ended: Some(JobState::Cancelled) });
    extensions.stored_files.extend([stored("", FileKind::Manifest), stored(".", FileKind::Metadata)]);
    JobSpec { extensions, ..full_spec_of_level_2() }
}

/// An outcome with every field set.
pub(crate) fn full_outcome_of_level_3() -> Outcome {
    let mut outcome = full_outcome_of_level_2();
    outcome.file_metadata.insert("out.txt".to_string(), METADATA);
    outcome.stored_files.push(stored(".", FileKind::Metadata));
    outcome
}

/// Three jobs with the common payload and variables of their batch, and between them one with its own.
fn round_with_common_fields() -> BatchRound {
    let extensions = JobExtensions {
        private_env: private_env(),
        shares_payload: true,
        shares_private_env: true,
        ..JobExtensions::default()
    };
    let sharing = Arc::new(JobSpec { payload: "společný text".into(), ..with(extensions) });
    let own = Arc::new(submit::defaults("echo"));
    let specs = vec![sharing.clone(), sharing.clone(), own, sharing];
    let jobs = Batch { first: JOB, specs, key: None, fingerprint: [1; 32] };
    let start = RoundStart::First { name: String::new(), webhooks: Vec::new() };
    BatchRound { batch: JobId(JOB.0 - 1), start, has_final: false, jobs }
}

fn invitations() -> [Invitation; 3] {
    let login = Grant::Login { name: "zoë".to_string(), role: "own".to_string() };
    [Grant::Nodes, Grant::EphemeralNodes, login].map(|grant| Invitation { grant, expires_ms: WALL_MS })
}

fn changes_of_people() -> Vec<PeopleChange> {
    let mut changes = vec![
        PeopleChange::Add { name: "zoë".to_string(), role: "admin".to_string(), token: [1; 32] },
        PeopleChange::Remove { name: "zoë".to_string() },
        PeopleChange::Withdraw([2; 32]),
        PeopleChange::Redeem { invitation: [2; 32], token: [3; 32] },
    ];
    changes.extend(invitations().map(|invitation| PeopleChange::Invite([2; 32], invitation)));
    changes
}

fn changes_of_secrets() -> [SecretChange; 2] {
    [Some(CIPHERTEXT), None]
        .map(|ciphertext| SecretChange { name: SecretName::new("zoë", "HESLO"), ciphertext })
}

fn resolutions() -> Arc<Vec<(JobId, Resolution)>> {
    let outcome = Some(Arc::new(full_outcome_of_level_3()));
    let answer = Some(EarlierResult { job: OTHER_JOB, finished_wall_ms: WALL_MS, outcome });
    let all = [
        Resolution::Inputs {
            manifest: Some(stored("", FileKind::Manifest)),
            sections: vec![SECTION],
            cache: Some(Box::new(CacheRule { key: [7; 32], max_age_ms: 3_600_000, answer })),
        },
        Resolution::Inputs { manifest: None, sections: Vec::new(), cache: None },
        Resolution::Items(vec!["části/a.csv".to_string(), "části/b.csv".to_string()]),
        Resolution::Failed("části/* matches nothing".to_string()),
    ];
    Arc::new(all.map(|resolution| (JOB, resolution)).into())
}

fn quotas() -> Quotas {
    let full = Quota {
        running: Some(32),
        open: Some(1_000),
        timeout_ms: Some(7_200_000),
        memory_bytes: Some(4 << 30),
        priority: Some(6),
    };
    let default = Quota { running: Some(4), ..Quota::default() };
    Quotas { default, named: BTreeMap::from([("zoë".to_string(), full)]) }
}

fn check_new_commands(name: &str, commands: Vec<Command>) {
    let levels: Vec<u16> = commands.iter().map(Command::level).collect();
    assert!(levels.iter().all(|level| *level == 3), "older programs must never see {name}: {levels:?}");
    check_commands(V0_4_0, name, commands);
}

#[test]
fn jobs_with_new_fields_are_read() {
    check_new_commands("submit, every field of level 3", vec![submission(full_spec_of_level_3(), Some("k"))]);
    let (none, all) = (JobExtensions::default, full_spec_of_level_3().extensions);
    let parent = Parent { job: OTHER_JOB, on: WantedEnd::Unsuccessful, ended: None };
    let jobs = [
        JobExtensions { file_metadata: all.file_metadata, ..none() },
        JobExtensions { kill_grace_ms: Some(0), ..none() },
        JobExtensions { lost_after: Some(LostAfter::Auto), ..none() },
        JobExtensions { input_from: all.input_from, ..none() },
        JobExtensions { step: all.step, ..none() },
        JobExtensions { sections: all.sections, ..none() },
        JobExtensions { start_error: all.start_error, ..none() },
        JobExtensions { steps: all.steps, ..none() },
        JobExtensions { isolated: true, ..none() },
        JobExtensions { image: all.image, ..none() },
        JobExtensions { secrets: all.secrets, ..none() },
        JobExtensions { ciphertexts: all.ciphertexts, ..none() },
        JobExtensions { private_env: all.private_env, ..none() },
        JobExtensions { credential: true, ..none() },
        JobExtensions { shares_payload: true, ..none() },
        JobExtensions { shares_private_env: true, ..none() },
        JobExtensions { original_number: all.original_number, ..none() },
        JobExtensions { overlays: all.overlays, ..none() },
        JobExtensions { after: vec![parent], ..none() },
    ];
    let commands = jobs.map(|extensions| submission(with(extensions), None));
    check_new_commands("submit, one field of level 3", commands.into());
}

#[test]
fn results_with_new_fields_are_read() {
    let finish =
        |outcome| Command::FinishByRule { job: JOB, attempt: 2, node: NODE, outcome: Arc::new(outcome) };
    let all = full_outcome_of_level_3();
    let small = Outcome { file_metadata: all.file_metadata.clone(), ..Outcome::success(Bytes::new()) };
    check_new_commands("finish, fields of level 3", vec![finish(all), finish(small)]);
    let failure = Outcome::failure(FailureReason::Input, "its secret HESLO has been removed".to_string());
    check_commands(V0_4_0, "finish, without an input", vec![finish(failure)]);
}

#[test]
fn commands_about_batches_and_pipelines_are_read() {
    let round = Arc::new(round_with_common_fields());
    check_new_commands("batch with common fields", vec![Command::SubmitBatch { round, origin: ORIGIN }]);
    check_new_commands("resolutions", vec![Command::Resolve { jobs: resolutions(), origin: ORIGIN }]);
    let steps = full_spec_of_level_3().extensions.steps;
    let schedule = Arc::new(ScheduleSpec {
        name: "záloha".to_string(),
        cron: "30 2 * * *".to_string(),
        timezone: "Europe/Prague".to_string(),
        overlap: Overlap::Skip,
        catch_up: CatchUp::Last,
        job: Arc::new(with(JobExtensions { steps, ..JobExtensions::default() })),
    });
    let order = ScheduleOrder::Put { schedule, is_new: true, request: None };
    check_new_commands("schedule of a pipeline", vec![Command::Schedule { order, origin: ORIGIN }]);
}

#[test]
fn commands_about_people_and_their_secrets_and_limits_are_read() {
    let people = changes_of_people().into_iter().map(|change| Command::People { change, origin: ORIGIN });
    check_new_commands("people", people.collect());
    let secrets = changes_of_secrets().map(|change| Command::Secret { change, origin: ORIGIN });
    check_new_commands("secrets", secrets.into());
    let limits =
        [quotas(), Quotas::default()].map(|all| Command::Configure(ClusterChange::Quotas(Arc::new(all))));
    check_new_commands("limits of submitters", limits.into());
}

#[test]
fn commands_about_nodes_and_their_attempts_are_read() {
    let restart =
        vec![Command::Restart { origin: ORIGIN }, Command::Adopt { since: Boot(2), origin: ORIGIN }];
    check_new_commands("restart in place", restart);
    let mut silences = vec![Command::KeepTime, Command::Silent { node: NODE, silence: None }];
    for lost_after in [None, Some(LostAfter::Auto), Some(LostAfter::Fixed(300_000))] {
        silences.push(Command::Silent {
            node: NODE,
            silence: Some(Silence { since_ms: 86_400_000, lost_after }),
        });
    }
    check_new_commands("silences", silences);
    let requeue = vec![
        Command::Adjust { job: JOB, adjustment: Adjustment::Requeue(2), origin: ORIGIN },
        Command::Requeue { job: JOB, attempt: 2, cause: LossCause::Requested },
    ];
    check_new_commands("requeue by a user", requeue);
    check_new_commands("ephemeral member", vec![Command::Configure(ClusterChange::Ephemeral(member()))]);
    check_commands(V0_4_0, "level 3", vec![Command::Configure(ClusterChange::Level(3))]);
}

fn check_requests(name: &str, requests: impl IntoIterator<Item = Request>) {
    let sent = |request| envelope(ToMaster::Forward(Forward { number: 900, floor: 850, request }));
    let messages: Vec<_> = requests.into_iter().map(sent).collect();
    V0_4_0.check(&format!("to leader: {name}"), &messages);
}

#[test]
fn messages_of_the_broker_link_are_read() {
    let spec = Arc::new(full_spec_of_level_3());
    let submit = Request::Submit { job: JOB, spec: spec.clone(), key: None, fingerprint: [5; 32] };
    check_requests("submit, every field of level 3", [submit]);
    check_requests("batch with common fields", [Request::SubmitBatch(round_with_common_fields())]);
    check_requests("requeue", [Request::Adjust { job: JOB, adjustment: Adjustment::Requeue(2) }]);
    check_requests("restart in place", [Request::Restart, Request::Adopt { since: Boot(2) }]);
    check_requests("join as ephemeral", [Request::JoinEphemeral { member: member(), level: 3 }]);
    check_requests("people", changes_of_people().into_iter().map(Request::People));
    check_requests("secrets", changes_of_secrets().map(Request::Secret));
    check_requests("resolutions", [Request::Resolve(resolutions())]);
    let result = ToMaster::Result { attempt: ATTEMPT, outcome: Arc::new(full_outcome_of_level_3()) };
    V0_4_0.check("to leader: result, every field of level 3", &envelope(result));
    let dispatch = Dispatch { attempt: ATTEMPT, term: 11, spec };
    V0_4_0.check("to node: dispatch, every field of level 3", &envelope(ToNode::Dispatch(dispatch)));
}

/// Nodes of two versions must agree on the names of these headers, and compute the same digests.
#[test]
fn new_headers_of_a_node_are_read() {
    let mut offer = Offer::default();
    offer.set_protection(true, BTreeSet::from(["debian-13".to_string()]));
    for (name, value) in [
        (CERTIFICATE_HEADER, "2027-03-01T02:30:00Z".to_string()),
        (RESERVED_FOR_HEADER, JOB.to_string()),
        (quota::HEADER, quotas().checksum().unwrap()),
        (LACKS_SECRET_HEADER, SecretName::new("zoë", "HESLO").digest()),
    ] {
        offer.headers.insert(name.to_string(), BTreeSet::from([value]));
    }
    V0_4_0.check("offer: headers of level 3", &offer);
}

#[test]
fn records_in_snapshots_are_read() {
    let person = Person { role: "own".to_string(), tokens: vec![[1; 32], [3; 32]] };
    V0_4_0.check("snapshot: person", &person);
    V0_4_0.check("snapshot: invitations", &invitations().to_vec());
    let secret = Secret { ciphertext: CIPHERTEXT, set_ms: WALL_MS };
    V0_4_0.check("snapshot: secret", &(SecretName::new("zoë", "HESLO"), secret));
    let step = StepRecord {
        name: "převod".to_string(),
        parents: vec![0, 2],
        has_each: true,
        counts: COUNTS,
        cached: 300,
    };
    V0_4_0.check("snapshot: step", &step);
    let mut numbering = JobNumbering::starting_at(300, 1);
    numbering.skip_lost(70_000, 86_400_000);
    V0_4_0.check("snapshot: numbers of jobs", &numbering);
}

#[test]
fn entries_of_a_manifest_are_read() {
    let entry = |content, is_executable, metadata| ManifestEntry {
        path: b"in/\xff.bin".to_vec(),
        content,
        is_executable,
        metadata,
    };
    let entries = vec![
        entry(Content::Folder, false, Some(METADATA)),
        entry(Content::Link(b"../b".to_vec()), false, None),
        entry(Content::Inline(Bytes::from_static(b"echo")), true, Some(METADATA)),
        entry(Content::Stored { sum: FileSum([0xb0; 32]), offset: 512, bytes: 5 << 30 }, false, None),
    ];
    V0_4_0.check("manifest: entries", &entries);
}
