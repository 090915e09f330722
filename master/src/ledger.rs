//! The replicated state. Every node builds the same ledger from the same log entries. `apply` defines the commands.

pub(crate) mod absences;
pub(crate) mod accounts;
mod apply;
mod awaited;
mod batches;
mod changes;
mod consistency;
mod digest;
pub(crate) mod ended_jobs;
mod facts;
mod gateway_sessions;
mod idempotency;
pub(crate) mod key_usage;
mod leaders;
mod lookup;
mod members;
mod mutants;
pub(crate) mod people;
mod pipelines;
mod quotas;
pub(crate) mod recodex;
pub(crate) mod retention;
mod runs;
mod schedules;
mod secrets;
mod sharded_map;
pub(crate) mod snapshot;
mod stored_files;
pub(crate) mod stored_job;
pub(crate) mod usage;
mod webhooks;
mod withdrawn_keys;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::level::CORRECTION_LEVEL;
use protocol::{
    Answer, AttemptRef, AttemptState, Boot, ClusterId, Fact, ForwardId, Job, JobId, JobNumbering, JobSpec,
    JobState, Member, Mutant, NodeId, Outcome, Quotas, Revision,
};

use crate::limits::{CORRECTION_MS, LedgerLimits};
use absences::Absences;
use batches::Batches;
use digest::RunningDigest;
use ended_jobs::{EndTimeIndex, EndedJobs};
use facts::RecentFacts;
use gateway_sessions::{GatewaySessions, RequestStatus};
use idempotency::IdempotencyKeys;
use key_usage::KeyUsageTable;
use leaders::Leaders;
use members::Members;
use people::People;
use recodex::RecodexState;
use retention::RetentionFloor;
use schedules::Schedules;
use sharded_map::{AcceptanceOrder, JobBitmap, ShardedMap};
use stored_job::{SpecInterner, StoredJob};
use webhooks::OwedCalls;

/// Number of priorities: 0 to 9.
pub(crate) const LEVELS: usize = 10;

/// The replicated state. A clone is a cheap immutable snapshot that shares all data.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub(crate) limits: LedgerLimits,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) jobs: ShardedMap<JobId, StoredJob>,
    pub(crate) specs: SpecInterner,
    pub(crate) order: AcceptanceOrder,
    pub(crate) numbering: JobNumbering,
    pub(crate) keys: IdempotencyKeys,
    pub(crate) ended_jobs: EndedJobs,
    pub(crate) end_times: EndTimeIndex,
    pub(crate) retention_floor: RetentionFloor,
    /// Jobs that ended up to this number no longer keep their stored files.
    pub(crate) files_floor: u64,
    /// Ids of the clusters that this one was before each manual recovery, oldest first.
    pub(crate) former: Vec<ClusterId>,
    pub(crate) leaders: Leaders,
    pub(crate) members: Members,
    pub(crate) absences: Absences,
    pub(crate) people: Arc<People>,
    /// The names that have the role `own` in the leader's token file.
    pub(crate) own_names: Arc<BTreeSet<String>>,
    pub(crate) accounts: accounts::AccountRecord,
    pub(crate) secrets: secrets::Secrets,
    pub(crate) gateways: GatewaySessions,
    pub(crate) runs: BTreeMap<NodeId, protocol::runs::RunId>,
    pub(crate) facts: RecentFacts,
    pub(crate) open: bool,
    pub(crate) level: u16,
    pub(crate) clock_ms: u64,
    /// Calendar time of the last entry, as people see it.
    pub(crate) wall_ms: u64,
    /// The latest calendar time of any entry.
    pub(crate) latest_wall_ms: u64,
    pub(crate) applied: u64,
    pub(crate) digest: RunningDigest,
    pub(crate) totals: Totals,
    /// Positions of queued jobs, one set for each priority.
    queued: [JobBitmap; LEVELS],
    scheduled: JobBitmap,
    blocked: JobBitmap,
    awaited: ShardedMap<JobId, awaited::AwaitedJob>,
    /// Numbers of the open jobs that need results of others, by the oldest job or batch that they need.
    readers: Arc<BTreeMap<JobId, u32>>,
    /// Numbers of the open forced retries, by the key that they have withdrawn from the cache.
    withdrawn_keys: Arc<BTreeMap<protocol::CacheKey, u32>>,
    /// Positions of running jobs, by the node of their current attempt.
    running: Arc<BTreeMap<NodeId, JobBitmap>>,
    pub(crate) key_usage: KeyUsageTable,
    quotas: Arc<Quotas>,
    /// Only submitters with open jobs, and only while there are limits.
    submitter_jobs: ShardedMap<String, quotas::SubmitterJobs>,
    usage: Arc<usage::Months>,
    pub(crate) recodex: RecodexState,
    pub(crate) schedules: Schedules,
    pub(crate) batches: Batches,
    pub(crate) owed_calls: OwedCalls,
}

