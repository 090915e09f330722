//! The sockets of a bridge for both patterns.
//!
//! A PAIR socket has one peer, and the bridge must notice when it leaves. ZeroMQ serves the first peer and ignores others, but
//! does not tell which connection is the peer's. So it is derived from the order of events.

use std::time::{Duration, Instant};

use system::StepError;
use zmq::{Context, DONTWAIT, PollEvents, PollItem, Socket};

use super::{LogFn, SocketPattern};
use crate::limits;
use crate::socket::{Event, Monitor, ZmqAddress};

/// Time limit of a peer's ZeroMQ handshake.
const HANDSHAKE_MS: i32 = 2_000;
/// TCP keepalive: idle time, interval and number of probes before the kernel drops a silent peer.
const KEEPALIVE_S: (i32, i32, i32) = (15, 5, 3);
/// Pause before another try to bind a port that is in use.
const REOPEN_PAUSE: Duration = Duration::from_millis(limits::REOPEN_MS);

/// The open sockets for tasks and answers.
pub(super) enum Sockets {
    Batch { pull: Socket, push: Socket, context: Context },
    Pair(Box<PairSocket>),
}

/// The result of reading from a socket.
pub(super) enum ReceivedTask {
    Task(Vec<u8>),
    /// A message of several frames, which is not a valid task.
    Invalid,
    Nothing,
}

impl Sockets {
    pub(super) fn open(pattern: &SocketPattern, log: &LogFn) -> Result<Self, StepError> {
        match pattern {
            SocketPattern::Batch { pull, push } => {
                let context = Context::new();
                let open = |kind, address: &ZmqAddress, purpose: &str| {
                    let socket = configured(&context, kind).map_err(|error| fault(address, error))?;
                    let endpoint = address.attach(&socket).map_err(|error| fault(address, error))?;
                    log(&format!("{} {endpoint} and {purpose}", verb(address)));
                    Ok(socket)
                };
                let pull = open(zmq::PULL, pull, "takes tasks")?;
                let push = open(zmq::PUSH, push, "sends confirmations")?;
                Ok(Self::Batch { pull, push, context })
            }
            SocketPattern::Pair(address) => Ok(Self::Pair(Box::new(PairSocket::open(address, log)?))),
        }
    }

    /// Handles connection events. Returns true if the peer has left, so that its open tasks must be dropped.
    pub(super) fn check_events(&mut self, now: Instant) -> Result<bool, StepError> {
        match self {
            Self::Batch { .. } => Ok(false),
            Self::Pair(pair) => pair.check_events(now),
        }
    }

    pub(super) fn receive(&self) -> ReceivedTask {
        let socket = match self {
            Self::Batch { pull, .. } => Some(pull),
            Self::Pair(pair) => pair.socket(),
        };
        match socket.and_then(|socket| socket.recv_multipart(DONTWAIT).ok()).map(<[Vec<u8>; 1]>::try_from) {
            Some(Ok([task])) => ReceivedTask::Task(task),
            Some(Err(_)) => ReceivedTask::Invalid,
            None => ReceivedTask::Nothing,
        }
    }

    /// Sends an answer. Returns false if it cannot be sent now.
    pub(super) fn send(&self, answer: &[u8]) -> bool {
        let socket = match self {
            Self::Batch { push, .. } => Some(push),
            Self::Pair(pair) => pair.socket(),
        };
        socket.is_some_and(|socket| socket.send(answer, DONTWAIT).is_ok())
    }

    pub(super) fn due(&self) -> Option<Instant> {
        match self {
            Self::Batch { .. } => None,
            Self::Pair(pair) => pair.open.is_none().then_some(pair.reopen_at),
        }
    }

    /// Poll items. `reads`: there is room for a task. `writes`: an answer is ready.
    pub(super) fn poll_items(&self, reads: bool, writes: bool) -> Vec<PollItem<'_>> {
        let of = |wanted: bool, event: PollEvents| if wanted { event } else { PollEvents::empty() };
        match self {
            Self::Batch { pull, push, .. } => {
                vec![pull.as_poll_item(of(reads, zmq::POLLIN)), push.as_poll_item(of(writes, zmq::POLLOUT))]
            }
            Self::Pair(pair) => pair
                .open
                .iter()
                .flat_map(|open| {
                    let events = of(reads, zmq::POLLIN) | of(writes, zmq::POLLOUT);
                    [open.socket.as_poll_item(events), open.monitor.poll_item()]
                })
                .collect(),
        }
    }

    /// Closes the sockets. Sent answers get some time to leave, unless `is_urgent` is true.
    pub(super) fn close(self, is_urgent: bool) -> zmq::Result<()> {
        let (sockets, mut context) = match self {
            Self::Batch { pull, push, context } => (vec![pull, push], context),
            Self::Pair(pair) => match pair.open {
                Some(OpenSocket { socket, monitor, context }) => {
                    drop(monitor);
                    (vec![socket], context)
                }
                None => return Ok(()),
            },
        };
        for socket in sockets {
            if is_urgent {
                socket.set_linger(0)?;
            }
        }
        context.destroy()
    }
}

