//! Placement: which node gets a job, and why.
//!
//! **Conditions.** A node can get a job only if it
//! 1. is alive: it has reported in time, in the run that the ledger knows;
//! 2. is not draining;
//! 3. serves the job's class, itself or through an attached worker;
//! 4. has a name that the job allows, the headers that it requires ([`protocol::requires`]), its isolation, its image and its
//!    account, and does not lack its working directory or wait for a share that it uses;
//! 5. has a free slot, or a free attached worker of the class. If no node has one, a node that completes attempts of
//!    this class quickly may get the job in advance (prefetching);
//! 6. has enough processor time, memory and resources that its other attempts have not reserved;
//! 7. is not the leader, unless the leader runs jobs: always, never, or (auto) if no other node could ever run this one,
//!    or none has had room for this program during [`overflow_after_ms`]. Workers attached to the leader get
//!    jobs like any other, because they do not load it;
//! 8. is not reserved for another job that this one could delay;
//! 9. does not end before the job may, unless all nodes do ([`lifetime`]);
//! 10. is not paused for the job's batch ([`crate::leader::batch_health`]), and has not failed the job, as long as that waits for
//!     another node.
//!
//! **Score.** Of these nodes, the one with the lowest score gets the job. The score adds up, per mille of the node's
//! capacity: processor use, half of the memory use, the slots in use (so that a burst spreads before any load shows),
//! and one core for each attempt that is missing in the node's last report. Time spent waiting for a processor or for
//! memory adds a part. Ties go to the node with the fewest attempts, then to the next id after the last chosen one.
//! A job that is tried again gets another node than last time if one is free. [`preference`] has the exceptions to the score.
//!
//! **Policies.** The above is `single`. With `multi`, each worker has its own queue: up to [`crate::limits::PREFETCHED`]
//! prefetched attempts of each class. A job goes at once to the next worker in turn whose queue has space, however busy
//! that worker is, and is never recalled. Queued jobs count with all they reserve, so jobs that do not fit still wait
//! in the leader's queue: no node exceeds its capacity.
//!
//! Placement and its explanation share their tests: [`find_obstacles`] lists what keeps a node from running a job, a [`NodeFilter`]
//! adds what depends on the other nodes, and [`explain`] puts both into words.

mod choice;
mod explain;
mod explain_choice;
mod explain_closed;
mod explain_failures;
mod explain_lifetime;
mod explain_text;
mod lifetime;
mod node_filter;
mod preference;
mod resource_use;

use crate::leader::reserved::ReservedResources;
use crate::limits::OVERFLOW_AFTER_MS;
use protocol::accounts::NoAccount;
use protocol::placement_hints::Lifetime;
use protocol::recodex::pool_class;
use protocol::requires::satisfies;
use protocol::{BUILT_IN_CLASSES, JobId, JobSpec, LAB_HEADER, NodeId, NodeLoad, Offer};

pub(crate) use choice::{choose, score};
pub use explain::{
    ClusterView, Explanation, NodeVerdict, PlacementReport, ReasonLine, explain, placement_warning,
};
pub(crate) use lifetime::{TimeNeeded, nodes_that_lost};
pub(crate) use node_filter::{ClusterFacts, FailingNodes, JobFacts, NodeFilter};
pub(crate) use preference::{Preferences, large_inputs};
pub use resource_use::ResourceUse;

/// Whether the leader runs jobs itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunsJobs {
    /// Jobs that no other node could ever run, and programs that have waited for another node.
    #[default]
    Auto,
    /// As `Auto`, but programs do not wait: the leader takes them as soon as the other nodes are full.
    WhenFull,
    /// Like any other node.
    Always,
    /// Never.
    Never,
}

/// How the leader distributes jobs to workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// One queue: a job waits in it until a worker has a free slot, and goes to the least busy one.
    #[default]
    Single,
    /// One queue for each worker: a job goes at once to the next suitable worker in turn and waits there. It moves to
    /// another worker only when that one is lost.
    Multi,
}

/// A node that may get a job, with the leader's own data about it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    pub(crate) node: &'a NodeLoad,
    /// A free worker of the job's class is attached to the node.
    pub(crate) attached_free: bool,
    /// The node's own slots, plus the attempts that may be prefetched.
    pub(crate) own_slots: u32,
    /// Attempts that use an own slot or wait for one.
    pub(crate) own_used: u32,
    /// Attempts that are assigned to the node but missing in its last report.
    pub(crate) sent: u32,
    /// Resources reserved by the node's attempts.
    pub(crate) reserved: &'a ReservedResources,
    pub(crate) leads: bool,
}

