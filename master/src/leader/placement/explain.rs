//! Explains placement decisions to users: the obstacles that [`find_obstacles`] finds, in words. Every node can do this,
//! because the explanation needs only the ledger and the roster that the leader sends to all nodes. Attempts that the
//! leader has sent since a worker's last report are not included.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use super::{
    Candidate, ClusterFacts, FailingNodes, JobFacts, NodeFilter, Obstacle, Policy, Preferences, RunsJobs,
    choose, could_after_hangs, could_ever, find_obstacles, others_could, overflow_after_ms, reservations,
    score,
};
use super::{choice, explain_choice, explain_failures, explain_lifetime, explain_text};
use crate::leader::reserved::ReservedResources;
use crate::leader::roster::{attached_free, pools_free};
use crate::leader::stopping::unsuccessful_parents;
use crate::ledger::Ledger;
use crate::ledger::key_usage::held_back_text;
use protocol::accounts::NoAccount;
use protocol::why::WhyCode;
use protocol::{
    Job, JobId, JobSpec, JobState, NodeFigures, NodeId, NodeLoad, RESERVED_FOR_HEADER, Unprotected,
};
use text::text_of_time;

/// The nodes, as the explaining node knows them.
#[derive(Clone, Copy)]
pub struct ClusterView<'a> {
    /// The last roster that the leader sent.
    pub roster: &'a [NodeLoad],
    /// The current leader, if any.
    pub leader: Option<NodeId>,
    /// Whether the leader runs jobs itself.
    pub runs_jobs: RunsJobs,
    /// How jobs are distributed to workers.
    pub policy: Policy,
    /// Returns the display name of a node.
    pub name: &'a dyn Fn(NodeId) -> String,
}

impl core::fmt::Debug for ClusterView<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Cluster").field("roster", &self.roster).field("leader", &self.leader).finish()
    }
}

/// The explanation of a job's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementReport {
    /// The job's state.
    pub state: JobState,
    /// The explanation in a word.
    pub code: WhyCode,
    /// The explanation in one sentence.
    pub text: String,
    /// The node that runs the job, or would get it now.
    pub chosen: Option<NodeId>,
    /// If no node that is up can run the queued job: the names of those that are down, and may be able to.
    pub awaited: Vec<String>,
    /// A verdict on every node of the roster.
    pub nodes: Vec<NodeVerdict>,
}

/// Whether one node could run one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVerdict {
    /// The node.
    pub node: NodeId,
    /// The node could take the job now. For the node that runs the job, always true.
    pub fits: bool,
    /// The obstacles. If there are none, one line that says so.
    pub reasons: Vec<ReasonLine>,
    /// The node's load, per mille, all kinds added. The lowest is chosen.
    pub score: u64,
    /// The kinds of its load. `None` for a node that is silent or has not reported.
    pub figures: Option<NodeFigures>,
}

/// Where a job stands, for programs and for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// Identifier for programs.
    pub code: WhyCode,
    /// Sentence for people.
    pub text: String,
}

impl Explanation {
    /// An explanation with this code.
    pub fn new(code: WhyCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }
}

/// One reason, for programs and for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReasonLine {
    /// Identifier for programs.
    pub code: &'static str,
    /// Sentence for people.
    pub text: String,
}

/// A node with its obstacles for one job.
#[derive(Debug)]
pub(super) struct NodeAssessment<'a> {
    pub(super) node: &'a NodeLoad,
    pub(super) obstacles: Vec<Obstacle<'a>>,
    score: u64,
    figures: NodeFigures,
}

