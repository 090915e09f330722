//! What level 5 added to the data folder.

use fixtures::V0_6_0;
use protocol::chunk_rounds::ItemCounts;
use protocol::schedule::STARTED_BY_LABEL;

use super::*;
use crate::MachineNote;

/// Checks the jobs for which level 5 has added a field. Returns false for others.
fn check_job_of_level_5(job: &Job, name: &str) -> bool {
    let extensions = &job.spec.extensions;
    let first_round = ItemCounts { succeeded: 1, failed_in_a_row: 1 };
    match name {
        "ran in its very folder" => {
            let folder = job.spec.bound_folder().unwrap();
            assert_eq!(folder.host, "alpha");
            assert!(folder.is_for(extensions.workdir.as_ref().unwrap()));
            assert_eq!(job.attempts[0].details.placement.unwrap().level(), 5);
        }
        "left files out" => assert_eq!(extensions.exclude, ["*.tmp"]),
        "avoids a failed node" => assert_eq!(extensions.failed_on.len(), 1),
        "has lasting files" => assert_ne!(job.lasting_files().count(), 0),
        "moved an item" => assert_eq!(job.attempts[0].details.items, Some(first_round)),
        "carries a round" => {
            assert_eq!(extensions.carried.as_ref().unwrap().round.unwrap().counts, first_round);
        }
        "waits with packages" | "ended with packages" => {
            let packages = extensions.packages.as_ref().unwrap();
            assert_eq!(
                packages.requirements,
                "--index-url https://ci:heslo@index.example/simple\nsix==1.17.0\n"
            );
            assert_eq!(packages.python.as_deref(), Some(">=3.11"));
            assert_eq!(packages.preferred_python.as_deref(), Some("3.12"));
        }
        "was started by a person" => assert_eq!(job.spec.labels[STARTED_BY_LABEL], "zoë"),
        _ => return false,
    }
    true
}

#[tokio::test]
async fn snapshot_log_and_history_of_a_released_version_each_have_what_level_5_added() {
    for release in V0_6_0.and_later() {
        let data = release.unpack("node");
        let expected = release.expected("node");
        let (snapshot, _) = snapshot_and_commands(data.path());
        let (identity, ledger) = replayed(&mut lock(data.path()).unwrap(), &expected);
        let history = History::open(data.path(), identity.cluster).await.unwrap();
        let kept = history.kept_files(ledger.files_floor()).await.unwrap();
        let mut is_in_snapshot = Vec::new();
        for recorded in items(&expected["jobs"]) {
            let id = id_in(&recorded["job"]["id"]);
            let name = recorded["name"].as_str().unwrap();
            let job = ledger.job(id).unwrap();
            if !check_job_of_level_5(&job, name) {
                continue;
            }
            is_in_snapshot.push(snapshot.holds(id));
            if job.ending.is_some() {
                check_job_of_level_5(&history.job(id).await.unwrap().unwrap(), name);
                assert!(job.lasting_files().all(|file| kept[&file.sum].is_lasting), "{name}");
            }
        }
        history.close().await;
        assert_eq!(is_in_snapshot, [[true; 9], [false; 9]].concat());
    }
}

#[test]
fn the_folder_of_a_released_init_says_where_its_node_last_ran() {
    for release in V0_6_0.and_later() {
        let data = release.unpack("guessed");
        let (identity, ..) = lock(data.path()).unwrap().inspect().unwrap().unwrap();
        let note = MachineNote::read(data.path(), identity).unwrap();
        let Some(MachineNote::Home(home)) = note else { panic!("{note:?} in {release:?}") };
        assert_eq!(home.address, "10.9.0.3");
        assert_eq!(home.card, Some([2, 0, 0, 0, 0, 3]));
        assert!(home.machine.starts_with("a7d03f97bd489242 "), "{home:?}");
    }
}
