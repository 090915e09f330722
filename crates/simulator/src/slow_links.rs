//! Histories that begin with much data on slow links: first without a fault, then with one whose effect is timed. The usual faults
//! follow, while more data is on its way.

mod checks;

use std::sync::Arc;

use bytes::Bytes;
use protocol::{Batch, JobSpec, Request};

use crate::clients::ClientOperation;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::limits::{
    CALM_AFTER_US, CHECK_US, CLIENTS, FIRST_JOB_WITH_LARGE_OUTPUT, LARGE_JOB_BYTES, MS, SECOND, TICK_MS,
};
use crate::network::NetworkConditions;
use crate::world::{Event, World};
pub(crate) use checks::SentData;

/// Rates of slow links in Mbit/s. The first is the slowest that is supported.
const SLOW_MBIT: [u64; 3] = [5, 20, 100];
const FAST_MBIT: u64 = 10_000;
/// The delay between distant machines. A read at a follower then takes longer than its timer for repetitions.
const FAR_US: u64 = 60 * MS;
/// Longest time for applying the largest entry.
const APPLY_US: u64 = 1_500 * MS;
/// Time limit for one load.
const LOAD_US: u64 = 400 * SECOND;
/// Length of the phase with the usual faults.
const FAULTS_US: u64 = 20 * SECOND;
/// Time limit for an election, and for noticing a node that is cut off.
const FAILOVER_US: u64 = 3 * SECOND;
/// Time limit for noticing a node that sends but cannot hear: twice the liveness time, after a new session has begun.
const DEAF_US: u64 = 7 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Workload {
    LargeOutputs,
    LargeJobs,
    /// The largest request that there can be.
    LargeBatch,
    /// Requests that fill a link only together.
    ManyJobs,
}

const WORKLOADS: [Workload; 4] =
    [Workload::LargeOutputs, Workload::LargeJobs, Workload::LargeBatch, Workload::ManyJobs];

