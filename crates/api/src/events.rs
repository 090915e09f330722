//! `GET /events`: sends changes as they happen. Job events carry the ledger's revision, which is equal on every node, so a client
//! that loses one node can continue at another. Nodes and leader are sent as a snapshot first; their events have no id.
//! Pages follow beats instead: the state of the node in a line, after changes, and every second so that silence is noticed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash, Hasher};

use api_types::Node;
use axum::response::IntoResponse;
use axum::response::sse::{Event as SseEvent, KeepAlive, Sse};
use http_service::{Problem, ProblemKind};
use node::json::{self, JobDetail};
use node::{NodeEvent, NodeView};
use protocol::{AttemptRef, JobId, NodeLoad, Revision};
use serde::Serialize;
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;

use super::limits::{
    BEAT_EVERY, BEAT_PAUSE, CATCH_UP_PATIENCE, EVENT_BACKLOG, EVENT_KEEP_ALIVE, EVENT_STREAMS,
};
use crate::cluster::{contacts, nodes};
use crate::context::ApiContext;
use crate::http::call::{Call, job_id};
use crate::http::response::Reply;

/// The events that a client wants.
#[derive(Default)]
struct EventFilter {
    jobs: bool,
    nodes: bool,
    leader: bool,
    beat: bool,
    progress: bool,
    job: Option<JobId>,
    since: Option<Revision>,
    /// The worker that has forwarded the request.
    asked_node: Option<String>,
}

impl EventFilter {
    fn read(call: &Call) -> Result<Self, Problem> {
        let mut filter = Self { asked_node: call.asked_node().map(str::to_owned), ..Self::default() };
        for kind in call.get("kinds").unwrap_or("job,node,leader").split(',') {
            match kind.trim() {
                "job" => filter.jobs = true,
                "node" => filter.nodes = true,
                "leader" => filter.leader = true,
                "beat" => filter.beat = true,
                "progress" => filter.progress = true,
                "log" => {
                    let detail = "log is not supported by this version yet; see /logging?follow=1";
                    return Err(Problem::invalid("kinds", detail));
                }
                _ => {
                    let detail = "must be of job, node, leader, progress, beat";
                    return Err(Problem::invalid("kinds", detail));
                }
            }
        }
        filter.job = call.get("job").map(job_id).transpose()?;
        let last = call.headers().get("last-event-id").and_then(|id| id.to_str().ok());
        // A browser that reconnects sends the id of its last event. The `since` in the address is older then.
        let since = last.filter(|id| !id.is_empty()).or(call.get("since"));
        filter.since = since
            .map(|text| {
                text.parse().map_err(|error: protocol::ids::InvalidRevision| {
                    Problem::invalid("since", error.to_string())
                })
            })
            .transpose()?;
        Ok(filter)
    }

    /// Whether the client learns of changes from beats alone, and so needs nothing repeated.
    fn is_beat_only(&self) -> bool {
        !(self.jobs || self.nodes || self.leader || self.progress)
    }
}

pub(super) async fn events(context: ApiContext, call: Call) -> Reply {
    let filter = EventFilter::read(&call)?;
    let Ok(permit) = context.state.streams.clone().try_acquire_owned() else {
        return Err(Problem::new(
            ProblemKind::Full,
            format!("{EVENT_STREAMS} event streams are open already"),
        ));
    };
    // Subscribes before reading the state, so that no event is missed in between.
    let events = context.events();
    let view = caught_up(&context, filter.since).await?;
    let (sender, receiver) = mpsc::channel(EVENT_BACKLOG);
    let stream = EventStream {
        context,
        filter,
        sender,
        sent_nodes: BTreeMap::new(),
        sent_progress: BTreeMap::new(),
        upto: view.ledger.rev(),
        _permit: permit,
    };
    tokio::spawn(stream.serve(view, events));
    let keep_alive = KeepAlive::new().interval(EVENT_KEEP_ALIVE).text("still here");
    let mut response = Sse::new(ReceiverStream::new(receiver)).keep_alive(keep_alive).into_response();
    let no_buffer = axum::http::HeaderValue::from_static("no");
    response.headers_mut().insert("x-accel-buffering", no_buffer);
    Ok(response)
}

/// Returns this node's state once it has reached the revision `since`, which the client may have seen at another node. After
/// [`CATCH_UP_PATIENCE`], returns the state as it is.
async fn caught_up(context: &ApiContext, since: Option<Revision>) -> Result<NodeView, Problem> {
    let view = context.view().await?;
    if since.is_none_or(|since| since <= view.ledger.rev()) {
        return Ok(view);
    }
    // A stream catches up by itself, so it does not wait for a transfer.
    match tokio::time::timeout(CATCH_UP_PATIENCE, context.confirmed_view(CATCH_UP_PATIENCE)).await {
        Ok(Some(view)) => Ok(view),
        _ => context.view().await,
    }
}

