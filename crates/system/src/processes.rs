//! Reads what the kernel reports about processes below a `proc` folder. Tests pass a folder of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Folder where the kernel lists processes.
pub const PROC: &str = "/proc";
/// Most processes included in one measurement.
pub const MEASURED_PROCESSES: usize = 10_000;

/// Fields of `/proc/PID/stat` that this program uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcStat {
    /// True if the process has exited but is not reaped yet.
    pub zombie: bool,
    /// True if it runs, or waits for a processor or a disk. False if it sleeps until some event.
    pub is_busy: bool,
    /// Pid of the parent.
    pub parent: i32,
    /// Process group.
    pub group: i32,
    /// Session.
    pub session: i32,
    /// Processor time of the process itself, in ticks of 10 ms.
    pub own_ticks: u64,
    /// Processor time of its reaped descendants, in ticks of 10 ms.
    pub ended_children_ticks: u64,
    /// Number of threads.
    pub threads: u64,
    /// Start time in ticks of 10 ms since the machine started. Together with the pid, it identifies the process.
    pub start_ticks: u64,
}

/// Reads the status of a process. Returns `None` if the process does not exist.
pub fn stat(proc: &Path, pid: i32) -> Option<ProcStat> {
    let line = fs::read_to_string(proc.join(pid.to_string()).join("stat")).ok()?;
    parse(&line)
}

fn parse(line: &str) -> Option<ProcStat> {
    // The name in parentheses may contain blanks and parentheses, so fields are counted from the last parenthesis.
    let fields: Vec<&str> = line[line.rfind(')')? + 1..].split_ascii_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let id = |at: usize| fields.get(at)?.parse::<i32>().ok();
    Some(ProcStat {
        zombie: *fields.first()? == "Z",
        is_busy: matches!(*fields.first()?, "R" | "D"),
        parent: id(1)?,
        group: id(2)?,
        session: id(3)?,
        own_ticks: number(11)?.saturating_add(number(12)?),
        ended_children_ticks: number(13)?.saturating_add(number(14)?),
        threads: number(17)?,
        start_ticks: number(19)?,
    })
}

/// Reads the name of a process: the first 15 bytes of its program's name.
pub fn name(proc: &Path, pid: i32) -> Option<String> {
    let name = fs::read(proc.join(pid.to_string()).join("comm")).ok()?;
    Some(String::from_utf8_lossy(&name).trim_end().to_owned())
}

/// Whether a process has a handler for this signal. The kernel knows that until the process is reaped.
pub fn catches_signal(proc: &Path, pid: i32, signal: i32) -> bool {
    is_in_mask(&proc.join(pid.to_string()), "SigCgt:", signal)
}

/// The umask of this process. It is the strictest for a moment, because reading it means setting it.
#[must_use]
pub fn umask() -> u32 {
    use nix::sys::stat::{Mode, umask};

    let mask = umask(Mode::S_IRWXG | Mode::S_IRWXO);
    umask(mask);
    mask.bits()
}

/// Whether this process ignores SIGHUP, as it does under `nohup`.
pub fn ignores_hangup() -> bool {
    const SIGHUP: i32 = 1;
    is_in_mask(&Path::new(PROC).join("self"), "SigIgn:", SIGHUP)
}

fn is_in_mask(process: &Path, field: &str, signal: i32) -> bool {
    let Ok(status) = fs::read_to_string(process.join("status")) else { return false };
    let Some(mask) = status.lines().find_map(|line| line.strip_prefix(field)) else { return false };
    u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & (1 << (signal - 1)) != 0)
}

/// Reads the proportional size from `smaps_rollup`, where each process has its part of shared pages.
pub fn proportional_bytes(process: &Path) -> Option<u64> {
    kib_field(&fs::read_to_string(process.join("smaps_rollup")).ok()?, "Pss:")
}

