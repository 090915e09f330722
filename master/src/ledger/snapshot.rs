//! Converts the ledger into the pieces of a snapshot, and back.
//!
//! ```text
//!   Head │ Former │ Members │ [Draining] │ Gateway… │ Facts… │ Jobs… │ Keys… │ EndedKeys… │ Started… │ [Recodex] │
//!   [Parents…] │ [Schedules…] │ [PauseEnds…] │ [Leaders] │ [Batches…] │ [Steps…] │ [LastBatches] │
//!   [OwedCalls…] │ [LastCall] │ [FilesFloor] │ [Absences] │ [Ephemeral] │ [People] │ [Submitters…] │ [Secrets…] │
//!   [Numbering] │ [Quotas] │ [Usage…] │ [OwnNames] │ [Runs] │ [Accounts] │ [AccountRules] │ End
//! ```
//!
//! Jobs are in the order of acceptance. Equal ledgers give equal pieces. Each piece has a limited size, so neither side
//! needs memory for the whole snapshot. A snapshot is taken from a clone, so the ledger can change meanwhile and copies
//! only the shards that it modifies. Pure indexes are not stored: they are rebuilt, and then the whole ledger is checked
//! for consistency.

mod jobs;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::replace;

use protocol::level::{self, ProgramTooOld};
use protocol::sharing::SharedValues;
use protocol::{
    Answer, BatchRecord, Boot, ClusterId, Fact, Job, JobId, JobNumbering, JobState, LEVEL, LeaderTerm,
    Member, NodeId, OwedCall, Schedule,
};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;
use crate::ledger::absences::Absences;
use crate::ledger::batches::LastBatches;
use crate::ledger::digest::RunningDigest;
use crate::ledger::ended_jobs::EndTimeIndex;
use crate::ledger::idempotency::{EndedKey, KeyRecord};
use crate::ledger::key_usage::StartCounts;
use crate::ledger::members::EphemeralNodes;
use crate::ledger::people::People;
use crate::ledger::recodex::RecodexRecord;
use crate::ledger::retention::RetentionFloor;
use crate::ledger::stored_job::StoredJob;
use crate::ledger::usage::MonthUsage;
use crate::limits::{PIECE_BYTES, PIECE_ITEMS, RECOVERIES};
use protocol::secret::{Secret, SecretName};

/// Version of the format at level 0 of the cluster ([`protocol::level`]). Each level has the next one, so that an older program
/// refuses a snapshot by its first piece. All earlier versions can be read.
///
/// 2: jobs have extensions ([`protocol::JobExtensions`]); the piece `Former` lists the clusters before each recovery.
/// 3: jobs have more extensions; the pieces `Started` contain the starts that rate limits count, if any.
/// 4: jobs can be evaluations; the piece `Recodex` contains the remaining ReCodEx state, if any.
const LEVEL_0_VERSION: u32 = 4;

