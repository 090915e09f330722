//! Wall-clock times: time zones, cron texts, and moments as people type and read them.
//!
//! ```text
//!   "30 2 * * *" ─────▶ Cron ──┬──next, latest──▶ Slot: a moment, and what summer time did to it
//!   "europe/prague" ──▶ Zone ──┤
//!   "fri 18:00" ───────────────┴──parse_typed_time──▶ Slot
//! ```
//!
//! **Decides:** at which moments a cron text fires, and which moment a typed time means.
//! **May not touch:** a clock. The present is an argument, in milliseconds since 1970 (UTC).
//! **Driven by:** plain function calls.
//! **Leaves out:** what happens at a moment.
//!
//! Zone data comes from the machine's `/usr/share/zoneinfo`, which the operating system keeps up to date. For names that it
//! lacks, the program has data of its own.

mod cron;
mod search;
mod slot;
mod typed;
mod zone;

pub use cron::{Cron, CronError, split_zone};
pub use slot::{Note, Slot};
pub use typed::{TimeError, parse_past_time, parse_typed_time};
pub use zone::{Zone, ZoneError};
