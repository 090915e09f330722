//! Measures this node's load: in its cgroup if that has a limit, else in its own processes and the machine.
//!
//! ```text
//! processor   quota in the cgroup?  yes: the cgroup's use and quota     no: the node and its child processes, all cores
//! memory      limit in the cgroup?  yes: the cgroup's use and limit     no: the machine's
//! pressure    files in the cgroup?  yes: the cgroup's                   no: the machine's
//! ```
//! An [`Allocation`] lowers both totals. The memory in use is then that of the node and its child processes. So it is for
//! nodes that share a machine, until that is nearly full.
//!
//! Pressure is how long work waited for a processor or for memory (the kernel's pressure stall information).
//!
//! All arithmetic uses integers. A limit that cannot be read counts as no limit, never as an error.

#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::{Pid, getpid};
use protocol::Load;
use sysinfo::{MemoryRefreshKind, System};
use system::processes::{PROC, kib_field, stat, tree};
use text::parse_milli;

use crate::executor::accounts::Runners;
use crate::executor::allocation::Allocation;
use crate::os::node_cgroup::NodeCgroup;

/// Shortest time between two measurements of processor time. An earlier call returns the last value.
const LEAST_INTERVAL: Duration = Duration::from_millis(20);
/// Finding the node's descendants takes a file for each of their threads, so each adds this much to the pause between two searches.
const THREAD_PAUSE_MS: u64 = 4;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// How long processor time must stay lower before that value is accepted. A process that is reaped between two reads is
/// missing from only one sum. A process that left the tree stays missing.
const LONGEST_DIP: Duration = Duration::from_secs(2);
/// From this use of its memory on, a shared machine is full for each of its nodes, whoever has filled it.
const FULL_PERCENT: u64 = 90;

/// Measures the node's load.
#[derive(Debug)]
pub struct LoadMeter {
    cgroup: NodeCgroup,
    proc: PathBuf,
    cores_milli: u32,
    allocation: Allocation,
    runners: Option<Arc<Runners>>,
    system: Option<System>,
    data: PathBuf,
    last_sample: Option<CpuSample>,
    last_own: Option<OwnUse>,
    dip: Duration,
    smoothed_milli: u32,
}

/// What the node and its descendants use.
#[derive(Clone, Copy, Debug)]
struct OwnUse {
    at: Instant,
    pause: Duration,
    /// With that of ended processes.
    used_us: u64,
    /// Without what they map from files.
    memory_bytes: u64,
}

/// Processor time used up to a moment, from one source.
#[derive(Clone, Debug)]
struct CpuSample {
    at: Instant,
    /// File of the cgroup. `None` for the node's own processes.
    source: Option<PathBuf>,
    used_us: u64,
}

impl LoadMeter {
    /// Creates a meter that reads `proc` and `sys` below `root` (`/`, or a folder made by a test). Cores and memory are always
    /// those of the real machine. Disk space is measured for the folder `data`.
    #[must_use]
    pub fn new(root: &Path, data: &Path) -> Self {
        Self {
            cgroup: NodeCgroup::new(root),
            proc: root.join("proc"),
            cores_milli: cores().saturating_mul(1_000),
            allocation: Allocation::default(),
            runners: None,
            system: System::new().ok(),
            data: data.to_path_buf(),
            last_sample: None,
            last_own: None,
            dip: Duration::ZERO,
            smoothed_milli: 0,
        }
    }

    /// Limits the node to this part of the machine.
    #[must_use]
    pub fn within(self, allocation: Allocation) -> Self {
        Self { allocation, ..self }
    }

    /// Counts the processes of these runners as the node's, whose descendants they are not.
    #[must_use]
    pub fn with_runners(self, runners: Arc<Runners>) -> Self {
        Self { runners: Some(runners), ..self }
    }

    /// Returns the current load. Processor use is the average since the last call, slightly smoothed, and 0 at the
    /// first call. Takes less than a millisecond.
    pub fn load(&mut self) -> Load {
        let now = Instant::now();
        let host = self.memory_bytes();
        let (mut memory_used_bytes, mut memory_total_bytes) =
            self.cgroup.memory_bytes(host.1).unwrap_or(host);
        if let Some(allocated) = self.allocation.memory_bytes.filter(|bytes| *bytes < memory_total_bytes) {
            memory_total_bytes = allocated;
            memory_used_bytes = self.own_use(now).memory_bytes.min(allocated);
        } else if self.allocation.is_shared && memory_used_bytes < memory_total_bytes / 100 * FULL_PERCENT {
            // The sum has shared pages once for each forked process.
            memory_used_bytes = self.own_use(now).memory_bytes.min(memory_used_bytes);
        }
        let cores_milli = self.cores_milli;
        let (at, used_us, source, mut cpu_total_milli) = match self.cgroup.cpu(cores_milli) {
            Some(cpu) => (now, cpu.used_us, Some(cpu.file), cpu.quota_milli),
            None => {
                let own = self.own_use(now);
                (own.at, own.used_us, None, cores_milli)
            }
        };
        if let Some(cores) = self.allocation.cores {
            cpu_total_milli = cpu_total_milli.min(cores.saturating_mul(1_000));
        }
        // A quota holds only on average, so the use may exceed it for a moment. It cannot exceed the number of cores.
        self.measure(at, used_us, source, cores_milli);
        let disk = system::free_space(&self.data);
        Load {
            cpu_used_milli: self.smoothed_milli,
            cpu_total_milli,
            memory_used_bytes,
            memory_total_bytes,
            disk_free_bytes: disk.map_or(0, |space| space.free_bytes),
            disk_total_bytes: disk.map_or(0, |space| space.total_bytes),
            cpu_pressure_permille: self.pressure_permille("cpu"),
            memory_pressure_permille: self.pressure_permille("memory"),
        }
    }

