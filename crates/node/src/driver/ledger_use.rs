//! Tells the core what on this node needs a ledger, and the HTTP side where requests go.

use std::time::{Duration, Instant};

use node_core::{LedgerUse, NodeCore};
use protocol::limits::SUMMARY_REPLICAS;

use super::Driver;
use crate::routing::{Route, Routing};

/// How long a node stays a replica after the last request of a lab client, or the last subscriber of jobs. They tend to come again.
const WANTED_FOR: Duration = Duration::from_secs(600);

/// How long after its start a node that may be a worker waits for a leader to say so.
const START_PATIENCE: Duration = Duration::from_secs(2);

/// What decides the route of one run.
pub(super) struct RouteState {
    routing: Routing,
    began: Instant,
    /// The node began without a log in a cluster with workers.
    began_as_worker: bool,
    has_heard_leader: bool,
    needed_at: Option<Instant>,
}

impl RouteState {
    pub(super) fn new(routing: Routing, began_as_worker: bool) -> Self {
        Self { routing, began: Instant::now(), began_as_worker, has_heard_leader: false, needed_at: None }
    }
}

impl Drop for RouteState {
    /// Between two runs the handlers say why this node cannot answer.
    fn drop(&mut self) {
        self.routing.set(Route::default());
    }
}

impl Driver {
    /// Called before each tick, and so before the reports to the leader.
    pub(crate) fn report_ledger_use(&mut self, core: &mut NodeCore) {
        if self.lab.needs_ledger() || self.pubsub.jobs_wanted() {
            self.route.needed_at = Some(Instant::now());
        }
        let is_wanted =
            self.recodex.is_some() || self.route.needed_at.is_some_and(|at| at.elapsed() < WANTED_FOR);
        self.update_route(core);
        core.set_ledger_use(LedgerUse { is_wanted, is_in_use: self.route.routing.is_ledger_in_use() });
        core.set_history_complete(self.history_feed.is_complete());
        self.link.set_slow(core.has_workers());
        self.stored_files.store.set_level(core.level());
        self.is_idle.store(core.is_idle_worker(), std::sync::atomic::Ordering::Relaxed);
    }

    /// Notes a request of a lab client. It may be over before the next tick.
    pub(super) fn on_lab_request(&mut self) {
        self.route.needed_at = Some(Instant::now());
    }

    pub(super) fn update_route(&mut self, core: &NodeCore) {
        let state = &mut self.route;
        state.has_heard_leader |= core.roster_is_new();
        let is_starting = state.began.elapsed() < START_PATIENCE;
        let may_be_worker =
            !state.has_heard_leader && (state.began_as_worker || (is_starting && core.has_workers()));
        let forwards = core.forwards() || may_be_worker;
        let replicas = match core.summary() {
            Some(summary) => summary.cluster.replicas.iter().map(|member| member.http.clone()).collect(),
            // A replica among these can at least say that there is no leader.
            None if forwards && !is_starting => {
                let ours = self.settings.join.iter().filter(|address| !self.foreign.contains_key(*address));
                ours.take(SUMMARY_REPLICAS).cloned().collect()
            }
            None => Vec::new(),
        };
        let leader = self.observer.leader().filter(|_| core.leaderless_ms() == 0);
        let subscriber = leader.filter(|leader| *leader != self.me.id && !forwards && core.has_workers());
        let subscriber = subscriber.and_then(|id| core.ledger().member(id)).map(|member| member.http.clone());
        let is_led_worker = core.summary().is_some() && leader.is_some();
        state.routing.set(Route { forwards, replicas, is_led_worker, subscriber });
        self.lab.set_ledger_old(forwards);
        if core.is_outside() {
            self.lab.forget_lost_workers(|job| core.worker().held().any(|attempt| attempt.job == job));
        }
    }
}
