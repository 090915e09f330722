//! What alerts need of their node.

use api_types::Status;
use futures_util::future::BoxFuture;
use node::NodeView;
use node_services::NodeClient;
use protocol::{Member, NodeId};

/// The node, with what its HTTP side knows about the cluster.
pub trait Context: Send + Sync {
    /// The client of this node.
    fn client(&self) -> &NodeClient;

    /// The status as an admin sees it, with the warnings of all schedules.
    fn status<'a>(&'a self, view: &'a NodeView) -> BoxFuture<'a, Status>;

    /// Sets the kinds of receivers that the status names as failing.
    fn set_failing_receivers(&self, kinds: Vec<String>);

    /// Whether a member is alive, also while there is no leader.
    fn is_alive(&self, view: &NodeView, member: NodeId) -> bool;

    /// Whether a success or a failure of this schedule is known.
    fn has_outcome(&self, schedule: &str) -> bool;

    /// The address of a member's pages.
    fn url_of(&self, member: &Member) -> String;
}
