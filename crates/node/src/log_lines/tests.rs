//! Tests the wording of lines, and who logs them.

use logdb::{CLUSTER, FactWording};
use protocol::{AttemptRef, Boot, FailureReason, LeaderTerm, LossCause, Member, Revision};

use super::*;

const JOB: JobId = JobId(7);
const LEADER: NodeId = NodeId(1);
const WORKER: NodeId = NodeId(2);
const GATEWAY: NodeId = NodeId(3);

fn member(id: NodeId, number: u32, name: &str, port: u16) -> Member {
    let at = |port: u16| format!("127.0.0.1:{port}");
    Member { id, number, boot: Boot(1), name: name.into(), http: at(port), link: at(1), broker: at(2) }
}

fn known() -> KnownMembers {
    let known = KnownMembers::default();
    let members =
        [member(LEADER, 1, "m", 3002), member(WORKER, 2, "w1", 3004), member(GATEWAY, 3, "w2", 3005)];
    members.iter().for_each(|member| known.add(member));
    known
}

fn logger(me: NodeId, log: &Log) -> EventLogger {
    EventLogger::new(me, log.clone(), known(), ClientPorts::default())
}

fn fact(kind: FactKind) -> Fact {
    Fact { number: 9, rev: Revision::default(), wall_ms: 1_000, kind }
}

fn attempt() -> AttemptRef {
    AttemptRef { job: JOB, attempt: 1 }
}

fn finished() -> FactKind {
    FactKind::Finished { attempt: attempt(), node: WORKER, state: JobState::Succeeded, reason: None }
}

fn messages(log: &Log) -> Vec<String> {
    log.after(0, 100).iter().map(|record| record.message.clone()).collect()
}

#[test]
fn the_leader_tells_a_jobs_walk_in_the_words_of_the_contract() {
    let log = Log::in_memory("m");
    let mut logger = logger(LEADER, &log);
    logger.promoted(3);
    logger.process_fact(&fact(FactKind::Accepted { job: JOB, gateway: GATEWAY }), true);
    logger.process_fact(&fact(FactKind::Assigned { attempt: attempt(), node: WORKER }), true);
    logger.process_fact(&fact(finished()), true);
    assert_eq!(
        messages(&log),
        [
            "Is master container".to_string(),
            "Leads in term 3".to_string(),
            format!("Received payload: {JOB}"),
            format!("Sent payload: {JOB} for execution to port: 3004"),
            format!("Received result: {JOB}"),
            format!("Sent result: {JOB} for client to port: 3005"),
        ]
    );
    assert!(log.after(2, 9).iter().all(|record| record.job == Some(JOB)));
    assert_eq!(log.after(3, 1)[0].event, "dispatched");
    let repeats: Vec<bool> = log.after(2, 9).iter().map(|record| record.is_redundant).collect();
    assert_eq!(repeats, [true, true, true, false]);
    assert!(logger.gateways.is_empty(), "an ended job is forgotten");
}

#[test]
fn a_later_leader_knows_the_gateway_from_facts_it_did_not_tell() {
    let log = Log::in_memory("w1");
    let mut logger = logger(WORKER, &log);
    logger.process_fact(&fact(FactKind::Accepted { job: JOB, gateway: GATEWAY }), false);
    assert!(messages(&log).is_empty(), "only a leader tells facts");
    let lost = FactKind::Requeued {
        attempt: attempt(),
        node: LEADER,
        cause: LossCause::Silent,
        state: JobState::Queued,
    };
    logger.process_fact(&fact(lost), true);
    logger.process_fact(&fact(finished()), true);
    let events: Vec<_> = log.after(0, 9).iter().map(|record| record.event.to_string()).collect();
    assert_eq!(events, ["lost", "requeued", "result", "answered"]);
    assert!(messages(&log)[3].ends_with("for client to port: 3005"));
}

#[test]
fn an_attempt_that_has_not_started_causes_no_warning() {
    for (cause, level) in [(LossCause::NotStarted, Level::Info), (LossCause::Silent, Level::Warn)] {
        let log = Log::in_memory("w1");
        let requeued =
            FactKind::Requeued { attempt: attempt(), node: WORKER, cause, state: JobState::Queued };
        logger(LEADER, &log).process_fact(&fact(requeued), true);
        let levels: Vec<_> = log.after(0, 9).iter().map(|record| record.level).collect();
        assert_eq!(levels, [level; 2], "{cause:?}");
    }
}

