//! Runs many simulations, each with its own seed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use simulator::limits::{
    FIRST_SEED_WITH_EPHEMERAL, FIRST_SEED_WITH_FILES, FIRST_SEED_WITH_HANDOVERS, FIRST_SEED_WITH_HOLDS,
    FIRST_SEED_WITH_MOVES, FIRST_SEED_WITH_PIPELINES, FIRST_SEED_WITH_SLOW_LINKS, FIRST_SEED_WITH_WORKERS,
};
use simulator::{Fault, Plan, Summary, Violation, run};

/// Number of simulations by default. `UNDERSTUDY_SEEDS` overrides it, as `scripts/test simulation` does.
const SEEDS: u64 = 60;
/// For so many of these simulations there is another one in which jobs are held, one with workers, one with stored files, and one with
/// handovers.
const SEEDS_PER_OTHER_SEED: u64 = 4;
/// Time limit in minutes, whatever the number of simulations. `UNDERSTUDY_SIMULATION_MINUTES` overrides it.
const MINUTES: u64 = 3;
/// Number of violations after which no further simulation starts.
const VIOLATIONS_MAX: usize = 10;

fn setting(name: &str, usual: u64) -> Result<u64, String> {
    let value = std::env::var(name).ok().map(|text| text.parse());
    value.unwrap_or(Ok(usual)).map_err(|error| format!("{name} is no number: {error}"))
}

#[test]
fn every_history_keeps_every_promise() {
    simulate_all(0, 1).expect("numbers");
}

#[test]
fn every_history_with_holds_keeps_every_promise() {
    simulate_all(FIRST_SEED_WITH_HOLDS, SEEDS_PER_OTHER_SEED).expect("numbers");
}

