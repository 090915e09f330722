//! What a command shows and asks: output, notes, warnings, tables, questions and exit codes.

pub mod exit;
pub mod interrupt;
pub mod meter;
pub mod notes;
pub mod output;
pub mod question;
pub mod similar_names;
pub(crate) mod table;
pub mod warnings;
