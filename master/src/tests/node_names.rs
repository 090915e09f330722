//! Jobs that ask for nodes by name.

use super::explaining::text;
use super::scene::*;
use alloc::string::ToString;
use protocol::limits::REPORT_MS;
use protocol::node_names::LEVEL;
use protocol::{ClusterChange, Command, CommandBatch, JobId, JobSpec, NodeId};

/// Three nodes with two slots. bert has a header of the user's that looks like the name of anna.
fn named_nodes() -> Scene {
    let mut scene = Scene::with_slots(&[2, 2, 2]);
    for (id, name) in [(ANNA, "anna"), (BERT, "bert"), (CARL, "carl")] {
        let worker = scene.workers.get_mut(&id).unwrap();
        worker.level = LEVEL;
        worker.offer.set_name(name.into());
    }
    let level = Command::Configure(ClusterChange::Level(LEVEL));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    scene.workers.get_mut(&BERT).unwrap().offer.headers.insert("node".into(), ["anna".to_string()].into());
    scene.advance(REPORT_MS);
    scene
}

fn placed(nodes: &[&str], excluded: &[&str]) -> JobSpec {
    let mut job = spec("echo");
    job.extensions.nodes = nodes.iter().map(ToString::to_string).collect();
    job.extensions.exclude_nodes = excluded.iter().map(ToString::to_string).collect();
    job
}

fn node_of(scene: &Scene, job: JobId) -> Option<NodeId> {
    scene.holder(job).map(|(node, _)| node)
}

#[test]
fn a_job_waits_for_its_node_while_others_are_free_also_under_a_new_leader() {
    let mut scene = named_nodes();
    let jobs = [(); 3].map(|()| scene.submit(placed(&["anna"], &[])));
    assert_eq!(jobs.map(|job| node_of(&scene, job)), [Some(ANNA), Some(ANNA), None]);
    let behind = scene.submit(placed(&["carl"], &[]));
    assert_eq!(node_of(&scene, behind), Some(CARL));
    scene.promote();
    scene.advance(2 * REPORT_MS);
    assert_eq!(node_of(&scene, jobs[2]), None);
    let (node, attempt) = scene.holder(jobs[0]).unwrap();
    scene.finish(node, attempt, success("x"));
    scene.advance(REPORT_MS);
    assert_eq!(node_of(&scene, jobs[2]), Some(ANNA));
}

#[test]
fn an_excluded_node_gets_no_job_and_neither_does_one_without_a_name() {
    let mut scene = named_nodes();
    scene.workers.get_mut(&CARL).unwrap().offer.remove_names();
    scene.advance(REPORT_MS);
    let jobs = [(); 3].map(|()| scene.submit(placed(&[], &["anna"])));
    assert_eq!(jobs.map(|job| node_of(&scene, job)), [Some(BERT), Some(BERT), None]);
}

#[test]
fn a_header_named_node_keeps_its_meaning() {
    let mut scene = named_nodes();
    let requires = [("node".to_string(), "anna".to_string())].into();
    let job = scene.submit(JobSpec { requires, ..spec("echo") });
    assert_eq!(node_of(&scene, job), Some(BERT));
}

#[test]
fn a_job_that_no_node_may_run_says_why() {
    let mut scene = named_nodes();
    for (job, sentence) in [
        (placed(&["dora"], &[]), "no present node is named dora"),
        (placed(&["anna"], &["anna"]), "it excludes every node"),
        (JobSpec { class: "knit".into(), ..placed(&["anna"], &[]) }, "of the nodes that it allows"),
    ] {
        let job = scene.submit(job);
        assert!(text(&scene, job).contains(sentence), "{}", text(&scene, job));
    }
}
