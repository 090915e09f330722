//! Finds and kills processes of attempts whose supervisor is gone.
//!
//! A supervisor leads a session, and its descendants stay in that session unless they create their own. Such a descendant is
//! still found by `UNDERSTUDY_DIR` in its environment, unless it cleared that. Before a program starts, the supervisor's pid, its
//! start time and the machine's boot id are on disk. Together they identify the process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Result};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getpgrp, getpid};
use system::processes::{self, PROC, ProcStat};

use super::stuck::Processes;

/// Most bytes read of one process's environment.
const ENVIRON_BYTES: u64 = 1 << 20;
/// Pause between two checks whether all processes are gone.
const CHECK_PAUSE: Duration = Duration::from_millis(10);

/// Sessions to kill: the pid of the supervisor that leads the session, and its start time in ticks.
pub(crate) type OrphanSessions = BTreeMap<i32, u64>;

/// Records a running supervisor on disk. Returns the path of the record, which the caller removes later, and the start time.
pub(crate) fn record_supervisor(folder: &Path, supervisor_pid: i32) -> Result<(PathBuf, u64)> {
    let start_ticks = processes::stat(Path::new(PROC), supervisor_pid).map_or(0, |stat| stat.start_ticks);
    let path = folder.join(supervisor_pid.to_string());
    let text = format!("{start_ticks} {}\n", machine_boot());
    // The folder may be gone: programs that clean `/tmp` remove files that were not written for days.
    fs::write(&path, &text).or_else(|_| fs::create_dir_all(folder).and_then(|()| fs::write(&path, &text)))?;
    Ok((path, start_ticks))
}

/// Returns the supervisors recorded by an earlier run of the node, without those of an earlier boot of the machine.
pub(crate) fn read_records(folder: &Path) -> Result<OrphanSessions> {
    let boot = machine_boot();
    let mut sessions = OrphanSessions::new();
    for entry in fs::read_dir(folder)?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let Ok(text) = fs::read_to_string(entry.path()) else { continue };
        // A record that a crash left empty belongs to a supervisor without a start request, so there is nothing to kill.
        if let Some((ticks, noted_boot)) = text.trim_end().split_once(' ')
            && noted_boot == boot
            && let Ok(ticks) = ticks.parse()
        {
            sessions.insert(pid, ticks);
        }
    }
    Ok(sessions)
}

/// Kills all processes of these sessions and all processes whose `UNDERSTUDY_DIR` is below `folder`. Repeats this until none is
/// left or `timeout` has passed. Returns those that are left.
pub(crate) fn kill_all(sessions: &OrphanSessions, folder: &Path, timeout: Duration) -> Processes {
    let end = Instant::now() + timeout;
    loop {
        let left = kill_once(sessions, folder);
        if left.is_empty() || Instant::now() >= end {
            return left;
        }
        std::thread::sleep(CHECK_PAUSE);
    }
}

fn kill_once(sessions: &OrphanSessions, folder: &Path) -> Processes {
    let proc = Path::new(PROC);
    let own_pid = getpid();
    let mut found = Processes::new();
    for pid in processes::all(proc) {
        let Some(stat) = processes::stat(proc, pid) else { continue };
        let ours = in_session(proc, sessions, &stat) || (!stat.zombie && works_in(proc, pid, folder));
        if !ours || pid == own_pid.as_raw() || stat.group == getpgrp().as_raw() {
            continue;
        }
        if stat.zombie {
            // As the first process of a container, this process inherits orphans and must reap them. Supervisors
            // are reaped by the code that started them.
            if stat.parent == own_pid.as_raw() && !sessions.contains_key(&pid) {
                let _ = waitpid(Pid::from_raw(pid), Some(WaitPidFlag::WNOHANG));
            }
            continue;
        }
        found.insert(pid, stat.start_ticks);
        // Killing the whole group at once also stops a program that forks all the time. Errors mean that the process is gone.
        let _ = killpg(Pid::from_raw(stat.group), Signal::SIGKILL);
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    found
}

fn in_session(proc: &Path, sessions: &OrphanSessions, stat: &ProcStat) -> bool {
    let Some(&start_ticks) = sessions.get(&stat.session) else { return false };
    // A leader with this pid but another start time leads another session. The pid of a dead leader is
    // not reused while its session has members.
    match processes::stat(proc, stat.session) {
        Some(leader) => leader.start_ticks == start_ticks,
        None => stat.start_ticks >= start_ticks,
    }
}

/// Returns true if the process was started with `UNDERSTUDY_DIR` below this folder.
fn works_in(proc: &Path, pid: i32, folder: &Path) -> bool {
    let mut environ = Vec::new();
    let Ok(file) = File::open(proc.join(pid.to_string()).join("environ")) else { return false };
    if file.take(ENVIRON_BYTES).read_to_end(&mut environ).is_err() {
        return false;
    }
    let mut below = b"UNDERSTUDY_DIR=".to_vec();
    below.extend_from_slice(folder.as_os_str().as_bytes());
    below.push(b'/');
    environ.split(|byte| *byte == 0).any(|variable| variable.starts_with(&below))
}

/// Returns the id of the machine's boot. Pids and start times are valid only within one boot.
fn machine_boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .map_or_else(|_| "unknown".into(), |id| id.trim().into())
}
