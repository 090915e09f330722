//! A leader whose process was paused, and one that exits: which messages it sends, and which it holds back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use master::MasterSettings;
use node_core::{AnswerTimeouts, CoreSettings, Input, NodeCore, Output};
use protocol::{Answer, Boot, JobId, Member, NodeId, Offer, Request, ToMaster, submit};
use worker::RequestOutcome;

const TICK_MS: u64 = 50;
/// The first voter of the cluster.
const FOUNDER: NodeId = NodeId(1);

fn member(id: u64) -> Member {
    let address = |port: u16| format!("n{id}:{port}");
    Member {
        id: NodeId(id),
        number: 0,
        boot: Boot(1),
        name: format!("n{id}"),
        http: address(3002),
        link: address(9991),
        broker: address(9990),
    }
}

pub(crate) fn settings(id: u64) -> CoreSettings {
    CoreSettings {
        is_ephemeral: false,
        member: member(id),
        nonce: 1,
        founder: FOUNDER,
        seed: id,
        heartbeat_ticks: 2,
        election_ticks: 10,
        offer: Offer { slots: 1, classes: BTreeSet::from(["echo".to_string()]), ..Offer::default() },
        answer_timeouts: AnswerTimeouts::default(),
        recodex_timeout_ms: 4_000,
        master: MasterSettings { voters: 3, max_offers: 3, ..MasterSettings::new(NodeId(id), TICK_MS) },
        ledger_limits: master::LedgerLimits::default(),
        mutant: None,
    }
}

/// Three nodes with immediate delivery of messages, unless a node is cut off.
pub(crate) struct Cluster {
    cores: BTreeMap<NodeId, NodeCore>,
    /// Nodes that receive no messages from peers.
    pub(crate) isolated: BTreeSet<NodeId>,
    /// Nodes that receive no messages on the broker link.
    pub(crate) deaf: BTreeSet<NodeId>,
    /// The number of requests that have travelled to the leader, repeated ones too.
    pub(crate) forwards: usize,
    /// Nodes whose disk accepts writes but never completes them.
    slow: BTreeSet<NodeId>,
    outcomes: BTreeMap<(NodeId, u64), RequestOutcome>,
    /// The senders of messages that only a leader sends, since the last check.
    leader_messages: Vec<NodeId>,
    /// The first reason for which each node has asked for a repair.
    ended: BTreeMap<NodeId, String>,
}

impl Cluster {
    /// All three vote; the first one leads.
    pub(crate) fn new() -> Self {
        let cores = (1..=3).map(|id| {
            let core = NodeCore::open(settings(id), None, Vec::new()).expect("an empty log is a good one");
            (NodeId(id), core)
        });
        let mut cluster = Self {
            cores: cores.collect(),
            isolated: BTreeSet::new(),
            deaf: BTreeSet::new(),
            forwards: 0,
            slow: BTreeSet::new(),
            outcomes: BTreeMap::new(),
            leader_messages: Vec::new(),
            ended: BTreeMap::new(),
        };
        cluster.run_until(|cluster| cluster.core(1).is_master());
        for id in [2, 3] {
            cluster.request(1, id, Request::Join { member: member(id), level: protocol::LEVEL });
        }
        cluster.run_until(|cluster| {
            cluster.core(1).status().voters.len() == 3 && !cluster.core(1).status().joint
        });
        cluster
    }

    pub(crate) fn core(&self, id: u64) -> &NodeCore {
        &self.cores[&NodeId(id)]
    }

    pub(crate) fn handle(&mut self, id: u64, input: Input) {
        self.cores.get_mut(&NodeId(id)).expect("one of three").handle(input, 0);
    }

    pub(crate) fn request(&mut self, node: u64, request_id: u64, request: Request) {
        self.handle(node, Input::Request { request_id, request });
    }

    fn submit(&mut self, node: u64, request_id: u64) {
        let spec = Arc::new(submit::defaults("echo"));
        let job = JobId(u128::from(request_id));
        self.request(node, request_id, Request::Submit { job, spec, key: None, fingerprint: [0; 32] });
    }

    pub(crate) fn outcome(&self, node: u64, request_id: u64) -> Option<&RequestOutcome> {
        self.outcomes.get(&(NodeId(node), request_id))
    }

