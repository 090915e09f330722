//! Text that people write and read. Each format has its one implementation here.
//!
//! **Decides:** how sizes, times, durations and counts are read and written, and what a terminal would show.
//! **May not touch:** clocks, files (`no_std` enforces this).
#![no_std]

extern crate alloc;

pub mod file;
pub mod python;
mod safe;
mod size;
pub mod terminal;
mod time;
mod values;
mod words;

pub use safe::safe;
pub use size::{exact_size, parse_bytes, text_of_bytes};
pub use terminal::plain_text;
pub use time::{month_of, parse_month, parse_time, text_of_month, text_of_time};
pub use values::{
    DURATION_MS, DurationError, exact_duration, parse_milli, parse_ms, parse_seconds_or_duration_ms,
    text_of_milli,
};
pub use words::{count, counted, quoted, truncated};
