//! Simulated receivers of webhooks, and the invariant that each is told of every end. A receiver answers late, and during faults
//! often with an error. Then the node calls again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node_core::Input;
use protocol::{Boot, JobId, JobState, OwedCall, Webhook};

use crate::invariants::{CheckResult, InvariantChecker, must};
use crate::limits::{MS, SECOND};
use crate::world::{Event, World};

/// All calls that were ever owed, and those that a receiver has heard.
#[derive(Default)]
pub(crate) struct WebhookHistory {
    /// The number of the call, by job and position of the webhook.
    owed: BTreeMap<(JobId, u32), u64>,
    /// Number of the newest call.
    last: u64,
    heard: BTreeSet<u64>,
}

/// The webhooks of a client's job: some have one, and some of these only for failures.
pub(crate) fn webhooks(number: u64) -> Vec<Arc<Webhook>> {
    let on = if number.is_multiple_of(2) { Vec::new() } else { vec![JobState::Failed] };
    let webhook = Webhook { url: "http://receiver/".to_string(), on, body: None };
    if number % 5 == 2 { vec![Arc::new(webhook)] } else { Vec::new() }
}

impl World<'_> {
    /// A leader's node has to make this call.
    pub(crate) fn call_webhook(&mut self, host: usize, call: &OwedCall) {
        let Some(running) = &self.nodes[host].running else { return };
        let event = Event::Webhook(host, self.nodes[host].boot, running.core.term(), call.number);
        let after_us = self.rng.between(MS, 300 * MS);
        self.after(after_us, event);
    }

    /// The receiver answers a call. A node that no longer leads has given the call up.
    pub(crate) fn answer_webhook(&mut self, host: usize, boot: Boot, term: u64, call: u64) {
        if !self.nodes[host]
            .run(boot)
            .is_some_and(|running| running.core.is_master() && running.core.term() == term)
        {
            return;
        }
        if self.now_us < self.faults_until_us && self.rng.percent(40) {
            let after_us = self.rng.between(SECOND / 2, SECOND);
            self.after(after_us, Event::Webhook(host, boot, term, call));
            return;
        }
        self.checker.webhooks.heard.insert(call);
        self.push_input(host, Input::CallsSettled { delivered: vec![call], lost: Vec::new() });
    }
}

impl InvariantChecker {
    /// `told_once`: the end of a job is owed once to each of its webhooks.
    pub(crate) fn calls_are_owed_once(&mut self, ledger: &master::Ledger) -> CheckResult {
        for call in ledger.owed_calls(self.webhooks.last) {
            let before = self.webhooks.owed.insert((call.about.id(), call.position), call.number);
            must(before.is_none(), "told_once", || format!("{call:?} is owed after call {before:?}"))?;
            self.webhooks.last = call.number;
        }
        Ok(())
    }

    /// `told_once`, at the end: each end that a webhook wants to know was owed, and heard at least once.
    pub(crate) fn all_webhooks_were_called(&self) -> CheckResult {
        let unheard = self.webhooks.owed.iter().find(|(_, number)| !self.webhooks.heard.contains(number));
        must(unheard.is_none(), "told_once", || format!("nobody heard of call {unheard:?}"))?;
        let owed: BTreeSet<(JobId, u32)> = self.webhooks.owed.keys().copied().collect();
        let mut wanted = BTreeSet::new();
        for (id, job) in &self.jobs {
            let positions = (1..).zip(&job.webhooks).filter(|(_, webhook)| webhook.wants(job.state));
            wanted.extend(positions.map(|(position, _)| (*id, position)));
        }
        let odd = owed.symmetric_difference(&wanted).next();
        must(odd.is_none(), "told_once", || format!("an end was told to the wrong ones: {odd:?}"))
    }
}
