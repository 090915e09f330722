//! Creates a cgroup (version 2) for each attempt if the node may do so. The kernel then enforces the attempt's limits.
//!
//! ```text
//! BASE                   the cgroup in which the node started
//! ├─ understudy-node     the node and new supervisors: a cgroup that distributes memory must not contain processes itself
//! └─ understudy-jobs
//!    ├─ keeper.PID       a supervisor and its programs: pids.max
//!    └─ ATTEMPT          a program with a memory limit and all its descendants: memory.max, no swap, pids.max
//! ```
//! This works if the node is alone in a cgroup that was delegated to it (systemd: `Delegate=yes`). In an ordinary container it
//! does not, and the supervisor measures memory instead.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::os::cgroup_peak::CgroupPeak;
use crate::os::node_cgroup::{NodeCgroup, field};

const NODE: &str = "understudy-node";
const JOBS: &str = "understudy-jobs";
/// Controllers that the attempts' cgroups need.
const CONTROLLERS: [&str; 2] = ["memory", "pids"];

/// Returns the parent folder for the attempts' cgroups. Returns `None` if the node may not
/// create cgroups, and then changes nothing.
pub(crate) fn prepare(root: &Path) -> Option<PathBuf> {
    let own = NodeCgroup::new(root).folder()?;
    // After a stop and a resume, the process is still in the cgroup `understudy-node`.
    let base = if own.ends_with(NODE) { own.parent()?.to_path_buf() } else { own };
    let controllers = fs::read_to_string(base.join("cgroup.controllers")).ok()?;
    if !CONTROLLERS.iter().all(|wanted| controllers.split_ascii_whitespace().any(|one| one == *wanted)) {
        return None;
    }
    let (node, jobs) = (base.join(NODE), base.join(JOBS));
    let joined = create_folder(&node).and_then(|()| join(&node));
    let enabled = joined
        .and_then(|()| enable_controllers(&base))
        .and_then(|()| create_folder(&jobs))
        .and_then(|()| enable_controllers(&jobs));
    if enabled.is_err() {
        // Another process is in the cgroup, or the node may not change it. The node moves back to where it was.
        let _ = join(&base);
        let _ = fs::remove_dir(&node);
        return None;
    }
    Some(jobs)
}