/// A PAIR socket for one exclusive peer. When the peer has left, the socket is replaced: then another peer can connect, and
/// cannot read answers meant for the first one.
pub(super) struct PairSocket {
    address: ZmqAddress,
    open: Option<OpenSocket>,
    peer: PairPeer,
    reopen_at: Instant,
    log: LogFn,
}

struct OpenSocket {
    socket: Socket,
    monitor: Monitor,
    /// A context of its own: destroying it frees the port.
    context: Context,
}

impl PairSocket {
    fn open(address: &ZmqAddress, log: &LogFn) -> Result<Self, StepError> {
        let (open, endpoint) = OpenSocket::open(address).map_err(|error| fault(address, error))?;
        log(&format!("{} {endpoint} and answers one peer", verb(address)));
        // Keeps the port that the system chose for `*`.
        let address = if address.binds() { address.bound_to(&endpoint) } else { address.clone() };
        let (peer, reopen_at) = (PairPeer::default(), Instant::now());
        Ok(Self { address, open: Some(open), peer, reopen_at, log: log.clone() })
    }

    fn socket(&self) -> Option<&Socket> {
        self.open.as_ref().map(|open| &open.socket)
    }

    fn check_events(&mut self, now: Instant) -> Result<bool, StepError> {
        if self.open.is_none() && now >= self.reopen_at {
            match OpenSocket::open(&self.address) {
                Ok((open, _)) => self.open = Some(open),
                Err(zmq::Error::EADDRINUSE) => self.reopen_at = now + REOPEN_PAUSE,
                Err(error) => return Err(fault(&self.address, error)),
            }
        }
        let Some(open) = &self.open else { return Ok(false) };
        for _ in 0..limits::ITERATION_EVENTS {
            match open.monitor.next() {
                Some(event) if self.peer.on_event(event) => {
                    self.reset(now);
                    return Ok(true);
                }
                Some(_) => {}
                None => break,
            }
        }
        Ok(false)
    }

    fn reset(&mut self, now: Instant) {
        if let Some(OpenSocket { socket, monitor, mut context }) = self.open.take() {
            // The peer is gone, so unsent answers are dropped.
            let unlinger = socket.set_linger(0);
            drop((socket, monitor));
            if let Err(error) = unlinger.and(context.destroy()) {
                (self.log)(&format!("{}: {error}", self.address));
            }
        }
        // Only now, because what a peer sends to the old socket is lost.
        (self.log)(&format!("{}: its peer has left", self.address));
        self.peer = PairPeer::default();
        self.reopen_at = now + REOPEN_PAUSE;
    }
}

impl OpenSocket {
    fn open(address: &ZmqAddress) -> zmq::Result<(Self, String)> {
        let context = Context::new();
        let socket = configured(&context, zmq::PAIR)?;
        let monitor = Monitor::of(&context, &socket)?;
        let endpoint = address.attach(&socket)?;
        Ok((Self { socket, monitor, context }, endpoint))
    }
}

fn configured(context: &Context, kind: zmq::SocketType) -> zmq::Result<Socket> {
    let socket = context.socket(kind)?;
    socket.set_linger(i32::try_from(limits::FINISH_MS).unwrap_or(i32::MAX))?;
    socket.set_rcvhwm(limits::READ_AHEAD)?;
    socket.set_sndhwm(limits::SEND_AHEAD)?;
    socket.set_maxmsgsize(i64::try_from(limits::FRAME_BYTES).unwrap_or(i64::MAX))?;
    socket.set_handshake_ivl(HANDSHAKE_MS)?;
    socket.set_reconnect_ivl(limits::RECONNECT_MS)?;
    socket.set_reconnect_ivl_max(limits::RECONNECT_MAX_MS)?;
    socket.set_tcp_keepalive(1)?;
    socket.set_tcp_keepalive_idle(KEEPALIVE_S.0)?;
    socket.set_tcp_keepalive_intvl(KEEPALIVE_S.1)?;
    socket.set_tcp_keepalive_cnt(KEEPALIVE_S.2)?;
    Ok(socket)
}

