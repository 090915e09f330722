//! Assigns units of the node's countable resources to attempts, so that two jobs with a GPU each get different ones. Attempts
//! that need the same resource wait in their order of arrival. A part of a unit always comes from one unit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::plan::gpu_settings::GpuSettings;

/// One unit, in thousandths.
const UNIT_MILLI: u64 = 1_000;
/// Most units of a countable resource. A larger resource is an amount without numbered units, and is not assigned here.
const UNITS: u64 = 1_000;

/// Thousandths taken of each unit of a resource.
pub(crate) type Shares = BTreeMap<usize, u64>;

/// Units of all countable resources of a node.
#[derive(Debug)]
pub(crate) struct ResourceUnits {
    state: Mutex<UnitsState>,
    /// Notifies waiting attempts when units may have become free.
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct UnitsState {
    /// Free thousandths of each unit.
    left: BTreeMap<String, Vec<u64>>,
    /// Waiting attempts in order of arrival: ticket number and names of the resources.
    waiting: VecDeque<(u64, BTreeSet<String>)>,
    last_waiter_id: u64,
}

/// Units that an attempt holds until this value is dropped.
#[derive(Debug)]
pub(crate) struct HeldUnits {
    units: Arc<ResourceUnits>,
    shares: BTreeMap<String, Shares>,
}

/// Place of an attempt in the queue. Dropping it removes the attempt from the queue.
struct WaitingPlace {
    units: Arc<ResourceUnits>,
    waiter_id: u64,
}

impl ResourceUnits {
    /// Creates the units for a node with these resources, in thousandths of a unit.
    pub(crate) fn new(resources: &BTreeMap<String, u64>) -> Self {
        let units = |milli: u64| {
            let whole = std::iter::repeat_n(UNIT_MILLI, (milli / UNIT_MILLI) as usize);
            whole.chain(Some(milli % UNIT_MILLI).filter(|part| *part > 0)).collect()
        };
        let countable = resources.iter().filter(|(_, milli)| **milli <= UNITS * UNIT_MILLI);
        let left = countable.map(|(name, milli)| (name.clone(), units(*milli))).collect();
        Self {
            state: Mutex::new(UnitsState { left, ..UnitsState::default() }),
            changed: watch::Sender::new(()),
        }
    }

    /// Waits until enough units of all wanted resources are free, and takes them.
    pub(crate) async fn take(self: &Arc<Self>, wanted: &BTreeMap<String, u64>) -> HeldUnits {
        let mut changed = self.changed.subscribe();
        let waiting_place = self.join_queue(wanted);
        loop {
            if let Some(shares) = self.state.lock().take(waiting_place.waiter_id, wanted) {
                return HeldUnits { units: Arc::clone(self), shares };
            }
            // Cannot fail, because `self` owns the sender.
            let _ = changed.changed().await;
        }
    }

    /// Takes the units that a running program has, as far as the node still has them: its settings may have changed.
    pub(crate) fn adopt(self: &Arc<Self>, mut shares: BTreeMap<String, Shares>) -> HeldUnits {
        let mut state = self.state.lock();
        for (name, shares) in &mut shares {
            shares.retain(|unit, milli| {
                let Some(left) = state.left.get_mut(name).and_then(|left| left.get_mut(*unit)) else {
                    return false;
                };
                *milli = (*milli).min(*left);
                *left -= *milli;
                true
            });
        }
        HeldUnits { units: Arc::clone(self), shares }
    }

    fn join_queue(self: &Arc<Self>, wanted: &BTreeMap<String, u64>) -> WaitingPlace {
        let mut state = self.state.lock();
        state.last_waiter_id += 1;
        let waiter_id = state.last_waiter_id;
        state.waiting.push_back((waiter_id, wanted.keys().cloned().collect()));
        WaitingPlace { units: Arc::clone(self), waiter_id }
    }
}

impl UnitsState {
    /// Takes all wanted units. Returns `None` and takes nothing if units are missing or an
    /// earlier attempt waits for the same resource.
    fn take(&mut self, waiter_id: u64, wanted: &BTreeMap<String, u64>) -> Option<BTreeMap<String, Shares>> {
        let mut earlier = self.waiting.iter().take_while(|(other, _)| *other != waiter_id);
        if earlier.any(|(_, names)| wanted.keys().any(|name| names.contains(name))) {
            return None;
        }
        let mut shares = BTreeMap::new();
        for (name, milli) in wanted {
            if let Some(left) = self.left.get(name) {
                shares.insert(name.clone(), allocate(left, *milli)?);
            }
        }
        for (name, shares) in &shares {
            let left = self.left.get_mut(name)?;
            shares.iter().for_each(|(unit, milli)| left[*unit] -= milli);
        }
        Some(shares)
    }
}

/// Chooses free whole units, and for the remaining part the fullest unit that has room for
/// it. Returns `None` if there are not enough.
fn allocate(left: &[u64], milli: u64) -> Option<Shares> {
    let whole = (milli / UNIT_MILLI) as usize;
    let free = left.iter().enumerate().filter(|(_, left)| **left == UNIT_MILLI);
    let mut shares: Shares = free.take(whole).map(|(unit, _)| (unit, UNIT_MILLI)).collect();
    if shares.len() < whole {
        return None;
    }
    let part = milli % UNIT_MILLI;
    if part > 0 {
        let others =
            left.iter().enumerate().filter(|(unit, left)| **left >= part && !shares.contains_key(unit));
        let (unit, _) = others.min_by_key(|(_, left)| **left)?;
        shares.insert(unit, part);
    }
    Some(shares)
}

impl HeldUnits {
    /// Returns the units without freeing them.
    pub(crate) fn hand_over(mut self) -> BTreeMap<String, Shares> {
        std::mem::take(&mut self.shares)
    }

