//! Schedules: each rule of the ledger, and the leader's part. A cron text is here the number of milliseconds between two slots.

use super::scene::*;
use super::start_times::{scene, set_voters};
use crate::{Ledger, LedgerLimits, SlotFunctions};
use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use proptest::prelude::*;
use protocol::limits::{CAUGHT_UP_SLOTS, REPORT_MS, WAITING_SLOTS};
use protocol::{
    Answer, CatchUp, ClusterChange, Command, FactKind, Fire, JobExtensions, JobId, JobSpec, JobState,
    Overlap, Refusal, Request, Schedule, ScheduleOrder, ScheduleSpec, SlotOutcome,
};

const EVERY: SlotFunctions = SlotFunctions { next, newest };
/// The time between two slots of the schedules here.
const PERIOD_MS: u64 = 2_000;

fn next(cron: &str, _: &str, after_ms: u64) -> Option<u64> {
    let period_ms: u64 = cron.parse().unwrap();
    Some((after_ms / period_ms + 1) * period_ms)
}

fn newest(cron: &str, _: &str, (after_ms, upto_ms): (u64, u64), most: usize) -> Vec<u64> {
    let period_ms: u64 = cron.parse().unwrap();
    let slots = (after_ms / period_ms + 1..=upto_ms / period_ms).rev();
    slots.take(most).map(|slot| slot * period_ms).collect()
}

fn definition(overlap: Overlap, catch_up: CatchUp) -> ScheduleSpec {
    let (name, cron, timezone) = ("backup".to_string(), PERIOD_MS.to_string(), "UTC".to_string());
    ScheduleSpec { name, cron, timezone, overlap, catch_up, job: Arc::new(spec("echo")) }
}

fn put(overlap: Overlap, catch_up: CatchUp) -> ScheduleOrder {
    ScheduleOrder::Put { schedule: Arc::new(definition(overlap, catch_up)), is_new: false, request: None }
}

fn order(book: &mut Book, order: ScheduleOrder) -> Answer {
    let origin = book.origin();
    match book.apply(Command::Schedule { order, origin }).pop() {
        Some(crate::Effect::Decided { answer, .. }) => answer,
        other => panic!("an order is always decided: {other:?}"),
    }
}

fn backup(ledger: &Ledger) -> &Arc<Schedule> {
    ledger.schedule("backup").expect("the schedule")
}

/// A book with the schedule, whose time is settled up to [`WALL_MS`].
pub(super) fn book(overlap: Overlap) -> Book {
    let mut book = Book::new();
    assert_eq!(order(&mut book, put(overlap, CatchUp::Last)), Answer::Done);
    book
}

/// A command that settles the time up to the last of these slots, which count from [`WALL_MS`].
pub(super) fn fire(book: &Book, slots: &[u64]) -> Fire {
    let schedule = backup(&book.ledger);
    let slots: Vec<u64> = slots.iter().map(|slot_ms| WALL_MS + slot_ms).collect();
    let upto_ms = slots.last().copied().unwrap_or(schedule.settled_ms);
    let (name, change, after_ms) = ("backup".to_string(), schedule.change, schedule.settled_ms);
    Fire { name, change, after_ms, upto_ms, slots, missed: 0 }
}

/// What became of each slot, by its time since [`WALL_MS`].
fn outcomes(ledger: &Ledger) -> Vec<(u64, SlotOutcome)> {
    backup(ledger).recent.iter().map(|slot| (slot.at_ms - WALL_MS, slot.outcome)).collect()
}

fn open_job(ledger: &Ledger) -> JobId {
    ledger.open_job_of(backup(ledger)).expect("an open job")
}

