//! Jobs that start after others: each rule of the ledger, and the leader's part.

use super::scene::*;
use super::start_times::scene;
use crate::limits::DUE_JOBS;
use crate::{Ledger, LedgerLimits};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use proptest::prelude::*;
use protocol::{
    Answer, Batch, Command, FactKind, FailureReason, JobExtensions, JobId, JobSpec, JobState, Parent,
    Refusal, Request, StartTime, WantedEnd,
};

/// So few ended jobs stay in the ledger that parents leave it before their children start.
const LIMITS: LedgerLimits = LedgerLimits { ended_jobs: 2, ..DEFAULTS };
const DEFAULTS: LedgerLimits = LedgerLimits {
    open_jobs: 1_000,
    live_bytes: u64::MAX,
    ended_jobs: 1_000,
    ended_bytes: u64::MAX,
    ended_batches: 10,
    ended_keys: 100,
    facts: 300,
    answers: 100,
    attempts: 5,
};

fn parent(job: u128, on: WantedEnd, ended: Option<JobState>) -> Parent {
    Parent { job: JobId(job), on, ended }
}

/// A job with one attempt that starts after these.
fn child(after: Vec<Parent>) -> JobSpec {
    JobSpec {
        max_attempts: 1,
        extensions: JobExtensions { after, ..JobExtensions::default() },
        ..spec("echo")
    }
}

fn after(jobs: &[u128]) -> JobSpec {
    child(jobs.iter().map(|job| parent(*job, WantedEnd::Succeeded, None)).collect())
}

fn batch(first: u128, specs: Vec<JobSpec>) -> Batch {
    let specs = specs.into_iter().map(Arc::new).collect();
    Batch { first: JobId(first), specs, key: None, fingerprint: [0; 32] }
}

fn ready(job: u128) -> Command {
    Command::Ready { job: JobId(job) }
}

/// Runs a queued job to its end.
fn end(book: &mut Book, job: u128, succeeds: bool) {
    book.assign(job, 1, BERT);
    book.finish(job, 1, BERT, if succeeds { success("done") } else { failure() });
}

#[test]
fn a_job_is_queued_after_all_its_parents_and_shows_their_ends() {
    let mut book = Book::new();
    let origin = book.origin();
    // The child comes first: a batch may have any order.
    let jobs = batch(1, [after(&[2, 3]), after(&[]), after(&[])].into());
    book.apply(Command::SubmitAll { batch: Arc::new(jobs), origin });
    assert_eq!([1, 2, 3].map(|job| book.state(job)), [JobState::Blocked, JobState::Queued, JobState::Queued]);
    assert!(is_void(&book.apply(ready(1))) && is_void(&book.assign(1, 1, BERT)));
    end(&mut book, 2, true);
    assert!(is_void(&book.apply(ready(1))), "one is open");
    let restored = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!(restored.job(JobId(1)), Some(book.job(1)));
    end(&mut book, 3, true);
    book.clock_ms = 5_000;
    assert_eq!(facts(&book.apply(ready(1))), [FactKind::Released { job: JobId(1) }]);
    let shown: Vec<_> = book.job(1).spec.extensions.after.iter().map(|parent| parent.ended).collect();
    assert_eq!((book.state(1), shown), (JobState::Queued, [Some(JobState::Succeeded); 2].into()));
    assert_eq!(
        book.ledger.jobs.get(&JobId(1)).map(|job| job.accepted_ms),
        Some(5_000),
        "waiting for others earned no priority"
    );
    assert!(is_void(&book.apply(ready(1))), "once");
}

