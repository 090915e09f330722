//! Processes, cgroups, descriptors and folders, as the kernel offers them.

pub(crate) mod attempt_cgroup;
pub(crate) mod cgroup_peak;
pub(crate) mod descriptors;
pub(crate) mod folder_access;
pub(crate) mod moment;
pub(crate) mod nfs;
pub(crate) mod node_cgroup;
pub(crate) mod orphans;
pub(crate) mod reaping;
pub(crate) mod remaining;
pub(crate) mod search;
pub(crate) mod shortage;
pub(crate) mod signals;
pub(crate) mod spawn;
pub mod starter;
pub(crate) mod stuck;
pub(crate) mod usage;
