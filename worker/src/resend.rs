//! When a request or a result is sent again.
//!
//! A session keeps the order of messages. So once the leader has answered a later report, a message is no longer on its way. If the
//! leader has neither confirmed it nor named it as pending by then, it is lost.

use protocol::Mutant;
use protocol::flow::LARGE_BYTES;
use protocol::limits::RESEND_MS;

/// So many small messages are repeated by time alone. A node that adopts attempts sends no reports yet.
const REPEATED_BY_TIME: usize = 8;

/// Whether the message at this position among the unconfirmed ones is repeated without proof of its loss.
pub(crate) fn is_cheap(position: usize, bytes: usize, mutant: Option<Mutant>) -> bool {
    (position < REPEATED_BY_TIME && bytes < LARGE_BYTES) || Mutant::ResendsByTimer.is(mutant)
}

/// What the next sending of a message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resend {
    /// A leader, or room in the window.
    Unsent,
    NextTick,
    Timer {
        left_ms: u64,
    },
    /// The answer to a report with a higher number.
    Answer {
        after_report: u64,
    },
}

impl Resend {
    /// The state after a message was sent, or named as pending.
    pub(crate) const SENT: Self = Self::Timer { left_ms: RESEND_MS };

    /// Advances the time. Returns true if the message is to be sent now.
    pub(crate) fn tick(&mut self, elapsed_ms: u64, is_cheap: bool, last_report: u64) -> bool {
        if let Self::Timer { left_ms } = self {
            *left_ms = left_ms.saturating_sub(elapsed_ms);
            if *left_ms == 0 {
                *self = Self::Answer { after_report: last_report };
            }
        }
        *self == Self::NextTick || (is_cheap && matches!(self, Self::Answer { .. }))
    }

    /// Whether the answer to this report shows that the message is lost.
    pub(crate) fn is_lost(self, answered_report: u64) -> bool {
        matches!(self, Self::Answer { after_report } if answered_report > after_report)
    }
}