#[test]
fn every_history_with_updates_keeps_every_promise() {
    // Plain, with handovers, and with workers.
    for step in 0..3 {
        let first = simulator::limits::FIRST_SEED_WITH_UPDATES + step * FIRST_SEED_WITH_HANDOVERS;
        simulate_all(first, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
    }
}

#[test]
fn every_history_with_pipelines_keeps_every_promise() {
    simulate_all(FIRST_SEED_WITH_PIPELINES, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
}

#[test]
fn every_history_with_a_failing_node_keeps_every_promise() {
    for offset in [0, FIRST_SEED_WITH_WORKERS] {
        let first = offset + simulator::limits::FIRST_SEED_WITH_FAILING_NODE;
        simulate_all(first, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
    }
}

#[test]
fn every_history_with_workers_keeps_every_promise() {
    simulate_all(FIRST_SEED_WITH_WORKERS, SEEDS_PER_OTHER_SEED).expect("numbers");
}

#[test]
fn every_history_with_ephemeral_nodes_keeps_every_promise() {
    simulate_all(FIRST_SEED_WITH_EPHEMERAL, 16 * SEEDS_PER_OTHER_SEED).expect("numbers");
}

#[test]
fn every_history_with_handovers_keeps_every_promise() {
    for offset in [0, FIRST_SEED_WITH_WORKERS] {
        simulate_all(offset + FIRST_SEED_WITH_HANDOVERS, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
    }
}

#[test]
fn every_history_with_moved_and_cloned_machines_keeps_every_promise() {
    for offset in [0, FIRST_SEED_WITH_WORKERS] {
        simulate_all(offset + FIRST_SEED_WITH_MOVES, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
    }
}

#[test]
fn every_history_with_reverted_and_wiped_disks_keeps_every_promise() {
    for offset in [0, FIRST_SEED_WITH_WORKERS] {
        let first = offset + simulator::limits::FIRST_SEED_WITH_OLD_DISKS;
        simulate_all(first, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
    }
}

#[test]
fn every_history_with_slow_links_keeps_every_promise() {
    for offset in [0, FIRST_SEED_WITH_WORKERS] {
        simulate_all(offset + FIRST_SEED_WITH_SLOW_LINKS, 2 * SEEDS_PER_OTHER_SEED).expect("numbers");
    }
}

#[test]
fn every_history_of_stored_files_keeps_every_promise() {
    let (first, seeds) = (
        FIRST_SEED_WITH_FILES + setting("UNDERSTUDY_FIRST_SEED", 1).unwrap(),
        setting("UNDERSTUDY_SEEDS", SEEDS).unwrap().div_ceil(SEEDS_PER_OTHER_SEED),
    );
    let mut sum = Sum::default();
    for seed in first..first + seeds {
        sum.add(&run(&Plan::of_seed(seed), &mut |_| {}).unwrap_or_else(|violation| panic!("{violation}")));
    }
    let all = sum.all;
    println!("{seeds} seeds: {all}");
    assert!(
        all.acknowledged > 30 * seeds
            && all.crashes > 10 * seeds
            && all.faults[Fault::NewDisk as usize] > seeds,
        "too little happened: {all}"
    );
}

/// Runs one part in `parts` of the seeds, each raised by `offset`.
#[expect(clippy::print_stdout, reason = "the report of these tests")]
fn simulate_all(offset: u64, parts: u64) -> Result<(), String> {
    let seeds = setting("UNDERSTUDY_SEEDS", SEEDS)?.div_ceil(parts);
    let first = offset + setting("UNDERSTUDY_FIRST_SEED", 1)?;
    let minutes = setting("UNDERSTUDY_SIMULATION_MINUTES", MINUTES)?;
    let time = Duration::from_secs(60 * minutes);
    let (next, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let began = Instant::now();
    let simulate = || {
        let mut sum = Sum::default();
        while began.elapsed() < time && !is_over.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds {
                break;
            }
            sum.seeds += 1;
            match run(&Plan::of_seed(first + seed), &mut |_| {}) {
                Ok(summary) => sum.add(&summary),
                Err(violation) => sum.broken.push(violation),
            }
            is_over.fetch_or(sum.broken.len() >= VIOLATIONS_MAX, Ordering::Relaxed);
        }
        sum
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from).min(8);
    let mut sum = Sum::default();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(simulate)).collect();
        for thread in threads {
            let part = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            sum.seeds += part.seeds;
            sum.add(&part.all);
            sum.broken.extend(part.broken);
        }
    });
    println!("{}", sum.report(began.elapsed(), cores));
    if sum.seeds < seeds && !is_over.into_inner() {
        // `scripts/test` repeats this number in its last line.
        println!(
            "{} of {seeds} histories left out: the limit of {minutes} min was reached",
            seeds - sum.seeds
        );
    }
    sum.check(first % FIRST_SEED_WITH_HOLDS >= FIRST_SEED_WITH_HANDOVERS);
    for fault in [Fault::Move, Fault::Clone] {
        let count = sum.all.faults[fault as usize];
        assert!(!simulator::limits::has_moves(first) || count >= sum.seeds / 4, "{fault:?} {count} only");
    }
    let reverted = sum.all.faults[Fault::OldDisk as usize];
    assert!(!simulator::limits::has_old_disks(first) || reverted >= sum.seeds, "{reverted} old disks only");
    assert!(
        offset != FIRST_SEED_WITH_PIPELINES || sum.all.items > 5 * sum.seeds,
        "{} items only",
        sum.all.items
    );
    Ok(())
}

#[derive(Default)]
struct Sum {
    seeds: u64,
    all: Summary,
    broken: Vec<Violation>,
}

impl Sum {
    fn add(&mut self, part: &Summary) {
        let all = &mut self.all;
        all.steps += part.steps;
        all.jobs += part.jobs;
        all.acknowledged += part.acknowledged;
        all.elections += part.elections;
        all.crashes += part.crashes;
        all.attempts += part.attempts;
        all.reads += part.reads;
        all.items += part.items;
        all.faults.iter_mut().zip(part.faults).for_each(|(sum, count)| *sum += count);
    }

    fn report(&self, took: Duration, cores: usize) -> String {
        let a_minute = u128::from(self.seeds) * 60_000 / took.as_millis().max(1);
        let kinds = Fault::ALL.iter().zip(self.all.faults).map(|(fault, count)| format!("{fault:?} {count}"));
        format!(
            "{} seeds in {} s on {cores} cores: {a_minute} a minute; {}\nfaults: {}",
            self.seeds,
            took.as_secs(),
            self.all,
            kinds.collect::<Vec<_>>().join(", ")
        )
    }

    fn check(&self, has_handovers: bool) {
        let broken: Vec<String> = self.broken.iter().map(ToString::to_string).collect();
        assert!(
            broken.is_empty(),
            "{} of {} histories broke a promise:\n{}",
            broken.len(),
            self.seeds,
            broken.join("\n")
        );
        let (all, seeds) = (&self.all, self.seeds);
        assert!(seeds > 0, "no time for a single history");
        assert!(all.acknowledged > 100 * seeds && all.reads > 10 * seeds, "too little happened: {all}");
        assert!(all.crashes > seeds && all.elections > 2 * seeds, "too few faults: {all}");
        for (fault, count) in Fault::ALL.iter().zip(all.faults) {
            if matches!(fault, Fault::Move | Fault::Clone | Fault::OldDisk) {
                continue;
            }
            if *fault == Fault::Handover {
                assert!(!has_handovers || count > seeds, "{count} handovers only");
                continue;
            }
            assert!(seeds < 100 || count >= seeds / 50, "{fault:?} happened {count} times only");
        }
    }
}
