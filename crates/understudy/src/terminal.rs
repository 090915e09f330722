//! Tables, lists and progress lines.

pub(crate) mod list;
pub(crate) mod meter;
pub(crate) mod table;
