//! Describes the machine and measures the resources that processes use.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::{Result, StepError};

/// Duration of the disk measurement.
const DISK_TEST: Duration = Duration::from_millis(500);
const SYNC_BYTES: usize = 4 << 10;
/// Unit of processor times in `/proc`. Linux reports 100 units per second on all supported systems.
const JIFFY_MS: u64 = 10;

/// Returns cores, memory and kernel version.
pub(crate) fn describe() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = number_after(&text, "MemTotal:").unwrap_or(0);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{cores} cores, {} GiB, Linux {}", kib.div_ceil(1 << 20), kernel.trim())
}

/// Measures how often per second 4 KiB can be appended and synced in this folder.
pub(crate) fn syncs_per_second(folder: &Path) -> Result<u64> {
    let failed = |error: std::io::Error| StepError::new("trying the disk", error);
    let path = folder.join("disk-trial");
    let mut file = File::create(&path).map_err(failed)?;
    let (began, mut syncs) = (Instant::now(), 0_u64);
    while began.elapsed() < DISK_TEST {
        file.write_all(&[b'x'; SYNC_BYTES]).map_err(failed)?;
        file.sync_data().map_err(failed)?;
        syncs += 1;
    }
    let elapsed_ms = began.elapsed().as_millis().max(1) as u64;
    fs::remove_file(&path).map_err(failed)?;
    Ok(syncs * 1_000 / elapsed_ms)
}

/// Returns the proportional set size of these processes and their descendants, in KiB.
pub(crate) fn memory_kib(processes: &[u32]) -> u64 {
    let own = |process: u32| {
        let text = fs::read_to_string(format!("/proc/{process}/smaps_rollup")).unwrap_or_default();
        number_after(&text, "Pss:").unwrap_or(0)
    };
    processes.iter().map(|process| own(*process) + memory_kib(&children(*process))).sum()
}

/// Returns the processor time used by these processes and their descendants, in milliseconds.
pub(crate) fn cpu_ms(processes: &[u32]) -> u64 {
    let own = |process: u32| {
        let text = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        // The process name may contain spaces and brackets. Only numbers follow its closing bracket.
        let fields: Vec<&str> = text.rsplit(')').next().unwrap_or("").split_ascii_whitespace().collect();
        let jiffies =
            |index: usize| fields.get(index).and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
        (jiffies(11) + jiffies(12)) * JIFFY_MS
    };
    processes.iter().map(|process| own(*process) + cpu_ms(&children(*process))).sum()
}

/// Processor times since the machine was started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Processors {
    total: u64,
    lost: u64,
}

impl Processors {
    /// Reads the current times. They are zero if the kernel does not report them.
    pub(crate) fn now() -> Self {
        Self::read(&fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    fn read(text: &str) -> Self {
        let line = text.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or("");
        // User, nice, system, idle, I/O wait, two kinds of interrupts, steal. The guest times that follow are included in the
        // first two.
        let times: Vec<u64> =
            line.split_ascii_whitespace().take(8).filter_map(|time| time.parse().ok()).collect();
        Self { total: times.iter().sum(), lost: times.get(7).copied().unwrap_or(0) }
    }

    /// Returns the thousandths of time between the two values in which the host gave the processor to other virtual machines.
    pub(crate) fn lost_permille(self, later: Self) -> u64 {
        let (total, lost) = (later.total.saturating_sub(self.total), later.lost.saturating_sub(self.lost));
        lost * 1_000 / total.max(1)
    }
}

fn children(process: u32) -> Vec<u32> {
    let tasks = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let lists = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
    lists
        .flat_map(|list| list.split_ascii_whitespace().filter_map(|id| id.parse().ok()).collect::<Vec<u32>>())
        .collect()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_host_gave_to_others_is_read_from_the_kernels_line() {
        let before = Processors::read("cpu  100 0 50 800 10 0 30 10 7 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n");
        let later = Processors::read("cpu  180 0 70 860 20 0 40 30 7 0\n");
        assert_eq!(before.lost_permille(later), 100);
        assert_eq!(before.lost_permille(before), 0);
        assert_eq!(Processors::read("").lost_permille(Processors::default()), 0);
    }

    #[test]
    fn this_process_takes_memory_and_time() {
        let me = [std::process::id()];
        assert!(memory_kib(&me) > 0);
        let began = Instant::now();
        while cpu_ms(&me) == 0 {
            assert!(began.elapsed() < Duration::from_secs(20), "working takes processor time");
        }
    }
}
