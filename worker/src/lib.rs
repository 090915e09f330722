//! The state machines of a node that talk to the leader. [`Worker`] manages the attempts that the node holds, its offer
//! and its unconfirmed results. [`Gateway`] manages the users' requests that are not answered yet.
//!
//! ```text
//!   dispatches and answers ──▶ ┌────────┐ ─▶ attempts to start and to stop  (to the executor)
//!   ends of attempts ────────▶ │ Worker │ ─▶ reports and results            (to the leader)
//!                              └────────┘
//!   users' requests ─────────▶ ┌─────────┐ ─▶ requests, repeated to a new one (to the leader)
//!   the leader's answers ────▶ │ Gateway │ ─▶ outcomes                        (to the user)
//!                              └─────────┘
//! ```
//!
//! **Decides:** which attempt starts in a free slot, which one is stopped because the leader no longer expects it, and
//! what is sent again.
//! **Must not use:** clocks, files, sockets or processes. Elapsed milliseconds are an argument of `tick`.
//! **Driver:** calls one method for each event, then `drain`. The `master` crate is used in the same way.
//! **Not included:** execution of programs (`executor`), choice of the leader (`consensus`).
#![no_std]

extern crate alloc;

mod attached;
mod attempts;
mod gateway;
mod resend;
mod waiting;

pub use attached::{AnswerTimeouts, ClaimedJob, WorkerId};
pub use attempts::{Action, AttachedAction, HandedAttempts, MissingResources, Worker};
pub use gateway::{Gateway, GatewayAction, GatewayFull, RequestOutcome, request_bytes};
