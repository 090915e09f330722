//! Retries avoid the nodes on which they have failed, and a node that keeps failing a batch is paused for it.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::chunk_rounds::{ItemCounts, RoundEnd};
use protocol::limits::REPORT_MS;
use protocol::{
    AttemptRef, Batch, BatchCounts, BatchRound, JobId, JobSpec, JobState, NodeId, Request, RoundStart,
};

use super::chunk_rounds::chunk;
use super::explaining::{text, with_cluster};
use super::reservations::{cluster_at, on};
use super::scene::*;
use crate::limits::{BATCH_PAUSE_MOST_MS, BATCH_PAUSE_MS, OUTLAST_MARGIN_MS, RETRY_WAIT_MS};

const BATCH: JobId = JobId(1_000);
const OTHER_BATCH: JobId = JobId(2_000);
const STEP_MS: u64 = 500;

/// Nodes with two slots.
fn cluster(nodes: usize, level: u16) -> Scene {
    let mut scene = cluster_at(nodes, level);
    scene.workers.values_mut().for_each(|worker| worker.offer.slots = 2);
    scene.advance(REPORT_MS);
    scene
}

fn attempts(max_attempts: u32) -> JobSpec {
    JobSpec { max_attempts, ..spec("sh") }
}

impl Scene {
    /// Job `k` gets the id `batch + 1 + k`.
    fn submit_batch(&mut self, batch: JobId, jobs: usize, mut spec: JobSpec) {
        spec.extensions.batch = Some(batch);
        let specs = alloc::vec![Arc::new(spec); jobs];
        let jobs = Batch { first: JobId(batch.0 + 1), specs, key: None, fingerprint: [0; 32] };
        let start = RoundStart::First { name: "work".into(), webhooks: Vec::new() };
        self.call(ANNA, Request::SubmitBatch(BatchRound { batch, start, has_final: false, jobs }));
    }

    fn held_by(&self, node: NodeId) -> Vec<AttemptRef> {
        self.workers[&node].held.iter().copied().collect()
    }

    /// Fails what the node holds, until it gets nothing more. Returns the number of attempts.
    fn fail_all(&mut self, node: NodeId) -> usize {
        let mut count = 0;
        while let Some(attempt) = self.held_by(node).first() {
            self.finish(node, *attempt, failure());
            count += 1;
        }
        count
    }

    /// Runs the batch to its end. Attempts fail at once on the `broken` nodes; elsewhere they end with `outcome` after `run_ms`.
    fn run(
        &mut self,
        broken: &[NodeId],
        run_ms: u64,
        outcome: &Arc<protocol::Outcome>,
    ) -> (BatchCounts, u64) {
        let (mut started, mut now_ms) = (BTreeMap::new(), 0);
        loop {
            while broken.iter().map(|node| self.fail_all(*node)).sum::<usize>() > 0 {}
            for node in self.workers.keys().copied().collect::<Vec<_>>() {
                for attempt in self.held_by(node) {
                    if now_ms >= *started.entry(attempt).or_insert(now_ms) + run_ms {
                        self.finish(node, attempt, Arc::clone(outcome));
                    }
                }
            }
            let record = self.ledger.batch(BATCH).unwrap();
            if record.end().is_some() {
                return (record.counts, now_ms);
            }
            assert!(now_ms < 200_000, "{:?}", record.counts);
            self.advance(STEP_MS);
            now_ms += STEP_MS;
        }
    }

    fn drain_and_undrain(&mut self, node: NodeId) {
        for draining in [true, false] {
            self.call(ANNA, Request::Drain { node, draining });
        }
        self.advance(1_000);
    }

    /// Lets time pass with few reports, which is quick.
    fn skip(&mut self, ms: u64) {
        self.master.now_ms += ms;
        self.master.reset_silence();
        self.advance(1_000);
    }
}

/// Bert has failed four jobs of a batch, and anna runs two.
fn paused(jobs: usize, max_attempts: u32) -> Scene {
    let mut scene = cluster(2, protocol::LEVEL);
    scene.submit_batch(BATCH, jobs, attempts(max_attempts));
    assert_eq!((scene.fail_all(BERT), scene.held()), (4, [2, 0].into()));
    scene
}

#[test]
fn a_broken_node_costs_no_job_with_retries_and_few_without() {
    for (level, max_attempts, failed) in [(protocol::LEVEL, 3, 0), (protocol::LEVEL, 1, 5), (4, 1, 44)] {
        let mut scene = cluster(3, level);
        scene.submit_batch(BATCH, 48, attempts(max_attempts));
        let (counts, _) = scene.run(&[CARL], 2_000, &success("done"));
        assert_eq!((counts.failed, counts.succeeded), (failed, 48 - failed), "{level}, {max_attempts}");
    }
}

