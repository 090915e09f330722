//! Commands that serve until they get a signal.

pub(crate) mod bridge;
pub(crate) mod client_web;
pub(crate) mod listen;
pub(crate) mod logdb;
pub(crate) mod start;
