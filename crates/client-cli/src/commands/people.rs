//! Commands for people, their logins and their secrets.

pub(crate) mod accounts;
pub mod invite;
pub mod login;
pub(crate) mod removal;
pub(crate) mod secret;
pub mod typed;
