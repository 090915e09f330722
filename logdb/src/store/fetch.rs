//! Asks containers for the lines that the store lacks. [`facts`] asks one node for the facts of the ledger.
//!
//! ```text
//!   every second: each container's newest number ──▶ is a number above the store's own since the last time? ─┐
//!                 gaps that the writer has found ────────────────────────────────────────────────────────────┴▶ GET /logging?after=
//! ```
//! Lines that are on their way by themselves are not asked for. What the container has no more is marked as lost.

mod client;
mod directory;
mod facts;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http_service::HttpSecurity;
use serde::Deserialize;
use tokio::sync::{mpsc, watch};

use crate::client::http_client;
use crate::limits;
use crate::log::EarlierRun;
use crate::logging::LogHead;
use crate::record::now_ms;
use crate::store::NodeAddress;
use crate::store::input::StoreInput;
use crate::store::tables::{LogTables, LostRange, StoreError};
pub(crate) use client::{Page, SourceClient, base};
pub(crate) use directory::Directory;
use facts::FactFetcher;

/// What the fetchers of lines and of facts share.
#[derive(Clone)]
struct FetchContext {
    client: SourceClient,
    tables: LogTables,
    /// A weak sender, because the writer ends when no strong sender is left.
    lines: mpsc::WeakSender<Vec<StoreInput>>,
    directory: Arc<Directory>,
}

impl FetchContext {
    /// Hands lines to the writer. Returns false if the store is ending.
    async fn send(&self, input: StoreInput) -> bool {
        let Some(sender) = self.lines.upgrade() else { return false };
        sender.send(vec![StoreInput { is_fetched: true, ..input }]).await.is_ok()
    }
}

pub(super) struct Fetcher {
    context: FetchContext,
    /// The given addresses.
    sources: Vec<String>,
    /// In a store without a port, to which no lines are sent: the nodes that take the place of the given addresses.
    nodes: Option<watch::Receiver<Vec<NodeAddress>>>,
    /// Addresses of the members that these have named.
    members: Vec<String>,
    members_at: Option<Instant>,
    /// The newest number of each source when it was asked last.
    newest: HashMap<String, u64>,
    turns: Turns,
    /// Lines have come from a source whose address is not known, so the next round asks all.
    seeks_source: bool,
}

/// Lets addresses take turns.
#[derive(Default)]
struct Turns {
    next: usize,
}

impl Turns {
    /// The next `most` of all addresses.
    fn take(&mut self, all: &BTreeSet<String>, most: usize) -> BTreeSet<String> {
        let first = self.next.checked_rem(all.len()).unwrap_or(0);
        self.next = first + most;
        all.iter().cycle().skip(first).take(most.min(all.len())).cloned().collect()
    }
}

/// A container that has answered.
struct Container<'a> {
    base: &'a str,
    head: LogHead,
}

/// Numbers to ask a container for.
struct Wanted {
    source: Arc<str>,
    first: u64,
    last: u64,
    /// Whether the store knows no line of this source yet.
    is_new: bool,
}

/// The part of `/api/v1/status` that is used here.
#[derive(Deserialize)]
struct Status {
    quorum: bool,
    nodes: Vec<StatusNode>,
}

#[derive(Deserialize)]
struct StatusNode {
    url: String,
}

impl Fetcher {
    pub(super) fn new(
        sources: &[String],
        security: &HttpSecurity,
        tables: LogTables,
        lines: mpsc::WeakSender<Vec<StoreInput>>,
        directory: Arc<Directory>,
    ) -> Self {
        let context = FetchContext { client: SourceClient(http_client(security)), tables, lines, directory };
        let sources: Vec<String> = sources.iter().filter_map(|source| base(source)).collect();
        context.directory.set_bases(sources.iter().cloned().collect());
        Self {
            context,
            sources,
            nodes: None,
            members: Vec::new(),
            members_at: None,
            newest: HashMap::new(),
            turns: Turns::default(),
            seeks_source: false,
        }
    }

    /// Makes it fetch all lines of these nodes, without waiting for any to be sent.
    pub(super) fn of_nodes(self, nodes: watch::Receiver<Vec<NodeAddress>>) -> Self {
        Self { nodes: Some(nodes), ..self }
    }

    /// Asks until the store ends. A stopped store asks nobody.
    pub(super) async fn serve(self, stopped: watch::Receiver<bool>) {
        let facts = FactFetcher(self.context.clone());
        tokio::join!(facts.serve(stopped.clone()), self.serve_lines(stopped));
    }

