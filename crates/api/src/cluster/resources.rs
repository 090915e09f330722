//! Free and reserved units of resources in the answers about jobs, and in the metrics.

use std::collections::BTreeMap;

use http_service::MetricsText;
use master::ResourceUse;
use node::NodeView;
use protocol::Job;

/// The free thousandths of each resource that an open job asks for: on its node, or else the most that a node has which takes jobs.
pub(crate) fn free_for(job: &Job, view: &NodeView) -> BTreeMap<String, u64> {
    let wanted = &job.spec.extensions.resources;
    let mut most = BTreeMap::new();
    if wanted.is_empty() || job.state.is_terminal() {
        return most;
    }
    for node in view.roster.iter() {
        let counts = match job.current() {
            Some(attempt) => attempt.node == node.id,
            None => node.alive && !node.offer.draining,
        };
        if !counts {
            continue;
        }
        for (name, milli) in ResourceUse::of(&node.offer).free {
            if wanted.contains_key(&name) {
                let known = most.entry(name).or_default();
                *known = milli.max(*known);
            }
        }
    }
    most
}

/// Adds the resources of this node.
pub(super) fn add_metrics(view: &NodeView, metrics: MetricsText) -> MetricsText {
    let own = view.roster.iter().find(|entry| entry.id == view.node);
    let own = own.map(|entry| ResourceUse::of(&entry.offer)).unwrap_or_default();
    metrics
        .gauges(
            "resources_free",
            "Units on this node that no job has reserved, by `resource`.",
            &labelled(&own.free),
        )
        .gauges(
            "resources_reserved",
            "Units on this node that jobs have reserved, by `resource`.",
            &labelled(&own.reserved),
        )
}

fn labelled(amounts: &BTreeMap<String, u64>) -> Vec<(String, String)> {
    let mut values = Vec::new();
    for (name, milli) in amounts {
        let name = name.replace('\\', "\\\\").replace('"', "\\\"");
        values.push((format!("{{resource=\"{name}\"}}"), text::text_of_milli(*milli)));
    }
    values
}
