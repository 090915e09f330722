//! Reads from a peer, within the limits, and parses the input.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::guard::budget::WaitCause;
use crate::guard::connections::ConnectionId;
use crate::guard::limits;
use crate::guard::port::{GuardedPort, is_temporary};
use crate::guard::rules::Refusal;
use crate::guard::zmtp::Parser;

/// Why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The peer or libzmq has closed it.
    Gone,
    /// The guard closes it.
    Refused(Refusal),
}

/// The reading half of a peer's connection.
#[derive(Debug)]
pub(crate) struct PeerReader<'a> {
    pub(crate) peer: &'a TcpStream,
    conn: ConnectionId,
    port: Arc<GuardedPort>,
    pub(super) parser: Parser,
    /// Deadline for the handshake.
    handshake_deadline: Instant,
    /// Start time of the current incomplete message or command, and the number of complete ones before it.
    current_message: Option<(Instant, u64)>,
    /// Bytes of an incomplete message that libzmq already has.
    unfinished: usize,
    /// Start of the current period for changes of subscriptions, and their number at that time.
    subscription_period: (Instant, u64),
}

impl<'a> PeerReader<'a> {
    pub(crate) fn new(
        peer: &'a TcpStream,
        conn: ConnectionId,
        port: Arc<GuardedPort>,
        handshake_deadline: Instant,
    ) -> Self {
        let parser = Parser::new(conn, Arc::clone(&port.rules));
        let subscription_period = (Instant::now(), 0);
        Self {
            peer,
            conn,
            port,
            parser,
            handshake_deadline,
            current_message: None,
            unfinished: 0,
            subscription_period,
        }
    }

    /// Reads from the peer. Appends to `out` what may be passed to libzmq.
    ///
    /// # Errors
    /// The reason why the connection ends. Input read together with its cause is dropped.
    pub(crate) async fn next(&mut self, out: &mut Vec<u8>) -> Result<(), CloseReason> {
        loop {
            self.throttle().await;
            let readable = self.peer.readable();
            match self.deadline() {
                Some((deadline, refusal)) => {
                    timeout_at(deadline, readable).await.map_err(|_| CloseReason::Refused(refusal))?
                }
                None => readable.await,
            }
            .map_err(|_| CloseReason::Gone)?;
            let (max_bytes, reserved) = self.reserve_read().await?;
            let mut buffer = vec![0; max_bytes];
            let parsed = match self.peer.try_read(&mut buffer) {
                Ok(0) => Err(CloseReason::Gone),
                Ok(read) => self.parse_input(buffer.get(..read).unwrap_or_default(), out).map(|()| true),
                Err(error) if is_temporary(&error) => Ok(false),
                Err(_) => Err(CloseReason::Gone),
            };
            self.settle(reserved, parsed.is_ok());
            if parsed? {
                return Ok(());
            }
        }
    }

    /// Time in which the program kept this peer waiting does not count for the peer's deadline.
    pub(crate) fn exclude_wait_since(&mut self, start: Instant) {
        if let Some((started, _)) = &mut self.current_message {
            *started += start.elapsed();
        }
    }

    /// The current deadline for input, and the reason for closing the connection after it. `None`: no deadline.
    fn deadline(&self) -> Option<(Instant, Refusal)> {
        if !self.parser.identified() {
            return Some((self.handshake_deadline, Refusal::SlowHandshake));
        }
        self.current_message
            .map(|(started, _)| (started + self.port.rules.message_timeout, Refusal::SlowMessage))
    }

    /// Waits until the peer may be read. Returns the number of bytes to read, and how many of them are reserved in the budget.
    async fn reserve_read(&mut self) -> Result<(usize, usize), CloseReason> {
        let port = Arc::clone(&self.port);
        let Some(budget) = &port.budget else { return Ok((limits::READ_BYTES, 0)) };
        loop {
            // Notifications from here on are not missed.
            let changed = budget.changed();
            let cause = match budget.reserve(self.conn, limits::READ_BYTES) {
                Ok(granted) => return Ok((granted, granted)),
                Err(cause) => cause,
            };
            let bytes = self.parser.bytes_without_bodies();
            if bytes > 0 {
                return Ok((bytes, 0));
            }
            let start = Instant::now();
            match (cause, self.deadline()) {
                (WaitCause::Others, Some((deadline, refusal))) => {
                    timeout_at(deadline, changed).await.map_err(|_| CloseReason::Refused(refusal))?;
                }
                (WaitCause::Others, None) => changed.await,
                (WaitCause::Program, _) => {
                    changed.await;
                    self.exclude_wait_since(start);
                }
            }
        }
    }

    fn parse_input(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CloseReason> {
        self.parser.feed(bytes, out).map_err(CloseReason::Refused)?;
        let completed = self.parser.completed();
        if self.parser.is_between_messages() {
            self.current_message = None;
        } else if self.current_message.is_none_or(|(_, before)| before != completed) {
            self.current_message = Some((Instant::now(), completed));
        }
        Ok(())
    }

    /// Settles the reserved bytes after a read. `is_passed_on` is false if the input is not passed on.
    fn settle(&mut self, reserved: usize, is_passed_on: bool) {
        let bodies = if is_passed_on { self.parser.take_body_bytes() } else { 0 };
        if is_passed_on {
            self.unfinished = self.parser.unfinished();
        }
        self.port.counters.bytes.fetch_add(bodies as u64, Ordering::Relaxed);
        if let Some(budget) = &self.port.budget {
            budget.settle(self.conn, reserved, bodies, self.unfinished);
        }
    }

    /// Waits if the peer has changed its subscriptions too often in the current period.
    async fn throttle(&mut self) {
        let (start, before) = self.subscription_period;
        let end = start + limits::SUBSCRIPTION_PERIOD;
        if self.parser.subscription_changes() - before >= limits::SUBSCRIPTION_CHANGES {
            tokio::time::sleep_until(end).await;
        }
        if Instant::now() >= end {
            self.subscription_period = (Instant::now(), self.parser.subscription_changes());
        }
    }
}
