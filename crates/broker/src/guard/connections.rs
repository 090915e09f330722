//! Connection slots: limits connections in total and per address. Peers that have not identified themselves are
//! evicted when a slot is needed: silent ones before those that have begun to speak ZeroMQ, and the oldest first. So
//! a flood of silent connections cannot lock out working peers.
//!
//! Each connection has a number, and a routing id by which libzmq knows it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::guard::limits;
use crate::guard::rules::Refusal;

/// Slots taken in all guards of this process.
pub(crate) static PROCESS_SLOTS: AtomicUsize = AtomicUsize::new(0);

/// The network part of an IPv6 address. One owner has the whole /64 network.
const NETWORK_BITS: u128 = !0 << 64;

/// The number of slots that the limit of file descriptors allows, for all guards of this process together.
pub(crate) fn process_slots() -> usize {
    // If the limit cannot be read, the usual one is assumed.
    let (soft, _) = getrlimit(Resource::RLIMIT_NOFILE).unwrap_or((1_024, 0));
    let soft = usize::try_from(soft).unwrap_or(usize::MAX);
    soft / limits::DESCRIPTOR_SHARE / limits::CONNECTION_DESCRIPTORS
}

/// Returns the address or network whose connections are counted together.
fn owner(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ipv6) if ipv6 != Ipv6Addr::LOCALHOST => {
            Ipv6Addr::from_bits(ipv6.to_bits() & NETWORK_BITS).into()
        }
        other => other,
    }
}

/// Order of eviction: peers that do not speak ZeroMQ first, then by age.
type EvictionRank = (bool, ConnectionId);

#[derive(Debug, Default)]
struct Group {
    taken: usize,
    unidentified: BTreeSet<EvictionRank>,
}

#[derive(Debug)]
struct UnidentifiedPeer {
    owner: IpAddr,
    evicted: Arc<Notify>,
}

#[derive(Debug)]
struct Capacity {
    taken: usize,
    in_process: &'static AtomicUsize,
    groups: HashMap<IpAddr, Group>,
    unidentified: BTreeMap<EvictionRank, UnidentifiedPeer>,
}

impl Capacity {
    /// Frees a slot.
    fn free(&mut self, owner: IpAddr) {
        self.taken = self.taken.saturating_sub(1);
        self.in_process.fetch_sub(1, Ordering::Relaxed);
        if let Some(group) = self.groups.get_mut(&owner) {
            group.taken = group.taken.saturating_sub(1);
            if group.taken == 0 {
                self.groups.remove(&owner);
            }
        }
    }

    /// Removes a peer from those that can be evicted. `None` if it is not among them.
    fn remove_unidentified(&mut self, rank: EvictionRank) -> Option<UnidentifiedPeer> {
        let peer = self.unidentified.remove(&rank)?;
        if let Some(group) = self.groups.get_mut(&peer.owner) {
            group.unidentified.remove(&rank);
        }
        Some(peer)
    }

    /// Evicts a peer and frees its slot at once. Returns false if there was none.
    fn evict(&mut self, rank: Option<EvictionRank>) -> bool {
        let Some(peer) = rank.and_then(|rank| self.remove_unidentified(rank)) else { return false };
        peer.evicted.notify_one();
        self.free(peer.owner);
        true
    }
}

/// The slots of one guard.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    max_slots: usize,
    max_per_address: usize,
    max_in_process: usize,
    capacity: Mutex<Capacity>,
}

impl ConnectionSlots {
    /// `max_slots` limits the slots in total, `max_per_address` those per address. `max_in_process` limits the slots of all
    /// guards that count in `in_process`.
    pub(crate) fn new(
        max_slots: usize,
        max_per_address: usize,
        max_in_process: usize,
        in_process: &'static AtomicUsize,
    ) -> Self {
        let (groups, unidentified) = (HashMap::new(), BTreeMap::new());
        Self {
            max_slots,
            max_per_address,
            max_in_process,
            capacity: Mutex::new(Capacity { taken: 0, in_process, groups, unidentified }),
        }
    }

    /// Number of taken slots.
    pub(crate) fn taken(&self) -> usize {
        self.capacity.lock().taken
    }

