//! Setting up machines: `init` and `join`.
//!
//! `init` and `join` write ordinary files, and then execute `master` or `worker` with them, or have systemd do so. So no command line of
//! a running node has the invitation.

mod accounts;
pub(crate) mod first_start;
pub(crate) mod founding;
mod gpu_count;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod machine;
mod moved_folder;
mod new_address;
mod node_files;
mod reach;
mod service;
mod takeover;
