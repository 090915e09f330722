//! `simulate`: runs clusters of the real state machines in virtual time with random faults from a seed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::Args;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use serde_json::json;
use simulator::{Plan, Summary, Violation};

/// Up to this number of seeds, each prints a line. Beyond it, only a failure is printed, unless the output is JSON.
const LINES: u64 = 100;
/// Results that can wait until those of earlier seeds are printed.
const PENDING_RESULTS: usize = 64;

/// Which clusters are simulated.
#[derive(Debug, Args)]
pub(crate) struct SimulateFlags {
    /// First seed; the same seed gives the same run
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Number of seeds, which run on all cores
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Nodes of a cluster, 3 to 8; more than 5 have workers [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(3..=8))]
    nodes: Option<u8>,
    /// Virtual minutes that a run takes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=simulator::limits::MINUTES_MAX))]
    minutes: u64,
    /// Print each step
    #[arg(short, long)]
    verbose: bool,
}

/// Runs the simulations. The first broken invariant is an error (exit code 1), printed with the command that reproduces it.
pub(crate) fn run(flags: &SimulateFlags, json: bool) -> Outcome {
    let began = Instant::now();
    let (passed, violation) = if flags.verbose || flags.seeds == 1 {
        flags.run_in_sequence(json)?
    } else {
        flags.run_in_parallel(json)?
    };
    output::print_notice(&rate_line(passed, began.elapsed(), violation.is_none()));
    match violation {
        Some(violation) => report_violation(&violation, json),
        None => Ok(Exit::Ok),
    }
}

/// The number of successful seeds, and the violation with the lowest seed, if any.
type SeedResults = (u64, Option<Violation>);

impl SimulateFlags {
    fn plan(&self, seed: u64) -> Plan {
        let default_plan = Plan::of_seed(seed);
        let nodes = self.nodes.map_or(default_plan.nodes, usize::from);
        Plan { nodes, minutes: self.minutes, verbose: self.verbose, ..default_plan }
    }

    fn run_in_sequence(&self, json: bool) -> Result<SeedResults, Failure> {
        for step in 0..self.seeds {
            let seed = self.seed.wrapping_add(step);
            // The log goes to standard error, so that it does not mix with the data. The run goes on if nobody reads it.
            match simulator::run(&self.plan(seed), &mut output::print_notice) {
                Ok(summary) => print_summary(seed, &summary, json)?,
                Err(violation) => return Ok((step, Some(violation))),
            }
        }
        Ok((self.seeds, None))
    }

    /// Runs seeds on all cores. Handles their results in the order of the seeds.
    fn run_in_parallel(&self, json: bool) -> Result<SeedResults, Failure> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        let (next, channel) = (AtomicU64::new(0), mpsc::sync_channel(PENDING_RESULTS));
        let (sender, receiver) = channel;
        std::thread::scope(|scope| {
            for _ in 0..cores.min(self.seeds) {
                let (sender, next) = (sender.clone(), &next);
                scope.spawn(move || {
                    loop {
                        let step = next.fetch_add(1, Ordering::Relaxed);
                        if step >= self.seeds {
                            return;
                        }
                        let result = simulator::run(&self.plan(self.seed.wrapping_add(step)), &mut |_| {});
                        // The receiver is gone after an earlier seed has failed.
                        if sender.send((step, result)).is_err() {
                            return;
                        }
                    }
                });
            }
            drop(sender);
            self.print_in_order(receiver, json)
        })
    }

    fn print_in_order(
        &self,
        results: mpsc::Receiver<(u64, Result<Summary, Violation>)>,
        json: bool,
    ) -> Result<SeedResults, Failure> {
        let mut pending = BTreeMap::new();
        let mut next_step = 0;
        for (step, result) in results {
            pending.insert(step, result);
            while let Some(result) = pending.remove(&next_step) {
                match result {
                    Ok(summary) if json || self.seeds <= LINES => {
                        print_summary(self.seed.wrapping_add(next_step), &summary, json)?;
                    }
                    Ok(_) => {}
                    Err(violation) => return Ok((next_step, Some(violation))),
                }
                next_step += 1;
            }
        }
        Ok((next_step, None))
    }
}

fn print_summary(seed: u64, summary: &Summary, json: bool) -> Result<(), Failure> {
    if !json {
        return output::line(&format!("seed {seed}: {summary}"));
    }
    let line = json!({
        "seed": seed,
        "steps": summary.steps,
        "jobs": summary.jobs,
        "acknowledged": summary.acknowledged,
        "elections": summary.elections,
        "faults": summary.faults.iter().sum::<u64>(),
        "crashes": summary.crashes,
        "attempts": summary.attempts,
        "reads": summary.reads,
        "digest": format!("{:016x}", summary.digest),
    });
    output::line(&line.to_string())
}

fn report_violation(violation: &Violation, json: bool) -> Outcome {
    if json {
        let line = json!({
            "seed": violation.seed,
            "step": violation.step,
            "at_ms": violation.at_ms,
            "invariant": violation.invariant,
            "detail": violation.detail,
            "replay": violation.replay,
        });
        output::line(&line.to_string())?;
    }
    Err(Failure::error(violation.to_string()))
}

fn rate_line(seeds: u64, elapsed: Duration, has_passed: bool) -> String {
    let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
    let per_minute = seeds.saturating_mul(60_000) / elapsed_ms;
    let conclusion = if has_passed { "all invariants hold" } else { "then an invariant was broken" };
    format!("{seeds} seeds in {elapsed_ms} ms, {per_minute} seeds a minute, {conclusion}")
}