#[test]
fn a_span_is_settled_once_and_only_as_the_schedule_is_now() {
    let mut book = book(Overlap::Skip);
    let early = Command::Fire(fire(&book, &[5]));
    assert!(is_void(&book.apply(early.clone())), "its time has not come");
    book.clock_ms = 10;
    let id = backup(&book.ledger).job_id(WALL_MS + 5);
    let effects = book.apply(early.clone());
    assert!(
        matches!(facts(&effects)[..], [FactKind::Accepted { job, .. }, FactKind::Slot { .. }] if job == id)
    );
    let job = book.ledger.job(id).unwrap();
    assert_eq!((job.state, job.spec.labels["schedule"].as_str()), (JobState::Queued, "backup"));
    assert!(is_void(&book.apply(early)), "it is settled");
    for wrong in [
        Fire { change: 99, ..fire(&book, &[7]) },
        Fire { name: "other".to_string(), ..fire(&book, &[7]) },
        Fire { slots: [WALL_MS + 5].into(), ..fire(&book, &[7]) },
        Fire { slots: [WALL_MS + 8, WALL_MS + 7].into(), ..fire(&book, &[8]) },
        Fire { upto_ms: WALL_MS + 1, ..fire(&book, &[7]) },
        Fire { missed: 1, ..fire(&book, &[]) },
        fire(&book, &[]),
    ] {
        assert!(is_void(&book.apply(Command::Fire(wrong.clone()))), "{wrong:?}");
    }
    let before_pause = Command::Fire(fire(&book, &[7]));
    assert_eq!(order(&mut book, ScheduleOrder::Pause { name: "backup".to_string() }), Answer::Done);
    let within_pause = Command::Fire(fire(&book, &[7]));
    assert!(is_void(&book.apply(before_pause)) && is_void(&book.apply(within_pause)));
    book.clock_ms = 20;
    assert_eq!(order(&mut book, ScheduleOrder::Resume { name: "backup".to_string() }), Answer::Done);
    assert_eq!(backup(&book.ledger).settled_ms, WALL_MS + 20, "what fell into the pause gets no job");
}

#[test]
fn a_pause_ends_at_its_time_as_it_was_last_given() {
    let mut book = book(Overlap::Skip);
    raise_level(&mut book);
    let name = || "backup".to_string();
    let until = |ms| ScheduleOrder::PauseUntil { name: name(), until_ms: WALL_MS + ms };
    let end = |book: &Book, ms| Command::Fire(Fire { upto_ms: WALL_MS + ms - 1, ..fire(book, &[]) });
    order(&mut book, until(10));
    let early = end(&book, 10);
    assert!(is_void(&book.apply(early.clone())), "its time has not come");
    order(&mut book, until(20));
    order(&mut book, put(Overlap::Queue, CatchUp::Last));
    book.ledger = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!(backup(&book.ledger).paused_until_ms, Some(WALL_MS + 20));
    book.clock_ms = 50;
    for wrong in [early, end(&book, 10), Command::Fire(fire(&book, &[19]))] {
        assert!(is_void(&book.apply(wrong.clone())), "{wrong:?}");
    }
    book.apply(end(&book, 20));
    book.apply(Command::Fire(fire(&book, &[20])));
    assert_eq!(outcomes(&book.ledger), [(20, SlotOutcome::Job(open_job(&book.ledger)))]);
    order(&mut book, until(60));
    order(&mut book, ScheduleOrder::Pause { name: name() });
    book.clock_ms = 70;
    assert!(is_void(&book.apply(end(&book, 60))), "this pause has no end");
}

#[test]
fn a_slot_is_skipped_while_the_job_before_it_is_open() {
    let mut book = book(Overlap::Skip);
    book.clock_ms = 10;
    let both = fire(&book, &[1, 2]);
    book.apply(Command::Fire(Fire { missed: 3, ..both }));
    let job = open_job(&book.ledger);
    assert_eq!(
        outcomes(&book.ledger),
        [(1, SlotOutcome::Missed(3)), (1, SlotOutcome::Job(job)), (2, SlotOutcome::Overlapped(job))]
    );
    book.apply(Command::Cancel { job });
    book.apply(Command::Fire(fire(&book, &[3])));
    assert_ne!(open_job(&book.ledger), job);
    assert_eq!(backup(&book.ledger).missed, 3);
}

