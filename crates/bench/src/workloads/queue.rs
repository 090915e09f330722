//! Measures how fast a worker empties a full queue or runs programs, and how much memory queued jobs need.

use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::sleep;

use super::slots::{Submission, idle_fields, payload_field};
use crate::cluster::{Cluster, status};
use crate::flags::{Http, HttpFlags};
use crate::limits::{
    DRAIN_SLOTS, DRAIN_TIMEOUT, FILLERS, POLL_INTERVAL, PROGRAMS, SETTLE_INTERVAL, SETTLE_SAMPLES,
    SETTLED_SAMPLES,
};
use crate::load::{RunResult, StopRule, per_second, run};
use crate::machine::{self, Processors};
use crate::report::{Report, Row};
use crate::steal_time::QuietRuns;
use crate::{Result, StepError};

const MIB_KIB: u64 = 1 << 10;
/// JSON field of jobs that only the worker of [`Cluster::add_worker`] may run.
const WORKER_FIELD: &str = "\"requires\":{\"bench\":\"1\"}";

/// Submits `jobs` jobs in batches.
pub(super) async fn fill(addresses: &[String], jobs: u64, fields: &str) -> Result<RunResult> {
    let slots = Submission::batch(fields).slots(Http::One, addresses, FILLERS).await?;
    let (filled, _) = run(slots, StopRule { time: Duration::MAX, jobs }).await?;
    Ok(filled)
}

/// Queues jobs that require a header, then adds the only worker with that header. The time is measured from the last check
/// without an ended job to the first one with all jobs ended, so it excludes the time that the worker needs to join.
pub(super) async fn drain(
    plan: &HttpFlags,
    start: impl AsyncFn() -> Result<Cluster>,
    report: &mut Report,
) -> Result<()> {
    let mut quiet_runs = QuietRuns::new(plan.runs);
    while quiet_runs.needs_more() {
        let mut cluster = start().await?;
        let addresses = cluster.addresses().await?;
        let fields = format!("\"class\":\"echo\",{WORKER_FIELD},{}", payload_field());
        let filled = fill(&addresses, plan.drained as u64, &fields).await?;
        cluster.add_worker(DRAIN_SLOTS)?;
        let processors = Processors::now();
        quiet_runs.add(processors, drain_rate(&addresses[0], filled.jobs).await?);
    }
    let (runs, lost_permille) = quiet_runs.selected();
    let note = format!("{} queued, one worker with {DRAIN_SLOTS} slots", plan.drained);
    report.add(Row { note, bytes: 100, lost_permille, ..Row::of("drain", "jobs/s", runs) });
    Ok(())
}

/// A way to run `true` as a job, and the command with which `xargs` does the same.
struct ProgramKind {
    /// Names of the rows: the jobs, `xargs`, and their ratio.
    works: [&'static str; 3],
    what: &'static str,
    fields: &'static str,
    command: &'static [&'static str],
}

const PROGRAM_KINDS: [ProgramKind; 3] = [
    ProgramKind {
        works: ["programs-fixed", "programs-fixed-xargs", "programs-fixed-ratio"],
        what: "jobs of a class with the command `true`",
        fields: r#""class":"fixed","payload":"""#,
        command: &["true"],
    },
    ProgramKind {
        works: ["programs", "programs-xargs", "programs-ratio"],
        what: "scripts `true`",
        fields: r#""class":"sh","payload":"true""#,
        command: &["sh", "-c", "true"],
    },
    ProgramKind {
        works: ["programs-exec", "programs-exec-xargs", "programs-exec-ratio"],
        what: "jobs of `exec true`",
        fields: r#""class":"sh","payload":"exec \"$@\"\n","args":["true"]"#,
        command: &["true"],
    },
];

/// Queues small programs of each kind, then adds the only worker that may run them. Each run also measures `xargs`, which starts the
/// same programs without a record of them.
pub(super) async fn programs(
    plan: &HttpFlags,
    start: impl AsyncFn() -> Result<Cluster>,
    report: &mut Report,
) -> Result<()> {
    let (count, slots) = PROGRAMS;
    for ProgramKind { works: [work, xargs_work, ratio_work], what, fields, command } in PROGRAM_KINDS {
        let mut quiet_runs = QuietRuns::new(plan.runs);
        while quiet_runs.needs_more() {
            let mut cluster = start().await?;
            let addresses = cluster.addresses().await?;
            let filled = fill(&addresses, count, &format!("{fields},{WORKER_FIELD}")).await?;
            cluster.add_worker(slots)?;
            let processors = Processors::now();
            let rate = drain_rate(&addresses[0], filled.jobs).await?;
            drop(cluster);
            quiet_runs.add(processors, (rate, xargs_rate(command, count, slots).await?));
        }
        let (runs, lost_permille) = quiet_runs.selected();
        let ratios = runs.iter().map(|(ours, xargs)| ours * 100 / xargs.max(&1)).collect();
        let (ours, xargs): (Vec<u64>, Vec<u64>) = runs.into_iter().unzip();
        let note = format!("{count} {what}, one worker with {slots} slots");
        report.add(Row { note, lost_permille, ..Row::of(work, "jobs/s", ours) });
        let note = format!("the same with `xargs -P{slots} -I{{}} {}`", command.join(" "));
        report.add(Row { note, lost_permille, ..Row::of(xargs_work, "programs/s", xargs) });
        report.add(Row { lost_permille, ..Row::of(ratio_work, "% of xargs", ratios) });
    }
    Ok(())
}

