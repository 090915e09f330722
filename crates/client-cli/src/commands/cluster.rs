//! Commands that show and change a running cluster.

pub(crate) mod alert;
pub(crate) mod disk;
pub mod drain;
pub(crate) mod logs;
pub mod nodes;
pub mod restart;
pub(crate) mod say;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod usage;
pub(crate) mod verify;
