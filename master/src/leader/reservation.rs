//! Keeps a node for a job that smaller ones would overtake for ever.
//!
//! **Who.** A job gets a reservation when it has waited for [`RESERVE_AFTER_MS`], and a job that is later in turn is about to take
//! what it waits for. So jobs of equal size never need one. The job is tried before all others, and starts wherever it first fits.
//!
//! **Order.** Of the nodes that could run a job, about a third may be reserved, each for one job. Each priority may have as many jobs
//! that wait for this turn. They are ranked as in the queue, but age from the time at which they were overtaken.
//!
//! **Packing.** While there are reservations, and for [`PACKING_MS`] afterwards, other jobs fill up nodes instead of spreading.
//!
//! **Where.** On the node with the best [`Outlook`]. The reservation moves when another node is better.
//!
//! **Backfill.** Other jobs start on the node only if they cannot delay the job ([`outlook::delays`]), or have a higher priority
//! and an earlier rank.
//!
//! **Endless jobs.** A reservation waits on one node for [`RESERVATION_PATIENCE_MS`], or as long as its job had waited before, or
//! as long as attempts that have ended there had run. The attempts that outlast this are taken for endless, and no reservation
//! waits for them again. The timeout grows with each try, so the job starts in the end unless they really are.
//!
//! Reservations live in the leader's memory. The next leader makes them again when it sees the jobs overtaken.

mod outlook;

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{Command, JobId, JobSpec, Mutant, NodeId};

use crate::leader::Master;
use crate::leader::placement::could_ever;
use crate::leader::roster::{PrefetchLimit, RosterNode};
use crate::leader::waiting_job::WaitingJob;
use crate::ledger::{Ledger, level_of};
use crate::limits::{
    PACKING_MS, RESERVATION_PATIENCE_MS, RESERVATION_USUAL_MOST_MS, RESERVATIONS, RESERVE_AFTER_MS,
    RESERVED_NODES, RESERVED_PART,
};
use outlook::{Outlook, delays, fits_beside_endless};

/// A job's claim to a node.
#[derive(Clone, Debug)]
struct Reservation {
    /// Its `rank_ms` is the rank of the reservation.
    holder: WaitingJob,
    /// `None` while earlier reservations leave it no node.
    node: Option<NodeId>,
    /// Cluster time at which `node` was set.
    since_ms: u64,
    /// The nodes that it could reserve, sorted.
    usable: Vec<NodeId>,
    /// How many reservations may compete for one of them, with this one.
    quota: usize,
}

/// Returns true if one more reservation may compete with these for the node.
fn has_room<'a>(others: impl Iterator<Item = &'a Reservation>, node: NodeId) -> bool {
    let (mut rivals, mut quota) = (0, usize::MAX);
    for other in others.filter(|other| other.usable.binary_search(&node).is_ok()) {
        rivals += 1;
        quota = quota.min(other.quota);
    }
    rivals < quota
}

/// The reservations, and the jobs that may need one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reservations {
    /// By rank. At most [`RESERVATIONS`].
    granted: Vec<Reservation>,
    /// Jobs for which the current scan has found no node, in turn. At most [`RESERVATIONS`].
    skipped: Vec<WaitingJob>,
    /// Cluster time until which nodes are packed.
    packing_until_ms: u64,
}

impl Reservations {
    /// Records that the scan has found no node for a job.
    pub(crate) fn skip(&mut self, waiting: WaitingJob) {
        if self.skipped.len() < RESERVATIONS {
            self.skipped.push(waiting);
        }
    }

    /// Forgets a skipped job whose fields are about to change.
    pub(crate) fn forget_skipped(&mut self, job: JobId) {
        self.skipped.retain(|waiting| waiting.job != job);
    }

    /// Forgets the jobs that the last scan has skipped.
    pub(crate) fn begin_scan(&mut self) {
        self.skipped.clear();
    }

    /// Returns true if large jobs wait, or have waited recently.
    pub(crate) fn asks_for_packing(&self, now_ms: u64) -> bool {
        now_ms < self.packing_until_ms
    }

    /// The job for which a node is reserved.
    pub(crate) fn holder_of(&self, node: NodeId) -> Option<JobId> {
        self.on(node).map(|holder| holder.job)
    }

    fn on(&self, node: NodeId) -> Option<&WaitingJob> {
        self.granted.iter().find(|granted| granted.node == Some(node)).map(|granted| &granted.holder)
    }
}