/// Returns how many programs `xargs` starts a second.
async fn xargs_rate(command: &[&str], count: u64, at_once: usize) -> Result<u64> {
    let failed = |error: std::io::Error| StepError::new("running xargs", error);
    let began = Instant::now();
    let mut xargs = Command::new("xargs")
        // With `-n1`, each program would get its line as an argument, and `true` takes nearly twice as long with one.
        .args([format!("-P{at_once}").as_str(), "-I{}"])
        .args(command)
        .stdin(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    if let Some(mut lines) = xargs.stdin.take() {
        lines.write_all("x\n".repeat(count as usize).as_bytes()).await.map_err(failed)?;
    }
    let status = xargs.wait().await.map_err(failed)?;
    if !status.success() {
        return Err(StepError::new("running xargs", status));
    }
    Ok(per_second(count, began.elapsed()))
}

/// Returns the jobs per second. `queued` is passed in, because a node may already have deleted the first ended jobs.
async fn drain_rate(address: &str, queued: u64) -> Result<u64> {
    let (began, mut last_without_end) = (Instant::now(), Instant::now());
    while began.elapsed() < DRAIN_TIMEOUT {
        let checked_at = Instant::now();
        let jobs = status(address).await?.jobs;
        let count = |state: &str| jobs.get(state).copied().unwrap_or(0);
        let ended = count("succeeded");
        if ended == 0 {
            last_without_end = checked_at;
        } else if count("queued") + count("running") == 0 {
            return Ok(per_second(queued, last_without_end.elapsed()));
        }
        sleep(POLL_INTERVAL / 2).await;
    }
    Err(StepError::new("draining a queue", format!("not empty after {} s", DRAIN_TIMEOUT.as_secs())))
}

/// Measures the leader's memory with queued jobs compared to idle, and submissions before and after.
pub(super) async fn memory(plan: &HttpFlags, cluster: &Cluster, report: &mut Report) -> Result<()> {
    let addresses = cluster.addresses().await?;
    let leader = [cluster.process(&addresses[0])?];
    let outstanding = plan.outstanding.iter().copied().max().unwrap_or(1).min(256);
    let rate = async |report: &mut Report, queued: u64| {
        let slots = Submission::one(100).slots(Http::One, &addresses, outstanding).await?;
        let (result, _) = run(slots, StopRule::after(plan.run)).await?;
        let note = format!("with {queued} queued; longest {} ms", result.longest_us / 1_000);
        let row = Row::of("submit-queued", "jobs/s", vec![result.per_second()]);
        let (p50_us, p99_us) = (Some(result.p50_us), Some(result.p99_us));
        report.add(Row { note, outstanding, bytes: 100, p50_us, p99_us, ..row });
        Ok::<u64, StepError>(result.jobs)
    };
    let idle_kib = machine::memory_kib(&leader);
    let mut queued = rate(report, 0).await?;
    for target in &plan.queued {
        let filled = fill(&addresses, (*target as u64).saturating_sub(queued), &idle_fields()).await?;
        queued += filled.jobs;
        let (max_kib, kib) = wait_for_stable_memory(&leader).await;
        let over_kib = kib.saturating_sub(idle_kib);
        let note = format!(
            "{queued} queued, over {} MiB idle; filled at {} jobs/s; up to {} MiB while a snapshot was made",
            idle_kib / MIB_KIB,
            filled.per_second(),
            max_kib.saturating_sub(idle_kib) / MIB_KIB
        );
        let row = Row::of("memory", "MiB over idle, leader", vec![over_kib / MIB_KIB]);
        report.add(Row { note, bytes: 100, ..row });
    }
    rate(report, queued).await?;
    Ok(())
}

/// Waits until the memory usage is stable and returns its maximum and final value in KiB. Filling the queue makes a snapshot due,
/// which is written in this time.
async fn wait_for_stable_memory(processes: &[u32]) -> (u64, u64) {
    let (mut max_kib, mut before_kib, mut similar) = (0, 0, 0);
    for _ in 0..SETTLE_SAMPLES {
        sleep(SETTLE_INTERVAL).await;
        let kib = machine::memory_kib(processes);
        max_kib = max_kib.max(kib);
        similar = if kib.abs_diff(before_kib) * 100 <= kib { similar + 1 } else { 0 };
        before_kib = kib;
        if similar == SETTLED_SAMPLES {
            break;
        }
    }
    (max_kib, before_kib)
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn xargs_gives_a_program_no_more_arguments_than_a_job_does() {
        super::xargs_rate(&["sh", "-c", "test $# = 0", "sh"], 3, 2).await.unwrap();
        super::xargs_rate(&["false"], 3, 2).await.unwrap_err();
    }
}
