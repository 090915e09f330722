//! Reads the limits and the use of this process's cgroup, for versions 1 and 2.
//!
//! Any level above the process may have a limit. The tightest limit counts, together with the use of its level. In a container,
//! the mount often begins at the container's own level, while `/proc/self/cgroup` names the path from outside. So a path that
//! does not exist is read as the root of the mount.

use std::fs;
use std::path::{Path, PathBuf};

/// Most levels of nesting that are read.
const LEVELS: usize = 32;

/// Reads the cgroup of this process below a root folder.
#[derive(Debug)]
pub(crate) struct NodeCgroup {
    proc_file: PathBuf,
    mount: PathBuf,
}

/// Processor time of a cgroup that has a quota.
#[derive(Debug)]
pub(crate) struct CgroupCpu {
    /// Quota in thousandths of a core.
    pub(crate) quota_milli: u32,
    /// Time used so far.
    pub(crate) used_us: u64,
    /// File that contains the used time.
    pub(crate) file: PathBuf,
}

impl NodeCgroup {
    pub(crate) fn new(root: &Path) -> Self {
        Self { proc_file: root.join("proc/self/cgroup"), mount: root.join("sys/fs/cgroup") }
    }

    /// Returns the innermost folder of version 2. Returns `None` if the process has no such cgroup.
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        self.levels("").into_iter().next()
    }

    /// Returns processor quota and use. Returns `None` if no quota is tighter than the machine's cores.
    pub(crate) fn cpu(&self, cores_milli: u32) -> Option<CgroupCpu> {
        let quota = |read: fn(&Path) -> Option<u32>, levels: &[PathBuf]| {
            let limits = levels.iter().filter_map(|level| Some((read(level)?, level.clone())));
            limits.filter(|(milli, _)| *milli < cores_milli).min_by_key(|(milli, _)| *milli)
        };
        let levels = self.levels("");
        if let Some((quota_milli, level)) = quota(quota_v2, &levels) {
            let file = level.join("cpu.stat");
            return Some(CgroupCpu { quota_milli, used_us: field(&file, "usage_usec")?, file });
        }
        let (quota_milli, level) = quota(quota_v1, &self.levels("cpu"))?;
        // The accounting may have its own hierarchy, which has the same levels within a container.
        let own = level.join("cpuacct.usage");
        let file = if own.exists() { own } else { self.levels("cpuacct").first()?.join("cpuacct.usage") };
        Some(CgroupCpu { quota_milli, used_us: number(&file)? / 1_000, file })
    }

    /// Returns used memory and its limit. Returns `None` if no limit is tighter than the machine's memory. File pages that the
    /// kernel can drop at once do not count as used.
    pub(crate) fn memory_bytes(&self, host_bytes: u64) -> Option<(u64, u64)> {
        let tightest = |levels: Vec<PathBuf>, file: &str| {
            let limits = levels.into_iter().filter_map(|level| Some((number(&level.join(file))?, level)));
            limits.filter(|(bytes, _)| *bytes < host_bytes).min_by_key(|(bytes, _)| *bytes)
        };
        let (limit, level, current, inactive) = tightest(self.levels(""), "memory.max")
            .map(|(limit, level)| (limit, level, "memory.current", "inactive_file"))
            .or_else(|| {
                let (limit, level) = tightest(self.levels("memory"), "memory.limit_in_bytes")?;
                Some((limit, level, "memory.usage_in_bytes", "total_inactive_file"))
            })?;
        let droppable = field(&level.join("memory.stat"), inactive).unwrap_or(0);
        Some((number(&level.join(current))?.saturating_sub(droppable), limit))
    }

    /// Returns the file in which `oom_kill` counts the processes that the kernel has killed for lack of memory. Returns `None` if
    /// the kernel does not count them.
    pub(crate) fn memory_kills_file(&self) -> Option<PathBuf> {
        let counting = |levels: Vec<PathBuf>, file: &str| {
            levels.iter().map(|level| level.join(file)).find(|file| field(file, "oom_kill").is_some())
        };
        counting(self.levels(""), "memory.events")
            .or_else(|| counting(self.levels("memory"), "memory.oom_control"))
    }

    /// Returns the folders of this process's cgroup for a controller, innermost first. An empty controller means version 2.
    fn levels(&self, controller: &str) -> Vec<PathBuf> {
        let Some((mount, path)) = self.mount_and_path(controller) else { return Vec::new() };
        let innermost = mount.join(path.trim_start_matches('/'));
        if !innermost.is_dir() {
            return vec![mount];
        }
        innermost
            .ancestors()
            .take(LEVELS)
            .take_while(|level| level.starts_with(&mount))
            .map(Path::to_path_buf)
            .collect()
    }

    fn mount_and_path(&self, controller: &str) -> Option<(PathBuf, String)> {
        let text = fs::read_to_string(&self.proc_file).ok()?;
        let (names, path) = text.lines().find_map(|line| {
            let (_, rest) = line.split_once(':')?;
            let (names, path) = rest.split_once(':')?;
            names.split(',').any(|name| name == controller).then(|| (names.to_owned(), path.to_owned()))
        })?;
        // A process outside the root of its cgroup namespace has a path with `..`, which does not exist below the mount.
        let path = if path.contains("..") { String::new() } else { path };
        let mounts = [self.mount.join(controller), self.mount.join(names)];
        Some((mounts.into_iter().find(|mount| mount.is_dir())?, path))
    }
}

/// Reads `cpu.max`: `QUOTA PERIOD` or `max PERIOD`, in microseconds.
fn quota_v2(level: &Path) -> Option<u32> {
    let text = fs::read_to_string(level.join("cpu.max")).ok()?;
    let (quota, period) = text.trim().split_once(' ')?;
    milli(quota.parse().ok()?, period.parse().ok()?)
}

/// Divides `cpu.cfs_quota_us` by `cpu.cfs_period_us`. A quota of -1 means no limit.
fn quota_v1(level: &Path) -> Option<u32> {
    milli(number(&level.join("cpu.cfs_quota_us"))?, number(&level.join("cpu.cfs_period_us"))?)
}

fn milli(quota_us: u64, period_us: u64) -> Option<u32> {
    u32::try_from(quota_us.checked_mul(1_000)?.checked_div(period_us)?).ok().map(|milli| milli.max(1))
}

/// Reads a file that contains one number. Returns `None` also for `max` and -1.
fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Returns the number after a word at the start of a line.
pub(crate) fn field(file: &Path, word: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(word)?.strip_prefix(' ')?.trim().parse().ok())
}
