//! The invariant `nobody_starves`: jobs that need most of a node start, although small ones keep every node busy.

use crate::clients::{ClientOperation, WantedJob};
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::limits::{CHECK_US, CONTENTION_EVERY, CONTENTION_US, SECOND};
use crate::world::World;

/// Thousandths of a core of the large jobs. A node has four cores.
const LARGE: [u32; 2] = [4_000, 3_500];

impl World<'_> {
    /// In some simulations, keeps the cluster full of small jobs until the large ones have ended. The leader may change meanwhile.
    pub(crate) fn contend(&mut self) -> CheckResult {
        if self.config.seed % CONTENTION_EVERY != 1 {
            return Ok(());
        }
        let began_us = self.now_us;
        let transfer_us = began_us + self.rng.below(CONTENTION_US);
        let slots: u32 = self.nodes.iter().map(|node| node.slots).sum();
        let mut large = Vec::new();
        while large.is_empty() || !large.iter().all(|program| self.has_ended(*program)) {
            must(self.now_us - began_us < CONTENTION_US, "nobody_starves", || {
                format!("small jobs have overtaken one of {large:?} for {} s", CONTENTION_US / SECOND)
            })?;
            while self.checker.open + self.clients.waiting() < 2 * slots as usize + LARGE.len() {
                self.submit_reserving(1_000);
            }
            if large.is_empty() && self.now_us > began_us + SECOND {
                large.extend(LARGE.map(|cpu_milli| self.submit_reserving(cpu_milli)));
            }
            if (self.now_us..self.now_us + CHECK_US).contains(&transfer_us) {
                self.send_request(ClientOperation::Transfer);
            }
            self.run(self.now_us + CHECK_US)?;
        }
        Ok(())
    }

    fn submit_reserving(&mut self, cpu_milli: u32) -> SimProgram {
        let number = self.clients.new_job_number();
        let program = SimProgram { number, run_ms: self.rng.between(500, 1_500), fails: 0 };
        let key = Some(format!("contending-{number}"));
        self.clients.uncertain += 1;
        self.send_request(ClientOperation::Submit(WantedJob { key, cpu_milli, ..WantedJob::plain(program) }));
        program
    }

    fn has_ended(&self, program: SimProgram) -> bool {
        let payload = program.payload();
        let mut requests = self.checker.requests.iter().filter(|(_, request)| request.payload == payload);
        requests.any(|(job, _)| self.checker.jobs.get(job).is_some_and(|job| job.state.is_terminal()))
    }
}
