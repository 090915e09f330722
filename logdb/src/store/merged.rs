//! A search without a log store: it reads what the nodes have in memory, newest first, until it has enough.
//!
//! It asks only for `/logging`, which nodes of every version have. As in the store, facts replace the lines that repeat them.

mod cursor;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http_service::ClusterClient;
use tokio::time::timeout;

use super::NodeAddress;
use super::fetch::{Page, SourceClient};
use super::search_routes::LogSearch;
use super::tables::LineFilter;
use crate::line::Line;
use crate::log::Log;
use crate::logging::{ClusterFacts, FactWording, LogHead};
use crate::record::{CLUSTER, Record, now_ms};
use crate::{in_order, limits};
use cursor::Cursor;

/// What is searched for.
#[derive(Debug)]
pub struct MergedSearch {
    filter: LineFilter,
    /// Only lines after those of an earlier answer.
    cursor: Option<Cursor>,
}

/// What was found.
#[derive(Debug, Default)]
pub struct MergedLines {
    /// Newest first.
    pub records: Vec<Record>,
    /// Names of the nodes whose lines are missing.
    pub unanswered: Vec<String>,
    /// Lines after the given cursor that were too many.
    pub skipped: Vec<SkippedLines>,
    /// The parameter `cursor` for the lines that come later.
    pub cursor: String,
}

/// Lines of one source that a follower misses.
#[derive(Debug, PartialEq, Eq)]
pub struct SkippedLines {
    /// Their source.
    pub source: Arc<str>,
    /// How many they are.
    pub lines: u64,
}

/// Where lines are read.
enum LineOrigin<'a> {
    Own(&'a Log),
    Facts(&'a ClusterFacts),
    Node(&'a SourceClient, &'a NodeAddress),
}

/// What one source has.
#[derive(Default)]
struct SourceLines {
    source: Arc<str>,
    /// Number of its newest line.
    last: u64,
    records: Vec<Record>,
    /// Lines after the cursor that were not read.
    unread: u64,
}

impl LineOrigin<'_> {
    /// Reads the first `limit` lines after this number, or the newest ones.
    async fn page(&self, after: Option<u64>, limit: usize) -> Option<Page> {
        match self {
            Self::Own(log) => {
                let lines = log.lines_after(after.unwrap_or(log.last().saturating_sub(limit as u64)), limit);
                let head = LogHead { first: log.first(), ..LogHead::default() };
                Some(Page { head, source: Arc::clone(log.source()), lines })
            }
            Self::Facts(facts) => {
                let page = facts(after, limit, FactWording::AmongLines).await;
                let head = LogHead { first: page.first, ..LogHead::default() };
                Some(Page { head, source: Arc::from(CLUSTER), lines: page.lines })
            }
            Self::Node(client, node) => {
                let query = match after {
                    Some(after) => format!("limit={limit}&after={after}"),
                    None => format!("limit={limit}"),
                };
                let patience_ms = match after {
                    Some(_) => limits::SEARCH_MS,
                    None if node.is_alive => limits::MERGE_ALIVE_MS,
                    None => limits::MERGE_SILENT_MS,
                };
                let page = timeout(Duration::from_millis(patience_ms), client.page(&node.url, &query)).await;
                // Another program may have the address by now.
                page.ok()?.filter(|page| page.head.incarnation.is_some())
            }
        }
    }
}

impl MergedSearch {
    /// Reads the parameters of a search in the store, and `cursor`.
    ///
    /// # Errors
    /// The text names the parameter that is invalid.
    pub fn read(mut parameters: Vec<(String, String)>) -> Result<Self, String> {
        let mut cursor = None;
        for (_, text) in parameters.iter().filter(|(name, _)| name == "cursor") {
            cursor = Some(Cursor::parse(text).ok_or("parameter cursor: must be the cursor of an answer")?);
        }
        parameters.retain(|(name, _)| name != "cursor");
        Ok(Self { filter: LogSearch::read(&parameters, now_ms())?.filter, cursor })
    }

