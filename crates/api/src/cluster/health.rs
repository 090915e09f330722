//! The root paths `/readyz` and `/metrics` of a node.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use http_service::MetricsText;
use node::{DropReason, NodeView};

use super::{contacts, intake, nodes};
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
        .gauge("archive_backlog_bytes", "Bytes of history that wait to be written.", backlog_bytes)
        .gauge("archive_applied_index", "Everything up to this entry is in the archive.", progress.applied)
        .gauge("archive_durable_index", "It is there after a power cut too.", progress.durable)
        .gauge(
            "archive_missing",
            "Ended jobs and facts that are missing in the archive of this node.",
            missing,
        )
        .gauges("jobs", "Jobs by state.", &jobs)
        .gauge(
            "webhook_calls",
            "Webhook calls that wait.",
            summary.map_or(view.ledger.owed_calls_len() as u64, |summary| summary.webhook_calls),
        )
        .gauge("term", "Current term.", view.term)
        .gauge(
            "commit_index",
            "Newest committed index known here.",
            view.commit.max(summary.map_or(0, |summary| summary.index)),
        )
        .gauge("applied_index", "Newest applied index here.", view.applied)
        .gauge(
            "is_replica",
            "Whether this node answers from a ledger of its own.",
            u64::from(!handle.routing.forwards()),
        )
        .gauge("is_leader", "Whether this node leads.", u64::from(leads))
        .gauge("has_leader", "Whether this node knows a leader that has a majority.", u64::from(knows_leader))
        .gauge("voters", "Voters of the present configuration.", view.voters.len() as u64)
        .gauge(
            "nodes_alive",
            "Nodes that respond to the leader, or to this node if there is no leader.",
            alive,
        )
        .gauge("lab_unreadable", "Invalid messages at the ZeroMQ ports, which were dropped.", invalid)
        .counter("zeromq_invalid_total", "Invalid messages at the ZeroMQ ports.", invalid)
        .counter("events_dropped_total", "Events that found their queue full.", lost_events)
        .counters("broker_dropped_total", "Dropped messages of the broker link.", &dropped)
        .counters(
            "cache_lookups_total",
            "Jobs with `cache` received here, by whether there was an earlier result.",
            &lookups,
        )
        .gauge("news_dropped", "Events that were dropped because their queue was full.", lost_events)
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
        .gauge("disk_free_bytes", "Free space for the data folder.", view.load.disk_free_bytes)
        .gauge("disk_total_bytes", "Size of the file system of the data folder.", view.load.disk_total_bytes)
        .gauge(
            "disk_nearly_full",
            "Whether less than disk.low and disk.low_percent is free.",
            u64::from(is_low),
        )
        .gauges(
            "refuses_jobs",
            "Whether the cluster refuses new jobs, by reason.",
            &intake::of_cluster(context, view).map(labelled),
        )
        .gauges(
            "takes_no_jobs",
            "Whether this node is given no jobs to run, by reason.",
            &intake::of_node(context, view).map(labelled),
        )
        .gauge("nodes", "Members of the cluster, silent ones included.", members)
}

/// Adds the numbers of the file store.
async fn with_files(context: &ApiContext, metrics: MetricsText) -> MetricsText {
    let files = match context.node.handle.files.now() {
        Some(store) => store.usage().await,
        None => Default::default(),
    };
    metrics
        .gauge("files_stored", "Files in the file store of this node.", files.files)
        .gauge("files_used_bytes", "Room that they take.", files.used_bytes)
        .gauge("files_left_bytes", "Room for uploads on this node.", files.left_bytes)
        .gauge("files_short_of_copies", "Files of which this node found too few copies.", files.short_files)
        .counter(
            "files_uploaded_bytes_total",
            "Bytes of files that clients have sent to this node.",
            files.uploaded_bytes,
        )
        .counter(
            "files_fetched_bytes_total",
            "Bytes of files that this node has copied from nodes.",
            files.fetched_bytes,
        )
}

/// Adds attempts, slots, elections, requests and writes.
fn with_work(context: &ApiContext, view: &NodeView, metrics: MetricsText) -> MetricsText {
    let work = &context.node.handle.metrics;
    let attempts = work.attempts().map(|(state, count)| (format!("{{state=\"{}\"}}", state.name()), count));
    let own = view.roster.iter().find(|entry| entry.id == view.node);
    context
        .access_rules
        .requests()
        .add_to(context.node.settings.security.add_metrics(metrics))
        .counters("attempts_total", "Attempts that have ended on this node, by state.", &attempts)
        .histogram("attempt_duration_seconds", "How long they ran.", &work.attempt_durations)
        .histogram(
            "job_wait_seconds",
            "Time until the first attempt of jobs that this node has assigned as the leader.",
            &work.job_waits,
        )
        .counter(
            "leader_changes_total",
            "How often this node has become the leader.",
            work.promotions.load(Ordering::Relaxed),
        )
        .gauge("slots", "Jobs that this node can run at once.", context.node.settings.slots.into())
        .gauge(
            "slots_used",
            "Attempts on this node, as the leader has last counted them.",
            own.map_or(0, |own| own.running.into()),
        )
        .histogram(
            "log_sync_duration_seconds",
            "Time for one sync of the consensus log.",
            &storage::LOG_SYNCS,
        )
}
