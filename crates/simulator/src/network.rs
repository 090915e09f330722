//! A simulated network. Messages take time and may be lost, duplicated or reordered, and connections can be cut in one or both
//! directions.
//!
//! Consensus links are less reliable than real connections: messages may be duplicated and reordered within a session. Messages
//! of an ended session never arrive. Broker sessions keep the order, but may deliver late.

use std::collections::{BTreeMap, VecDeque};

use node_core::Input;

use crate::limits::MS;
use crate::rng::Rng;

/// The current quality of the network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NetworkConditions {
    /// Number of lost messages per thousand consensus messages.
    pub(crate) lost_permille: u64,
    /// Number of duplicated messages per thousand consensus messages.
    pub(crate) doubled_permille: u64,
    /// Maximum delay.
    pub(crate) delay_us: u64,
}

impl NetworkConditions {
    pub(crate) const FAIR: Self = Self { lost_permille: 0, doubled_permille: 2, delay_us: 3 * MS };
    /// All messages have the least delay, so they keep their order as on a real connection.
    pub(crate) const ORDERED: Self = Self { lost_permille: 0, doubled_permille: 0, delay_us: 100 };
}

/// Connections between all nodes, and broker messages in order.
pub(crate) struct Network {
    nodes: usize,
    /// Number of current cuts from each node to each other one.
    cuts: Vec<u32>,
    /// Current session of the consensus link between two nodes, stored for both directions.
    links: Vec<u64>,
    pub(crate) conditions: NetworkConditions,
    /// A further delay that all messages have.
    pub(crate) distance_us: u64,
    /// Broker messages in transit, in the order of each session, each with the time at which it is due.
    in_flight: BTreeMap<SessionDirection, VecDeque<(u64, Input)>>,
}

/// One direction of a broker session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionDirection {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) session: u64,
    pub(crate) to_leader: bool,
}

impl Network {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            nodes,
            cuts: vec![0; nodes * nodes],
            links: vec![0; nodes * nodes],
            conditions: NetworkConditions::FAIR,
            distance_us: 0,
            in_flight: BTreeMap::new(),
        }
    }

    /// Cuts the connection from one node to another, or removes one such cut.
    pub(crate) fn cut(&mut self, from: usize, to: usize, cut: bool) {
        let count = &mut self.cuts[from * self.nodes + to];
        *count = if cut { *count + 1 } else { count.saturating_sub(1) };
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts[from * self.nodes + to] > 0
    }

    /// Returns the session of the consensus link between two nodes. Messages of earlier sessions never arrive.
    pub(crate) fn link(&self, one: usize, other: usize) -> u64 {
        self.links[one * self.nodes + other]
    }

    /// Ends the link's session, which loses all its messages in transit.
    pub(crate) fn end_link(&mut self, one: usize, other: usize) {
        self.links[one * self.nodes + other] += 1;
        self.links[other * self.nodes + one] += 1;
    }

    pub(crate) fn delay(&self, rng: &mut Rng) -> u64 {
        self.distance_us + rng.between(100, self.conditions.delay_us)
    }

    /// Returns the delays of the copies of a consensus message: none if it is lost, one, or two if it is duplicated.
    pub(crate) fn copies(&self, rng: &mut Rng) -> [Option<u64>; 2] {
        if rng.permille(self.conditions.lost_permille) {
            return [None, None];
        }
        let doubled = rng.permille(self.conditions.doubled_permille);
        let first = self.delay(rng);
        // The second copy may arrive much later.
        [Some(first), doubled.then(|| first + rng.below(20) * self.delay(rng))]
    }

    /// Sends a broker message. Returns when to deliver the session's first message, or `None` if that is already scheduled.
    pub(crate) fn send(
        &mut self,
        direction: SessionDirection,
        message: Input,
        now_us: u64,
        rng: &mut Rng,
    ) -> Option<u64> {
        let at_us = now_us + self.delay(rng);
        let queue = self.in_flight.entry(direction).or_default();
        queue.push_back((at_us, message));
        (queue.len() == 1).then_some(at_us)
    }

    /// Delivers the first message of a session. If the connection is cut, the message is lost, or it is delayed together with all
    /// later ones, as ZeroMQ does. Returns the message if it arrives, and the time of the next delivery.
    pub(crate) fn deliver(
        &mut self,
        direction: SessionDirection,
        now_us: u64,
        rng: &mut Rng,
    ) -> (Option<Input>, Option<u64>) {
        let cut = self.is_cut(direction.from, direction.to);
        let Some(queue) = self.in_flight.get_mut(&direction) else { return (None, None) };
        if cut && rng.percent(60) {
            return (None, Some(now_us + rng.between(100 * MS, 600 * MS)));
        }
        let first = queue.pop_front();
        let next = queue.front().map(|(at_us, _)| (*at_us).max(now_us + 1));
        if next.is_none() {
            self.in_flight.remove(&direction);
        }
        (first.filter(|_| !cut).map(|(_, message)| message), next)
    }
}
