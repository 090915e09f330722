//! What this process uses of the machine.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

/// What cannot be read is 0.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    /// Processor time, without that of child processes.
    pub cpu: Duration,
    /// Memory that is not swapped out.
    pub resident_bytes: u64,
    /// Open file descriptors.
    pub open_files: u64,
}

impl ProcessUsage {
    /// Asks the kernel.
    #[must_use]
    pub fn now() -> Self {
        let cpu_us = getrusage(UsageWho::RUSAGE_SELF)
            .map_or(0, |usage| (usage.user_time() + usage.system_time()).num_microseconds());
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let resident = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<u64>().ok());
        Self {
            cpu: Duration::from_micros(cpu_us.unsigned_abs()),
            resident_bytes: resident.unwrap_or(0) << 10,
            open_files: std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
        }
    }
}