    async fn serve_lines(mut self, mut stopped: watch::Receiver<bool>) {
        while stopped.wait_for(|stopped| !*stopped).await.is_ok() && self.context.lines.strong_count() > 0 {
            // An error of the database ends this round only: the next one begins with what is stored then.
            let _ = self.round().await;
            tokio::time::sleep(Duration::from_millis(limits::FETCH_FACTS_EVERY_MS)).await;
            let rest = Duration::from_millis(limits::FETCH_EVERY_MS - limits::FETCH_FACTS_EVERY_MS);
            if tokio::time::timeout(rest, self.context.directory.unknown_source()).await.is_ok() {
                (self.members_at, self.seeks_source) = (None, true);
            }
        }
    }

    async fn round(&mut self) -> Result<(), StoreError> {
        if let Some(nodes) = &self.nodes {
            self.sources = nodes.borrow().iter().filter_map(|node| base(&node.url)).collect();
        }
        let interval = Duration::from_millis(limits::MEMBERS_EVERY_MS);
        if self.members.is_empty() || self.members_at.is_none_or(|at| at.elapsed() >= interval) {
            self.members_at = Some(Instant::now());
            self.find_members().await;
        }
        let bases: BTreeSet<String> = self.sources.iter().chain(&self.members).cloned().collect();
        self.context.directory.set_bases(bases.clone());
        let most = if std::mem::take(&mut self.seeks_source) { bases.len() } else { limits::FETCH_HEADS };
        let bases = self.turns.take(&bases, most);
        let heads = join_all(bases.iter().map(|base| self.head(base))).await;
        // Two addresses may lead to the same container.
        let containers: BTreeMap<Arc<str>, Container<'_>> = heads.into_iter().flatten().collect();
        let fetches = containers.iter().map(|(source, container)| self.fetch(source, container));
        let fetched = join_all(fetches).await;
        let newest =
            containers.into_iter().map(|(source, container)| (source.to_string(), container.head.last));
        // Runs that have ended stay in it until then.
        if self.newest.len() > 2 * limits::FETCH_SOURCES {
            self.newest.clear();
        }
        self.newest.extend(newest);
        fetched.into_iter().collect()
    }

    /// Asks the given addresses and the known members for all members, so that no single node has to stay.
    async fn find_members(&mut self) {
        let bases =
            self.sources.iter().chain(self.members.iter().filter(|member| !self.sources.contains(member)));
        let mut members = None;
        for asked in bases {
            let Some((_, body)) = self.context.client.get(&format!("{asked}/api/v1/status")).await else {
                continue;
            };
            let Ok(status) = serde_json::from_slice::<Status>(&body) else { continue };
            let urls = status.nodes.iter().filter_map(|node| base(&node.url));
            let urls: Vec<String> = urls.take(limits::FETCH_SOURCES).collect();
            // A node that is cut off, or has not joined yet, may not know all.
            if status.quorum || (members.is_none() && self.members.is_empty()) {
                members = Some(urls);
            }
            if status.quorum {
                break;
            }
        }
        if let Some(members) = members {
            self.members = members;
        }
    }