/// The event stream of one client.
struct EventStream {
    context: ApiContext,
    filter: EventFilter,
    sender: mpsc::Sender<Result<SseEvent, Infallible>>,
    /// Nodes as last sent, by name.
    sent_nodes: BTreeMap<String, Node>,
    /// Progress of running attempts as last sent.
    sent_progress: BTreeMap<AttemptRef, (u16, String)>,
    /// Job events up to this revision were sent, or are older than the stream.
    upto: Revision,
    _permit: OwnedSemaphorePermit,
}

/// The client has disconnected, or the node is stopped.
struct StreamClosed;

impl EventStream {
    async fn serve(mut self, view: NodeView, events: tokio::sync::broadcast::Receiver<NodeEvent>) {
        let context = self.context.clone();
        tokio::select! {
                    () = context.until_stopped() => {}
        // The client connects again, and its stream is forwarded then.
        () = context.node.handle.routing.until(|route| route.forwards) => {}
        _ = self.run(view, events) => {}
                }
    }

    async fn run(
        &mut self,
        view: NodeView,
        mut events: tokio::sync::broadcast::Receiver<NodeEvent>,
    ) -> Result<(), StreamClosed> {
        self.snapshot(&view).await?;
        if let Some(since) = self.filter.since {
            self.replay(&view, since).await?;
        }
        drop(view);
        let (mut next_beat, mut last_beat) = (Instant::now(), Instant::now());
        loop {
            let sender = self.sender.clone();
            let event = tokio::select! {
                () = sender.closed() => return Err(StreamClosed),
                event = events.recv() => event,
                () = sleep_until(next_beat), if self.filter.beat => {
                    self.beat().await?;
                    last_beat = Instant::now();
                    next_beat = last_beat + BEAT_EVERY;
                    continue;
                }
            };
            // Many changes are one beat.
            if !matches!(event, Ok(NodeEvent::Nodes { .. })) {
                next_beat = next_beat.min(last_beat + BEAT_PAUSE);
            }
            match event {
                Err(RecvError::Lagged(_)) | Ok(NodeEvent::Restored) if self.filter.is_beat_only() => {}
                Err(RecvError::Lagged(_)) | Ok(NodeEvent::Restored) => {
                    let view = self.context.view().await.map_err(|_| StreamClosed)?;
                    self.reset(&view).await?;
                    self.snapshot(&view).await?;
                }
                Ok(event) => self.send_event(event).await?,
                Err(RecvError::Closed) => return Err(StreamClosed),
            }
        }
    }

    async fn send_event(&mut self, event: NodeEvent) -> Result<(), StreamClosed> {
        match event {
            NodeEvent::Job { fact, job } => {
                if fact.rev <= self.upto {
                    return Ok(());
                }
                self.upto = fact.rev;
                let is_other = self.filter.job.is_some_and(|wanted| wanted != job.id);
                if !self.filter.jobs || is_other || !self.context.sees(&job.spec) {
                    return Ok(());
                }
                let view = self.context.view().await.map_err(|_| StreamClosed)?;
                self.send("job", Some(fact.rev), &json::job(&job, &view.ledger, JobDetail::Event)).await
            }
            NodeEvent::Leader { term, leader, previous, gap_ms } if self.filter.leader => {
                let view = self.context.view().await.map_err(|_| StreamClosed)?;
                let name = |id| json::node_name(&view.ledger, id);
                let data = json!({"term": term, "leader": name(leader), "previous": previous.map(name), "gap_ms": gap_ms});
                self.send("leader", None, &data).await
            }
            NodeEvent::Quorum { quorum } if self.filter.leader => {
                self.send("quorum", None, &json!({"quorum": quorum})).await
            }
            NodeEvent::Nodes { roster, .. } if self.filter.nodes || self.filter.progress => {
                if self.filter.progress {
                    self.progress(&roster).await?;
                }
                if !self.filter.nodes {
                    return Ok(());
                }
                let view = self.context.view().await.map_err(|_| StreamClosed)?;
                self.nodes(&view).await
            }
            NodeEvent::BatchEnded { .. }
            | NodeEvent::Leader { .. }
            | NodeEvent::Quorum { .. }
            | NodeEvent::Nodes { .. }
            | NodeEvent::Restored => Ok(()),
        }
    }

    /// Sends the current leader and nodes.
    async fn snapshot(&mut self, view: &NodeView) -> Result<(), StreamClosed> {
        if self.filter.leader {
            let leader = view.leader.map(|id| json::node_name(&view.ledger, id));
            let gap_ms = view.leaderless_ms;
            let data = json!({"term": view.term, "leader": leader, "previous": null, "gap_ms": gap_ms});
            self.send("leader", None, &data).await?;
        }
        if self.filter.nodes {
            self.sent_nodes.clear();
            self.nodes(view).await?;
        }
        Ok(())
    }

