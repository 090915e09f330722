//! A fake event loop: one task with a real ledger that answers as the test plans.
#![expect(clippy::unwrap_used, missing_docs, reason = "only tests use it")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use master::{Effect, Ledger};
use node::pubsub::{PubSubState, share_all};
use node::settings::{RunsJobs, Settings, WebhookSettings};
use node::webhooks::AllowList;
use node::{
    JobSnapshot, LedgerDigest, NodeContext, NodeEvent, NodeHandle, NodeRequest, NodeView, RequestOutcome,
    RequestReply,
};
use protocol::{
    Answer, Boot, ClusterChange, ClusterId, Command, CommandBatch, ForwardId, JobId, Load, Member, NodeId,
    NodeLoad, Offer, Outcome, Refusal, Request,
};
use storage::{History, HistoryBatch};
use tokio::sync::{broadcast, oneshot};

use crate::NodeClient;

pub const ME: NodeId = NodeId(1);
pub const OTHER: NodeId = NodeId(2);

/// What the fake event loop does with the next requests.
#[derive(Clone, Debug)]
pub enum Plan {
    /// Apply the request and answer.
    Lead,
    /// Answer with this, and apply nothing.
    Reply(RequestOutcome),
    /// Drops the reply, as a stopped node does.
    Drop,
}

struct FakeNodeState {
    ledger: Ledger,
    history: Option<History>,
    plan: Plan,
    has_leader: bool,
    knows_cluster: bool,
    number: u64,
    /// The wall time of the log, before its first entry.
    wall_ms: u64,
    other: NodeLoad,
    endings: Vec<(JobId, oneshot::Sender<JobSnapshot>)>,
}

impl FakeNodeState {
    fn snapshot(&self, job: JobId) -> Option<JobSnapshot> {
        let members = Arc::new(self.ledger.members().cloned().collect());
        self.ledger.job(job).map(|job| JobSnapshot { job, members })
    }

    fn send_end(&mut self, job: JobId, reply: oneshot::Sender<JobSnapshot>) {
        match self.snapshot(job).filter(|snapshot| snapshot.job.state.is_terminal()) {
            Some(snapshot) => drop(reply.send(snapshot)),
            None => self.endings.push((job, reply)),
        }
    }
}

/// Controls the fake event loop from a test.
#[derive(Clone)]
pub struct FakeNode {
    state: Arc<Mutex<FakeNodeState>>,
    pub handle: NodeHandle,
    pub log: logdb::Log,
}

impl FakeNode {
    pub fn plan(&self, plan: Plan) {
        self.state.lock().unwrap().plan = plan;
    }

    pub fn lose_leader(&self) {
        self.state.lock().unwrap().has_leader = false;
    }

    pub fn regain_leader(&self) {
        self.state.lock().unwrap().has_leader = true;
    }

    pub fn forget_cluster(&self) {
        self.state.lock().unwrap().knows_cluster = false;
    }

    pub fn set_wall_ms(&self, wall_ms: u64) {
        self.state.lock().unwrap().wall_ms = wall_ms;
    }

    /// Changes what the roster says about `n2`, which gets all attempts.
    pub fn change_other(&self, change: impl FnOnce(&mut NodeLoad)) {
        change(&mut self.state.lock().unwrap().other);
    }

    pub fn refuse(&self, refusal: Refusal) {
        self.plan(Plan::Reply(RequestOutcome::Answer(Answer::Refused(refusal))));
    }

    /// Applies one log entry and sends its events.
    pub fn apply(&self, commands: Vec<Command>) -> Vec<Effect> {
        let mut state = self.state.lock().unwrap();
        let index = state.ledger.applied() + 1;
        let entry = CommandBatch { clock_ms: index, wall_ms: state.wall_ms + index, term: 3, commands };
        let effects = state.ledger.apply(index, &entry);
        let mut batch = HistoryBatch { applied: index, ..HistoryBatch::default() };
        for effect in &effects {
            let Effect::Fact(fact) = effect else { continue };
            let job = fact.kind.job().and_then(|id| state.ledger.job(id));
            if let protocol::FactKind::BatchEnded { batch, .. } = fact.kind {
                let _ = self.handle.events.send(NodeEvent::BatchEnded { batch });
            }
            batch.add_fact(fact, job.as_ref());
            if let Some(job) = job {
                let _ = self.handle.events.send(NodeEvent::Job { fact: Arc::clone(fact), job });
            }
        }
        if let Some(history) = &state.history {
            history.push(batch);
        }
        for (job, reply) in std::mem::take(&mut state.endings) {
            state.send_end(job, reply);
        }
        effects
    }

