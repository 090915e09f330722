//! Scenarios with ReCodEx workers on one node: dispatches, lost workers and results.

use protocol::limits::REPORT_MS;
use protocol::recodex::{self, Headers};
use protocol::{
    AttemptRef, Dispatch, ExpectedAttempts, JobId, LossCause, Offer, Outcome, ToMaster, ToNode, WorkerReport,
};
use std::sync::Arc;
use worker::{Action, AttachedAction, ClaimedJob, Worker, WorkerId};

const TIMEOUT_MS: u64 = 4_000;
const ONE: WorkerId = WorkerId::Recodex(1);
const TWO: WorkerId = WorkerId::Recodex(2);

fn worker() -> Worker {
    let mut worker = Worker::new(Offer::default()).with_recodex_workers(TIMEOUT_MS, false);
    worker.on_session(true);
    worker.drain();
    worker
}

fn headers(pairs: &[(&str, &str)]) -> Headers {
    let mut headers = Headers::new();
    for (name, value) in pairs {
        headers.entry((*name).to_owned()).or_default().insert((*value).to_owned());
    }
    headers
}

fn dispatch(job: u128, wanted: &[(&str, &str)]) -> Dispatch {
    let wanted = wanted.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let spec = recodex::job(format!("j{job}"), wanted, &[], true, 3);
    Dispatch { attempt: AttemptRef { job: JobId(job), attempt: 1 }, term: 1, spec: Arc::new(spec) }
}

fn give(worker: &mut Worker, dispatch: &Dispatch) -> Vec<WorkerId> {
    worker.on_message(ToNode::Dispatch(dispatch.clone()));
    handed(worker)
}

fn handed(worker: &mut Worker) -> Vec<WorkerId> {
    let outputs = worker.drain().into_iter();
    let ids = outputs.filter_map(|output| match output {
        Action::Attached(id, AttachedAction::Assign(_)) => Some(id),
        _ => None,
    });
    ids.collect()
}

/// Returns the next report and the workers that were lost until then.
fn report(worker: &mut Worker) -> (WorkerReport, Vec<(WorkerId, Option<AttemptRef>)>) {
    worker.tick(REPORT_MS);
    let (mut last, mut gone) = (None, Vec::new());
    for output in worker.drain() {
        match output {
            Action::Send(ToMaster::Report(report)) => last = Some(*report),
            Action::Attached(id, AttachedAction::Lost(attempt)) => gone.push((id, attempt)),
            _ => {}
        }
    }
    (last.unwrap_or_else(|| unreachable!("a report each period")), gone)
}

/// The leader's list in answer to `report`, without any attempt.
fn list(number: u64, report: u64) -> ToNode {
    ToNode::Expected(ExpectedAttempts { number, report, expected: vec![], roster: vec![] })
}

fn results(worker: &mut Worker) -> Vec<AttemptRef> {
    let outputs = worker.drain().into_iter();
    let results = outputs.filter_map(|output| match output {
        Action::Send(ToMaster::Result { attempt, .. }) => Some(attempt),
        _ => None,
    });
    results.collect()
}

fn good() -> Outcome {
    recodex::outcome("OK", "").unwrap_or_else(|| unreachable!("a known status"))
}

#[test]
fn workers_of_the_same_headers_are_one_pool_and_the_first_that_registered_gets_the_job() {
    let mut worker = worker();
    let able = headers(&[("env", "c"), ("env", "go"), ("threads", "8")]);
    assert!(worker.attach_recodex_worker(ONE, &able, ClaimedJob::Nothing, false));
    assert!(worker.attach_recodex_worker(TWO, &headers(&[("env", "c")]), ClaimedJob::Nothing, false));
    assert!(worker.attach_recodex_worker(
        WorkerId::Recodex(3),
        &headers(&[("env", "c")]),
        ClaimedJob::Nothing,
        false
    ));
    let offered: Vec<u32> = worker.offer().pools.values().map(|pool| pool.workers).collect();
    assert_eq!(offered, [1, 2]);
    worker.drain();
    assert_eq!(give(&mut worker, &dispatch(1, &[("env", "c")])), [ONE]);
    assert_eq!(give(&mut worker, &dispatch(2, &[("env", "c")])), [TWO]);
    assert_eq!(give(&mut worker, &dispatch(3, &[("env", "c")])), [WorkerId::Recodex(3)]);
    // The next evaluation waits for the first free worker. One that no worker here accepts goes back.
    assert_eq!(give(&mut worker, &dispatch(4, &[("env", "c")])), []);
    assert_eq!(give(&mut worker, &dispatch(5, &[("env", "rust")])), []);
    let (reported, _) = report(&mut worker);
    assert_eq!((reported.waiting.len(), reported.pools.len()), (1, 3));
    assert_eq!(reported.returned, [(dispatch(5, &[]).attempt, LossCause::NotStarted)]);
    worker.on_recodex_result(TWO, good());
    assert_eq!(handed(&mut worker), [TWO]);
}

