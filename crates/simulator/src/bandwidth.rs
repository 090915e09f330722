//! Links with a bandwidth. A message takes time by its size, and holds up those behind it on its connection. The connections of a
//! machine share its link by taking turns, one segment each. Delay and loss follow afterwards, in [`crate::network`].

use std::collections::{BTreeMap, VecDeque};

use node_core::Input;
use protocol::codec;
use protocol::flow::ARRIVING_MS;

use crate::invariants::CheckResult;
use crate::limits::{MS, SEGMENT_ON_LINK_BYTES};
use crate::network::SessionDirection;
use crate::world::{Event, World};

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Connection {
    Consensus { from: usize, to: usize, session: u64 },
    Broker(SessionDirection),
}

impl Connection {
    /// The sending and the receiving host.
    pub(crate) fn ends(self) -> [usize; 2] {
        match self {
            Self::Consensus { from, to, .. } | Self::Broker(SessionDirection { from, to, .. }) => [from, to],
        }
    }
}

/// The link of one machine to the switch.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// The rate in each direction, which is also the number of bits in a microsecond.
    mbit: u64,
    sends_until_us: u64,
    receives_until_us: u64,
}

/// A message that has not passed the links yet.
pub(crate) struct QueuedMessage {
    pub(crate) input: Input,
    pub(crate) left_bytes: u64,
}

/// The links of all machines, and what waits for them.
#[derive(Default)]
pub(crate) struct Bandwidth {
    /// Empty in histories whose messages are too small for their size to matter.
    links: Vec<Link>,
    queues: BTreeMap<Connection, VecDeque<QueuedMessage>>,
    /// When the receiver was last told that data is arriving.
    reported_us: BTreeMap<Connection, u64>,
    /// The newest broker session of each host.
    sessions: BTreeMap<usize, u64>,
}

impl Bandwidth {
    /// Sets the rate of each host in Mbit/s.
    pub(crate) fn set_rates(&mut self, rates: &[u64]) {
        self.links = rates.iter().map(|mbit| Link { mbit: *mbit, ..Link::default() }).collect();
    }

    pub(crate) fn queued(&self, connection: Connection) -> impl Iterator<Item = &QueuedMessage> {
        self.queues.get(&connection).into_iter().flatten()
    }
}

impl World<'_> {
    /// Sends a message, after those that wait on its connection.
    pub(crate) fn transmit(&mut self, connection: Connection, input: Input) -> CheckResult {
        if self.bandwidth.links.is_empty() {
            self.propagate(connection, input);
            return Ok(());
        }
        let left_bytes = match &input {
            Input::Peer(message) => message.bytes(),
            Input::ToMaster(envelope) => codec::encode(envelope).len() as u64,
            Input::ToNode(envelope) => codec::encode(envelope).len() as u64,
            other => unreachable!("{other:?} is no message"),
        };
        let message = QueuedMessage { input, left_bytes };
        self.check_sent_once(connection, &message)?;
        if let Connection::Broker(SessionDirection { from, session, to_leader: true, .. }) = connection {
            self.bandwidth.sessions.insert(from, session);
        }
        let queue = self.bandwidth.queues.entry(connection).or_default();
        queue.push_back(message);
        if queue.len() == 1 {
            self.begin_segment(connection);
        }
        Ok(())
    }

    /// Gives the next bytes of a connection their turn on both links.
    fn begin_segment(&mut self, connection: Connection) {
        let mut bytes = 0;
        for message in self.bandwidth.queued(connection) {
            bytes = SEGMENT_ON_LINK_BYTES.min(bytes + message.left_bytes);
            if bytes == SEGMENT_ON_LINK_BYTES {
                break;
            }
        }
        let [from, to] = connection.ends();
        let sender = &mut self.bandwidth.links[from];
        sender.sends_until_us = sender.sends_until_us.max(self.now_us) + 8 * bytes / sender.mbit;
        let sent_us = sender.sends_until_us;
        let receiver = &mut self.bandwidth.links[to];
        receiver.receives_until_us = receiver.receives_until_us.max(self.now_us) + 8 * bytes / receiver.mbit;
        let at_us = sent_us.max(receiver.receives_until_us);
        self.at(at_us, Event::Segment(connection, bytes));
    }

    /// So many bytes of a connection have passed the links.
    pub(crate) fn end_segment(&mut self, connection: Connection, mut bytes: u64) {
        let Some(mut queue) = self.bandwidth.queues.remove(&connection) else { return };
        if !self.is_open(connection) {
            return;
        }
        let is_full = bytes == SEGMENT_ON_LINK_BYTES;
        while queue.front().is_some_and(|message| message.left_bytes <= bytes)
            && let Some(message) = queue.pop_front()
        {
            bytes -= message.left_bytes;
            self.propagate(connection, message.input);
        }
        let Some(next) = queue.front_mut() else { return };
        next.left_bytes -= bytes;
        if is_full {
            self.report_arriving(connection);
        }
        self.bandwidth.queues.insert(connection, queue);
        self.begin_segment(connection);
    }

    /// Tells the receiver that data is arriving, as often as a real link does.
    fn report_arriving(&mut self, connection: Connection) {
        let [from, to] = connection.ends();
        let reported_us = self.bandwidth.reported_us.entry(connection).or_default();
        if self.now_us < *reported_us + ARRIVING_MS * MS || self.network.is_cut(from, to) {
            return;
        }
        *reported_us = self.now_us;
        let from = self.nodes[from].id;
        let input = match connection {
            Connection::Consensus { .. } => Input::PeerArriving(from),
            Connection::Broker(SessionDirection { session, .. }) => Input::BrokerArriving { from, session },
        };
        self.push_input(to, input);
    }

    fn is_open(&self, connection: Connection) -> bool {
        match connection {
            Connection::Consensus { from, to, session } => self.network.link(from, to) == session,
            Connection::Broker(SessionDirection { from, to, session, to_leader }) => {
                let newest = self.bandwidth.sessions.get(if to_leader { &from } else { &to });
                self.nodes[from].running.is_some() && newest.is_none_or(|newest| *newest == session)
            }
        }
    }

    fn propagate(&mut self, connection: Connection, input: Input) {
        match (connection, input) {
            (Connection::Consensus { from, to, session }, Input::Peer(message)) => {
                let [first, second] = self.network.copies(&mut self.rng);
                if let Some(delay_us) = second {
                    self.after(delay_us, Event::Peer(from, to, session, Box::new(message.clone())));
                }
                if let Some(delay_us) = first {
                    self.after(delay_us, Event::Peer(from, to, session, Box::new(message)));
                }
            }
            (Connection::Broker(direction), input) => {
                if let Some(at_us) = self.network.send(direction, input, self.now_us, &mut self.rng) {
                    self.at(at_us, Event::BrokerMessage(direction));
                }
            }
            (Connection::Consensus { .. }, other) => unreachable!("{other:?} is no message of consensus"),
        }
    }
}