    /// Submits a job with this id and returns the id.
    pub fn accept(&self, id: u128, class: &str, payload: &'static [u8]) -> JobId {
        let spec = protocol::submit::raw(class, Bytes::from_static(payload)).unwrap();
        self.submit(JobId(id), Arc::new(spec), None, [0; 32]);
        JobId(id)
    }

    pub fn submit(
        &self,
        job: JobId,
        spec: Arc<protocol::JobSpec>,
        key: Option<String>,
        fingerprint: [u8; 32],
    ) -> Answer {
        let number = {
            let mut state = self.state.lock().unwrap();
            state.number += 1;
            state.number
        };
        let origin = ForwardId { gateway: ME, boot: Boot(1), number, floor: number };
        let effects = self.apply(vec![Command::Submit { job, spec, key, fingerprint, origin }]);
        let mut answers = effects.into_iter().filter_map(|effect| match effect {
            Effect::Decided { answer, .. } => Some(answer),
            _ => None,
        });
        answers.next_back().unwrap()
    }

    pub fn assign(&self, job: JobId) {
        self.apply(vec![Command::Assign { job, attempt: 1, node: OTHER, boot: Boot(1) }]);
    }

    pub fn finish(&self, job: JobId, outcome: Outcome) {
        self.apply(vec![Command::Finish { job, attempt: 1, node: OTHER, outcome: Arc::new(outcome) }]);
    }

    pub fn run(&self, job: JobId, output: &'static [u8]) {
        self.assign(job);
        self.finish(job, Outcome::success(Bytes::from_static(output)));
    }

    pub fn view(&self) -> NodeView {
        let state = self.state.lock().unwrap();
        NodeView {
            ledger: state.ledger.clone(),
            cluster: ClusterId(0xabc),
            node: ME,
            founder: ME,
            leader: state.has_leader.then_some(ME),
            term: 3,
            commit: state.ledger.applied(),
            applied: state.ledger.applied(),
            voters: vec![ME, OTHER],
            learners: Vec::new(),
            roster: [node_load(ME), state.other.clone()].into(),
            replicas: None,
            summary: None,
            is_outside: false,
            roster_is_new: state.has_leader,
            load: node_load(ME).load,
            leaderless_ms: if state.has_leader { 0 } else { 7_000 },
            leaving: false,
        }
    }

    fn on_request(&self, request: NodeRequest) {
        let (plan, has_leader, knows_cluster) = {
            let state = self.state.lock().unwrap();
            (state.plan.clone(), state.has_leader, state.knows_cluster)
        };
        match (request, plan) {
            (NodeRequest::View { linearizable, reply }, _) => {
                if knows_cluster && (has_leader || !linearizable) {
                    let _ = reply.send(self.view());
                }
            }
            (NodeRequest::Digest { index, reply }, _) => {
                let applied = self.view().applied;
                let digest = index.is_none_or(|index| index <= applied).then_some(0xd1);
                let _ = reply.send(LedgerDigest { applied, digest });
            }
            (NodeRequest::Request { .. }, Plan::Drop)
            | (NodeRequest::CallsSettled { .. } | NodeRequest::Shrink { .. }, _) => {}
            (NodeRequest::Request { reply, .. }, Plan::Reply(outcome)) => {
                let _ = reply.send(RequestReply { outcome, snapshot: None });
            }
            (NodeRequest::Request { request, with_job, reply }, Plan::Lead) => {
                let answer = self.decide(request);
                let snapshot = match &answer {
                    Answer::Accepted { job, .. } if with_job => self.state.lock().unwrap().snapshot(*job),
                    _ => None,
                };
                let _ = reply.send(RequestReply { outcome: RequestOutcome::Answer(answer), snapshot });
            }
            (NodeRequest::TimeLimits { reply }, _) => drop(reply.send(Vec::new())),
            (NodeRequest::Ended { job, reply }, _) => self.state.lock().unwrap().send_end(job, reply),
        }
    }

