//! Measures the peak of the memory that a program needs in its cgroup.
//!
//! A limit also counts memory that is resident in no process, above all files in `/dev/shm` or another tmpfs. The
//! kernel's own `memory.peak` would not do: it includes the page cache, which grows up to the limit.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The fields of `memory.stat` whose memory the kernel cannot reclaim without swap.
const NEEDED: [&str; 5] = ["anon", "shmem", "pagetables", "kernel_stack", "slab_unreclaimable"];
/// Time between two measurements.
const PAUSE: Duration = Duration::from_millis(250);

/// The measurements of one program.
#[derive(Debug)]
pub(crate) struct CgroupPeak {
    stat_file: PathBuf,
    /// The lowest measurement. A program without a limit shares the cgroup with its supervisor, and with the
    /// files that earlier programs have left.
    others_bytes: u64,
    peak_bytes: u64,
    /// When the next measurement is due.
    pub(crate) next: Instant,
}

impl CgroupPeak {
    /// To be called before the program starts.
    pub(crate) fn new(stat_file: PathBuf) -> Option<Self> {
        let others_bytes = needed_bytes(&stat_file)?;
        Some(Self { stat_file, others_bytes, peak_bytes: 0, next: Instant::now() + PAUSE })
    }

    /// Returns the peak so far.
    pub(crate) fn measure(&mut self) -> u64 {
        self.next = Instant::now() + PAUSE;
        if let Some(bytes) = needed_bytes(&self.stat_file) {
            self.others_bytes = self.others_bytes.min(bytes);
            self.peak_bytes = self.peak_bytes.max(bytes - self.others_bytes);
        }
        self.peak_bytes
    }
}

fn needed_bytes(stat_file: &Path) -> Option<u64> {
    let text = fs::read_to_string(stat_file).ok()?;
    let fields = text.lines().filter_map(|line| line.split_once(' '));
    fields.filter(|(name, _)| NEEDED.contains(name)).map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_files_in_memory_count_for_the_peak_but_neither_earlier_ones_nor_the_page_cache() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let set = |anon: u64, shmem: u64, cache: u64| {
            let text = format!("anon {anon}\nfile {}\nshmem {shmem}\nanon_thp {anon}\n", shmem + cache);
            fs::write(&file, text).unwrap();
        };
        set(1, 500, 0);
        let mut peak = CgroupPeak::new(file.path().into()).unwrap();
        set(21, 600, 9_000);
        assert_eq!(peak.measure(), 120);
        set(1, 0, 9_000);
        assert_eq!(peak.measure(), 120);
        set(1, 300, 0);
        assert_eq!(peak.measure(), 300, "the earlier files were deleted");
    }
}