#[test]
fn a_parent_that_ends_otherwise_ends_its_child_which_names_it() {
    let mut book = Book::new();
    book.submit(1, after(&[]));
    book.submit(2, after(&[]));
    book.submit(3, after(&[1, 2]));
    book.submit(4, child([parent(3, WantedEnd::Failed, None)].into()));
    book.cancel(2);
    let (job, reason) = (JobId(3), FailureReason::Dependency);
    assert_eq!(facts(&book.apply(ready(3))), [FactKind::Expired { job, reason }], "although one is open");
    assert_eq!((book.state(3), book.job(3).reason), (JobState::Failed, Some(reason)));
    let error = book.job(3).dependency_error().expect("an error");
    assert!(
        error.starts_with(&std::format!("job {} was cancelled, and had to succeed", JobId(2))),
        "{error}"
    );
    // This failure is as good as any other.
    book.apply(ready(4));
    assert_eq!((book.state(4), book.job(4).dependency_error()), (JobState::Queued, None));
}

#[test]
fn an_end_outlives_its_job_in_the_ledger_while_others_wait() {
    let mut book = Book::with_limits(LIMITS);
    book.submit(1, after(&[]));
    book.submit(2, after(&[]));
    book.submit(3, after(&[1, 2]));
    end(&mut book, 1, true);
    for job in 10..15 {
        book.submit(job, after(&[]));
        end(&mut book, job, true);
    }
    assert!(!book.ledger.holds(JobId(1)));
    book.ledger = through_snapshot(&book.ledger, Ledger::with_limits(LIMITS));
    end(&mut book, 2, true);
    book.apply(ready(3));
    assert_eq!(book.state(3), JobState::Queued);
    // Nobody waits for it any more, so its end is forgotten, and only the gateway can find it.
    let unsettled = |parent| Answer::Refused(Refusal::Unsettled { parent: JobId(parent) });
    assert_eq!(book.submit(20, after(&[1])), unsettled(1));
    assert_eq!(book.submit(21, after(&[21])), unsettled(21), "itself");
    assert!(!book.ledger.holds(JobId(20)));
    book.submit(22, child([parent(1, WantedEnd::Succeeded, Some(JobState::Succeeded))].into()));
    assert_eq!(book.state(22), JobState::Queued);
    let origin = book.origin();
    let jobs = Arc::new(batch(30, [after(&[]), after(&[30, 1])].into()));
    book.apply(Command::SubmitAll { batch: jobs, origin });
    assert!(!book.ledger.holds(JobId(30)), "all or none");
}

#[test]
fn a_blocked_job_can_be_cancelled_and_can_expire() {
    let mut book = Book::new();
    book.submit(1, after(&[]));
    book.submit(2, after(&[1]));
    let expiring = JobExtensions { expires: Some(StartTime::After(1_000)), ..after(&[1]).extensions };
    book.submit(3, JobSpec { extensions: expiring, ..after(&[]) });
    book.cancel(2);
    book.clock_ms = 1_000;
    book.apply(Command::Expire { job: JobId(3), reason: FailureReason::Expired });
    assert_eq!((book.state(2), book.job(3).reason), (JobState::Cancelled, Some(FailureReason::Expired)));
    end(&mut book, 1, true);
    assert!(is_void(&book.apply(ready(2))) && is_void(&book.apply(ready(3))), "their ends are final");
}

#[test]
fn a_diamond_runs_in_order_although_the_leader_changes_after_each_end() {
    let mut scene = scene(2);
    let specs = [after(&[]), after(&[500]), after(&[500]), after(&[501, 502])];
    scene.call(ANNA, Request::SubmitAll(batch(500, specs.into())));
    for jobs in [&[500][..], &[501, 502], &[503]] {
        for job in jobs.iter().map(|job| JobId(*job)) {
            let (holder, attempt) = scene.holder(job).expect("it runs");
            assert!(scene.ledger.blocked().all(|blocked| blocked > job));
            scene.finish(holder, attempt, success("done"));
        }
        scene.promote();
        scene.advance(500);
    }
    assert!((500..504).all(|job| scene.state(JobId(job)) == JobState::Succeeded));
}