/// Running totals, so that no query has to count jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// For open states the current number of jobs; for terminal states all jobs that ever ended so, held or not.
    pub(crate) by_state: [u64; JobState::ALL.len()],
    /// Bytes of all jobs in the ledger.
    pub(crate) bytes: u64,
    /// Bytes of all jobs that ever ended.
    pub(crate) ended_bytes: u64,
}

/// A consequence of an applied entry. Answers, dispatches and events are made only from effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A change of the ledger.
    Fact(Arc<Fact>),
    /// A gateway's request has its answer.
    Decided {
        /// The request.
        origin: ForwardId,
        /// The job id in the request, or the first of several.
        job: JobId,
        /// Number of jobs in the request.
        jobs: usize,
        /// The answer. Repeated requests get the same one.
        answer: Answer,
    },
    /// A command had no effect because the state that it expected no longer holds.
    NoEffect {
        /// Index of the command in the entry, from 0.
        command: usize,
        /// The job that the command names, if any.
        job: Option<JobId>,
    },
    /// An assignment had no effect because its job is held. [`Effect::NoEffect`] follows.
    NotAssigned {
        /// The attempt that was not made.
        attempt: AttemptRef,
        /// The node that was to run it.
        node: NodeId,
    },
}

impl Ledger {
    /// Creates the ledger that precedes the first entry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a ledger with other limits. All nodes of a cluster need the same limits.
    #[must_use]
    pub fn with_limits(limits: LedgerLimits) -> Self {
        Self::new().replace_limits(limits)
    }

    /// Creates an empty ledger with a rule to break.
    #[must_use]
    pub fn with_mutant(mutant: Option<Mutant>) -> Self {
        Self { mutant, ..Self::new() }
    }

    /// Returns this ledger with other limits. All nodes of a cluster need the same limits from the first entry on.
    #[must_use]
    pub fn replace_limits(self, limits: LedgerLimits) -> Self {
        Self { limits, ..self }
    }

    /// The highest [`Job::order`] assigned so far, or 0 if there is none.
    #[must_use]
    pub fn last_order(&self) -> u64 {
        self.order.last()
    }

    /// The numbers of the jobs.
    #[must_use]
    pub fn numbering(&self) -> &JobNumbering {
        &self.numbering
    }

    /// Number of the newest end of a job ([`EndRecord::number`]), or 0 if there is none.
    #[must_use]
    pub fn last_end(&self) -> u64 {
        self.ended_jobs.last()
    }

    /// The end of the history that was forgotten under the retention rules.
    #[must_use]
    pub fn retention_floor(&self) -> RetentionFloor {
        self.retention_floor
    }

