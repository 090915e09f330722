//! Warns of host names that do not resolve on this machine: its own, those of `--join`, and those of the members. Otherwise such a
//! node only looks silent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::handle::NodeContext;
use crate::requests::{NodeRequest, NodeView};

/// Pause between two looks for new names.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Shortest time between two look-ups of one name, and so between two warnings about it.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// Time limit for a look-up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A host name that this node needs.
struct Need {
    /// Where the name comes from, and what follows if it does not resolve.
    origin: String,
    /// The name belongs to a silent member, so it may have stopped resolving.
    is_silent: bool,
}

/// The last look-up of a name.
#[derive(Clone, Copy)]
struct Lookup {
    at: Instant,
    resolved: bool,
}

fn is_due(last: Option<Lookup>, is_silent: bool, now: Instant) -> bool {
    last.is_none_or(|last| (is_silent || !last.resolved) && now.duration_since(last.at) >= REPEAT_AFTER)
}

/// Looks names up until the process ends, one at a time.
pub(crate) async fn watch(context: NodeContext) {
    let mut lookups: BTreeMap<String, Lookup> = BTreeMap::new();
    let mut view = None;
    loop {
        let needs = needs(&context, view.take());
        lookups.retain(|host, last| needs.contains_key(host) || last.at.elapsed() < REPEAT_AFTER);
        for (host, Need { origin, is_silent }) in needs {
            let is_stopped = context.handle.stop_switch.is_stopped();
            if is_stopped || !is_due(lookups.get(&host).copied(), is_silent, Instant::now()) {
                continue;
            }
            let error = lookup_error(&host).await;
            if let Some(why) = &error {
                tracing::warn!(
                    name: "unresolved",
                    "the host name {host} does not resolve here ({why}): {origin}"
                );
            }
            lookups.insert(host, Lookup { at: Instant::now(), resolved: error.is_none() });
        }
        sleep(LOOK_EVERY).await;
        view = current_view(&context).await;
    }
}

pub(crate) async fn current_view(context: &NodeContext) -> Option<NodeView> {
    let (reply, view) = oneshot::channel();
    context.handle.requests.try_send(NodeRequest::View { linearizable: false, reply }).ok()?;
    view.await.ok()
}

/// The names that this node needs. For one that has several origins, the last of them is told.
fn needs(context: &NodeContext, view: Option<NodeView>) -> BTreeMap<String, Need> {
    let mut needs = BTreeMap::new();
    let mut add = |host: &str, origin: String, is_silent: bool| {
        if host.trim_matches(['[', ']']).parse::<IpAddr>().is_err() {
            needs.insert(host.to_owned(), Need { origin, is_silent });
        }
    };
    for address in &context.settings.join {
        add(host_of(address), "it is in --join (cluster.join)".to_owned(), false);
    }
    if let Some(view) = view {
        for member in view.members() {
            let is_alive = view.has_quorum()
                && (view.summary.is_some()
                    || view.roster.iter().any(|node| node.id == member.id && node.alive));
            let origin = format!("node {} advertises it, and cannot be reached from here", member.name);
            add(host_of(&member.link), origin, !is_alive);
        }
    }
    let own = "this node tells the others to reach it there; --advertise (node.advertise) names another host";
    add(&context.settings.advertise, own.to_owned(), false);
    needs
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

async fn lookup_error(host: &str) -> Option<String> {
    match timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, 0))).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => {
            let text = error.to_string();
            Some(text.trim_start_matches("failed to lookup address information: ").to_owned())
        }
        Err(_) => Some(format!("no answer within {} s", LOOKUP_TIMEOUT.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_looked_up_again_after_a_minute_if_it_failed_or_its_node_is_silent() {
        let at = Instant::now();
        let (failed, resolved) = (Some(Lookup { at, resolved: false }), Some(Lookup { at, resolved: true }));
        let (soon, later) = (at + REPEAT_AFTER - Duration::from_millis(1), at + REPEAT_AFTER);
        assert!(is_due(None, false, at));
        assert!(!is_due(failed, true, soon) && is_due(failed, false, later));
        assert!(!is_due(resolved, false, later) && is_due(resolved, true, later));
    }
}
