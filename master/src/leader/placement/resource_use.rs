//! Free and reserved units of a node's resources. The leader puts what placement counts into the roster, so every node shows the same.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;

use protocol::Offer;

use crate::leader::placement::Resource;
use crate::leader::reserved::ReservedResources;

/// The resources of a node, in thousandths by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceUse {
    /// What no attempt holds.
    pub free: BTreeMap<String, u64>,
    /// What attempts hold, also those that are being stopped.
    pub reserved: BTreeMap<String, u64>,
}

impl ResourceUse {
    /// One of the [`protocol::leader_headers`]. Each value is the name of a resource, `=`, and the reserved thousandths.
    pub const HEADER: &str = "understudy.reserved";

    /// Reads a node's offer in the roster. Empty if jobs can reserve nothing there, or the level is too low for the header.
    #[must_use]
    pub fn of(offer: &Offer) -> Self {
        let mut found = Self::default();
        for value in offer.headers.get(Self::HEADER).into_iter().flatten() {
            let Some((name, milli)) = value.split_once('=') else { continue };
            let Ok(milli) = milli.parse() else { continue };
            found.free.insert(name.into(), offer.resource_milli(name).saturating_sub(milli));
            found.reserved.insert(name.into(), milli);
        }
        found
    }

    /// Adds the header to a node's offer in the roster.
    pub(crate) fn add_to(offer: &mut Offer, reserved: &ReservedResources) {
        if offer.resources.is_empty() || !offer.has_reservations() {
            return;
        }
        let mut values = BTreeSet::new();
        for (name, total) in &offer.resources {
            let milli = reserved.of(Resource::Named(name)).min(*total);
            values.insert(format!("{name}={milli}"));
        }
        offer.headers.insert(Self::HEADER.into(), values);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amounts(gpu: u64, tape: u64) -> BTreeMap<String, u64> {
        [("gpu".into(), gpu), ("tape drive".into(), tape)].into()
    }

    #[test]
    fn the_header_has_what_placement_counts() {
        let node = Offer { resources: amounts(2_000, 1_000), ..Offer::default() };
        let shown = |mut offer: Offer, reserved: &ReservedResources| {
            ResourceUse::add_to(&mut offer, reserved);
            offer
        };
        let mut spec = protocol::submit::defaults("sh");
        spec.extensions.resources.insert("gpu".into(), 500);
        let mut reserved = ReservedResources::default();
        reserved.add(Some(&spec));
        let offer = shown(node.clone(), &reserved);
        assert_eq!(offer.headers["understudy.reserved"], ["gpu=500".into(), "tape drive=0".into()].into());
        assert_eq!(
            ResourceUse::of(&offer),
            ResourceUse { free: amounts(1_500, 1_000), reserved: amounts(500, 0) }
        );

        reserved.add(None);
        let with_unknown_job = ResourceUse::of(&shown(node.clone(), &reserved));
        assert_eq!(with_unknown_job, ResourceUse { free: amounts(0, 0), reserved: amounts(2_000, 1_000) });

        let mut second_of_machine = node;
        second_of_machine.headers.insert(protocol::RESERVES_HEADER.into(), ["none".into()].into());
        assert_eq!(ResourceUse::of(&shown(second_of_machine, &reserved)), ResourceUse::default());
    }
}
