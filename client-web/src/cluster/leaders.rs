//! The last leaders, as a list and as bars over the last day.

use std::fmt::Write as _;

use ::text::{parse_time, text_of_time};
use api_types::Leader;

use crate::text::{self, When};

/// The longest time that the bars show.
const SPAN_MS: u64 = 24 * 3_600_000;
/// Most leaders that are shown.
const TERMS: usize = 10;
/// Width of the field of the bars.
const WIDTH: u64 = 1_000;
/// Time before and after a change of the leader whose log lines explain it.
const LOG_MARGIN_MS: u64 = 5_000;

pub(super) struct LeaderHistory {
    /// Newest first.
    pub(super) terms: Vec<LeaderTerm>,
    /// Each node that has led in the time of the bars, with their path.
    pub(super) lanes: Vec<(String, String)>,
    /// Where the bars begin.
    pub(super) from: When,
}

/// The time in which one node led.
pub(super) struct LeaderTerm {
    pub(super) leader: Leader,
    pub(super) since: When,
    pub(super) lasted: String,
    /// Address of the log lines around its beginning.
    pub(super) logs: String,
}

impl LeaderHistory {
    /// `leaders` begins with the newest.
    pub(super) fn new(leaders: &[Leader], now_ms: u64) -> Self {
        let leaders = &leaders[..leaders.len().min(TERMS)];
        let first_ms = leaders.last().and_then(|leader| parse_time(&leader.since)).unwrap_or(now_ms);
        let from_ms = first_ms.max(now_ms.saturating_sub(SPAN_MS)).min(now_ms);
        let x = |at_ms: u64| (at_ms.clamp(from_ms, now_ms) - from_ms) * WIDTH / (now_ms - from_ms).max(1);
        let (mut terms, mut lanes, mut end_ms) = (Vec::new(), Vec::<(String, String)>::new(), now_ms);
        for leader in leaders {
            let Some((since_ms, since)) = parse_time(&leader.since).zip(When::new(&leader.since, now_ms))
            else {
                continue;
            };
            if end_ms >= from_ms {
                if lanes.iter().all(|(name, _)| *name != leader.name) {
                    lanes.push((leader.name.clone(), String::new()));
                }
                // Even a short term is seen.
                let width = x(end_ms).saturating_sub(x(since_ms)).max(2);
                for (_, path) in lanes.iter_mut().filter(|(name, _)| *name == leader.name) {
                    let _ = write!(path, "M{} 3h{width}v14h-{width}z", x(since_ms).min(WIDTH - 2));
                }
            }
            let lost_ms = since_ms.saturating_sub(leader.silent_ms.unwrap_or(0));
            let (from, to) =
                (text_of_time(lost_ms.saturating_sub(LOG_MARGIN_MS)), text_of_time(since_ms + LOG_MARGIN_MS));
            let lasted = text::duration(end_ms.saturating_sub(since_ms));
            terms.push(LeaderTerm {
                leader: leader.clone(),
                since,
                lasted,
                logs: format!("/logs?from={from}&to={to}"),
            });
            end_ms = lost_ms;
        }
        lanes.sort();
        Self { terms, lanes, from: When::new(&text_of_time(from_ms), now_ms).unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_show_the_last_day_and_end_where_the_leader_fell_silent() {
        let leader = |name: &str, hour: u64, silent_ms| Leader {
            name: name.into(),
            since: text_of_time(hour * 3_600_000),
            silent_ms,
            term: hour,
        };
        let leaders = [
            leader("a", 42, Some(6 * 3_600_000)),
            leader("b", 30, None),
            leader("a", 2, None),
            leader("c", 1, None),
        ];
        let history = LeaderHistory::new(&leaders, 48 * 3_600_000);
        let lanes = [("a", "M750 3h250v14h-250zM0 3h250v14h-250z"), ("b", "M250 3h250v14h-250z")];
        assert_eq!(history.lanes, lanes.map(|(name, path)| (name.to_string(), path.to_string())));
        assert_eq!(history.terms.len(), 4);
    }
}