    /// Sends where this node stands. It has no id and is not repeated: the next one says more.
    async fn beat(&self) -> Result<(), StreamClosed> {
        let view = self.context.view().await.map_err(|_| StreamClosed)?;
        let leader = view.leader.map(|id| json::node_name(&view.ledger, id));
        let (node, rev) = (
            self.filter.asked_node.as_ref().unwrap_or(&self.context.node.settings.name),
            view.ledger.rev().to_string(),
        );
        let quorum = view.has_quorum();
        let (mut nodes, mut voters_alive) = (DefaultHasher::new(), 0);
        for member in view.ledger.members() {
            let state = contacts::state(&self.context, &view, member.id);
            (&member.name, state.alive, state.stopped, view.ledger.is_draining(member.id)).hash(&mut nodes);
            voters_alive += usize::from(state.alive && view.voters.contains(&member.id));
        }
        let nodes = format!("{:x}", nodes.finish());
        let electing = api_types::is_electing(
            crate::cluster::nodes::leaderless_ms(&view),
            (voters_alive, view.voters.len()),
        );
        let beat = json!({
            "node": node, "leader": leader, "term": view.term, "quorum": quorum, "electing": electing, "rev": rev, "nodes": nodes,
        });
        self.send("beat", None, &beat).await
    }

    /// Sends the progress of running attempts that has changed since it was last sent.
    async fn progress(&mut self, roster: &[NodeLoad]) -> Result<(), StreamClosed> {
        let ledger = self.context.view().await.map_err(|_| StreamClosed)?.ledger;
        let all = roster.iter().flat_map(|node| &node.progress);
        let seen: Vec<_> = all.filter(|one| self.context.sees_id(&ledger, one.attempt.job)).collect();
        // A slow client must not keep an old ledger alive.
        drop(ledger);
        let all = || seen.iter();
        self.sent_progress.retain(|attempt, _| all().any(|progress| progress.attempt == *attempt));
        for progress in all().filter(|one| self.filter.job.is_none_or(|wanted| wanted == one.attempt.job)) {
            let now = (progress.permille, progress.text.clone());
            if self.sent_progress.get(&progress.attempt) == Some(&now) {
                continue;
            }
            let (job, attempt) = (progress.attempt.job.to_string(), progress.attempt.attempt);
            let value = json::fraction(progress.permille);
            self.send(
                "progress",
                None,
                &json!({"job": job, "attempt": attempt, "value": value, "text": progress.text}),
            )
            .await?;
            self.sent_progress.insert(progress.attempt, now);
        }
        Ok(())
    }

    /// Sends the nodes that have changed since they were last sent.
    async fn nodes(&mut self, view: &NodeView) -> Result<(), StreamClosed> {
        for node in nodes::all(&self.context, view).await {
            if self.sent_nodes.get(&node.name) != Some(&node) {
                self.send("node", None, &node).await?;
                self.sent_nodes.insert(node.name.clone(), node);
            }
        }
        Ok(())
    }

    /// Sends each job that changed after `since` once: its current state, with the revision of its last change. Sends a reset if
    /// this node does not hold all of these changes, or has not reached `since`.
    async fn replay(&mut self, view: &NodeView, since: Revision) -> Result<(), StreamClosed> {
        let now = view.ledger.rev();
        let kept_from = view.ledger.facts_after(0).next().map(|fact| (fact.number, fact.rev));
        let is_gone = kept_from.is_some_and(|(number, rev)| number > 1 && since < rev);
        if since > now || since.epoch != now.epoch || is_gone {
            return self.reset(view).await;
        }
        if !self.filter.jobs {
            return Ok(());
        }
        for fact in view.ledger.facts_after(0).filter(|fact| fact.rev > since) {
            let Some(id) = fact.kind.job() else { continue };
            // The history cannot be read, or is still being fetched from other nodes.
            let Ok(found) = self.context.job(view, id).await else { return self.reset(view).await };
            // The job may no longer be kept.
            let Some(job) = found else { continue };
            let is_newest = job.rev == fact.rev;
            if is_newest && self.filter.job.is_none_or(|wanted| wanted == job.id) {
                self.send("job", Some(fact.rev), &json::job(&job, &view.ledger, JobDetail::Event)).await?;
            }
        }
        Ok(())
    }

    async fn reset(&mut self, view: &NodeView) -> Result<(), StreamClosed> {
        self.upto = view.ledger.rev();
        let rev = self.upto.to_string();
        self.send("reset", Some(self.upto), &json!({"rev": rev})).await
    }

    async fn send<T: Serialize>(
        &self,
        kind: &str,
        rev: Option<Revision>,
        data: &T,
    ) -> Result<(), StreamClosed> {
        let text = serde_json::to_string(data).map_err(|_| StreamClosed)?;
        let event = SseEvent::default().event(kind).data(text);
        let event = match rev {
            Some(rev) => event.id(rev.to_string()),
            None => event,
        };
        // A client that reads slowly blocks this task. The task then misses events and continues with a reset, so a slow client
        // never costs the node more memory.
        self.sender.send(Ok(event)).await.map_err(|_| StreamClosed)
    }
}
