//! Workloads that measure a cluster over HTTP.

mod catch_up;
mod queue;
pub(crate) mod slots;

use std::path::Path;
use std::time::Duration;

use crate::cluster::{Cluster, leader_first};
use crate::failover::longest_gap_ms;
use crate::flags::{Http, HttpFlags, Workload};
use crate::limits::{FILLERS, NODES};
use crate::load::{LoadSlot, RunResult, StopRule, run};
use crate::machine::{self, Processors};
use crate::report::{DURABILITY, Report, Row, median};
use crate::steal_time::QuietRuns;
use crate::{Result, StepError};
use slots::{Submission, idle_fields};

/// Runs `bench http`. Prints each result when it is complete, then a table. Temporary clusters run `program`.
pub(crate) async fn run_all(plan: &HttpFlags, program: &Path) -> Result<()> {
    let (is_temporary, temporary) = (plan.at.is_empty(), std::env::temp_dir());
    let (nodes, scratch) = if is_temporary {
        let default = || temporary.join(format!("understudy-bench-{}", std::process::id()));
        (NODES, plan.scratch.clone().unwrap_or_else(default))
    } else {
        (plan.at.len(), temporary)
    };
    std::fs::create_dir_all(&scratch).map_err(|error| StepError::new("making the scratch folder", error))?;
    let report = &mut Report::new("understudy", DURABILITY, nodes, &scratch)?;
    let folder = scratch.join("cluster");
    let start = async || Cluster::start(program, &folder).await;
    let is_possible = |work: &Workload| is_temporary || !work.needs_own_cluster();
    let all: Vec<Workload> = Workload::ALL.into_iter().filter(is_possible).collect();
    for work in if plan.works.is_empty() { &all } else { &plan.works } {
        if !is_possible(work) {
            return Err(StepError::new("measuring", format!("{}: needs a cluster of its own", work.name())));
        }
        match work {
            Workload::Submit | Workload::SubmitBrief => submit(*work, plan, start, report).await?,
            Workload::Batch => {
                let (_cluster, addresses) = target(plan, start).await?;
                let slots = Submission::batch(&idle_fields()).slots(Http::One, &addresses, FILLERS).await?;
                report.add(measure(plan.run, plan.runs, slots, work.name(), 100).await?);
            }
            Workload::RoundTrip => {
                let (_cluster, addresses) = target(plan, start).await?;
                for (http, outstanding) in client_settings(plan) {
                    let slots = Submission::round_trip().slots(http, &addresses, outstanding).await?;
                    let row = measure(plan.run, plan.runs, slots, work.name(), 100).await?;
                    report.add(Row { http: http.name(), ..row });
                }
            }
            Workload::Drain => queue::drain(plan, start, report).await?,
            Workload::Programs => queue::programs(plan, start, report).await?,
            Workload::Failover => failover(plan, &mut start().await?, report).await?,
            Workload::Comeback => catch_up::comeback(plan, &mut start().await?, report).await?,
            Workload::Memory => queue::memory(plan, &start().await?, report).await?,
            Workload::Idle => idle(plan, &start().await?, report).await?,
        }
    }
    report.print_table()
}

/// Returns the addresses of the running cluster, or a new cluster with its addresses. The first is the leader's.
async fn target(
    plan: &HttpFlags,
    start: impl AsyncFn() -> Result<Cluster>,
) -> Result<(Option<Cluster>, Vec<String>)> {
    if !plan.at.is_empty() {
        return Ok((None, leader_first(&plan.at).await?));
    }
    let cluster = start().await?;
    let addresses = cluster.addresses().await?;
    Ok((Some(cluster), addresses))
}

/// Returns all combinations of HTTP version and number of open requests.
fn client_settings(plan: &HttpFlags) -> impl Iterator<Item = (Http, usize)> {
    plan.outstanding.iter().flat_map(|outstanding| plan.http.iter().map(|http| (*http, *outstanding)))
}