/// One piece. The order of the variants is part of the format: add new ones at the end.
#[derive(Debug, Serialize, Deserialize)]
enum SnapshotPart {
    Head(SnapshotHeader),
    Members {
        last_number: u32,
        members: Vec<Member>,
    },
    Gateway {
        node: NodeId,
        boot: Boot,
        floor: u64,
        answers: Vec<(u64, Answer)>,
    },
    Facts(Vec<Arc<Fact>>),
    Jobs(Vec<SnapshotJob>),
    Keys(Vec<(Arc<str>, KeyRecord)>),
    EndedKeys(Vec<EndedKey>),
    End(SnapshotTotals),
    Former(Vec<ClusterId>),
    Started(Vec<StartCounts>),
    /// Omitted if no member is drained.
    Draining(Vec<NodeId>),
    /// Omitted if ReCodEx was never used.
    Recodex(RecodexRecord),
    /// The ends of jobs that others wait for and that have left the ledger, sorted by id. From level 1 on, if there are any.
    Parents(Vec<(JobId, JobState)>),
    /// From level 1 on, if there are any.
    Schedules(Vec<Arc<Schedule>>),
    /// From level 1 on, if there are any.
    Leaders(Vec<LeaderTerm>),
    /// In the order of acceptance. From level 1 on, if there are any.
    Batches(Vec<Arc<BatchRecord>>),
    /// From level 1 on, if there ever was a batch.
    LastBatches(LastBatches),
    /// Calls that are owed to webhooks. From level 1 on, if there are any.
    OwedCalls(Vec<Arc<OwedCall>>),
    /// Number of the newest call to a webhook. From level 1 on, if there was one.
    LastCall(u64),
    /// Calendar time, if it is earlier than the latest one in the header. From level 2 on.
    CorrectedTime(u64),
    /// When the pauses of schedules end, by name. From level 2 on, if there are any.
    PauseEnds(Vec<(String, u64)>),
    /// The last end whose job no longer keeps its stored files. From level 2 on, if there is one.
    FilesFloor(u64),
    /// Members that restart or are silent. From level 3 on, if there are any.
    Absences(Absences),
    /// From level 3 on, if there ever was an ephemeral member.
    Ephemeral(EphemeralNodes),
    /// People and invitations, whose numbers limit the size. From level 3 on, if there ever were any.
    People(Arc<People>),
    /// The steps of the batches that are runs of pipelines. From level 3 on, if there are any.
    Steps(Vec<(JobId, Vec<protocol::step::StepRecord>)>),
    /// The submitters of batches. From level 3 on, if there are any.
    Submitters(Vec<(JobId, String)>),
    /// From level 3 on, if there are any.
    Secrets(Vec<(SecretName, Secret)>),
    /// From level 3 on, unless the numbers of the jobs are their orders.
    Numbering(JobNumbering),
    /// The limits of submitters. From level 3 on, if there are any.
    Quotas(Arc<protocol::Quotas>),
    /// What submitters have used in one month. From level 3 on.
    Usage(u32, Arc<MonthUsage>),
    /// The names with the role `own` in the leader's token file. From level 4 on, if there are any.
    OwnNames(Arc<BTreeSet<String>>),
    /// The newest run of each node. From level 6 on, if there are any.
    Runs(BTreeMap<NodeId, protocol::runs::RunId>),
    /// From level 6 on, if the cluster has accounts.
    Accounts,
    /// From level 7 on, if there are any.
    AccountRules(Arc<protocol::accounts::AccountRules>),
}

/// The first piece.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SnapshotHeader {
    version: u32,
    applied: u64,
    clock_ms: u64,
    /// The latest calendar time of any entry.
    wall_ms: u64,
    open: bool,
    digest: u64,
    last_fact: u64,
    /// First and next position in the list of ended jobs' keys.
    ended_keys: (u64, u64),
    /// Number of the oldest end whose job is in the ledger, and of the newest end.
    ends: (u64, u64),
    /// The highest order assigned so far.
    last_order: u64,
    /// Jobs by state and bytes of ended jobs. Ended jobs count even if they are no longer in the ledger.
    lifetime: ([u64; JobState::ALL.len()], u64),
    retention_floor: RetentionFloor,
    end_times: EndTimeIndex,
}

/// The last piece: the number of items of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SnapshotTotals {
    jobs: u64,
    keys: u64,
    ended_keys: u64,
    facts: u64,
    members: u64,
    gateways: u64,
    answers: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct SnapshotJob {
    job: Arc<Job>,
    key: Option<Arc<str>>,
    accepted_ms: u64,
}

