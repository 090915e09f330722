//! Benchmarks of the leader's queue: `cargo bench -p master --bench queue -- [mixed [SEED] | backlog]`.
//!
//! They use only the public interface, so the same files measure an earlier version.
#![expect(clippy::print_stdout, clippy::float_arithmetic, reason = "a report of statistics")]

mod cluster;
mod mixed;

use std::sync::Arc;
use std::time::Instant;

use cluster::{CLASS, Cluster};
use protocol::JobSpec;

fn main() {
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let runs = |name: &str| words.first().is_none_or(|word| word == name);
    if runs("mixed") {
        let seed = words.get(1).and_then(|seed| seed.parse().ok()).unwrap_or(1);
        mixed::run(seed, false);
        mixed::run(seed, true);
    }
    if runs("backlog") {
        backlog();
    }
}

/// How fast the leader works off a million queued jobs of ten users that end at once.
fn backlog() {
    const JOBS: usize = 1_000_000;
    const BATCH: usize = 500;
    let mut cluster = Cluster::new(8, 32);
    for first in (0..JOBS).step_by(BATCH) {
        let submitter = format!("user{}", first / BATCH % 10);
        let spec = Arc::new(JobSpec { submitter, ..protocol::submit::defaults(CLASS) });
        cluster.submit(first, vec![spec; BATCH]);
        cluster.commit();
    }
    let (began, mut ended) = (Instant::now(), 0);
    cluster.tick();
    while !cluster.started.is_empty() {
        for (node, attempt) in std::mem::take(&mut cluster.started) {
            cluster.finish(node, attempt);
            ended += 1;
        }
        cluster.commit();
    }
    assert_eq!(ended, JOBS);
    println!("backlog: {:.0} jobs a second", JOBS as f64 / began.elapsed().as_secs_f64());
}
