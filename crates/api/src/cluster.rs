//! Routes about the cluster and its nodes.

pub(crate) mod contacts;
pub(crate) mod digest;
pub(crate) mod health;
pub(crate) mod intake;
pub(crate) mod losses;
pub(crate) mod membership;
pub(crate) mod node_json;
pub(crate) mod nodes;
pub(crate) mod recent;
pub(crate) mod resources;
pub(crate) mod restart;
pub(crate) mod skipped;
pub(crate) mod status;
pub(crate) mod transfer;
pub(crate) mod usage;
