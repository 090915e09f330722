//! The speed of updates.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Cluster, Plan};

const JOBS: usize = 10_000;

/// Changes all jobs of a class, and returns how long that took.
async fn change_all(cluster: &Cluster, route: &str, class: &str, body: &Value) -> Duration {
    let (began, mut changed) = (Instant::now(), 0);
    while changed < JOBS {
        let (_, answer) =
            cluster.post(1, &format!("/api/v1/jobs/{route}?class={class}"), body).await.expect("an answer");
        let ids = answer["ids"].as_array().filter(|ids| !ids.is_empty());
        changed += ids.unwrap_or_else(|| panic!("{answer}")).len();
    }
    began.elapsed()
}

#[tokio::test]
async fn an_update_takes_at_most_twice_as_long_as_a_hold() {
    let cluster = Cluster::start(Plan::of(3)).await;
    let (mut holds, mut updates) = (Vec::new(), Vec::new());
    for round in 0..3 {
        let classes = ["held", "updated"].map(|name| format!("{name}-{round}"));
        for class in &classes {
            let jobs = vec![json!({"class": class}); JOBS];
            let (status, _) = cluster.post(1, "/api/v1/jobs/batch", &json!(jobs)).await.expect("an answer");
            assert!(status.is_success());
        }
        holds.push(change_all(&cluster, "hold", &classes[0], &json!({})).await);
        updates.push(
            change_all(&cluster, "update", &classes[1], &json!({"timeout": "2h", "memory": "1GiB"})).await,
        );
    }
    println!("{JOBS} jobs are held in {holds:?}, and updated in {updates:?}");
    holds.sort();
    updates.sort();
    assert!(updates[1] <= 2 * holds[1]);
}
