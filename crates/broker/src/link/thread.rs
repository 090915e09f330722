//! The link's thread. It owns the sockets and never blocks on sending or on the inbox.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use protocol::limits::MESSAGE_BYTES;
use protocol::{Envelope, NodeId, ToMaster, ToNode, codec};
use serde::de::DeserializeOwned;
use system::threads::ThreadEnd;
use zmq::{DONTWAIT, Message, PollItem, SNDMORE, Socket};

use super::mailbox::{LinkMailbox, Recipient, ThreadCommand, ValidKeys};
use super::parts::Reassembly;
use super::sessions::PeerSessions;
use super::{BrokerLinkStats, DropReason, LeaderEndpoint, LinkMessage};
use crate::DialingContext;
use crate::link::session_key::SessionKey;
use crate::link::sessions::{AUTH_TAG_BYTES, Direction, SessionCipher};

/// Most messages read from one socket, or sent to one peer, in one iteration.
const ITERATION_MESSAGES: usize = 256;
/// The same in bytes, approximately. While a slow processor encrypts or decrypts them, no sign of life is passed on.
const ITERATION_BYTES: usize = 256 << 10;
/// Most messages that libzmq holds for one peer in each direction.
const HIGH_WATER: i32 = 128;
/// Pause before a message is tried again for a peer that accepts none at the moment.
const RETRY_MS: i64 = 2;
/// Pause before a full inbox is tried again.
const INBOX_RETRY_MS: i64 = 5;
const HEARTBEAT_MS: i32 = 500;
const HEARTBEAT_TIMEOUT_MS: i32 = 2_000;
const HANDSHAKE_TIMEOUT_MS: i32 = 1_000;
const RECONNECT_FIRST_MS: i32 = 50;
const RECONNECT_LAST_MS: i32 = 1_000;

/// Bit masks of ZeroMQ's I/O threads. The DEALER has its own, so that its slow name lookups do not delay the ROUTER.
pub(super) const ROUTER_THREAD: u64 = 1;
const DEALER_THREAD: u64 = 2;
/// Number of these threads.
pub(super) const IO_THREADS: i32 = 2;

/// State of the thread.
pub(super) struct LinkThread<Inbox> {
    context: DialingContext,
    router: Socket,
    dealer: Option<DealerSocket>,
    /// Session whose key the current leader, or an earlier one, has. Its message numbers continue as long as the key is valid,
    /// even if the socket changes, because no two messages may have the same number under one key.
    session: Option<OpenedSession>,
    mailbox: Arc<LinkMailbox>,
    sessions: PeerSessions,
    inbox: Inbox,
    /// Messages for which the inbox had no room. Nothing more is read until they are delivered.
    backlog: Vec<LinkMessage>,
    stats: BrokerLinkStats,
}

struct DealerSocket {
    socket: Socket,
    leader: LeaderEndpoint,
}

struct OpenedSession {
    peer: NodeId,
    session: u64,
    cipher: SessionCipher,
    reassembly: Reassembly,
}

impl OpenedSession {
    fn new(key: &SessionKey) -> Self {
        let cipher = SessionCipher::new(key.tag, key.key.as_ref(), Direction::ToMaster);
        Self { peer: key.peer, session: key.session, cipher, reassembly: Reassembly::default() }
    }
}

/// What remains to be sent after an iteration.
#[derive(Clone, Copy, Debug, Default)]
struct Unsent {
    /// More messages are waiting than one iteration may send.
    more: bool,
    /// The leader is disconnected or slow. ZeroMQ reports when its socket accepts messages again.
    master: bool,
    /// Another node is slow. ZeroMQ does not report when it accepts messages again, so sending is retried.
    nodes: bool,
}

/// Sockets with something to read. Reading from any other would cost unnecessary system calls.
#[derive(Clone, Copy, Debug)]
struct ReadableSockets {
    router: bool,
    dealer: bool,
}

/// Result of sending a message: sent, to be sent later, or impossible to deliver.
enum SendResult {
    Sent,
    Later(Vec<u8>),
    Undeliverable,
}

impl<Inbox: Fn(Vec<LinkMessage>) -> Result<(), Vec<LinkMessage>>> LinkThread<Inbox> {
    pub(super) fn new(
        context: DialingContext,
        router: Socket,
        mailbox: Arc<LinkMailbox>,
        inbox: Inbox,
        stats: BrokerLinkStats,
    ) -> Self {
        let (dealer, sessions, backlog) = (None, PeerSessions::default(), Vec::new());
        Self { context, router, dealer, mailbox, sessions, inbox, backlog, stats, session: None }
    }