    /// A member by its id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.get(id)
    }

    /// All members, in the order of joining.
    pub fn members(&self) -> impl Iterator<Item = &Member> + '_ {
        self.members.iter()
    }

    /// People and invitations.
    #[must_use]
    pub fn people(&self) -> &People {
        &self.people
    }

    /// The name of a member, or of an ephemeral one that was removed recently. For any other node, its id.
    #[must_use]
    pub fn name_of(&self, id: NodeId) -> String {
        self.members.name_of(id).map_or_else(|| id.to_string(), Clone::clone)
    }

    /// Returns true if the node is an ephemeral member: it is never a replica, and is removed when it leaves or is lost.
    #[must_use]
    pub fn is_ephemeral(&self, id: NodeId) -> bool {
        self.members.is_ephemeral(id)
    }

    /// Returns true if the node is an ephemeral member, or one that was removed recently.
    pub(crate) fn was_ephemeral(&self, id: NodeId) -> bool {
        self.members.was_ephemeral(id)
    }

    /// A member by its name.
    #[must_use]
    pub fn member_named(&self, name: &str) -> Option<&Member> {
        self.members.named(name)
    }

    /// Returns true if the member gets no new attempts because a user drains it.
    #[must_use]
    pub fn is_draining(&self, id: NodeId) -> bool {
        self.members.is_draining(id)
    }

    /// Returns true once enough voters have been in sync. Only then jobs are accepted.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.open
    }

    /// The level of the cluster: what may be written and sent ([`protocol::level`]).
    #[must_use]
    pub fn level(&self) -> u16 {
        self.level
    }

    /// Cluster time of the last entry, milliseconds.
    #[must_use]
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// Calendar time of the last entry, in milliseconds since 1970. It goes back only when a clock that was ahead is corrected.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// Whether calendar time is so far ahead of this one that it goes back. Small differences between clocks make it stand still.
    pub(crate) fn is_ahead_of(&self, wall_ms: u64) -> bool {
        self.level >= CORRECTION_LEVEL && wall_ms.saturating_add(CORRECTION_MS) < self.wall_ms
    }

    /// Index of the last applied entry, or 0 if there is none.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The current revision: the last applied entry and the last fact in it.
    #[must_use]
    pub fn rev(&self) -> Revision {
        let newest = self.facts.newest().filter(|fact| fact.rev.index == self.applied);
        newest.map_or(Revision { epoch: self.epoch(), index: self.applied, n: 0 }, |fact| fact.rev)
    }

    /// Number of manual recoveries of the cluster: the first part of every revision.
    #[must_use]
    pub fn epoch(&self) -> u32 {
        // Cannot overflow: there are at most `RECOVERIES`.
        self.former.len() as u32
    }

    /// Ids of the clusters that this one was before each manual recovery. A node with one of these ids is out of date.
    #[must_use]
    pub fn former_clusters(&self) -> &[ClusterId] {
        &self.former
    }

    /// The kept facts after `number`, in order.
    pub fn facts_after(&self, number: u64) -> impl Iterator<Item = &Arc<Fact>> {
        self.facts.after(number)
    }

    /// Number of the oldest kept fact.
    #[must_use]
    pub fn first_fact(&self) -> u64 {
        self.facts.first()
    }

    /// Number of the newest fact, or 0 if there is none.
    #[must_use]
    pub fn last_fact(&self) -> u64 {
        self.facts.last()
    }

    /// Running attempts assigned to a node, oldest job first, each with the run of the node that it was assigned to.
    pub fn attempts_on(&self, node: NodeId) -> impl Iterator<Item = (AttemptRef, Boot)> + '_ {
        self.running.get(&node).into_iter().flat_map(JobBitmap::iter).filter_map(|order| {
            let job = self.changed_job(self.order.get(order)?)?;
            let attempt = job.current()?;
            Some((AttemptRef { job: job.id, attempt: attempt.number }, attempt.boot))
        })
    }

    /// Nodes with running attempts, members or not.
    pub fn busy_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.running.keys().copied()
    }

    /// Queued jobs, held ones too: highest priority first, then in order of acceptance.
    pub fn queued(&self) -> impl Iterator<Item = JobId> + '_ {
        let orders = self.queued.iter().rev().flat_map(JobBitmap::iter);
        orders.filter_map(|order| self.order.get(order))
    }

    /// Jobs that wait for their start time, in order of acceptance.
    pub fn scheduled(&self) -> impl Iterator<Item = JobId> + '_ {
        self.scheduled.iter().filter_map(|order| self.order.get(order))
    }

    /// The recorded answer to a gateway's request, or `None`.
    #[must_use]
    pub fn recorded_answer(&self, origin: &ForwardId) -> Option<Answer> {
        match self.gateways.status(origin) {
            RequestStatus::Answered(answer) => Some(answer),
            RequestStatus::Unanswered | RequestStatus::Stale => None,
        }
    }

    /// The recorded answers to a gateway in this run, with the numbers of their requests. The newest comes first.
    pub(crate) fn newest_answers(
        &self,
        gateway: NodeId,
        boot: Boot,
    ) -> impl Iterator<Item = (&u64, &Answer)> {
        self.gateways.newest_answers(gateway, boot)
    }

    /// Running digest of all entries and facts. Nodes that applied the same log have the same digest.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns true if this rule is broken on purpose.
    pub(crate) fn breaks(&self, rule: Mutant) -> bool {
        rule.is(self.mutant)
    }

    pub(crate) fn is_mutant(&self) -> bool {
        self.mutant.is_some_and(|rule| self.breaks(rule))
    }
}

/// Returns true if the attempt's own result is recorded, so that a repeated result changes nothing. A lost, superseded
/// or cancelled attempt can still deliver one result.
#[must_use]
pub fn is_recorded(attempt: &protocol::Attempt) -> bool {
    match attempt.state {
        AttemptState::Running => false,
        AttemptState::Succeeded | AttemptState::Failed => true,
        AttemptState::Lost => attempt.reason.is_some(),
        AttemptState::Superseded | AttemptState::Cancelled => attempt.finished_wall_ms.is_some(),
    }
}

/// Returns true if this is the result of a chunk that has ended between two rounds.
pub(crate) fn is_partial(result: &Outcome) -> bool {
    result.retry_pause_ms().is_some()
}

pub(crate) fn state_index(state: JobState) -> usize {
    JobState::ALL.iter().position(|s| *s == state).unwrap_or_default()
}

pub(crate) fn level_of(spec: &JobSpec) -> usize {
    usize::from(spec.priority).min(LEVELS - 1)
}

pub(crate) fn bytes_of(job: &Job) -> u64 {
    job.spec.weight_bytes() + job.result.as_ref().map_or(0, |outcome| result_bytes(outcome))
}

fn result_bytes(outcome: &Outcome) -> u64 {
    let fixed = 200;
    (outcome.weight_bytes() + fixed) as u64
}
