//! The idle timeout and the time limit of an ephemeral node, which end it as SIGTERM does, and the time that it has left.

use std::future::pending;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use protocol::placement_hints::Lifetime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::settings::Settings;

/// `worker.sbatch` asks for its signal 30 s before the end of the allocation, and Slurm sends it up to 60 s earlier.
const SLURM_SIGNAL_MS: u64 = 90_000;

/// The start of the time limit. It belongs to the process, because `/stop` and a resume do not renew the limit.
static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);

/// How long this node stays: until its time limit or the end of its allocation, whichever comes first.
pub(crate) fn left(settings: &Settings) -> Lifetime {
    if !settings.ephemeral {
        return Lifetime::Lasting;
    }
    let mut lifetime = Lifetime::Unknown;
    if let Some(limit_ms) = settings.time_limit_ms {
        let passed_ms = u64::try_from(STARTED.elapsed().as_millis()).unwrap_or(u64::MAX);
        lifetime = Lifetime::Left(limit_ms.saturating_sub(passed_ms));
    }
    if let Some(end_ms) = settings.allocation.end_wall_ms {
        let left_ms = end_ms.saturating_sub(SLURM_SIGNAL_MS).saturating_sub(system::clock::wall_ms());
        lifetime = lifetime.min(Lifetime::Left(left_ms));
    }
    lifetime
}

/// Whether the node holds an attempt, or a result that the leader has not confirmed. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Activity(watch::Sender<bool>);

impl Activity {
    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.0.send_if_modified(|known| std::mem::replace(known, is_busy) != is_busy);
    }

    /// Returns when the node has not been busy for this long.
    async fn idle_for(&self, time: Duration) {
        let mut busy = self.0.subscribe();
        loop {
            // Fails only if the sender is dropped, and `self` holds it.
            let _ = busy.wait_for(|is_busy| !is_busy).await;
            if timeout(time, busy.changed()).await.is_err() {
                return;
            }
        }
    }
}

/// Returns when the idle timeout or the time limit is over, and logs which. Never returns if there is neither.
pub(crate) async fn until_over(settings: &Settings, activity: &Activity) {
    let idle = async {
        let Some(ms) = settings.idle_timeout_ms else { return pending().await };
        activity.idle_for(Duration::from_millis(ms)).await;
        tracing::info!(name: "leaving", "has had no job for its idle timeout of {ms} ms");
    };
    let limit = async {
        let Some(ms) = settings.time_limit_ms else { return pending().await };
        sleep(Duration::from_millis(ms).saturating_sub(STARTED.elapsed())).await;
        tracing::info!(name: "leaving", "has reached its time limit of {ms} ms");
    };
    tokio::select! {
        () = idle => {}
        () = limit => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_idle_time_begins_anew_after_a_long_job_and_after_one_that_takes_no_time() {
        let (activity, began) = (Activity::default(), tokio::time::Instant::now());
        let jobs = async {
            for (pause_s, job_s) in [(9, 30), (9, 0)] {
                sleep(Duration::from_secs(pause_s)).await;
                activity.set_busy(true);
                if job_s > 0 {
                    sleep(Duration::from_secs(job_s)).await;
                }
                activity.set_busy(false);
            }
        };
        let idle = async {
            activity.idle_for(Duration::from_secs(10)).await;
            began.elapsed().as_secs()
        };
        assert_eq!(tokio::join!(jobs, idle).1, 9 + 30 + 9 + 10);
    }
}
