//! Decides how a program starts.

pub(crate) mod command;
pub(crate) mod conda;
pub(crate) mod control;
pub(crate) mod gpu_settings;
pub(crate) mod launcher;
pub(crate) mod preload;
pub(crate) mod threads;
pub(crate) mod venv;
pub(crate) mod warnings;