#[test]
fn a_failure_goes_down_the_whole_chain() {
    let mut scene = scene(1);
    let chain: Vec<JobSpec> =
        (600..620_u128).map(|job| if job == 600 { after(&[]) } else { after(&[job - 1]) }).collect();
    scene.call(ANNA, Request::SubmitAll(batch(600, chain)));
    let (holder, attempt) = scene.holder(JobId(600)).expect("it runs");
    scene.finish(holder, attempt, failure());
    scene.advance(20 * scene.settings.tick_ms);
    let reasons = (601..620).map(|job| scene.ledger.job(JobId(job)).expect("a job").reason);
    assert!(reasons.into_iter().all(|reason| reason == Some(FailureReason::Dependency)));
}

#[test]
fn a_job_with_parents_and_a_time_starts_after_both() {
    let mut scene = scene(3);
    let first = scene.submit(after(&[]));
    let with_time = |after_ms| {
        let start = Some(StartTime::After(after_ms));
        JobSpec { extensions: JobExtensions { start, ..after(&[first.0]).extensions }, ..after(&[]) }
    };
    let (early, late) = (scene.submit(with_time(500)), scene.submit(with_time(3_000)));
    scene.advance(1_000);
    assert_eq!((scene.state(early), scene.state(late)), (JobState::Blocked, JobState::Blocked));
    let (holder, attempt) = scene.holder(first).expect("it runs");
    scene.finish(holder, attempt, success("done"));
    scene.advance(1_000);
    assert_eq!((scene.state(early), scene.state(late)), (JobState::Running, JobState::Blocked));
    scene.advance(1_500);
    assert_eq!(scene.state(late), JobState::Running);
}

#[test]
fn many_children_of_one_job_are_queued_in_steps() {
    let mut scene = scene(1);
    let first = scene.submit(after(&[]));
    let children = core::iter::repeat_n(after(&[first.0]), DUE_JOBS + 5).collect();
    scene.call(ANNA, Request::SubmitAll(batch(500, children)));
    let (holder, attempt) = scene.holder(first).expect("it runs");
    scene.finish(holder, attempt, success("done"));
    let mut steps = Vec::new();
    for _ in 0..3 {
        scene.master.tick(&scene.ledger);
        let before = scene.ledger.blocked().count();
        scene.process();
        steps.push(before - scene.ledger.blocked().count());
    }
    assert_eq!(steps, [DUE_JOBS, 5, 0]);
}

/// One step of a random history. Numbers select one of the jobs so far.
#[derive(Clone, Debug)]
enum Step {
    /// Submits a job with these parents. `looks`: its gateway knows how they ended.
    Submit {
        parents: Vec<(usize, WantedEnd)>,
        looks: bool,
    },
    End {
        job: usize,
        succeeds: bool,
    },
    Cancel(usize),
    Ready(usize),
    Restore,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let on = prop::sample::select([WantedEnd::Succeeded, WantedEnd::Failed, WantedEnd::Ended].to_vec());
    let parents = prop::collection::vec((0_usize..40, on), 0..4);
    let step = prop_oneof![
        4 => (parents, any::<bool>()).prop_map(|(parents, looks)| Step::Submit { parents, looks }),
        5 => (0_usize..40, any::<bool>()).prop_map(|(job, succeeds)| Step::End { job, succeeds }),
        1 => (0_usize..40).prop_map(Step::Cancel),
        6 => (0_usize..40).prop_map(Step::Ready),
        1 => Just(Step::Restore),
    ];
    prop::collection::vec(step, 1..120)
}

/// What should be in the ledger. It forgets nothing.
#[derive(Default)]
struct Model(BTreeMap<u128, (JobState, Vec<(u128, WantedEnd)>)>);

impl Model {
    fn pick(&self, number: usize) -> Option<u128> {
        (!self.0.is_empty()).then(|| (number % self.0.len()) as u128 + 1)
    }