impl Master {
    /// Assigns the jobs with a reserved node that fit on one of the `free` nodes. Returns their number, which is at most `max_jobs`.
    pub(crate) fn assign_reserved(
        &mut self,
        ledger: &Ledger,
        (free, max_jobs): (&[NodeId], usize),
        commands: &mut Vec<Command>,
    ) -> usize {
        let placed = self.reservations.granted.iter().filter(|granted| granted.node.is_some());
        let holders: Vec<WaitingJob> = placed.take(max_jobs).map(|granted| granted.holder.clone()).collect();
        let before = commands.len();
        for holder in holders {
            let Some(entry) = self.queue.entry_of(ledger, holder.job) else { continue };
            let Some((_, spec, attempt)) = self.next_attempt(ledger, holder.job) else { continue };
            if self.is_at_limit(ledger, spec.turn()) {
                // The node would idle for a job that may not start.
                self.end_reservation(holder.job);
                continue;
            }
            if self.must_wait(ledger, &spec) {
                continue;
            }
            // A node may have been paused since the reservation was reviewed.
            let holder =
                self.waiting_job(ledger, holder.job, Arc::clone(&spec), holder.since_ms, holder.rank_ms);
            if let Some(choice) = self.choose_free_node(ledger, &holder, free) {
                self.queue.start_job(&entry);
                commands.extend(self.assign(holder.job, attempt, &spec, choice));
            }
        }
        commands.len() - before
    }

    /// Returns true if a job must leave this node to the job for which it is reserved.
    pub(crate) fn is_kept_out(&self, waiting: &WaitingJob, peer: &RosterNode, limit: PrefetchLimit) -> bool {
        self.reservations.on(peer.status.id).is_some_and(|holder| {
            let is_urgent =
                level_of(&waiting.spec) > level_of(&holder.spec) && waiting.rank_ms < holder.rank_ms;
            holder.job != waiting.job
                && !is_urgent
                && delays(&waiting.spec, limit, &holder.spec, peer, self.now_ms)
        })
    }

    /// Grants reservations to the skipped jobs that `spec` would delay on this node. Returns true if there is a new one.
    pub(crate) fn reserve_for_overtaken(
        &mut self,
        ledger: &Ledger,
        spec: &JobSpec,
        (node, limit): (NodeId, PrefetchLimit),
    ) -> bool {
        if self.reservations.skipped.is_empty() || self.breaks(Mutant::NeverReserves) {
            return false;
        }
        let now_ms = self.now_ms;
        let is_due = |earlier: &WaitingJob| now_ms.saturating_sub(earlier.since_ms) >= RESERVE_AFTER_MS;
        let is_overtaken = |earlier: &WaitingJob| {
            let is_delayed =
                |peer| delays(spec, limit, &earlier.spec, peer, now_ms) && self.suits(earlier, peer);
            is_due(earlier) && self.peers.get(&node).is_some_and(is_delayed)
        };
        let Some(last) = self.reservations.skipped.iter().rposition(is_overtaken) else { return false };
        // Jobs before that one would be overtaken by its reservation.
        let overtaken: Vec<WaitingJob> =
            self.reservations.skipped.extract_if(..=last, |earlier| is_due(earlier)).collect();
        let before = self.reservations.granted.len();
        for earlier in &overtaken {
            self.grant(ledger, earlier);
        }
        for earlier in &overtaken {
            self.grant_to_alike(ledger, earlier);
        }
        if self.reservations.granted.len() == before {
            return false;
        }
        self.place_reservations();
        true
    }

    /// A scan skips all jobs with equal requirements at once, so those behind an overtaken one are overtaken too.
    fn grant_to_alike(&mut self, ledger: &Ledger, first: &WaitingJob) {
        let Some(own) = self.reservations.granted.iter().find(|granted| granted.holder.job == first.job)
        else {
            return;
        };
        let Some(entry) = self.queue.entry_of(ledger, first.job) else { return };
        for entry in self.queue.first_alike(&entry, own.quota) {
            let job = self.queue.job_at(ledger, &entry);
            let Some((job, spec, _)) = job.and_then(|job| self.next_attempt(ledger, job)) else { continue };
            if self.now_ms.saturating_sub(entry.since_ms()) >= RESERVE_AFTER_MS {
                self.grant(ledger, &self.waiting_job(ledger, job, spec, entry.since_ms(), first.rank_ms));
            }
        }
    }

    /// Does nothing if no node is left for the job, because of endless attempts or earlier reservations of its priority.
    fn grant(&mut self, ledger: &Ledger, waiting: &WaitingJob) {
        let granted = &self.reservations.granted;
        let level = level_of(&waiting.spec);
        let is_left = |peer: &RosterNode| {
            let equals = granted.iter().filter(|other| level_of(&other.holder.spec) == level);
            has_room(equals, peer.status.id) && self.may_reserve(waiting, peer)
        };
        // The job may have left the queue while the scan was paused.
        if granted.len() >= RESERVATIONS
            || granted.iter().any(|other| other.holder.job == waiting.job)
            || !self.peers.values().any(is_left)
            || !self.queue.contains(ledger, waiting.job)
            || ledger.spec(waiting.job).is_none_or(|spec| level_of(spec) != level)
        {
            return;
        }
        let mut holder = waiting.clone();
        holder.rank_ms = self.queue.rank_of_new(level);
        let at = granted.partition_point(|other| other.holder.rank_ms <= holder.rank_ms);
        let mut reservation =
            Reservation { holder, node: None, since_ms: self.now_ms, usable: Vec::new(), quota: 1 };
        self.find_usable(&mut reservation);
        self.reservations.granted.insert(at, reservation);
    }

