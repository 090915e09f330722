//! HTTP requests that wait: for a decision, for the end of a job, or for a view of the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use master::Ledger;
use node_core::NodeCore;
use protocol::{Answer, Job, JobId, Member};
use tokio::sync::oneshot;
use worker::RequestOutcome;

use crate::requests::{JobSnapshot, LedgerDigest, NodeView, RequestReply};

/// Time limit for an accepted job to reach this node's ledger. After that, the request is answered without the job.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// All waiting requests. Each has its own connection, so the limit of connections bounds their number.
#[derive(Debug, Default)]
pub(crate) struct PendingReplies {
    pending: BTreeMap<u64, ReplyTarget>,
    /// Jobs that the leader accepted and this node's ledger does not contain yet.
    unapplied: BTreeMap<JobId, Vec<AwaitingApply>>,
    /// Jobs that entered the ledger in this iteration. Requests for them are answered in the same iteration, so the job need not
    /// be assembled again.
    new_jobs: BTreeMap<JobId, Arc<Job>>,
    end_waiters: BTreeMap<JobId, Vec<oneshot::Sender<JobSnapshot>>>,
    view_waiters: BTreeMap<u64, oneshot::Sender<NodeView>>,
    /// Requests for a digest of the ledger, with the index to compare at.
    digest_waiters: Vec<(Option<u64>, oneshot::Sender<LedgerDigest>)>,
}

/// Recipient of an answer.
#[derive(Debug)]
struct ReplyTarget {
    reply: oneshot::Sender<RequestReply>,
    with_job: bool,
}

impl ReplyTarget {
    fn send(self, outcome: RequestOutcome, job: Option<&Arc<Job>>, members: &Arc<Vec<Member>>) {
        let held = job.filter(|_| self.with_job).map(|job| snapshot(job, members));
        // An error means that the client is gone.
        let _ = self.reply.send(RequestReply { outcome, snapshot: held });
    }
}

#[derive(Debug)]
struct AwaitingApply {
    since: Instant,
    outcome: RequestOutcome,
    target: ReplyTarget,
}

impl PendingReplies {
    /// Registers a request. `with_job` asks for the resulting job in the answer.
    pub(crate) fn add_request(
        &mut self,
        request_id: u64,
        reply: oneshot::Sender<RequestReply>,
        with_job: bool,
    ) {
        self.pending.insert(request_id, ReplyTarget { reply, with_job });
    }

    pub(crate) fn add_view(&mut self, request_id: u64, reply: oneshot::Sender<NodeView>) {
        self.view_waiters.insert(request_id, reply);
    }

    pub(crate) fn take_view(&mut self, request_id: u64) -> Option<oneshot::Sender<NodeView>> {
        self.view_waiters.remove(&request_id)
    }

    /// Sends the current view to the requests with these ids.
    pub(crate) fn send_views(&mut self, request_ids: Vec<u64>, view: impl Fn() -> NodeView) {
        for waiter in request_ids.into_iter().filter_map(|request_id| self.view_waiters.remove(&request_id)) {
            // An error means that the client is gone.
            let _ = waiter.send(view());
        }
    }

    /// Registers a request for the ledger's digest at `index`. `None` means the last applied index.
    pub(crate) fn add_digest(&mut self, index: Option<u64>, reply: oneshot::Sender<LedgerDigest>) {
        self.digest_waiters.push((index, reply));
    }

    /// Ends an iteration: answers all requests for digests.
    pub(crate) fn on_iteration_end(&mut self, core: &NodeCore) {
        self.new_jobs.clear();
        for (index, reply) in self.digest_waiters.drain(..) {
            let applied = core.status().applied;
            let at = index.unwrap_or(applied);
            let digest = if at <= applied { core.digest_at(at) } else { None };
            // An error means that the client is gone.
            let _ = reply.send(LedgerDigest { applied, digest });
        }
    }

    /// Registers a request that waits for the end of a job. If the ledger does not contain the job, the request gets no answer.
    pub(crate) fn add_end(
        &mut self,
        job: JobId,
        reply: oneshot::Sender<JobSnapshot>,
        ledger: &Ledger,
        members: &Arc<Vec<Member>>,
    ) {
        match ledger.job(job) {
            Some(ended) if ended.state.is_terminal() => {
                // An error means that the client is gone. The same holds below.
                let _ = reply.send(snapshot(&ended, members));
            }
            Some(_) => self.end_waiters.entry(job).or_default().push(reply),
            None => {}
        }
    }

