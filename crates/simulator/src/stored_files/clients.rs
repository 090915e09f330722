//! What users and jobs do with files, and the log entries that come of it.

use std::sync::Arc;

use protocol::{
    Boot, CatchUp, ClusterChange, Command, CommandBatch, FileKind, FileSum, ForwardId, JobId, JobState,
    Member, Mutant, Outcome, Overlap, ScheduleOrder, ScheduleSpec, StoredFile, submit,
};

use super::{BYTES, Event, FileWorld, Reason, Step, TIMES, id_of};
use crate::invariants::{CheckResult, must};

const SCHEDULES: u64 = 3;

impl FileWorld<'_> {
    pub(super) fn open_ledger(&mut self) {
        let (text, id) = (String::new, id_of(0));
        let member = Member {
            id,
            number: 0,
            boot: Boot(1),
            name: "n1".to_string(),
            http: text(),
            link: text(),
            broker: text(),
        };
        let changes = [
            ClusterChange::Member(member),
            ClusterChange::Open,
            ClusterChange::Level(protocol::stored_file::LEVEL),
        ];
        self.apply(changes.map(Command::Configure).into());
    }

    /// Commits an entry. What it names is worked out here from the jobs themselves, not by the functions that nodes use.
    fn apply(&mut self, commands: Vec<Command>) {
        let mut ledger = self.ledgers[self.ledgers.len() - 1].clone();
        ledger.apply(
            ledger.applied() + 1,
            &CommandBatch { clock_ms: self.now_ms, wall_ms: self.now_ms, term: 1, commands },
        );
        let of_schedules =
            ledger.schedules().into_iter().flat_map(|schedule| &schedule.spec.job.extensions.stored_files);
        self.named = of_schedules.map(|file| file.sum).collect();
        for job in
            ledger.newest(None).filter(|job| job.ending.is_none_or(|end| end.number > ledger.files_floor()))
        {
            self.named.extend(job.stored_files().map(|file| file.sum));
        }
        self.summary.jobs = ledger.last_order();
        self.ledgers.push(ledger);
    }

    fn origin(&mut self) -> ForwardId {
        self.sequence += 1;
        ForwardId { gateway: id_of(0), boot: Boot(1), number: self.sequence, floor: self.sequence }
    }

    fn new_sum(&mut self) -> FileSum {
        let word = self.rng.next().to_be_bytes();
        FileSum(std::array::from_fn(|index| word[index % word.len()]))
    }

    pub(super) fn client(&mut self) {
        if self.now_ms >= self.faults_until_ms {
            return;
        }
        let pause_ms = self.rng.below(TIMES.comparison_ms() / 2);
        self.after(pause_ms, Event::Client);
        let host = self.rng.index(self.hosts.len());
        // Mostly a recent file, and sometimes one that may be gone.
        let skipped = if self.rng.percent(60) { self.uploaded.len().saturating_sub(3) } else { 0 };
        let known = self.rng.pick(&self.uploaded[skipped..]);
        match (self.rng.below(100), known) {
            _ if self.hosts[host].run.is_none() => {}
            (0..25, _) | (_, None) => {
                let sum = known.filter(|_| self.rng.percent(20)).unwrap_or_else(|| self.new_sum());
                self.step_after(1, host, Step::Written(sum, None));
            }
            (chosen @ 25..55, Some(sum)) => {
                // Somebody cleans up at the same time.
                if self.rng.percent(20) {
                    self.clean();
                }
                let reason =
                    if chosen < 50 { Reason::Job } else { Reason::Schedule(self.rng.below(SCHEDULES)) };
                match self.breaks(Mutant::SubmitsUnplaced) {
                    true => self.on_placed(host, sum, reason, self.now_ms),
                    false => self.place(host, sum, reason),
                }
            }
            (55..85, _) => self.run_job(host),
            (85..88, _) if self.has_majority(host) => {
                let (name, origin) = (format!("s{}", self.rng.below(SCHEDULES)), self.origin());
                self.apply(vec![Command::Schedule { order: ScheduleOrder::Remove { name }, origin }]);
            }
            (88..95, _) if self.has_majority(host) => {
                let upto = self.ledgers[self.ledgers.len() - 1].last_end().saturating_sub(self.rng.below(5));
                self.apply(vec![Command::ForgetFiles { upto }]);
            }
            _ => self.clean(),
        }
    }

    fn clean(&mut self) {
        for host in 0..self.hosts.len() {
            let delay_ms = self.rng.below(TIMES.minute_ms);
            self.step_after(delay_ms, host, Step::Compare { needs_room: true });
        }
    }

    /// A job ends on this node with a file, which lies in its folder until it is placed.
    fn run_job(&mut self, host: usize) {
        let Some(job) = self.ledgers[self.ledgers.len() - 1].queued().next() else { return };
        let sum = self.new_sum();
        self.summary.attempts += 1;
        self.hosts[host].run.iter_mut().for_each(|run| _ = run.offered.insert(sum));
        if self.breaks(Mutant::ResultBeforeFiles) {
            self.on_placed(host, sum, Reason::Result(job), self.now_ms);
        }
        self.place(host, sum, Reason::Result(job));
    }

    /// The client is answered, or the leader is asked. That takes at most half as long as a promise lasts.
    pub(super) fn on_placed(&mut self, host: usize, sum: FileSum, reason: Reason, began_ms: u64) {
        if let Reason::Upload = reason {
            self.uploaded.push(sum);
        } else if self.has_majority(host) && self.now_ms < began_ms + TIMES.promise_ms() / 2 {
            let most_ms = if self.rng.percent(30) { TIMES.promise_ms() / 2 } else { 20 };
            let delay_ms = self.rng.below(most_ms);
            self.after(delay_ms, Event::Commit(sum, reason, began_ms));
        }
    }

    /// `files_survive`: when an entry names a file, enough disks have synced it.
    pub(super) fn commit(&mut self, sum: FileSum, reason: Reason, began_ms: u64) -> CheckResult {
        let files = vec![StoredFile { name: "data".to_string(), kind: FileKind::Plain, sum, bytes: BYTES }];
        let (mut spec, origin) = (submit::defaults("sh"), self.origin());
        spec.extensions.stored_files.clone_from(&files);
        let commands = match reason {
            Reason::Schedule(number) => {
                let (cron, timezone) = ("@daily".to_string(), "UTC".to_string());
                let schedule = ScheduleSpec {
                    name: format!("s{number}"),
                    cron,
                    timezone,
                    overlap: Overlap::Skip,
                    catch_up: CatchUp::None,
                    job: Arc::new(spec),
                };
                vec![Command::Schedule {
                    order: ScheduleOrder::Put { schedule: Arc::new(schedule), is_new: false, request: None },
                    origin,
                }]
            }
            Reason::Result(job)
                if self.ledgers[self.ledgers.len() - 1].state(job) == Some(JobState::Queued) =>
            {
                let (node, outcome) =
                    (id_of(0), Outcome { stored_files: files, ..Outcome::success(bytes::Bytes::new()) });
                vec![
                    Command::Assign { job, attempt: 1, node, boot: Boot(1) },
                    Command::FinishByRule { job, attempt: 1, node, outcome: Arc::new(outcome) },
                ]
            }
            Reason::Job => vec![Command::Submit {
                job: JobId(origin.number.into()),
                spec: Arc::new(spec),
                key: None,
                fingerprint: [0; 32],
                origin,
            }],
            _ => return Ok(()),
        };
        self.apply(commands);
        self.summary.acknowledged += 1;
        self.log(|| format!("{sum:?} is named: {reason:?}"));
        must(self.named.contains(&sum) && self.has_copies(sum, began_ms), "files_survive", || {
            format!("{sum:?} is named by {reason:?}, and synced on the hosts {:?}", self.holders(sum))
        })
    }
}