    /// Takes a slot for a new connection. It can be evicted until [`ConnectionSlot::mark_identified`].
    ///
    /// # Errors
    /// The limit that is reached, if no peer can be evicted.
    pub(crate) fn take(
        self: &Arc<Self>,
        conn: ConnectionId,
        address: IpAddr,
    ) -> Result<ConnectionSlot, Refusal> {
        let owner = owner(address);
        let mut capacity = self.capacity.lock();
        let group = capacity.groups.get(&owner);
        if group.is_some_and(|group| group.taken >= self.max_per_address) {
            let victim = group.and_then(|group| group.unidentified.first().copied());
            if !capacity.evict(victim) {
                return Err(Refusal::ConnectionsAnAddress);
            }
        }
        let process_is_full = capacity.in_process.load(Ordering::Relaxed) >= self.max_in_process;
        if capacity.taken >= self.max_slots || process_is_full {
            let victim = capacity.unidentified.keys().next().copied();
            if !capacity.evict(victim) {
                return Err(if process_is_full { Refusal::Descriptors } else { Refusal::Connections });
            }
        }
        let evicted = Arc::new(Notify::new());
        capacity.in_process.fetch_add(1, Ordering::Relaxed);
        capacity.taken += 1;
        let group = capacity.groups.entry(owner).or_default();
        group.taken += 1;
        group.unidentified.insert((false, conn));
        capacity
            .unidentified
            .insert((false, conn), UnidentifiedPeer { owner, evicted: Arc::clone(&evicted) });
        Ok(ConnectionSlot { slots: Arc::clone(self), conn, owner, state: SlotState::Silent, evicted })
    }
}

/// How far the peer in a slot has identified itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotState {
    Silent,
    Speaking,
    Identified,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    conn: ConnectionId,
    owner: IpAddr,
    state: SlotState,
    evicted: Arc<Notify>,
}

impl ConnectionSlot {
    fn rank(&self) -> EvictionRank {
        (self.state == SlotState::Speaking, self.conn)
    }

    /// The peer has begun to speak ZeroMQ.
    pub(crate) fn mark_speaking(&mut self) {
        if self.state != SlotState::Silent {
            return;
        }
        let mut capacity = self.slots.capacity.lock();
        let Some(peer) = capacity.remove_unidentified(self.rank()) else { return };
        self.state = SlotState::Speaking;
        if let Some(group) = capacity.groups.get_mut(&self.owner) {
            group.unidentified.insert(self.rank());
        }
        capacity.unidentified.insert(self.rank(), peer);
    }

    /// The peer has identified itself and can no longer be evicted. Returns false if it was evicted just before.
    pub(crate) fn mark_identified(&mut self) -> bool {
        if self.slots.capacity.lock().remove_unidentified(self.rank()).is_some() {
            self.state = SlotState::Identified;
        }
        self.state == SlotState::Identified
    }

    /// Notified when the peer is evicted.
    pub(crate) fn evicted(&self) -> Arc<Notify> {
        Arc::clone(&self.evicted)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut capacity = self.slots.capacity.lock();
        // Otherwise the peer was evicted, which has freed its slot already.
        if capacity.remove_unidentified(self.rank()).is_some() || self.state == SlotState::Identified {
            capacity.free(self.owner);
        }
    }
}

/// First byte of every routing id from a guard. Routing ids from libzmq begin with 0, so the two never collide.
const ROUTING_ID_PREFIX: u8 = b'c';
/// Bytes of a routing id.
const ROUTING_ID_BYTES: usize = 9;

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// One accepted connection. Numbers are unique within a process, across all its guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

impl ConnectionId {
    /// Returns the next number.
    pub(crate) fn next() -> Self {
        Self(NEXT_ID.fetch_add(1, Ordering::Relaxed))
    }

    /// The routing id that libzmq's ROUTER puts before messages of this connection, and expects before replies to it.
    #[must_use]
    pub fn routing_id(self) -> [u8; ROUTING_ID_BYTES] {
        let [a, b, c, d, e, f, g, h] = self.0.to_be_bytes();
        [ROUTING_ID_PREFIX, a, b, c, d, e, f, g, h]
    }

