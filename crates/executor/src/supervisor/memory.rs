//! Measures how much memory an attempt takes, and detects whether the kernel killed processes for lack of memory.
//!
//! Used if the attempt has no cgroup. A cheap sum is computed first. Only if that exceeds the limit, a second sum counts shared
//! pages once. A limit of the address space would not do: programs reserve much memory that they never use, and a program that is
//! refused memory exits with an exit code of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::unistd::{SysconfVar, sysconf};
use system::processes::{MEASURED_PROCESSES, proportional_bytes, tree};

use crate::os::node_cgroup::{NodeCgroup, field};
use crate::plan::control::MemoryKill;

/// Assumed highest rate at which a program takes memory. The next measurement is early enough to notice the limit at this rate.
const BYTES_PER_MS: u64 = 4 << 20;
/// Shortest and longest time between two measurements.
const INTERVAL_MS: (u64, u64) = (20, 250);

/// Measures the memory of all descendants of a process.
#[derive(Debug)]
pub(super) struct MemoryMeter {
    limit_bytes: u64,
    page_bytes: u64,
    next: Instant,
    /// The last measurement.
    processes: Vec<MeasuredProcess>,
}

/// The memory of one process.
#[derive(Clone, Copy, Debug)]
pub(super) struct MeasuredProcess {
    pub(super) pid: i32,
    pub(super) bytes: u64,
}

fn total_bytes(processes: &[MeasuredProcess]) -> u64 {
    processes.iter().map(|process| process.bytes).fold(0, u64::saturating_add)
}

impl MemoryMeter {
    /// Returns `None` if there is no limit.
    pub(super) fn new(limit_bytes: u64, now: Instant) -> Option<Self> {
        let page_bytes =
            sysconf(SysconfVar::PAGE_SIZE).ok().flatten().and_then(|bytes| u64::try_from(bytes).ok());
        (limit_bytes > 0).then(|| Self {
            limit_bytes,
            page_bytes: page_bytes.unwrap_or(4096),
            next: now,
            processes: Vec::new(),
        })
    }

    /// Returns the time of the next measurement.
    pub(super) fn next(&self) -> Instant {
        self.next
    }

    /// The processes of the last measurement.
    pub(super) fn processes(&self) -> &[MeasuredProcess] {
        &self.processes
    }

    /// By how much they exceeded the limit.
    pub(super) fn excess_bytes(&self) -> u64 {
        total_bytes(&self.processes).saturating_sub(self.limit_bytes)
    }

    /// Measures if it is time to do so. Returns the limit if it is exceeded, else `None`. The supervisor and its fork server
    /// do not count.
    pub(super) fn measure(
        &mut self,
        proc: &Path,
        (supervisor_pid, server_pid): (i32, Option<i32>),
        now: Instant,
    ) -> Option<MemoryKill> {
        if now < self.next {
            return None;
        }
        let mut all = tree(proc, supervisor_pid, MEASURED_PROCESSES);
        all.retain(|pid| Some(*pid) != server_pid);
        let each = |of: &dyn Fn(&Path) -> u64| -> Vec<MeasuredProcess> {
            all.iter()
                .skip(1)
                .map(|&pid| MeasuredProcess { pid, bytes: of(&proc.join(pid.to_string())) })
                .collect()
        };
        let resident = |process: &Path| resident_pages(process).saturating_mul(self.page_bytes);
        let mut processes = each(&resident);
        if total_bytes(&processes) > self.limit_bytes {
            processes = each(&|process| proportional_bytes(process).unwrap_or_else(|| resident(process)));
        }
        let bytes = total_bytes(&processes);
        self.processes = processes;
        let room_ms = self.limit_bytes.saturating_sub(bytes) / BYTES_PER_MS;
        self.next = now + Duration::from_millis(room_ms.clamp(INTERVAL_MS.0, INTERVAL_MS.1));
        (bytes > self.limit_bytes).then_some(MemoryKill::Limit { bytes: self.limit_bytes })
    }
}

