//! 10,000 jobs of ten users, with 1 to 32 cores and from 10 seconds to 4 hours, arrive at 90 % of what eight nodes of 32 cores can do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::JobSpec;

use crate::cluster::{CLASS, Cluster, TICK_MS, index_of};

const JOBS: usize = 10_000;
const NODES: u64 = 8;
const CORES: u32 = 32;
const LOAD: f64 = 0.9;
const USERS: usize = 10;
/// Numbers of cores, each with its share of the jobs in percent.
const SIZES: [(u32, usize); 6] = [(1, 45), (2, 20), (4, 15), (8, 10), (16, 6), (32, 4)];
/// Shortest and longest job. Each factor between them is equally likely.
const SECONDS: (f64, f64) = (10.0, 4.0 * 3_600.0);

struct Job {
    user: usize,
    cores: u32,
    arrival_ms: u64,
    run_ms: u64,
    /// One to three times `run_ms`: people guess generously.
    timeout_ms: u64,
    start_ms: u64,
}

fn draw_jobs(seed: u64) -> Vec<Job> {
    let mut state = seed;
    // A linear congruential generator, of which only the high bits are used.
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 11) as f64 / (1_u64 << 53) as f64
    };
    let sizes: Vec<u32> = SIZES.iter().flat_map(|(cores, percent)| vec![*cores; *percent]).collect();
    let mut draw = || {
        let run_ms = 1_000.0 * SECONDS.0 * (SECONDS.1 / SECONDS.0).powf(random());
        Job {
            // The first user submits a third of the jobs, the last one a twentieth.
            user: (random().powi(2) * USERS as f64) as usize,
            cores: sizes[(random() * sizes.len() as f64) as usize],
            arrival_ms: 0,
            run_ms: (run_ms as u64).next_multiple_of(TICK_MS),
            timeout_ms: (run_ms * (1.0 + 2.0 * random())) as u64 + TICK_MS,
            start_ms: 0,
        }
    };
    let mut jobs: Vec<Job> = (0..JOBS).map(|_| draw()).collect();
    let work: u64 = jobs.iter().map(|job| u64::from(job.cores) * job.run_ms).sum();
    let span_ms = work as f64 / LOAD / (NODES * u64::from(CORES)) as f64;
    jobs.iter_mut().for_each(|job| job.arrival_ms = ((random() * span_ms) as u64).next_multiple_of(TICK_MS));
    jobs.sort_by_key(|job| job.arrival_ms);
    jobs
}

pub(crate) fn run(seed: u64, has_timeouts: bool) {
    let mut jobs = draw_jobs(seed);
    let mut cluster = Cluster::new(NODES, CORES);
    let (mut arrived, mut started, mut running) = (0, 0, BTreeSet::<(u64, _, _)>::new());
    while started < JOBS {
        let now_ms = cluster.now_ms + TICK_MS;
        while let Some((_, node, attempt)) = running.first().copied().filter(|(end_ms, ..)| *end_ms <= now_ms)
        {
            running.pop_first();
            cluster.finish(node, attempt);
        }
        while let Some(job) = jobs.get(arrived).filter(|job| job.arrival_ms <= now_ms) {
            let spec = JobSpec {
                submitter: format!("user{}", job.user),
                cpu_milli: job.cores * 1_000,
                timeout_ms: has_timeouts.then_some(job.timeout_ms),
                ..protocol::submit::defaults(CLASS)
            };
            cluster.submit(arrived, vec![Arc::new(spec)]);
            arrived += 1;
        }
        cluster.tick();
        for (node, attempt) in cluster.started.drain(..) {
            let job = &mut jobs[index_of(attempt)];
            job.start_ms = now_ms;
            running.insert((now_ms + job.run_ms, node, attempt));
            started += 1;
        }
    }
    println!("{} timeouts, seed {seed}", if has_timeouts { "with" } else { "without" });
    report(&jobs);
}

/// Prints the utilisation until the last arrival, and the waiting times.
fn report(jobs: &[Job]) {
    let until_ms = jobs.last().map_or(0, |job| job.arrival_ms);
    let used = |job: &Job| u64::from(job.cores) * job.run_ms.min(until_ms.saturating_sub(job.start_ms));
    let capacity = until_ms * NODES * u64::from(CORES);
    println!("  utilisation {:.1} %", 100.0 * jobs.iter().map(used).sum::<u64>() as f64 / capacity as f64);
    let mut waits: BTreeMap<(&str, usize), Vec<u64>> = BTreeMap::new();
    for job in jobs {
        for group in [("cores", job.cores as usize), ("user", job.user)] {
            waits.entry(group).or_default().push(job.start_ms - job.arrival_ms);
        }
    }
    for ((name, number), mut waits) in waits {
        waits.sort_unstable();
        let [median, worst] = [waits.len() / 2, waits.len() - 1].map(|at| waits[at] as f64 / 60_000.0);
        println!(
            "  {name:>5} {number:>2}: {:>5} jobs wait {median:>7.1} min (median), {worst:>7.1} (worst)",
            waits.len()
        );
    }
}
