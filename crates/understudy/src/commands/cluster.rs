//! Commands that show and change a running cluster.

pub(crate) mod logs;
pub(crate) mod nodes;
pub(crate) mod restart;
pub(crate) mod say;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod up;
pub(crate) mod usage;
pub(crate) mod verify;
