//! Simulates whole clusters of real node cores in virtual time, from one seed.
//!
//! ```text
//!                 ┌──────────────────────── World ─────────────────────────┐
//!   seed ──Rng──▶ │ faults ─▶ network, disks, clocks, processes            │
//!                 │ clients ─▶ 3 to 8 × NodeCore ─▶ executor, lab workers  │ ──▶ Summary, or the first Violation
//!                 │               └─ outputs ─▶ InvariantChecker           │     with the command that replays it
//!                 └────────────────────────────────────────────────────────┘
//! ```
//!
//! - Faults of all kinds in [`Fault`] happen at random times. After every step, all invariants of
//!   `docs/development/verification.md` are checked.
//! - Then the faults end, and the cluster must agree and serve new jobs.
//! - The same [`Plan`] always gives the same simulation, byte by byte ([`Summary::digest`]). So this package uses no clocks,
//!   files, sockets or threads, and no random numbers except those from the seed.
//! - Messages travel as values, without their wire formats. HTTP and child processes are tested in `tests/`.
//!
//! Reading order: `world` (events), `node_step` (one node), `invariants`, `history` and `contact_times` (the checks),
//! `process_faults`, `network_faults` and `disk_faults`, `clients`, `lab_workers`, `recodex_workers`.

mod addresses;
mod bandwidth;
mod batches;
mod cached;
mod clients;
mod contact_times;
mod contention;
mod disk;
mod disk_faults;
mod executor;
mod failing_node;
mod final_checks;
mod graphs;
mod handovers;
mod history;
mod history_digest;
mod holds;
mod invariants;
mod job_history;
mod job_specs;
mod lab_workers;
pub mod limits;
mod network;
mod network_faults;
mod node;
mod node_step;
mod old_disks;
mod pipelines;
mod process_faults;
mod queue_checks;
mod recodex_workers;
mod replicas;
mod rng;
mod schedules;
mod slow_links;
mod snapshots;
mod stored_files;
mod timed_faults;
mod updates;
mod webhooks;
mod world;

pub use node_core::Mutant;
pub use process_faults::Fault;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::invariants::{CheckResult, InvariantViolation};
use crate::world::World;

/// Parameters of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Seed of all random numbers.
    pub seed: u64,
    /// Number of nodes, from 3 to 8; more than 5 have workers. Other numbers are replaced by the nearest of these.
    pub nodes: usize,
    /// Length in minutes of virtual time, at least 1.
    pub minutes: u64,
    /// Whether to report events line by line.
    pub verbose: bool,
    /// A rule that the nodes break on purpose.
    pub mutant: Option<Mutant>,
}

impl Plan {
    /// Returns the default simulation of a seed: one minute with 3 to 5 nodes, or with 6 to 8 from
    /// [`limits::FIRST_SEED_WITH_WORKERS`] on. From [`limits::FIRST_SEED_WITH_FILES`] on, stored files are simulated.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        if seed >= limits::FIRST_SEED_WITH_FILES {
            return Self { seed, nodes: 3 + (seed % 5) as usize, minutes: 1, verbose: false, mutant: None };
        }
        let least = if seed >= limits::FIRST_SEED_WITH_WORKERS { 6 } else { 3 };
        let nodes =
            if limits::SEEDS_WITH_EPHEMERAL.contains(&seed) { 8 } else { least + (seed % 3) as usize };
        Self { seed, nodes, minutes: 1, verbose: false, mutant: None }
    }
}

/// Statistics of a simulation in which all invariants held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of events.
    pub steps: u64,
    /// Number of jobs in the ledger at the end.
    pub jobs: u64,
    /// Number of jobs that were acknowledged to clients.
    pub acknowledged: u64,
    /// Number of terms with an acting leader.
    pub elections: u64,
    /// Number of faults of each kind, in the order of [`Fault::ALL`].
    pub faults: [u64; Fault::ALL.len()],
    /// Number of ended node runs, by faults of any kind.
    pub crashes: u64,
    /// Number of started attempts.
    pub attempts: u64,
    /// Number of linearizable reads that were answered and checked.
    pub reads: u64,
    /// Number of items of pipelines that got their inputs.
    pub items: u64,
    /// Digest of all events. Equal plans give equal digests.
    pub digest: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} steps, {} jobs ({} acknowledged), {} attempts, {} reads, {} elections, {} faults ({} crashes), digest {:016x}",
            self.steps,
            self.jobs,
            self.acknowledged,
            self.attempts,
            self.reads,
            self.elections,
            self.faults.iter().sum::<u64>(),
            self.crashes,
            self.digest
        )
    }
}