/// A reason why a node cannot run a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle<'a> {
    Silent,
    /// The node reports from another run than the one in the ledger.
    NotAdmitted,
    Draining,
    /// The node has not reported its offer yet.
    Unknown,
    Class(&'a str),
    /// The job asks for other nodes by name, or excludes this one.
    Name,
    Requires {
        name: &'a str,
        wanted: &'a str,
    },
    /// The job would run there without its isolation or image.
    Unprotected(protocol::Unprotected<'a>),
    /// The job would not run there under this account.
    Account(&'a str, NoAccount),
    /// The node does not have the job's working directory.
    Folder(&'a str),
    /// The node does not have the very folder that the machine `host` has under the job's `workdir`.
    OtherFolder {
        host: &'a str,
    },
    /// This path of the job does not answer on the node.
    Hung(&'a str),
    /// The node cannot decrypt this secret.
    Secret(&'a str),
    /// The node cannot get the stored input with this name.
    File(&'a str, protocol::FileLack),
    /// The node has no slots, and no worker of the class is attached to it.
    NoSlots,
    /// The job reserves more than the node has, or more than is left.
    Short(Shortage<'a>),
    Slots {
        used: u32,
        total: u32,
    },
    Attached {
        total: u32,
    },
    /// No ReCodEx worker on this node has the headers that the evaluation requires.
    Headers,
    Leads,
    /// The node's free resources are kept for this job.
    Reserved(JobId),
    /// The job was tried there, and its command could not be run.
    NoCommand,
    /// The node is ephemeral and may end before the job does.
    Ends(Lifetime),
    /// The node keeps failing the jobs of the batch.
    Paused,
    /// The job has failed there, and waits for another node.
    Failed,
}

/// A shortage of a resource, in thousandths or in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage<'a> {
    pub(crate) resource: Resource<'a>,
    pub(crate) wanted: u64,
    pub(crate) available: u64,
    pub(crate) total: u64,
}

/// A resource that attempts reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource<'a> {
    Cpu,
    Memory,
    Named(&'a str),
}

impl Resource<'_> {
    /// The amount that a job reserves.
    pub(crate) fn reserved_by(self, spec: &JobSpec) -> u64 {
        match self {
            Self::Cpu => spec.cpu_milli.into(),
            Self::Memory => spec.memory_bytes,
            Self::Named(name) => spec.extensions.resources.get(name).copied().unwrap_or(0),
        }
    }
}

/// Reports every obstacle between a job and a candidate, in the order of the conditions above. `others_could` tells
/// whether any other node could ever run the job; it matters only for the leader's own slots.
pub(crate) fn find_obstacles<'a>(
    spec: &'a JobSpec,
    candidate: &Candidate<'_>,
    runs_jobs: RunsJobs,
    others_could: bool,
    mut found: impl FnMut(Obstacle<'a>),
) {
    let node = candidate.node;
    if !node.alive {
        found(Obstacle::Silent);
    }
    if node.offer.draining {
        found(Obstacle::Draining);
    }
    if !node.has_reported() {
        found(Obstacle::Unknown);
    }
    check_offer(spec, &node.offer, &mut found);
    if !candidate.attached_free {
        check_slots(spec, candidate, &mut found);
    }
    for (resource, wanted, total) in reservations(spec, node) {
        let available = total.saturating_sub(candidate.reserved.of(resource));
        if wanted > available {
            found(Obstacle::Short(Shortage { resource, wanted, available, total }));
        }
    }
    let is_excluded = match runs_jobs {
        RunsJobs::Always => false,
        RunsJobs::Auto | RunsJobs::WhenFull => others_could,
        RunsJobs::Never => true,
    };
    if candidate.leads && is_excluded && !candidate.attached_free {
        found(Obstacle::Leads);
    }
}

/// Reports the obstacle if no attached worker and no own slot is free.
fn check_slots<'a>(spec: &JobSpec, candidate: &Candidate<'_>, found: &mut impl FnMut(Obstacle<'a>)) {
    let offer = &candidate.node.offer;
    if let Some(evaluation) = &spec.extensions.recodex {
        let total =
            offer.pools_for(evaluation).iter().map(|number| offer.workers_for(&pool_class(*number))).sum();
        found(Obstacle::Attached { total });
        return;
    }
    let attached = offer.workers_for(&spec.class);
    if !offer.runs_itself(&spec.class) && attached > 0 {
        found(Obstacle::Attached { total: attached });
    } else if offer.slots > 0 && candidate.own_used >= candidate.own_slots {
        found(Obstacle::Slots { used: candidate.own_used.min(offer.slots), total: offer.slots });
    }
}

/// Reports permanent obstacles: class, name, required headers, working directory, and a node without any slots.
fn check_offer<'a>(spec: &'a JobSpec, offer: &Offer, found: &mut impl FnMut(Obstacle<'a>)) {
    if spec.extensions.recodex.is_some() {
        if offer.pools.is_empty() {
            found(Obstacle::Class(&spec.class));
        } else if !offer.can_run(spec) {
            found(Obstacle::Headers);
        }
        return;
    }
    if !offer.serves(&spec.class) {
        found(Obstacle::Class(&spec.class));
    }
    if !spec.allows_node(offer) {
        found(Obstacle::Name);
    }
    if let Some(why) = offer.unprotected(spec) {
        found(Obstacle::Unprotected(why));
    }
    if let Some(why) = offer.no_account(spec) {
        found(Obstacle::Account(spec.account(), why));
    }
    for (name, wanted) in &spec.requires {
        if !has_header(offer, name, wanted) {
            found(Obstacle::Requires { name, wanted });
        }
    }
    if let Some(folder) = spec.extensions.workdir.as_deref().filter(|_| offer.lacks_folder(spec)) {
        found(Obstacle::Folder(folder));
    } else if let Some(id) = offer.lacks_very_folder(spec) {
        found(Obstacle::OtherFolder { host: &id.host });
    }
    if let Some(folder) = offer.hung_folder(spec) {
        found(Obstacle::Hung(folder));
    }
    if let Some(name) = offer.lacking_secret(spec) {
        found(Obstacle::Secret(name));
    }
    let mut inputs = spec.extensions.needed_files();
    if let Some(lacking) =
        inputs.find_map(|file| Some(Obstacle::File(file.shown_name(), offer.file_lack(spec, file.sum)?)))
    {
        found(lacking);
    }
    if offer.slots == 0 && offer.workers_for(&spec.class) == 0 {
        found(Obstacle::NoSlots);
    }
}

/// Returns true if the node has a required header.
fn has_header(offer: &Offer, name: &str, wanted: &str) -> bool {
    offer.headers.get(name).is_some_and(|values| satisfies(wanted, values))
}

/// Everything that a job reserves: the resource, the amount, and the node's total.
pub(crate) fn reservations<'a>(
    spec: &'a JobSpec,
    node: &NodeLoad,
) -> impl Iterator<Item = (Resource<'a>, u64, u64)> {
    // Several nodes of one machine must not each give away all of it.
    let own = |total: u64| if node.offer.has_reservations() { total } else { 0 };
    let cpu = (Resource::Cpu, u64::from(spec.cpu_milli), own(node.load.cpu_total_milli.into()));
    let memory = (Resource::Memory, spec.memory_bytes, own(node.load.memory_total_bytes));
    let resources = spec.extensions.resources.iter().map(move |(name, milli)| {
        (Resource::Named(name.as_str()), *milli, own(node.offer.resource_milli(name)))
    });
    [cpu, memory].into_iter().chain(resources)
}

/// Returns true if the node could run the job when idle.
pub(crate) fn could_ever(spec: &JobSpec, node: &NodeLoad) -> bool {
    suits_offer(spec, node) && reservations(spec, node).all(|(_, wanted, total)| wanted <= total)
}

/// As [`could_ever`], once the node's shares answer again. A hang may last only seconds, so no job must fail for it.
pub(crate) fn could_after_hangs(spec: &JobSpec, node: &NodeLoad) -> bool {
    let mut is_suitable = true;
    check_offer(spec, &node.offer, &mut |obstacle| is_suitable &= matches!(obstacle, Obstacle::Hung(_)));
    is_suitable && reservations(spec, node).all(|(_, wanted, total)| wanted <= total)
}

/// Returns true if the node fits the job's class, nodes, requirements and resources, whichever folders, files and secrets it has.
#[must_use]
pub fn fits_apart_from_files(spec: &JobSpec, node: &NodeLoad) -> bool {
    use Obstacle::{Account, Class, Name, NoSlots, Requires, Unprotected};

    let mut fits = true;
    check_offer(spec, &node.offer, &mut |obstacle| {
        fits &=
            !matches!(obstacle, Account(..) | Class(_) | Name | Requires { .. } | Unprotected(_) | NoSlots);
    });
    fits && reservations(spec, node).all(|(_, wanted, total)| wanted <= total)
}

/// Returns true if [`check_offer`] finds no obstacle.
fn suits_offer(spec: &JobSpec, node: &NodeLoad) -> bool {
    let mut is_suitable = true;
    check_offer(spec, &node.offer, &mut |_| is_suitable = false);
    is_suitable
}

/// Returns true if any present node except the leader could ever run the job. Draining nodes do not count.
pub(crate) fn others_could<'a>(
    spec: &JobSpec,
    mut nodes: impl Iterator<Item = &'a NodeLoad>,
    leader: Option<NodeId>,
) -> bool {
    nodes.any(|n| Some(n.id) != leader && n.alive && !n.offer.draining && could_ever(spec, n))
}

/// How long a job waits for another node before the leader takes it. `None`: never. Built-in classes and jobs of the lab's
/// clients stay away from the leader, because the course's exercises expect it to be idle.
pub(crate) fn overflow_after_ms(spec: &JobSpec, rules: (RunsJobs, Policy)) -> Option<u64> {
    if BUILT_IN_CLASSES.contains(&spec.class.as_str()) || spec.requires.contains_key(LAB_HEADER) {
        return None;
    }
    match rules {
        (RunsJobs::Auto, Policy::Single) => Some(OVERFLOW_AFTER_MS),
        (RunsJobs::WhenFull, Policy::Single) => Some(0),
        _ => None,
    }
}
