//! Network faults.

use crate::limits::{LINK_SILENCE_US, MS, SECOND};
use crate::network::NetworkConditions;
use crate::process_faults::{Fault, FaultEnd};
use crate::world::{Event, World};

impl World<'_> {
    pub(crate) fn isolate_one(&mut self) {
        let Some(host) = self.pick_node() else { return };
        let others = (0..self.nodes.len()).filter(|other| *other != host);
        let directions = others.flat_map(|other| [(host, other), (other, host)]).collect();
        self.cut(Fault::Isolation, directions);
    }

    pub(crate) fn split(&mut self) {
        let sides: Vec<bool> = self.nodes.iter().map(|_| self.rng.percent(50)).collect();
        let hosts = 0..self.nodes.len();
        let pairs = hosts.clone().flat_map(|a| hosts.clone().map(move |b| (a, b)));
        self.cut(Fault::Split, pairs.filter(|(a, b)| sides[*a] != sides[*b]).collect());
    }

    /// Cuts the connection between two nodes in both directions. All other nodes still reach both.
    pub(crate) fn cut_one_connection(&mut self) {
        let Some(host) = self.pick_node() else { return };
        let others: Vec<usize> = (0..self.nodes.len()).filter(|other| *other != host).collect();
        let Some(other) = self.rng.pick(&others) else { return };
        self.cut(Fault::PartialCut, vec![(host, other), (other, host)]);
    }

    /// Cuts one direction between a node and one or all others.
    pub(crate) fn cut_one_way(&mut self) {
        let Some(host) = self.pick_node() else { return };
        let mut others: Vec<usize> = (0..self.nodes.len()).filter(|other| *other != host).collect();
        if self.rng.percent(50) {
            let one = self.rng.index(others.len());
            others = vec![others[one]];
        }
        let inbound = self.rng.percent(50);
        let directions = others.into_iter().map(|o| if inbound { (o, host) } else { (host, o) }).collect();
        self.cut(Fault::OneWayCut, directions);
    }

    fn cut(&mut self, fault: Fault, directions: Vec<(usize, usize)>) {
        self.counts.fault(fault);
        let length_us = match self.rng.below(3) {
            0 => self.rng.between(100 * MS, SECOND),
            1 => self.rng.between(SECOND, 4 * SECOND),
            _ => self.rng.between(3 * SECOND, 9 * SECOND),
        };
        self.log(|| {
            let named: Vec<String> =
                directions.iter().map(|(a, b)| format!("n{}→n{}", a + 1, b + 1)).collect();
            format!("cut for {} ms: {}", length_us / MS, named.join(" "))
        });
        self.set_cut(&directions, true);
        self.begin_fault(length_us, FaultEnd::Reconnect(directions));
    }

    /// Cuts these directions, or removes one cut of each.
    pub(crate) fn set_cut(&mut self, directions: &[(usize, usize)], is_cut: bool) {
        for (from, to) in directions {
            self.network.cut(*from, *to, is_cut);
            if is_cut {
                let silent_us = LINK_SILENCE_US + self.rng.below(100 * MS);
                let (from_id, to_id) = (self.nodes[*from].id, self.nodes[*to].id);
                self.after(silent_us, Event::LinkClosed(*from, *to, to_id, false));
                self.after(silent_us, Event::LinkClosed(*to, *from, from_id, false));
            }
        }
    }

    pub(crate) fn worsen_network(&mut self) {
        self.counts.fault(Fault::Weather);
        let delay_us = if self.rng.percent(50) { 20 * MS } else { 400 * MS };
        let conditions = NetworkConditions {
            lost_permille: self.rng.below(400),
            doubled_permille: self.rng.below(200),
            delay_us: self.rng.between(3 * MS, delay_us),
        };
        self.network.conditions = conditions;
        let length_us = self.rng.between(SECOND, 6 * SECOND);
        self.log(|| format!("for {} ms: {conditions:?}", length_us / MS));
        self.begin_fault(length_us, FaultEnd::GoodNetwork);
    }
}
