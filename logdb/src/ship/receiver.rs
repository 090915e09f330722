//! Finds out who receives the lines. A PUSH socket learns nothing about its peer, so a second connection reads the handshake.
//!
//! | Receiver | Is known by | Gets |
//! | --- | --- | --- |
//! | a log store from 0.3.0 on | [`BLOCKS_PROPERTY`] in its READY command | blocks |
//! | an older log store | its guard, which sends a whole greeting unasked | JSON |
//! | another program | libzmq sends ten bytes and waits | see [`OtherLogger`] |

use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use broker::PortKind;

use crate::store::port::BLOCKS_PROPERTY;

/// Time limit for each step of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a handshake has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What a receiver gets that is no log store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherLogger {
    /// Every line as JSON.
    Json,
    /// The lines of the lab's broker as plain text.
    Lab,
}

impl OtherLogger {
    /// The lab's programs name their logger in `LOGGER_URL`.
    #[must_use]
    pub fn at(endpoint: &str) -> Self {
        if std::env::var("LOGGER_URL").is_ok_and(|url| url == endpoint) { Self::Lab } else { Self::Json }
    }
}

/// How lines are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineForm {
    Blocks,
    Json,
    LabText,
}

/// Asks on a thread of its own, because a name lookup cannot be cancelled.
pub(super) struct ReceiverProbe {
    endpoint: String,
    other_logger: OtherLogger,
    answer: Receiver<LineForm>,
}

impl ReceiverProbe {
    pub(super) fn start(endpoint: &str, other_logger: OtherLogger) -> Self {
        let (found, answer) = sync_channel(1);
        let asked = endpoint.to_string();
        let ask = move || match form_at(&asked, other_logger) {
            Some(form) => drop(found.send(form)),
            None => std::thread::sleep(RETRY_PAUSE),
        };
        // Without a thread there is no answer, and `form` tries again.
        let _ = std::thread::Builder::new().name("log-probe".to_string()).spawn(ask);
        Self { endpoint: endpoint.to_string(), other_logger, answer }
    }

    /// Returns the answer if it is there. Asks again after a failure.
    pub(super) fn form(&mut self) -> Option<LineForm> {
        let answer = self.answer.try_recv();
        if answer == Err(TryRecvError::Disconnected) {
            *self = Self::start(&self.endpoint, self.other_logger);
        }
        answer.ok()
    }
}

fn form_at(endpoint: &str, other_logger: OtherLogger) -> Option<LineForm> {
    // A log store listens only on TCP. What stands before a `;` is the sender's own address.
    let kind = match endpoint.strip_prefix("tcp://").and_then(|address| address.rsplit(';').next()) {
        Some(address) => broker::probe_pull_port(address, HANDSHAKE_TIMEOUT).ok()?,
        None => PortKind::Unguarded,
    };
    Some(match (kind, other_logger) {
        (PortKind::Guarded { properties }, _) if properties.iter().any(|name| name == BLOCKS_PROPERTY) => {
            LineForm::Blocks
        }
        (PortKind::Guarded { .. }, _) | (PortKind::Unguarded, OtherLogger::Json) => LineForm::Json,
        (PortKind::Unguarded, OtherLogger::Lab) => LineForm::LabText,
    })
}
