//! Limits and priorities that programs inherit from their supervisor. They are set when they change, not for each program.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::lower_priority;
use super::memory::OomKillCounter;
use crate::os::attempt_cgroup::AttemptCgroup;

/// Tasks (processes and their threads) that a program may create in addition to the existing ones.
pub(super) const TASKS: u64 = 4_096;
/// How long a count of the machine's tasks is used.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// What programs inherit from this supervisor.
pub(super) struct InheritedLimits {
    /// Cgroup of the supervisor and of its programs without a memory limit.
    pub(super) cgroup: Option<AttemptCgroup>,
    open_files: Option<u64>,
    tasks_counted: Option<Instant>,
}

impl InheritedLimits {
    /// Sets what is the same for all programs.
    pub(super) fn new() -> Self {
        // If memory is exhausted, the kernel first kills the largest process with this value. The supervisor is the smallest one.
        // Programs also run if the kernel refuses these settings.
        let _ = fs::write("/proc/self/oom_score_adj", "1000");
        // A program that wants a core file can raise the soft limit.
        let _ =
            getrlimit(Resource::RLIMIT_CORE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_CORE, 0, hard));
        lower_priority();
        Self { cgroup: None, open_files: None, tasks_counted: None }
    }

    /// Limits the open files of the next programs. `None` leaves the limit as it is.
    pub(super) fn limit_open_files(&mut self, open_files: Option<u64>) -> nix::Result<()> {
        if let Some(limit) = open_files.filter(|_| open_files != self.open_files) {
            let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
            setrlimit(Resource::RLIMIT_NOFILE, limit.min(hard_limit), hard_limit)?;
            self.open_files = open_files;
        }
        Ok(())
    }

    /// Limits the tasks of the next programs: by a cgroup of the supervisor below `jobs`, or by the number of tasks of this user.
    pub(super) fn limit_tasks(&mut self, jobs: Option<&Path>, oom_kills: &mut OomKillCounter) {
        if self.cgroup.is_some() {
            return;
        }
        self.cgroup = jobs.and_then(|jobs| {
            let name = format!("keeper.{}", std::process::id());
            let cgroup = AttemptCgroup::create(jobs, &name, 0, TASKS + 1).ok()?;
            if cgroup.join().is_err() {
                cgroup.remove();
                return None;
            }
            *oom_kills = OomKillCounter::new(Path::new("/"));
            Some(cgroup)
        });
        if self.cgroup.is_none() && self.tasks_counted.is_none_or(|at| at.elapsed() >= COUNT_TIMEOUT) {
            self.tasks_counted = Some(Instant::now());
            // The kernel counts tasks by user and does not limit root. Only the soft limit can be raised again.
            if let Some((tasks, hard_limit)) = max_tasks() {
                let _ = setrlimit(Resource::RLIMIT_NPROC, tasks, hard_limit);
            }
        }
    }

    /// Leaves the supervisor's cgroup and removes it. `jobs` has not changed since the cgroup was created.
    pub(super) fn end(self) {
        if let Some(cgroup) = self.cgroup
            && cgroup.leave().is_ok()
        {
            cgroup.remove();
        }
    }
}

/// Returns how many tasks the user of this process may have, and the hard limit: all tasks that exist on the machine, and [`TASKS`]
/// more. Returns `None` if that is unknown.
fn max_tasks() -> Option<(u64, u64)> {
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NPROC).ok()?;
    let line = fs::read_to_string("/proc/loadavg").ok()?;
    let existing: u64 = line.split_ascii_whitespace().nth(3)?.split_once('/')?.1.parse().ok()?;
    Some((hard_limit.min(existing + TASKS), hard_limit))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn a_supervisor_joins_one_cgroup_for_all_its_programs_and_leaves_it_at_its_end() {
        let base = tempfile::TempDir::new().unwrap();
        let (jobs, node) = (base.path().join("understudy-jobs"), base.path().join("understudy-node"));
        fs::create_dir(&jobs).unwrap();
        fs::create_dir(&node).unwrap();
        let mut limits = InheritedLimits { cgroup: None, open_files: None, tasks_counted: None };
        let mut oom_kills = OomKillCounter::new(base.path());
        for _ in 0..2 {
            limits.limit_tasks(Some(&jobs), &mut oom_kills);
        }
        let made: Vec<PathBuf> = fs::read_dir(&jobs).unwrap().flatten().map(|entry| entry.path()).collect();
        let [own] = &made[..] else { panic!("{made:?}") };
        let text = |folder: &Path, file: &str| fs::read_to_string(folder.join(file)).unwrap();
        // The supervisor counts too.
        assert_eq!((text(own, "pids.max"), text(own, "cgroup.procs")), ("4097".into(), "0".into()));
        assert!(limits.tasks_counted.is_none(), "no limit for all tasks of the user");
        limits.end();
        assert_eq!(text(&node, "cgroup.procs"), "0");
    }
}
