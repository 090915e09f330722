//! Limits how many messages are taken at once to the slots of the nodes that serve the class. More messages would wait here while
//! another bridge on the same queue has free capacity.

use std::sync::Arc;
use std::time::Duration;

use api_types::Status;
use http_service::ApiRequest;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::AmqpSettings;
use crate::jobs::JobRunner;

/// Interval between two reads of the nodes' slots, which change only when nodes come and go.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Starts a task that reads the slots until it is aborted. Returns the task and the current limit.
pub(super) fn watch(
    jobs: Arc<JobRunner>,
    settings: &AmqpSettings,
) -> (JoinHandle<()>, watch::Receiver<usize>) {
    let (class, prefetch) = (settings.class.clone(), settings.prefetch);
    // Until the cluster answers, one message is enough to find out whether it does.
    let (sender, limit) = watch::channel(1);
    let poll = async move {
        loop {
            if let Ok(status) = jobs.api().json(ApiRequest::get("/api/v1/status")).await {
                let new_limit = slots_for_class(&status, &class).clamp(1, prefetch);
                sender.send_if_modified(|limit| std::mem::replace(limit, new_limit) != new_limit);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    (tokio::spawn(poll), limit)
}

/// Counts the slots of live, not draining nodes that serve this class.
fn slots_for_class(status: &Status, class: &str) -> usize {
    let serving =
        status.nodes.iter().filter(|node| node.alive && !node.draining && node.classes.contains(class));
    serving.map(|node| node.slots as usize).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_slots_of_nodes_that_take_the_class_count() {
        let node = |alive: bool, draining: bool, class: &str, slots: u64| json!({"alive": alive, "draining": draining, "classes": ["echo", class], "slots": slots});
        let nodes = [
            node(true, false, "C", 4),
            node(true, false, "D", 8),
            node(false, false, "C", 16),
            node(true, true, "C", 32),
            node(true, false, "C", 64),
        ];
        assert_eq!(slots_for_class(&serde_json::from_value(json!({"nodes": nodes})).unwrap(), "C"), 68);
        assert_eq!(slots_for_class(&Status::default(), "C"), 0);
    }
}
