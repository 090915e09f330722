//! Counts the processes that have survived KILL, because they wait in the kernel for a share. Their attempts have freed their slots.

use std::collections::BTreeMap;
use std::path::Path;

use parking_lot::Mutex;
use system::processes::{PROC, stat};

/// With so many, the node starts no programs until some have ended.
const MAX_STUCK: usize = 1_024;

/// The start time in ticks of each process, by its pid.
pub(crate) type Processes = BTreeMap<i32, u64>;

/// The processes of ended attempts that could not be killed.
#[derive(Debug, Default)]
pub(crate) struct StuckProcesses(Mutex<Processes>);

impl StuckProcesses {
    pub(crate) fn add(&self, processes: Processes) {
        self.0.lock().extend(processes);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.has_at_least(MAX_STUCK)
    }

    fn has_at_least(&self, count: usize) -> bool {
        let mut known = self.0.lock();
        if known.len() < count {
            return false;
        }
        known.retain(|pid, start_ticks| {
            stat(Path::new(PROC), *pid).is_some_and(|stat| !stat.zombie && stat.start_ticks == *start_ticks)
        });
        known.len() >= count
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_counts_until_it_has_ended() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let stuck = StuckProcesses::default();
        stuck.add([(pid, stat(Path::new(PROC), pid).unwrap().start_ticks)].into());
        assert!(stuck.has_at_least(1) && !stuck.has_at_least(2));
        child.wait().unwrap();
        assert!(!stuck.has_at_least(1));
    }
}
