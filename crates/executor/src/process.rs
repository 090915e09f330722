//! The node's side of supervisor processes, and what they need of the machine.

pub(crate) mod control;
pub(crate) mod descriptors;
pub(crate) mod folder_access;
pub(crate) mod login_env;
pub(crate) mod orphans;
pub(crate) mod pool;
pub(crate) mod preload;
pub(crate) mod scratch;
pub(crate) mod search;
pub(crate) mod stuck;
