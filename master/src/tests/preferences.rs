//! When a job does not go to the least loaded node: packing, the time that a node has left, and large inputs. Nodes have four cores.

use alloc::vec::Vec;

use protocol::limits::REPORT_MS;
use protocol::placement_hints::{LARGE_FILE_BYTES, LEVEL, Lifetime, PlacementHints};
use protocol::{
    ClusterChange, Command, CommandBatch, FileKind, FileSum, JobId, JobSpec, Load, LossCause, NodeId,
    Request, StoredFile,
};

use super::explaining::text;
use super::reservations::{MINUTE_MS, cluster, cluster_at, cores, limited, on};
use super::scene::*;
use crate::RunsJobs;
use crate::limits::{PACKING_MS, RESERVE_AFTER_MS};

const SCENE: FileSum = FileSum([7; 32]);

impl Scene {
    fn node_of(&self, job: JobId) -> Option<NodeId> {
        self.holder(job).map(|(node, _)| node)
    }

    fn reason(&self, job: JobId) -> &'static str {
        self.ledger.job(job).unwrap().current().unwrap().details.placement.unwrap().name()
    }

    /// Submits a job, returns its node and the reason, and ends it.
    fn try_out(&mut self, spec: JobSpec) -> (NodeId, &'static str) {
        let job = self.submit(spec);
        let choice = (self.node_of(job).expect("it runs"), self.reason(job));
        self.end(job);
        // Quick jobs would be prefetched.
        self.advance(5_000);
        choice
    }

    fn set_load(&mut self, node: NodeId, change: impl FnOnce(&mut Load)) {
        let load = &mut self.workers.get_mut(&node).unwrap().load;
        *load = Worker::new(0).load;
        change(load);
        self.advance(REPORT_MS);
    }

    fn set_hints(&mut self, node: NodeId, lifetime: Lifetime, files: &[FileSum]) {
        PlacementHints { lifetime, files: files.to_vec() }
            .add_to(&mut self.workers.get_mut(&node).unwrap().offer);
        self.advance(REPORT_MS);
    }

    /// Adds an ephemeral node with eight slots.
    fn add_ephemeral(&mut self, node: NodeId, lifetime: Lifetime) {
        let commands = [Command::Configure(ClusterChange::Ephemeral(member(node, 1)))].into();
        self.apply(&CommandBatch { clock_ms: self.ledger.clock_ms(), wall_ms: WALL_MS, term: 5, commands });
        let mut worker = Worker::new(8);
        worker.level = LEVEL;
        self.workers.insert(node, worker);
        self.set_hints(node, lifetime, &[]);
    }

    /// The node gives back its attempts, as at the end of its time.
    fn shut_down(&mut self, node: NodeId) {
        let worker = self.workers.get_mut(&node).unwrap();
        worker.offer.draining = true;
        worker.returned = core::mem::take(&mut worker.held)
            .into_iter()
            .map(|attempt| (attempt, LossCause::Abandoned))
            .collect();
        self.advance(REPORT_MS);
    }
}

fn minutes(minutes: u64) -> Lifetime {
    Lifetime::Left(minutes * MINUTE_MS)
}

/// Anna has one core reserved and Bert two. A large job has reserved Anna, and was cancelled.
fn after_pressure(level: u16) -> Scene {
    let mut scene = cluster_at(2, level);
    scene.submit(on(ANNA, cores(1)));
    scene.submit(on(BERT, cores(2)));
    scene.set_load(BERT, |load| load.cpu_used_milli = 2_000);
    assert_eq!(scene.try_out(cores(1)), (ANNA, "least-loaded"), "without a large job");
    let large = scene.submit_and_wait(cores(4));
    scene.try_out(cores(1));
    assert_eq!(scene.reserved(), [Some(large), None]);
    scene.call(ANNA, Request::Cancel { job: large });
    scene
}

