//! The page of a process's own log, and the rows that keep it live.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use axum::response::Response;
use futures_util::stream;
use tokio::sync::watch;

use super::filter::Filter;
use super::page::{LogPage, Owner, PageLines};
use super::query::LogQuery;
use super::rows::Rows;
use super::{LineView, as_stream, too_many_followers};
use crate::line::Line;
use crate::log::LogFollower;
use crate::peers::{Peer, PeerSource, SeenLeader};
use crate::record::{Record, json_line};
use crate::store::search_text::LineMatch;

impl LineView {
    pub(super) fn page(&self, query: &LogQuery) -> Response {
        let peers = (self.peers)();
        let owner = if self.cluster.is_some() { Owner::Node } else { Owner::ClientWeb };
        let lines = query.filter.conditions().map(|conditions| self.page_lines(query, &conditions, &peers));
        let (name, incarnation) = (self.log.name(), self.log.incarnation());
        LogPage { name, incarnation, owner, query, peers: &peers }.response(lines)
    }

    fn page_lines(&self, query: &LogQuery, conditions: &LineMatch, peers: &[Peer]) -> PageLines {
        let searched = self.log.last();
        let records = self.select(query, conditions);
        let last = records.last().map_or(searched, |record| record.seq);
        let first = records.first().map_or(u64::MAX, |record| record.seq);
        // The script gets later changes together with the lines before them.
        let is_shown = |seen: &&SeenLeader| seen.after_seq >= first - 1 && seen.after_seq <= last;
        let leaders: Vec<SeenLeader> = self.log.leaders().borrow().iter().filter(is_shown).cloned().collect();
        let mut nodes: BTreeSet<_> = records.iter().map(|record| record.node.to_string()).collect();
        nodes.insert(self.log.name().to_string());
        let html = rows(&records, &leaders, &query.filter, peers);
        PageLines { html, count: records.len(), last, nodes }
    }

    /// Answers with the head, and then with the rows after the line `after` as they come.
    pub(super) fn live_rows(&self, query: &LogQuery, conditions: LineMatch) -> Response {
        let seen = query.after.unwrap_or(0).min(self.log.last());
        let Some(lines) = self.log.follow(seen) else { return too_many_followers() };
        let mut leaders = self.log.leaders();
        let earlier =
            leaders.borrow().iter().rfind(|leader| leader.after_seq < seen).map(|leader| leader.number);
        leaders.mark_changed();
        let follower = RowFollower {
            lines,
            seen,
            leaders,
            sent_leader: earlier.unwrap_or(0),
            filter: query.filter.clone(),
            conditions,
            peers: Arc::clone(&self.peers),
        };
        let new_rows =
            stream::unfold(follower, async |mut follower| Some((follower.next().await?, follower)));
        as_stream(query, json_line(&self.head()) + "\n", new_rows)
    }
}

/// Makes rows of new lines and of new leaders.
struct RowFollower {
    lines: LogFollower,
    /// The number of the last line that was read.
    seen: u64,
    leaders: watch::Receiver<VecDeque<SeenLeader>>,
    /// The number of the last change that was sent.
    sent_leader: u64,
    filter: Filter,
    conditions: LineMatch,
    peers: PeerSource,
}

impl RowFollower {
    /// Waits for the next rows, which may be none. Returns `None` after the log was closed.
    async fn next(&mut self) -> Option<String> {
        let mut records = tokio::select! {
            biased;
            records = self.lines.next() => records?,
            changed = self.leaders.changed() => changed.ok().map(|()| Vec::new())?,
        };
        self.seen = records.last().map_or(self.seen, |record| record.seq);
        keep_matching(&mut records, &self.conditions);
        let is_due = |leader: &&SeenLeader| leader.number > self.sent_leader && leader.after_seq <= self.seen;
        let leaders: Vec<SeenLeader> = self.leaders.borrow().iter().filter(is_due).cloned().collect();
        self.sent_leader = leaders.last().map_or(self.sent_leader, |leader| leader.number);
        Some(rows(&records, &leaders, &self.filter, &(self.peers)()))
    }
}

/// Removes the records that do not meet the conditions.
pub(super) fn keep_matching(records: &mut Vec<Arc<Record>>, conditions: &LineMatch) {
    if !conditions.is_empty() {
        records.retain(|record| conditions.fits(&Line::of_stored((**record).clone()), false));
    }
}

/// The rows of these lines, with each leader after the line at which the process learnt of it.
fn rows(records: &[Arc<Record>], leaders: &[SeenLeader], filter: &Filter, peers: &[Peer]) -> String {
    let mut rows = Rows::new(filter, peers);
    let mut leaders = leaders.iter().peekable();
    for record in records {
        while let Some(leader) = leaders.next_if(|leader| leader.after_seq < record.seq) {
            rows.add_leader(&leader.change);
        }
        rows.add_own(record);
    }
    for leader in leaders {
        rows.add_leader(&leader.change);
    }
    rows.html
}