#[test]
fn a_silent_worker_is_lost_with_its_job_and_one_that_pings_is_not() {
    let mut worker = worker();
    worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Nothing, false);
    worker.attach_recodex_worker(TWO, &headers(&[("env", "go")]), ClaimedJob::Nothing, false);
    let given = dispatch(1, &[("env", "c")]);
    give(&mut worker, &given);
    let mut lost = Vec::new();
    for _ in 0..TIMEOUT_MS / REPORT_MS {
        worker.on_worker_seen(TWO);
        let (reported, gone) = report(&mut worker);
        lost.extend(gone);
        assert_eq!(reported.returned.is_empty(), lost.is_empty());
    }
    // A worker that registers and then sends nothing is lost like any other.
    assert_eq!(lost, [(ONE, Some(given.attempt))]);
    let (reported, _) = report(&mut worker);
    assert_eq!(
        (reported.returned, reported.held, reported.offer.pools.len()),
        (vec![(given.attempt, LossCause::WorkerGone)], vec![], 1)
    );
    // A late answer of that worker is a result of its former attempt.
    worker.on_late_result(given.attempt, good(), false);
    assert_eq!(results(&mut worker), [given.attempt]);
    assert_eq!(report(&mut worker).0.unsettled, [given.attempt]);
}

#[test]
fn a_worker_that_reconnects_keeps_its_attempt_and_the_one_it_was_is_no_more() {
    let mut worker = worker();
    let able = headers(&[("env", "c")]);
    worker.attach_recodex_worker(ONE, &able, ClaimedJob::Nothing, false);
    let given = dispatch(1, &[("env", "c")]);
    assert_eq!(give(&mut worker, &given), [ONE]);
    worker.on_worker_left(ONE);
    assert_eq!(worker.held().collect::<Vec<_>>(), [given.attempt], "it may come back");
    worker.attach_recodex_worker(TWO, &able, ClaimedJob::Attempt(given.attempt), false);
    assert_eq!(worker.offer().pools.values().map(|pool| pool.workers).sum::<u32>(), 1);
    worker.drain();
    // The leader repeats the dispatch because it may have been lost. The attempt is already here.
    assert_eq!(give(&mut worker, &given), []);
    for _ in 0..2 * TIMEOUT_MS / REPORT_MS {
        worker.on_worker_seen(TWO);
        let (reported, gone) = report(&mut worker);
        assert_eq!((gone, reported.returned, reported.held), (vec![], vec![], vec![given.attempt]));
    }
    worker.on_recodex_result(ONE, good());
    assert_eq!(results(&mut worker), [], "the old one has nothing");
    worker.on_recodex_result(TWO, good());
    assert_eq!(results(&mut worker), [given.attempt]);
    assert_eq!(give(&mut worker, &dispatch(2, &[("env", "c")])), [TWO]);
}

#[test]
fn a_free_worker_whose_connection_is_gone_gets_nothing() {
    let mut worker = worker();
    worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Nothing, false);
    worker.on_worker_left(ONE);
    assert!(worker.offer().pools.is_empty());
    worker.drain();
    assert_eq!(give(&mut worker, &dispatch(1, &[("env", "c")])), []);
    assert_eq!(report(&mut worker).0.returned.len(), 1);
}

#[test]
fn who_registers_again_with_other_headers_can_do_both_and_keeps_what_it_has() {
    let mut worker = worker();
    worker.attach_recodex_worker(
        ONE,
        &headers(&[("env", "c"), ("threads", "8")]),
        ClaimedJob::Nothing,
        false,
    );
    let given = dispatch(1, &[("env", "c")]);
    give(&mut worker, &given);
    worker.attach_recodex_worker(ONE, &headers(&[("env", "go")]), ClaimedJob::Nothing, false);
    assert_eq!(worker.held().collect::<Vec<_>>(), [given.attempt]);
    let pools: Vec<_> = worker.offer().pools.values().cloned().collect();
    let both = headers(&[("env", "c"), ("env", "go"), ("threads", "8")]);
    assert_eq!(pools, [recodex::HeaderPool { workers: 1, headers: both }]);
    worker.drain();
    worker.on_recodex_result(ONE, good());
    assert_eq!(give(&mut worker, &dispatch(2, &[("env", "go")])), [ONE]);
}

#[test]
fn what_a_worker_brings_that_came_from_elsewhere_waits_until_the_ledger_knows() {
    let mut worker = worker();
    let attempt = dispatch(1, &[]).attempt;
    assert!(worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Attempt(attempt), true));
    assert_eq!(report(&mut worker).0.held, [attempt]);
    worker.on_recodex_result(ONE, good());
    assert_eq!(results(&mut worker), []);
    // Neither a new leader nor elapsed time releases the result.
    worker.on_session(true);
    worker.tick(10 * REPORT_MS);
    assert_eq!(results(&mut worker), []);
    worker.on_adopted(attempt);
    assert_eq!(results(&mut worker), [attempt]);
}

