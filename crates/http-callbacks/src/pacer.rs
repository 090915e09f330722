//! Decides which call is made when. Every host has its own order, so that a host that does not answer delays no other.

mod host;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::OwedCall;

use host::{AddressState, HostState, Pause};

/// Pause of an address that is gone. Jobs that end later still try it, because it may be back, but not each with a call of its own.
const GONE_PAUSE: Duration = Duration::from_secs(60);
/// Most addresses without calls whose pause is remembered.
const IDLE_PAUSES: usize = 1_000;

/// The `spread` that leaves a pause as it is.
pub const NO_SPREAD: u64 = 500;

/// What the pacer must know of a call.
pub trait Call: Send + Sync + 'static {
    /// Identifies the call. Of those that are due at the same time, the lowest comes first.
    fn number(&self) -> u64;

    /// The host, and the address there. Without them, all calls have one receiver.
    fn receiver(&self) -> (&str, &str) {
        ("", "")
    }
}

impl Call for OwedCall {
    fn number(&self) -> u64 {
        self.number
    }

    fn receiver(&self) -> (&str, &str) {
        (self.webhook.host(), &self.webhook.url)
    }
}

/// How many calls are under way at once, and the pauses before a call is repeated.
#[derive(Clone, Copy, Debug)]
pub struct CallLimits {
    /// Most calls at once.
    pub all_calls: usize,
    /// Most calls at once to one host.
    pub host_calls: usize,
    /// After this many failures in a row, a host gets one call at a time.
    pub failures_in_row: Option<u32>,
    /// Pause after the first failure of a call. It doubles with each further one.
    pub first: Duration,
    /// The longest such pause.
    pub longest: Duration,
}

impl CallLimits {
    /// For webhooks.
    pub const WEBHOOKS: Self = Self {
        all_calls: 32,
        host_calls: 4,
        failures_in_row: Some(5),
        first: Duration::from_secs(1),
        longest: Duration::from_secs(600),
    };

    /// For the callbacks to ReCodEx's front end.
    pub const CALLBACKS: Self = Self {
        all_calls: 8,
        host_calls: 8,
        failures_in_row: None,
        first: Duration::from_secs(1),
        longest: Duration::from_secs(60),
    };

    /// The pause after this many failures of one call. `spread` is any number: it moves the pause by up to a quarter, so that
    /// calls that failed together are not repeated together.
    fn pause(self, failures: u32, spread: u64) -> Duration {
        let doubled = 1_u32.checked_shl(failures.saturating_sub(1)).unwrap_or(u32::MAX);
        let pause = self.first.saturating_mul(doubled).min(self.longest);
        pause * 3 / 4 + pause / 2 * (spread % 1_000) as u32 / 1_000
    }
}

/// The calls that are not delivered yet.
#[derive(Debug)]
pub struct CallPacer<C> {
    limits: CallLimits,
    calls: BTreeMap<u64, PacedCall<C>>,
    hosts: BTreeMap<Arc<str>, HostState>,
    /// Pauses of addresses to which no call is owed at the moment.
    idle_pauses: BTreeMap<String, Pause>,
    under_way: usize,
    /// The host that got the last call. The next one comes first now.
    last_host: Arc<str>,
}

#[derive(Debug)]
struct PacedCall<C> {
    call: Arc<C>,
    failures: u32,
    /// When the call is due. While it is made, when it was.
    due: Instant,
    is_under_way: bool,
}

impl<C: Call> CallPacer<C> {
    pub(crate) fn new(limits: CallLimits) -> Self {
        let (calls, hosts, idle_pauses, last_host) = Default::default();
        Self { limits, calls, hosts, idle_pauses, under_way: 0, last_host }
    }

    /// Adds a call that is due now.
    pub(crate) fn add(&mut self, call: Arc<C>, now: Instant) {
        let pause = self.idle_pauses.remove(call.receiver().1);
        self.change(call.receiver(), |address| {
            address.pause = address.pause.or(pause);
            address.due.insert((now, call.number()));
        });
        self.calls.insert(call.number(), PacedCall { call, failures: 0, due: now, is_under_way: false });
    }

    /// Drops a call that is given up. If it is being made, its result is ignored.
    pub(crate) fn remove(&mut self, number: u64) {
        let Some(PacedCall { call, due, .. }) = self.calls.remove(&number) else { return };
        self.change(call.receiver(), |address| {
            address.due.remove(&(due, number));
        });
    }