/// Kills the processes in all cgroups below `jobs`, and removes these.
pub(crate) fn remove_all(jobs: &Path) {
    for leftover in fs::read_dir(jobs).into_iter().flatten().flatten() {
        AttemptCgroup { folder: leftover.path() }.remove();
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// Moves the calling process to this cgroup.
fn join(cgroup: &Path) -> io::Result<()> {
    fs::write(cgroup.join("cgroup.procs"), "0")
}

fn enable_controllers(cgroup: &Path) -> io::Result<()> {
    fs::write(cgroup.join("cgroup.subtree_control"), CONTROLLERS.map(|name| format!("+{name}")).join(" "))
}

/// Cgroup of one attempt.
#[derive(Debug)]
pub(crate) struct AttemptCgroup {
    folder: PathBuf,
}

impl AttemptCgroup {
    /// Creates the cgroup. A `memory_bytes` of 0 means no limit.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub(crate) fn create(jobs: &Path, name: &str, memory_bytes: u64, tasks: u64) -> io::Result<Self> {
        let folder = jobs.join(name);
        fs::create_dir(&folder)?;
        let cgroup = Self { folder };
        let write = |file: &str, text: String| fs::write(cgroup.folder.join(file), text);
        let limited = write("pids.max", tasks.to_string()).and_then(|()| {
            if memory_bytes == 0 {
                return Ok(());
            }
            write("memory.max", memory_bytes.to_string())?;
            // These files are absent if the kernel has no swap or cannot kill a cgroup as a whole.
            let _ = write("memory.swap.max", "0".into());
            let _ = write("memory.oom.group", "1".into());
            Ok(())
        });
        match limited {
            Ok(()) => Ok(cgroup),
            Err(error) => {
                cgroup.remove();
                Err(error)
            }
        }
    }

    /// Moves the calling process to this cgroup.
    pub(crate) fn join(&self) -> io::Result<()> {
        join(&self.folder)
    }

    /// Moves the calling process to the node's cgroup.
    pub(crate) fn leave(&self) -> io::Result<()> {
        let base = self.folder.parent().and_then(Path::parent);
        join(&base.ok_or(io::ErrorKind::NotFound)?.join(NODE))
    }

    /// Returns the file to which a process writes `0` to join the cgroup. Its later child processes join too.
    pub(crate) fn procs_file(&self) -> PathBuf {
        self.folder.join("cgroup.procs")
    }

    /// Returns true if the kernel killed a process in this cgroup for lack of memory, within the cgroup or outside.
    pub(crate) fn has_killed(&self) -> bool {
        self.has_counted("oom_kill")
    }

    /// Returns true if the kernel killed a process in this cgroup because the cgroup had reached its own limit.
    pub(crate) fn has_reached_limit(&self) -> bool {
        self.has_killed() && self.has_counted("oom")
    }

    fn has_counted(&self, event: &str) -> bool {
        field(&self.events_file(), event).is_some_and(|times| times > 0)
    }

    /// Returns the file in which the kernel counts its kills.
    pub(crate) fn events_file(&self) -> PathBuf {
        self.folder.join("memory.events")
    }

    /// Begins to measure the memory of the next program in this cgroup.
    pub(crate) fn measure_peak(&self) -> Option<CgroupPeak> {
        CgroupPeak::new(self.folder.join("memory.stat"))
    }

    /// Makes the kernel kill only the largest process when memory runs out, not all.
    pub(crate) fn kill_singly(&self) {
        let _ = fs::write(self.folder.join("memory.oom.group"), "0");
    }

    /// Kills all processes in the cgroup.
    pub(crate) fn kill(&self) {
        // Older kernels do not have this file. There, the supervisor finds and kills the processes.
        let _ = fs::OpenOptions::new()
            .write(true)
            .open(self.folder.join("cgroup.kill"))
            .and_then(|mut file| io::Write::write_all(&mut file, b"1"));
    }

    /// Kills all processes in the cgroup and removes it. If it cannot be removed, the next run of the node tries again.
    pub(crate) fn remove(&self) {
        self.kill();
        let _ = fs::remove_dir(&self.folder);
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Creates a root folder with a process in the cgroup `/pod`, which offers these controllers.
    fn root(controllers: &str) -> (TempDir, PathBuf) {
        let root = TempDir::new().unwrap();
        let pod = root.path().join("sys/fs/cgroup/pod");
        fs::create_dir_all(&pod).unwrap();
        fs::create_dir_all(root.path().join("proc/self")).unwrap();
        fs::write(root.path().join("proc/self/cgroup"), "0::/pod\n").unwrap();
        fs::write(pod.join("cgroup.controllers"), controllers).unwrap();
        (root, pod)
    }

    fn text(file: PathBuf) -> String {
        fs::read_to_string(file).unwrap()
    }

    #[test]
    fn a_node_in_a_cgroup_of_its_own_makes_one_for_each_attempt() {
        let (root, pod) = root("cpu memory pids\n");
        let jobs = prepare(root.path()).unwrap();
        assert_eq!(jobs, pod.join(JOBS));
        assert_eq!(text(pod.join(NODE).join("cgroup.procs")), "0");
        for parent in [&pod, &jobs] {
            assert_eq!(text(parent.join("cgroup.subtree_control")), "+memory +pids");
        }
        let cgroup = AttemptCgroup::create(&jobs, "7.1.0", 1 << 28, 4_096).unwrap();
        let folder = jobs.join("7.1.0");
        let contents = ["memory.max", "memory.swap.max", "memory.oom.group", "pids.max"]
            .map(|file| text(folder.join(file)));
        assert_eq!(contents, ["268435456", "0", "1", "4096"]);
        assert_eq!(cgroup.procs_file(), folder.join("cgroup.procs"));
        assert!(!cgroup.has_killed());
        fs::write(folder.join("memory.events"), "low 0\nmax 7\noom 1\noom_kill 1\noom_group_kill 1\n")
            .unwrap();
        assert!(cgroup.has_killed() && cgroup.has_reached_limit());
        fs::write(folder.join("memory.events"), "low 0\nmax 0\noom 0\noom_kill 1\noom_group_kill 0\n")
            .unwrap();
        assert!(cgroup.has_killed() && !cgroup.has_reached_limit(), "its node's container had no more");
        assert!(AttemptCgroup::create(&jobs, "7.1.0", 0, 1).is_err(), "two attempts never share one");
        // After a resume, the process is in the node's cgroup, and the same folder is found.
        fs::write(root.path().join("proc/self/cgroup"), format!("0::/pod/{NODE}\n")).unwrap();
        assert_eq!(prepare(root.path()), Some(jobs));
    }

    #[test]
    fn where_it_may_not_share_out_memory_everything_stays_as_it_is() {
        let (root_of_few, pod) = root("cpu pids\n");
        assert_eq!(prepare(root_of_few.path()), None);
        assert!(!pod.join(NODE).exists());
        let (root, pod) = root("memory pids\n");
        // The kernel refuses this write while another process is in the cgroup. Here a folder in place of the file does.
        fs::create_dir(pod.join("cgroup.subtree_control")).unwrap();
        assert_eq!(prepare(root.path()), None);
        assert_eq!(text(pod.join("cgroup.procs")), "0", "it went back");
        assert!(!pod.join(JOBS).exists());
    }
}
