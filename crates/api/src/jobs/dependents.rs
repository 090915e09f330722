//! Runs jobs again that failed because of others (`dependency`), after the new runs of those.
//!
//! A job and all its retries are *runs* of one step. A dependent names one run as its parent and follows a new run of that step,
//! whichever of them the user named. Only the newest run of a dependent follows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::future::join_all;
use http_service::{Caller, Problem};
use node::NodeView;
use node_services::batch_items::Items;
use node_services::problem;
use protocol::limits::PAGE_JOBS;
use protocol::{FailureReason, Job, JobId, JobState, Parent, ParentsVerdict};
use storage::JobFilter;

use super::bulk::{self, CallMark, RetryResult};
use super::retry::{Dependents, RetryOptions};
use crate::context::ApiContext;
use crate::limits::{
    APPLY_PATIENCE, BATCH_READS, CONFIRM_PATIENCE, CONFIRM_PAUSE, EARLIER_RUNS, SCANNED_JOBS,
};

/// Runs the dependents of retried jobs again, and theirs. Both lists have the id of the old job and that of the new one. Only
/// those follow that are `wanted`.
pub(crate) async fn follow(
    context: &ApiContext,
    retried: &[(JobId, JobId)],
    (call, options): (CallMark, &RetryOptions),
    wanted: &(dyn Fn(&Job) -> bool + Sync),
) -> Result<Vec<(JobId, JobId)>, Problem> {
    if retried.is_empty() {
        return Ok(Vec::new());
    }
    let view = settled_view(context).await?;
    let mut steps = Steps::read(context, &view, retried, (call, &options.caller), wanted).await?;
    let mut waiting = steps.dependents();
    let mut followed = Vec::new();
    if options.dependents == Dependents::Follow {
        followed = follow_steps(context, &view, retried, (call, options)).await?;
    }
    loop {
        let ready = steps.take_ready(&mut waiting);
        if ready.is_empty() {
            return Ok(followed);
        }
        for chunk in ready.chunks(BATCH_READS) {
            let spec = |old: &Job| {
                let mut spec = options.following(old)?;
                spec.extensions.after =
                    old.spec.extensions.after.iter().map(|parent| steps.parent(parent)).collect();
                Ok(spec)
            };
            let made =
                join_all(chunk.iter().map(|old| bulk::retry_once(context, &view, *old, call, spec))).await;
            for (old, made) in chunk.iter().zip(made) {
                if let Some(RetryResult { id: new, .. }) = made? {
                    steps.add_new(*old, new);
                    followed.push((*old, new));
                }
            }
        }
    }
}

/// In the pipelines of retried jobs, runs the steps again that did not start, and that wait for no failed job any more.
async fn follow_steps(
    context: &ApiContext,
    view: &NodeView,
    retried: &[(JobId, JobId)],
    (call, options): (CallMark, &RetryOptions),
) -> Result<Vec<(JobId, JobId)>, Problem> {
    let runs: BTreeSet<JobId> =
        retried.iter().filter_map(|(_, new)| view.ledger.spec(*new)?.extensions.batch).collect();
    let mut followed = Vec::new();
    for run in runs.into_iter().filter_map(|run| view.ledger.batch(run)).filter(|run| !run.steps.is_empty()) {
        let items =
            Items::read(context, view, run).await?.all.into_iter().filter(|item| item.has_not_started);
        let mut waiting: Vec<(usize, JobId)> = items.filter_map(|item| Some((item.step?, item.id))).collect();
        let mut has_failed: Vec<bool> =
            run.steps.iter().map(|step| step.counts.failed + step.counts.cancelled > 0).collect();
        while let Some(index) = waiting
            .iter()
            .position(|(step, _)| run.steps[*step].parents.iter().all(|parent| !has_failed[*parent]))
        {
            let (step, old) = waiting.remove(index);
            let made = bulk::retry_once(context, view, old, call, |old| options.following(old)).await?;
            followed.extend(made.map(|new| (old, new.id)));
            has_failed[step] = false;
        }
    }
    Ok(followed)
}

/// A confirmed state in which no job is about to fail because of a parent, or the one after [`APPLY_PATIENCE`]. Dependents fail a moment
/// after their parents, and a script may be quicker than that.
async fn settled_view(context: &ApiContext) -> Result<NodeView, Problem> {
    let deadline = Instant::now() + APPLY_PATIENCE;
    loop {
        let view = bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
        let ledger = view.ledger.clone();
        let scan = move || {
            let mut blocked = ledger.blocked().take(SCANNED_JOBS).filter_map(|id| ledger.spec(id));
            blocked.any(|spec| ledger.parents_verdict(spec) == ParentsVerdict::Broken)
        };
        if Instant::now() >= deadline || !tokio::task::spawn_blocking(scan).await.unwrap_or_default() {
            return Ok(view);
        }
        tokio::time::sleep(CONFIRM_PAUSE).await;
    }
}