    /// The state of a blocked job after `Ready`.
    fn ready(&self, parents: &[(u128, WantedEnd)]) -> JobState {
        let ends: Vec<_> = parents.iter().map(|(job, on)| (*on, self.0[job].0)).collect();
        if ends.iter().any(|(on, state)| state.is_terminal() && !on.accepts(*state)) {
            JobState::Failed
        } else if ends.iter().all(|(_, state)| state.is_terminal()) {
            JobState::Queued
        } else {
            JobState::Blocked
        }
    }

    fn submit(&mut self, book: &mut Book, wanted: &[(usize, WantedEnd)], looks: bool) {
        let job = self.0.len() as u128 + 1;
        let picked: BTreeMap<u128, WantedEnd> =
            wanted.iter().filter_map(|(number, on)| Some((self.pick(*number)?, *on))).collect();
        let end = |id: u128| Some(self.0[&id].0).filter(|state| looks && state.is_terminal());
        let parents: Vec<Parent> = picked.iter().map(|(id, on)| parent(*id, *on, end(*id))).collect();
        // The jobs that leave the ledger do so at the beginning of the entry.
        let answer = book.submit(job, child(parents.clone()));
        if let Answer::Refused(Refusal::Unsettled { parent }) = answer {
            assert!(!looks && !book.ledger.holds(parent), "{parent} is known");
            return;
        }
        assert!(parents.iter().all(|parent| parent.ended.is_some() || book.ledger.holds(parent.job)));
        let parents: Vec<_> = picked.into_iter().collect();
        let is_settled = looks || parents.is_empty();
        let state = if is_settled && self.ready(&parents) == JobState::Queued {
            JobState::Queued
        } else {
            JobState::Blocked
        };
        self.0.insert(job, (state, parents));
    }

    fn apply(&mut self, book: &mut Book, step: &Step) {
        let (number, change): (usize, fn(&Self, u128) -> JobState) = match step {
            Step::Submit { parents, looks } => return self.submit(book, parents, *looks),
            Step::Restore => {
                book.ledger = through_snapshot(&book.ledger, Ledger::with_limits(LIMITS));
                return;
            }
            Step::End { job, succeeds: true } => (*job, |model, job| match model.0[&job].0 {
                JobState::Queued => JobState::Succeeded,
                state => state,
            }),
            Step::End { job, succeeds: false } => (*job, |model, job| match model.0[&job].0 {
                JobState::Queued => JobState::Failed,
                state => state,
            }),
            Step::Cancel(job) => (*job, |model, job| match model.0[&job].0 {
                state if state.is_terminal() => state,
                _ => JobState::Cancelled,
            }),
            Step::Ready(job) => (*job, |model, job| match &model.0[&job] {
                (JobState::Blocked, parents) => model.ready(parents),
                (state, _) => *state,
            }),
        };
        let Some(job) = self.pick(number) else { return };
        match step {
            Step::End { succeeds, .. } => end(book, job, *succeeds),
            Step::Cancel(_) => drop(book.cancel(job)),
            _ => drop(book.apply(ready(job))),
        }
        let state = change(self, job);
        if let Some(known) = self.0.get_mut(&job) {
            known.0 = state;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_graphs_behave_like_a_model_that_forgets_nothing(steps in steps()) {
        let (mut book, mut model) = (Book::with_limits(LIMITS), Model::default());
        for step in &steps {
            model.apply(&mut book, step);
            for (job, (state, parents)) in &model.0 {
                let id = JobId(*job);
                let held = book.ledger.state(id);
                prop_assert!(held == Some(*state) || held.is_none() && state.is_terminal(), "{:?}: {:?}", id, held);
                if *state == JobState::Blocked {
                    let stored = book.ledger.jobs.get(&id).expect("an open job");
                    let is_due = book.ledger.times_of(stored).start_wall_ms.is_some();
                    prop_assert_eq!(is_due, model.ready(parents) != JobState::Blocked, "the leader sees when it may go on");
                }
            }
        }
    }
}