    /// Drops the calls to the address of this one that are not being made, and returns them.
    pub fn remove_waiting(&mut self, call: &C) -> Vec<Arc<C>> {
        let mut waiting = Vec::new();
        self.change(call.receiver(), |address| waiting.extend(std::mem::take(&mut address.due)));
        waiting.into_iter().filter_map(|(_, number)| Some(self.calls.remove(&number)?.call)).collect()
    }

    /// Returns a call to make now. [`CallPacer::finished`] must follow.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Arc<C>> {
        if self.under_way >= self.limits.all_calls {
            return None;
        }
        let later = (Bound::Excluded(Arc::clone(&self.last_host)), Bound::Unbounded);
        let mut hosts = self.hosts.range(later).chain(&self.hosts);
        let (host, (_, number)) = hosts.find_map(|(host, state)| {
            Some((host, state.next(self.limits).filter(|(due, _)| *due <= now)?))
        })?;
        let paced = self.calls.get_mut(&number)?;
        paced.is_under_way = true;
        let (host, call) = (Arc::clone(host), Arc::clone(&paced.call));
        self.hosts.get_mut(&host)?.under_way += 1;
        self.change(call.receiver(), |address| {
            address.due.pop_first();
            address.under_way += 1;
        });
        self.under_way += 1;
        self.last_host = host;
        Some(call)
    }

    /// When the next call is due. `None` if there is none, or only a finished call makes room for it.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let next = self.hosts.values().filter_map(|host| host.next(self.limits)).map(|(due, _)| due);
        next.min().filter(|_| self.under_way < self.limits.all_calls)
    }

    /// A call has ended. Returns the pause after which it is due again, if it is.
    pub fn finished(
        &mut self,
        call: &C,
        outcome: CallOutcome,
        now: Instant,
        spread: u64,
    ) -> Option<Duration> {
        self.under_way -= 1;
        let state = self.hosts.get_mut(call.receiver().0)?;
        state.under_way -= 1;
        match outcome {
            CallOutcome::Taken => state.failures_in_row = 0,
            CallOutcome::Failed | CallOutcome::Paused(_) => {
                state.failures_in_row = state.failures_in_row.saturating_add(1);
            }
            CallOutcome::NotMade | CallOutcome::Impossible | CallOutcome::Gone | CallOutcome::Kept(_) => {}
        }
        if matches!(outcome, CallOutcome::Taken | CallOutcome::Impossible | CallOutcome::Gone) {
            self.calls.remove(&call.number());
        }
        // A call that was dropped and added again meanwhile is due already.
        let mut due = self.calls.get_mut(&call.number()).filter(|paced| paced.is_under_way).map(|paced| {
            (paced.failures, paced.is_under_way) = (paced.failures.saturating_add(1), false);
            paced.due = match outcome {
                CallOutcome::Kept(pause) => now + pause,
                _ => now + self.limits.pause(paced.failures, spread),
            };
            paced.due
        });
        self.change(call.receiver(), |address| {
            address.under_way -= 1;
            address.due.extend(due.map(|due| (due, call.number())));
            match outcome {
                CallOutcome::Taken => address.on_taken(),
                CallOutcome::Paused(pause) => address.pause_until(now + pause),
                CallOutcome::Gone => address.pause_until(now + GONE_PAUSE),
                CallOutcome::Failed
                | CallOutcome::NotMade
                | CallOutcome::Impossible
                | CallOutcome::Kept(_) => {}
            }
            due = due.map(|due| address.pause.map_or(due, |pause| due.max(pause.until)));
        });
        due.map(|due| due - now)
    }

    /// Changes an address, and forgets it and its host if they are left without calls.
    fn change(&mut self, (host, url): (&str, &str), change: impl FnOnce(&mut AddressState)) {
        let state = self.hosts.entry(Arc::from(host)).or_default();
        let idle_pause = state.change(url, change);
        if state.is_idle() {
            self.hosts.remove(host);
        }
        let Some(pause) = idle_pause else { return };
        self.idle_pauses.insert(url.to_string(), pause);
        if self.idle_pauses.len() > IDLE_PAUSES {
            let ends_first = self.idle_pauses.iter().min_by_key(|(_, pause)| pause.until);
            if let Some(url) = ends_first.map(|(url, _)| url.clone()) {
                self.idle_pauses.remove(&url);
            }
        }
    }
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The host took it.
    Taken,
    /// The host took it, but it stays until it is removed, and is due again after this time.
    Kept(Duration),
    /// The host did not take it.
    Failed,
    /// The host did not take it, and wants no call to its address for this time.
    Paused(Duration),
    /// The host says that its address does not exist any more.
    Gone,
    /// This node could not make it yet. That says nothing of the host.
    NotMade,
    /// It can never be made.
    Impossible,
}