/// An error in a snapshot of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSnapshot {
    /// A piece cannot be decoded.
    #[error("reading a snapshot of the ledger: a piece is not in our form")]
    Malformed,
    /// The snapshot has a higher level than this program knows.
    #[error(transparent)]
    Newer(#[from] ProgramTooOld),
    /// The pieces are inconsistent.
    #[error("reading a snapshot of the ledger: {0}")]
    Contradicts(&'static str),
}

impl Ledger {
    /// The pieces of the snapshot. Each has at most about [`PIECE_BYTES`], unless a single job is larger.
    pub fn pieces(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        let header = SnapshotPart::Head(self.header());
        let former = SnapshotPart::Former(self.former.clone());
        let members = SnapshotPart::Members {
            last_number: self.members.last_number(),
            members: self.members.iter().cloned().collect(),
        };
        let draining: Vec<NodeId> = self.members.draining().collect();
        let draining = (!draining.is_empty()).then_some(SnapshotPart::Draining(draining));
        let gateways = self.gateways.sessions().flat_map(|(node, boot, floor, answers)| {
            let part = move |answers| SnapshotPart::Gateway { node, boot, floor, answers };
            // A gateway without recorded answers still has a floor, so its first piece is empty.
            core::iter::once(part(Vec::new())).chain(batches(answers, |_| 0, part))
        });
        let facts = self.facts.chunks().map(|chunk| SnapshotPart::Facts(chunk.to_vec()));
        let shared = core::cell::RefCell::default();
        // Cannot overflow: the job is in memory.
        let jobs = batches(
            self.jobs_in_order(),
            |(_, stored)| stored.bytes() as usize,
            move |jobs| jobs::encode(jobs, &shared),
        );
        let keys = batches(self.keys.records(), |(key, _)| key.len(), SnapshotPart::Keys);
        let ended = batches(self.keys.ended_records(), |ended| ended.key.len(), SnapshotPart::EndedKeys);
        let started =
            batches(self.key_usage.start_counts(), |one| one.key.len() + 256, SnapshotPart::Started);
        let recodex = (self.recodex.record != RecodexRecord::default())
            .then(|| SnapshotPart::Recodex(self.recodex.record.clone()));
        let parents = batches(self.departed_parents().into_iter(), |_| 0, SnapshotPart::Parents);
        let schedules = self.schedules().into_iter().cloned();
        let weight = |schedule: &Arc<Schedule>| schedule.spec.weight_bytes() as usize;
        let schedules = batches(schedules, weight, SnapshotPart::Schedules);
        let schedules =
            schedules.chain(batches(self.pause_ends(), |(name, _)| name.len(), SnapshotPart::PauseEnds));
        let leaders = (!self.leaders.is_empty()).then(|| SnapshotPart::Leaders(self.leaders.to_vec()));
        let weight = |record: &Arc<BatchRecord>| record.weight_bytes() as usize;
        let all_batches = batches(self.batches.in_order().cloned(), weight, SnapshotPart::Batches);
        let all_batches =
            all_batches.chain(batches(self.all_steps(), |(_, steps)| 256 * steps.len(), SnapshotPart::Steps));
        let last = self.batches.last();
        let last_batches = (last != LastBatches::default()).then_some(SnapshotPart::LastBatches(last));
        let calls = self.owed_calls(0).cloned();
        let calls = batches(calls, |call| call.weight_bytes() as usize, SnapshotPart::OwedCalls);
        let last_call = Some(self.owed_calls.last()).filter(|last| *last > 0).map(SnapshotPart::LastCall);
        let corrected =
            (self.wall_ms < self.latest_wall_ms).then_some(SnapshotPart::CorrectedTime(self.wall_ms));
        let files_floor = (self.files_floor > 0).then_some(SnapshotPart::FilesFloor(self.files_floor));
        let absences = self.absences.nodes().next().map(|_| SnapshotPart::Absences(self.absences.clone()));
        let ephemeral = self.members.ephemeral().cloned().map(SnapshotPart::Ephemeral);
        let people = (self.people.version > 0).then(|| SnapshotPart::People(Arc::clone(&self.people)));
        let numbering = (self.numbering != usual_numbering(self.level))
            .then(|| SnapshotPart::Numbering(self.numbering.clone()));
        let quotas = (!self.quotas.is_empty()).then(|| SnapshotPart::Quotas(Arc::clone(&self.quotas)));
        let usage = self.usage.iter().map(|(month, usage)| SnapshotPart::Usage(*month, Arc::clone(usage)));
        let own = (!self.own_names.is_empty()).then(|| SnapshotPart::OwnNames(Arc::clone(&self.own_names)));
        let runs = (!self.runs.is_empty()).then(|| SnapshotPart::Runs(self.runs.clone()));
        let accounts = self.accounts.is_on.then_some(SnapshotPart::Accounts);
        let rules = Some(Arc::clone(&self.accounts.rules)).filter(|rules| *rules != Arc::default());
        let end = SnapshotPart::End(self.snapshot_totals());
        let before = [header, former, members].into_iter().chain(draining).chain(gateways).chain(facts);
        let after = keys.chain(ended).chain(started).chain(recodex).chain(parents).chain(schedules);
        let after = after.chain(leaders).chain(all_batches).chain(last_batches);
        let after = after.chain(calls).chain(last_call).chain(corrected).chain(files_floor);
        let after = after.chain(absences).chain(ephemeral).chain(people).chain(self.private_parts());
        let after = after.chain(numbering).chain(quotas).chain(usage).chain(own).chain(runs);
        let after = after.chain(accounts).chain(rules.map(SnapshotPart::AccountRules)).chain([end]);
        let encode = |part| protocol::codec::encode(&part);
        before.map(encode).chain(jobs).chain(after.map(encode))
    }

    /// Who owns each batch, and the secrets.
    fn private_parts(&self) -> impl Iterator<Item = SnapshotPart> + '_ {
        let secrets = self.secrets().map(|(name, secret)| (name.clone(), secret.clone()));
        batches(self.batches.submitters(), |(_, name)| 32 + name.len(), SnapshotPart::Submitters)
            .chain(batches(secrets, |(_, secret)| secret.weight_bytes(), SnapshotPart::Secrets))
    }

    fn header(&self) -> SnapshotHeader {
        SnapshotHeader {
            version: LEVEL_0_VERSION + u32::from(self.level),
            applied: self.applied,
            clock_ms: self.clock_ms,
            wall_ms: self.latest_wall_ms,
            open: self.open,
            digest: self.digest.value(),
            last_fact: self.facts.last(),
            ended_keys: self.keys.ended_range(),
            ends: self.ended_jobs.range(),
            last_order: self.order.last(),
            lifetime: (self.totals.by_state, self.totals.ended_bytes),
            retention_floor: self.retention_floor,
            end_times: self.end_times.clone(),
        }
    }

    fn snapshot_totals(&self) -> SnapshotTotals {
        SnapshotTotals {
            jobs: self.jobs.len() as u64,
            keys: self.keys.len() as u64,
            ended_keys: self.keys.ended_len() as u64,
            facts: self.facts.last() + 1 - self.facts.first(),
            members: self.members.iter().count() as u64,
            gateways: self.gateways.len(),
            answers: self.gateways.answers(),
        }
    }

    fn jobs_in_order(&self) -> impl Iterator<Item = (JobId, &StoredJob)> + '_ {
        self.order.jobs().filter_map(|id| Some((id, self.jobs.get(&id)?)))
    }
}

