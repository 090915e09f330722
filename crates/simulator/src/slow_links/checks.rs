//! What is checked while links are slow.

use std::collections::BTreeMap;
use std::mem::discriminant;

use consensus::Role;
use node_core::Input;
use protocol::{AttemptRef, Envelope, ToMaster, ToNode};

use crate::bandwidth::{Connection, QueuedMessage};
use crate::invariants::{CheckResult, must};
use crate::limits::LARGE_JOB_BYTES;
use crate::world::World;

/// Messages from this size on are never repeated without a loss.
const LARGE_BYTES: u64 = 8 << 10;
/// Smaller ones may be, up to this much in a whole load.
const REPEATED_BYTES: u64 = 1 << 20;
/// A large message does not follow more than this of its kind on a broker connection, or twice as much of the log.
const QUEUED_BYTES: u64 = 2_200_000;

/// What a message carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    Log,
    Request(u64),
    Result(AttemptRef),
    Dispatch(AttemptRef),
    Other,
}

impl Content {
    fn of(message: &QueuedMessage) -> Self {
        match &message.input {
            Input::Peer(_) => Self::Log,
            Input::ToMaster(Envelope { body: ToMaster::Forward(sent), .. }) => Self::Request(sent.number),
            Input::ToMaster(Envelope { body: ToMaster::Result { attempt, .. }, .. }) => {
                Self::Result(*attempt)
            }
            Input::ToNode(Envelope { body: ToNode::Dispatch(sent), .. }) => Self::Dispatch(sent.attempt),
            _ => Self::Other,
        }
    }
}

/// The messages that have been sent.
#[derive(Default)]
pub(crate) struct SentData {
    counts: BTreeMap<(Connection, Content), u32>,
    repeated_bytes: u64,
    /// The host whose messages may be lost.
    pub(super) cut_host: Option<usize>,
}

impl SentData {
    pub(super) fn with_cut(host: usize) -> Self {
        Self { cut_host: Some(host), ..Self::default() }
    }
}

impl World<'_> {
    /// `sent_once`: nothing large is repeated unless it may be lost, and what waits for a link has a limit in bytes.
    pub(crate) fn check_sent_once(&mut self, connection: Connection, message: &QueuedMessage) -> CheckResult {
        let Some(sent) = &mut self.sent_data else { return Ok(()) };
        let content = Content::of(message);
        let is_large = message.left_bytes >= LARGE_BYTES;
        let may_be_lost = sent.cut_host.is_some_and(|host| connection.ends().contains(&host));
        if !may_be_lost && !matches!(content, Content::Log | Content::Other) {
            let count = sent.counts.entry((connection, content)).or_default();
            *count += 1;
            if *count > 1 {
                sent.repeated_bytes += message.left_bytes;
                must(!is_large && sent.repeated_bytes <= REPEATED_BYTES, "sent_once", || {
                    format!("{content:?} of {} bytes is repeated on {connection:?}", message.left_bytes)
                })?;
            }
        }
        if !is_large {
            return Ok(());
        }
        let mut queued_bytes = 0;
        for queued in self.bandwidth.queued(connection) {
            if discriminant(&Content::of(queued)) == discriminant(&content) {
                queued_bytes += queued.left_bytes;
            }
        }
        let limit_bytes = if content == Content::Log { 2 * QUEUED_BYTES } else { QUEUED_BYTES };
        must(queued_bytes <= limit_bytes, "sent_once", || {
            format!("{content:?} follows {queued_bytes} bytes of its kind on {connection:?}")
        })
    }

    /// `load_is_harmless`: all nodes still have the same leader, and it regards them as alive. So no attempt is lost.
    pub(super) fn check_harmless(&self, elections: u64) -> CheckResult {
        must(self.checker.elections() == elections, "load_is_harmless", || "there was an election".into())?;
        for host in 0..self.nodes.len() {
            let Some(core) = self.core(host) else { continue };
            must(core.leaderless_ms() == 0, "load_is_harmless", || format!("n{} has no leader", host + 1))?;
            must(self.counts_as_alive(host), "load_is_harmless", || format!("n{} counts as lost", host + 1))?;
            let kept_bytes = core.worker().unsettled_bytes();
            let most_bytes = QUEUED_BYTES as usize + (1 + self.nodes[host].slots as usize) * LARGE_JOB_BYTES;
            must(kept_bytes <= most_bytes, "never_over_capacity", || {
                format!("n{} keeps {kept_bytes} bytes of results", host + 1)
            })?;
        }
        for (id, job) in &self.checker.jobs {
            let starts = job.attempts.iter().filter(|attempt| !attempt.given_back).count();
            must(starts <= 1, "load_is_harmless", || format!("{id} has lost an attempt"))?;
        }
        Ok(())
    }

    pub(super) fn counts_as_alive(&self, host: usize) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.core(leader)) else { return false };
        leader.roster().iter().any(|node| node.id == self.nodes[host].id && node.alive)
    }

    /// Whether another node has won an election. It may still have to copy entries before it can act.
    pub(super) fn is_replaced(&self, leader: usize) -> bool {
        let mut others = (0..self.nodes.len()).filter(|host| *host != leader);
        others.any(|host| self.core(host).is_some_and(|core| core.status().role == Role::Leader))
    }
}
