//! Clusters as seen by the lab's programs: ZeroMQ clients, workers and brokers that do not know Understudy.

mod bridges;
mod brokers;
mod chain;
mod classes;
mod clients;
mod hostile;
mod lines;
mod patterns;
mod promotion;
mod socket_options;
mod workers;

use tests::{Cluster, eventually};

/// Waits until the output of node `k` contains this text.
async fn node_says(cluster: &Cluster, k: usize, words: &str) {
    let ask = async || cluster.node(k).printed().contains(words).then_some(());
    eventually(&format!("node {k} says {words:?}"), ask).await;
}

/// Waits until node `k` has registered this worker.
async fn registered(cluster: &Cluster, k: usize, identity: &str, class: &str) {
    node_says(cluster, k, &format!("REGISTERING Worker {identity} (class \"{class}\")")).await;
}