    /// Runs until the link is closed or polling fails. When this returns, the port is free.
    pub(super) fn run(mut self) -> ThreadEnd {
        let mut unsent = Unsent::default();
        let mut end = ThreadEnd::Failed;
        while let Some(readable) = self.wait(unsent) {
            if !self.run_commands() {
                end = ThreadEnd::Closed;
                break;
            }
            unsent = self.send_all();
            if self.deliver_backlog() {
                self.receive_all(readable);
                self.deliver_backlog();
            }
        }
        let Self { context, router, dealer, .. } = self;
        drop((router, dealer));
        // Returns when the last socket is really closed.
        drop(context);
        end
    }

    /// Executes waiting commands. Returns false if the link must close.
    fn run_commands(&mut self) -> bool {
        while let Some(command) = self.mailbox.next_command() {
            match command {
                ThreadCommand::Close => return false,
                ThreadCommand::Keys(ValidKeys { received, confirmed }) => {
                    self.sessions.update_keys(&received);
                    let current_tag = self.session.as_ref().map(|session| session.cipher.tag);
                    if current_tag != confirmed.as_ref().map(|key| key.tag) {
                        self.session = confirmed.as_ref().map(OpenedSession::new);
                    }
                }
                ThreadCommand::Follow(leader) => self.follow(leader),
            }
        }
        true
    }

    /// Returns the socket to the current leader and the session with it. Returns `None` until that leader has this node's key.
    fn leader_socket(&mut self) -> Option<(&DealerSocket, &mut OpenedSession)> {
        let dealer = self.dealer.as_ref()?;
        let fits = |session: &&mut OpenedSession| {
            session.peer == dealer.leader.node && session.session == dealer.leader.session
        };
        let session = self.session.as_mut().filter(fits)?;
        Some((dealer, session))
    }

    /// Waits until there is work to do. Returns `None` if polling fails, which ends the link.
    fn wait(&self, unsent: Unsent) -> Option<ReadableSockets> {
        let reads = if self.backlog.is_empty() { zmq::POLLIN } else { zmq::PollEvents::empty() };
        let writes = if unsent.master { zmq::POLLOUT } else { zmq::PollEvents::empty() };
        let mut items = vec![
            PollItem::from_fd(self.mailbox.waker().as_raw_fd(), zmq::POLLIN),
            self.router.as_poll_item(reads),
        ];
        items.extend(self.dealer.iter().map(|dealer| dealer.socket.as_poll_item(reads | writes)));
        let timeout_ms = match (unsent, self.backlog.is_empty()) {
            (Unsent { more: true, .. }, _) => 0,
            (Unsent { nodes: true, .. }, _) => RETRY_MS,
            (_, false) => INBOX_RETRY_MS,
            (_, true) => -1,
        };
        match zmq::poll(&mut items, timeout_ms) {
            Ok(_) => self.mailbox.waker().clear(),
            Err(zmq::Error::EINTR) => {}
            Err(error) => {
                tracing::error!(%error, "broker link: waiting for its sockets failed, it ends");
                return None;
            }
        }
        let mut sockets = items.iter().skip(1).map(PollItem::is_readable);
        let router = sockets.next().unwrap_or(false);
        Some(ReadableSockets { router, dealer: sockets.next().unwrap_or(false) })
    }

    fn follow(&mut self, leader: Option<LeaderEndpoint>) {
        if self.dealer.as_ref().map(|dealer| &dealer.leader) == leader.as_ref() {
            return;
        }
        self.dealer = None;
        let Some(leader) = leader else { return };
        match self.connect_dealer(&leader) {
            Ok(socket) => self.dealer = Some(DealerSocket { socket, leader }),
            Err(error) => {
                tracing::warn!(leader = %leader.node, address = %leader.address, %error, "broker link: dialling")
            }
        }
    }

    fn connect_dealer(&self, leader: &LeaderEndpoint) -> zmq::Result<Socket> {
        let socket = self.context.socket(zmq::DEALER)?;
        configure(&socket, leader.address.starts_with('['))?;
        socket.set_affinity(DEALER_THREAD)?;
        // Makes libzmq refuse messages while the peer is not connected.
        socket.set_immediate(true)?;
        socket.set_reconnect_ivl(RECONNECT_FIRST_MS)?;
        socket.set_reconnect_ivl_max(RECONNECT_LAST_MS)?;
        socket.connect(&format!("tcp://{}", leader.address))?;
        Ok(socket)
    }

