//! The complete router on a fake event loop.

use std::path::Path;

use axum::Router;
use http_service::GuardedService;
use master::{Ledger, LedgerLimits};
use node::settings::Settings;
use node_services::tests::settings;
pub(super) use node_services::tests::{FakeNode, Plan, member};
use protocol::ClusterId;
use storage::History;

/// Starts the node `n1`: it leads, has a second member `n2`, and accepts jobs.
pub(super) fn start() -> (GuardedService, FakeNode) {
    start_with(true)
}

/// Like [`start`], while some nodes still run an earlier version.
pub(super) fn start_at_level(level: u16) -> (GuardedService, FakeNode) {
    start_with_ledger(settings(true, None), Ledger::new(), None, level)
}

pub(super) fn start_with(chaos: bool) -> (GuardedService, FakeNode) {
    start_with_settings(settings(chaos, None))
}

/// Like [`start`], with a log store.
pub(super) fn start_with_log_store(logdb: String) -> (GuardedService, FakeNode) {
    start_with_settings(settings(true, Some(logdb)))
}

/// Like [`start`], with a ledger that holds at most `ended_jobs` ended jobs, and a history for the others.
pub(super) async fn start_with_history(folder: &Path, ended_jobs: u64) -> (GuardedService, FakeNode) {
    let history = History::open(folder, ClusterId(0xabc)).await.unwrap();
    let bounds = LedgerLimits { ended_jobs, facts: 1, ..LedgerLimits::default() };
    start_with_ledger(settings(true, None), Ledger::with_limits(bounds), Some(history), protocol::LEVEL)
}

/// Like [`start`], with a ledger that holds all facts but only `ended_jobs` ended jobs.
pub(super) fn start_with_ended_jobs(ended_jobs: u64) -> (GuardedService, FakeNode) {
    let ledger = Ledger::with_limits(LedgerLimits { ended_jobs, ..LedgerLimits::default() });
    start_with_ledger(settings(true, None), ledger, None, protocol::LEVEL)
}

fn start_with_settings(settings: Settings) -> (GuardedService, FakeNode) {
    start_with_ledger(settings, Ledger::new(), None, protocol::LEVEL)
}

fn start_with_ledger(
    settings: Settings,
    ledger: Ledger,
    history: Option<History>,
    level: u16,
) -> (GuardedService, FakeNode) {
    let (client, fake) = node_services::tests::start(settings, ledger, history, level);
    let pages = |_| Router::new().route("/", axum::routing::get(async || "a page"));
    (crate::service(client, pages), fake)
}