    /// Returns the environment variables that tell a program which units it holds.
    pub(crate) fn variables(&self, gpus: &GpuSettings) -> Vec<(String, String)> {
        let mut variables = Vec::new();
        for (name, shares) in &self.shares {
            let numbers: Vec<String> = shares.keys().map(usize::to_string).collect();
            variables.push((variable_of(name), numbers.join(",")));
            if name == GpuSettings::RESOURCE {
                variables.push((GpuSettings::VISIBLE_DEVICES.into(), gpus.names(shares.keys().copied())));
            }
        }
        variables
    }
}

/// Returns the variable's name for a resource: `UNDERSTUDY_RESOURCE_TAPE_DRIVE` for `tape drive`.
fn variable_of(name: &str) -> String {
    let to_upper = |character: char| {
        if character.is_ascii_alphanumeric() { character.to_ascii_uppercase() } else { '_' }
    };
    format!("UNDERSTUDY_RESOURCE_{}", name.chars().map(to_upper).collect::<String>())
}

impl Drop for HeldUnits {
    fn drop(&mut self) {
        let mut state = self.units.state.lock();
        for (name, shares) in &self.shares {
            if let Some(left) = state.left.get_mut(name) {
                shares.iter().for_each(|(unit, milli)| left[*unit] += milli);
            }
        }
        drop(state);
        self.units.changed.send_replace(());
    }
}

impl Drop for WaitingPlace {
    fn drop(&mut self) {
        self.units.state.lock().waiting.retain(|(waiter_id, _)| *waiter_id != self.waiter_id);
        self.units.changed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn wanted(milli: u64) -> BTreeMap<String, u64> {
        BTreeMap::from([("gpu".to_owned(), milli)])
    }

    fn numbers(held: &HeldUnits) -> String {
        let mut variables = held.variables(&GpuSettings::default()).into_iter();
        variables.find(|(name, _)| name == "UNDERSTUDY_RESOURCE_GPU").map(|(_, value)| value).unwrap()
    }

    #[tokio::test]
    async fn no_two_share_a_whole_unit_and_halves_come_together() {
        let units = Arc::new(ResourceUnits::new(&wanted(3_000)));
        let [half, one] = [units.take(&wanted(500)).await, units.take(&wanted(1_000)).await];
        let other_half = units.take(&wanted(500)).await;
        assert_eq!(
            (numbers(&half), numbers(&one), numbers(&other_half)),
            ("0".into(), "1".into(), "0".into())
        );
        drop(half);
        let more = units.take(&wanted(1_500)).await;
        assert_eq!(numbers(&more), "0,2");
    }

    #[tokio::test]
    async fn who_needs_a_whole_one_waits_and_is_not_passed_by() {
        let units = Arc::new(ResourceUnits::new(&wanted(2_000)));
        let first = units.take(&wanted(600)).await;
        let second = units.take(&wanted(600)).await;
        let (whole, late) = (wanted(1_000), wanted(300));
        let mut whole = Box::pin(units.take(&whole));
        assert!((&mut whole).now_or_never().is_none(), "800 are left, in two parts");
        let mut late = Box::pin(units.take(&late));
        assert!((&mut late).now_or_never().is_none(), "it would fit, and somebody waits before it");
        drop(first);
        let whole = whole.now_or_never().expect("there is a whole one");
        assert_eq!(numbers(&whole), "0");
        let late = late.now_or_never().expect("its turn has come");
        assert_eq!(numbers(&late), "1");
        drop(second);
    }

    #[tokio::test]
    async fn who_gives_up_waiting_lets_the_next_one_pass() {
        let units = Arc::new(ResourceUnits::new(&wanted(1_000)));
        let held = units.take(&wanted(600)).await;
        let (whole, part) = (wanted(1_000), wanted(400));
        let mut whole = Box::pin(units.take(&whole));
        assert!((&mut whole).now_or_never().is_none());
        let mut part = Box::pin(units.take(&part));
        assert!((&mut part).now_or_never().is_none());
        drop(whole);
        assert!(part.now_or_never().is_some());
        drop(held);
    }

    #[test]
    fn variables_are_named_after_their_resource() {
        assert_eq!(variable_of("tape drive"), "UNDERSTUDY_RESOURCE_TAPE_DRIVE");
    }
}
