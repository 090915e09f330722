//! Benchmarks of the leader's queue: `cargo bench -p master --bench queue -- [mixed [SEED] | backlog | batches]`.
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
        backlog("backlog", 500, false);
    }
    if runs("batches") {
        backlog("5,000 batches", 200, true);
    }
}

/// How fast the leader works off a million queued jobs of ten users that end at once. They are submitted `at_once` at a time,
/// each time as a batch or not.
fn backlog(name: &str, at_once: usize, as_batches: bool) {
    const JOBS: usize = 1_000_000;
    let mut cluster = Cluster::new(8, 32);
    for (number, first) in (0..JOBS).step_by(at_once).enumerate() {
        let spec = JobSpec { submitter: format!("user{}", number % 10), ..protocol::submit::defaults(CLASS) };
        if as_batches {
            // Each batch takes an id too.
            cluster.submit_batch(first + number, spec, at_once);
        } else {
            let spec = Arc::new(spec);
            cluster.submit(first, vec![spec; at_once]);
        }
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
    println!("{name}: {:.0} jobs a second", JOBS as f64 / began.elapsed().as_secs_f64());
}