#[test]
fn gateway_worker_and_crash_use_the_seeds_words() {
    let log = Log::in_memory("w1");
    let mut logger = logger(WORKER, &log);
    logger.created(JOB, Some(LEADER));
    logger.sent_to_leader(JOB, LEADER);
    logger.started(JOB);
    logger.finished(JOB, Some(LEADER));
    logger.stopped();
    logger.resumed();
    assert_eq!(
        messages(&log),
        [
            format!("Created payload: {JOB}"),
            format!("Sent payload: {JOB} for execution to port: 3002"),
            format!("Received payload: {JOB}"),
            format!("Sent result: {JOB} for leader to port: 3002"),
            "CRASH :(".to_string(),
            "RECOVERED :)".to_string(),
        ]
    );
}

#[test]
fn loads_have_one_decimal_name_their_node_and_come_once_a_second() {
    let log = Log::in_memory("m");
    let mut logger = logger(LEADER, &log);
    let load = Load {
        cpu_used_milli: 1_234,
        cpu_total_milli: 2_000,
        memory_used_bytes: 1,
        memory_total_bytes: 3,
        ..Load::default()
    };
    logger.loads(&[("w1", load), ("w2", Load::default())]);
    logger.loads(&[("w1", load)]);
    assert_eq!(
        messages(&log),
        [
            "The CPU usage is: 61.7",
            "RAM memory /%/ used: 33.3",
            "The CPU usage is: 0.0",
            "RAM memory /%/ used: 0.0"
        ]
    );
    assert_eq!((&*log.after(0, 1)[0].node, &*log.after(2, 1)[0].node), ("w1", "w2"));
    let worker = Log::in_memory("w1");
    let mut logger = self::logger(WORKER, &worker);
    logger.own_load(&load);
    logger.own_load(&load);
    assert_eq!(messages(&worker), ["The CPU usage is: 61.7", "RAM memory /%/ used: 33.3"]);
}

#[test]
fn a_job_of_client_web_is_not_created_again_and_its_result_goes_to_that_port() {
    for (me, lines) in [
        (
            LEADER,
            vec![format!("Received result: {JOB}"), format!("Sent result: {JOB} for client to port: 3001")],
        ),
        (
            GATEWAY,
            vec![
                format!("Received payload: {JOB}"),
                format!("Sent payload: {JOB} for execution to port: 3002"),
            ],
        ),
    ] {
        let log = Log::in_memory("n");
        let mut logger = logger(me, &log);
        logger.client_ports.add(JOB, 3001);
        logger.created(JOB, Some(LEADER));
        logger.sent_to_leader(JOB, LEADER);
        logger.process_fact(&fact(finished()), me == LEADER);
        assert_eq!((messages(&log), logger.client_ports.has(JOB)), (lines, false));
    }
}

#[test]
fn nodes_with_the_same_port_are_told_apart() {
    let known = known();
    known.add(&member(NodeId(4), 4, "extra-1", 3004));
    known.add(&member(NodeId(5), 5, "w2", 3005));
    let to = |node| Step::Dispatched(node).text(&known.all()).1.replace(" for execution to port: ", "");
    assert_eq!([WORKER, NodeId(4), GATEWAY, NodeId(9)].map(to), ["3004 (w1)", "3004 (extra-1)", "3005", "?"]);
}

#[test]
fn a_fact_about_a_job_is_a_line_of_the_leader_of_its_time() {
    let term =
        |node, since_ms| LeaderTerm { node, name: String::new(), term: since_ms, since_ms, silent_ms: None };
    let told = |wording, wall_ms, kind| {
        let mut lines = FactLines::new(known().all(), &[term(LEADER, 10), term(WORKER, 20)], wording);
        let record = lines.line(&Fact { wall_ms, ..fact(kind) }).record(&Arc::from(CLUSTER));
        assert_eq!((record.seq, record.time_ms, record.job), (9, wall_ms, Some(JOB)));
        format!("{} {}: {}", record.event, record.node, record.message.replace(&JOB.to_string(), "J"))
    };
    let (among, accepted) = (FactWording::AmongLines, FactKind::Accepted { job: JOB, gateway: GATEWAY });
    assert_eq!(told(FactWording::Alone, 19, accepted.clone()), "accepted w2: Created payload: J");
    assert_eq!(told(among, 19, accepted), "accepted m: Received payload: J");
    assert_eq!(
        told(among, 19, FactKind::Accepted { job: JOB, gateway: NodeId(0) }),
        "accepted m: Created payload: J"
    );
    let assigned = FactKind::Assigned { attempt: attempt(), node: GATEWAY };
    assert_eq!(told(among, 20, assigned), "dispatched w1: Sent payload: J for execution to port: 3005");
    assert_eq!(
        told(among, 9, finished()),
        "finished : Received result: J",
        "that leader is not known any more"
    );
    let (state, reason) = (JobState::Failed, Some(FailureReason::Timeout));
    let failed = FactKind::Finished { attempt: attempt(), node: GATEWAY, state, reason };
    assert_eq!(told(among, 21, failed), "finished w1: Received result: J (failed: timeout)");
}
