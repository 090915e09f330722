//! The load of all nodes in the last minutes, as this node has seen it. For people only, so it is not replicated and begins anew with
//! each start.

use node::NodeView;
use protocol::NodeId;
use tokio::time::{Duration, MissedTickBehavior, interval};

use crate::cluster::node_json::{cpu_percent, memory_percent};
use crate::context::ApiContext;
use crate::context::state::Recent;

/// How often the loads are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Looks of which the highest load becomes one value.
const LOOKS: u64 = 10;
/// Values kept of each node: ten minutes.
const VALUES: usize = 60;

/// Looks at the cluster until the process ends.
pub(crate) async fn watch(context: ApiContext) {
    let mut turns = interval(LOOK_EVERY);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        context.node.handle.routing.until(|route| !route.forwards).await;
        turns.tick().await;
        if context.is_stopped() {
            continue;
        }
        if let Ok(view) = context.view().await {
            context.state.recent.lock().look(&view);
        }
    }
}

impl Recent {
    pub(crate) fn loads_of(&self, id: &str) -> (Vec<u32>, Vec<u32>) {
        u64::from_str_radix(id, 16)
            .ok()
            .and_then(|id| self.loads.get(&NodeId(id)))
            .into_iter()
            .flatten()
            .copied()
            .unzip()
    }

    fn look(&mut self, view: &NodeView) {
        let begins = self.looks.is_multiple_of(LOOKS);
        self.looks += 1;
        self.loads.retain(|id, _| view.ledger.member(*id).is_some());
        for node in view.roster.iter() {
            let loads = self.loads.entry(node.id).or_default();
            let (cpu, memory) =
                if node.alive { (cpu_percent(node.load), memory_percent(node.load)) } else { (0, 0) };
            match loads.back_mut().filter(|_| !begins) {
                Some(last) => *last = (cpu.max(last.0), memory.max(last.1)),
                None => loads.push_back((cpu, memory)),
            }
            loads.drain(..loads.len().saturating_sub(VALUES));
        }
    }
}