    fn decide(&self, request: Request) -> Answer {
        match request {
            Request::Submit { job, spec, key, fingerprint } => self.submit(job, spec, key, fingerprint),
            Request::Cancel { job } => {
                let state = self.state.lock().unwrap().ledger.state(job);
                match state {
                    None => Answer::Refused(Refusal::NotFound),
                    Some(state) if state.is_terminal() => Answer::Refused(Refusal::Ended { job }),
                    Some(_) => {
                        self.apply(vec![Command::Cancel { job }]);
                        Answer::Done
                    }
                }
            }
            Request::Join { member, .. } => {
                self.apply(vec![Command::Configure(ClusterChange::Member(member))]);
                Answer::Done
            }
            Request::JoinEphemeral { member, .. } => {
                self.apply(vec![Command::Configure(ClusterChange::Ephemeral(member))]);
                Answer::Done
            }
            Request::Transfer { .. }
            | Request::Drain { .. }
            | Request::Forget { .. }
            | Request::ForgetJobs { .. }
            | Request::ForgetFiles { .. }
            | Request::Restart
            | Request::Adopt { .. }
            | Request::Recodex(_) => Answer::Done,
            Request::People(change) => {
                decided(self.apply(vec![Command::People { change, origin: self.next_origin() }]))
            }
            Request::Secret(change) => {
                decided(self.apply(vec![Command::Secret { change, origin: self.next_origin() }]))
            }
            Request::Resolve(jobs) => {
                decided(self.apply(vec![Command::Resolve { jobs, origin: self.next_origin() }]))
            }
            Request::Schedule(order) => {
                decided(self.apply(vec![Command::Schedule { order, origin: self.next_origin() }]))
            }
            Request::SubmitBatch(round) => decided(
                self.apply(vec![Command::SubmitBatch { round: Arc::new(round), origin: self.next_origin() }]),
            ),
            Request::CancelBatch { batch } => {
                decided(self.apply(vec![Command::CancelBatch { batch, origin: self.next_origin() }]))
            }
            Request::Update { job, settings, is_admin } => decided(self.apply(vec![Command::Update {
                job,
                settings,
                is_admin,
                origin: self.next_origin(),
            }])),
            Request::Adjust { job, adjustment } => {
                decided(self.apply(vec![Command::Adjust { job, adjustment, origin: self.next_origin() }]))
            }
            Request::SubmitAll(batch) => decided(
                self.apply(vec![Command::SubmitAll { batch: Arc::new(batch), origin: self.next_origin() }]),
            ),
        }
    }

    fn next_origin(&self) -> ForwardId {
        let mut state = self.state.lock().unwrap();
        state.number += 1;
        ForwardId { gateway: ME, boot: Boot(1), number: state.number, floor: state.number }
    }
}

/// The answer to the last request among the effects.
fn decided(effects: Vec<Effect>) -> Answer {
    let mut answers = effects.into_iter().filter_map(|effect| match effect {
        Effect::Decided { answer, .. } => Some(answer),
        _ => None,
    });
    answers.next_back().unwrap()
}

fn node_load(id: NodeId) -> NodeLoad {
    let classes: BTreeSet<String> = ["echo".to_string(), "sleep".to_string()].into();
    let mut offer = Offer { slots: 4, classes, ..Offer::default() };
    offer.set_uv(true);
    offer.set_name(format!("n{}", id.0));
    let load = Load {
        cpu_used_milli: 500,
        cpu_total_milli: 2_000,
        memory_used_bytes: 1 << 30,
        memory_total_bytes: 4 << 30,
        disk_free_bytes: 1 << 30,
        disk_total_bytes: 4 << 30,
        ..Load::default()
    };
    NodeLoad { id, alive: true, offer, load, running: 0, progress: Vec::new(), level: Some(protocol::LEVEL) }
}

pub fn member(id: NodeId, name: &str, port: u16) -> Member {
    let at = |port: u16| format!("127.0.0.1:{port}");
    Member { id, number: 0, boot: Boot(1), name: name.into(), http: at(port), link: at(1), broker: at(2) }
}