#[test]
fn a_batch_that_fails_everywhere_ends_as_soon_as_without_pauses() {
    for (broken, run_ms, max_attempts) in [(&[ANNA, BERT, CARL][..], 0, 3), (&[], 1_000, 1), (&[], 1_000, 3)]
    {
        let [before_ms, now_ms] = [4, protocol::LEVEL].map(|level| {
            let mut scene = cluster(3, level);
            scene.submit_batch(BATCH, 18, JobSpec { retry_base_ms: 0, ..attempts(max_attempts) });
            scene.run(broken, run_ms, &failure()).1
        });
        assert!(
            now_ms <= before_ms,
            "{now_ms} ms, not {before_ms}, with {max_attempts} attempts of {run_ms} ms"
        );
    }
}

#[test]
fn a_pause_holds_up_no_other_job_and_is_explained() {
    let mut scene = paused(700, 1);
    scene.submit_batch(OTHER_BATCH, 1, attempts(1));
    let single = scene.submit(attempts(1));
    assert_eq!(scene.held_by(BERT).iter().map(|held| held.job).collect::<Vec<_>>(), [single, JobId(2_001)]);
    scene.end(single);
    let why = "waits: only anna could run it, and there 2 of 2 slots are in use; its batch is paused on bert, where its jobs keep failing; \
               the inputs or the node may be at fault; a pause ends when a job succeeds there, \
               and `understudy drain bert && understudy undrain bert` tries the next one now";
    assert_eq!(text(&scene, JobId(1_700)), why);
    scene.call(ANNA, Request::Cancel { job: JobId(1_007) });
    scene.end(scene.held_by(ANNA)[0].job);
    assert_eq!(scene.state(JobId(1_008)), JobState::Running, "the order is kept");
    assert!(scene.master.queue.contains(&scene.ledger, JobId(1_009)));
    scene.call(ANNA, Request::CancelBatch { batch: BATCH });
    assert!(!scene.master.queue.contains(&scene.ledger, JobId(1_009)));
}

#[test]
fn a_paused_node_does_not_take_the_next_batch_while_the_others_are_busy() {
    let mut scene = paused(20, 1);
    scene.submit_batch(OTHER_BATCH, 20, attempts(1));
    assert_eq!(scene.fail_all(BERT), 4);

    let mut scene = cluster(2, protocol::LEVEL);
    scene.submit_batch(BATCH, 2, on(ANNA, attempts(1)));
    scene.submit_batch(OTHER_BATCH, 20, attempts(1));
    assert_eq!(scene.fail_all(BERT), 20, "nothing speaks against the node");
}

#[test]
fn after_its_pause_a_node_is_tried_with_one_job_and_a_success_ends_the_pause() {
    let mut scene = paused(20, 1);
    scene.skip(BATCH_PAUSE_MS);
    assert_eq!((scene.held(), scene.fail_all(BERT)), ([2, 1].into(), 1));
    scene.skip(3 * BATCH_PAUSE_MS);
    assert_eq!(scene.held(), [2, 0], "the second pause is longer");
    scene.skip(BATCH_PAUSE_MS);
    scene.end(scene.held_by(BERT)[0].job);
    assert_eq!(scene.held(), [2, 2]);
}

#[test]
fn a_trial_that_outlasts_the_failures_ends_the_pause_and_a_drain_makes_it_due() {
    let mut scene = paused(20, 1);
    scene.drain_and_undrain(BERT);
    assert_eq!(scene.held(), [2, 1]);
    scene.advance(OUTLAST_MARGIN_MS + 1_000);
    assert_eq!(scene.held(), [2, 2]);
}

#[test]
fn bad_inputs_beside_a_long_job_pause_two_nodes_until_a_trial_after_a_drain_succeeds() {
    let mut scene = cluster(3, protocol::LEVEL);
    scene.submit_batch(BATCH, 30, attempts(1));
    scene.fail_all(BERT);
    scene.fail_all(CARL);
    assert_eq!(scene.held(), [2, 0, 0]);
    scene.drain_and_undrain(BERT);
    assert_eq!(scene.fail_all(BERT), 1, "one more bad input renews the pause");
    scene.drain_and_undrain(BERT);
    scene.end(scene.held_by(BERT)[0].job);
    assert_eq!(scene.held(), [2, 2, 0]);
}

#[test]
fn a_trial_takes_the_last_attempt_of_a_job_that_failed_there_only_in_the_end() {
    for is_repaired in [false, true] {
        let mut scene = paused(6, 2);
        scene.skip(2_000);
        scene.skip(RETRY_WAIT_MS);
        assert_eq!(scene.held(), [2, 0]);
        if is_repaired {
            scene.drain_and_undrain(BERT);
        } else {
            scene.skip(BATCH_PAUSE_MOST_MS);
        }
        assert_eq!(scene.held(), [2, 1]);
    }
}

#[test]
fn a_job_that_fails_on_several_nodes_waits_only_once_for_a_busy_one() {
    let mut scene = cluster(3, protocol::LEVEL);
    for _ in 0..2 {
        scene.submit(on(ANNA, attempts(1)));
    }
    let job = scene.submit(JobSpec { retry_base_ms: 0, ..attempts(6) });
    let mut waits = 0;
    while scene.state(job) != JobState::Failed {
        scene.advance(REPORT_MS);
        if scene.state(job) == JobState::Queued {
            waits += 1;
            scene.skip(RETRY_WAIT_MS);
        }
        let (node, attempt) = scene.holder(job).unwrap();
        scene.finish(node, attempt, failure());
    }
    assert_eq!(waits, 1);
}

