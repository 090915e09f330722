//! Ends the processes that the program of a job or an item leaves behind. Its parent is a subreaper, and so inherits all of them.

use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid};
use serde::{Deserialize, Serialize};
use system::processes::{PROC, name, stat, tree};

/// Longest time for killing the remaining processes.
pub(crate) const SWEEP_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two passes that kill remaining processes.
const SWEEP_PAUSE_MS: u16 = 10;
/// Most processes that one such pass handles.
const SWEEP_PROCESSES: usize = 100_000;
/// Time for the processes that a program has left to end by themselves, as helpers do when their pipe is closed.
const HELPER_WAIT: Duration = Duration::from_millis(50);
/// The same while one of them is busy: it may be on its way out, on a slow machine.
const BUSY_HELPER_WAIT: Duration = Duration::from_millis(500);

/// The processes that still ran when their program had exited.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KilledProcesses {
    pub(crate) count: u64,
    /// The name of the first one.
    pub(crate) name: String,
}

/// Parents come before their children.
pub(crate) fn descendants() -> Vec<Pid> {
    tree(Path::new(PROC), getpid().as_raw(), SWEEP_PROCESSES).into_iter().skip(1).map(Pid::from_raw).collect()
}

/// The processes of a program that has ended.
pub(crate) trait Remaining {
    /// Reaps those that have exited. Returns true if none is left.
    fn reap_all(&mut self) -> bool;

    /// Returns earlier if one of them ends.
    fn pause(&mut self, timeout_ms: u16);

    /// Waits briefly for processes that are ending anyway, and returns those of `list` that still run.
    fn wait_for_helpers(&mut self, list: impl Fn(&Self) -> Vec<Pid>) -> Option<KilledProcesses> {
        let began = Instant::now();
        while !self.reap_all() {
            let mut living = Vec::new();
            let mut timeout = HELPER_WAIT;
            for pid in list(self).into_iter().map(Pid::as_raw) {
                let Some(stat) = stat(Path::new(PROC), pid).filter(|stat| !stat.zombie) else { continue };
                if stat.is_busy {
                    timeout = BUSY_HELPER_WAIT;
                }
                living.push(pid);
            }
            let first = *living.first()?;
            if began.elapsed() >= timeout {
                let name = name(Path::new(PROC), first)?;
                return Some(KilledProcesses { count: living.len() as u64, name });
            }
            self.pause(SWEEP_PAUSE_MS);
        }
        None
    }

    /// Kills those of `list` until none is left. Returns true if some have survived [`SWEEP_TIMEOUT`].
    fn kill_all(&mut self, list: impl Fn(&Self) -> Vec<Pid>) -> bool {
        let began = Instant::now();
        while !self.reap_all() {
            if began.elapsed() >= SWEEP_TIMEOUT {
                return true;
            }
            for pid in list(self) {
                let _ = kill(pid, Signal::SIGKILL);
            }
            self.pause(SWEEP_PAUSE_MS);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use nix::unistd::gettid;

    use super::*;

    /// Processes that never end.
    struct Endless;

    impl Remaining for Endless {
        fn reap_all(&mut self) -> bool {
            false
        }

        fn pause(&mut self, timeout_ms: u16) {
            std::thread::sleep(Duration::from_millis(timeout_ms.into()));
        }
    }

    #[test]
    fn a_busy_helper_gets_the_longer_wait() {
        let began = Instant::now();
        // A thread is always running when it reads its own state.
        let killed = Endless.wait_for_helpers(|_| vec![gettid()]).unwrap();
        assert_eq!(killed.count, 1);
        assert!(began.elapsed() >= BUSY_HELPER_WAIT);
    }
}
