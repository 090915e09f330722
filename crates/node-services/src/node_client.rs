//! Sends requests to the event loop of this node, each with a time limit.

pub(crate) mod cached_view;
mod reports;
mod scope;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::http::{HeaderName, HeaderValue};
use http_service::progress::{self, MAX_EXTENSION};
use http_service::{Problem, ProblemKind};
use node::{
    JobSnapshot, LedgerDigest, NodeContext, NodeEvent, NodeRequest, NodeView, RequestOutcome, RequestReply,
    json,
};
use parking_lot::Mutex;
use protocol::{Answer, Job, JobId, Refusal, Request, limits};
use tokio::sync::{broadcast, oneshot};
use tokio::time::{sleep, timeout};

use self::cached_view::{CachedView, KnownNodes, member_hosts};
use crate::limits::{APPLY_PATIENCE, CONFIRM_PAUSE, VIEW_MAX_AGE, VIEW_PATIENCE, WRITE_GRACE};
use crate::problem;

/// Reads this node's state and sends requests to the leader. Cheap to clone.
#[derive(Clone)]
pub struct NodeClient {
    shared: Arc<SharedState>,
    /// In a request of the role `own`: the only submitter whose work is found.
    scope: Option<Arc<str>>,
}

/// What all clones of a [`NodeClient`] share.
pub struct SharedState {
    /// The node's handle, settings and log.
    pub node: NodeContext,
    /// Hits and misses of the result cache.
    pub cache: CacheCounters,
    /// Asks other nodes about folders.
    pub(crate) peers: http_service::ClusterClient,
    /// The highest level of the cluster that this node has seen.
    pub(crate) level: AtomicU16,
    cached_view: Mutex<Option<(Instant, Arc<CachedView>)>>,
    known_nodes: Mutex<Option<(Instant, Arc<KnownNodes>)>>,
    awaited_reports: Mutex<reports::AwaitedSince>,
    id_generator: Mutex<system::IdGenerator>,
}

/// Jobs with `cache` that this node has received since its start.
#[derive(Debug, Default)]
pub struct CacheCounters {
    /// Jobs that were sent with an earlier result.
    pub hits: AtomicU64,
    /// Jobs for which there was none.
    pub misses: AtomicU64,
}

impl std::ops::Deref for NodeClient {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared
    }
}

impl NodeClient {
    /// The client of this node. A process has one, and clones it.
    pub fn new(node: NodeContext) -> Self {
        let shared = SharedState {
            peers: http_service::ClusterClient::new(&node.settings.security, |limits| limits),
            node,
            cache: CacheCounters::default(),
            level: AtomicU16::new(0),
            cached_view: Mutex::default(),
            known_nodes: Mutex::default(),
            awaited_reports: Mutex::default(),
            id_generator: Mutex::default(),
        };
        Self { shared: Arc::new(shared), scope: None }
    }

    /// Whether `/stop` has stopped the node.
    pub fn is_stopped(&self) -> bool {
        self.node.handle.stop_switch.is_stopped()
    }

    /// Returns when the node is stopped; at once if it already is.
    pub async fn until_stopped(&self) {
        let mut requested = self.node.handle.stop_switch.watch();
        // Fails only if the switch is dropped, and `self` holds it.
        let _ = requested.wait_for(|stopped| *stopped).await;
    }

    /// Returns this node's state, which other nodes may be ahead of.
    pub async fn view(&self) -> Result<NodeView, Problem> {
        self.request_view(false, VIEW_PATIENCE).await.ok_or_else(|| self.no_view())
    }

    /// Returns this node's state after a majority confirmed it as the newest. `None` after `patience` without a transfer, or if the node
    /// is stopped.
    pub async fn confirmed_view(&self, patience: Duration) -> Option<NodeView> {
        let request = async {
            loop {
                if let Some(view) = self.request_view(true, patience + MAX_EXTENSION).await {
                    return view;
                }
                // Without a leader nothing can be confirmed. A new leader may be elected soon.
                sleep(CONFIRM_PAUSE).await;
            }
        };
        tokio::select! {
            () = self.until_stopped() => None,
            view = self.wait_with_transfers(patience, request) => view,
        }
    }

