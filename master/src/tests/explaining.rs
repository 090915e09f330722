//! Explanations of where a job stands, one for each situation.

use super::reservations::cluster_at;
use super::scene::*;
use crate::{ClusterView, PlacementReport, Policy, RunsJobs, explain, placement_warning};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use protocol::limits::{LIVENESS_MS, REPORT_MS};
use protocol::why::WhyCode;
use protocol::{
    Advantage, FailureReason, JobExtensions, JobId, JobSpec, Load, NodeId, Offer, Outcome, PlacementReason,
    StartTime,
};

const NAMES: [&str; 5] = ["nobody", "anna", "bert", "carl", "dora"];

/// Calls `inspect` with the cluster as the leader describes it.
pub(super) fn with_cluster<T>(
    scene: &Scene,
    leader: Option<NodeId>,
    inspect: impl FnOnce(&ClusterView<'_>) -> T,
) -> T {
    let roster = scene.master.roster(&scene.ledger);
    let name = |id: NodeId| NAMES[id.0 as usize].to_string();
    inspect(&ClusterView {
        roster: &roster,
        leader,
        runs_jobs: RunsJobs::Auto,
        policy: Policy::Single,
        name: &name,
    })
}

fn explained(scene: &Scene, job: JobId) -> PlacementReport {
    let job = scene.ledger.job(job).unwrap();
    with_cluster(scene, Some(scene.settings.me), |cluster| explain(&job, &scene.ledger, cluster, WALL_MS))
}

pub(super) fn text(scene: &Scene, job: JobId) -> String {
    explained(scene, job).text
}

fn codes(why: &PlacementReport) -> Vec<Vec<&str>> {
    why.nodes.iter().map(|node| node.reasons.iter().map(|reason| reason.code).collect()).collect()
}

fn requiring(pairs: &[(&str, &str)]) -> JobSpec {
    let requires = pairs.iter().map(|(name, wanted)| (name.to_string(), wanted.to_string())).collect();
    JobSpec { requires, ..spec("echo") }
}

fn reserving(name: &str, milli: u64) -> JobSpec {
    let resources = [(name.to_string(), milli)].into();
    JobSpec { extensions: JobExtensions { resources, ..JobExtensions::default() }, ..spec("echo") }
}

#[test]
fn every_choice_and_every_refusal_is_explained() {
    let mut scene = Scene::with_slots(&[1, 1, 1]);
    scene.settings.me = CARL;
    scene.promote();
    scene.workers.get_mut(&BERT).unwrap().offer = Offer { draining: true, ..Offer::default() };
    scene.workers.get_mut(&CARL).unwrap().load.cpu_used_milli = 2_000;
    scene.advance(2 * REPORT_MS);
    let first = scene.submit(spec("echo"));
    let second = scene.submit(spec("echo"));
    let third = scene.submit(spec("quantum"));
    let running = explained(&scene, first);
    assert_eq!(running.chosen, Some(ANNA));
    assert_eq!(running.text, "runs on anna because it is the only present node that could run it");
    assert_eq!(
        codes(&running),
        [["runs"].to_vec(), ["draining", "class", "slots"].to_vec(), ["master"].to_vec()]
    );
    assert!(running.nodes[0].fits && !running.nodes[1].fits);
    let waiting = explained(&scene, second);
    assert_eq!(waiting.text, "waits: only anna could run it, and there 1 of 1 slots are in use");
    assert_eq!(codes(&waiting)[2], ["master"], "the leader leaves it to anna");
    let unknown = explained(&scene, third);
    assert_eq!(
        (unknown.chosen, unknown.text.as_str()),
        (None, "waits: no present node serves class quantum; known classes: echo, sleep")
    );
    assert_eq!(codes(&unknown)[0], ["class", "slots"]);
    assert!(unknown.nodes.iter().all(|node| !node.fits));
    let (node, attempt): (NodeId, _) = scene.holder(first).unwrap();
    scene.finish(node, attempt, success("x"));
    assert_eq!(text(&scene, first), "finished on anna");
    let kinds = [running.code, waiting.code, unknown.code, explained(&scene, first).code];
    assert_eq!(kinds, [WhyCode::Running, WhyCode::Busy, WhyCode::Unsatisfiable, WhyCode::Ended]);
    let now = running.nodes[0].figures.unwrap();
    assert_eq!((now.slots_used, now.slots, running.nodes[2].figures.unwrap().cpu_percent), (1, 1, 50));
}

#[test]
fn a_job_in_each_situation_gets_its_own_true_sentence() {
    let mut scene = Scene::with_slots(&[2, 2]);
    for (id, site) in [(ANNA, "a"), (BERT, "b")] {
        let offer = &mut scene.workers.get_mut(&id).unwrap().offer;
        offer.headers.insert("site".into(), [site.to_string()].into());
        offer.resources.insert("gpu".into(), id.0 * 1_000);
    }
    scene.workers.get_mut(&BERT).unwrap().offer.headers.insert("env".into(), ["c".to_string()].into());
    scene.advance(REPORT_MS);
    let table = [
        (spec("knit"), "no present node serves class knit; known classes: echo, sleep"),
        (spec("Echo "), "no present node serves class Echo ; did you mean echo?"),
        (requiring(&[("site", "c|d")]), "no present node that serves class echo carries the header site=c|d"),
        (requiring(&[("tpu", "*")]), "no present node that serves class echo carries any header tpu"),
        (
            requiring(&[("site", "a"), ("env", "c")]),
            "no present node that serves class echo and carries what it requires has a slot",
        ),
        (
            JobSpec { cpu_milli: 16_500, ..spec("echo") },
            "it asks for 16.5 cores, and no present node that serves class echo has more than 4",
        ),
        (
            JobSpec { memory_bytes: 9 << 30, ..requiring(&[("site", "*")]) },
            "it asks for 9 GiB of memory, and no present node that serves class echo and carries what it requires has more \
             than 8 GiB",
        ),
        (
            reserving("gpu", 2_500),
            "it asks for 2.5 gpu, and no present node that serves class echo has more than 2",
        ),
        (
            reserving("licence", 1),
            "it asks for 0.001 licence, and no present node that serves class echo has more than 0",
        ),
    ];
    for (spec, sentence) in table {
        let warned = with_cluster(&scene, Some(NodeId(9)), |cluster| placement_warning(&spec, cluster));
        let job = scene.submit(spec);
        assert_eq!(text(&scene, job), alloc::format!("waits: {sentence}"));
        assert_eq!(
            warned.unwrap().text,
            alloc::format!("no present node could ever run this job: {sentence}")
        );
    }
}

#[test]
fn what_only_has_to_become_free_is_named_and_changes_to_where_it_runs() {
    let mut scene = Scene::with_slots(&[2, 1]);
    for id in [ANNA, BERT] {
        scene.workers.get_mut(&id).unwrap().offer.resources.insert("gpu".into(), 1_000);
    }
    scene.advance(REPORT_MS);
    let holders = [0, 1].map(|_| scene.submit(reserving("gpu", 750)));
    let waits = scene.submit(reserving("gpu", 500));
    assert_eq!(
        text(&scene, waits),
        "waits: none of the 2 nodes that could run it has room: anna: 0.25 of 1 gpu left, 0.5 asked for; bert: 1 of 1 \
         slots are in use"
    );
    assert_eq!(
        with_cluster(&scene, Some(NodeId(9)), |cluster| placement_warning(&reserving("gpu", 500), cluster)),
        None
    );
    scene.workers.get_mut(&BERT).unwrap().offer.slots = 2;
    scene.advance(REPORT_MS);
    assert_eq!(
        text(&scene, waits),
        "waits: asks for 0.5 gpu, and of the 2 nodes that could run it none has more left than 0.25"
    );
    let (node, attempt) = scene.holder(holders[1]).unwrap();
    scene.finish(node, attempt, success("x"));
    let now = explained(&scene, waits);
    assert_eq!(now.chosen, Some(BERT));
    assert_eq!(now.text, "runs on bert because no other node could take it when attempt 1 was given out");
    let rest: Vec<JobId> = (0..3).map(|_| scene.submit(spec("echo"))).collect();
    assert_eq!(text(&scene, rest[2]), "waits: all 4 slots of the 2 nodes that could run it are in use");
}

#[test]
fn who_is_silent_or_draining_or_leads_nobody_is_named() {
    let mut scene = Scene::with_slots(&[1, 1]);
    scene.workers.get_mut(&ANNA).unwrap().offer.draining = true;
    scene.advance(REPORT_MS);
    scene.workers.get_mut(&BERT).unwrap().cut = true;
    scene.advance(LIVENESS_MS + REPORT_MS);
    let job = scene.submit(spec("echo"));
    assert_eq!(text(&scene, job), "waits: only anna (draining) and bert (silent) could run it");
    let job = scene.ledger.job(job).unwrap();
    let leaderless = with_cluster(&scene, None, |cluster| explain(&job, &scene.ledger, cluster, 0));
    assert_eq!((leaderless.chosen, leaderless.text.as_str()), (None, "waits: the cluster has no leader now"));
}

/// The warning and the explanation of a job on anna and bert, which are idle but for `prepare`.
fn all_said(prepare: fn(&mut Scene), job: JobSpec, has_failed_once: bool) -> String {
    let mut scene = Scene::with_slots(&[1, 1]);
    prepare(&mut scene);
    scene.advance(LIVENESS_MS + REPORT_MS);
    let warning = with_cluster(&scene, Some(NodeId(9)), |cluster| placement_warning(&job, cluster));
    let job = scene.submit(job);
    if has_failed_once {
        let (node, attempt) = scene.holder(job).unwrap();
        scene.finish(node, attempt, Outcome::failure(FailureReason::Exit, "no".into()).into());
        scene.advance(10 * LIVENESS_MS);
        assert_ne!(scene.holder(job).unwrap().0, node);
    }
    alloc::format!("{}; {}", warning.map(|warning| warning.text).unwrap_or_default(), text(&scene, job))
}

#[test]
fn each_explanation_is_absent_where_it_would_be_false() {
    let echo = || spec("echo");
    let idle = all_said(|_| {}, echo(), false);
    let retried = all_said(|_| {}, echo(), true);
    let unknown = all_said(|_| {}, spec("knit"), false);
    let large = all_said(|_| {}, JobSpec { cpu_milli: 99_000, ..echo() }, false);
    let one_drains =
        all_said(|scene| scene.workers.get_mut(&ANNA).unwrap().offer.draining = true, echo(), false);
    let all_drain =
        all_said(|scene| scene.workers.values_mut().for_each(|one| one.offer.draining = true), echo(), false);
    let one_silent = all_said(|scene| scene.workers.get_mut(&BERT).unwrap().cut = true, echo(), false);
    let one_full = all_said(|scene| _ = scene.submit(spec("echo")), echo(), false);
    let all_full = all_said(|scene| _ = [0, 1].map(|_| scene.submit(spec("echo"))), echo(), false);
    for (words, true_of, false_of) in [
        ("no other node could take it", &one_full, &idle),
        ("least busy", &idle, &one_full),
        ("room", &idle, &retried),
        ("only present node", &one_silent, &retried),
        ("slots", &all_full, &all_drain),
        ("could ever run", &unknown, &all_drain),
        ("no node takes this job now", &all_drain, &one_drains),
        ("draining", &all_drain, &unknown),
        ("known classes", &unknown, &large),
        ("asks for", &large, &all_full),
    ] {
        assert!(true_of.contains(words), "{words}: {true_of}");
        assert!(!false_of.contains(words), "{words}: {false_of}");
    }
}

#[test]
fn a_job_with_times_says_when_it_starts_and_expires() {
    let mut scene = super::start_times::scene(1);
    let time = |minutes: u64| Some(StartTime::At(WALL_MS + minutes * 60_000));
    let extensions = JobExtensions { start: time(1), expires: time(2), ..JobExtensions::default() };
    let job = scene.submit(JobSpec { extensions, ..spec("echo") });
    assert_eq!(
        text(&scene, job),
        "starts at 1970-01-01T00:17:40Z; expires at 1970-01-01T00:18:40Z unless it has started"
    );
}

#[test]
fn a_pause_says_after_what_and_how_long() {
    let mut scene = Scene::with_slots(&[1]);
    let job = scene.submit(JobSpec { retry_base_ms: 4_000, ..spec("echo") });
    let (node, attempt) = scene.holder(job).unwrap();
    scene.finish(node, attempt, failure());
    // All entries of a scene have the same wall time.
    assert_eq!(
        text(&scene, job),
        "waits: attempt 1 failed (exit), and the pause before the next one ends in 3.1s"
    );
    let known = scene.ledger.job(job).unwrap();
    let at = |wall_ms| {
        with_cluster(&scene, Some(NodeId(9)), |cluster| explain(&known, &scene.ledger, cluster, wall_ms).text)
    };
    assert!(at(1_002_350).ends_with("ends in 0.8s"), "{}", at(1_002_350));
    assert!(at(1_004_000).ends_with("before the next one is over"));
}

#[test]
fn of_a_member_that_has_not_spoken_nothing_is_claimed() {
    let mut scene = Scene::with_slots(&[1, 1]);
    scene.promote();
    let job = scene.submit(spec("knit"));
    scene.report(ANNA);
    assert_eq!(text(&scene, job), "waits: no other node could run it, and not heard yet is what bert can do");
    assert_eq!(
        with_cluster(&scene, Some(NodeId(9)), |cluster| placement_warning(&spec("knit"), cluster)),
        None
    );
    assert_eq!(codes(&explained(&scene, job))[1], ["unknown", "class", "slots"]);
}

#[test]
fn a_silent_member_of_which_the_leader_knows_nothing_is_named() {
    let mut scene = Scene::with_slots(&[1, 1]);
    scene.workers.get_mut(&BERT).unwrap().cut = true;
    scene.promote();
    scene.advance(2 * LIVENESS_MS);
    let warning = |nodes: &[&str]| {
        let mut job = spec("knit");
        job.extensions.nodes = nodes.iter().map(ToString::to_string).collect();
        with_cluster(&scene, Some(NodeId(9)), |cluster| placement_warning(&job, cluster)).unwrap().text
    };
    let hint = "; bert is silent, and may be able to run it when it is back";
    assert!(warning(&[]).ends_with(&alloc::format!("known classes: echo, sleep{hint}")), "{}", warning(&[]));
    assert!(warning(&["bert"]).ends_with(hint));
    assert!(!warning(&["carl"]).contains("silent"));
}

fn recorded(scene: &Scene, job: JobId) -> PlacementReason {
    scene.ledger.job(job).unwrap().attempts[0].details.placement.unwrap()
}

#[test]
fn the_record_says_what_spoke_for_a_node_that_uses_more_cpu() {
    let idle = Load { cpu_used_milli: 0, memory_used_bytes: 0, ..Worker::new(0).load };
    let table = [
        (Load { cpu_used_milli: 2_000, ..idle }, Advantage::Cpu),
        (Load { memory_used_bytes: idle.memory_total_bytes / 2, ..idle }, Advantage::Memory),
        (Load { cpu_pressure_permille: 800, ..idle }, Advantage::CpuPressure),
        (Load { memory_pressure_permille: 200, ..idle }, Advantage::MemoryPressure),
        (Load { cpu_used_milli: 420, ..idle }, Advantage::Slight),
        (Load { cpu_used_milli: 400, ..idle }, Advantage::Turn),
    ];
    for (of_bert, advantage) in table {
        let mut scene = cluster_at(2, protocol::figures::LEVEL);
        scene.workers.get_mut(&ANNA).unwrap().load = Load { cpu_used_milli: 400, ..idle };
        scene.workers.get_mut(&BERT).unwrap().load = of_bert;
        scene.advance(REPORT_MS);
        let job = scene.submit(spec("sleep"));
        let PlacementReason::Compared(found) = recorded(&scene, job) else { panic!("{advantage:?}") };
        assert_eq!((found.advantage, found.runner_up, found.chosen.cpu_percent), (advantage, BERT, 10));
    }
}

#[test]
fn jobs_on_their_way_and_then_slots_outweigh_a_lower_cpu() {
    let mut scene = cluster_at(2, protocol::figures::LEVEL);
    scene.workers.get_mut(&BERT).unwrap().load.cpu_used_milli += 80;
    scene.advance(REPORT_MS);
    scene.submit(spec("sleep"));
    let second = scene.submit(spec("sleep"));
    let PlacementReason::Compared(found) = recorded(&scene, second) else { panic!("no figures") };
    assert_eq!((found.advantage, found.runner_up_figures.sent), (Advantage::Sent, 1));
    scene.end(second);
    scene.advance(5_000);
    let third = scene.submit(spec("sleep"));
    assert_eq!(
        text(&scene, third),
        "runs on bert because it was the least busy of 2 with room when attempt 1 was given out; anna had a larger share of \
         its slots in use"
    );
}

#[test]
fn figures_are_recorded_only_when_all_nodes_can_read_them() {
    for (nodes, level) in [(1, 4), (2, 4), (1, 5), (2, 5)] {
        let mut scene = cluster_at(nodes, level);
        let job = scene.submit(spec("sleep"));
        assert_eq!(recorded(&scene, job).level() == 5, level == 5, "{nodes} nodes");
    }
}