#[test]
fn queued_slots_get_their_jobs_one_after_the_other() {
    let mut book = book(Overlap::Queue);
    book.clock_ms = 1_000;
    book.apply(Command::Fire(fire(&book, &[1, 2, 3])));
    let first = open_job(&book.ledger);
    assert_eq!(backup(&book.ledger).waiting, [WALL_MS + 2, WALL_MS + 3]);
    let next_waiting = Command::Fire(fire(&book, &[]));
    assert!(is_void(&book.apply(next_waiting.clone())), "the first job is open");
    book.apply(Command::Cancel { job: first });
    book.apply(Command::Fire(fire(&book, &[4])));
    assert_eq!(backup(&book.ledger).waiting.len(), 3, "a later slot does not overtake");
    let next_waiting = Command::Fire(fire(&book, &[]));
    book.apply(next_waiting.clone());
    let second = open_job(&book.ledger);
    assert!(is_void(&book.apply(next_waiting)), "one job at a time");
    let [third, fourth] = [3, 4].map(|slot| (slot, SlotOutcome::Waits(first)));
    let expected = [(1, SlotOutcome::Job(first)), (2, SlotOutcome::Job(second)), third, fourth];
    assert_eq!(outcomes(&book.ledger), expected);
    let many: Vec<u64> = (5..5 + WAITING_SLOTS as u64).collect();
    assert!(is_void(&book.apply(Command::Fire(fire(&book, &many)))), "too many would wait");
    assert_eq!(order(&mut book, put(Overlap::Skip, CatchUp::Last)), Answer::Done);
    assert_eq!(outcomes(&book.ledger)[2..], [(3, SlotOutcome::Dropped), (4, SlotOutcome::Dropped)]);
}

#[test]
fn a_later_slot_replaces_the_open_job_and_the_slots_that_wait() {
    let mut book = book(Overlap::Replace);
    book.clock_ms = 1_000;
    book.apply(Command::Fire(fire(&book, &[1])));
    let first = open_job(&book.ledger);
    book.apply(Command::Fire(fire(&book, &[2, 3])));
    assert_eq!(book.ledger.state(first), Some(JobState::Cancelled));
    assert_eq!(backup(&book.ledger).waiting, [WALL_MS + 3]);
    assert_eq!(outcomes(&book.ledger)[1], (2, SlotOutcome::Dropped));
}

#[test]
fn a_full_queue_settles_nothing() {
    let limits = LedgerLimits { open_jobs: 1, ..LedgerLimits::default() };
    let mut book = Book::with_limits(limits);
    order(&mut book, put(Overlap::Skip, CatchUp::Last));
    book.submit(1, spec("echo"));
    book.clock_ms = 10;
    let late = Command::Fire(fire(&book, &[5]));
    assert!(is_void(&book.apply(late.clone())));
    book.cancel(1);
    assert!(!is_void(&book.apply(late)), "the slot was not lost");
}

#[test]
fn a_name_belongs_to_one_schedule_and_a_repeated_request_makes_it_once() {
    let mut book = Book::new();
    let schedule = Arc::new(definition(Overlap::Skip, CatchUp::Last));
    let make = |request| ScheduleOrder::Put { schedule: Arc::clone(&schedule), is_new: true, request };
    let taken = Answer::Refused(Refusal::NameTaken { name: "backup".to_string() });
    assert_eq!(order(&mut book, make(Some([1; 32]))), Answer::Done);
    assert_eq!(order(&mut book, make(Some([1; 32]))), Answer::Done);
    assert_eq!((order(&mut book, make(Some([2; 32]))), order(&mut book, make(None))), (taken.clone(), taken));
    let change = backup(&book.ledger).change;
    order(&mut book, put(Overlap::Skip, CatchUp::Last));
    assert_eq!(backup(&book.ledger).change, change, "the same definition changes nothing");
    order(&mut book, put(Overlap::Skip, CatchUp::All));
    assert_ne!(backup(&book.ledger).change, change);
    let remove = ScheduleOrder::Remove { name: "backup".to_string() };
    assert_eq!(order(&mut book, remove.clone()), Answer::Done);
    assert_eq!(order(&mut book, remove), Answer::Refused(Refusal::NotFound));
}

