//! Log records. `GET /logs` is answered by the log store. `GET /jobs/{id}/logs` shows the records of one job, newest first: from
//! the log store, the ledger's facts and this node's own log.
//!
//! Facts have the `source` `cluster`. Old ones come from history. The newest ones are kept here too, apart from the ledger, so
//! that `/logging` needs no leader, no quorum and no event loop: a stopped node shows what it knew last.

pub(super) mod store;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use api_types::{JOB_LOG_LINES, LogGap, LogLine, Logs};
use axum::http::HeaderMap;
use http_service::{Problem, ProblemKind};
use logdb::record::{now_ms, time_text};
use logdb::{
    CLUSTER, ClusterFactPage, ClusterFacts, FactWording, MergedSearch, Peer, PeerSource, Record, SkippedLines,
};
use node::NodeView;
use node::log_lines::FactLines;
use node_services::problem;
use parking_lot::Mutex;
use protocol::limits::FACTS_KEPT;
use protocol::{Fact, JobId, LeaderTerm};

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;
use store::Store;

/// `GET /logs`: the answer of the log store.
pub(super) async fn of_all(context: ApiContext, call: Call) -> Reply {
    match Store::find(&context).await? {
        Store::Remote(store) => Ok(store.logs(call.head.uri.query()).await),
        Store::Embedded(store) => Ok(response::json(&store.search(parameters(&call)).await?)),
    }
}

/// `GET /logs/recent`: the same search in the memory of all nodes.
pub(super) async fn recent(context: ApiContext, call: Call) -> Reply {
    let search = MergedSearch::read(parameters(&call));
    let search = search.map_err(|error| Problem::new(ProblemKind::Malformed, error))?;
    // The semaphore is never closed.
    let _permit = context.state.merged_searches.acquire().await;
    let mut others = store::addresses(&context, &context.view().await?);
    others.retain(|node| node.name != context.node.settings.name);
    let facts = ClusterLog::new(context.clone()).source();
    let found = search.run(&context.node.log, &facts, &context.state.client, &others).await;
    let oldest_ms = found.records.last().map_or_else(now_ms, |record| record.time_ms);
    let gap = |skipped: SkippedLines| LogGap {
        source: skipped.source.to_string(),
        missing: skipped.lines,
        time: time_text(oldest_ms),
    };
    Ok(response::json(&Logs {
        items: found.records.iter().map(line).collect(),
        lost: found.skipped.into_iter().map(gap).collect(),
        unanswered: found.unanswered,
        cursor: Some(found.cursor),
        ..Logs::default()
    }))
}