/// The numbering in a snapshot without a piece for it.
fn usual_numbering(level: u16) -> JobNumbering {
    if level >= protocol::numbering::LEVEL {
        JobNumbering::starting_at(1, 0)
    } else {
        JobNumbering::default()
    }
}

/// Groups items into parts of limited size and number. No part is empty.
fn batches<'a, T: 'a, P>(
    items: impl Iterator<Item = T> + 'a,
    bytes: impl Fn(&T) -> usize + 'a,
    part: impl Fn(Vec<T>) -> P + 'a,
) -> impl Iterator<Item = P> + 'a {
    let mut items = items.peekable();
    core::iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut size = 0;
        while batch.len() < PIECE_ITEMS
            && let Some(item) = items.next_if(|item| batch.is_empty() || size + bytes(item) <= PIECE_BYTES)
        {
            size += bytes(&item);
            batch.push(item);
        }
        (!batch.is_empty()).then(|| part(batch))
    })
}

/// Rebuilds a ledger from the pieces of a snapshot.
#[derive(Debug)]
pub struct LedgerBuilder {
    ledger: Ledger,
    header: Option<SnapshotHeader>,
    has_former: bool,
    shared: SharedValues,
    totals: Option<SnapshotTotals>,
}

impl LedgerBuilder {
    /// Starts with an empty ledger, whose limits are kept.
    #[must_use]
    pub fn new(empty: Ledger) -> Self {
        Self { ledger: empty, header: None, has_former: false, shared: SharedValues::default(), totals: None }
    }

