//! What level 4 added to the data of released versions is still used: chunks, listed items of pipelines, and names of nodes.

use serde_json::Value;
use tests::Cluster;
use tests::process::program;
use tests::shell::Bash;

use super::level_3::post;
use super::{both, items};

pub(super) async fn check(cluster: &Cluster, expected: &Value) {
    let folder = tempfile::tempdir().expect("a folder");
    let bash = Bash { program: program(), server: cluster.node(1).url(), folder: folder.path() };
    let jobs = items(&expected["jobs"]);
    let elsewhere = both(jobs, "bound to worker2");
    bash.printed(&format!("u release {}", elsewhere.join(" ")));
    for id in both(jobs, "bound to master") {
        bash.printed(&format!("u release {id}"));
        assert_eq!(cluster.client(1).ended(id).await["result"]["output"], "tady");
    }
    // One is in the snapshot, and one in the log behind it.
    for name in ["brzy", "pozdě"] {
        check_chunks(&bash, &format!("{name}-chunks"));
        let first = post(cluster, &format!("/schedules/{name}-listed/run")).await;
        let run = first["batch"].as_str().expect("the id of the run");
        let merged = bash.printed(&format!("u output --batch {run} --label step=merge --follow"));
        assert_eq!(merged, "+jedna\n+dvě\n0.5\nx\n");
    }
    for id in elsewhere {
        assert_eq!(cluster.client(1).get_job(id).await["state"], "queued", "its node is away");
    }
}

/// Checks that both recorded rounds are read, and that a third repeats only the item that is left. An item prints the limit of its round.
fn check_chunks(bash: &Bash<'_>, batch: &str) {
    let counts = || bash.printed(&format!("u wait --batch {batch} | tail -1"));
    assert_eq!(counts(), "5 succeeded, 1 did not\n");
    let download = |name: &str| {
        let id = format!("$(u batch show {batch} | awk '$1 == \"batch\" {{ print $2 }}')");
        format!("curl -fsS --noproxy '*' \"$UNDERSTUDY_SERVER/api/v1/batches/{id}/{name}\"")
    };
    let recorded = "1/3\n2/3\n3/3\n4/5\n5/5\n";
    for layout in ["", "?items=1"] {
        let files =
            format!("{} | tar xO --wildcards '*.txt' | sort", download(&format!("files.tar{layout}")));
        assert_eq!(bash.printed(&files), recorded, "{layout}");
        let table =
            format!("{} | grep -oE '(^|,)[1-5]/[35]' | tr -d ,", download(&format!("results.csv{layout}")));
        assert_eq!(bash.printed(&table), recorded, "{layout}");
    }
    bash.printed(&format!("u batch retry {batch} --env LIMIT=6"));
    assert_eq!(counts(), "6 succeeded, 0 did not\n");
    let results = "1/3\n2/3\n3/3\n4/5\n5/5\n6/6\n";
    assert_eq!(bash.printed(&format!("u output --batch {batch}")), results);
    bash.printed(&format!("u output --batch {batch} --files {batch}"));
    assert_eq!(bash.printed(&format!("cat {batch}/*.txt")), results);
}
