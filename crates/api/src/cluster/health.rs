//! The root paths `/readyz` and `/metrics` of a node.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use http_service::MetricsText;
use node::{DropReason, NodeView};

use super::{contacts, intake, nodes, resources, skipped};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;

/// Beginning of the answer of a node that cannot write to its disk. Other nodes read it.
pub(crate) const DISK_NOT_READY: &str = "not ready: disk: ";
/// Header of `/readyz` with the id of the node that answers, or `-` if it has none. Programs before 0.3.0 do not send it.
pub(crate) const NODE_ID: &str = "x-understudy-node-id";

/// Answers 200 if this node's disk works, it knows a leader with a majority, it is not about to exit, and the cluster accepts
/// jobs; otherwise 503. With `?verbose`, lists each check.
pub(crate) async fn readyz(context: ApiContext, call: Call) -> Reply {
    let verbose = call.flag("verbose")?;
    let view = context.view().await.ok();
    let disk_error = context.node.handle.disk.description();
    let checks = [
        ("disk", disk_error.is_none()),
        ("cluster", view.is_some()),
        ("leader", view.as_ref().is_some_and(NodeView::has_quorum)),
        ("staying", view.as_ref().is_some_and(|view| !view.leaving)),
        ("open", view.as_ref().is_some_and(NodeView::is_open)),
    ];
    let is_ready = checks.iter().all(|(_, good)| *good);
    let mut text = String::new();
    if verbose {
        for (name, good) in checks {
            let why = disk_error.as_deref().filter(|_| name == "disk").map(|why| format!(": {why}"));
            let _ = writeln!(text, "[{}] {name}{}", if good { '+' } else { '-' }, why.unwrap_or_default());
        }
        let own = view.as_ref().and_then(|view| view.roster.iter().find(|entry| entry.id == view.node));
        if let Some(lacks) = own.and_then(|entry| entry.offer.missing_resource()) {
            // Does not make the node unready: other nodes run the jobs that it accepts.
            let _ = writeln!(text, "[-] programs: this node lacks {lacks} and takes no jobs");
        }
        // Does not make the node unready: jobs do not wait for history.
        if let Some(why) = context.node.handle.history.now().and_then(|history| history.last_error()) {
            let _ = writeln!(text, "[-] archive: {why}");
        }
    }
    match disk_error {
        _ if is_ready => text.push_str("ok\n"),
        Some(why) if !verbose => text.push_str(&format!("{DISK_NOT_READY}{why}\n")),
        _ => text.push_str("not ready\n"),
    }
    let status = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let id = view.map_or_else(|| "-".to_string(), |view| view.node.to_string());
    Ok((status, [(NODE_ID, id)], text).into_response())
}

/// Metrics in the Prometheus text format.
pub(crate) async fn metrics(context: ApiContext) -> Reply {
    let view = context.view().await?;
    let jobs: Vec<(String, u64)> =
        nodes::counts(&view).into_iter().map(|(state, n)| (format!("{{state=\"{state}\"}}"), n)).collect();
    if view.summary.is_some() && !view.has_quorum() {
        contacts::refresh(&context, &view).await;
    }
    let alive = contacts::alive(&context, &view) as u64;
    let handle = &context.node.handle;
    let (stats, invalid, lost_events) = (&handle.broker, handle.lab.unreadable(), handle.pubsub.dropped());
    let dropped = DropReason::ALL.map(|why| (format!("{{reason=\"{}\"}}", why.word()), stats.dropped(why)));
    let (leads, knows_leader) = (view.leader == Some(view.node), view.has_quorum());
    let history = context.node.handle.history.now();
    let (backlog_bytes, progress) = match &history {
        Some(history) => (history.backlog_bytes(), history.progress().borrow().clone()),
        None => Default::default(),
    };
    let summary = view.summary.as_ref().map(|summary| &summary.cluster);
    let cache = &context.cache;
    let lookups = [("hit", &cache.hits), ("miss", &cache.misses)]
        .map(|(result, count)| (format!("{{result=\"{result}\"}}"), count.load(Ordering::Relaxed)));
    let missing = progress.missing.iter().map(|range| range.last + 1 - range.first).sum();
    Ok(with_files(&context, with_work(&context, &view, intake_metrics(&context, &view)))
        .await
        .gauge("archive_backlog_bytes", "Finished jobs not yet written to the history.", backlog_bytes)
        .gauge("archive_applied_index", "Log entry up to which the history is written.", progress.applied)
        .gauge("archive_durable_index", "Log entry up to which the history survives a power failure.", progress.durable)
        .gauge(
            "archive_missing",
            "Finished jobs and events that this node's history lacks; usually 0.",
            missing,
        )
        .gauges("jobs", "Jobs by `state`.", &jobs)
        .gauge(
            "webhook_calls",
            "Pending webhook calls.",
            summary.map_or(view.ledger.owed_calls_len() as u64, |summary| summary.webhook_calls),
        )
        .gauge("term", "Raft term; each election begins a new one.", view.term)
        .gauge(
            "commit_index",
            "Newest log entry known to be committed.",
            view.commit.max(summary.map_or(0, |summary| summary.index)),
        )
        .gauge("applied_index", "Newest log entry applied.", view.applied)
        .gauge(
            "is_replica",
            "1 if this node answers from its own copy of the jobs, 0 on a worker.",
            u64::from(!handle.routing.forwards()),
        )
        .gauge("is_leader", "1 on the leader.", u64::from(leads))
        .gauge("has_leader", "1 if in contact with a leader that has a quorum.", u64::from(knows_leader))
        .gauge("voters", "Nodes that vote.", view.voters.len() as u64)
        .gauge(
            "nodes_alive",
            "Nodes that answer the leader; without one, this node over HTTP.",
            alive,
        )
        .gauge("lab_unreadable", "Equals `understudy_zeromq_invalid_total`.", invalid)
        .counter("zeromq_invalid_total", "Malformed messages at the ZeroMQ ports.", invalid)
        .counter("events_dropped_total", "Events dropped because too many waited.", lost_events)
        .counters("broker_dropped_total", "Dropped messages between nodes, by `reason`: `ended`, `repeated`, `forged`, `unreadable`, `unsent`.", &dropped)
        .counters(
            "cache_lookups_total",
            "Received jobs with `cache`, by `result`: `hit`, `miss`.",
            &lookups,
        )
        .gauge("news_dropped", "Equals `understudy_events_dropped_total`.", lost_events)
        .into_response())
}

