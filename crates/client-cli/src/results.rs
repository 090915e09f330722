//! The items, streams and files of jobs.

pub(crate) mod chunks;
pub mod download;
pub(crate) mod follow;
pub(crate) mod items;
pub(crate) mod missing_file;
pub(crate) mod target;
pub(crate) mod whole_output;
