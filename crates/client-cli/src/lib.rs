//! The commands that ask a running cluster over HTTP, and what they share with the rest of the program: output and exit codes.
//!
//! **Decides:** how flags and files become requests, how answers are shown, exit codes ([`exit`]).
//! **May not touch:** any package of the server, so that a change there does not compile this one again.
#![expect(missing_docs, reason = "only the program uses this package")]

mod account_login;
pub mod client;
pub mod cluster;
mod commands;
pub mod exit;
pub mod interrupt;
pub mod jobs;
pub mod logins;
pub mod lookup;
pub mod notes;
pub mod output;
pub mod people;
pub mod similar_names;
pub mod slurm;
pub mod submission;
pub mod terminal;
pub mod warnings;
pub mod yaml;

pub use commands::{ClientCommand, block_on, run, with_client};
