//! What a node knows about its links beyond the ledger: which of them work in one direction only, and which members have moved.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::{Member, NodeId, Warning, WarningCode};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A fault is named after it has lasted this long. Those of a restart or of a full link end sooner.
const NAMED_AFTER: Duration = Duration::from_secs(10);
/// How long a fault lasts after the driver has seen it. The driver looks once a second.
pub(crate) const SEEN_FOR: Duration = Duration::from_secs(3);
/// The same for a fault that shows when a member announces itself, which it does less often.
const ANNOUNCED_FOR: Duration = Duration::from_secs(20);
/// Time limit for trying a port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Most faults that are followed at once. Further ones are named when these have ended.
const FAULTS: usize = 8;

/// The connection with a peer that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    /// The consensus link that this node dials.
    Outgoing,
    /// The consensus link that the peer dials.
    Incoming,
    /// The broker link to the leader.
    Broker,
}

#[derive(Debug)]
struct Fault {
    since: Instant,
    until: Instant,
    text: String,
    is_named: bool,
}

#[derive(Debug, Default)]
struct Notes {
    faults: BTreeMap<(NodeId, Direction), Fault>,
    moved: Vec<Member>,
}

/// Shared by the driver and the HTTP side. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LinkNotes(Arc<Mutex<Notes>>);

impl LinkNotes {
    /// The links that have worked in one direction only for some time.
    #[must_use]
    pub fn warnings(&self) -> Vec<Warning> {
        self.warnings_at(Instant::now())
    }

    fn warnings_at(&self, now: Instant) -> Vec<Warning> {
        let notes = self.0.lock();
        let named = notes.faults.values().filter(|fault| fault.is_named && now < fault.until);
        named.map(|fault| WarningCode::OneWayLink.with(&fault.text)).collect()
    }

    /// The members, this node among them, that answer at another address than the ledger has. Without a leader, the ledger cannot follow.
    #[must_use]
    pub fn moved(&self) -> Vec<Member> {
        self.0.lock().moved.clone()
    }

    pub(crate) fn set_moved(&self, moved: Vec<Member>) {
        self.0.lock().moved = moved;
    }

    /// Tries the address of a silent member that has announced itself over HTTP. A worker dials nobody, so no link shows its fault.
    pub fn check_announced(&self, member: Member, source: Option<IpAddr>) {
        let notes = self.clone();
        tokio::spawn(async move {
            if !is_open(&member.link).await {
                let text = unreachable_text(&member.name, &member.link, source);
                notes.note(member.id, Direction::Outgoing, text, ANNOUNCED_FOR);
            }
        });
    }

    /// Notes a fault that is taken to go on for `lasts`. Logs it once, when it has lasted long enough.
    pub(crate) fn note(&self, peer: NodeId, direction: Direction, text: String, lasts: Duration) {
        if self.note_at((peer, direction), &text, lasts, Instant::now()) {
            tracing::warn!(name: "one-way-link", "{text}");
        }
    }

    /// Returns true if the fault is to be logged now.
    fn note_at(&self, key: (NodeId, Direction), text: &str, lasts: Duration, now: Instant) -> bool {
        let faults = &mut self.0.lock().faults;
        faults.retain(|_, fault| now < fault.until);
        if faults.len() >= FAULTS && !faults.contains_key(&key) {
            return false;
        }
        let new = Fault { since: now, until: now, text: String::new(), is_named: false };
        let fault = faults.entry(key).or_insert(new);
        fault.until = fault.until.max(now + lasts);
        text.clone_into(&mut fault.text);
        if fault.is_named || now.duration_since(fault.since) < NAMED_AFTER {
            return false;
        }
        fault.is_named = true;
        true
    }

    /// Forgets the faults of the connections that work.
    pub(crate) fn clear(&self, works: impl Fn(NodeId, Direction) -> bool) {
        self.0.lock().faults.retain(|(peer, direction), _| !works(*peer, *direction));
    }
}

/// Whether a port of a link takes a connection.
pub(crate) async fn is_open(address: &str) -> bool {
    let Ok(Ok(mut stream)) = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await else { return false };
    // The port is open, whatever becomes of these bytes.
    let _ = stream.write_all(transport::PORT_CHECK).await;
    true
}

/// Describes a peer that calls from `source`, and cannot be dialled at `address`.
pub(crate) fn unreachable_text(name: &str, address: &str, source: Option<IpAddr>) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let dialled: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    let firewall = format!("open port {port} in its firewall");
    match source.map(|source| source.to_canonical()).filter(|source| Some(*source) != dialled) {
        None => format!("{name} reaches this node, but cannot be reached at {address}: {firewall}"),
        Some(source) => format!(
            "{name} reaches this node from {source}, but cannot be reached at {address}. If its address has changed, and it is no \
             copy, run `understudy join --advertise {source}` on that machine, or set node.advertise; otherwise {firewall}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_named_once_after_it_has_lasted_and_short_ones_never_are() {
        let (notes, start) = (LinkNotes::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let note = |second| notes.note_at((NodeId(1), Direction::Outgoing), "shut", SEEN_FOR, at(second));
        assert!(![0, 1, 10, 11, 20].into_iter().any(note));
        assert_eq!(notes.warnings_at(at(20)), []);
        let logged: Vec<u64> = (30..100).filter(|second| note(*second)).collect();
        assert_eq!(logged, [30 + NAMED_AFTER.as_secs()]);
        assert_eq!(notes.warnings_at(at(100)), [WarningCode::OneWayLink.with("shut")]);
        assert_eq!(notes.warnings_at(at(100) + SEEN_FOR), []);
    }

    #[test]
    fn a_new_address_is_proposed_only_if_the_peer_calls_from_one() {
        let text = |source: &str| unreachable_text("gamma", "10.9.0.3:9991", source.parse().ok());
        assert!(text("10.9.0.13").contains("`understudy join --advertise 10.9.0.13`"));
        for source in ["10.9.0.3", "::ffff:10.9.0.3", "unknown"] {
            assert!(text(source).ends_with("at 10.9.0.3:9991: open port 9991 in its firewall"), "{source}");
        }
    }
}
