//! Measures the processor time and memory of running programs. One task reads `/proc` for all of them, so a start costs nothing, and
//! a short program is never measured.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::time::ClockId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use system::clock::thread_cpu_time;
use system::processes::{MEASURED_PROCESSES, PROC, kib_field, proportional_bytes, stat, tree};

use crate::os::moment::Moment;

/// Least age of a program at its first measurement. The kernel counts processor time too coarsely for less.
pub const MEASURED_AFTER: Duration = Duration::from_millis(500);
/// Shortest pause between two measurements.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);
/// The pause is also this many times the processor time of the last measurement, which grows with the memory that programs share.
pub(crate) const PAUSE_FACTOR: u32 = 50;
/// Shared pages are not looked for if all other processes together have less than this fraction of the largest one's memory.
const NEGLIGIBLE_PART: u64 = 32;
const TICK_MS: u64 = 10;
/// A program's own process may be this much older than the moment at which the node has noted its start.
const OLDER_TICKS: u64 = 20;

/// What all processes of a program use together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramUsage {
    /// Thousandths of a core between the last two measurements.
    pub cpu_milli: u64,
    /// The highest `cpu_milli` so far.
    pub cpu_peak_milli: u64,
    /// Processor time so far.
    pub cpu_ms: u64,
    /// Resident memory. Shared pages count once.
    pub memory_bytes: u64,
    /// The highest `memory_bytes` so far, or the kernel's peak of a single process if that is higher.
    pub memory_peak_bytes: u64,
}

/// The measurements of one program.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct UsageMeter {
    supervisor_pid: i32,
    /// [`Sample::reaped_ticks`] and [`Sample::older_ticks`] at the first measurement. They are those of the supervisor's earlier programs.
    earlier_ticks: Option<u64>,
    /// The time of `usage.cpu_ms`.
    counted_at: Moment,
    usage: ProgramUsage,
}

/// The processes below a supervisor at one moment.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// Processor time of the processes that the supervisor has reaped.
    reaped_ticks: u64,
    /// Processor time of the others, with the descendants that they have reaped.
    ticks: u64,
    /// The part of `ticks` in processes that are older than the program: a reused interpreter.
    older_ticks: u64,
    memory_bytes: u64,
    process_peak_bytes: u64,
}

impl UsageMeter {
    pub(crate) fn new(supervisor_pid: i32, began: Moment) -> Self {
        Self { supervisor_pid, earlier_ticks: None, counted_at: began, usage: ProgramUsage::default() }
    }

    /// Returns `None` before the first measurement.
    pub(crate) fn usage(&self) -> Option<ProgramUsage> {
        self.earlier_ticks.map(|_| self.usage)
    }

    fn add(&mut self, sample: Sample, now: Moment) {
        let earlier_ticks = *self.earlier_ticks.get_or_insert(sample.reaped_ticks + sample.older_ticks);
        let cpu_ms = (sample.ticks + sample.reaped_ticks).saturating_sub(earlier_ticks) * TICK_MS;
        let usage = &mut self.usage;
        usage.cpu_milli = 0;
        // A process that is reaped during a measurement is missing in it. Its time returns with the next, and must not look like a burst.
        if let Some(used_ms) = cpu_ms.checked_sub(usage.cpu_ms) {
            usage.cpu_milli = used_ms * 1_000 / (now.since(self.counted_at).as_millis() as u64).max(1);
            (usage.cpu_ms, self.counted_at) = (cpu_ms, now);
        }
        usage.cpu_peak_milli = usage.cpu_peak_milli.max(usage.cpu_milli);
        usage.memory_bytes = sample.memory_bytes;
        usage.memory_peak_bytes =
            usage.memory_peak_bytes.max(sample.memory_bytes).max(sample.process_peak_bytes);
    }
}

/// Returns true if the kernel's peak of an ended program may be that of its supervisor, in whose memory it began.
pub(crate) fn is_inherited_peak(peak_bytes: u64, supervisor_pid: i32) -> bool {
    let status = fs::read_to_string(format!("{PROC}/{supervisor_pid}/status")).unwrap_or_default();
    // The kernel's counters are exact only to some pages for each processor.
    kib_field(&status, "VmHWM:").is_some_and(|bytes| peak_bytes <= bytes + (1 << 20))
}