/// Returns the bytes of a line such as `VmRSS:  1024 kB`.
pub fn kib_field(text: &str, name: &str) -> Option<u64> {
    let kib = text.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB"))?;
    kib.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the pids of all processes.
pub fn all(proc: &Path) -> Vec<i32> {
    let Ok(entries) = fs::read_dir(proc) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns a process of this machine and its descendants, as many as a node would measure.
#[must_use]
pub fn process_tree(pid: i32) -> Vec<i32> {
    tree(Path::new(PROC), pid, MEASURED_PROCESSES)
}

/// Returns a process and its descendants, parents before children, at most `max` processes.
pub fn tree(proc: &Path, pid: i32, max: usize) -> Vec<i32> {
    // Kernels without CONFIG_PROC_CHILDREN do not list children. There, the parent of each process is read instead.
    let by_parent = if lists_children(proc, pid) { None } else { Some(by_parent(proc)) };
    let mut found = vec![pid];
    let mut known = BTreeSet::from([pid]);
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        next += 1;
        let children = match &by_parent {
            Some(by_parent) => by_parent.get(&parent).cloned().unwrap_or_default(),
            None => children(proc, parent),
        };
        for child in children {
            if found.len() < max && known.insert(child) {
                found.push(child);
            }
        }
    }
    found
}

/// Returns true if the kernel lists the children of this process, or if the process is gone.
fn lists_children(proc: &Path, pid: i32) -> bool {
    let first =
        fs::read_dir(proc.join(pid.to_string()).join("task")).ok().and_then(|mut all| all.next()?.ok());
    first.is_none_or(|thread| thread.path().join("children").exists() || !thread.path().exists())
}

/// Returns the children of every process, by the parent's pid.
fn by_parent(proc: &Path) -> BTreeMap<i32, Vec<i32>> {
    let mut children = BTreeMap::<i32, Vec<i32>>::new();
    for pid in all(proc) {
        if let Some(stat) = stat(proc, pid) {
            children.entry(stat.parent).or_default().push(pid);
        }
    }
    children
}

/// Returns the children of all threads of a process.
fn children(proc: &Path, pid: i32) -> Vec<i32> {
    let Ok(threads) = fs::read_dir(proc.join(pid.to_string()).join("task")) else { return Vec::new() };
    let lists =
        threads.flatten().filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    lists
        .flat_map(|list| list.split_ascii_whitespace().filter_map(|id| id.parse().ok()).collect::<Vec<_>>())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_blanks_and_parentheses_does_not_shift_the_fields() {
        let line = "42 (a) b (c)) S 7 40 41 0 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 5555 1 2 3";
        let stat = parse(line).unwrap();
        assert_eq!((stat.parent, stat.group, stat.session), (7, 40, 41));
        assert_eq!((stat.own_ticks, stat.ended_children_ticks, stat.start_ticks), (30, 70, 5555));
        assert!(!stat.zombie);
        assert!(parse("nonsense").is_none());
    }

    #[test]
    fn where_the_kernel_lists_no_children_their_parents_are_asked_for() {
        let proc = tempfile::TempDir::new().unwrap();
        for (pid, parent) in [(1, 0), (7, 1), (8, 7), (9, 8), (10, 1)] {
            let folder = proc.path().join(pid.to_string());
            fs::create_dir_all(folder.join("task").join(pid.to_string())).unwrap();
            let rest = "1 1 0 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 5555 1 2 3";
            fs::write(folder.join("stat"), format!("{pid} (sh) S {parent} {rest}")).unwrap();
        }
        assert_eq!(tree(proc.path(), 7, 100), [7, 8, 9]);
    }

    #[test]
    fn this_process_is_the_root_of_its_tree() {
        let me = i32::try_from(std::process::id()).unwrap();
        assert!(stat(Path::new(PROC), me).is_some());
        assert_eq!(tree(Path::new(PROC), me, 100)[0], me);
        assert!(all(Path::new(PROC)).contains(&me));
    }
}