    /// Handles the decision about a request. An accepted job is answered as soon as this node's ledger contains it.
    pub(crate) fn on_outcome(
        &mut self,
        request_id: u64,
        outcome: RequestOutcome,
        ledger: &Ledger,
        members: &Arc<Vec<Member>>,
    ) {
        let Some(target) = self.pending.remove(&request_id) else { return };
        let RequestOutcome::Answer(Answer::Accepted { job: id, .. }) = &outcome else {
            target.send(outcome, None, members);
            return;
        };
        match self.new_jobs.remove(id).or_else(|| ledger.job(*id)) {
            Some(job) => target.send(outcome, Some(&job), members),
            // An older job may have left the ledger. The requesting code then looks in the job history.
            None if matches!(outcome, RequestOutcome::Answer(Answer::Accepted { replayed: true, .. })) => {
                target.send(outcome, None, members);
            }
            None => {
                let since = Instant::now();
                self.unapplied.entry(*id).or_default().push(AwaitingApply { since, outcome, target });
            }
        }
    }

    /// Handles a job that was added to the ledger or changed.
    pub(crate) fn on_job_changed(&mut self, job: &Arc<Job>, members: &Arc<Vec<Member>>) {
        if !self.unapplied.is_empty() {
            for AwaitingApply { outcome, target, .. } in self.unapplied.remove(&job.id).unwrap_or_default() {
                target.send(outcome, Some(job), members);
            }
        }
        if job.attempts.is_empty() || self.new_jobs.contains_key(&job.id) {
            self.new_jobs.insert(job.id, Arc::clone(job));
        }
        if job.state.is_terminal() && !self.end_waiters.is_empty() {
            for reply in self.end_waiters.remove(&job.id).unwrap_or_default() {
                let _ = reply.send(snapshot(job, members));
            }
        }
    }

    /// Checks all requests that wait for jobs, after a snapshot has replaced the ledger. If a job has left the ledger, requests
    /// for its end are dropped. Others are answered without the job by [`PendingReplies::sweep`].
    pub(crate) fn recheck_jobs(&mut self, ledger: &Ledger, members: &Arc<Vec<Member>>) {
        self.new_jobs.clear();
        let jobs: Vec<JobId> = self.unapplied.keys().chain(self.end_waiters.keys()).copied().collect();
        for id in jobs {
            match ledger.job(id) {
                Some(job) => self.on_job_changed(&job, members),
                None => drop(self.end_waiters.remove(&id)),
            }
        }
    }

    /// Answers requests that waited too long for this node's ledger, and drops those whose client is gone. Called once a second.
    pub(crate) fn sweep(&mut self) {
        self.end_waiters.retain(|_, waiting| {
            waiting.retain(|reply| !reply.is_closed());
            !waiting.is_empty()
        });
        let is_late = |waiting: &Vec<AwaitingApply>| {
            waiting.iter().any(|waiter| waiter.since.elapsed() >= APPLY_TIMEOUT)
        };
        let late: Vec<JobId> =
            self.unapplied.iter().filter(|(_, waiting)| is_late(waiting)).map(|(job, _)| *job).collect();
        for job in late {
            for AwaitingApply { outcome, target, .. } in self.unapplied.remove(&job).unwrap_or_default() {
                let _ = target.reply.send(RequestReply { outcome, snapshot: None });
            }
        }
    }

    /// Answers the requests that the leader has accepted and that only wait for this node's ledger, because the process exits.
    pub(crate) fn answer_accepted(&mut self) {
        for AwaitingApply { outcome, target, .. } in
            std::mem::take(&mut self.unapplied).into_values().flatten()
        {
            // An error means that the client is gone.
            let _ = target.reply.send(RequestReply { outcome, snapshot: None });
        }
    }

    /// Drops all requests without an answer, because the run ends.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

fn snapshot(job: &Arc<Job>, members: &Arc<Vec<Member>>) -> JobSnapshot {
    JobSnapshot { job: Arc::clone(job), members: Arc::clone(members) }
}

#[cfg(test)]
mod tests {
    use protocol::{Boot, ClusterChange, Command, CommandBatch, ForwardId, NodeId, Outcome, submit};

    use super::*;

    fn apply(ledger: &mut Ledger, commands: Vec<Command>) {
        let index = ledger.applied() + 1;
        ledger.apply(index, &CommandBatch { clock_ms: index, wall_ms: index, term: 1, commands });
    }

    fn accept(ledger: &mut Ledger, job: JobId) {
        let origin = ForwardId { gateway: NodeId(1), boot: Boot(1), number: 1, floor: 1 };
        let spec = Arc::new(submit::defaults("echo"));
        apply(ledger, vec![Command::Submit { job, spec, key: None, fingerprint: [0; 32], origin }]);
    }

    fn open() -> Ledger {
        let mut ledger = Ledger::new();
        let at = String::from("127.0.0.1:1");
        let (http, link, broker) = (at.clone(), at.clone(), at);
        let me =
            Member { id: NodeId(1), number: 0, boot: Boot(1), name: String::from("n1"), http, link, broker };
        let changes = [ClusterChange::Member(me), ClusterChange::Open];
        apply(&mut ledger, changes.into_iter().map(Command::Configure).collect());
        ledger
    }

