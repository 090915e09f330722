//! The calls to one host, by their addresses: a receiver can pause one address without the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::CallLimits;

/// After a pause an address gets one call at a time until it has taken this many: several at once would exceed its limit again.
pub(super) const SINGLE_CALLS: u32 = 10;

/// When a call is due, and its number.
pub(super) type DueCall = (Instant, u64);

/// A time in which an address gets no call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    pub(super) until: Instant,
    /// Calls that the address has to take until it gets several at once.
    single_calls: u32,
}

#[derive(Debug, Default)]
pub(super) struct AddressState {
    pub(super) due: BTreeSet<DueCall>,
    pub(super) under_way: usize,
    pub(super) pause: Option<Pause>,
}

impl AddressState {
    /// Begins a pause. One that ends later stays.
    pub(super) fn pause_until(&mut self, until: Instant) {
        let until = self.pause.map_or(until, |pause| pause.until.max(until));
        self.pause = Some(Pause { until, single_calls: SINGLE_CALLS });
    }

    /// The address has taken a call.
    pub(super) fn on_taken(&mut self) {
        let pause = self.pause.map(|pause| Pause { single_calls: pause.single_calls - 1, ..pause });
        self.pause = pause.filter(|pause| pause.single_calls > 0);
    }

    /// The call that comes next, and when it may be made.
    fn next(&self) -> Option<DueCall> {
        let (due, number) = *self.due.first()?;
        match self.pause {
            None => Some((due, number)),
            Some(pause) => (self.under_way == 0).then(|| (due.max(pause.until), number)),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct HostState {
    addresses: BTreeMap<String, AddressState>,
    /// The next call of each address.
    next: BTreeSet<DueCall>,
    pub(super) under_way: usize,
    pub(super) failures_in_row: u32,
}

impl HostState {
    /// The call that comes next, and when it may be made. `None` if there is none, or only a finished call makes room for it.
    pub(super) fn next(&self, limits: CallLimits) -> Option<DueCall> {
        let room = if limits.failures_in_row.is_some_and(|most| self.failures_in_row >= most) {
            1
        } else {
            limits.host_calls
        };
        self.next.first().copied().filter(|_| self.under_way < room)
    }

    /// Changes an address. One that is left without calls is forgotten, and its pause is returned.
    pub(super) fn change(&mut self, url: &str, change: impl FnOnce(&mut AddressState)) -> Option<Pause> {
        let (url, mut address) =
            self.addresses.remove_entry(url).unwrap_or_else(|| (url.to_string(), AddressState::default()));
        if let Some(next) = address.next() {
            self.next.remove(&next);
        }
        change(&mut address);
        if address.due.is_empty() && address.under_way == 0 {
            return address.pause;
        }
        self.next.extend(address.next());
        self.addresses.insert(url, address);
        None
    }

    pub(super) fn is_idle(&self) -> bool {
        self.addresses.is_empty()
    }
}