    /// Delivers messages until none is left.
    pub(crate) fn deliver_all(&mut self) {
        let mut waiting: VecDeque<NodeId> = self.cores.keys().copied().collect();
        while let Some(id) = waiting.pop_front() {
            let outputs = self.cores.get_mut(&id).expect("one of three").process(0);
            for output in outputs {
                let (to, input) = match output {
                    Output::Peer(message) => (NodeId(message.to().0), Input::Peer(message)),
                    Output::Write(_) if self.slow.contains(&id) => continue,
                    Output::Write(write) => (id, Input::Synced(write.number)),
                    Output::ToMaster(envelope) => {
                        self.forwards += usize::from(matches!(envelope.body, ToMaster::Forward(_)));
                        let leader = self.cores.iter().find(|(_, core)| core.is_master()).map(|(id, _)| *id);
                        (leader.unwrap_or(id), Input::ToMaster(envelope))
                    }
                    Output::ToNode { to, .. } if self.deaf.contains(&to) => continue,
                    Output::ToNode { to, envelope } => {
                        self.leader_messages.push(id);
                        (to, Input::ToNode(envelope))
                    }
                    Output::Reply { request_id, outcome } => {
                        self.outcomes.insert((id, request_id), outcome);
                        continue;
                    }
                    Output::NeedsRepair(why) => {
                        self.ended.entry(id).or_insert(why);
                        continue;
                    }
                    _ => continue,
                };
                let lost = self.isolated.contains(&to) && matches!(input, Input::Peer(_));
                if !lost {
                    self.cores.get_mut(&to).expect("one of three").handle(input, 0);
                    waiting.push_back(to);
                }
            }
        }
    }

    fn tick(&mut self) {
        self.cores.values_mut().for_each(|core| core.handle(Input::Tick, 0));
        self.deliver_all();
    }

    pub(crate) fn run_until(&mut self, condition: impl Fn(&Self) -> bool) {
        for _ in 0..1_000 {
            if condition(self) {
                return;
            }
            self.tick();
        }
        panic!("it did not come within 1,000 ticks");
    }
}

/// An entry needs only a majority of disks, which need not include the leader's. The same holds for later entries.
#[test]
fn a_leader_goes_on_while_its_own_disk_is_slow() {
    let mut cluster = Cluster::new();
    cluster.slow.insert(FOUNDER);
    for request_id in 100..110 {
        cluster.submit(2, request_id);
        cluster.deliver_all();
        assert!(
            matches!(cluster.outcome(2, request_id), Some(RequestOutcome::Answer(Answer::Accepted { .. }))),
            "{request_id}"
        );
    }
    assert!(
        cluster.core(1).ledger().applied() < cluster.core(2).ledger().applied(),
        "it has not applied them itself"
    );
}

#[test]
fn a_leader_that_was_late_says_nothing_until_a_majority_has_confirmed_it() {
    let mut cluster = Cluster::new();
    cluster.isolated.insert(FOUNDER);
    cluster.handle(1, Input::LoopLate);
    let end = cluster.core(1).status().last_index;
    cluster.leader_messages.clear();
    cluster.submit(2, 10);
    for _ in 0..4 {
        cluster.tick();
    }
    assert!(cluster.core(1).is_master(), "nobody has said that it is not");
    assert_eq!(cluster.leader_messages, [], "it answers no report and no request");
    assert_eq!(cluster.core(1).status().last_index, end, "it proposes nothing");
    cluster.isolated.clear();
    cluster.run_until(|cluster| cluster.outcome(2, 10).is_some());
    let accepted = Answer::Accepted { job: JobId(10), replayed: false };
    assert_eq!(cluster.outcome(2, 10), Some(&RequestOutcome::Answer(accepted)));
    assert!(cluster.core(1).is_master(), "it was confirmed");
}

