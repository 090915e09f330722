//! Messages of the broker link, in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use fixtures::{Release, V0_1_0, V0_2_0};
use protocol::recodex::HeaderPool;
use protocol::{
    Answer, AttemptRef, Batch, Dispatch, Envelope, ExpectedAttempts, Forward, LedgerCheckpoint, Load,
    LossCause, NodeLoad, Offer, Outcome, Progress, Refusal, Request, ResultVerdict, ToMaster, ToNode,
    WorkerReport, codec, submit,
};

use crate::commands::{ATTEMPT, full_outcome, full_spec, member, recodex_commands};
use crate::level_1::{batch_rounds, full_spec_of_level_1, schedule_orders};
use crate::{BOOT, JOB, NODE, OTHER_JOB, OTHER_NODE, WALL_MS};

const OTHER_ATTEMPT: AttemptRef = AttemptRef { job: OTHER_JOB, attempt: 1 };

pub(crate) fn envelope<Body>(body: Body) -> Envelope<Body> {
    Envelope { from: NODE, boot: BOOT, session: 4, term: 12, body }
}

/// Requests with their names and the first release that sent them so.
fn requests() -> Vec<(Release, &'static str, Request)> {
    let (spec, other) = (Arc::new(full_spec()), Arc::new(submit::defaults("echo")));
    let (key, fingerprint) = (Some("key".to_string()), [0xa5; 32]);
    let batch = Batch { first: JOB, specs: vec![spec.clone(), other], key: None, fingerprint };
    let mut requests = vec![
        ("submit", Request::Submit { job: JOB, spec, key, fingerprint }),
        ("cancel", Request::Cancel { job: JOB }),
        ("join", Request::Join { member: member(), level: 1 }),
        ("transfer", Request::Transfer { to: Some(OTHER_NODE) }),
        ("transfer to any", Request::Transfer { to: None }),
        ("batch", Request::SubmitAll(batch)),
        ("drain", Request::Drain { node: NODE, draining: true }),
    ];
    let names = ["freeze", "adopt", "withdraw", "notify", "delivered"];
    requests.extend(names.into_iter().zip(recodex_commands().map(Request::Recodex)));
    let first = |request: &Request| if matches!(request, Request::Join { .. }) { V0_2_0 } else { V0_1_0 };
    let known = requests.into_iter().map(|(name, request)| (first(&request), name, request));
    known.chain(newer_requests().into_iter().map(|(name, request)| (V0_2_0, name, request))).collect()
}

fn newer_requests() -> Vec<(&'static str, Request)> {
    let (spec, batch) = (Arc::new(full_spec_of_level_1()), batch_rounds()[0].batch);
    let mut requests = vec![
        (
            "submit, every field of level 1",
            Request::Submit { job: JOB, spec, key: None, fingerprint: [5; 32] },
        ),
        ("forget a node", Request::Forget { node: OTHER_NODE }),
        ("cancel a batch", Request::CancelBatch { batch }),
    ];
    let names = [
        "new schedule",
        "changed schedule",
        "replaced jobs of a schedule",
        "pause a schedule",
        "resume a schedule",
        "remove a schedule",
        "run a schedule",
    ];
    requests.extend(names.into_iter().zip(schedule_orders().into_iter().map(Request::Schedule)));
    requests
        .extend(["new batch", "retry of a batch"].into_iter().zip(batch_rounds().map(Request::SubmitBatch)));
    requests
}

fn offer() -> Offer {
    let set = |texts: &[&str]| texts.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
    let headers = BTreeMap::from([("env".to_string(), set(&["c", "python"]))]);
    Offer {
        slots: 8,
        classes: set(&["echo", "sh"]),
        headers: headers.clone(),
        resources: BTreeMap::from([("gpu".to_string(), 2_000)]),
        draining: true,
        lab_workers: BTreeMap::from([("übersetzen".to_string(), 3)]),
        pools: BTreeMap::from([(1, HeaderPool { workers: 2, headers })]),
    }
}

fn load() -> Load {
    Load {
        cpu_used_milli: 700,
        cpu_total_milli: 4_000,
        memory_used_bytes: 3 << 30,
        memory_total_bytes: 16 << 30,
        disk_free_bytes: 50 << 30,
        disk_total_bytes: 500 << 30,
        cpu_pressure_permille: 31,
        memory_pressure_permille: 2,
    }
}

fn progress() -> Progress {
    Progress { attempt: ATTEMPT, permille: 400, text: "zwei von fünf".to_string() }
}

pub(crate) fn report() -> WorkerReport {
    WorkerReport {
        number: 70,
        last_answer: 69,
        held: vec![ATTEMPT, OTHER_ATTEMPT],
        waiting: vec![OTHER_ATTEMPT],
        unsettled: vec![AttemptRef { attempt: 1, ..ATTEMPT }],
        returned: vec![(OTHER_ATTEMPT, LossCause::NotStarted)],
        offer: offer(),
        load: load(),
        checkpoint: Some(LedgerCheckpoint { index: 4_096, digest: u64::MAX - 5 }),
        progress: vec![progress()],
        pools: vec![(ATTEMPT, 1)],
        level: 1,
        wall_ms: WALL_MS,
    }
}