/// Returns the processor time that this took.
pub(crate) fn measure<'a>(meters: impl Iterator<Item = &'a Mutex<Option<UsageMeter>>>) -> Duration {
    let before = thread_cpu_time();
    for shared in meters {
        let meter = *shared.lock();
        let Some(meter) = meter.filter(|meter| meter.counted_at.elapsed() >= MEASURED_AFTER) else {
            continue;
        };
        let Some((sample, now)) = sample(Path::new(PROC), meter.supervisor_pid, meter.counted_at) else {
            continue;
        };
        // If the program has ended meanwhile, the sample may be of the supervisor's next one.
        if let Some(meter) = shared.lock().as_mut() {
            meter.add(sample, now);
        }
    }
    thread_cpu_time().saturating_sub(before)
}

/// Reads the processes below a supervisor. Returns them with the moment of their processor times.
fn sample(proc: &Path, supervisor_pid: i32, began: Moment) -> Option<(Sample, Moment)> {
    let mut pids = tree(proc, supervisor_pid, MEASURED_PROCESSES).split_off(1);
    // A fork server is in the supervisor's group, and has the times of earlier programs.
    pids.retain(|pid| stat(proc, *pid).is_some_and(|stat| stat.group != supervisor_pid));
    // Parents come before their children, so a child that is reaped meanwhile does not count twice.
    let reaped_ticks = stat(proc, supervisor_pid)?.ended_children_ticks;
    let (mut ticks, mut older_ticks) = (0, 0);
    let began_ticks = ticks_since_boot(began);
    for stat in pids.iter().filter_map(|pid| stat(proc, *pid)) {
        let used = stat.own_ticks + stat.ended_children_ticks;
        ticks += used;
        if stat.start_ticks + OLDER_TICKS < began_ticks {
            older_ticks += used;
        }
    }
    let now = Moment::now();
    let (mut resident, mut process_peak_bytes) = (Vec::new(), 0);
    for process in pids.iter().map(|pid| proc.join(pid.to_string())) {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        process_peak_bytes = kib_field(&status, "VmHWM:").unwrap_or(0).max(process_peak_bytes);
        resident.extend(kib_field(&status, "VmRSS:").map(|bytes| (process, bytes)));
    }
    let largest = resident.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
    let mut memory_bytes: u64 = resident.iter().map(|(_, bytes)| bytes).sum();
    if memory_bytes - largest > largest / NEGLIGIBLE_PART {
        memory_bytes =
            resident.iter().map(|(process, bytes)| proportional_bytes(process).unwrap_or(*bytes)).sum();
    }
    Some((Sample { reaped_ticks, ticks, older_ticks, memory_bytes, process_peak_bytes }, now))
}

/// A moment on the clock by which the kernel dates the start of a process.
fn ticks_since_boot(moment: Moment) -> u64 {
    let now = ClockId::CLOCK_BOOTTIME.now().map(Duration::from).unwrap_or_default();
    now.saturating_sub(moment.elapsed()).as_millis() as u64 / TICK_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_programs_do_not_count_and_a_missed_process_is_no_burst() {
        let mut meter = UsageMeter::new(7, Moment::at(Duration::ZERO));
        assert_eq!(meter.usage(), None);
        let mut add = |second, reaped_ticks, ticks| {
            meter.add(
                Sample { reaped_ticks, ticks, ..Sample::default() },
                Moment::at(Duration::from_secs(second)),
            );
            meter.usage().map(|usage| (usage.cpu_ms, usage.cpu_milli, usage.cpu_peak_milli))
        };
        assert_eq!(add(1, 5_000, 200), Some((2_000, 2_000, 2_000)));
        assert_eq!(add(2, 5_000, 10), Some((2_000, 0, 2_000)));
        assert_eq!(add(3, 5_000, 600), Some((6_000, 2_000, 2_000)));
        assert_eq!(add(4, 5_300, 350), Some((6_500, 500, 2_000)), "an orphan has ended");
    }
}