pub fn settings(chaos: bool, logdb: Option<String>) -> Settings {
    Settings {
        name: "n1".into(),
        data: "/nowhere".into(),
        accounts_group: None,
        listen_host: "127.0.0.1".into(),
        http_port: 1,
        advertise: "n1.test".into(),
        advertise_is_guessed: false,
        founds: true,
        waits_for_all: false,
        ephemeral: false,
        idle_timeout_ms: None,
        time_limit_ms: None,
        allocation: Default::default(),
        join: Vec::new(),
        expect: 1,
        voters: 3,
        replicas: 5,
        broker_port: 2,
        link_port: 3,
        clients_port: 4,
        workers_port: 5,
        lab: node::settings::LabSettings::default(),
        recodex: None,
        unused_recodex_file: None,
        pub_port: 6,
        share: share_all(),
        heartbeat_ms: 100,
        election_ms: 500,
        disk: node::settings::DiskSettings::default(),
        slots: 4,
        drain_deadline_ms: protocol::limits::DRAIN_DEADLINE_MS,
        headers: BTreeMap::new(),
        resources: BTreeMap::new(),
        allow: BTreeSet::new(),
        isolation: node::settings::IsolationSettings::default(),
        gpus: Default::default(),
        inherit_env: Vec::new(),
        packages_disk_bytes: 0,
        classes: BTreeMap::new(),
        runs_jobs: RunsJobs::Auto,
        policy: node::settings::Policy::Single,
        lost_after: None,
        quotas: Arc::default(),
        cluster_key: None,
        secrets_key_file: None,
        security: Default::default(),
        insecure: false,
        shared_toml: String::new(),
        chaos,
        allowed_hosts: vec!["allowed.test".into()],
        logger: None,
        logdb,
        keeps_logs: false,
        snapshot_bytes: u64::MAX,
        replace_after_ms: 10_000,
        alert_delay_ms: 60_000,
        webhooks: WebhookSettings {
            allow: AllowList::parse(["hooks.test", "127.0.0.1"]).unwrap(),
            ..WebhookSettings::default()
        },
        retention: master::Retention::default(),
        ended_jobs: protocol::limits::ENDED_JOBS,
        hold_dispatch: false,
        files: Default::default(),
    }
}

/// Starts the node `n1`: it leads, has a second member `n2`, and accepts jobs.
pub fn start(
    settings: Settings,
    ledger: Ledger,
    history: Option<History>,
    level: u16,
) -> (NodeClient, FakeNode) {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(64);
    let handle = NodeHandle {
        events: broadcast::Sender::new(64),
        pubsub: PubSubState::without_port("n1"),
        ..NodeHandle::new(sender)
    };
    handle.history.set(history.clone());
    let state = FakeNodeState {
        ledger,
        history,
        plan: Plan::Lead,
        has_leader: true,
        knows_cluster: true,
        number: 0,
        wall_ms: 1_700_000_000_000,
        other: node_load(OTHER),
        endings: Vec::new(),
    };
    let log = logdb::Log::in_memory("n1");
    let fake = FakeNode { state: Arc::new(Mutex::new(state)), handle: handle.clone(), log: log.clone() };
    fake.apply(vec![
        Command::Configure(ClusterChange::Member(member(ME, "n1", 1))),
        Command::Configure(ClusterChange::Member(member(OTHER, "n2", 4))),
        Command::Configure(ClusterChange::Open),
        Command::Configure(ClusterChange::Level(level)),
    ]);
    handle.numbering.follow(&fake.state.lock().unwrap().ledger);
    let event_loop = fake.clone();
    let mut requested = handle.stop_switch.watch();
    let stop_switch = Arc::clone(&handle.stop_switch);
    stop_switch.confirm(false);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                request = receiver.recv() => match request {
                    Some(request) => event_loop.on_request(request),
                    None => return,
                },
                Ok(()) = requested.changed() => {
                    let stopped = *requested.borrow_and_update();
                    if stopped {
                        event_loop.state.lock().unwrap().endings.clear();
                    }
                    stop_switch.confirm(stopped);
                }
            }
        }
    });
    let context = NodeContext { handle, settings: Arc::new(settings), log };
    (NodeClient::new(context), fake)
}