    fn measure(&mut self, at: Instant, used_us: u64, source: Option<PathBuf>, max_milli: u32) {
        let new = CpuSample { at, source, used_us };
        let Some(last_sample) =
            self.last_sample.as_ref().filter(|last_sample| last_sample.source == new.source)
        else {
            self.last_sample = Some(new);
            return;
        };
        let elapsed = at.duration_since(last_sample.at);
        if elapsed < LEAST_INTERVAL {
            return;
        }
        let spent_us = used_us.saturating_sub(last_sample.used_us);
        self.dip = if used_us < last_sample.used_us { self.dip + elapsed } else { Duration::ZERO };
        let kept_us = if self.dip > LONGEST_DIP { used_us } else { used_us.max(last_sample.used_us) };
        let elapsed_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX).max(1);
        let milli =
            u32::try_from(spent_us.saturating_mul(1_000) / elapsed_us).unwrap_or(u32::MAX).min(max_milli);
        // The average of a whole second is smooth enough.
        self.smoothed_milli = if elapsed.as_secs() > 0 { milli } else { self.smoothed_milli.midpoint(milli) };
        self.last_sample = Some(CpuSample { used_us: kept_us, ..new });
    }
}

/// Most processes of this node that are measured. Further processes are left out.
const PROCESSES: usize = 2_000;
/// The kernel reports processor times in hundredths of a second on all architectures of Rust, except two obsolete ones.
const TICK_US: u64 = 10_000;

/// Returns true if this process has no child processes. One system call is cheaper than reading a file for each
/// thread, and an idle node does this often.
fn has_no_children() -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    matches!(waitid(Id::All, flags), Err(Errno::ECHILD))
}

/// Returns the number of cores that this process may run on. The standard library would
/// also apply a quota, rounded to whole cores.
fn cores() -> u32 {
    let allowed = sched_getaffinity(Pid::from_raw(0));
    let count =
        allowed.map_or(1, |set| (0..CpuSet::count()).filter(|core| set.is_set(*core) == Ok(true)).count());
    u32::try_from(count).unwrap_or(u32::MAX).max(1)
}

/// What the kernel says about the machine and about the processes of this node.
impl LoadMeter {
    /// Returns used and total memory of the machine. Memory that is not available counts as used. Returns zeros if unknown.
    fn memory_bytes(&mut self) -> (u64, u64) {
        let Some(system) = &mut self.system else { return (0, 0) };
        system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
        let total = system.total_memory();
        (total.saturating_sub(system.available_memory()), total)
    }

    /// Measures this process and its descendants, or returns the last measurement during its pause. The time of a reaped process moves
    /// to its parent's sum. Parents are read first, so a move during the reads may be missed once but never counts twice.
    fn own_use(&mut self, now: Instant) -> OwnUse {
        if let Some(last) = self.last_own.filter(|last| now <= last.at + last.pause) {
            return last;
        }
        let own_pid = getpid().as_raw();
        let is_alone = self.proc == Path::new(PROC) && has_no_children();
        let (mut ticks, mut threads, mut memory_bytes) = (0, 0, 0);
        let mut pids = if is_alone { vec![own_pid] } else { tree(&self.proc, own_pid, PROCESSES) };
        for starter in self.runners.iter().flat_map(|runners| runners.starters()) {
            pids.extend(tree(&self.proc, starter, PROCESSES.saturating_sub(pids.len())));
        }
        for pid in pids {
            if let Some(stat) = stat(&self.proc, pid) {
                ticks += stat.own_ticks + stat.ended_children_ticks;
                threads += stat.threads;
            }
            if self.allocation.is_shared || self.allocation.memory_bytes.is_some() {
                let status = fs::read_to_string(self.proc.join(format!("{pid}/status"))).unwrap_or_default();
                memory_bytes += kib_field(&status, "RssAnon:").unwrap_or(0);
            }
        }
        let pause = Duration::from_millis(threads * THREAD_PAUSE_MS).min(LONGEST_PAUSE);
        *self.last_own.insert(OwnUse { at: now, pause, used_us: ticks * TICK_US, memory_bytes })
    }

    /// Returns the share of the last ten seconds in which a task waited for `what` (`cpu`,
    /// `memory`), in permille: in this node's cgroup (version 2), or else on the machine. Returns 0 if unknown.
    fn pressure_permille(&self, what: &str) -> u32 {
        let own = self.cgroup.folder().map(|folder| folder.join(format!("{what}.pressure")));
        let mut files = own.into_iter().chain([self.proc.join("pressure").join(what)]);
        files.find_map(|file| some_avg10_permille(&fs::read_to_string(file).ok()?)).unwrap_or(0)
    }
}

/// Reads the value from a line such as `some avg10=12.34 avg60=…`.
fn some_avg10_permille(text: &str) -> Option<u32> {
    let line = text.lines().find_map(|line| line.strip_prefix("some "))?;
    let percent = line.split_whitespace().find_map(|word| word.strip_prefix("avg10="))?;
    u32::try_from(parse_milli(percent, 100)? / 100).ok()
}