#[test]
fn after_a_large_job_has_waited_jobs_with_cores_fill_up_nodes_for_an_hour() {
    let mut scene = after_pressure(LEVEL);
    let job = scene.submit(cores(1));
    assert_eq!((scene.node_of(job), scene.reason(job)), (Some(BERT), "fullest"));
    assert!(text(&scene, job).contains("it was the fullest of 2 with room"), "{}", text(&scene, job));
    scene.end(job);
    assert_eq!(scene.try_out(spec("sleep")), (ANNA, "least-loaded"), "it reserves nothing");
    scene.advance(PACKING_MS);
    assert_eq!(scene.try_out(cores(1)), (ANNA, "least-loaded"));
}

#[test]
fn nodes_are_not_packed_while_an_older_program_could_not_read_the_reason() {
    assert_eq!(after_pressure(LEVEL - 1).try_out(cores(1)), (ANNA, "least-loaded"));
}

#[test]
fn an_overloaded_node_is_not_filled_up() {
    let mut scene = after_pressure(LEVEL);
    let overloads: [fn(&mut Load); 4] = [
        |load| load.cpu_used_milli = 3_900,
        |load| load.memory_used_bytes = load.memory_total_bytes,
        |load| load.cpu_pressure_permille = 600,
        |load| load.memory_pressure_permille = 200,
    ];
    for overload in overloads {
        scene.set_load(BERT, overload);
        assert_eq!(scene.try_out(cores(1)).0, ANNA, "{:?}", scene.workers[&BERT].load);
    }
}

#[test]
fn a_third_of_the_nodes_is_reserved_for_equal_jobs_in_their_order() {
    let mut scene = cluster(6);
    for node in 1..=6 {
        scene.submit(on(NodeId(node), cores(1)));
    }
    let large: Vec<JobId> = (0..4).map(|_| scene.submit(cores(4))).collect();
    scene.advance(RESERVE_AFTER_MS);
    let small = scene.submit(cores(1));
    assert_eq!(scene.reserved().into_iter().flatten().collect::<Vec<_>>(), large[..2]);
    assert!(scene.node_of(small) > Some(BERT));
}

#[test]
fn a_job_waits_for_a_node_that_outlasts_its_timeout_and_others_pass_it() {
    let mut scene = cluster(1);
    scene.add_ephemeral(BERT, minutes(5));
    let full: Vec<JobId> = (0..8).map(|_| scene.submit(on(ANNA, spec("sleep")))).collect();
    let long = scene.submit(limited(0, 60));
    assert_eq!(scene.node_of(long), None);
    let why = "waits: only anna could run it, and there 8 of 8 slots are in use; it avoids bert (has 5m left), because its timeout is longer";
    assert_eq!(text(&scene, long), why);
    for fitting in [limited(0, 4), cores(0)] {
        let job = scene.submit(fitting);
        assert_eq!(scene.node_of(job), Some(BERT));
    }
    scene.end(full[0]);
    assert_eq!(scene.node_of(long), Some(ANNA));
    let next = scene.submit(limited(0, 60));
    scene.add_ephemeral(CARL, Lifetime::Lasting);
    assert_eq!(scene.node_of(next), None, "it has not said yet how long it stays");
    scene.set_hints(CARL, minutes(90), &[]);
    assert_eq!(scene.node_of(next), Some(CARL));
}

#[test]
fn a_job_that_a_node_outlasts_passes_one_with_a_slightly_longer_timeout() {
    let mut scene = cluster(1);
    scene.add_ephemeral(BERT, minutes(55));
    for _ in 0..8 {
        scene.submit(on(ANNA, spec("sleep")));
    }
    let jobs = [60, 56, 40, 60].map(|minutes| scene.submit(limited(0, minutes)));
    assert_eq!(jobs.map(|job| scene.node_of(job)), [None, None, Some(BERT), None]);
}