/// Reads the resident pages, the second number in `statm`. Returns 0 if the process is gone.
fn resident_pages(process: &Path) -> u64 {
    let line = fs::read_to_string(process.join("statm")).unwrap_or_default();
    line.split_ascii_whitespace().nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0)
}

/// Counts processes that the kernel killed for lack of memory in this process's cgroup, which usually is its container.
#[derive(Debug)]
pub(super) struct OomKillCounter {
    file: Option<PathBuf>,
    before: u64,
}

impl OomKillCounter {
    pub(super) fn new(root: &Path) -> Self {
        let mut counter = Self { file: NodeCgroup::new(root).memory_kills_file(), before: 0 };
        counter.restart();
        counter
    }

    /// Starts counting anew.
    pub(super) fn restart(&mut self) {
        self.before = self.kills();
    }

    /// Returns true if the kernel has killed a process since the start. It may belong to another attempt in the same container.
    pub(super) fn has_killed(&self) -> bool {
        self.kills() > self.before
    }

    fn kills(&self) -> u64 {
        self.file.as_ref().and_then(|file| field(file, "oom_kill")).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn write(root: &Path, file: &str, text: &str) {
        let path = root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Creates a supervisor with pid 7 and its children 8 and 9, which share most of their memory.
    fn family(root: &Path, (resident, proportional_kib): (u64, u64)) {
        write(root, "7/task/7/children", "8 9");
        write(root, "7/statm", "99999999 99999999 0 0 0 0 0");
        for pid in [8, 9] {
            write(root, &format!("{pid}/statm"), &format!("900000 {resident} 1 1 0 1 0"));
            let rollup = format!(
                "5-7 ---p 0 0:0 0 [rollup]\nRss: 9 kB\nPss:      {proportional_kib} kB\nPss_Dirty: 1 kB\n"
            );
            write(root, &format!("{pid}/smaps_rollup"), &rollup);
        }
    }

    #[test]
    fn what_is_shared_counts_once_and_what_the_keeper_takes_not_at_all() {
        let folder = TempDir::new().unwrap();
        let now = Instant::now();
        let mut meter = MemoryMeter::new(1 << 20, now).unwrap();
        let pages = (1 << 20) / meter.page_bytes;
        family(folder.path(), (pages, 400));
        assert_eq!(meter.measure(folder.path(), (7, None), now), None);
        family(folder.path(), (pages, 600));
        assert_eq!(meter.measure(folder.path(), (7, None), now), None, "not before its time");
        let over = meter.measure(folder.path(), (7, None), meter.next());
        assert_eq!(over, Some(MemoryKill::Limit { bytes: 1 << 20 }));
        assert!(MemoryMeter::new(0, now).is_none());
    }

    #[test]
    fn the_less_room_the_sooner_is_measured_again() {
        let folder = TempDir::new().unwrap();
        let now = Instant::now();
        let after = |limit: u64| {
            let mut meter = MemoryMeter::new(limit, now).unwrap();
            family(folder.path(), ((100 << 20) / meter.page_bytes, 0));
            assert_eq!(meter.measure(folder.path(), (7, None), now), None);
            (meter.next() - now).as_millis()
        };
        assert_eq!([after(201 << 20), after(600 << 20), after(9 << 30)], [20, 100, 250]);
    }

    #[test]
    fn kills_of_the_kernel_are_told_in_both_versions_of_cgroups() {
        for (file, text) in [
            ("sys/fs/cgroup/job/memory.events", "low 0\noom 3\noom_kill N\noom_group_kill 0\n"),
            ("sys/fs/cgroup/memory/job/memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill N\n"),
        ] {
            let folder = TempDir::new().unwrap();
            let line = if text.starts_with("low") { "0::/job\n" } else { "4:memory:/job\n0::/\n" };
            write(folder.path(), "proc/self/cgroup", line);
            write(folder.path(), file, &text.replace('N', "4"));
            let mut oom_kills = OomKillCounter::new(folder.path());
            assert!(!oom_kills.has_killed());
            write(folder.path(), file, &text.replace('N', "5"));
            assert!(oom_kills.has_killed(), "{file}");
            oom_kills.restart();
            assert!(!oom_kills.has_killed(), "{file}");
        }
    }
}
