//! The commands that ask a running cluster over HTTP, and what they share with the rest of the program: output and exit codes.
//!
//! **Decides:** how flags and files become requests, how answers are shown, exit codes ([`exit`]).
//! **May not touch:** any package of the server, so that a change there does not compile this one again.
#![expect(missing_docs, reason = "only the program uses this package")]

pub mod commands;
pub mod pipeline;
pub mod requests;
pub mod results;
pub mod selection;
pub mod submission;
pub mod terminal;

pub use commands::{ClientCommand, run, with_client};
pub use requests::client::{self, block_on};
pub use requests::logins;
pub use terminal::{exit, interrupt, notes, output, similar_names, warnings};
