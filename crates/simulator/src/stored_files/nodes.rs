//! What a node does with files: it writes, places, answers, compares and deletes.

use std::collections::BTreeSet;

use file_policy::{CopyState, Evidence, Holders, Holdings, Placement, PlacementQuestion, PlacementStep};
use protocol::{FileSum, Mutant};

use super::{BYTES, Event, FileWorld, Operation, Reason, Run, Step, TIMES, host_of, id_of};
use crate::invariants::{CheckResult, must};

/// Time after which a node counts as silent.
const SILENCE_MS: u64 = 300;

impl FileWorld<'_> {
    pub(super) fn start(&mut self, host: usize) {
        let mut holdings = Holdings::new(TIMES, self.plan.mutant);
        for sum in self.hosts[host].disk.keys() {
            // The age comes from a clock that may be wrong.
            holdings.restore(*sum, BYTES, self.rng.below(2 * TIMES.unused_ms()));
        }
        self.hosts[host].boot += 1;
        self.hosts[host].run = Some(Run {
            began_ms: self.now_ms,
            holdings,
            arriving: BTreeSet::new(),
            offered: BTreeSet::new(),
        });
        let first_ms = self.rng.below(TIMES.promise_ms());
        self.step_after(first_ms, host, Step::Compare { needs_room: false });
    }

    /// The holdings of a node that runs, and its time.
    fn holdings(&mut self, host: usize) -> Option<(&mut Holdings, u64)> {
        self.hosts[host].run.as_mut().map(|run| (&mut run.holdings, self.now_ms - run.began_ms))
    }

    /// Mostly short. Sometimes longer than answers may be used.
    fn delay_ms(&mut self) -> u64 {
        let most_ms = if self.rng.permille(5) { 3 * TIMES.minute_ms } else { 20 };
        self.rng.between(1, most_ms)
    }

    pub(super) fn step(&mut self, host: usize, step: Step) -> CheckResult {
        match step {
            Step::Written(sum, source) => self.written(host, sum, source),
            Step::Synced(sum, then) => {
                self.hosts[host].disk.insert(sum, true);
                self.hosts[host].run.iter_mut().for_each(|run| _ = run.arriving.remove(&sum));
                self.holdings(host)
                    .into_iter()
                    .for_each(|(holdings, now_ms)| holdings.add(sum, BYTES, now_ms));
                then.into_iter().for_each(|reason| self.place(host, sum, reason));
            }
            Step::Answer(number, from, state) => {
                let Some(operation) = self.operations.get_mut(&number) else { return Ok(()) };
                operation.placement.on_answer(from, state);
                operation.open_questions -= 1;
                if operation.open_questions == 0 {
                    self.advance(number);
                }
            }
            Step::Compare { needs_room } => self.compare(host, needs_room),
            Step::Delete(sum, evidence, needs_room) => return self.delete(host, sum, evidence, needs_room),
        }
        Ok(())
    }

    /// A transfer has ended: from a client, or from a node that may have lost the file or the connection meanwhile.
    fn written(&mut self, host: usize, sum: FileSum, source: Option<usize>) {
        let can_send = |source: usize| {
            let is_offered = self.hosts[source].run.as_ref().is_some_and(|run| run.offered.contains(&sum));
            (source == host || (self.is_reachable(source) && self.is_reachable(host)))
                && (is_offered || self.hosts[source].disk.contains_key(&sum))
        };
        if !source.is_none_or(can_send) {
            self.hosts[host].run.iter_mut().for_each(|run| _ = run.arriving.remove(&sum));
            return;
        }
        self.hosts[host].disk.entry(sum).or_insert(false);
        if self.breaks(Mutant::HaveBeforeSync) {
            self.holdings(host).into_iter().for_each(|(holdings, now_ms)| holdings.add(sum, BYTES, now_ms));
        }
        let sync_ms = self.rng.between(1, 500);
        self.step_after(sync_ms, host, Step::Synced(sum, source.is_none().then_some(Reason::Upload)));
    }

    pub(super) fn place(&mut self, host: usize, sum: FileSum, reason: Reason) {
        let Some(run) = &self.hosts[host].run else { return };
        let origin =
            (run.offered.contains(&sum) || run.holdings.size(sum).is_some()).then_some((id_of(host), BYTES));
        let holders =
            if matches!(reason, Reason::Comparison { .. }) { Holders::Ranked } else { Holders::Any };
        let placement = Placement::new(sum, &self.nodes, origin, holders);
        self.sequence += 1;
        self.operations.insert(
            self.sequence,
            Operation { host, sum, reason, began_ms: self.now_ms, placement, open_questions: 0 },
        );
        self.advance(self.sequence);
    }

    fn advance(&mut self, number: u64) {
        let Some(operation) = self.operations.get_mut(&number) else { return };
        let step = operation.placement.step();
        if let PlacementStep::Ask(nodes, question) = step {
            operation.open_questions = nodes.len();
            let sources: Vec<usize> = operation.placement.sources().map(host_of).collect();
            for node in nodes {
                let delay_ms = self.delay_ms();
                self.after(delay_ms, Event::Question(number, host_of(node), question, sources.clone()));
            }
            return;
        }
        let Some(Operation { host, sum, reason, began_ms, placement, .. }) = self.operations.remove(&number)
        else {
            return;
        };
        if let Reason::Result(_) = reason {
            self.hosts[host].run.iter_mut().for_each(|run| _ = run.offered.remove(&sum));
        }
        match reason {
            _ if !matches!(step, PlacementStep::Placed { .. }) => {}
            Reason::Comparison { needs_room } if placement.holders().all(|holder| holder != id_of(host)) => {
                let since_ms = began_ms - self.hosts[host].run.as_ref().map_or(0, |run| run.began_ms);
                let delay_ms = self.delay_ms();
                self.step_after(
                    delay_ms,
                    host,
                    Step::Delete(sum, Evidence::Surplus { since_ms }, needs_room),
                );
            }
            Reason::Comparison { .. } => {}
            _ => self.on_placed(host, sum, reason, began_ms),
        }
    }

    pub(super) fn on_question(
        &mut self,
        number: u64,
        to: usize,
        question: PlacementQuestion,
        sources: &[usize],
    ) {
        let Some(&Operation { host, sum, .. }) = self.operations.get(&number) else { return };
        let is_heard = to == host || (self.is_reachable(to) && self.is_reachable(host));
        let bytes = self
            .holdings(to)
            .filter(|_| is_heard)
            .and_then(|(holdings, now_ms)| holdings.promise(sum, now_ms));
        let (state, delay_ms) = match (bytes, question) {
            _ if !is_heard => (CopyState::Silent, SILENCE_MS),
            (Some(bytes), _) => (CopyState::Synced { bytes }, self.delay_ms()),
            (None, PlacementQuestion::Have) => (CopyState::Lacking { part_bytes: 0 }, self.delay_ms()),
            (None, PlacementQuestion::Fetch { .. }) => (self.fetch(to, sum, sources), SILENCE_MS / 2),
        };
        self.step_after(delay_ms, host, Step::Answer(number, id_of(to), state));
    }

    fn fetch(&mut self, host: usize, sum: FileSum, sources: &[usize]) -> CopyState {
        let has_it = |source: &usize| {
            let run = self.hosts[*source]
                .run
                .as_ref()
                .filter(|_| *source == host || (self.is_reachable(*source) && self.is_reachable(host)));
            run.is_some_and(|run| run.offered.contains(&sum) || run.holdings.size(sum).is_some())
        };
        let Some(source) = sources.iter().copied().find(has_it) else { return CopyState::Failed };
        if self.hosts[host].is_full {
            return CopyState::NoRoom;
        }
        if self.hosts[host].run.as_mut().is_some_and(|run| run.arriving.insert(sum)) {
            let transfer_ms = self.rng.between(1, 500);
            self.step_after(transfer_ms, host, Step::Written(sum, Some(source)));
        }
        CopyState::Fetching { part_bytes: 0 }
    }

    /// The hourly comparison, or with `needs_room` a cleaning.
    fn compare(&mut self, host: usize, needs_room: bool) {
        if !needs_room {
            self.step_after(TIMES.comparison_ms(), host, Step::Compare { needs_room });
        }
        if !self.has_majority(host) && !self.breaks(Mutant::OldNames) {
            return;
        }
        self.summary.reads += 1;
        let ledger = &self.ledgers[self.hosts[host].cut_at.unwrap_or(self.ledgers.len() - 1)];
        let of_schedules = ledger.schedules_with_files().flat_map(|(_, job)| &job.extensions.stored_files);
        let mut named: BTreeSet<FileSum> = of_schedules.map(|file| file.sum).collect();
        ledger.jobs_with_files().for_each(|job| named.extend(job.stored_files().map(|file| file.sum)));
        let Some((holdings, since_ms)) = self.holdings(host) else { return };
        for sum in holdings.files().map(|(sum, ..)| sum).collect::<Vec<_>>() {
            if !named.contains(&sum) {
                let delay_ms = self.delay_ms();
                self.step_after(
                    delay_ms,
                    host,
                    Step::Delete(sum, Evidence::Unnamed { since_ms }, needs_room),
                );
            } else if !self.breaks(Mutant::NeverCopies) {
                self.place(host, sum, Reason::Comparison { needs_room });
            }
        }
    }

    /// `named_stays`: no node deletes one of the last copies that a named file needs.
    fn delete(&mut self, host: usize, sum: FileSum, evidence: Evidence, needs_room: bool) -> CheckResult {
        let Some((holdings, _)) = self
            .holdings(host)
            .filter(|(holdings, now_ms)| holdings.may_delete(sum, evidence, needs_room, *now_ms))
        else {
            return Ok(());
        };
        holdings.remove(sum);
        self.hosts[host].disk.remove(&sum);
        self.log(|| format!("n{} deletes {sum:?}: {evidence:?}", host + 1));
        let is_safe = !self.named.contains(&sum)
            || self.has_copies(sum, self.now_ms.saturating_sub(TIMES.promise_ms()));
        must(is_safe, "named_stays", || {
            format!("n{} deletes {sum:?}, which is left on {:?}", host + 1, self.holders(sum))
        })
    }
}
