//! What level 5 added to the data of released versions is still used: compact chunks, and the round that a chunk carries.

use serde_json::Value;
use tests::Cluster;
use tests::client::id;
use tests::process::program;
use tests::shell::Bash;

use super::{both, items, text};

pub(super) async fn check(cluster: &Cluster, expected: &Value) {
    let folder = tempfile::tempdir().expect("a folder");
    let bash = Bash { program: program(), server: cluster.node(1).url(), folder: folder.path() };
    let held = both(items(&expected["jobs"]), "carries a round");
    bash.printed(&format!("u release {}", held.join(" ")));
    // One is in the snapshot, and one in the log behind it.
    for name in ["brzy", "pozdě"] {
        check_compact_chunk(cluster, &bash, &format!("{name}-compact")).await;
        let attempts = bash.printed(&format!("u output --batch {name}-carried --follow"));
        assert_eq!(attempts, "1/1\n2/2\n", "only the open item runs again");
    }
}

/// Checks that a retry repeats only the two failed items. An item prints the limit of its round.
async fn check_compact_chunk(cluster: &Cluster, bash: &Bash<'_>, batch: &str) {
    let listed = bash.printed(&format!("u jobs --batch {batch} --json"));
    let page: Value = serde_json::from_str(&listed).expect("JSON");
    let payload = text(cluster, &format!("/api/v1/jobs/{}/payload", id(&page["items"][0]))).await;
    assert_eq!(payload.as_str().expect("text").lines().nth(2), Some("format 2"));
    let counts = || bash.printed(&format!("u wait --batch {batch} | tail -1"));
    assert_eq!(counts(), "598 succeeded, 2 did not\n");
    bash.printed(&format!("u batch retry {batch} --env LIMIT=600"));
    assert_eq!(counts(), "600 succeeded, 0 did not\n");
    let recorded: String = (1..=598).map(|item| format!("{item}/598\n")).collect();
    assert_eq!(bash.printed(&format!("u output --batch {batch}")), recorded + "599/600\n600/600\n");
}
