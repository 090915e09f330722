//! Which alerts are open, and who has not got which. The leader stores this for its successor.

use std::collections::{BTreeMap, BTreeSet};

use api_types::Alert;
use protocol::WarningCode::ReceiverFails;
use serde::{Deserialize, Serialize};

use crate::config::Config;

/// Most alerts that wait for a receiver. Beyond it, the oldest is dropped.
pub(crate) const PENDING_ALERTS: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) open: Vec<Alert>,
    /// Oldest first.
    pending: Vec<Pending>,
    /// The checksum of each receiver, by its id.
    receivers: BTreeMap<String, String>,
    /// Why the last call to a receiver has failed, by its id.
    pub(crate) errors: BTreeMap<String, String>,
    /// The start of a receiver's last answer, by its id. New in format 2.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) answers: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pending {
    alert: Alert,
    /// The ids of the receivers that lack it.
    receivers: BTreeSet<String>,
}

impl Record {
    /// Takes in the admin's changes. A new or changed receiver is told of the open alerts.
    pub(crate) fn follow(&mut self, config: &Config) {
        let now = config.receivers.iter().map(|receiver| (receiver.id(), receiver.checksum())).collect();
        let before = std::mem::replace(&mut self.receivers, now);
        self.errors.retain(|id, _| before.get(id) == self.receivers.get(id));
        self.answers.retain(|id, _| before.get(id) == self.receivers.get(id));
        self.open.retain(|alert| !config.ignores(&alert.code, &alert.subject));
        self.remove_pending(|_, id| config.receivers.iter().all(|receiver| receiver.id() != id));
        for receiver in &config.receivers {
            let id = receiver.id();
            if receiver.gets_messages() && before.get(&id) != self.receivers.get(&id) {
                let failing = self.failing_kinds(config);
                for alert in self.open.clone() {
                    let is_repaired = alert.code == ReceiverFails.name() && !failing.contains(&alert.subject);
                    if !is_repaired {
                        self.add_pending(&alert, id.clone());
                    }
                }
            }
        }
    }

    /// Notes that a problem has begun or ended.
    pub(crate) fn add(&mut self, config: &Config, alert: Alert) {
        // A receiver would learn of its own failure only when that is over, and the end names both times.
        let is_for_others = alert.code == ReceiverFails.name() && alert.ended_at.is_none();
        for receiver in config.receivers.iter().filter(|receiver| receiver.gets_messages()) {
            let id = receiver.id();
            let is_about_it =
                is_for_others && receiver.kind() == alert.subject && self.errors.contains_key(&id);
            if !is_about_it {
                self.add_pending(&alert, id);
            }
        }
        self.open.retain(|open| open.code != alert.code || open.subject != alert.subject);
        if alert.ended_at.is_none() {
            self.open.push(alert);
        }
    }

    fn add_pending(&mut self, alert: &Alert, id: String) {
        if let Some(known) = self.pending.iter_mut().find(|pending| pending.alert == *alert) {
            known.receivers.insert(id);
            return;
        }
        if self.pending.len() >= PENDING_ALERTS {
            let dropped = self.pending.remove(0).alert;
            tracing::warn!(name: "alert", "dropped an alert, because {PENDING_ALERTS} wait: {}", dropped.code);
        }
        self.pending.push(Pending { alert: alert.clone(), receivers: [id].into() });
    }

    pub(crate) fn pending_for(&self, id: &str) -> Vec<Alert> {
        let lacking = self.pending.iter().filter(|pending| pending.receivers.contains(id));
        lacking.map(|pending| pending.alert.clone()).collect()
    }

    pub(crate) fn delivered(&mut self, id: &str, alerts: &[Alert]) {
        self.errors.remove(id);
        self.remove_pending(|alert, receiver| receiver == id && alerts.contains(alert));
    }

    /// The kinds of the receivers to which the last call has failed, each once.
    pub(crate) fn failing_kinds(&self, config: &Config) -> Vec<String> {
        let mut kinds = Vec::new();
        for receiver in &config.receivers {
            if self.errors.contains_key(&receiver.id()) {
                kinds.push(receiver.kind().to_string());
            }
        }
        kinds.dedup();
        kinds
    }

    /// Whether an alert has reached nobody, because all receivers fail.
    pub(crate) fn is_stuck(&self, config: &Config) -> bool {
        let mut receivers = config.receivers.iter().filter(|receiver| receiver.gets_messages());
        !self.pending.is_empty() && receivers.all(|receiver| self.errors.contains_key(&receiver.id()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.pending.is_empty()
    }

    pub(crate) fn remove_pending(&mut self, is_done: impl Fn(&Alert, &str) -> bool) {
        for Pending { alert, receivers } in &mut self.pending {
            receivers.retain(|id| !is_done(alert, id));
        }
        self.pending.retain(|pending| !pending.receivers.is_empty());
    }
}