/// Explains where a job stands. `wall_ms` is in milliseconds since 1970.
#[must_use]
pub fn explain(job: &Job, ledger: &Ledger, cluster: &ClusterView<'_>, wall_ms: u64) -> PlacementReport {
    let spec = &job.spec;
    let filter = node_filter(job, ledger, cluster, wall_ms);
    let held: Vec<HeldResources> =
        cluster.roster.iter().map(|node| HeldResources::on(node, ledger, job)).collect();
    let candidates: Vec<Candidate<'_>> =
        cluster.roster.iter().zip(&held).map(|(node, held)| held.candidate(node, cluster.leader)).collect();
    let assess = |others: bool| -> Vec<NodeAssessment<'_>> {
        let assessed = candidates.iter().map(|candidate| {
            let mut found = Vec::new();
            find_obstacles(spec, candidate, cluster.runs_jobs, others, |obstacle| found.push(obstacle));
            add_passing_over(&mut found, &filter, job, candidate.node);
            found.extend(kept_out(job, candidate.node, ledger).filter(|_| found.is_empty()));
            let figures = choice::figures(candidate);
            NodeAssessment { node: candidate.node, obstacles: found, score: score(candidate), figures }
        });
        assessed.collect()
    };
    let accepted = cluster.roster.iter().filter(|node| filter.accepts(node) && !node.offer.is_not_admitted());
    let mut others = others_could(spec, accepted, cluster.leader);
    let mut assessments = assess(others);
    let is_full = assessments.iter().all(|one| !one.obstacles.is_empty());
    if is_full && overflows(job, cluster, wall_ms) {
        others = false;
        assessments = assess(others);
    }
    let held_back = held_back_text(ledger, job)
        .or_else(|| ledger.running_limit_text(spec).filter(|_| job.state == JobState::Queued));
    let chosen = match job.state {
        _ if held_back.is_some() || spec.extensions.held => None,
        JobState::Running => job.current().map(|attempt| attempt.node),
        JobState::Queued if cluster.leader.is_some() => {
            let rules = (cluster.runs_jobs, cluster.policy);
            let open = candidates.iter().zip(&assessments).filter(|(_, one)| one.obstacles.is_empty());
            let open = open.map(|(candidate, _)| *candidate);
            choose(spec, open, rules, others, NodeId(0), Preferences::default())
                .map(|chosen| chosen.best.node.id)
        }
        _ => None,
    };
    let held_back = held_back.filter(|_| job.state == JobState::Queued && !spec.extensions.held);
    let Explanation { code, text } = match held_back {
        Some(text) => Explanation::new(WhyCode::Limit, text),
        None => state_text(job, ledger, cluster, (chosen, &assessments), wall_ms),
    };
    let text = match job.state {
        JobState::Queued | JobState::Running => {
            let failures = explain_failures::remark(job, &assessments, cluster);
            text + &explain_lifetime::remark(filter.needed, chosen, &assessments, cluster) + &failures
        }
        _ => text,
    };
    let text = match filter.excluded.as_slice() {
        [_, ..] if !job.state.is_terminal() => explain_text::with_excluded(text, &filter.excluded, cluster),
        _ => text,
    };
    let text = match job.expires_wall_ms().filter(|_| job.attempts.is_empty() && !job.state.is_terminal()) {
        Some(expires_ms) => format!("{text}; expires at {} unless it has started", text_of_time(expires_ms)),
        None => text,
    };
    let runs_on = chosen.filter(|_| job.state == JobState::Running);
    let nodes = assessments.iter().map(|assessment| verdict(spec, assessment, runs_on)).collect();
    let is_unservable =
        job.state == JobState::Queued && explain_text::unservable_text(spec, cluster).is_some();
    let awaited = if is_unservable { explain_failures::awaited_nodes(spec, cluster) } else { Vec::new() };
    PlacementReport { state: job.state, code, text, chosen, awaited, nodes }
}

/// Returns true if the job has waited so long that the leader takes it unless another node has room.
fn overflows(job: &Job, cluster: &ClusterView<'_>, wall_ms: u64) -> bool {
    let waited_ms = wall_ms.saturating_sub(job.submitted_wall_ms);
    let wait_ms = overflow_after_ms(&job.spec, (cluster.runs_jobs, cluster.policy));
    job.state == JobState::Queued && wait_ms.is_some_and(|wait_ms| waited_ms >= wait_ms)
}

fn node_filter(job: &Job, ledger: &Ledger, cluster: &ClusterView<'_>, wall_ms: u64) -> NodeFilter {
    let mut failing = FailingNodes::new();
    for node in cluster.roster {
        if let Some(pause) = job.spec.extensions.batch.and_then(|batch| node.offer.pause(batch)) {
            failing.insert(node.id, Some(pause));
        }
    }
    let used_ms = job.current().map_or(0, |attempt| wall_ms.saturating_sub(attempt.started_wall_ms));
    let may_wait = job.state == JobState::Queued;
    let facts = JobFacts { spec: &job.spec, tried: Some(job), used_ms, may_wait, failing: &failing };
    let ClusterView { roster, leader, runs_jobs, policy, .. } = *cluster;
    NodeFilter::of(facts, &ClusterFacts { ledger, nodes: roster.iter(), leader, runs_jobs, policy })
}

