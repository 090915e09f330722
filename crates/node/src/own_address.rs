//! Keeps the address that this node advertises right. A guessed one follows the machine; of any other, the node says that it is gone.
//!
//! The address is in the certificate and in what each link announces, so the node takes a new one by a restart in place.

mod guess;
mod missing;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::{Warning, WarningCode};
use tokio::task::spawn_blocking;

pub use self::guess::Guess;
pub use self::missing::{MissingAddress, check};
use crate::handle::NodeContext;
use crate::host_names::current_view;
use crate::lifecycle::restart::{self, RestartError};
use crate::settings::is_loopback;

/// Pause between two looks at the addresses of the machine.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Pause after the installed program has refused a restart.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// After so long without a leader, the cause is no usual election.
const LEADERLESS_MS: u64 = 3_000;

/// Says that the node advertises an address that does not lead to it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AddressWarning(Arc<Mutex<Option<String>>>);

impl AddressWarning {
    /// The warning, while it holds.
    #[must_use]
    pub fn now(&self) -> Option<Warning> {
        let text = self.0.lock().clone()?;
        Some(WarningCode::AddressMissing.with(text))
    }

    /// Logs a text that is new.
    fn set(&self, text: Option<String>) {
        let before = std::mem::replace(&mut *self.0.lock(), text.clone());
        if let Some(text) = text
            && before.as_ref() != Some(&text)
        {
            tracing::warn!(name: "address", "{text}");
        }
    }
}

/// Watches the addresses of the machine until the process ends.
pub(crate) async fn watch(context: NodeContext) {
    let settings = &context.settings;
    let mut guess = None;
    if settings.advertise_is_guessed {
        guess = Guess::read(&settings.data);
    } else if let Err(error) = Guess::remove(&settings.data) {
        // It would count again if the operator later chose the address that was guessed.
        tracing::debug!(%error, "the record of a guessed address stays");
    }
    if is_loopback(&settings.advertise) {
        return;
    }
    let mut retry_at = Instant::now();
    loop {
        if let Some(guess) = &mut guess {
            update(&context, guess).await;
            if guess.host != settings.advertise && Instant::now() >= retry_at {
                match restart::request_for_address(&context).await {
                    Err(RestartError::NotRunning) => {}
                    _ => retry_at = Instant::now() + RETRY_AFTER,
                }
            }
        }
        context.handle.address_warning.set(warning(&context).await);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Follows a move of the machine, and records it.
async fn update(context: &NodeContext, guess: &mut Guess) {
    let known = guess.clone();
    let data = context.settings.data.clone();
    let look = move || {
        let updated = known.updated();
        if updated.host != known.host {
            let (old, new) = (&known.host, &updated.host);
            tracing::info!(name: "address", "The machine's address has changed: this node moves from {old} to {new}");
        }
        // Without the record, the next start makes the same choice again.
        if updated != known
            && let Err(error) = updated.write(&data)
        {
            tracing::warn!(name: "address", "recording the new address in {}: {error}", data.display());
        }
        updated
    };
    if let Ok(updated) = spawn_blocking(look).await {
        *guess = updated;
    }
}

async fn warning(context: &NodeContext) -> Option<String> {
    if context.handle.stop_switch.is_stopped() || context.handle.restarts.is_wanted() {
        return None;
    }
    let view = current_view(context).await?;
    if view.leaderless_ms < LEADERLESS_MS {
        return None;
    }
    let node = view.node.to_string();
    // The view keeps old parts of the ledger in memory.
    drop(view);
    missing::of_leaderless(&context.settings, &node).await
}

/// Replaces a guessed address that a new machine cannot use by the one at which it has reached this node. Returns true if the node
/// takes it. It does not if the operator has set the address, or if the machine lacks the new one.
pub async fn correct_guess(context: &NodeContext, address: IpAddr) -> bool {
    let settings = &context.settings;
    if !settings.advertise_is_guessed || address.is_loopback() {
        return false;
    }
    if context.handle.restarts.is_wanted() {
        return true;
    }
    let Some(guess) = Guess::read(&settings.data).and_then(|guess| guess.at(address)) else { return false };
    let (old, new) = (&settings.advertise, guess.host.clone());
    // The node has restarted, and the list of members will follow.
    if *old == new {
        return true;
    }
    tracing::info!(name: "address", "A new machine cannot reach this node at {old}: it moves to {new}");
    let data = settings.data.clone();
    if let Ok(Err(error)) = spawn_blocking(move || guess.write(&data)).await {
        tracing::warn!(name: "address", "recording the new address in {}: {error}", settings.data.display());
        return false;
    }
    restart::request_for_address(context).await.is_ok()
}
