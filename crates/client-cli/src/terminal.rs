//! Tables, lists, progress lines and questions.

pub(crate) mod list;
pub mod meter;
pub mod question;
pub(crate) mod table;