#[test]
fn a_leader_that_was_late_and_is_replaced_says_nothing_any_more() {
    let mut cluster = Cluster::new();
    cluster.isolated.insert(FOUNDER);
    cluster.handle(1, Input::LoopLate);
    cluster.leader_messages.clear();
    // The leader was paused for longer than an election, so the others elect a new one.
    for id in [2, 3] {
        cluster.handle(id, Input::LinkClosed { peer: FOUNDER, process_ended: true });
    }
    cluster.run_until(|cluster| cluster.core(2).is_master() || cluster.core(3).is_master());
    assert!(!cluster.leader_messages.contains(&FOUNDER), "it said something as a leader");
    cluster.isolated.clear();
    cluster.run_until(|cluster| !cluster.core(1).is_master());
    cluster.submit(1, 11);
    cluster.run_until(|cluster| cluster.outcome(1, 11).is_some());
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_although_it_was_late() {
    let mut cluster = Cluster::new();
    cluster.slow.insert(FOUNDER);
    // The others commit an entry that the leader cannot apply, so its leadership check cannot end.
    cluster.submit(2, 10);
    cluster.run_until(|cluster| cluster.outcome(2, 10).is_some());
    cluster.handle(1, Input::LoopLate);
    cluster.handle(1, Input::DiskHangs(true));
    cluster.leader_messages.clear();
    cluster.tick();
    assert!(cluster.core(2).is_master() || cluster.core(3).is_master(), "no other node leads");
    assert!(!cluster.leader_messages.contains(&FOUNDER), "it said something as a leader");
    cluster.submit(2, 11);
    cluster.run_until(|cluster| cluster.outcome(2, 11).is_some());
    let accepted = Answer::Accepted { job: JobId(11), replayed: false };
    assert_eq!(cluster.outcome(2, 11), Some(&RequestOutcome::Answer(accepted)));
}

#[test]
fn a_leader_that_leaves_hands_over_and_may_go_when_nothing_more_comes() {
    let mut cluster = Cluster::new();
    assert!(!cluster.core(1).may_exit(), "nobody said that it should");
    cluster.handle(1, Input::Drain);
    cluster.deliver_all();
    cluster.run_until(|cluster| cluster.core(2).is_master() || cluster.core(3).is_master());
    cluster.run_until(|cluster| cluster.core(1).may_exit());
    let roster = cluster.core(1).roster();
    let mine = roster.iter().find(|node| node.id == FOUNDER).expect("it is a member");
    assert!(mine.offer.draining && mine.running == 0, "{mine:?}");
    // The node answers requests until it exits.
    cluster.submit(1, 12);
    assert!(!cluster.core(1).may_exit(), "somebody waits for an answer");
    cluster.run_until(|cluster| cluster.outcome(1, 12).is_some());
    cluster.run_until(|cluster| cluster.core(1).may_exit());
}

#[test]
fn a_leader_that_restarts_transfers_leadership_first() {
    let mut cluster = Cluster::new();
    cluster.handle(1, Input::Restart);
    cluster.run_until(|cluster| cluster.core(1).may_restart());
    assert!(!cluster.core(1).is_master());
}

#[test]
fn a_leader_alone_goes_without_an_heir() {
    let mut core = NodeCore::open(settings(1), None, Vec::new()).expect("an empty log is a good one");
    let tick = |core: &mut NodeCore| {
        core.handle(Input::Tick, 0);
        loop {
            let outputs = core.process(0);
            let synced = outputs.iter().filter_map(|output| match output {
                Output::Write(write) => Some(write.number),
                _ => None,
            });
            let Some(synced) = synced.max() else { break };
            core.handle(Input::Synced(synced), 0);
        }
    };
    for _ in 0..100 {
        tick(&mut core);
    }
    assert!(core.is_master());
    core.handle(Input::Drain, 0);
    for _ in 0..40 {
        tick(&mut core);
    }
    assert!(core.may_exit());
}

#[test]
fn a_founder_from_before_the_other_voters_ends_when_it_hears_their_leader() {
    let mut cluster = Cluster::new();
    let term = cluster.core(1).term();
    cluster.request(1, 100, Request::Transfer { to: Some(NodeId(2)) });
    cluster.run_until(|cluster| cluster.core(2).is_master());

    let hard = consensus::HardState { term, vote: None, commit: 1 };
    cluster.cores.insert(FOUNDER, NodeCore::open(settings(1), Some(hard), Vec::new()).unwrap());
    cluster.isolated.insert(FOUNDER);
    cluster.run_until(|cluster| cluster.core(1).is_master());
    assert_eq!(cluster.core(1).term(), cluster.core(2).term());
    cluster.ended.clear();
    cluster.isolated.clear();
    cluster.run_until(|cluster| !cluster.ended.is_empty());
    assert!(cluster.ended[&FOUNDER].contains("takes itself for the only voter"), "{:?}", cluster.ended);
}
