//! Commands for data folders, backups and settings, and tools.

pub(crate) mod backup;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod demo;
pub(crate) mod folder_owner;
pub(crate) mod keygen;
pub(crate) mod recover;
pub(crate) mod repair;
pub(crate) mod restart;
pub(crate) mod restore;
pub(crate) mod secrets_key;
pub(crate) mod simulate;