/// Adds why the leader passes over a node, before the obstacles that the node itself has.
fn add_passing_over(found: &mut Vec<Obstacle<'_>>, filter: &NodeFilter, job: &Job, node: &NodeLoad) {
    let reason = filter.obstacle(node).filter(|reason| match reason {
        Obstacle::NoCommand => true,
        // Only the leader knows when the wait ends. It has not while the job leaves a node free.
        Obstacle::Failed => found.is_empty(),
        _ => could_ever(&job.spec, node),
    });
    let not_admitted = node.offer.is_not_admitted().then_some(Obstacle::NotAdmitted);
    found.splice(..0, not_admitted.into_iter().chain(reason));
}

fn state_text(
    job: &Job,
    ledger: &Ledger,
    cluster: &ClusterView<'_>,
    (chosen, assessments): (Option<NodeId>, &[NodeAssessment<'_>]),
    wall_ms: u64,
) -> Explanation {
    let (code, text) = match (job.state, chosen) {
        _ if job.spec.extensions.held => (WhyCode::Held, explain_text::held_text(job, ledger, wall_ms)),
        (JobState::Running, Some(node)) => return explain_choice::running(job, node, assessments, cluster),
        (JobState::Running, None) => (WhyCode::Running, "runs".to_string()),
        (JobState::Queued, Some(node)) => {
            // The ledger no longer counts a cancelled attempt, but it keeps its resources until it has stopped.
            let is_stopping =
                |one: &&NodeLoad| one.alive && one.running as usize > ledger.attempts_on(one.id).count();
            let stopping: Vec<NodeId> = cluster.roster.iter().filter(is_stopping).map(|one| one.id).collect();
            let or = match unsuccessful_parents(ledger, &job.spec).next() {
                Some(_) if !stopping.is_empty() => {
                    ", or for the processes of a cancelled job before it to end"
                }
                _ if stopping.contains(&node) => ", or for a job that is being stopped there",
                _ => "",
            };
            let name = (cluster.name)(node);
            (WhyCode::Turn, format!("could start on {name} now, and waits for its turn{or}"))
        }
        (JobState::Queued, None) if cluster.leader.is_none() => {
            (WhyCode::NoLeader, "waits: the cluster has no leader now".to_string())
        }
        (JobState::Queued, None) => {
            let Explanation { code, text } = explain_text::queued_text(&job.spec, assessments, cluster);
            (code, format!("waits: {text}{}", prospect(job, assessments, cluster).unwrap_or_default()))
        }
        (JobState::Scheduled, _) => {
            let code = if job.attempts.is_empty() { WhyCode::Scheduled } else { WhyCode::RetryPause };
            (code, explain_text::delayed_text(job, wall_ms))
        }
        (JobState::Blocked, _) => (WhyCode::Blocked, explain_text::blocked_text(job, ledger)),
        (JobState::Failed, _) => (WhyCode::Ended, explain_text::failed_text(job)),
        (JobState::Succeeded, _) if let Some(by) = job.answered_by() => {
            (WhyCode::Cached, format!("never ran: it has the result of job {by}, which does the same"))
        }
        (JobState::Succeeded | JobState::Cancelled, _) => {
            (WhyCode::Ended, explain_choice::ended_text(job, cluster))
        }
    };
    Explanation { code, text }
}

/// Says what will let a job start that fits nowhere now: its reservation, or the leader's own slots.
fn prospect(job: &Job, assessments: &[NodeAssessment<'_>], cluster: &ClusterView<'_>) -> Option<String> {
    if let Some(node) = cluster.roster.iter().find(|node| reserved_for(node) == Some(job.id)) {
        return Some(format!("; {} is reserved for it", (cluster.name)(node.id)));
    }
    let leader = assessments.iter().find(|one| one.obstacles == [Obstacle::Leads])?;
    let seconds = overflow_after_ms(&job.spec, (cluster.runs_jobs, cluster.policy))? / 1_000;
    let name = (cluster.name)(leader.node.id);
    Some(format!("; the leader {name} takes it after it has waited {seconds} s"))
}

fn reserved_for(node: &NodeLoad) -> Option<JobId> {
    node.offer.headers.get(RESERVED_FOR_HEADER)?.first()?.parse().ok()
}

/// The obstacle if the node is reserved for another job that needs the same resources. A job that the leader lets in all the same,
/// as backfill, does not wait long enough to be asked about.
fn kept_out(job: &Job, node: &NodeLoad, ledger: &Ledger) -> Option<Obstacle<'static>> {
    let holder = reserved_for(node).filter(|holder| *holder != job.id && job.state == JobState::Queued)?;
    let mut wanted = reservations(ledger.spec(holder)?, node);
    let competes = wanted.any(|(resource, wanted, _)| wanted > 0 && resource.reserved_by(&job.spec) > 0);
    competes.then_some(Obstacle::Reserved(holder))
}

/// Returns a warning if no present node would take the job, however idle it were.
#[must_use]
pub fn placement_warning(spec: &JobSpec, cluster: &ClusterView<'_>) -> Option<Explanation> {
    let Explanation { code, text } = explain_text::unservable_text(spec, cluster)?;
    for node in cluster.roster.iter().filter(|node| node.alive && could_after_hangs(spec, node)) {
        if let Some(folder) = node.offer.hung_folder(spec) {
            let text =
                format!("this job waits, because {folder} does not answer on {}", (cluster.name)(node.id));
            return Some(Explanation::new(WhyCode::FolderHangs, text));
        }
    }
    if cluster.roster.iter().any(|node| node.alive && node.offer.draining && could_ever(spec, node)) {
        return Some(Explanation::new(code, format!("no node takes this job now: {text}")));
    }
    Some(Explanation::new(code, format!("no present node could ever run this job: {text}")))
}

fn verdict(spec: &JobSpec, assessment: &NodeAssessment<'_>, runs_on: Option<NodeId>) -> NodeVerdict {
    let NodeAssessment { node, obstacles, score, .. } = assessment;
    let mut figures = assessment.figures;
    let line = |obstacle: &Obstacle<'_>| match (obstacle, node.offer.missing_resource()) {
        (Obstacle::Draining, Some(lacks)) => {
            ReasonLine { code: "lacks", text: format!("can start no programs: it lacks {lacks}") }
        }
        (Obstacle::Folder(_), _) if let Some(closed) = node.offer.closed_folder(spec) => {
            ReasonLine { code: "workdir", text: closed.cause() }
        }
        (Obstacle::Account(account, NoAccount::Lacks), _)
            if let Some(lacks) = node.offer.account_lack(spec) =>
        {
            ReasonLine {
                code: "account",
                text: format!("can start no programs as {account}: it lacks {lacks}"),
            }
        }
        _ => obstacle.line(),
    };
    let mut reasons: Vec<ReasonLine> = obstacles.iter().map(line).collect();
    let fits = reasons.is_empty();
    if runs_on == Some(node.id) {
        reasons = vec![ReasonLine { code: "runs", text: "runs it".to_string() }];
        // The node was assessed without this job.
        if node.offer.workers_for(&spec.class) == 0 {
            figures.slots_used = figures.slots_used.saturating_add(1);
        }
    } else if fits {
        reasons.push(ReasonLine { code: "fits", text: "could take it".to_string() });
    }
    // Prefetched attempts wait for a slot.
    figures.slots_used = figures.slots_used.min(figures.slots);
    let figures = (node.alive && node.has_reported()).then_some(figures);
    NodeVerdict { node: node.id, fits: fits || runs_on == Some(node.id), reasons, score: *score, figures }
}

/// Resources held by a node's attempts, without those of the job in question.
struct HeldResources {
    reserved: ReservedResources,
    attached_free: bool,
    own_used: u32,
}

impl HeldResources {
    fn on(node: &NodeLoad, ledger: &Ledger, job: &Job) -> Self {
        let (mut reserved, mut classes, mut own_used) =
            (ReservedResources::default(), Vec::new(), node.running);
        for (attempt, _) in ledger.attempts_on(node.id) {
            let Some(spec) = ledger.spec(attempt.job) else { continue };
            if attempt.job == job.id {
                own_used = own_used.saturating_sub(1);
                continue;
            }
            reserved.add(Some(spec));
            classes.push(spec.class.as_str());
        }
        let attached_free = match &job.spec.extensions.recodex {
            Some(evaluation) => pools_free(&node.offer, evaluation, classes.iter().copied()),
            None if job.spec.needs_protection() => false,
            None => attached_free(&node.offer, &job.spec.class, classes.iter().copied()),
        };
        // The leader's own count is exact, but does not tell which attempts run on attached workers.
        if node.offer.attached_workers() > 0 {
            own_used = node.offer.own_slots_in_use(classes.into_iter());
        }
        Self { reserved, attached_free, own_used }
    }

    fn candidate<'a>(&'a self, node: &'a NodeLoad, leader: Option<NodeId>) -> Candidate<'a> {
        Candidate {
            node,
            attached_free: self.attached_free,
            own_slots: node.offer.slots,
            own_used: self.own_used,
            sent: 0,
            reserved: &self.reserved,
            leads: Some(node.id) == leader,
        }
    }
}

impl Obstacle<'_> {
    pub(super) fn line(&self) -> ReasonLine {
        let (code, text) = match self {
            Self::Silent => ("silent", "does not answer".to_string()),
            Self::NotAdmitted => ("not-admitted", explain_failures::NOT_ADMITTED.to_string()),
            Self::Paused => ("paused", "is paused for this batch, whose jobs keep failing there".to_string()),
            Self::Failed => ("failed", "has failed this job, which waits for another node".to_string()),
            Self::Draining => ("draining", "takes no new jobs".to_string()),
            Self::Unknown => ("unknown", "has not said yet what it has".to_string()),
            Self::Class(class) => ("class", format!("does not serve class {class}")),
            Self::Name => ("nodes", "is not among the nodes that the job allows".to_string()),
            Self::Requires { name, wanted: "*" } => ("requires", format!("does not carry any header {name}")),
            Self::Requires { name, wanted } => {
                ("requires", format!("does not carry the header {name}={wanted}"))
            }
            Self::Unprotected(Unprotected::Isolation) => ("isolated", "does not isolate jobs".to_string()),
            Self::Unprotected(Unprotected::Image(name)) => {
                ("image", format!("does not have the image {name}"))
            }
            Self::Unprotected(Unprotected::Uv) => ("packages", "does not have the program uv".to_string()),
            Self::Unprotected(Unprotected::AttachedWithPackages) => {
                ("packages", "has only attached workers for it, which install no packages".to_string())
            }
            Self::Unprotected(Unprotected::Attached) => {
                ("isolated", "has only attached workers for it, which are not isolated".to_string())
            }
            Self::Account(_, NoAccount::Setting) => {
                ("account", "lacks the setting worker.accounts, which other nodes have".to_string())
            }
            Self::Account(account, NoAccount::Lacks) => {
                ("account", format!("can start no programs as {account}"))
            }
            Self::Folder(folder) => ("workdir", format!("has no folder {folder}")),
            Self::OtherFolder { host } => ("workdir", format!("does not share the job's folder with {host}")),
            Self::Hung(folder) => ("hung", format!("{folder} does not answer")),
            Self::Secret(name) => ("secrets", format!("has no key for the secret {name}")),
            Self::File(name, protocol::FileLack::Missing) => {
                ("files", format!("finds no node that has {name}"))
            }
            Self::File(name, protocol::FileLack::NoRoom) => ("files", format!("has no room for {name}")),
            Self::NoSlots => ("slots", "has no slots".to_string()),
            Self::Slots { used, total } => ("slots", format!("{used} of {total} slots are in use")),
            Self::Attached { total: 1 } => ("slots", "the attached worker of its class is busy".to_string()),
            Self::Attached { total } => {
                ("slots", format!("all {total} attached workers of its class are busy"))
            }
            Self::Short(shortage) => (shortage.resource.code(), shortage.text()),
            Self::Headers => ("requires", "no worker attached to it has the headers it asks for".to_string()),
            Self::Leads => ("master", "leads, and leaves jobs to the others".to_string()),
            Self::Reserved(job) => (
                "reserved",
                format!(
                    "the free resources are reserved for job {job}, and only jobs with a short enough timeout may use them"
                ),
            ),
            Self::NoCommand => ("command", "could not run its command, and is not tried again".to_string()),
            Self::Ends(lifetime) => {
                ("ends", format!("{}, and the job may take longer", explain_lifetime::of(*lifetime)))
            }
        };
        ReasonLine { code, text }
    }
}
