//! Tables, lists and progress lines.

pub(crate) mod list;
pub mod meter;
pub(crate) mod table;
