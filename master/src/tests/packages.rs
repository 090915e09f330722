//! Jobs with packages, which need a node with uv.

use alloc::sync::Arc;

use super::explaining::text;
use super::scene::*;
use protocol::limits::REPORT_MS;
use protocol::packages::LEVEL;
use protocol::{ClusterChange, Command, CommandBatch, JobState};

#[test]
fn a_job_with_packages_waits_for_a_node_with_uv_and_holds_up_no_other() {
    let mut scene = Scene::with_slots(&[1, 1, 1]);
    for worker in scene.workers.values_mut() {
        worker.level = LEVEL;
    }
    let level = Command::Configure(ClusterChange::Level(LEVEL));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    scene.advance(2 * REPORT_MS);
    let mut with_packages = spec("echo");
    with_packages.extensions.packages = Some(Arc::default());
    let waiting = scene.submit(with_packages);
    let plain = scene.submit(spec("echo"));
    assert_eq!((scene.state(waiting), scene.state(plain)), (JobState::Queued, JobState::Running));
    assert!(text(&scene, waiting).contains("pipx install uv"), "{}", text(&scene, waiting));

    let free = if scene.holder(plain).unwrap().0 == BERT { CARL } else { BERT };
    scene.workers.get_mut(&free).unwrap().offer.set_uv(true);
    scene.advance(2 * REPORT_MS);
    assert_eq!(scene.holder(waiting).map(|(node, _)| node), Some(free));
}
