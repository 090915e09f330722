//! Calls webhooks: HTTP addresses that users name to be told how their jobs ended. The ledger holds the calls that are owed, and the
//! leader's node makes them.
//!
//! ```text
//!   Output::Call ─▶ CallQueue ─▶ one task, at most 32 calls at once ═POST═▶ receivers
//!                       ▲            │   each address is checked against `webhooks.allow`
//!                 CallPacer          └─ delivered ─▶ Input::CallsSettled ─▶ log entry ─▶ no longer owed
//! ```
//! A call is repeated until the receiver answers with success, or that the address is gone. Its id stays the same, also when a new
//! leader repeats it.

mod allow_list;
mod chat;
mod client;
mod message;
mod proxy;
mod queue;
mod refusal;
mod signature;
#[cfg(test)]
mod tests;

pub use allow_list::AllowList;
pub use client::{CallAnswer, CallError, WebhookClient};
pub use message::from_template;
pub(crate) use queue::WebhookFeed;
pub use refusal::AfterRefusal;
