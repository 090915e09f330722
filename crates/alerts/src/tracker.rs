//! Decides when a problem has lasted long enough for an alert, and when it is over.

use std::collections::BTreeMap;
use std::time::Duration;

use api_types::{Alert, ClusterProblem, OUTDATED};
use protocol::WarningCode;
use system::clock::wall_ms;
use text::{text_of_time, truncated};
use tokio::time::Instant;

/// Most open alerts with one code. One more says that the limit is reached.
pub(crate) const OPEN_ALERTS: usize = 100;
/// Longest text of an alert.
const TEXT_BYTES: usize = 1_000;
/// Versions and settings differ while the nodes are restarted one by one, so they wait for so many delays.
const ROLLING_DELAYS: u32 = 60;
/// A failed call counts until the next one, and a heartbeat has only one in each delay.
const RECEIVER_DELAYS: u32 = 3;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    code: String,
    subject: String,
}

struct Sighting {
    first: Instant,
    last: Instant,
}

pub(crate) struct Tracker {
    delay: Duration,
    /// The problems of the last check.
    present: BTreeMap<Key, ClusterProblem>,
    seen: BTreeMap<Key, Sighting>,
    /// For open alerts whose problem is gone.
    absent_since: BTreeMap<Key, Instant>,
}

impl Tracker {
    pub(crate) fn new(delay: Duration) -> Self {
        Self { delay, present: BTreeMap::new(), seen: BTreeMap::new(), absent_since: BTreeMap::new() }
    }

    pub(crate) fn observe(&mut self, problems: Vec<ClusterProblem>) {
        let now = Instant::now();
        self.present.clear();
        for problem in problems {
            let key = Key { code: problem.code.clone(), subject: problem.subject.clone() };
            self.seen.entry(key.clone()).or_insert(Sighting { first: now, last: now }).last = now;
            self.present.entry(key).or_insert(problem);
        }
        // A short gap does not restart the delay, because a new leader takes all nodes for alive at first.
        self.seen.retain(|_, seen| now - seen.last <= self.delay / 4);
    }

    /// Lets every end wait for a whole delay from now on.
    pub(crate) fn postpone_ends(&mut self) {
        self.absent_since.clear();
    }

    /// The alerts that begin now.
    pub(crate) fn begun(&self, open: &[Alert]) -> Vec<Alert> {
        let mut begun: Vec<Alert> = Vec::new();
        for (key, problem) in &self.present {
            let Some(seen) = self.seen.get(key) else { continue };
            let alike: Vec<&Alert> =
                open.iter().chain(&begun).filter(|alert| alert.code == key.code).collect();
            let is_open = alike.iter().any(|alert| alert.subject == key.subject);
            if is_open || alike.len() > OPEN_ALERTS || seen.first.elapsed() < self.delay_of(&key.code) {
                continue;
            }
            let mut text = truncated(&problem.with_advice(), TEXT_BYTES).to_string();
            if alike.len() == OPEN_ALERTS {
                text += ". Further problems of this kind are not reported until some have ended";
            }
            let Key { code, subject } = key.clone();
            let began_at = time_of(seen.first);
            begun.push(Alert { code, subject, text, page: problem.page(), began_at, ended_at: None });
        }
        begun
    }

    /// The alerts that end now. One whose state `is_unknown` stays open.
    pub(crate) fn ended(&mut self, open: &[Alert], is_unknown: impl Fn(&Alert) -> bool) -> Vec<Alert> {
        let before = std::mem::take(&mut self.absent_since);
        let mut ended = Vec::new();
        for alert in open {
            let key = Key { code: alert.code.clone(), subject: alert.subject.clone() };
            if self.present.contains_key(&key) || is_unknown(alert) {
                continue;
            }
            let since = before.get(&key).copied().unwrap_or_else(Instant::now);
            if since.elapsed() >= self.delay {
                ended.push(Alert { ended_at: Some(time_of(since)), ..alert.clone() });
            } else {
                self.absent_since.insert(key, since);
            }
        }
        ended
    }

    fn delay_of(&self, code: &str) -> Duration {
        if code == WarningCode::ScheduleFailed.name() {
            Duration::ZERO
        } else if code == OUTDATED || code == WarningCode::SettingsDiffer.name() {
            self.delay * ROLLING_DELAYS
        } else if code == WarningCode::ReceiverFails.name() {
            self.delay * RECEIVER_DELAYS
        } else {
            self.delay
        }
    }
}

/// The wall time of a past moment, in whole seconds.
fn time_of(moment: Instant) -> String {
    text_of_time((wall_ms() / 1_000).saturating_sub(moment.elapsed().as_secs()) * 1_000)
}
