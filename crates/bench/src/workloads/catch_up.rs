//! Measures submissions while a follower that has missed many jobs catches up.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::queue::fill;
use super::slots::{IDLE_CLASS, Submission};
use crate::cluster::{Cluster, status};
use crate::flags::{Http, HttpFlags};
use crate::limits::{DRAIN_TIMEOUT, POLL_INTERVAL};
use crate::load::{StopRule, run};
use crate::report::{Report, Row, median};
use crate::{Result, StepError};

/// Text in a node's log when a snapshot has replaced its log.
const BY_SNAPSHOT: &str = "by a snapshot";

/// Submits to the remaining nodes without a pause, before the follower is killed and again from its restart on. Each figure
/// covers half the length of a run.
pub(super) async fn comeback(plan: &HttpFlags, cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let mut addresses = cluster.addresses().await?;
    let follower = addresses.pop().ok_or_else(|| StepError::new("choosing a follower", "there is none"))?;
    let outstanding = plan.outstanding.iter().copied().max().unwrap_or(1).min(256);
    let mut slots = Submission::one(100).slots(Http::One, &addresses, outstanding).await?;
    let mut rate = async || {
        let (result, returned) = run(std::mem::take(&mut slots), StopRule::after(plan.run / 2)).await?;
        slots = returned;
        Ok::<u64, StepError>(result.per_second())
    };
    // The first run is a warm-up.
    rate().await?;
    let mut before = Vec::new();
    for _ in 0..plan.runs * 2 {
        before.push(rate().await?);
    }
    cluster.kill(&follower)?;
    fill(&addresses, plan.missed as u64, &format!("\"class\":\"{IDLE_CLASS}\"")).await?;
    // A snapshot in progress ends with the deletion of log entries that the follower would need, so wait for that.
    let began = Instant::now();
    while cluster.makes_snapshot(&addresses) && began.elapsed() < DRAIN_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
    let two_nodes = rate().await?;
    let (began, is_back) = (Instant::now(), Cell::new(false));
    let restart_follower = async {
        cluster.restart(&follower).await?;
        wait_for_follower(&addresses[0], &follower).await?;
        is_back.set(true);
        Ok::<Duration, StepError>(began.elapsed())
    };
    let submit = async {
        let mut rates = vec![rate().await?];
        while !is_back.get() {
            rates.push(rate().await?);
        }
        Ok::<Vec<u64>, StepError>(rates)
    };
    let (catch_up_time, rates_meanwhile) = tokio::try_join!(restart_follower, submit)?;
    let method = if cluster.console(&follower)?.contains(BY_SNAPSHOT) { BY_SNAPSHOT } else { "by the log" };
    let note = format!(
        "lowest {}; {} with three nodes, {two_nodes} with two; caught up after {} ms {method}, {} jobs behind",
        rates_meanwhile.iter().min().copied().unwrap_or(0),
        median(&before),
        catch_up_time.as_millis(),
        plan.missed
    );
    report.add(Row { note, outstanding, bytes: 100, ..Row::of("comeback", "jobs/s", rates_meanwhile) });
    Ok(())
}

/// Waits until the follower has as many jobs as the leader had just before.
async fn wait_for_follower(leader: &str, follower: &str) -> Result<()> {
    // A busy node may answer too late, which counts as no answer.
    let count = async |address: &str| Some(status(address).await.ok()?.jobs.values().sum::<u64>());
    let began = Instant::now();
    while began.elapsed() < DRAIN_TIMEOUT {
        let leader_jobs = count(leader).await;
        sleep(POLL_INTERVAL).await;
        if leader_jobs.is_some() && count(follower).await >= leader_jobs {
            return Ok(());
        }
    }
    Err(StepError::new("waiting for a follower", format!("not level after {} s", DRAIN_TIMEOUT.as_secs())))
}