#[test]
fn a_paused_node_gets_the_jobs_that_no_other_one_could_run() {
    let mut scene = paused(20, 1);
    scene.call(ANNA, Request::Drain { node: ANNA, draining: true });
    assert_eq!(scene.held(), [2, 2]);
}

#[test]
fn a_retry_waits_a_while_for_another_node_and_others_pass_it() {
    for by_hand in [false, true] {
        let mut scene = cluster(2, protocol::LEVEL);
        let full = [0, 1].map(|_| scene.submit(on(ANNA, attempts(1))));
        let mut spec = attempts(2);
        spec.extensions.failed_on.extend(by_hand.then_some(BERT));
        let retries = [0, 1].map(|_| scene.submit(spec.clone()));
        assert_eq!(scene.fail_all(BERT), if by_hand { 0 } else { 2 });
        scene.advance(2_000);
        let why = "waits: only anna could run it, and there 2 of 2 slots are in use; for up to 30 s it avoids bert, where it has failed";
        assert_eq!(text(&scene, retries[0]), why);
        let later = scene.submit(attempts(2));
        assert_eq!(scene.holder(later).map(|(node, _)| node), Some(BERT));
        scene.end(full[0]);
        assert_eq!(scene.holder(retries[0]).map(|(node, _)| node), Some(ANNA));
        scene.skip(RETRY_WAIT_MS - 6_000);
        assert_eq!(scene.state(retries[1]), JobState::Queued);
        scene.advance(5_000);
        assert_eq!(scene.holder(retries[1]).map(|(node, _)| node), Some(BERT));
    }
}

#[test]
fn a_retry_does_not_wait_without_another_node_that_could_run_it() {
    let mut scene = cluster(2, protocol::LEVEL);
    let job = scene.submit(on(BERT, JobSpec { retry_base_ms: 0, ..attempts(3) }));
    scene.fail_all(BERT);
    scene.advance(REPORT_MS);
    assert_eq!(scene.state(job), JobState::Running);
}

#[test]
fn a_node_whose_run_is_not_the_admitted_one_is_not_said_to_be_free() {
    let mut scene = cluster(1, protocol::LEVEL);
    let admitted = protocol::Command::Configure(protocol::ClusterChange::Member(member(ANNA, 2)));
    let clock_ms = scene.ledger.clock_ms();
    scene.apply(&protocol::CommandBatch { clock_ms, wall_ms: WALL_MS, term: 5, commands: [admitted].into() });
    let job = scene.submit(attempts(1));
    assert!(text(&scene, job).contains("has admitted another start of this node"), "{}", text(&scene, job));
}

#[test]
fn a_hung_share_holds_up_only_the_jobs_that_use_it_and_is_named() {
    let mut scene = cluster(1, protocol::LEVEL);
    let mut uses_share = attempts(1);
    uses_share.env.insert("PATH".into(), "/share/bin".into());
    uses_share.if_unsatisfiable = protocol::IfUnsatisfiable::Fail;
    let running = scene.submit(uses_share.clone());
    let headers = &mut scene.workers.get_mut(&ANNA).unwrap().offer.headers;
    headers.insert(protocol::hung_folders::HEADER.into(), ["/share".into()].into());
    scene.advance(REPORT_MS);
    let warning = with_cluster(&scene, None, |cluster| crate::placement_warning(&uses_share, cluster));
    assert_eq!(warning.unwrap().text, "this job waits, because /share/bin does not answer on anna");
    let jobs = [uses_share, attempts(1)].map(|spec| scene.submit(spec));
    assert_eq!(jobs.map(|job| scene.state(job)), [JobState::Queued, JobState::Running]);
    for job in [running, jobs[0]] {
        assert!(text(&scene, job).ends_with("; /share/bin does not answer on anna"), "{}", text(&scene, job));
    }
    scene.end(jobs[1]);
    scene.workers.get_mut(&ANNA).unwrap().offer.headers.remove(protocol::hung_folders::HEADER);
    scene.advance(REPORT_MS);
    assert_eq!(scene.state(jobs[0]), JobState::Running);
}

#[test]
fn the_items_of_a_chunk_count_like_jobs() {
    for (succeeded, failed_in_a_row, is_paused) in
        [(0, 2, false), (0, 3, true), (90, 9, false), (1, 10, true)]
    {
        let mut scene = cluster(2, protocol::LEVEL);
        scene.submit_batch(BATCH, 20, chunk());
        scene.finish(ANNA, scene.held_by(ANNA)[0], success("all"));
        let round =
            Some(RoundEnd { counts: ItemCounts { succeeded, failed_in_a_row }, retry_pause_ms: None });
        let outcome = protocol::Outcome { round, ..protocol::Outcome::clone(&failure()) };
        scene.finish(BERT, scene.held_by(BERT)[0], Arc::new(outcome));
        assert_eq!(scene.held_by(BERT).len() == 1, is_paused, "{succeeded}, then {failed_in_a_row}");
    }
}