    #[test]
    fn an_answer_that_is_ahead_of_the_own_ledger_waits_for_it() {
        let (mut replies, mut ledger, members) = (PendingReplies::default(), open(), Arc::default());
        let job = JobId(7);
        let (reply, mut answer) = oneshot::channel();
        replies.add_request(1, reply, true);
        replies.on_outcome(
            1,
            RequestOutcome::Answer(Answer::Accepted { job, replayed: false }),
            &ledger,
            &members,
        );
        assert!(answer.try_recv().is_err(), "nothing may be shown that is not applied here");
        accept(&mut ledger, job);
        replies.on_job_changed(&ledger.job(job).unwrap(), &members);
        let reply = answer.try_recv().unwrap();
        assert_eq!(reply.snapshot.map(|held| held.job.rev), ledger.job(job).map(|job| job.rev));
    }

    #[test]
    fn a_node_that_exits_tells_what_the_leader_has_accepted() {
        let mut replies = PendingReplies::default();
        let accepted = RequestOutcome::Answer(Answer::Accepted { job: JobId(7), replayed: false });
        let (reply, mut answer) = oneshot::channel();
        replies.add_request(1, reply, true);
        replies.on_outcome(1, accepted.clone(), &open(), &Arc::default());
        replies.answer_accepted();
        replies.clear();
        assert_eq!(answer.try_recv().unwrap().outcome, accepted);
    }

    #[test]
    fn who_does_not_want_to_see_the_job_hears_of_it_no_sooner_than_others() {
        let (mut replies, mut ledger, members) = (PendingReplies::default(), open(), Arc::default());
        let job = JobId(7);
        let (reply, mut answer) = oneshot::channel();
        replies.add_request(1, reply, false);
        replies.on_outcome(
            1,
            RequestOutcome::Answer(Answer::Accepted { job, replayed: false }),
            &ledger,
            &members,
        );
        assert!(answer.try_recv().is_err(), "a look at this node would not show it");
        accept(&mut ledger, job);
        replies.on_job_changed(&ledger.job(job).unwrap(), &members);
        assert!(answer.try_recv().unwrap().snapshot.is_none());
    }

    #[test]
    fn an_answer_shows_the_job_as_the_turn_left_it() {
        let (mut replies, mut ledger, members) = (PendingReplies::default(), open(), Arc::default());
        let job = JobId(7);
        let (reply, mut answer) = oneshot::channel();
        replies.add_request(1, reply, true);
        accept(&mut ledger, job);
        replies.on_job_changed(&ledger.job(job).unwrap(), &members);
        apply(&mut ledger, vec![Command::Assign { job, attempt: 1, node: NodeId(1), boot: Boot(1) }]);
        replies.on_job_changed(&ledger.job(job).unwrap(), &members);
        replies.on_outcome(
            1,
            RequestOutcome::Answer(Answer::Accepted { job, replayed: false }),
            &ledger,
            &members,
        );
        let snapshot = answer.try_recv().unwrap().snapshot.unwrap();
        assert_eq!((snapshot.job.attempts.len(), snapshot.job.rev), (1, ledger.job(job).unwrap().rev));
        assert!(replies.new_jobs.is_empty());
    }

    #[test]
    fn who_waits_for_an_end_hears_it_once_whether_it_was_before_or_comes_after() {
        let (mut replies, mut ledger, members) = (PendingReplies::default(), open(), Arc::default());
        let job = JobId(7);
        accept(&mut ledger, job);
        let (reply, mut before) = oneshot::channel();
        replies.add_end(job, reply, &ledger, &members);
        replies.on_job_changed(&ledger.job(job).unwrap(), &members);
        assert!(before.try_recv().is_err(), "it has not ended");
        apply(&mut ledger, vec![Command::Assign { job, attempt: 1, node: NodeId(1), boot: Boot(1) }]);
        let outcome = Arc::new(Outcome::success(bytes::Bytes::new()));
        apply(&mut ledger, vec![Command::Finish { job, attempt: 1, node: NodeId(1), outcome }]);
        replies.on_job_changed(&ledger.job(job).unwrap(), &members);
        assert!(before.try_recv().unwrap().job.state.is_terminal());
        let (reply, mut after) = oneshot::channel();
        replies.add_end(job, reply, &ledger, &members);
        assert!(after.try_recv().unwrap().job.state.is_terminal());
    }

    #[test]
    fn who_went_away_is_forgotten() {
        let (mut replies, mut ledger, members) = (PendingReplies::default(), open(), Arc::default());
        let (reply, unknown) = oneshot::channel();
        replies.add_end(JobId(9), reply, &ledger, &members);
        assert!(unknown.blocking_recv().is_err(), "nobody waits for what is not there");
        accept(&mut ledger, JobId(9));
        let (reply, answer) = oneshot::channel();
        replies.add_end(JobId(9), reply, &ledger, &members);
        replies.sweep();
        assert_eq!(replies.end_waiters.len(), 1);
        drop(answer);
        replies.sweep();
        assert!(replies.end_waiters.is_empty());
    }
}
