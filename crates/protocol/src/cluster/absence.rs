//! How long the attempts of a node that does not report are waited for. All times are cluster time in milliseconds.

use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::limits::LIVENESS_MS;
use text::{DurationError, parse_ms};

/// From this level of the cluster on, attempts can be waited for.
pub const LEVEL: u16 = 3;

/// How long after the announcement of a restart the attempts of the node are waited for.
pub const RESTART_WAIT_MS: u64 = 60_000;
/// The shortest wait for an interactive job without a duration of its own. Its client tries to reconnect for as long.
pub const INTERACTIVE_WAIT_MS: u64 = 60_000;
/// [`LostAfter::Auto`] waits longer only for attempts that are older than this.
pub const AUTO_AGE_MS: u64 = 60_000;
/// The longest wait of [`LostAfter::Auto`].
pub const AUTO_WAIT_MS: u64 = 300_000;
/// [`LostAfter::Auto`] waits for the age of the attempt divided by this.
const AUTO_DIVISOR: u64 = 5;

/// After which silence of its node an attempt counts as lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LostAfter {
    /// The older the attempt is, the later.
    Auto,
    /// After so many milliseconds.
    Fixed(u64),
}

impl LostAfter {
    /// The silence after which an attempt is lost that was `age_ms` old when the silence began.
    #[must_use]
    pub fn wait_ms(self, age_ms: u64) -> u64 {
        match self {
            Self::Fixed(wait_ms) => wait_ms.max(LIVENESS_MS),
            Self::Auto if age_ms > AUTO_AGE_MS => (age_ms / AUTO_DIVISOR).min(AUTO_WAIT_MS),
            Self::Auto => LIVENESS_MS,
        }
    }
}

/// The text is not a value of `lost_after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be auto, or a duration of at most 366 days, such as 30s or 5m")]
pub struct BadLostAfter;

impl FromStr for LostAfter {
    type Err = BadLostAfter;

    fn from_str(text: &str) -> Result<Self, BadLostAfter> {
        match parse_ms(text) {
            Ok(wait_ms) => Ok(Self::Fixed(wait_ms)),
            Err(DurationError::Malformed) if text.trim() == "auto" => Ok(Self::Auto),
            Err(_) => Err(BadLostAfter),
        }
    }
}

/// The silence of a node whose attempts are waited for. It is in the ledger, so that the next leader goes on with the same wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// The last sign of life.
    pub since_ms: u64,
    /// For jobs without a value of their own: the setting of the leader that noticed the silence.
    pub lost_after: Option<LostAfter>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AttemptRef, Boot, Command, FactKind, ForwardId, JobId, NodeId, Request, codec};

    #[test]
    fn auto_waits_for_a_fifth_of_an_age_above_a_minute_and_five_minutes_at_most() {
        let waits =
            [0, 60_000, 60_005, 600_000, 1_500_000, u64::MAX].map(|age_ms| LostAfter::Auto.wait_ms(age_ms));
        assert_eq!(waits, [LIVENESS_MS, LIVENESS_MS, 12_001, 120_000, 300_000, 300_000]);
    }

    #[test]
    fn commands_requests_and_facts_keep_their_bytes_and_need_level_3() {
        let (node, since) = (NodeId(1), Boot(5));
        let origin = ForwardId { gateway: node, boot: Boot(6), number: 3, floor: 2 };
        let silence = Some(Silence { since_ms: 7, lost_after: Some(LostAfter::Auto) });
        let commands: [(Command, &[u8]); 4] = [
            (Command::Restart { origin }, &[24, 1, 6, 3, 2]),
            (Command::Adopt { since, origin }, &[25, 5, 1, 6, 3, 2]),
            (Command::Silent { node, silence }, &[26, 1, 1, 7, 1, 0]),
            (Command::KeepTime, &[27]),
        ];
        for (command, bytes) in commands {
            assert_eq!((&codec::encode(&command)[..], command.level()), (bytes, 3));
        }
        assert_eq!(codec::encode(&(Request::Restart, Request::Adopt { since })), [14, 15, 5]);
        let attempt = AttemptRef { job: JobId(4), attempt: 2 };
        assert_eq!(codec::encode(&FactKind::Continued { attempt, node }), [27, 4, 2, 1]);
    }

    #[test]
    fn a_duration_never_shortens_the_usual_wait() {
        assert_eq!([0, 20_000].map(|ms| LostAfter::Fixed(ms).wait_ms(u64::MAX)), [LIVENESS_MS, 20_000]);
    }
}