#[test]
fn without_a_lasting_node_a_long_job_gets_the_one_with_most_time_left() {
    let mut scene = cluster(1);
    scene.add_ephemeral(BERT, minutes(5));
    scene.add_ephemeral(CARL, minutes(30));
    scene.set_load(CARL, |load| load.cpu_used_milli = 2_000);
    scene.submit(on(ANNA, cores(4)));
    let long = scene.submit(limited(1, 60));
    assert_eq!(scene.node_of(long), None);
    scene.workers.get_mut(&ANNA).unwrap().offer.draining = true;
    scene.advance(REPORT_MS);
    assert_eq!((scene.node_of(long), scene.reason(long)), (Some(CARL), "most-time"));
    let risk = "it may be stopped and run again, because carl has 30m left and its timeout is longer";
    assert!(text(&scene, long).ends_with(risk), "{}", text(&scene, long));
}

#[test]
fn the_leader_runs_a_job_that_would_outlast_all_others_unless_it_never_runs_any() {
    for (runs_jobs, node) in [(RunsJobs::Auto, ANNA), (RunsJobs::Never, BERT)] {
        let mut scene = cluster(1);
        scene.add_ephemeral(BERT, minutes(5));
        (scene.settings.me, scene.settings.runs_jobs) = (ANNA, runs_jobs);
        scene.promote();
        scene.advance(2 * REPORT_MS);
        assert_eq!(scene.try_out(limited(1, 60)).0, node, "{runs_jobs:?}");
    }
}

#[test]
fn a_job_that_the_end_of_a_node_has_stopped_waits_for_an_ordinary_one_also_under_the_next_leader() {
    let mut scene = cluster(1);
    let blocker = scene.submit(cores(4));
    scene.add_ephemeral(BERT, Lifetime::Unknown);
    let job = scene.submit(cores(1));
    assert_eq!(scene.node_of(job), Some(BERT));
    scene.add_ephemeral(CARL, Lifetime::Unknown);
    scene.shut_down(BERT);
    scene.promote();
    scene.report(CARL);
    scene.advance(2 * REPORT_MS);
    assert_eq!(scene.node_of(job), None);
    assert!(
        text(&scene, job).ends_with("because the end of a node has stopped it before"),
        "{}",
        text(&scene, job)
    );
    let new = scene.submit(cores(1));
    assert_eq!(scene.node_of(new), Some(CARL), "it is not held up by the stopped one");
    scene.end(blocker);
    assert_eq!(scene.node_of(job), Some(ANNA));
}

fn reading(bytes: u64) -> JobSpec {
    let mut spec = spec("sleep");
    spec.extensions.stored_files.push(StoredFile {
        name: "scene".into(),
        kind: FileKind::Plain,
        sum: SCENE,
        bytes,
    });
    spec
}

#[test]
fn a_job_goes_to_a_node_that_has_its_large_input_unless_that_is_much_busier() {
    let mut scene = cluster(2);
    scene.set_hints(BERT, Lifetime::Lasting, &[SCENE]);
    scene.set_load(BERT, |load| load.cpu_used_milli = 2_000);
    assert_eq!(scene.try_out(reading(LARGE_FILE_BYTES)), (BERT, "has-inputs"), "it runs nothing");
    assert_eq!(scene.try_out(reading(LARGE_FILE_BYTES - 1)), (ANNA, "least-loaded"));
    scene.set_load(BERT, |load| load.cpu_used_milli = 4_000);
    assert_eq!(scene.try_out(reading(LARGE_FILE_BYTES)).0, ANNA, "it is overloaded");
    scene.submit(on(BERT, spec("echo")));
    for (used_milli, node) in [(400, BERT), (2_000, ANNA)] {
        scene.set_load(BERT, |load| load.cpu_used_milli = used_milli);
        assert_eq!(scene.try_out(reading(LARGE_FILE_BYTES)).0, node, "{used_milli}");
    }
    assert!(scene.master.roster(&scene.ledger).iter().all(|node| !node.offer.has_file(SCENE)));
}