/// The runs and dependencies around some retried jobs.
#[derive(Default)]
struct Steps {
    /// Retries, each with the job that it repeats.
    earlier: BTreeMap<JobId, JobId>,
    /// The newest retry of a step with its order of acceptance, by the first run.
    newest: BTreeMap<JobId, (u64, JobId)>,
    /// Jobs that failed because of others, with the parents that had not ended as wanted.
    failed: BTreeMap<JobId, Vec<Parent>>,
    /// The jobs that this call has made, by the first run of their step.
    new: BTreeMap<JobId, JobId>,
}

impl Steps {
    /// Looks through the jobs since the first run of the retried ones: at most [`SCANNED_JOBS`] of the ledger, and as many failed ones.
    async fn read(
        context: &ApiContext,
        view: &NodeView,
        retried: &[(JobId, JobId)],
        (call, caller): (CallMark, &Caller),
        wanted: &(dyn Fn(&Job) -> bool + Sync),
    ) -> Result<Self, Problem> {
        let (mut steps, mut orders, mut from_ms) = (Self::default(), BTreeMap::new(), u64::MAX);
        for (old, _) in retried {
            let mut next = Some(*old);
            for _ in 0..EARLIER_RUNS {
                let Some(id) = next else { break };
                let Some(job) = context.job(view, id).await? else { break };
                (next, from_ms) = (job.spec.extensions.retry_of, from_ms.min(job.submitted_wall_ms));
                steps.add(&job, &mut orders);
            }
        }
        // A repeated call has made some jobs before. It decides as it did then, and gets the same jobs.
        let made: BTreeSet<JobId> = retried.iter().map(|(_, new)| *new).collect();
        let is_other = |job: &Job| !made.contains(&job.id) && !call.is_of(&view.ledger, job);
        let ledger = view.ledger.clone();
        let scan = move || {
            let newer = ledger.newest(None).take(SCANNED_JOBS).filter(|job| job.submitted_wall_ms >= from_ms);
            newer.filter(|job| job.spec.extensions.retry_of.is_some()).collect::<Vec<_>>()
        };
        let retries = tokio::task::spawn_blocking(scan).await.unwrap_or_default();
        retries
            .iter()
            .filter(|job| is_other(job) && caller.may_change(&job.spec.submitter))
            .for_each(|job| steps.add(job, &mut orders));
        let filter =
            JobFilter { states: vec![JobState::Failed], from_ms: Some(from_ms), ..JobFilter::default() };
        let (history, mut below) = (context.node.handle.history.now(), None);
        if history.as_ref().is_some_and(|history| !history.is_complete()) {
            return Err(problem::incomplete());
        }
        for _ in 0..SCANNED_JOBS.div_ceil(PAGE_JOBS) {
            let page =
                storage::list_jobs(view.ledger.clone(), history.clone(), filter.clone(), below, PAGE_JOBS);
            let page = page.await.map_err(|error| problem::history(&error))?;
            // Jobs of others do not follow.
            let failed = page
                .jobs
                .iter()
                .map(|listed| &*listed.job)
                .filter(|job| caller.may_change(&job.spec.submitter));
            for job in failed.filter(|job| is_other(job)) {
                steps.add(job, &mut orders);
                if !wanted(job) {
                    steps.failed.remove(&job.id);
                }
            }
            below = page.next;
            if below.is_none() {
                break;
            }
        }
        steps.find_newest(&orders);
        retried.iter().for_each(|(old, new)| steps.add_new(*old, *new));
        Ok(steps)
    }

    /// Notes a job, and in `orders` when a retry was accepted.
    fn add(&mut self, job: &Job, orders: &mut BTreeMap<JobId, u64>) {
        if let Some(old) = job.spec.extensions.retry_of {
            self.earlier.insert(job.id, old);
            orders.insert(job.id, job.order);
        }
        if job.reason == Some(FailureReason::Dependency) {
            self.failed.insert(job.id, job.spec.extensions.after.iter().copied().filter(is_unmet).collect());
        }
    }

    fn find_newest(&mut self, orders: &BTreeMap<JobId, u64>) {
        for (retry, order) in orders {
            let newest = self.newest.entry(self.first_run(*retry)).or_insert((*order, *retry));
            *newest = (*order, *retry).max(*newest);
        }
    }

    fn add_new(&mut self, old: JobId, new: JobId) {
        self.new.insert(self.first_run(old), new);
    }

    fn first_run(&self, id: JobId) -> JobId {
        // A retry is younger than the job that it repeats, so this ends.
        std::iter::successors(Some(id), |id| self.earlier.get(id).copied()).last().unwrap_or(id)
    }