#[test]
fn who_is_at_work_at_something_unknown_gets_nothing_until_it_is_done() {
    let mut worker = worker();
    worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Unknown, false);
    assert_eq!(worker.offer().pools.len(), 1);
    worker.drain();
    assert_eq!(give(&mut worker, &dispatch(1, &[("env", "c")])), []);
    worker.on_recodex_result(ONE, good());
    assert_eq!(handed(&mut worker), [ONE]);
}

/// A job's attempt waits for the worker that is already working on this job. When the worker is done, it must not get
/// that attempt.
#[test]
fn what_waits_is_not_begun_after_a_worker_brought_it() {
    let mut worker = worker();
    worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Unknown, false);
    worker.drain();
    let waits = dispatch(1, &[("env", "c")]);
    assert_eq!(give(&mut worker, &waits), []);
    assert_eq!(worker.disconnected_holder(waits.attempt.job), Some(waits.attempt));
    worker.on_late_result(waits.attempt, good(), false);
    worker.on_recodex_result(ONE, good());
    assert_eq!(handed(&mut worker), []);
}

#[test]
fn with_a_queue_for_each_they_get_jobs_in_turn_which_stay_with_them_until_they_are_lost() {
    let mut worker = worker().with_recodex_workers(TIMEOUT_MS, true);
    for id in [ONE, TWO] {
        worker.attach_recodex_worker(id, &headers(&[("env", "c")]), ClaimedJob::Nothing, false);
    }
    worker.drain();
    let jobs: Vec<Dispatch> = (1..=5).map(|job| dispatch(job, &[("env", "c")])).collect();
    let given: Vec<WorkerId> = jobs.iter().flat_map(|job| give(&mut worker, job)).collect();
    assert_eq!(given, [ONE, TWO]);
    // The fourth job is in the second worker's queue, so that worker gets it although the third is older.
    worker.on_recodex_result(TWO, good());
    assert_eq!(handed(&mut worker), [TWO]);
    worker.on_recodex_result(TWO, good());
    assert_eq!(handed(&mut worker), [], "the third and the fifth are the other's");
    // Once the other worker is lost, any worker can get these jobs.
    let mut all = Vec::new();
    for _ in 0..TIMEOUT_MS / REPORT_MS {
        worker.on_worker_seen(TWO);
        worker.tick(REPORT_MS);
        all.extend(handed(&mut worker));
    }
    assert_eq!(all, [TWO]);
    worker.on_recodex_result(TWO, good());
    assert_eq!(handed(&mut worker), [TWO]);
}

/// The leader assigned the job again after a restart of the node, before it learned that a worker still had the job.
#[test]
fn the_next_attempt_of_a_job_is_not_begun_once_a_worker_brought_a_success_of_it() {
    let mut worker = worker();
    let first = dispatch(1, &[("env", "c")]);
    worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Attempt(first.attempt), false);
    worker.drain();
    let second = |job| {
        let given = dispatch(job, &[("env", "c")]);
        Dispatch { attempt: AttemptRef { attempt: 2, ..given.attempt }, ..given }
    };
    assert_eq!(give(&mut worker, &second(1)), []);
    assert_eq!(give(&mut worker, &second(2)), []);
    worker.on_recodex_result(ONE, good());
    assert_eq!(handed(&mut worker), [ONE], "the other job");
    assert_eq!(report(&mut worker).0.held, [second(2).attempt]);
}

/// Regression test from a simulated history: an attempt was adopted after its worker had left, and another worker started it.
#[test]
fn what_is_adopted_too_late_goes_back() {
    let mut worker = worker();
    let given = dispatch(1, &[("env", "c")]);
    worker.attach_recodex_worker(ONE, &headers(&[("env", "c")]), ClaimedJob::Attempt(given.attempt), true);
    worker.tick(TIMEOUT_MS);
    worker.drain();
    let back = [(given.attempt, LossCause::WorkerGone)];
    // The list of a leader that does not know yet about this attempt does not confirm its return.
    let reported = report(&mut worker).0;
    assert_eq!(reported.returned, back);
    worker.on_message(list(1, reported.number));
    assert_eq!(report(&mut worker).0.returned, back);
    worker.on_adopted(given.attempt);
    let reported = report(&mut worker).0;
    worker.on_message(list(2, reported.number - 2));
    assert_eq!(report(&mut worker).0.returned, back, "that list was made before it was known");
    worker.attach_recodex_worker(TWO, &headers(&[("env", "c")]), ClaimedJob::Nothing, false);
    assert_eq!(give(&mut worker, &given), []);
    worker.on_message(list(3, reported.number));
    assert_eq!(report(&mut worker).0.returned, []);
}
