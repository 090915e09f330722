//! Calls to HTTP servers outside the cluster: webhooks, and the callbacks of ReCodEx.
//!
//! ```text
//!   add ─▶ CallPacer ─ due ─▶ one task ─ Caller::make ═HTTP═▶ receiver
//!              ▲                              │
//!              └────── Caller::finished ◀─────┘
//! ```
//!
//! **Decides:** when a call is made and repeated, and how many are under way.
//! **Leaves out:** what a call contains, what its answer means, and how a delivery is recorded. That is the [`Caller`]'s part.

pub mod https;
mod pacer;
mod queue;

use std::fmt;

pub use pacer::{Call, CallLimits, CallOutcome, CallPacer, NO_SPREAD};
pub use queue::{CallQueue, Caller, SharedPacer};

/// A password that debug output does not show.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a password.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// Returns the password, to send it.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}
