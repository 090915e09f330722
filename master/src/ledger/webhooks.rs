//! The calls that the ledger owes to webhooks.

use alloc::sync::Arc;

use protocol::limits::{OWED_CALLS, OWED_CALLS_BYTES};
use protocol::{CallSubject, OwedCall, Webhook};

use crate::ledger::Ledger;
use crate::ledger::sharded_map::{JobBitmap, ShardedMap};

/// All owed calls, by their numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwedCalls {
    calls: ShardedMap<u64, Arc<OwedCall>>,
    /// The numbers of the owed calls, in order.
    numbers: JobBitmap,
    /// Number of the newest call, owed or not.
    last: u64,
    /// Approximate size of all owed calls.
    bytes: u64,
}

impl OwedCalls {
    /// Adds a call with the next number. `position` is that of the webhook among those of its job.
    pub(crate) fn add(
        &mut self,
        about: CallSubject,
        (position, webhook): (u32, &Arc<Webhook>),
        (epoch, owed_ms): (u32, u64),
    ) {
        let (number, webhook) = (self.last + 1, Arc::clone(webhook));
        self.insert(Arc::new(OwedCall { number, about, position, epoch, owed_ms, webhook }));
    }

    fn insert(&mut self, call: Arc<OwedCall>) {
        self.last = call.number;
        self.bytes += call.weight_bytes();
        self.numbers.insert(call.number);
        self.calls.insert(call.number, call);
    }

    /// Removes a call. Returns `None` if it is not owed.
    pub(crate) fn remove(&mut self, number: u64) -> Option<Arc<OwedCall>> {
        let call = self.calls.remove(&number)?;
        self.numbers.remove(number);
        self.bytes -= call.weight_bytes();
        Some(call)
    }

    /// Number of the oldest call if there are too many.
    pub(crate) fn surplus(&self) -> Option<u64> {
        let is_over = self.calls.len() > OWED_CALLS || self.bytes > OWED_CALLS_BYTES;
        if is_over { self.numbers.iter().next() } else { None }
    }

    /// Number of the newest call, owed or not.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// The owed calls after `number`, oldest first.
    pub(crate) fn after(&self, number: u64) -> impl Iterator<Item = &Arc<OwedCall>> {
        self.numbers.iter_from(number + 1).filter_map(|number| self.calls.get(&number))
    }

    /// Adds a call from a snapshot. Returns false if it does not follow the ones before.
    pub(crate) fn restore(&mut self, call: Arc<OwedCall>) -> bool {
        let follows = call.number > self.last;
        self.insert(call);
        follows
    }

    /// Restores the number of the newest call. Returns false if an owed call has a higher one.
    pub(crate) fn restore_last(&mut self, last: u64) -> bool {
        let fits = last >= self.last;
        self.last = last;
        fits
    }

    /// Asserts that the calls are counted and indexed, and that there are not too many.
    pub(crate) fn check(&self) {
        let (mut calls, mut bytes) = (0, 0);
        for call in self.after(0) {
            (calls, bytes) = (calls + 1, bytes + call.weight_bytes());
        }
        assert!((calls, bytes) == (self.calls.len(), self.bytes), "owed calls are counted right");
        assert!(self.numbers.len() as usize == calls, "every owed call is indexed");
        assert!(self.surplus().is_none(), "too many calls are owed");
    }
}

impl Ledger {
    /// The calls after `number` that are owed to webhooks, oldest first.
    pub fn owed_calls(&self, number: u64) -> impl Iterator<Item = &Arc<OwedCall>> {
        self.owed_calls.after(number)
    }

    /// The number of calls that are owed to webhooks.
    #[must_use]
    pub fn owed_calls_len(&self) -> usize {
        self.owed_calls.calls.len()
    }
}
