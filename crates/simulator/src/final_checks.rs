//! The last phase of a simulation: without faults, the nodes must agree, all acknowledged jobs must end, and new jobs must be
//! served.

use crate::invariants::{CheckResult, must};
use crate::limits::{CHECK_US, CONVERGE_US, SERVE_US, has_slow_links};
use crate::node;
use crate::world::World;

impl World<'_> {
    /// Runs the whole simulation.
    pub(crate) fn simulate(&mut self) -> CheckResult {
        if has_slow_links(self.config.seed) {
            self.load_slow_links()?;
        }
        self.run(self.faults_until_us)?;
        self.end_all_faults();
        self.run(self.clients_until_us)?;
        self.settle(CONVERGE_US)?;
        self.settle_replicas()?;
        if self.has_workers() {
            self.add_last_fault()?;
            self.settle_replicas()?;
            self.settle(CONVERGE_US)?;
        }
        self.revert_disks()?;
        self.check_failing_node()?;
        self.contend()?;
        for host in 0..self.nodes.len() {
            self.submit_last_job(host);
        }
        self.settle(SERVE_US)?;
        self.check_all()
    }

    /// `queue_moves`: without faults and within a limited time, the nodes agree, every request is answered, and every job in the
    /// ledger has ended.
    pub(crate) fn settle(&mut self, within_us: u64) -> CheckResult {
        let until_us = self.now_us + within_us;
        loop {
            self.run(self.now_us + CHECK_US)?;
            self.release_held_jobs();
            let schedule = self.remove_schedules().map(|name| format!("{name} is not removed"));
            let Some(missing) = schedule.or_else(|| self.missing()) else { return Ok(()) };
            must(self.now_us < until_us, "queue_moves", || {
                format!("{} s without faults, and {missing}", within_us / crate::limits::SECOND)
            })?;
        }
    }

    /// Returns what is not settled yet, or `None`.
    fn missing(&self) -> Option<String> {
        let cores: Vec<_> = self.nodes.iter().filter_map(|node| Some(&node.running.as_ref()?.core)).collect();
        let leaders = cores.iter().filter(|core| core.is_master()).count();
        if cores.len() < self.nodes.len() {
            return Some(format!("{} of {} nodes run", cores.len(), self.nodes.len()));
        }
        let cores: Vec<_> = self.replica_hosts().into_iter().map(|host| cores[host]).collect();
        let ends: Vec<(u64, u64)> =
            cores.iter().map(|c| (c.ledger().applied(), c.ledger().digest())).collect();
        if leaders != 1 {
            return Some(format!("{leaders} nodes lead"));
        }
        if ends.windows(2).any(|pair| pair[0] != pair[1]) {
            return Some(format!("the ledgers are at {ends:?}"));
        }
        if let Some(level) = cores.first().and_then(|core| self.late_level(core.ledger())) {
            return Some(format!("the cluster is still at level {level}"));
        }
        if self.clients.waiting() > 0 {
            return Some(format!("{} questions are open", self.clients.waiting()));
        }
        if let Some(call) = cores.iter().flat_map(|core| core.ledger().pending_calls()).next() {
            return Some(format!("a front end is owed {call:?}"));
        }
        if let Some(call) = cores.iter().flat_map(|core| core.ledger().owed_calls(0)).next() {
            return Some(format!("a webhook is owed {call:?}"));
        }
        let open = self.checker.jobs.iter().find(|(_, job)| !job.state.is_terminal());
        open.map(|(id, job)| format!("{id} has not ended: {job:?}"))
    }

    /// Returns the level of the cluster if all its members know a higher one. A member whose disk was lost keeps it from rising.
    fn late_level(&self, ledger: &master::Ledger) -> Option<u16> {
        let knows_more = |member: &protocol::Member| {
            let node = &self.nodes[node::host_of(member.id)];
            node.id == member.id && node::level(self.config, node) > ledger.level()
        };
        ledger.members().all(knows_more).then_some(ledger.level())
    }

    /// `acked_survives`, `one_result`: every replica has every acknowledged job with its final state and result.
    fn check_all(&mut self) -> CheckResult {
        self.check_all_called()?;
        self.checker.all_webhooks_were_called()?;
        let mark = self.checker.read_mark();
        let hosts = self.replica_hosts();
        for &host in &hosts {
            let node = &self.nodes[host];
            let Some(running) = &node.running else { continue };
            running.core.ledger().check();
            self.checker.read(host + 1, running.core.ledger(), &node.history, mark)?;
            self.same_jobs(hosts[0], host)?;
            self.facts_without_holes(host)?;
        }
        Ok(())
    }

    /// `same_ledger`: not only the digests are equal, but also all jobs and members.
    fn same_jobs(&self, first: usize, host: usize) -> CheckResult {
        let ledger_of = |host: usize| self.nodes[host].running.as_ref().map(|running| running.core.ledger());
        let (Some(one), Some(other)) = (ledger_of(first), ledger_of(host)) else { return Ok(()) };
        let jobs = one.newest(None).eq(other.newest(None));
        let others = one.members().eq(other.members()) && one.counts() == other.counts();
        must(jobs && others, "same_ledger", || {
            format!("n{} and n{} differ in a job or a member", first + 1, host + 1)
        })
    }

    /// `logs_complete`: the facts that a node keeps have no gap and end with the last one.
    fn facts_without_holes(&self, host: usize) -> CheckResult {
        let Some(running) = &self.nodes[host].running else { return Ok(()) };
        let ledger = running.core.ledger();
        let first = ledger.first_fact();
        let numbers = ledger.facts_after(0).map(|fact| fact.number);
        must(numbers.eq(first..=ledger.last_fact()), "logs_complete", || {
            format!("n{} keeps facts with a hole between {first} and {}", host + 1, ledger.last_fact())
        })
    }
}