#[cfg(test)]
mod tests {
    use protocol::{CallSubject, JobId, Webhook};

    use super::host::SINGLE_CALLS;
    use super::*;

    const ALL_CALLS: usize = 32;
    const HOST_CALLS: usize = 4;

    fn call(number: u64, host: &str) -> Arc<OwedCall> {
        let webhook = Arc::new(Webhook { url: format!("http://{host}/x"), on: Vec::new(), body: None });
        let about = CallSubject::Job(JobId(number.into()));
        Arc::new(OwedCall { number, about, position: 1, epoch: 0, owed_ms: 0, webhook })
    }

    fn numbers(pacer: &mut CallPacer<OwedCall>, now: Instant) -> Vec<u64> {
        std::iter::from_fn(|| pacer.next(now).map(|call| call.number)).collect()
    }

    #[test]
    fn a_host_gets_four_calls_at_once_and_all_hosts_together_thirty_two() {
        let (mut pacer, now) = (CallPacer::new(CallLimits::WEBHOOKS), Instant::now());
        for number in 0..100 {
            pacer.add(call(number, &format!("host{:02}", number / 10)), now);
        }
        let first = numbers(&mut pacer, now);
        assert_eq!(first.len(), ALL_CALLS);
        for host in 0..10 {
            let calls = first.iter().filter(|number| **number / 10 == host).count();
            assert!((3..=HOST_CALLS).contains(&calls), "host {host} has {calls}");
        }
        assert_eq!(pacer.next_due(), None, "the next call waits for a finished one");
        pacer.finished(&call(first[0], "host00"), CallOutcome::Taken, now, 0);
        assert!(pacer.next_due().is_some() && numbers(&mut pacer, now).len() == 1);
    }

    #[test]
    fn a_host_that_fails_gets_one_call_at_a_time_until_it_takes_one() {
        let (mut pacer, mut now) = (CallPacer::new(CallLimits::WEBHOOKS), Instant::now());
        (1..=9).for_each(|number| pacer.add(call(number, "down"), now));
        pacer.add(call(10, "up"), now);
        let first = numbers(&mut pacer, now);
        assert_eq!(first, [1, 10, 2, 3, 4]);
        for number in [1, 2, 3, 4] {
            assert!(pacer.finished(&call(number, "down"), CallOutcome::Failed, now, 0).is_some());
        }
        let next = pacer.next(now).unwrap();
        pacer.finished(&next, CallOutcome::Failed, now, 0);
        assert_eq!(numbers(&mut pacer, now), [6], "after five failures in a row");
        pacer.finished(&call(6, "down"), CallOutcome::Taken, now, 0);
        assert_eq!(numbers(&mut pacer, now), [7, 8, 9]);
        now += Duration::from_secs(1);
        assert_eq!(numbers(&mut pacer, now), [1]);
    }

    #[test]
    fn pauses_double_up_to_ten_minutes_and_differ() {
        let backoff = CallLimits::WEBHOOKS;
        let pause_ms = |failures, spread| backoff.pause(failures, spread).as_millis();
        let middle = [1, 2, 3, 10, 11, 99].map(|failures| pause_ms(failures, 500));
        assert_eq!(middle, [1_000, 2_000, 4_000, 512_000, 600_000, 600_000]);
        assert_eq!((pause_ms(1, 0), pause_ms(1, 999)), (750, 1_249));
    }

    #[test]
    fn callbacks_pause_exactly_up_to_a_minute_and_failures_leave_room_for_eight() {
        let pause_ms = |failures| CallLimits::CALLBACKS.pause(failures, NO_SPREAD).as_millis();
        assert_eq!([1, 2, 6, 7, 99].map(pause_ms), [1_000, 2_000, 32_000, 60_000, 60_000]);
        let (mut pacer, now) = (CallPacer::new(CallLimits::CALLBACKS), Instant::now());
        (1..=20).for_each(|number| pacer.add(call(number, "down"), now));
        for number in numbers(&mut pacer, now) {
            pacer.finished(&call(number, "down"), CallOutcome::Failed, now, NO_SPREAD);
        }
        assert_eq!(numbers(&mut pacer, now), (9..=16).collect::<Vec<_>>());
    }