    /// Adds the next piece.
    ///
    /// # Errors
    /// [`BadSnapshot`]. The builder cannot be used any more.
    pub fn add_piece(&mut self, piece: &[u8]) -> Result<(), BadSnapshot> {
        let part = match postcard::take_from_bytes::<SnapshotPart>(piece) {
            Ok((part, [])) => part,
            _ => return Err(BadSnapshot::Malformed),
        };
        if self.totals.is_some() || self.header.is_some() == matches!(part, SnapshotPart::Head(_)) {
            return Err(BadSnapshot::Contradicts("its pieces are out of order"));
        }
        self.add_part(part)
    }

    fn add_part(&mut self, part: SnapshotPart) -> Result<(), BadSnapshot> {
        let fits = match part {
            SnapshotPart::Head(header) => return self.begin(header),
            SnapshotPart::End(totals) => self.totals.replace(totals).is_none(),
            SnapshotPart::Former(former) => self.take_former(former),
            SnapshotPart::Members { last_number, members } => {
                self.ledger.members.restore(last_number, members)
            }
            SnapshotPart::Draining(nodes) => {
                nodes.into_iter().all(|node| self.ledger.members.drain(node, true))
            }
            SnapshotPart::Gateway { node, boot, floor, answers } => {
                self.ledger.gateways.restore(node, boot, floor, answers)
            }
            SnapshotPart::Facts(chunk) => self.ledger.facts.restore(chunk),
            SnapshotPart::Jobs(jobs) => jobs.into_iter().all(|job| self.take_job(job)),
            SnapshotPart::Numbering(all) => self.take_numbering(all),
            SnapshotPart::Keys(keys) => {
                keys.into_iter().for_each(|(key, record)| self.ledger.keys.insert(key, record));
                true
            }
            SnapshotPart::EndedKeys(keys) => {
                keys.into_iter().for_each(|key| self.ledger.keys.restore_ended(key));
                true
            }
            SnapshotPart::Recodex(record) => {
                replace(&mut self.ledger.recodex.record, record) == RecodexRecord::default()
            }
            SnapshotPart::Parents(ends) => {
                ends.into_iter().all(|(id, end)| self.ledger.restore_parent(id, end))
            }
            SnapshotPart::Schedules(all) => all.into_iter().all(|one| self.ledger.schedules.restore(one)),
            SnapshotPart::PauseEnds(ends) => self.ledger.schedules.restore_pause_ends(ends),
            SnapshotPart::Leaders(leaders) => self.ledger.restore_leaders(leaders),
            SnapshotPart::Batches(records) => {
                records.into_iter().all(|record| self.ledger.batches.restore(record))
            }
            SnapshotPart::Quotas(quotas) => {
                self.ledger.set_quotas(quotas);
                true
            }
            SnapshotPart::Usage(month, usage) => self.ledger.restore_usage(month, usage),
            SnapshotPart::Steps(runs) => self.ledger.restore_steps(runs),
            SnapshotPart::Submitters(all) => self.ledger.batches.restore_submitters(all),
            SnapshotPart::Secrets(all) => self.ledger.secrets.restore(all),
            SnapshotPart::LastBatches(last) => self.ledger.batches.restore_last(last),
            SnapshotPart::OwedCalls(calls) => {
                calls.into_iter().all(|call| self.ledger.owed_calls.restore(call))
            }
            SnapshotPart::LastCall(last) => self.ledger.owed_calls.restore_last(last),
            SnapshotPart::CorrectedTime(wall_ms) => {
                self.ledger.wall_ms = wall_ms;
                wall_ms < self.ledger.latest_wall_ms
            }
            SnapshotPart::FilesFloor(upto) => replace(&mut self.ledger.files_floor, upto) == 0,
            SnapshotPart::Absences(all) => replace(&mut self.ledger.absences, all) == Absences::default(),
            SnapshotPart::Ephemeral(nodes) => self.ledger.members.restore_ephemeral(nodes),
            SnapshotPart::People(all) => replace(&mut self.ledger.people, all).version == 0,
            SnapshotPart::OwnNames(all) => replace(&mut self.ledger.own_names, all).is_empty(),
            SnapshotPart::Runs(all) => replace(&mut self.ledger.runs, all).is_empty(),
            SnapshotPart::Accounts => !replace(&mut self.ledger.accounts.is_on, true),
            SnapshotPart::AccountRules(all) => {
                replace(&mut self.ledger.accounts.rules, all) == Arc::default()
            }
            SnapshotPart::Started(starts) => {
                starts.into_iter().all(|started| self.ledger.key_usage.restore(started))
            }
        };
        fits.then_some(()).ok_or(BadSnapshot::Contradicts("a piece does not go on from the one before"))
    }