    /// Sends queued messages as far as the peers accept them.
    fn send_all(&mut self) -> Unsent {
        let mut unsent = Unsent::default();
        for to in self.mailbox.waiting() {
            if to == Recipient::Master && self.dealer.is_some() && self.leader_socket().is_none() {
                continue;
            }
            let mut remaining = ITERATION_MESSAGES;
            let mut bytes = 0;
            while let Some(message) = self.mailbox.next(to) {
                bytes += message.len();
                match self.send(to, message) {
                    SendResult::Sent => remaining -= 1,
                    SendResult::Later(message) => {
                        self.mailbox.put_back(to, message);
                        unsent.master |= to == Recipient::Master;
                        unsent.nodes |= to != Recipient::Master;
                        break;
                    }
                    SendResult::Undeliverable => {
                        self.stats.count(DropReason::Unsent);
                        tracing::debug!(?to, "broker link: nobody to send to");
                        self.mailbox.drop_queue(to);
                        break;
                    }
                }
                if remaining == 0 || bytes > ITERATION_BYTES {
                    unsent.more = true;
                    break;
                }
            }
        }
        unsent
    }

    fn send(&mut self, to: Recipient, message: Vec<u8>) -> SendResult {
        match to {
            Recipient::Master => self.send_to_master(message),
            Recipient::Node(node, session) => self.send_to_node(node, session, message),
        }
    }

    fn send_to_master(&mut self, message: Vec<u8>) -> SendResult {
        let Some((DealerSocket { socket, .. }, OpenedSession { cipher, .. })) = self.leader_socket() else {
            return SendResult::Undeliverable;
        };
        match socket.send(cipher.header().as_slice(), DONTWAIT | SNDMORE) {
            Ok(()) => {}
            Err(zmq::Error::EAGAIN | zmq::Error::EINTR) => return SendResult::Later(message),
            Err(_) => return SendResult::Undeliverable,
        }
        if send_body(socket, cipher, message) { SendResult::Sent } else { SendResult::Undeliverable }
    }

    fn send_to_node(&mut self, node: NodeId, session: u64, message: Vec<u8>) -> SendResult {
        let Some(session) = self.sessions.active(node, session) else { return SendResult::Undeliverable };
        let sent = self.router.send(session.route.as_slice(), DONTWAIT | SNDMORE);
        if matches!(sent, Err(zmq::Error::EAGAIN | zmq::Error::EINTR)) {
            return SendResult::Later(message);
        }
        // After the routing id is accepted, the other frames must follow at once.
        if sent.is_ok()
            && self.router.send(session.cipher.header().as_slice(), DONTWAIT | SNDMORE).is_ok()
            && send_body(&self.router, &mut session.cipher, message)
        {
            return SendResult::Sent;
        }
        // The node's next message sets the route again, perhaps to another connection.
        session.route.clear();
        SendResult::Undeliverable
    }

    /// Sends the backlog to the inbox. Returns false if the inbox is full.
    fn deliver_backlog(&mut self) -> bool {
        if !self.backlog.is_empty() {
            self.backlog = (self.inbox)(std::mem::take(&mut self.backlog)).err().unwrap_or_default();
        }
        self.backlog.is_empty()
    }

    fn receive_all(&mut self, readable: ReadableSockets) {
        let limit = |is_readable: bool| if is_readable { ITERATION_MESSAGES } else { 0 };
        let mut bytes = 0;
        for _ in 0..limit(readable.router) {
            let Some(frames) = receive::<3>(&self.router) else { break };
            let message = frames.ok_or(DropReason::Unreadable);
            if let Err(why) = message.and_then(|frames| self.on_node_message(frames, &mut bytes)) {
                self.count_dropped(why);
            }
            if bytes > ITERATION_BYTES {
                break;
            }
        }
        bytes = 0;
        for _ in 0..limit(readable.dealer) {
            let Some(dealer) = &self.dealer else { break };
            let Some(frames) = receive::<2>(&dealer.socket) else { break };
            let message = frames.ok_or(DropReason::Unreadable);
            if let Err(why) = message.and_then(|frames| self.on_leader_message(frames, &mut bytes)) {
                self.count_dropped(why);
            }
            if bytes > ITERATION_BYTES {
                break;
            }
        }
    }