    #[test]
    fn a_call_that_is_dropped_and_added_again_while_it_is_made_is_due_once() {
        let (mut pacer, now) = (CallPacer::new(CallLimits::CALLBACKS), Instant::now());
        pacer.add(call(1, "a"), now);
        let first = pacer.next(now).unwrap();
        pacer.remove(1);
        pacer.add(call(1, "a"), now);
        pacer.finished(&first, CallOutcome::NotMade, now, NO_SPREAD);
        assert_eq!(numbers(&mut pacer, now + Duration::from_secs(600)), [1]);
    }

    #[test]
    fn a_call_that_is_given_up_is_not_made_and_an_idle_host_is_forgotten() {
        let (mut pacer, now) = (CallPacer::new(CallLimits::WEBHOOKS), Instant::now());
        (1..=2).for_each(|number| pacer.add(call(number, "a"), now));
        pacer.remove(1);
        assert_eq!(numbers(&mut pacer, now), [2]);
        pacer.remove(2);
        assert_eq!(pacer.finished(&call(2, "a"), CallOutcome::Failed, now, 0), None);
        assert!(pacer.calls.is_empty() && pacer.hosts.is_empty() && pacer.under_way == 0);
    }

    #[test]
    fn a_pause_holds_for_all_calls_to_its_address_and_for_no_other_address() {
        let (mut pacer, now, pause) =
            (CallPacer::new(CallLimits::WEBHOOKS), Instant::now(), Duration::from_secs(30));
        (1..=2).for_each(|number| pacer.add(call(number, "chat/a"), now));
        assert_eq!(numbers(&mut pacer, now), [1, 2]);
        assert_eq!(pacer.finished(&call(1, "chat/a"), CallOutcome::Paused(pause), now, 0), Some(pause));
        let shorter = CallOutcome::Paused(pause / 2);
        assert_eq!(pacer.finished(&call(2, "chat/a"), shorter, now, 0), Some(pause));
        (3..=20).for_each(|number| pacer.add(call(number, "chat/a"), now));
        pacer.add(call(21, "chat/b"), now);
        assert_eq!(numbers(&mut pacer, now + pause / 2), [21]);
        pacer.finished(&call(21, "chat/b"), CallOutcome::Taken, now, 0);
        assert_eq!(pacer.next_due(), Some(now + pause));
        for _ in 0..SINGLE_CALLS {
            let [number] = numbers(&mut pacer, now + pause)[..] else { panic!("one call at a time") };
            pacer.finished(&call(number, "chat/a"), CallOutcome::Taken, now + pause, 0);
        }
        assert_eq!(numbers(&mut pacer, now + pause).len(), HOST_CALLS);
    }

    #[test]
    fn a_pause_of_no_time_does_not_repeat_a_call_at_once() {
        let (mut pacer, now) = (CallPacer::new(CallLimits::WEBHOOKS), Instant::now());
        pacer.add(call(1, "a"), now);
        assert_eq!(numbers(&mut pacer, now), [1]);
        pacer.finished(&call(1, "a"), CallOutcome::Paused(Duration::ZERO), now, 0);
        assert!(pacer.next_due() > Some(now));
    }

    #[test]
    fn an_address_that_is_gone_loses_its_calls_and_later_ones_wait_for_a_single_try() {
        let (mut pacer, now) = (CallPacer::new(CallLimits::WEBHOOKS), Instant::now());
        (1..=3).for_each(|number| pacer.add(call(number, "chat/a"), now));
        pacer.add(call(4, "chat/b"), now);
        let first = pacer.next(now).unwrap();
        assert_eq!(pacer.finished(&first, CallOutcome::Gone, now, 0), None);
        let removed: Vec<u64> = pacer.remove_waiting(&first).iter().map(|call| call.number).collect();
        assert_eq!(removed, [2, 3]);
        (5..=6).for_each(|number| pacer.add(call(number, "chat/a"), now));
        assert_eq!(numbers(&mut pacer, now + GONE_PAUSE / 2), [4]);
        assert_eq!(numbers(&mut pacer, now + GONE_PAUSE), [5]);
    }

    #[test]
    fn the_pauses_of_addresses_without_calls_are_bounded() {
        let (mut pacer, now) = (CallPacer::new(CallLimits::WEBHOOKS), Instant::now());
        for number in 0..IDLE_PAUSES as u64 + 5 {
            pacer.add(call(number, &format!("chat/{number}")), now);
            let call = pacer.next(now).unwrap();
            pacer.finished(&call, CallOutcome::Gone, now, 0);
        }
        assert_eq!((pacer.idle_pauses.len(), pacer.hosts.len()), (IDLE_PAUSES, 0));
    }
}