fn verb(address: &ZmqAddress) -> &'static str {
    if address.binds() { "listens on" } else { "connects to" }
}

fn fault(address: &ZmqAddress, error: zmq::Error) -> StepError {
    StepError::new(format!("address {address}"), error)
}

/// What is known about the connections of a PAIR socket.
#[derive(Debug, Default)]
pub(super) struct PairPeer {
    /// Accepted connections without a finished handshake.
    handshaking: Vec<u32>,
    /// The peer's connection. If two connections arrived at the same time, they cannot be told apart. Then both are listed and
    /// the end of either counts as the peer's: losing an answer is better than sending it to the wrong peer.
    peer_numbers: Vec<u32>,
    has_peer: bool,
    /// True after a failed handshake: the next `Ended` belongs to a connection that was never the peer's.
    has_failed: bool,
}

impl PairPeer {
    /// Handles an event. Returns true if the peer has left.
    pub(super) fn on_event(&mut self, event: Event) -> bool {
        match event {
            Event::Accepted(number) => {
                self.handshaking.retain(|other| *other != number);
                self.handshaking.push(number);
                // The number was reused, so its old connection has ended without an event.
                self.has_peer && self.peer_numbers == [number]
            }
            Event::Up => {
                if !self.has_peer {
                    self.has_peer = true;
                    self.peer_numbers = std::mem::take(&mut self.handshaking);
                } else if self.handshaking.len() == 1 {
                    // Another peer is already connected, so ZeroMQ ignores this one.
                    self.handshaking.clear();
                }
                false
            }
            Event::Failed => {
                self.has_failed = true;
                false
            }
            Event::Ended(number) => self.ended(number),
        }
    }

    fn ended(&mut self, number: u32) -> bool {
        self.handshaking.retain(|other| *other != number);
        if std::mem::take(&mut self.has_failed) {
            if self.peer_numbers.len() > 1 {
                self.peer_numbers.retain(|other| *other != number);
            }
            return false;
        }
        // An outgoing connection was never accepted and has no number.
        self.has_peer && (self.peer_numbers.is_empty() || self.peer_numbers.contains(&number))
    }
}

#[cfg(test)]
mod peer_tests {
    use super::Event::{Accepted, Ended, Failed, Up};
    use super::*;

    /// Returns after each event whether the peer has left.
    fn has_left_after(events: &[Event]) -> Vec<bool> {
        let mut peer = PairPeer::default();
        events.iter().map(|event| peer.on_event(*event)).collect()
    }

    fn left_at(events: &[Event]) -> Option<usize> {
        has_left_after(events).iter().position(|left| *left)
    }

    #[test]
    fn the_first_that_speaks_is_the_peer_and_his_end_is_noticed() {
        assert_eq!(left_at(&[Accepted(5), Up, Ended(5)]), Some(2));
        assert_eq!(left_at(&[Up, Ended(7)]), Some(1), "one we dialled");
        assert_eq!(left_at(&[Accepted(5), Up, Accepted(5)]), Some(2), "his number is given to another");
    }

    #[test]
    fn whatever_others_do_he_stays() {
        let second = [Accepted(5), Up, Accepted(6), Up, Ended(6), Accepted(6), Up, Ended(6)];
        assert_eq!(left_at(&second), None);
        assert_eq!(left_at(&[&second[..], &[Ended(5)]].concat()), Some(8));
        let scanner = [Accepted(4), Failed, Ended(4), Accepted(5), Up, Accepted(6), Failed, Ended(6)];
        assert_eq!(left_at(&scanner), None);
        let silent = [Accepted(4), Accepted(5), Up, Failed, Ended(4)];
        assert_eq!(left_at(&silent), None, "one that never spoke was not him");
        assert_eq!(left_at(&[&silent[..], &[Ended(5)]].concat()), Some(5));
    }

    #[test]
    fn of_two_that_came_at_once_the_end_of_either_counts() {
        assert_eq!(left_at(&[Accepted(4), Accepted(5), Up, Up, Ended(4)]), Some(4));
        assert_eq!(left_at(&[Accepted(4), Accepted(5), Up, Up, Ended(5)]), Some(4));
    }
}