    /// Handles a message of a node. Its sender and session must be those for which the key was issued.
    fn on_node_message(
        &mut self,
        [id, header, mut body]: [Message; 3],
        bytes: &mut usize,
    ) -> Result<(), DropReason> {
        *bytes += body.len();
        let (node, session, body) = self.sessions.decrypt(&id, &header, &mut body)?;
        let reassembly = &mut self.sessions.active(node, session).ok_or(DropReason::Ended)?.reassembly;
        let body = reassembly.add(body);
        if reassembly.take_arriving() {
            self.backlog.push(LinkMessage::Arriving { from: node, session });
        }
        let envelopes = decode::<ToMaster>(&body?)?;
        if envelopes.iter().any(|envelope| envelope.from != node || envelope.session != session) {
            return Err(DropReason::Unreadable);
        }
        self.backlog.extend(envelopes.into_iter().map(|envelope| LinkMessage::ToMaster { envelope }));
        Ok(())
    }

    /// Decrypts and decodes a message of the leader.
    fn on_leader_message(
        &mut self,
        [header, mut body]: [Message; 2],
        bytes: &mut usize,
    ) -> Result<(), DropReason> {
        *bytes += body.len();
        let (_, opened) = self.leader_socket().ok_or(DropReason::Ended)?;
        let OpenedSession { peer: from, session, .. } = *opened;
        let body = opened.reassembly.add(opened.cipher.decrypt(&header, &mut body)?);
        if opened.reassembly.take_arriving() {
            self.backlog.push(LinkMessage::Arriving { from, session });
        }
        let envelopes = decode::<ToNode>(&body?)?;
        if envelopes.iter().any(|envelope| envelope.session != session) {
            return Err(DropReason::Unreadable);
        }
        self.backlog.extend(envelopes.into_iter().map(|envelope| LinkMessage::ToNode { envelope }));
        Ok(())
    }

    fn count_dropped(&self, why: DropReason) {
        self.stats.count(why);
        tracing::debug!(?why, "broker link: a message is let go");
    }
}

/// Sends the last frame of a message, which must follow its header at once. It is encrypted in place and not copied.
fn send_body(socket: &Socket, cipher: &mut SessionCipher, mut body: Vec<u8>) -> bool {
    let is_encrypted = cipher.encrypt(&mut body);
    socket.send(if is_encrypted { body } else { Vec::new() }, DONTWAIT).is_ok() && is_encrypted
}

/// Reads the next message. Returns `None` if there is none, and `Some(None)` if it does not have `FRAMES` frames.
fn receive<const FRAMES: usize>(socket: &Socket) -> Option<Option<[Message; FRAMES]>> {
    let mut frames = Vec::with_capacity(FRAMES);
    loop {
        let mut frame = Message::new();
        socket.recv(&mut frame, DONTWAIT).ok()?;
        let more = frame.get_more();
        // Further frames are read and dropped, so that they use no memory.
        if frames.len() <= FRAMES {
            frames.push(frame);
        }
        if !more {
            return Some(frames.try_into().ok());
        }
    }
}

/// Decodes the envelopes of one message. It contains all that one iteration of the sender had for this node.
fn decode<Body: DeserializeOwned>(body: &[u8]) -> Result<Vec<Envelope<Body>>, DropReason> {
    codec::decode_all(body).map_err(|_| DropReason::Unreadable)
}

/// Sets the options that ROUTER and DEALER have in common.
pub(super) fn configure(socket: &Socket, ipv6: bool) -> zmq::Result<()> {
    socket.set_ipv6(ipv6)?;
    socket.set_linger(0)?;
    socket.set_maxmsgsize(i64::try_from(MESSAGE_BYTES + AUTH_TAG_BYTES).unwrap_or(i64::MAX))?;
    socket.set_sndhwm(HIGH_WATER)?;
    socket.set_rcvhwm(HIGH_WATER)?;
    socket.set_handshake_ivl(HANDSHAKE_TIMEOUT_MS)?;
    socket.set_heartbeat_ivl(HEARTBEAT_MS)?;
    socket.set_heartbeat_timeout(HEARTBEAT_TIMEOUT_MS)?;
    socket.set_heartbeat_ttl(HEARTBEAT_TIMEOUT_MS)
}