/// These measurements leave jobs in the queue, so each gets a new cluster, and does not slow down the next one. Other systems are
/// emptied in the same way.
async fn submit(
    work: Workload,
    plan: &HttpFlags,
    start: impl AsyncFn() -> Result<Cluster> + Copy,
    report: &mut Report,
) -> Result<()> {
    for &bytes in &plan.bytes {
        let submission =
            if work == Workload::Submit { Submission::one(bytes) } else { Submission::brief(bytes) };
        for (http, outstanding) in client_settings(plan) {
            let (cluster, addresses) = target(plan, start).await?;
            let processes = cluster.as_ref().map(Cluster::processes).unwrap_or_default();
            let slots = submission.slots(http, &addresses, outstanding).await?;
            // Includes the nodes, because they are child processes.
            let all_processes = [std::process::id()];
            let (nodes_ms, all_ms) = (machine::cpu_ms(&processes), machine::cpu_ms(&all_processes));
            let mut row = measure(plan.run, plan.runs, slots, work.name(), bytes).await?;
            if cluster.is_some() {
                let nodes_ms = machine::cpu_ms(&processes) - nodes_ms;
                let client_ms = (machine::cpu_ms(&all_processes) - all_ms).saturating_sub(nodes_ms);
                let per_job = |spent_ms: u64| {
                    let tenths_us = spent_ms * 10_000 / row.jobs.max(1);
                    format!("{}.{}", tenths_us / 10, tenths_us % 10)
                };
                let (nodes_us, client_us) = (per_job(nodes_ms), per_job(client_ms));
                row.note =
                    format!("{nodes_us} us of processor time a job, all nodes; {client_us} of who asks");
            }
            report.add(Row { http: http.name(), ..row });
        }
    }
    Ok(())
}

/// Measures the slots in `count` undisturbed runs (see [`steal_time`](crate::steal_time)), after a short warm-up.
pub(crate) async fn measure<S: LoadSlot>(
    time: Duration,
    count: usize,
    slots: Vec<S>,
    work: &'static str,
    bytes: usize,
) -> Result<Row> {
    let outstanding = slots.len();
    let (warm_up, mut slots) = run(slots, StopRule::after(time / 4)).await?;
    let (mut quiet_runs, mut jobs) = (QuietRuns::new(count), warm_up.jobs);
    while quiet_runs.needs_more() {
        let processors = Processors::now();
        let (result, returned) = run(slots, StopRule::after(time)).await?;
        slots = returned;
        jobs += result.jobs;
        quiet_runs.add(processors, result);
    }
    let (runs, lost_permille) = quiet_runs.selected();
    let row = Row::of(work, "jobs/s", runs.iter().map(RunResult::per_second).collect());
    let median_run = runs.iter().find(|run| run.per_second() == row.median).copied().unwrap_or_default();
    let (p50_us, p99_us) = (Some(median_run.p50_us), Some(median_run.p99_us));
    Ok(Row { outstanding, bytes, p50_us, p99_us, lost_permille, jobs, ..row })
}

async fn failover(plan: &HttpFlags, cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let mut gaps = Vec::new();
    for _ in 0..plan.runs {
        let addresses = cluster.addresses().await?;
        let connect = async |address: &[String]| Submission::one(100).slots(Http::One, address, 1).await;
        gaps.push(
            longest_gap_ms(&addresses, plan.run * 6, connect, async { cluster.kill(&addresses[0]) }).await?,
        );
        cluster.restart(&addresses[0]).await?;
    }
    report.add(Row::of("failover", "ms, longest gap", gaps));
    Ok(())
}

/// Measures memory and processor time of the nodes without any requests.
async fn idle(plan: &HttpFlags, cluster: &Cluster, report: &mut Report) -> Result<()> {
    let processes = cluster.processes();
    let (mut memory, mut load) = (Vec::new(), Vec::new());
    for _ in 0..plan.runs {
        let before_ms = machine::cpu_ms(&processes);
        let duration = plan.run * 3;
        tokio::time::sleep(duration).await;
        let spent_ms = machine::cpu_ms(&processes) - before_ms;
        memory.push(machine::memory_kib(&processes) / 1024);
        load.push(spent_ms * 1_000 / duration.as_millis().max(1) as u64);
    }
    let note = format!("{} thousandths of a core", median(&load));
    report.add(Row { note, ..Row::of("idle", "MiB, three nodes", memory) });
    report.add(Row::of("idle-cpu", "thousandths of a core, three nodes", load));
    Ok(())
}