#[test]
fn a_job_by_hand_ignores_pause_and_overlap_and_is_made_once_for_a_key() {
    let mut book = book(Overlap::Skip);
    order(&mut book, ScheduleOrder::Pause { name: "backup".to_string() });
    let run = |job, key: &str| {
        let (name, key) = ("backup".to_string(), Some(key.to_string()));
        ScheduleOrder::Run { name, job: JobId(job), key, fingerprint: [0; 32] }
    };
    let accepted = |job, replayed| Answer::Accepted { job: JobId(job), replayed };
    assert_eq!(order(&mut book, run(1, "a")), accepted(1, false));
    assert_eq!(order(&mut book, run(2, "a")), accepted(1, true));
    assert_eq!(order(&mut book, run(3, "b")), accepted(3, false));
    assert_eq!(backup(&book.ledger).last_job, Some(JobId(1)), "the next slot must not overlap the older one");
}

/// Submits the retry of a job, as a gateway does.
fn retry(book: &mut Book, old: JobId, new: u128) -> JobId {
    let old = book.ledger.job(old).expect("the old job");
    let extensions = JobExtensions { retry_of: Some(old.id), ..old.spec.extensions.clone() };
    book.submit(new, JobSpec { extensions, ..JobSpec::clone(&old.spec) });
    JobId(new)
}

fn raise_level(book: &mut Book) {
    book.apply(Command::Configure(ClusterChange::Level(2)));
}

#[test]
fn a_retry_counts_as_the_job_that_it_repeats() {
    for overlap in [Overlap::Skip, Overlap::Queue, Overlap::Replace] {
        let mut book = book(overlap);
        raise_level(&mut book);
        book.clock_ms = 1_000;
        book.apply(Command::Fire(fire(&book, &[1])));
        let first = open_job(&book.ledger);
        book.apply(Command::Cancel { job: first });
        let second = retry(&mut book, first, 50);
        book.apply(Command::Cancel { job: second });
        let third = retry(&mut book, second, 51);
        book.apply(Command::Fire(fire(&book, &[2])));
        let expected = match overlap {
            Overlap::Skip => SlotOutcome::Overlapped(third),
            Overlap::Queue | Overlap::Replace => SlotOutcome::Waits(third),
        };
        assert_eq!(outcomes(&book.ledger), [(1, SlotOutcome::Job(first)), (2, expected)]);
        let is_cancelled = book.ledger.state(third) == Some(JobState::Cancelled);
        assert_eq!(is_cancelled, overlap == Overlap::Replace);
    }
}

#[test]
fn a_retry_takes_the_place_of_a_newer_job_only_when_that_has_ended() {
    let mut book = book(Overlap::Skip);
    raise_level(&mut book);
    book.clock_ms = 1_000;
    book.apply(Command::Fire(fire(&book, &[1])));
    let first = open_job(&book.ledger);
    book.apply(Command::Cancel { job: first });
    book.apply(Command::Fire(fire(&book, &[2])));
    let second = open_job(&book.ledger);
    retry(&mut book, first, 50);
    assert_eq!(backup(&book.ledger).last_job, Some(second));
    book.apply(Command::Cancel { job: second });
    let again = retry(&mut book, first, 51);
    assert_eq!(open_job(&book.ledger), again);
}

#[test]
fn below_its_level_a_retry_is_a_job_like_any_other() {
    let mut book = book(Overlap::Skip);
    book.clock_ms = 1_000;
    book.apply(Command::Fire(fire(&book, &[1])));
    let first = open_job(&book.ledger);
    book.apply(Command::Cancel { job: first });
    retry(&mut book, first, 50);
    assert_eq!(backup(&book.ledger).last_job, Some(first));
}

