//! Alerts tell the admin when a problem of the cluster begins and ends.
//!
//! ```text
//!   Status::problems ─▶ Tracker ─ begun, ended ─▶ Record ─ pending ─▶ Outbox ─▶ Receiver ═▶ chat, mail
//!                                                   └─▶ log, for the next leader
//! ```
//!
//! **Decides:** when an alert is sent, to whom, and in which words.
//! **No access to:** HTTP requests, the node core. What is wrong with the cluster comes from its [`Context`].
//! **Driven by:** a [`Watcher`] on every node, and the admin's requests in [`admin`].

pub mod admin;
mod answer;
mod config;
mod context;
mod mail;
mod majority;
mod message;
mod outbox;
mod receiver;
mod record;
mod reportable;
mod store;
#[cfg(test)]
mod tests;
mod tracker;
mod watcher;

pub use context::Context;
pub use store::cannot_decrypt;
pub use watcher::Watcher;
