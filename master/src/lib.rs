//! The replicated ledger, and the decisions of the leader.
//!
//! ```text
//!      log ──Entry──▶ Ledger ──Effect──┐             equal on every node
//!       ▲                              ▼
//!       └──Entry── proposal ◀──── Master ◀── heard (forwards, reports, results) ── broker link
//!                                   │  ▲
//!               Action: send, ◀─────┘  └── tick (one tick of cluster time), configuration (voters, learners)
//!               voters, transfer
//! ```
//!
//! **Decides:** the effect of each command on the ledger ([`Ledger::apply`]). On the leader also which commands to
//! propose: scheduling, placement, lost workers, membership.
//! **Must not use:** clocks, files, sockets or random numbers (`no_std` lets the compiler enforce this). Only integers, and
//! no order that depends on a hash. This crate does not depend on `worker`, its counterpart.
//! **Driver:** passes log entries in order to [`Ledger::apply`], and on the leader their effects to [`Master::on_applied`].
//! [`Master::take_over`] creates the leader's state; dropping it ends the leadership. Answers and dispatches result only
//! from applied entries.
//! **Not included:** agreement on the order (`consensus`), execution of attempts (`worker`, `executor`), and the job history.
//!
//! Read [`ledger`] first, then [`leader`], which imports it and is not imported by it. [`placement`] can be read on its own.
#![no_std]

extern crate alloc;

pub mod leader;
pub mod ledger;
pub mod limits;

pub use leader::batch_health::{FailureStreak, pause_advice};
pub use leader::disk_shortage::{DiskThresholds, Shortage};
pub use leader::due_slots::SlotFunctions;
pub use leader::placement::{
    self, ClusterView, Explanation, NodeVerdict, PlacementReport, Policy, ReasonLine, ResourceUse, RunsJobs,
    explain, placement_warning,
};
pub use leader::retention::{MemberRetentions, Retention};
pub use leader::settings::MasterSettings;
pub use leader::voters::Configuration;
pub use leader::{Action, Master};
pub use ledger::absences::AttemptWait;
pub use ledger::accounts::AccountRecord;
pub use ledger::people::People;
pub use ledger::recodex::RecodexCounts;
pub use ledger::retention::RetentionFloor;
pub use ledger::snapshot::{BadSnapshot, LedgerBuilder};
pub use ledger::usage::{MonthUsage, UsageSums};
pub use ledger::{Effect, Ledger, is_recorded};
pub use limits::LedgerLimits;

#[cfg(test)]
extern crate std;
#[cfg(test)]
mod tests;