impl World<'_> {
    /// Runs the phases with slow links.
    pub(crate) fn load_slow_links(&mut self) -> CheckResult {
        self.network.conditions = NetworkConditions::ORDERED;
        self.run(CALM_AFTER_US)?;
        self.settle_replicas()?;
        // Jobs wait for links beside free slots, so the times that hold in calm do not apply.
        self.checker.disturbed(self.now_us, 1);
        self.slow_down();
        self.sent_data = Some(SentData::default());
        self.load_without_faults(WORKLOADS[self.config.seed as usize % WORKLOADS.len()])?;
        self.cut_during_transfer()?;
        self.sent_data = None;

        self.network.conditions = NetworkConditions::FAIR;
        self.network.distance_us = 0;
        self.faults_until_us = self.now_us + FAULTS_US;
        self.clients_until_us = self.faults_until_us;
        let workload = WORKLOADS[self.rng.index(WORKLOADS.len())];
        self.submit_workload(workload);
        self.after(SECOND, Event::Fault);
        for client in 0..CLIENTS {
            self.after(0, Event::Client(client));
        }
        self.run(self.faults_until_us)?;
        self.bandwidth.set_rates(&vec![FAST_MBIT; self.nodes.len()]);
        self.checker.disturbed(self.now_us, -1);
        Ok(())
    }

    /// Gives one machine a slow link, or all of them. In some histories they are far apart, too.
    fn slow_down(&mut self) {
        let mbit = SLOW_MBIT[self.rng.index(SLOW_MBIT.len())];
        let others = if self.rng.percent(50) { mbit } else { FAST_MBIT };
        let mut rates = vec![others; self.nodes.len()];
        rates[self.rng.index(self.nodes.len())] = mbit;
        self.log(|| format!("the links have {rates:?} Mbit/s"));
        self.bandwidth.set_rates(&rates);
        if self.config.seed.is_multiple_of(7) {
            self.network.distance_us = FAR_US;
        }
    }

    /// `load_is_harmless`: without faults, a load causes no election and no lost attempt, and every request and read succeeds.
    fn load_without_faults(&mut self, workload: Workload) -> CheckResult {
        let elections = self.checker.elections();
        let until_us = self.now_us + LOAD_US;
        self.submit_workload(workload);
        let mut reads = 0;
        while self.clients.waiting() + self.checker.open > 0 {
            must(self.now_us < until_us, "queue_moves", || format!("{workload:?} does not end"))?;
            if reads < 20 && self.rng.percent(25) {
                reads += 1;
                self.send_request(ClientOperation::Read(self.checker.read_mark()));
            }
            self.run(self.now_us + CHECK_US)?;
            self.check_harmless(elections)?;
        }
        let refused = self.checker.requests.len() - self.checker.acknowledged.len();
        let failed = reads - self.counts.reads;
        must(refused == 0 && failed == 0, "load_is_harmless", || {
            format!("{workload:?}: {refused} jobs were not acknowledged, and {failed} reads have failed")
        })
    }

    /// `loss_is_noticed`: data on the links does not delay an election, or the discovery of a node that is cut off or cannot hear.
    fn cut_during_transfer(&mut self) -> CheckResult {
        let (Some(leader), Some(mut host)) = (self.leader(), self.pick_node()) else { return Ok(()) };
        let last = self.nodes.len() - 1;
        if self.rng.percent(30) {
            // That is often no voter, and so goes on sending to a leader that it does not hear.
            host = last;
        }
        self.sent_data = Some(SentData::with_cut(host));
        let gateway = self.pick_serving().filter(|gateway| *gateway != host).unwrap_or(leader);
        self.submit_at(gateway, Workload::LargeBatch);
        let pause_us = self.rng.between(100 * MS, 4 * SECOND);
        self.run(self.now_us + pause_us)?;
        let still_sends = host != leader && self.rng.percent(50);
        let mut directions = Vec::new();
        for other in (0..self.nodes.len()).filter(|other| *other != host) {
            directions.push((other, host));
            if !still_sends {
                directions.push((host, other));
            }
        }
        self.log(|| format!("n{} hears nothing; it still sends: {still_sends}", host + 1));
        self.set_cut(&directions, true);
        let limit_us = if still_sends { DEAF_US } else { FAILOVER_US };
        let until_us = self.now_us + limit_us;
        while self.now_us < until_us {
            if still_sends {
                // The data of a node that cannot hear must not count as a sign of life.
                let spec = self.padded_job(0, 10, 40_000);
                self.submit_together(host, vec![spec]);
            }
            self.run(self.now_us + SECOND)?;
        }
        let is_noticed = if host == leader { self.is_replaced(leader) } else { !self.counts_as_alive(host) };
        must(is_noticed, "loss_is_noticed", || {
            format!("n{} has been cut off for {} s, and nobody has noticed", host + 1, limit_us / SECOND)
        })?;
        self.set_cut(&directions, false);
        self.run(self.now_us + CALM_AFTER_US)
    }

    /// Lets a step that has applied the largest entry take long, in the phase without faults. The driver sends `keep_alives` meanwhile.
    pub(crate) fn take_time_to_apply(&mut self, host: usize, bytes: u64, keep_alives: &[consensus::Message]) {
        if bytes < 8 * LARGE_JOB_BYTES as u64
            || self.sent_data.as_ref().is_none_or(|sent| sent.cut_host.is_some())
        {
            return;
        }
        let busy_us = self.rng.below(APPLY_US);
        if let Some(running) = &mut self.nodes[host].running {
            running.busy_until_us = self.now_us + busy_us;
        }
        for tick in 1..=busy_us / (TICK_MS * MS) {
            for message in keep_alives {
                self.after(tick * TICK_MS * MS, Event::KeepAlive(host, Box::new(message.clone())));
            }
        }
    }

    fn submit_workload(&mut self, workload: Workload) {
        if let Some(host) = self.pick_serving() {
            self.submit_at(host, workload);
        }
    }

    fn submit_at(&mut self, host: usize, workload: Workload) {
        self.log(|| format!("n{} gets {workload:?}", host + 1));
        let run_ms = self.rng.between(10, 1_500);
        let specs: Vec<JobSpec> = match workload {
            Workload::LargeOutputs => {
                (0..16).map(|_| self.padded_job(FIRST_JOB_WITH_LARGE_OUTPUT, run_ms, 0)).collect()
            }
            Workload::LargeJobs | Workload::LargeBatch => {
                (0..8).map(|_| self.padded_job(0, run_ms, LARGE_JOB_BYTES)).collect()
            }
            Workload::ManyJobs => (0..600).map(|_| self.padded_job(0, 30, 3_000)).collect(),
        };
        if matches!(workload, Workload::LargeBatch) {
            return self.submit_together(host, specs);
        }
        for spec in specs {
            self.submit_together(host, vec![spec]);
        }
    }

    fn padded_job(&mut self, first_number: u64, run_ms: u64, bytes: usize) -> JobSpec {
        let program = SimProgram { number: first_number + self.clients.new_job_number(), run_ms, fails: 0 };
        JobSpec { stdin: Some(Bytes::from(vec![program.number as u8; bytes])), ..program.spec() }
    }

    fn submit_together(&mut self, host: usize, specs: Vec<JobSpec>) {
        let specs = specs.into_iter().map(Arc::new).collect();
        let batch = Batch { first: self.new_job_id(), specs, key: None, fingerprint: [0; 32] };
        for (job, spec) in batch.jobs() {
            self.expect(job, spec);
        }
        self.ask(host, ClientOperation::Graph(batch.first, batch.specs.len()), Request::SubmitAll(batch));
    }
}