#[test]
fn a_snapshot_has_the_schedules() {
    let mut book = book(Overlap::Queue);
    book.clock_ms = 10;
    book.apply(Command::Fire(fire(&book, &[1, 2, 3])));
    let restored = through_snapshot(&book.ledger, Ledger::new());
    assert_eq!(restored.schedules(), book.ledger.schedules());
    assert_eq!(restored.schedules.bytes(), book.ledger.schedules.bytes());
}

/// A cluster with the schedule, and all jobs that it has made.
struct Cluster {
    scene: Scene,
    /// Jobs by slot.
    made: BTreeMap<u64, JobId>,
    missed: u64,
    seen: u64,
    fired: Vec<Fire>,
}

impl Cluster {
    fn new(overlap: Overlap, catch_up: CatchUp) -> Self {
        let mut scene = scene(1);
        scene.settings.calendar = EVERY;
        scene.promote();
        set_voters(&mut scene);
        scene.advance(500);
        assert_eq!(scene.call(ANNA, Request::Schedule(put(overlap, catch_up))), Some(Answer::Done));
        Self { scene, made: BTreeMap::new(), missed: 0, seen: 0, fired: Vec::new() }
    }

    /// Records new slots. No slot may get a second job.
    fn look(&mut self) {
        let ledger = &self.scene.ledger;
        for fact in ledger.facts_after(self.seen) {
            let FactKind::Slot { slot, .. } = &fact.kind else { continue };
            match slot.outcome {
                SlotOutcome::Job(job) => {
                    assert_eq!(self.made.insert(slot.at_ms, job), None, "{} is used twice", slot.at_ms);
                }
                SlotOutcome::Missed(slots) => self.missed += slots,
                _ => {}
            }
        }
        self.seen = ledger.last_fact();
    }

    fn advance(&mut self, ms: u64) {
        for _ in 0..ms / REPORT_MS {
            self.scene.advance(REPORT_MS);
            self.look();
        }
    }

    /// The time passes while no node runs.
    fn switch_off(&mut self, ms: u64) {
        self.scene.wall_ms += ms;
        self.promote();
    }

    fn promote(&mut self) {
        self.scene.promote();
        set_voters(&mut self.scene);
    }

    fn finish_all(&mut self) {
        let holders: Vec<_> = self.made.values().filter_map(|job| self.scene.holder(*job)).collect();
        holders.into_iter().for_each(|(node, attempt)| self.scene.finish(node, attempt, success("done")));
        self.look();
    }

    /// Applies a command for the last span again, as if two leaders had proposed it.
    fn repeat_last(&mut self) {
        let schedule = backup(&self.scene.ledger);
        if let Some(slot_ms) = self.made.keys().last().copied() {
            let (name, change) = ("backup".to_string(), schedule.change);
            let slots = [slot_ms].into();
            self.fired.push(Fire { name, change, after_ms: slot_ms - 1, upto_ms: slot_ms, slots, missed: 0 });
        }
        for fire in self.fired.clone() {
            self.scene.master.push(Command::Fire(fire));
        }
        self.scene.process();
        self.look();
    }
}

#[test]
fn after_a_pause_of_all_nodes_each_kind_of_catching_up_does_its_part() {
    for (catch_up, made) in [(CatchUp::None, 0), (CatchUp::Last, 1), (CatchUp::All, 50)] {
        let mut cluster = Cluster::new(Overlap::Queue, catch_up);
        let settled_ms = backup(&cluster.scene.ledger).settled_ms;
        let end_ms = settled_ms / PERIOD_MS * PERIOD_MS + 50 * PERIOD_MS;
        // The newest slot is older than a minute when the leader sees it.
        cluster.scene.settings.calendar.newest = |_, _, (after_ms, upto_ms), most| {
            newest("2000", "", (after_ms, upto_ms.min(WALL_MS / 2_000 * 2_000 + 100_000)), most)
        };
        cluster.switch_off(end_ms + 70_000 - cluster.scene.wall_ms);
        for _ in 0..60 {
            cluster.advance(500);
            cluster.finish_all();
        }
        assert_eq!((cluster.made.len(), cluster.missed), (made, 50 - made as u64), "{catch_up:?}");
        assert!(made == 0 || cluster.made.contains_key(&end_ms), "the newest is among them");
    }
}