    /// The jobs that follow the new runs, directly or through others, by the first run of their step.
    fn dependents(&self) -> BTreeMap<JobId, JobId> {
        let mut children: BTreeMap<JobId, Vec<JobId>> = BTreeMap::new();
        for (child, parents) in &self.failed {
            let is_newest =
                self.newest.get(&self.first_run(*child)).is_none_or(|(_, newest)| newest == child);
            // A parent that was still open is not why the job failed.
            for parent in parents.iter().filter(|parent| is_newest && parent.ended.is_some()) {
                children.entry(self.first_run(parent.job)).or_default().push(*child);
            }
        }
        let (mut found, mut open) = (BTreeMap::new(), self.new.keys().copied().collect::<Vec<_>>());
        while let Some(step) = open.pop() {
            for child in children.remove(&step).unwrap_or_default() {
                let step = self.first_run(child);
                if !self.new.contains_key(&step) && found.insert(step, child).is_none() {
                    open.push(step);
                }
            }
        }
        found
    }

    /// Removes and returns the dependents that wait for none of the others.
    fn take_ready(&self, waiting: &mut BTreeMap<JobId, JobId>) -> Vec<JobId> {
        let is_ready = |child: &&JobId| {
            let mut parents = self.failed.get(*child).into_iter().flatten();
            parents.all(|parent| !waiting.contains_key(&self.first_run(parent.job)))
        };
        let ready: Vec<JobId> = waiting.values().filter(is_ready).copied().collect();
        for child in &ready {
            waiting.remove(&self.first_run(*child));
        }
        ready
    }

    /// What a new job waits for instead of this parent of the old one: the newest run of its step, unless it had ended as wanted.
    fn parent(&self, parent: &Parent) -> Parent {
        let step = self.first_run(parent.job);
        let newest = self.new.get(&step).or_else(|| self.newest.get(&step).map(|(_, newest)| newest));
        match newest.filter(|_| is_unmet(parent)) {
            Some(job) => Parent { job: *job, ended: None, ..*parent },
            None => *parent,
        }
    }
}

pub(super) fn is_unmet(parent: &Parent) -> bool {
    parent.ended.is_none_or(|end| !parent.on.accepts(end))
}

#[cfg(test)]
mod tests {
    use protocol::WantedEnd;

    use super::*;

    fn parent(job: u128, ended: Option<JobState>) -> Parent {
        Parent { job: JobId(job), on: WantedEnd::Succeeded, ended }
    }

    /// `failed` has dependents with their failed parents, and `retries` has retries with their old jobs. Ids rise with time.
    fn steps(failed: &[(u128, &[u128])], retries: &[(u128, u128)], (old, new): (u128, u128)) -> Steps {
        let parents = |ids: &[u128]| ids.iter().map(|id| parent(*id, Some(JobState::Failed))).collect();
        let mut steps = Steps {
            failed: failed.iter().map(|(child, ids)| (JobId(*child), parents(ids))).collect(),
            earlier: retries.iter().map(|(retry, old)| (JobId(*retry), JobId(*old))).collect(),
            ..Steps::default()
        };
        steps.find_newest(&retries.iter().map(|(retry, _)| (JobId(*retry), *retry as u64)).collect());
        steps.add_new(JobId(old), JobId(new));
        steps
    }

    fn rounds(steps: &Steps) -> Vec<Vec<u128>> {
        let mut waiting = steps.dependents();
        let round = || Some(steps.take_ready(&mut waiting)).filter(|ready| !ready.is_empty());
        std::iter::from_fn(round).map(|ready| ready.iter().map(|id| id.0).collect()).collect()
    }

    #[test]
    fn dependents_follow_in_the_order_of_their_parents_and_no_others_do() {
        let steps = steps(&[(2, &[1, 4]), (3, &[1]), (4, &[3]), (6, &[5])], &[], (1, 10));
        assert_eq!(rounds(&steps), [[3], [4], [2]]);
    }

    #[test]
    fn the_newest_run_of_a_dependent_follows_whichever_run_of_its_parent_is_named() {
        for named in [1, 11] {
            let twice = steps(&[(2, &[1]), (12, &[11])], &[(11, 1), (12, 2)], (named, 21));
            assert_eq!(rounds(&twice), [[12]]);
            assert_eq!(twice.parent(&parent(11, Some(JobState::Failed))), parent(21, None));
            assert_eq!(rounds(&steps(&[(2, &[1])], &[(11, 1)], (named, 21))), [[2]]);
        }
        assert!(rounds(&steps(&[(2, &[1])], &[(12, 2)], (1, 21))).is_empty(), "it was retried by itself");
    }

    #[test]
    fn other_parents_stay_unless_they_were_retried() {
        let steps = steps(&[], &[(15, 5)], (1, 21));
        let (good, bad) = (Some(JobState::Succeeded), Some(JobState::Failed));
        assert_eq!(steps.parent(&parent(4, good)), parent(4, good));
        assert_eq!(steps.parent(&parent(4, bad)), parent(4, bad));
        assert_eq!(steps.parent(&parent(5, bad)), parent(15, None));
    }
}
