//! Reports a lost majority. The log takes nothing then, so the sender keeps this alert in a file, and later sends its end.

use std::time::Duration;

use api_types::{ClusterProblem, NO_MAJORITY};
use node::NodeView;
use protocol::Member;

use crate::Context;
use crate::config::Config;
use crate::message::Origin;
use crate::outbox::Outbox;
use crate::record::Record;
use crate::store;
use crate::tracker::Tracker;

pub(crate) struct MajorityAlert {
    delay: Duration,
    tracker: Tracker,
    pub(crate) outbox: Outbox,
    /// What the file has.
    saved: Option<Record>,
}

impl MajorityAlert {
    pub(crate) async fn load(context: &dyn Context, delay: Duration) -> Self {
        let saved = store::read_file(context.client()).await;
        Self {
            delay,
            tracker: Tracker::new(delay),
            outbox: Outbox::new(saved.clone().unwrap_or_default()),
            saved,
        }
    }

    pub(crate) async fn check(
        &mut self,
        context: &dyn Context,
        view: &NodeView,
        config: &Config,
        problems: Vec<ClusterProblem>,
    ) {
        self.outbox.update(config, self.delay).await;
        self.tracker.observe(problems);
        let record = &mut self.outbox.record;
        // Nobody is shown these, so the file keeps format 1.
        record.answers.clear();
        let mut changes = self.tracker.ended(&record.open, |_| !view.has_quorum());
        if !view.has_quorum() && is_sender(context, view, config) {
            changes.extend(self.tracker.begun(&record.open));
        }
        for alert in changes {
            // The end names both times, so a receiver that has missed the beginning needs no more.
            record.remove_pending(|pending, _| pending.ended_at.is_none());
            record.add(config, alert);
        }
        let is_ending = view.has_quorum() && !record.open.is_empty();
        let wanted = if record.is_empty() { None } else { Some(record.clone()) };
        if wanted != self.saved && store::write_file(context.client(), wanted.as_ref()).await {
            self.saved = wanted;
        }
        // A node that was merely offline must not raise the alarm when it is back.
        if !is_ending {
            self.outbox.send(&context.client().node.settings, config, &Origin::of(context, view), None);
        }
    }
}

/// Whether no replica with a lower id answers, which would report it.
fn is_sender(context: &dyn Context, view: &NodeView, config: &Config) -> bool {
    let goes_first = |member: &Member| {
        member.id < view.node
            && view.replicas.as_ref().is_none_or(|replicas| replicas.contains(&member.id))
            && !config.ignores(NO_MAJORITY, &member.name)
            && context.is_alive(view, member.id)
    };
    !view.members().any(goes_first)
}
