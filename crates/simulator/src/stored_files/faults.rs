//! Faults of the nodes that keep files.

use super::{Event, FileWorld, TIMES};
use crate::Fault;
use crate::invariants::{CheckResult, must};

/// Longest fault: more than the day of a file that is not named.
pub(super) const LONGEST_MS: u64 = 30 * 60 * TIMES.minute_ms;

impl FileWorld<'_> {
    /// `files_survive`: after any fault, each named file is on a disk.
    pub(super) fn fault(&mut self) -> CheckResult {
        if self.now_ms >= self.faults_until_ms {
            return Ok(());
        }
        let pause_ms = self.rng.below(2 * TIMES.comparison_ms());
        self.after(pause_ms, Event::Fault);
        let host = self.rng.index(self.hosts.len());
        let most_ms =
            [TIMES.minute_ms, TIMES.comparison_ms(), TIMES.comparison_ms(), LONGEST_MS][self.rng.index(4)];
        let length_ms = self.rng.below(most_ms);
        let fault = [Fault::Crash, Fault::PowerCut, Fault::Isolation, Fault::FullDisk, Fault::NewDisk]
            [self.rng.index(5)];
        match fault {
            Fault::PowerCut => {
                for other in 0..self.hosts.len() {
                    self.crash(other);
                    self.after(length_ms % TIMES.promise_ms(), Event::EndFault(other));
                }
            }
            Fault::Isolation => _ = self.hosts[host].cut_at.get_or_insert(self.ledgers.len() - 1),
            Fault::FullDisk => self.hosts[host].is_full = true,
            Fault::NewDisk => {
                // Files outlast the loss of one disk at a time.
                if self.now_ms < self.lost.0 + TIMES.comparison_ms()
                    || !self.named.iter().all(|sum| self.has_copies(*sum, u64::MAX))
                {
                    return Ok(());
                }
                self.crash(host);
                self.lost = (self.now_ms, std::mem::take(&mut self.hosts[host].disk).into_keys().collect());
            }
            _ => self.crash(host),
        }
        self.summary.faults[fault as usize] += 1;
        self.log(|| format!("n{} has a fault for {length_ms} ms: {fault:?}", host + 1));
        self.after(length_ms, Event::EndFault(host));
        let gone = self.named.iter().find(|sum| self.holders(**sum).is_empty());
        must(gone.is_none(), "files_survive", || {
            format!("{gone:?} is on no disk after {fault:?} of n{}", host + 1)
        })
    }

    fn crash(&mut self, host: usize) {
        self.summary.crashes += u64::from(self.hosts[host].run.take().is_some());
        self.hosts[host].disk.retain(|_, is_synced| *is_synced);
        self.operations.retain(|_, operation| operation.host != host);
    }

    /// Ends all faults of a node.
    pub(super) fn end_fault(&mut self, host: usize) {
        (self.hosts[host].cut_at, self.hosts[host].is_full) = (None, false);
        if self.hosts[host].run.is_none() {
            self.start(host);
        }
    }
}