#[test]
fn only_the_newest_thousand_slots_are_made_up_for() {
    let mut cluster = Cluster::new(Overlap::Skip, CatchUp::All);
    cluster.switch_off(PERIOD_MS * (CAUGHT_UP_SLOTS as u64 + 7));
    cluster.advance(1_500);
    let settled_ms = backup(&cluster.scene.ledger).settled_ms;
    assert_eq!(cluster.missed, 7);
    assert_eq!(settled_ms, cluster.scene.wall_ms / PERIOD_MS * PERIOD_MS);
}

#[test]
fn a_replacement_starts_only_when_no_worker_runs_the_old_job() {
    let mut cluster = Cluster::new(Overlap::Replace, CatchUp::Last);
    cluster.advance(PERIOD_MS);
    let old = open_job(&cluster.scene.ledger);
    let (holder, attempt) = cluster.scene.holder(old).unwrap();
    // The worker does not hear that it must end the attempt.
    cluster.scene.workers.get_mut(&holder).unwrap().offer.lab_workers.insert("film".to_string(), 1);
    while cluster.scene.ledger.state(old) == Some(JobState::Running) {
        cluster.advance(REPORT_MS);
    }
    cluster.advance(1_000);
    assert_eq!(cluster.made.len(), 1);
    cluster.scene.workers.get_mut(&holder).unwrap().held.remove(&attempt);
    cluster.advance(500);
    assert_eq!(cluster.made.len(), 2);
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Advance(u64),
    SwitchOff(u64),
    Promote,
    Finish,
    Repeat,
    ClockAhead(i64),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        (1_u64..20).prop_map(|reports| Event::Advance(reports * REPORT_MS)),
        (1_u64..30_000).prop_map(Event::SwitchOff),
        Just(Event::Promote),
        Just(Event::Finish),
        Just(Event::Repeat),
        (-10_000_i64..10_000).prop_map(Event::ClockAhead),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// With `catch_up: all` and `overlap: queue`, every slot gets one job, whatever happens to leaders and clocks.
    #[test]
    fn each_slot_gets_one_job(events in prop::collection::vec(event(), 1..30)) {
        let mut cluster = Cluster::new(Overlap::Queue, CatchUp::All);
        let first_ms = next("2000", "", backup(&cluster.scene.ledger).settled_ms).unwrap();
        for event in events {
            match event {
                Event::Advance(ms) => cluster.advance(ms),
                Event::SwitchOff(ms) => cluster.switch_off(ms),
                Event::Promote => cluster.promote(),
                Event::Finish => cluster.finish_all(),
                Event::Repeat => cluster.repeat_last(),
                Event::ClockAhead(ms) => {
                    cluster.scene.workers.get_mut(&BERT).unwrap().clock_ahead_ms = ms;
                }
            }
        }
        let end_ms = cluster.scene.wall_ms;
        for _ in 0..2_000 {
            if cluster.made.keys().last().is_some_and(|slot_ms| *slot_ms > end_ms) {
                break;
            }
            cluster.advance(REPORT_MS);
            cluster.finish_all();
        }
        let last_ms = *cluster.made.keys().last().unwrap();
        let expected = (first_ms..=last_ms).step_by(PERIOD_MS as usize);
        prop_assert!(cluster.made.keys().copied().eq(expected), "{:?}", cluster.made.keys());
        prop_assert_eq!(cluster.missed, 0);
    }
}
