//! Tests of what the reporter publishes, and when.

use std::time::Duration;

use bytes::Bytes;
use protocol::{Boot, ClusterId, Fact, FactKind, Job, JobId, JobState, Member, NodeId, Revision, submit};
use serde_json::Value;
use tokio::time::timeout;

use super::super::queue::Publication;
use super::*;
use crate::messages::MessageSource;
use crate::state::PublisherHandle;
use crate::subscriber::Subscriber;
use crate::topics::share_all;

const TIMEOUT: Duration = Duration::from_secs(30);
const ME: NodeId = NodeId(1);

/// A reporter with its queue, inputs and subscriber.
struct Fixture {
    queue: Arc<PublishQueue>,
    state: PubSubState,
    status: watch::Sender<NodeStatus>,
    events: broadcast::Sender<NodeEvent>,
    received: Vec<Publication>,
    _load: watch::Sender<Load>,
    _subscriber: Subscriber,
}

fn member(id: u64, name: &str) -> Member {
    let at = |port: u16| format!("127.0.0.1:{port}");
    Member {
        id: NodeId(id),
        number: 0,
        boot: Boot(1),
        name: name.into(),
        http: at(1),
        link: at(2),
        broker: at(3),
    }
}

fn fixture() -> Fixture {
    let (queue, state) = (Arc::new(PublishQueue::new().unwrap()), PubSubState::default());
    let subscriber = Subscriber::start(&[], |_, _| {}).unwrap();
    let source = MessageSource { node: "n1".into(), id: ME.to_string(), boot: 1 };
    state.open(PublisherHandle::new(source, share_all(), Arc::clone(&queue)));
    let (status, status_receiver) = watch::channel(NodeStatus::default());
    let (load, loads) = watch::channel(Load::default());
    let events = broadcast::Sender::new(64);
    let me =
        LocalInfo { cluster: ClusterId(7), member: member(1, "n1"), pubsub_address: "127.0.0.1:4".into() };
    let reporter = StatusReporter {
        state: state.clone(),
        queue: Arc::clone(&queue),
        commands: subscriber.commands(),
        me,
        status: status_receiver,
        load: loads,
        events: events.subscribe(),
        quiet_index: 10,
        formats: JsonFormats {
            is_private: Arc::new(|| false),
            job: Arc::new(|job, _| Some(json!({"id": job.id.to_string()}).to_string())),
            amounts: |amounts| json!(amounts),
        },
    };
    tokio::spawn(reporter.run());
    Fixture { queue, state, status, events, received: Vec::new(), _load: load, _subscriber: subscriber }
}

impl Fixture {
    fn change_status(&self, change: impl FnOnce(&mut NodeStatus)) {
        self.status.send_modify(change);
    }

    /// Waits until `times` messages with this topic are published, and returns them.
    async fn until(&mut self, topic: &str, times: usize) -> Vec<Value> {
        let found = |received: &[Publication]| {
            let bodies = received.iter().filter(|(of, _)| of == topic).map(|(_, body)| body);
            bodies.map(|body| serde_json::from_str(body).unwrap()).collect::<Vec<Value>>()
        };
        let (queue, received) = (Arc::clone(&self.queue), &mut self.received);
        let wait = async move {
            loop {
                received.extend(queue.take(usize::MAX));
                let found = found(received);
                if found.len() >= times {
                    return found;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("{topic} was not told {times} times"))
    }

    fn job(&self, index: u64, n: u128) {
        let rev = Revision { epoch: 0, index, n: 0 };
        let job = Job {
            id: JobId(n),
            spec: Arc::new(submit::raw("echo", Bytes::from_static(b"x")).unwrap()),
            order: 1,
            state: JobState::Queued,
            reason: None,
            not_before_ms: None,
            not_before_wall_ms: None,
            submitted_wall_ms: 0,
            started_wall_ms: None,
            finished_wall_ms: None,
            attempts: Vec::new(),
            failures: 0,
            lost: 0,
            result: None,
            ending: None,
            rev,
        };
        let kind = FactKind::Accepted { job: job.id, gateway: ME };
        let fact = Arc::new(Fact { number: 1, rev, wall_ms: 0, kind });
        self.events.send(NodeEvent::Job { fact, job: Arc::new(job) }).unwrap();
    }
}

#[tokio::test]
async fn all_four_kinds_are_told_at_first_and_a_state_when_it_changes() {
    let mut fixture = fixture();
    fixture.change_status(|status| {
        status.members = Arc::new(vec![member(1, "n1"), member(2, "n2")]);
        status.leader = Some(NodeId(2));
        status.queued = 3;
    });
    for kind in ["common", "static", "dynamic", "state"] {
        fixture.until(&format!("info/{kind}/n1"), 1).await;
    }
    let common = fixture.until("info/common/n1", 1).await;
    assert_eq!(common[0]["addresses"]["pub"], "127.0.0.1:4");
    assert_eq!(fixture.until("info/dynamic/n1", 1).await[0]["queued"], 3);
    fixture.change_status(|status| (status.leader, status.term) = (Some(ME), 4));
    let states = fixture.until("info/state/n1", 2).await;
    let role = |at: usize| (states[at]["role"].clone(), states[at]["leader"].clone());
    assert_eq!(role(0), ("worker".into(), "n2".into()));
    assert_eq!(role(1), ("leader".into(), "n1".into()));
}

#[tokio::test]
async fn many_changes_at_once_are_one_state_and_the_last_one_is_told() {
    let mut fixture = fixture();
    fixture.change_status(|status| status.term = 1);
    fixture.until("info/state/n1", 1).await;
    for applied in 1..=200 {
        fixture.change_status(|status| status.applied = applied);
        tokio::task::yield_now().await;
    }
    loop {
        let count = fixture.until("info/state/n1", 2).await;
        assert!(count.len() < 100, "{} states for 200 changes", count.len());
        if count.last().unwrap()["applied_index"] == 200 {
            break;
        }
        fixture.until("info/state/n1", count.len() + 1).await;
    }
}

#[tokio::test]
async fn jobs_are_told_to_whoever_listens_but_not_those_of_an_earlier_start() {
    let mut fixture = fixture();
    fixture.change_status(|status| status.members = Arc::new(vec![member(1, "n1")]));
    fixture.until("info/state/n1", 1).await;
    let event = NodeEvent::Leader { term: 2, leader: ME, previous: None, gap_ms: 5 };
    fixture.job(11, 1);
    fixture.events.send(event.clone()).unwrap();
    let leader = fixture.until("leader", 1).await;
    let expected = serde_json::json!({"term": 2, "leader": "n1", "previous": null, "gap_ms": 5});
    assert_eq!(leader, [expected]);
    fixture.queue.want_jobs(true);
    fixture.job(10, 2);
    fixture.job(12, 3);
    let jobs = fixture.until("job/echo", 1).await;
    assert_eq!((jobs.len(), &jobs[0]["id"]), (1, &JobId(3).to_string().into()), "{jobs:?}");
    assert_eq!(fixture.state.dropped(), 0);
}