    /// Waits for `work` until no data has travelled between the nodes for the time `limit`.
    async fn wait_with_transfers<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let has_progress = || std::future::ready(self.node.handle.transfers.is_within(limit));
        progress::wait(work, limit, MAX_EXTENSION, has_progress).await
    }

    /// Like [`Self::confirmed_view`], but fails with `detail` if no majority confirms a state.
    pub async fn majority_view(&self, patience: Duration, detail: &str) -> Result<NodeView, Problem> {
        let unconfirmed = || {
            if self.is_stopped() { problem::stopped() } else { Problem::new(ProblemKind::NoQuorum, detail) }
        };
        self.confirmed_view(patience).await.ok_or_else(unconfirmed)
    }

    /// Like [`Self::confirmed_view`], but returns this node's own state if no majority confirms one.
    pub async fn newest_view(&self, patience: Duration) -> Result<NodeView, Problem> {
        match self.confirmed_view(patience).await {
            Some(view) => Ok(view),
            None => self.view().await,
        }
    }

    /// Whether the cluster has reached this level.
    pub async fn allows(&self, level: u16) -> bool {
        // The level never falls.
        if self.level.load(Ordering::Relaxed) >= level {
            return true;
        }
        let mut reached = self.view().await.map_or(0, |view| view.ledger.level());
        if reached < level {
            // This node may be behind the others.
            let confirmed = self.confirmed_view(APPLY_PATIENCE).await;
            reached = confirmed.map_or(reached, |view| view.ledger.level());
        }
        self.level.fetch_max(reached, Ordering::Relaxed);
        reached >= level
    }

    /// Returns the error that explains why this node's state cannot be read.
    pub fn no_view(&self) -> Problem {
        if self.is_stopped() {
            problem::stopped()
        } else if let Some(why) = self.node.handle.disk.failure() {
            problem::unavailable(why)
        } else if self.node.handle.requests.is_closed() {
            problem::unavailable("this node is shutting down; ask another one")
        } else {
            Problem::new(ProblemKind::Starting, "this node has not found its cluster yet")
        }
    }

    async fn request_view(&self, linearizable: bool, patience: Duration) -> Option<NodeView> {
        if self.node.handle.disk.failure().is_some() {
            return None;
        }
        let view = self.ask(patience, |reply| NodeRequest::View { linearizable, reply }).await?;
        self.cache_view(&view);
        Some(view)
    }

    /// Returns the digest of this node's ledger at a log index. `None`: at the last applied one.
    pub async fn digest(&self, index: Option<u64>) -> Result<LedgerDigest, Problem> {
        self.ask(VIEW_PATIENCE, |reply| NodeRequest::Digest { index, reply })
            .await
            .ok_or_else(|| self.no_view())
    }

    /// The changed time limits that hold for the attempts of this node. Empty if it does not answer.
    pub async fn time_limits(&self) -> Vec<(protocol::AttemptRef, protocol::TimeLimit)> {
        self.ask(VIEW_PATIENCE, |reply| NodeRequest::TimeLimits { reply }).await.unwrap_or_default()
    }

    /// Sends a request to the event loop. `None` if it is not answered within `patience`.
    async fn ask<T>(
        &self,
        patience: Duration,
        request: impl FnOnce(oneshot::Sender<T>) -> NodeRequest,
    ) -> Option<T> {
        let (reply, receiver) = oneshot::channel();
        let answer = async {
            self.node.handle.requests.send(request(reply)).await.ok()?;
            receiver.await.ok()
        };
        timeout(patience, answer).await.ok()?
    }

    fn cache_view(&self, view: &NodeView) {
        let name = |id| {
            view.member(id).map_or_else(|| json::node_name(&view.ledger, id), |member| member.name.clone())
        };
        let leader = view.leader.map(name).unwrap_or_default();
        let headers = [
            ("x-understudy-node", self.node.settings.name.clone()),
            ("x-understudy-leader", leader),
            ("x-understudy-term", view.term.to_string()),
            ("x-understudy-index", view.applied.to_string()),
        ];
        let header = |(name, text)| Some((HeaderName::from_static(name), HeaderValue::try_from(text).ok()?));
        let cached = CachedView {
            headers: headers.into_iter().filter_map(header).collect(),
            hosts: member_hosts(view),
            nodes: self.known_nodes(view),
            accounts: view.ledger.accounts().clone(),
        };
        *self.cached_view.lock() = Some((Instant::now(), Arc::new(cached)));
    }

    /// Returns what the nodes can run. Reuses the last result while it is recent and complete.
    fn known_nodes(&self, view: &NodeView) -> Arc<KnownNodes> {
        let mut cached = self.known_nodes.lock();
        match &*cached {
            Some((at, nodes)) if at.elapsed() < VIEW_MAX_AGE && nodes.is_complete() => Arc::clone(nodes),
            _ => {
                let nodes = Arc::new(KnownNodes::of(view));
                *cached = Some((Instant::now(), Arc::clone(&nodes)));
                nodes
            }
        }
    }

    /// Returns the cached view, however old. `None` if there was none yet.
    pub fn cached_view(&self) -> Option<Arc<CachedView>> {
        self.cached_view.lock().as_ref().map(|(_, view)| Arc::clone(view))
    }

    /// Returns the cached view. Refreshes it first if it is older than [`VIEW_MAX_AGE`].
    pub async fn recent_view(&self) -> Option<Arc<CachedView>> {
        let recent = {
            let mut cached = self.cached_view.lock();
            cached.as_mut().and_then(|(at, view)| {
                let is_fresh = at.elapsed() < VIEW_MAX_AGE;
                // Only one request refreshes the view; the others continue with the old one.
                *at = if is_fresh { *at } else { Instant::now() };
                is_fresh.then(|| Arc::clone(view))
            })
        };
        if recent.is_none() && !self.is_stopped() {
            // Boxed to keep the future of every request small; this branch is rare.
            Box::pin(self.request_view(false, VIEW_MAX_AGE)).await;
            return self.cached_view();
        }
        recent
    }

    /// Refuses a request at once if this node's disk has failed.
    pub(crate) fn check_disk(&self) -> Result<(), Problem> {
        match self.node.handle.disk.failure() {
            Some(why) => Err(problem::unavailable(why).not_accepted()),
            None => Ok(()),
        }
    }

    /// Sends a request to the leader and returns the answer. One that makes jobs must go through [`crate::admission::submit`].
    pub async fn request(&self, request: Request) -> Result<Answer, Problem> {
        debug_assert!(request.jobs().is_empty(), "jobs must pass admission");
        self.send_request(request, false).await.map(|(answer, _)| answer)
    }

    /// Sends a request to the leader and returns the answer. With `with_job`, also returns the job that was created or found, if
    /// this node's ledger holds it.
    pub(crate) async fn send_request(
        &self,
        request: Request,
        with_job: bool,
    ) -> Result<(Answer, Option<JobSnapshot>), Problem> {
        self.check_disk()?;
        let id = job_of(&request);
        let patience = Duration::from_millis(limits::WRITE_TIMEOUT_MS);
        let (reply, receiver) = oneshot::channel();
        let requests = &self.node.handle.requests;
        if let Err(unsent) = requests.try_send(NodeRequest::Request { request, with_job, reply }) {
            // Boxed to keep this future small; the queue is rarely full.
            match Box::pin(timeout(patience, requests.send(unsent.into_inner()))).await {
                Err(_) => {
                    let detail = "too many requests wait at this node";
                    return Err(Problem::new(ProblemKind::Full, detail).not_accepted());
                }
                Ok(Err(_)) => return Err(self.no_view().not_accepted()),
                Ok(Ok(())) => {}
            }
        }
        let began = tokio::time::Instant::now();
        let reply = self.wait_with_transfers(patience + WRITE_GRACE, receiver).await;
        let was_too_slow = || began.elapsed() >= Duration::from_millis(limits::TRANSFER_WAIT_MS);
        let Some(Ok(RequestReply { outcome, snapshot })) = reply else {
            return Err(if was_too_slow() {
                problem::too_slow(id, true)
            } else {
                problem::outcome_unknown(id)
            });
        };
        match outcome {
            RequestOutcome::NoQuorum { handed_over } if was_too_slow() => {
                Err(problem::too_slow(id, handed_over))
            }
            RequestOutcome::NoQuorum { handed_over: true } => Err(problem::undecided(id)),
            RequestOutcome::NoQuorum { handed_over: false } if requests.is_closed() => {
                Err(self.no_view().not_accepted())
            }
            RequestOutcome::NoQuorum { handed_over: false } => {
                let detail =
                    "no leader could be reached that has a majority of the voters; repeating is safe";
                Err(Problem::new(ProblemKind::NoQuorum, detail).not_accepted())
            }
            RequestOutcome::Busy => {
                Err(Problem::new(ProblemKind::Full, "too many requests wait at this node").not_accepted())
            }
            RequestOutcome::Answer(Answer::Refused(Refusal::Starting)) => Err(self.too_few_voters().await),
            // Only the sender can look up the job that the leader does not know.
            RequestOutcome::Answer(answer @ Answer::Refused(Refusal::Unsettled { .. })) => Ok((answer, None)),
            RequestOutcome::Answer(Answer::Refused(refusal)) => Err(problem::refused(refusal, id)),
            RequestOutcome::Answer(answer) => Ok((answer, snapshot)),
        }
    }

    /// The error while fewer voters than `--expect` demands have ever been in sync.
    async fn too_few_voters(&self) -> Problem {
        let voters = self.view().await.map_or(0, |view| view.voters.len());
        problem::starting(voters, self.node.settings.expect)
    }

    /// Subscribes to the events from now on.
    pub fn events(&self) -> broadcast::Receiver<NodeEvent> {
        self.node.handle.events.subscribe()
    }

    /// Returns the job `id`, and this node's state, when the job satisfies `fits`. The leader's answer may be ahead of this
    /// node's ledger, so a second look uses a confirmed state. Returns `None` if the job does not satisfy `fits` in that state
    /// either, or no majority confirms one within [`APPLY_PATIENCE`].
    pub async fn applied(&self, id: JobId, fits: impl Fn(&Job) -> bool) -> Option<(NodeView, Arc<Job>)> {
        let fitting = async |view: NodeView| {
            self.job(&view, id).await.ok()?.filter(|job| fits(job)).map(|job| (view, job))
        };
        if let Ok(view) = self.view().await
            && let Some(found) = fitting(view).await
        {
            return Some(found);
        }
        // A confirmed state is at least as new as the leader's answer.
        fitting(self.confirmed_view(APPLY_PATIENCE).await?).await
    }

    /// Finds a job in the ledger of `view`, or else in history. `None` if neither has it. Fails if the job may be in a part of
    /// history that this node still lacks.
    pub async fn job(&self, view: &NodeView, id: JobId) -> Result<Option<Arc<Job>>, Problem> {
        let is_shown = |job: &Arc<Job>| !view.ledger.has_forgotten(job) && self.sees(&job.spec);
        if let Some(job) = view.ledger.job(id) {
            return Ok(Some(job).filter(is_shown));
        }
        match self.node.handle.history.now() {
            Some(history) => match history.job(id).await.map_err(|error| problem::history(&error))? {
                None if !history.is_complete() => Err(problem::incomplete()),
                found => Ok(found.filter(is_shown)),
            },
            None => Ok(None),
        }
    }

    /// Finds a job as this node knows it now, in the ledger or in history.
    pub async fn snapshot(&self, id: JobId) -> Option<JobSnapshot> {
        let view = self.view().await.ok()?;
        let job = self.job(&view, id).await.ok()??;
        Some(JobSnapshot { job, members: Arc::new(view.ledger.members().cloned().collect()) })
    }

    /// Finds an acknowledged job in the ledger or in history. `None` if this node has not applied it within [`APPLY_PATIENCE`].
    pub async fn applied_snapshot(&self, id: JobId) -> Option<JobSnapshot> {
        let (view, job) = self.applied(id, |_| true).await?;
        Some(JobSnapshot { job, members: Arc::new(view.ledger.members().cloned().collect()) })
    }

    /// Waits until the job has ended, for at most `wait`. `None` if the time is over, the node is stopped, or the job had ended and left
    /// the ledger.
    pub async fn wait_for_end(&self, job: JobId, wait: Duration) -> Option<JobSnapshot> {
        self.ask(wait, |reply| NodeRequest::Ended { job, reply }).await
    }

    /// Generates a job id.
    pub fn generate_id(&self) -> Result<JobId, Problem> {
        self.generate_ids(1)
    }

    /// Generates `jobs` consecutive job ids and returns the first.
    pub fn generate_ids(&self, jobs: usize) -> Result<JobId, Problem> {
        let id = self.id_generator.lock().jobs(jobs);
        id.map(JobId).map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()).not_accepted())
    }
}

/// The job that a request creates or changes, for error answers. For a batch, its first job.
fn job_of(request: &Request) -> Option<JobId> {
    match request {
        Request::Submit { job, .. }
        | Request::Cancel { job }
        | Request::Adjust { job, .. }
        | Request::Update { job, .. } => Some(*job),
        Request::SubmitAll(batch) => Some(batch.first),
        Request::SubmitBatch(round) => Some(round.jobs.first),
        Request::CancelBatch { batch } => Some(*batch),
        Request::Schedule(order) => order.job(),
        Request::Join { .. }
        | Request::JoinEphemeral { .. }
        | Request::Transfer { .. }
        | Request::Drain { .. }
        | Request::Forget { .. }
        | Request::ForgetJobs { .. }
        | Request::ForgetFiles { .. }
        | Request::People(_)
        | Request::Secret(_)
        | Request::Resolve(_)
        | Request::Restart
        | Request::Adopt { .. }
        | Request::Recodex(_) => None,
    }
}