    fn take_job(&mut self, SnapshotJob { mut job, key, accepted_ms }: SnapshotJob) -> bool {
        self.shared.complete(&mut Arc::make_mut(&mut job).spec);
        self.ledger.restore_job(job, key, accepted_ms)
    }

    fn take_numbering(&mut self, numbering: JobNumbering) -> bool {
        replace(&mut self.ledger.numbering, numbering) == usual_numbering(self.ledger.level)
    }

    /// Adds the piece `Former`. Returns false if it occurs twice or is too long.
    fn take_former(&mut self, former: Vec<ClusterId>) -> bool {
        let fits = !replace(&mut self.has_former, true) && former.len() <= RECOVERIES as usize;
        self.ledger.former = former;
        fits
    }

    fn begin(&mut self, header: SnapshotHeader) -> Result<(), BadSnapshot> {
        let level = header.version.saturating_sub(LEVEL_0_VERSION).try_into().unwrap_or(u16::MAX);
        level::check(level, LEVEL)?;
        let ledger = &mut self.ledger;
        ledger.applied = header.applied;
        ledger.clock_ms = header.clock_ms;
        (ledger.wall_ms, ledger.latest_wall_ms) = (header.wall_ms, header.wall_ms);
        ledger.open = header.open;
        (ledger.level, ledger.numbering) = (level, usual_numbering(level));
        ledger.digest = RunningDigest::of_value(header.digest);
        ledger.keys.restore_range(header.ended_keys);
        ledger.ended_jobs.restore_range(header.ends);
        ledger.retention_floor = header.retention_floor;
        ledger.end_times = header.end_times.clone();
        self.header = Some(header);
        Ok(())
    }

    /// Returns the ledger after all pieces were added.
    ///
    /// # Errors
    /// [`BadSnapshot`] if pieces are missing.
    ///
    /// # Panics
    /// If the restored ledger breaks an invariant. Then the invariant was already broken when the snapshot was made.
    pub fn finish(self) -> Result<Ledger, BadSnapshot> {
        let (Some(header), Some(totals)) = (self.header, self.totals) else {
            return Err(BadSnapshot::Contradicts("it has no end"));
        };
        if (header.version >= 2) != self.has_former {
            return Err(BadSnapshot::Contradicts("it does not say what its cluster was before"));
        }
        let mut ledger = self.ledger;
        (ledger.totals.by_state, ledger.totals.ended_bytes) = header.lifetime;
        let ordered = ledger.order.restore_last(header.last_order);
        if !ordered || ledger.snapshot_totals() != totals || ledger.facts.last() != header.last_fact {
            return Err(BadSnapshot::Contradicts("there is not as much in it as it says"));
        }
        ledger.check();
        Ok(ledger)
    }
}