/// The first invariant that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}, step {step}, {at_ms} ms: {invariant} is broken: {detail}\nreplay: {replay}")]
pub struct Violation {
    /// Seed of the simulation.
    pub seed: u64,
    /// Number of the event after which the violation was found, from 1.
    pub step: u64,
    /// Virtual time in milliseconds.
    pub at_ms: u64,
    /// Name of the invariant.
    pub invariant: &'static str,
    /// What was observed.
    pub detail: String,
    /// Command that repeats the simulation.
    pub replay: String,
}

/// All invariants, by the names that code, tests and documents use.
pub const INVARIANTS: [&str; 42] = [
    "acked_survives",
    "ack_names_its_job",
    "one_result",
    "result_is_of_its_payload",
    "terminal_is_final",
    "no_repeat_in_calm",
    "no_run_while_held",
    "at_most_once",
    "handover_keeps",
    "waited_for",
    "key_is_one_job",
    "one_leader_a_term",
    "copy_is_refused",
    "old_disk_ends",
    "same_ledger",
    "never_over_capacity",
    "shares_hold",
    "not_too_early",
    "after_parents",
    "held_never_starts",
    "placed_as_updated",
    "limit_arrives",
    "nobody_forgotten",
    "fires_once",
    "batch_counts",
    "item_is_one_job",
    "queue_moves",
    "nobody_starves",
    "failing_node_is_avoided",
    "logs_complete",
    "told_once",
    "copies_kept",
    "vacancy_filled",
    "worker_is_empty",
    "leader_is_followed",
    "leader_returns",
    "load_is_harmless",
    "sent_once",
    "loss_is_noticed",
    "files_survive",
    "named_stays",
    "files_heal",
];

/// Reported for a panic whose text names no invariant.
pub const PANICKED: &str = "no_panic";

/// Runs a simulation. If the plan is verbose, `logger` receives a line for each important event.
///
/// # Errors
/// The first invariant that did not hold.
pub fn run(plan: &Plan, logger: &mut dyn FnMut(&str)) -> Result<Summary, Violation> {
    let nodes = plan.nodes.clamp(limits::NODES_MIN, limits::NODES_MAX);
    let minutes = plan.minutes.clamp(1, limits::MINUTES_MAX);
    let plan = Plan { nodes, minutes, ..*plan };
    if plan.seed >= limits::FIRST_SEED_WITH_FILES {
        let mut world = stored_files::FileWorld::new(&plan, logger);
        let result = catch_unwind(AssertUnwindSafe(|| world.simulate()))
            .unwrap_or_else(|panic| Err(to_violation(&*panic)));
        return result
            .map(|()| world.summary())
            .map_err(|violation| located(&plan, violation, world.summary().steps, world.now_ms()));
    }
    let mut world = World::new(&plan, logger);
    // Assertions in the node cores count as checks too.
    let result = catch_unwind(AssertUnwindSafe(|| world.simulate()))
        .unwrap_or_else(|panic| Err(to_violation(&*panic)));
    to_result(&plan, &world, result)
}

fn to_result(plan: &Plan, world: &World<'_>, result: CheckResult) -> Result<Summary, Violation> {
    let summary = Summary {
        steps: world.steps,
        jobs: world.checker.jobs.len() as u64,
        acknowledged: world.checker.acknowledged.len() as u64,
        elections: world.checker.elections(),
        faults: world.counts.faults,
        crashes: world.counts.crashes,
        attempts: world.checker.starts.len() as u64,
        reads: world.counts.reads,
        items: world.checker.steps.values().flat_map(|jobs| jobs.values().flatten()).count() as u64,
        digest: world.digest.value(),
    };
    result
        .map(|()| summary)
        .map_err(|violation| located(plan, violation, world.steps, world.now_us / limits::MS))
}

fn located(plan: &Plan, violation: InvariantViolation, step: u64, at_ms: u64) -> Violation {
    Violation {
        seed: plan.seed,
        step,
        at_ms,
        invariant: violation.invariant,
        detail: violation.detail,
        replay: format!(
            "understudy simulate --seed {} --nodes {} --minutes {}",
            plan.seed, plan.nodes, plan.minutes
        ),
    }
}

/// Converts a panic into a violation. An assertion may start with the name of its invariant and a colon.
fn to_violation(panic: &(dyn std::any::Any + Send)) -> InvariantViolation {
    let text =
        panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    let text = text.unwrap_or("without a word");
    let named = INVARIANTS.into_iter().find(|name| text.starts_with(name));
    InvariantViolation { invariant: named.unwrap_or(PANICKED), detail: text.to_string() }
}
