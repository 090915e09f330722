//! The subcommands that start processes or touch data folders. `client-cli` has those that only ask a cluster.

pub(crate) mod maintenance;
pub(crate) mod servers;
pub(crate) mod setup;
pub(crate) mod slurm;
pub(crate) mod up;