    fn find_usable(&self, reservation: &mut Reservation) {
        let mut suited = 0;
        reservation.usable.clear();
        for peer in self.peers.values().filter(|peer| self.suits(&reservation.holder, peer)) {
            suited += 1;
            if fits_beside_endless(&reservation.holder.spec, peer) {
                reservation.usable.push(peer.status.id);
            }
        }
        reservation.quota = ((suited + 1) / RESERVED_PART).clamp(1, RESERVED_NODES);
    }

    /// Follows the changes of the nodes. Called each second.
    pub(crate) fn review_reservations(&mut self, ledger: &Ledger) {
        let mut granted = core::mem::take(&mut self.reservations.granted);
        for Reservation { holder, .. } in &mut granted {
            *holder = self.waiting_job(
                ledger,
                holder.job,
                Arc::clone(&holder.spec),
                holder.since_ms,
                holder.rank_ms,
            );
        }
        self.reservations.granted = granted;
        self.place_reservations();
    }

    /// Ends the reservation of a job that starts or has left its place in the queue.
    pub(crate) fn end_reservation(&mut self, job: JobId) {
        if let Some(at) = self.reservations.granted.iter().position(|granted| granted.holder.job == job) {
            self.reservations.granted.remove(at);
            self.place_reservations();
            self.queue.wake();
        }
    }

    /// Gives each reservation the best node that is left for it, and ends those that no node suits.
    fn place_reservations(&mut self) {
        for mut reservation in core::mem::take(&mut self.reservations.granted) {
            self.find_endless(&mut reservation);
            self.find_usable(&mut reservation);
            if reservation.usable.is_empty() {
                self.queue.wake();
                continue;
            }
            let holder = &reservation.holder;
            if holder.spec.cpu_milli > 0 || holder.spec.memory_bytes > 0 {
                self.reservations.packing_until_ms = self.now_ms.saturating_add(PACKING_MS);
            }
            let earlier = || self.reservations.granted.iter().filter(|other| other.node.is_some());
            let is_left = |id: &&NodeId| self.reservations.on(**id).is_none() && has_room(earlier(), **id);
            let left = reservation.usable.iter().filter(is_left).filter_map(|id| self.peers.get(id));
            let rank = |peer: &&RosterNode| {
                (Outlook::of(&holder.spec, peer, self.now_ms), Some(peer.status.id) != reservation.node)
            };
            let node = left.min_by_key(rank).map(|peer| peer.status.id);
            if node != reservation.node {
                (reservation.node, reservation.since_ms) = (node, self.now_ms);
                self.queue.wake();
            }
            self.reservations.granted.push(reservation);
        }
    }

    /// If the patience of a reservation is over, takes the attempts that have outlasted it for endless. That holds on all nodes
    /// that suit the job, or it would idle each of them in turn.
    fn find_endless(&mut self, reservation: &mut Reservation) {
        let Reservation { holder, node, since_ms, .. } = reservation;
        let Some(peer) = node.and_then(|node| self.peers.get(&node)) else { return };
        let waited_ms = since_ms.saturating_sub(holder.since_ms);
        let usual_ms = peer.longest_run_ms.clamp(RESERVATION_PATIENCE_MS, RESERVATION_USUAL_MOST_MS);
        let patience_ms = waited_ms.max(usual_ms);
        if self.now_ms.saturating_sub(*since_ms) < patience_ms {
            return;
        }
        let start_ms = Outlook::of(&holder.spec, peer, self.now_ms).start_ms();
        if start_ms.is_some_and(|start_ms| start_ms <= self.now_ms.saturating_add(patience_ms)) {
            return;
        }
        let suited = self.peers.values().filter(|peer| self.suits(holder, peer)).map(|peer| peer.status.id);
        for id in suited.collect::<Vec<_>>() {
            if let Some(peer) = self.peers.get_mut(&id) {
                peer.endless_until_ms = peer.endless_until_ms.max(Some(*since_ms));
            }
        }
        *since_ms = self.now_ms;
    }

    fn may_reserve(&self, waiting: &WaitingJob, peer: &RosterNode) -> bool {
        self.suits(waiting, peer) && fits_beside_endless(&waiting.spec, peer)
    }

    /// Returns true if the job would start on this node if it were idle.
    fn suits(&self, waiting: &WaitingJob, peer: &RosterNode) -> bool {
        let id = peer.status.id;
        peer.is_available()
            && !peer.status.offer.draining
            && waiting.accepts(&peer.status)
            && could_ever(&waiting.spec, &peer.status)
            && (id != self.settings.me || self.leader_may_run(waiting))
    }
}
