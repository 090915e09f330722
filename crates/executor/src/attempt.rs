//! One attempt, from its job to its outcome.

pub(crate) mod builtin;
pub(crate) mod command;
pub(crate) mod conda;
pub(crate) mod no_outcome;
pub(crate) mod program;
pub(crate) mod running;
pub(crate) mod threads;
pub(crate) mod warnings;