    /// Searches this node's own lines, the facts, and the lines of the other nodes.
    pub async fn run(
        &self,
        own: &Log,
        facts: &ClusterFacts,
        client: &ClusterClient,
        others: &[NodeAddress],
    ) -> MergedLines {
        let client = SourceClient(client.clone());
        let (asked, too_many) = others.split_at(others.len().min(limits::MERGE_NODES));
        let mut origins = vec![LineOrigin::Own(own), LineOrigin::Facts(facts)];
        origins.extend(asked.iter().map(|node| LineOrigin::Node(&client, node)));
        let depth = limits::RING_LINES.min(limits::MERGE_LINES / origins.len()) as u64;
        let patience = Duration::from_millis(limits::SEARCH_MS);
        let mut searches = Vec::new();
        for origin in &origins {
            searches.push(timeout(patience, self.search(origin, depth)));
        }
        let answers = join_all(searches).await;

        let mut unanswered = Vec::new();
        // By source, because two addresses may lead to the same process.
        let mut found = BTreeMap::new();
        for (origin, answer) in origins.iter().zip(answers) {
            match (answer.ok().flatten(), origin) {
                (Some(lines), _) => drop(found.insert(Arc::clone(&lines.source), lines)),
                (None, LineOrigin::Node(_, node)) => unanswered.push(node.name.clone()),
                (None, LineOrigin::Own(log)) => unanswered.push(log.name().to_string()),
                (None, LineOrigin::Facts(_)) => unanswered.push(CLUSTER.to_string()),
            }
        }
        unanswered.extend(too_many.iter().map(|node| node.name.clone()));
        self.merge(found.into_values().collect(), unanswered)
    }

    /// Reads at most `depth` lines of one source, from the newest backwards. `None` if it does not answer.
    async fn search(&self, origin: &LineOrigin<'_>, depth: u64) -> Option<SourceLines> {
        let Page { head, source, mut lines } = origin.page(None, limits::MERGE_FIRST_LINES).await?;
        let last = lines.last().map_or(0, |line| line.seq);
        let seen = self.cursor.as_ref().and_then(|cursor| cursor.get(&source));
        // Lines above `floor` are wanted, and those up to `ceiling` are not read yet.
        let floor = seen.unwrap_or(0).max(head.first.saturating_sub(1)).max(last.saturating_sub(depth));
        let mut ceiling = last;
        let mut records = Vec::new();
        loop {
            lines.retain(|line| line.seq > floor && line.seq <= ceiling);
            let Some(oldest) = lines.first() else { break };
            ceiling = oldest.seq - 1;
            if lines.iter().all(|line| Some(line.time_ms) < self.filter.from_ms) {
                return Some(SourceLines { source, last, records, unread: 0 });
            }
            for line in lines.iter().rev() {
                if self.fits(line, &source) {
                    records.push(line.record(&source));
                }
            }
            if ceiling <= floor || records.len() >= self.filter.limit {
                break;
            }
            let after = floor.max(ceiling.saturating_sub(limits::MERGE_PAGE_LINES));
            let page = origin.page(Some(after), (ceiling - after) as usize).await?;
            // The node may have restarted meanwhile.
            lines = if page.source == source { page.lines } else { Vec::new() };
        }
        let unread = ceiling.saturating_sub(seen.unwrap_or(ceiling));
        Some(SourceLines { source, last, records, unread })
    }

    fn fits(&self, line: &Line, source: &str) -> bool {
        let LineFilter { matches, from_ms, to_ms, .. } = &self.filter;
        let is_in_time = (from_ms.unwrap_or(0)..to_ms.unwrap_or(u64::MAX)).contains(&line.time_ms);
        is_in_time && !line.kind.is_redundant && matches.fits(line, source == CLUSTER)
    }

    fn merge(&self, found: Vec<SourceLines>, unanswered: Vec<String>) -> MergedLines {
        let earlier = self.cursor.clone().unwrap_or_default();
        let mut cursor = Cursor::default();
        let mut skipped = BTreeMap::new();
        let mut records = Vec::new();
        for lines in found {
            // This node may have fewer facts than the one that has answered before.
            cursor.set(&lines.source, lines.last.max(earlier.get(&lines.source).unwrap_or(0)));
            skipped.insert(lines.source, lines.unread);
            records.extend(lines.records);
        }
        if !unanswered.is_empty() {
            cursor.keep_others(&earlier);
        }
        let mut records = in_order(records, |record| record);
        let surplus = records.len().saturating_sub(self.filter.limit);
        for record in records.drain(..surplus) {
            *skipped.entry(record.source).or_default() += 1;
        }
        records.reverse();
        skipped.retain(|_, lines| *lines > 0 && self.cursor.is_some());
        let skipped = skipped.into_iter().map(|(source, lines)| SkippedLines { source, lines }).collect();
        MergedLines { records, unanswered, skipped, cursor: cursor.text() }
    }
}

#[cfg(test)]
mod tests;