/// Free space, and what keeps jobs from being accepted or run.
fn intake_metrics(context: &ApiContext, view: &NodeView) -> MetricsText {
    let labelled = |(reason, holds): (&str, bool)| (format!("{{reason=\"{reason}\"}}"), u64::from(holds));
    let members = view
        .summary
        .as_ref()
        .map_or(view.ledger.members().count() as u64, |summary| summary.cluster.members.into());
    let is_low = context.node.settings.disk.thresholds().is_nearly_full(&view.load);
    MetricsText::default()
        .gauge("disk_free_bytes", "Free space on the data folder's file system.", view.load.disk_free_bytes)
        .gauge("disk_total_bytes", "Size of the data folder's file system.", view.load.disk_total_bytes)
        .gauge(
            "disk_nearly_full",
            "1 if less than `disk.low` and `disk.low_percent` is free.",
            u64::from(is_low),
        )
        .gauges(
            "refuses_jobs",
            "1 if the cluster refuses new jobs, by `reason`: `no-leader`, `starting`, `disks` or \
             `memory` of the voters, `history` (leader only).",
            &intake::of_cluster(context, view).map(labelled),
        )
        .gauges(
            "takes_no_jobs",
            "1 if this node gets no jobs, by `reason`: `disk` (full or hanging), `programs` (lacks \
             something else), `drained`, `leaving`.",
            &intake::of_node(context, view).map(labelled),
        )
        .gauge(
            "schedules_stuck",
            "Schedules that skip their times because of a job that has been open for 6 hours; 0 on a worker.",
            skipped::count(&view.ledger) as u64,
        )
        .gauge("nodes", "Members, silent ones included.", members)
}

/// Adds the numbers of the file store.
async fn with_files(context: &ApiContext, metrics: MetricsText) -> MetricsText {
    let files = match context.node.handle.files.now() {
        Some(store) => store.usage().await,
        None => Default::default(),
    };
    metrics
        .gauge("files_stored", "Stored files on this node.", files.files)
        .gauge("files_used_bytes", "Disk space of the stored files.", files.used_bytes)
        .gauge("files_left_bytes", "Disk space left for uploads.", files.left_bytes)
        .gauge(
            "files_short_of_copies",
            "Files of this node with too few copies at the last comparison.",
            files.short_files,
        )
        .counter("files_uploaded_bytes_total", "Bytes uploaded by clients.", files.uploaded_bytes)
        .counter("files_fetched_bytes_total", "Bytes fetched from other nodes.", files.fetched_bytes)
}

/// Adds attempts, slots, elections, requests and writes.
fn with_work(context: &ApiContext, view: &NodeView, metrics: MetricsText) -> MetricsText {
    let work = &context.node.handle.metrics;
    let attempts = work.attempts().map(|(state, count)| (format!("{{state=\"{}\"}}", state.name()), count));
    let own = view.roster.iter().find(|entry| entry.id == view.node);
    let metrics = resources::add_metrics(view, metrics);
    context
        .state
        .access_rules
        .requests()
        .add_to(context.node.settings.security.add_metrics(metrics))
        .counters(
            "attempts_total",
            "Attempts ended here, by `state`: `succeeded`, `failed`, `cancelled`, `lost`. Those lost \
             with their node are not counted.",
            &attempts,
        )
        .histogram(
            "attempt_duration_seconds",
            "How long the attempts on this node ran.",
            &work.attempt_durations,
        )
        .histogram(
            "job_wait_seconds",
            "From submission or start time to the first attempt, also while blocked or held; on the \
             leader that assigned it.",
            &work.job_waits,
        )
        .counter(
            "leader_changes_total",
            "Times this node became the leader.",
            work.promotions.load(Ordering::Relaxed),
        )
        .gauge("slots", "Jobs that this node can run at once.", context.node.settings.slots.into())
        .gauge("slots_used", "Attempts on this node.", own.map_or(0, |own| own.running.into()))
        .histogram("log_sync_duration_seconds", "One sync of the Raft log.", &storage::LOG_SYNCS)
}