fn parameters(call: &Call) -> Vec<(String, String)> {
    form_urlencoded::parse(call.head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect()
}

pub(super) async fn of_job(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    let limit = call.number("limit")?;
    let limit = limit.unwrap_or(JOB_LOG_LINES) as usize;
    let view = context.view().await?;
    // Some records may not have reached the log store yet, so this node's own records are always included.
    let stored = match Store::find(&context).await {
        Ok(Store::Remote(store)) => store.of_job(id, limit).await.unwrap_or_default(),
        Ok(Store::Embedded(store)) => store.of_job(id, limit).await.unwrap_or_default(),
        Err(_) => Vec::new(),
    };
    let history = context.node.handle.history.now();
    let job = match context.job(&view, id).await {
        // The job may be in a part of history that this node still lacks. Some of its records may be here nevertheless.
        Err(_) if history.as_ref().is_some_and(|history| !history.is_complete()) => None,
        found => found?,
    };
    let older = match history {
        Some(history) => history.facts_of(id, job.as_deref(), JOB_LOG_LINES as usize).await,
        None => Ok(Vec::new()),
    };
    let older = older.map_err(|error| problem::history(&error))?;
    let members = context.node.handle.members.with(view.ledger.members());
    let mut lines = FactLines::new(members, view.ledger.leaders(), FactWording::AmongLines);
    let facts = view.ledger.facts_after(0).map(|fact| &**fact).chain(&older);
    let source = Arc::from(CLUSTER);
    let facts = facts.filter(|fact| fact.kind.job() == Some(id)).map(|fact| lines.line(fact).record(&source));
    let own = context.node.log.of_job(id);
    // A store that cannot fetch facts keeps the lines that repeat them, without their mark.
    let facts: Vec<Arc<Record>> = facts.map(Arc::new).collect();
    let repeats = |record: &Record| {
        let is_same = |fact: &Arc<Record>| fact.node == record.node && fact.message == record.message;
        // A leader that is gateway or worker too takes other steps with the same words.
        let is_other_step = matches!(&*record.event, "forwarded" | "relayed" | "started");
        record.is_redundant || (!is_other_step && facts.iter().any(is_same))
    };
    let others = own.into_iter().chain(stored.into_iter().map(Arc::new));
    let others =
        others.filter(|record| record.job == Some(id) && (record.source == source || !repeats(record)));
    let mut seen = BTreeSet::new();
    let items = facts.iter().cloned().chain(others);
    let items = items.filter(|record| seen.insert((Arc::clone(&record.source), record.seq)));
    let items = logdb::in_order(items.collect(), |record: &Arc<Record>| record);
    if items.is_empty() && job.is_none() {
        context.job(&view, id).await?;
        return Err(problem::unknown_job(&view.ledger, id));
    }
    let items = items.iter().rev().take(limit).map(|record| line(record)).collect();
    Ok(response::json(&Logs { items, ..Logs::default() }))
}

fn line(record: &Record) -> LogLine {
    LogLine {
        n: None,
        container: None,
        source: record.source.to_string(),
        seq: record.seq,
        time: time_text(record.time_ms),
        level: record.level.word().into(),
        event: record.event.to_string(),
        job: record.job.map(|job| job.to_string()),
        node: record.node.to_string(),
        message: record.message.clone(),
        redundant: record.is_redundant,
    }
}

/// Notes the port of the client-web that has sent a request about this job, if one has.
pub(super) fn note_client(context: &ApiContext, headers: &HeaderMap, job: JobId) {
    let port =
        headers.get(http_service::CLIENT_PORT_HEADER).and_then(|port| port.to_str().ok()?.parse().ok());
    if let Some(port) = port {
        context.node.handle.client_ports.add(job, port);
    }
}

/// The members and the log store, for the page of this node's log. That needs no event loop either.
pub(super) fn peers(context: ApiContext) -> PeerSource {
    Arc::new(move || {
        let mut peers = Vec::new();
        for member in context.node.handle.members.present() {
            let url = context.state.client.url_of(&member.http);
            peers.push(Peer { name: Some(member.name), number: Some(member.number), url });
        }
        peers.extend(context.state.log_store.as_ref().map(logdb::LogStoreClient::peer));
        peers
    })
}

/// The newest facts so far, and access to the ledger and history for the others.
#[derive(Clone)]
pub(super) struct ClusterLog {
    context: ApiContext,
    recent: Arc<Mutex<RecentFacts>>,
}

/// The newest facts, and the leaders known at that time.
#[derive(Default)]
struct RecentFacts {
    facts: VecDeque<Arc<Fact>>,
    leaders: Vec<LeaderTerm>,
    /// The cluster whose ledger numbers the records. A manual recovery makes another one, which may use numbers again.
    ledger: Option<String>,
}

impl ClusterLog {
    pub(super) fn new(context: ApiContext) -> Self {
        Self { context, recent: Arc::default() }
    }

    /// Returns the function that gives the log's router its records.
    pub(super) fn source(&self) -> ClusterFacts {
        let log = self.clone();
        Arc::new(move |after, limit, wording| {
            let log = log.clone();
            Box::pin(async move {
                log.refresh().await;
                log.page(after, limit, wording).await
            })
        })
    }

    async fn refresh(&self) {
        if self.context.is_stopped() {
            return;
        }
        if let Ok(view) = self.context.view().await {
            self.update(&view);
        }
    }

    fn update(&self, view: &NodeView) {
        let mut recent = self.recent.lock();
        let known = recent.facts.back().map_or(0, |fact| fact.number);
        recent.facts.extend(view.ledger.facts_after(known).cloned());
        let surplus = recent.facts.len().saturating_sub(FACTS_KEPT);
        recent.facts.drain(..surplus);
        recent.leaders = view.ledger.leaders().to_vec();
        recent.ledger = Some(view.cluster.to_string());
        drop(self.context.node.handle.members.with(view.ledger.members()));
    }

    async fn page(&self, after: Option<u64>, limit: usize, wording: FactWording) -> ClusterFactPage {
        let (first, last, ledger, mut lines, kept) = {
            let RecentFacts { facts, leaders, ledger } = &*self.recent.lock();
            let number = |fact: Option<&Arc<Fact>>| fact.map_or(0, |fact| fact.number);
            let begin = match after {
                Some(after) => facts.partition_point(|fact| fact.number <= after),
                None => facts.len().saturating_sub(limit),
            };
            let kept: Vec<Arc<Fact>> = facts.range(begin..).take(limit).cloned().collect();
            let lines = FactLines::new(self.context.node.handle.members.all(), leaders, wording);
            (number(facts.front()), number(facts.back()), ledger.clone(), lines, kept)
        };
        let mut page = ClusterFactPage { first, last, lines: Vec::new(), ledger };
        let history = self.context.node.handle.history.now();
        if let Some(history) = &history {
            // If history cannot be read, the records kept here are still shown.
            let oldest = history.first_fact().await.ok().flatten();
            page.first = oldest.map_or(first, |oldest| oldest.min(first));
        }
        if let (Some(history), Some(after)) = (&history, after)
            && after.saturating_add(1) < first
        {
            let Ok(older) = history.facts_after(after, limit).await else { return page };
            let upto = older.start + older.facts.len() as u64;
            let older = older.facts.iter().filter(|fact| fact.number < first);
            page.lines.extend(older.take(limit).map(|fact| lines.line(fact)));
            // Facts between history and the kept records are missing for now: the page ends here, so no reader skips them.
            if upto < first {
                return page;
            }
        }
        let left = limit - page.lines.len();
        page.lines.extend(kept.iter().take(left).map(|fact| lines.line(fact)));
        page
    }
}