#[test]
fn messages_to_the_leader_are_read() {
    let mut bytes = Vec::new();
    let mut sent = Vec::new();
    for (first, name, request) in requests() {
        let message = envelope(ToMaster::Forward(Forward { number: 900, floor: 850, request }));
        bytes.extend(first.check(&format!("to leader: {name}"), &message));
        sent.push(message);
    }
    V0_2_0.check("to leader: report", &envelope(ToMaster::Report(Box::new(report()))));
    for (name, outcome) in [("result", full_outcome()), ("small result", Outcome::success(Bytes::new()))] {
        let message = ToMaster::Result { attempt: ATTEMPT, outcome: Arc::new(outcome) };
        V0_1_0.check(&format!("to leader: {name}"), &envelope(message));
    }
    let outcome = Arc::new(full_outcome().with_left_behind(&["a.tmp".to_string(), "b/č".to_string()]));
    let message = ToMaster::Result { attempt: ATTEMPT, outcome };
    V0_2_0.check("to leader: result with files left behind", &envelope(message));
    // A node encodes all messages of one step together.
    assert_eq!(codec::decode_all(&bytes), Ok(sent));
}

fn refusals() -> [Refusal; 14] {
    let why = || "2 of 3 disks are nearly full".to_string();
    [
        Refusal::NotLeader,
        Refusal::Starting,
        Refusal::Full,
        Refusal::KeyReused { job: JOB },
        Refusal::Stale,
        Refusal::NameTaken { name: "worker1".to_string() },
        Refusal::NotFound,
        Refusal::Ended { job: JOB },
        Refusal::Impossible(why()),
        Refusal::Short(why()),
        Refusal::NotNow(why()),
        Refusal::NoWorker,
        Refusal::Frozen,
        Refusal::Withdrawn,
    ]
}

pub(crate) fn expected_attempts() -> ExpectedAttempts {
    let roster = NodeLoad {
        id: OTHER_NODE,
        alive: true,
        offer: offer(),
        load: load(),
        running: 3,
        progress: vec![progress()],
        level: Some(1),
    };
    ExpectedAttempts { number: 71, report: 70, expected: vec![ATTEMPT], roster: vec![roster] }
}

#[test]
fn messages_to_a_node_are_read() {
    V0_2_0.check("to node: expected attempts", &envelope(ToNode::Expected(expected_attempts())));
    let dispatch = Dispatch { attempt: ATTEMPT, term: 11, spec: Arc::new(full_spec()) };
    V0_1_0.check("to node: dispatch", &envelope(ToNode::Dispatch(dispatch.clone())));
    let dispatch = Dispatch { spec: Arc::new(full_spec_of_level_1()), ..dispatch };
    V0_2_0.check("to node: dispatch, every field of level 1", &envelope(ToNode::Dispatch(dispatch)));
    let mut answers = vec![
        Answer::Accepted { job: JOB, replayed: true },
        Answer::Done,
        Answer::AllAccepted { first: JOB, jobs: 500, replayed: false },
    ];
    answers.extend(refusals().map(Answer::Refused));
    let answers = answers.into_iter().map(|answer| ToNode::Forwarded { number: 900, answer });
    V0_1_0.check("to node: answers", &answers.map(envelope).collect::<Vec<_>>());
    let refusals = [Refusal::Unsettled { parent: JOB }, Refusal::BatchOpen { batch: OTHER_JOB }];
    let answer = |refusal| ToNode::Forwarded { number: 900, answer: Answer::Refused(refusal) };
    V0_2_0.check("to node: newer refusals", &refusals.map(answer).map(envelope).to_vec());
    let verdicts = [ResultVerdict::Recorded, ResultVerdict::Superseded, ResultVerdict::Forgotten];
    let settled = verdicts.map(|verdict| envelope(ToNode::Settled { attempt: ATTEMPT, verdict }));
    V0_1_0.check("to node: settled", &settled.to_vec());
    V0_1_0.check("to node: recall", &envelope(ToNode::Recall { attempts: vec![ATTEMPT, OTHER_ATTEMPT] }));
    V0_1_0.check("to node: diverged", &envelope(ToNode::Diverged { index: 4_096 }));
}

#[test]
fn the_messages_of_flow_control_keep_their_bytes() {
    use protocol::codec::encode;
    assert_eq!(encode(&ToMaster::Hearing), [4]);
    let pending = ToNode::Pending { requests: vec![5, 300], results: vec![ATTEMPT] };
    assert_eq!(encode(&pending), [vec![7, 2, 5, 0xac, 0x02, 1], encode(&ATTEMPT)].concat());
    assert_eq!(encode(&ToNode::Transferring), [8]);
}