    /// The connection with this routing id. `None` if no guard created the id.
    #[must_use]
    pub fn from_routing_id(id: &[u8]) -> Option<Self> {
        let (prefix, number) = id.split_first()?;
        let number: [u8; 8] = number.try_into().ok()?;
        (*prefix == ROUTING_ID_PREFIX).then(|| Self(u64::from_be_bytes(number)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLENTY: usize = 1_000_000;

    fn slots(max_slots: usize, max_per_address: usize) -> Arc<ConnectionSlots> {
        Arc::new(ConnectionSlots::new(max_slots, max_per_address, PLENTY, Box::leak(Box::default())))
    }

    fn address(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        !slot.slots.capacity.lock().unidentified.contains_key(&slot.rank())
            && slot.state != SlotState::Identified
    }

    #[test]
    fn known_peers_fill_the_room_and_keep_it() {
        let slots = slots(3, 2);
        let mut taken = Vec::new();
        for (number, last) in [(1, 1), (2, 1), (3, 2)] {
            let mut slot = slots.take(ConnectionId(number), address(last)).unwrap();
            assert!(slot.mark_identified());
            taken.push(slot);
        }
        assert_eq!(slots.take(ConnectionId(4), address(1)).unwrap_err(), Refusal::ConnectionsAnAddress);
        assert_eq!(slots.take(ConnectionId(5), address(3)).unwrap_err(), Refusal::Connections);
        taken.remove(0);
        assert_eq!(slots.taken(), 2);
        assert!(slots.take(ConnectionId(6), address(1)).is_ok());
    }

    #[test]
    fn the_oldest_stranger_of_an_address_makes_room_for_its_next() {
        let slots = slots(PLENTY, 3);
        let mut known = slots.take(ConnectionId(1), address(1)).unwrap();
        assert!(known.mark_identified());
        let other = slots.take(ConnectionId(2), address(2)).unwrap();
        let older = slots.take(ConnectionId(3), address(1)).unwrap();
        let newer = slots.take(ConnectionId(4), address(1)).unwrap();
        let newest = slots.take(ConnectionId(5), address(1)).unwrap();
        assert_eq!(
            [&known, &other, &older, &newer, &newest].map(is_evicted),
            [false, false, true, false, false]
        );
        assert_eq!(slots.taken(), 4);
        drop(older);
        assert_eq!(slots.taken(), 4, "its seat was given away before");
    }

    #[test]
    fn whoever_has_begun_to_speak_stays_before_all_who_are_silent() {
        let slots = slots(3, 3);
        let mut speaking = slots.take(ConnectionId(1), address(1)).unwrap();
        speaking.mark_speaking();
        let silent = [2, 3].map(|number| slots.take(ConnectionId(number), address(1)).unwrap());
        let mut newer = [4, 5].map(|number| slots.take(ConnectionId(number), address(1)).unwrap());
        assert!(silent.iter().all(is_evicted) && !is_evicted(&speaking));
        for slot in &mut newer {
            slot.mark_speaking();
        }
        let _another = slots.take(ConnectionId(6), address(1)).unwrap();
        assert!(is_evicted(&speaking), "now it is the oldest of those who speak");
        drop((speaking, silent));
        assert_eq!(slots.taken(), 3);
        assert!(newer.iter_mut().all(ConnectionSlot::mark_identified));
        drop(newer);
        assert_eq!(slots.taken(), 1);
    }

    #[test]
    fn the_oldest_stranger_of_all_makes_room_when_all_is_full() {
        let slots = slots(2, 2);
        let mut older = slots.take(ConnectionId(1), address(1)).unwrap();
        let newer = slots.take(ConnectionId(2), address(2)).unwrap();
        let _newest = slots.take(ConnectionId(3), address(3)).unwrap();
        assert!(is_evicted(&older) && !is_evicted(&newer));
        assert!(!older.mark_identified(), "too late");
    }

    #[test]
    fn all_gates_of_a_process_share_what_its_descriptors_allow() {
        let in_process: &'static AtomicUsize = Box::leak(Box::default());
        let guards = [(); 2].map(|()| Arc::new(ConnectionSlots::new(PLENTY, PLENTY, 3, in_process)));
        let mut known = Vec::new();
        for (number, guard) in [(1, 0), (2, 0), (3, 1)] {
            let mut slot = guards[guard].take(ConnectionId(number), address(1)).unwrap();
            assert!(slot.mark_identified());
            known.push(slot);
        }
        assert_eq!(guards[1].take(ConnectionId(4), address(1)).unwrap_err(), Refusal::Descriptors);
        known.clear();
        assert_eq!(in_process.load(Ordering::Relaxed), 0);
        let unidentified = guards[0].take(ConnectionId(5), address(1)).unwrap();
        let _two = [6, 7].map(|number| guards[0].take(ConnectionId(number), address(1)).unwrap());
        let _newest = guards[0].take(ConnectionId(8), address(1)).unwrap();
        assert!(is_evicted(&unidentified), "a stranger makes room here too");
        drop(unidentified);
        assert_eq!(in_process.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn one_ipv6_network_is_one_address_and_a_mapped_one_is_what_it_maps() {
        let of = |text: &str| owner(text.parse().unwrap());
        assert_eq!(of("2001:db8:1:2::1"), of("2001:db8:1:2:ffff::9"));
        assert_ne!(of("2001:db8:1:2::1"), of("2001:db8:1:3::1"));
        assert_eq!(of("::ffff:10.0.0.1"), address(1));
        assert_eq!(of("::1"), IpAddr::from(Ipv6Addr::LOCALHOST));
    }

    #[test]
    fn a_routing_id_leads_back_to_its_connection() {
        for number in [0, 1, 0xff, u64::MAX] {
            assert_eq!(
                ConnectionId::from_routing_id(&ConnectionId(number).routing_id()),
                Some(ConnectionId(number))
            );
        }
        for other in [&b""[..], b"c", b"c1234567", b"c123456789", b"d12345678"] {
            assert_eq!(ConnectionId::from_routing_id(other), None, "{other:?}");
        }
    }

    #[test]
    fn no_number_is_given_twice() {
        assert!(ConnectionId::next() < ConnectionId::next());
    }
}
