//! Builds a job from flags, files and standard input.

pub(crate) mod after;
pub mod cache;
pub(crate) mod client_fields;
pub(crate) mod client_shell;
pub(crate) mod environment;
pub mod files;
pub(crate) mod items;
pub(crate) mod job_flags;
pub(crate) mod job_options;
pub mod on_interrupt;
pub(crate) mod packages;
pub mod script_name;
pub(crate) mod shell_text;
pub(crate) mod start_times;
pub(crate) mod stdin;
pub(crate) mod webhook;