    /// Returns the container at this address, by the name of its source.
    async fn head<'a>(&self, base: &'a str) -> Option<(Arc<str>, Container<'a>)> {
        let Some(page) = self.context.client.page(base, &format!("limit=1&after={}", i64::MAX)).await else {
            self.context.directory.add_silent(base);
            return None;
        };
        let source = Arc::from(page.head.source.as_deref().filter(|source| source.contains('/'))?);
        self.context.directory.add_found(&source, page.head.number, base);
        Some((source, Container { base, head: page.head }))
    }

    /// Fetches what is missing of a container: of this run, and of earlier ones that are still on its disk.
    async fn fetch(&self, current: &Arc<str>, container: &Container<'_>) -> Result<(), StoreError> {
        let Some((name, _)) = current.split_once('/') else { return Ok(()) };
        let prefix = format!("{name}/");
        let mut known: HashMap<String, u64> =
            self.context.tables.sources(&prefix).await?.into_iter().collect();
        if let Some(arrived) = self.context.directory.arrived(current) {
            let upto = known.entry(current.to_string()).or_default();
            *upto = arrived.max(*upto);
        }
        let earlier = container.head.earlier.as_deref();
        let mut wanted = Vec::new();
        for run in earlier.unwrap_or_default() {
            let source: Arc<str> = Arc::from(format!("{prefix}{}", run.incarnation));
            self.context
                .directory
                .set_missing(&source, run.last.saturating_sub(known.get(&*source).copied().unwrap_or(0)));
            wanted.extend(after_newest(source, run.first, run.last, &known));
        }
        // What is new since the last time may be on its way.
        let overdue = self.newest.get(&**current).map_or(0, |last| container.head.last.min(*last));
        let upto = known.get(&**current).copied().unwrap_or(0);
        self.context.directory.set_missing(current, overdue.saturating_sub(upto));
        let last = if self.nodes.is_some() { container.head.last } else { overdue };
        wanted.extend(after_newest(Arc::clone(current), 1, last, &known));
        for gap in self.context.tables.open_gaps(&prefix).await? {
            // Until the container has read its disk, nobody knows which earlier runs it has.
            if earlier.is_some() || *gap.source == **current {
                wanted.push(Wanted { source: gap.source, first: gap.first, last: gap.last, is_new: false });
            }
        }
        let mut left = limits::FETCH_LINES_A_ROUND;
        for range in wanted {
            self.fetch_range(container, &range, &mut left).await;
        }
        if let Some(runs) = earlier {
            self.give_up_ended(current, runs, &known).await;
        }
        Ok(())
    }

    /// Marks the last lines of earlier runs as lost if the container has nothing of those runs.
    async fn give_up_ended(&self, current: &str, runs: &[EarlierRun], known: &HashMap<String, u64>) {
        let Some((name, _)) = current.split_once('/') else { return };
        for (source, missing) in self.context.directory.missing() {
            let run = source.strip_prefix(name).and_then(|rest| rest.strip_prefix('/'));
            let is_kept = |run: &str| source == current || runs.iter().any(|kept| kept.incarnation == run);
            if run.is_none_or(is_kept) {
                continue;
            }
            let upto = known.get(&source).copied().unwrap_or(0);
            let source: Arc<str> = Arc::from(source);
            let lost = LostRange {
                source: Arc::clone(&source),
                first: upto + 1,
                last: upto + missing,
                time_ms: now_ms(),
            };
            let input = StoreInput { key: Arc::clone(&source), lost: vec![lost], ..StoreInput::default() };
            if self.context.send(input).await {
                self.context.directory.set_missing(&source, 0);
            }
        }
    }

    /// Fetches a range, at most as many lines as are `left` for this round.
    async fn fetch_range(&self, container: &Container<'_>, wanted: &Wanted, left: &mut usize) {
        let Wanted { source, first, last, is_new } = wanted;
        let Some((_, incarnation)) = source.split_once('/') else { return };
        let limit = limits::FETCH_LINES;
        let mut after = first.saturating_sub(1);
        while after < *last && *left > 0 {
            let query = format!("incarnation={incarnation}&after={after}&limit={limit}");
            let page = self.context.client.page(container.base, &query).await;
            let Some(Page { source: answered, mut lines, .. }) = page else { return };
            let is_full = lines.len() >= limit;
            *left = left.saturating_sub(lines.len());
            lines.retain(|line| answered == *source && line.seq > after);
            let upto = lines.last().map_or(after, |line| line.seq);
            // A page that is not full has all that is left.
            let through = if is_full && upto > after { upto } else { upto.max(*last) };
            let time_ms = lines.last().map_or_else(now_ms, |line| line.time_ms);
            let lost =
                LostRange { source: Arc::clone(source), first: after + 1, last: through.min(*last), time_ms };
            let begin = is_new.then_some(first.saturating_sub(1));
            let (key, number, lost) = (Arc::clone(source), container.head.number, vec![lost]);
            let input = StoreInput { key, number, begin, lines, lost, ..StoreInput::default() };
            if !self.context.send(input).await {
                return;
            }
            after = through;
        }
    }
}

/// Returns the numbers after the newest known one, or all of a new source.
fn after_newest(source: Arc<str>, first: u64, last: u64, known: &HashMap<String, u64>) -> Option<Wanted> {
    let upto = known.get(&*source);
    let first = upto.map_or(first.max(1), |upto| upto + 1);
    (first <= last).then_some(Wanted { source, first, last, is_new: upto.is_none() })
}

#[cfg(test)]
mod tests;
