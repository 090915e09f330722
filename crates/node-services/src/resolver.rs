//! On the leader's node: [resolves](protocol::inputs) jobs whose parents have ended. Nothing is remembered. A new leader does the work
//! again, and the ledger takes only the first result.

mod collect;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use file_store::{CancelFlag, FileStore, ResultFile};
use node::NodeView;
use protocol::limits::ANSWER_BYTES;
use protocol::{FileKind, JobId, Request, Resolution, StoredFile};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::NodeClient;
use crate::admission::cache;
use crate::limits::{
    CONFIRM_PATIENCE, RESOLVE_ERROR_PAUSE, RESOLVE_PAUSE, RESOLVED_ANSWERS, RESOLVED_GROUPS, RESOLVED_JOBS,
};
use collect::Resolved;
use sources::{Listings, Sources};

/// Starts the resolver, which runs as long as the process. Must be called within a tokio runtime.
pub fn start(client: NodeClient) {
    tokio::spawn(watch(client));
}

async fn watch(client: NodeClient) {
    let (mut tasks, mut running) = (JoinSet::new(), HashMap::new());
    let unresolved = &client.node.handle.unresolved;
    loop {
        let is_free = |group| running.values().all(|(other, _)| *other != group);
        tokio::select! {
            (group, wall_ms) = unresolved.take(is_free), if running.len() < RESOLVED_GROUPS => {
                running.insert(tasks.spawn(run(client.clone(), group, wall_ms)).id(), (group, wall_ms));
            }
            Some(ended) = tasks.join_next_with_id() => {
                let (task, pause) = ended.unwrap_or_else(|error| (error.id(), Some(RESOLVE_ERROR_PAUSE)));
                if let Some(((group, wall_ms), pause)) = running.remove(&task).zip(pause) {
                    let unresolved = Arc::clone(unresolved);
                    tokio::spawn(async move {
                        tokio::time::sleep(pause).await;
                        unresolved.add(group, wall_ms);
                    });
                }
            }
        }
    }
}

/// Returns the pause after which the group needs another try.
async fn run(client: NodeClient, group: JobId, wall_ms: u64) -> Option<Duration> {
    let result = tokio::select! {
        () = client.until_stopped() => return None,
        result = resolve_group(&client, group, wall_ms) => result,
    };
    result.map(|is_done| (!is_done).then_some(RESOLVE_PAUSE)).unwrap_or_else(|error| {
        tracing::warn!(name: "inputs", "Cannot collect the inputs of {group} yet: {error}");
        Some(RESOLVE_ERROR_PAUSE)
    })
}

/// Returns false if the cluster does not take the results at the moment, or a job must wait.
async fn resolve_group(client: &NodeClient, group: JobId, wall_ms: u64) -> io::Result<bool> {
    let (mut listings, mut last) = (Listings::default(), None);
    loop {
        if client.view().await.is_ok_and(|view| view.leader != Some(view.node)) {
            return Ok(true);
        }
        let (view, store) = (client.confirmed_view(CONFIRM_PATIENCE).await, client.node.handle.files.now());
        let Some((view, store)) = view.zip(store) else { return Ok(false) };
        let jobs: Vec<JobId> = view.ledger.resolvable(group, wall_ms).collect();
        // Without a change the commands had no effect: the queue is full, or a clock was set back.
        let state = Some((jobs.clone(), jobs.first().and_then(|id| view.ledger.spec(*id).cloned())));
        if jobs.is_empty() || state == last {
            return Ok(jobs.is_empty());
        }
        last = state;
        let mut sources = Sources {
            client: client.clone(),
            view: view.clone(),
            store: store.clone(),
            runtime: Handle::current(),
            listings,
        };
        let collect =
            move |cancel: &CancelFlag| Ok((collect::all(&mut sources, &jobs, cancel)?, sources.listings));
        let ((mut resolved, manifest), listed) = CancelFlag::run(collect).await?;
        if resolved.is_empty() {
            return Ok(false);
        }
        // The jobs of the items come next, and need the same results.
        let expands = resolved.iter().any(|job| matches!(job.resolution, Resolution::Items(_)));
        listings = if expands { listed } else { Listings::default() };
        if let Some(file) = manifest {
            let stored = keep(&store, file).await?;
            for job in &mut resolved {
                if let Resolution::Inputs { manifest, sections, .. } = &mut job.resolution
                    && !sections.is_empty()
                {
                    *manifest = Some(stored.clone());
                }
            }
        }
        if send(client, &view, &resolved).await.is_err() {
            return Ok(false);
        }
    }
}

/// Stores a manifest. It does not wait for disk space, because other groups would wait too.
async fn keep(store: &FileStore, file: std::fs::File) -> io::Result<StoredFile> {
    let (report, mut full) = tokio::sync::mpsc::channel(1);
    let on_wait = |lacks_room: bool, states: String| drop(lacks_room.then(|| report.try_send(states)));
    let (sum, bytes) = tokio::select! {
        kept = store.keep(ResultFile { file, movable: None }, &on_wait) => kept?,
        Some(states) = full.recv() => return Err(io::Error::other(states)),
    };
    Ok(StoredFile { name: String::new(), kind: FileKind::Manifest, sum, bytes })
}

/// Adds cached results, and sends all in commands of limited size.
async fn send(client: &NodeClient, view: &NodeView, all: &[Resolved]) -> Result<(), http_service::Problem> {
    let (mut command, mut bytes, mut jobs) = (Vec::new(), 0, 0);
    for chunk in all.chunks(RESOLVED_ANSWERS) {
        let keys: Vec<_> = chunk.iter().filter_map(|job| job.lookup).collect();
        let found = cache::find(client, view, &keys, u64::MAX).await.unwrap_or_default();
        for Resolved { id, mut resolution, lookup } in chunk.iter().cloned() {
            if let Resolution::Inputs { cache: Some(rule), .. } = &mut resolution
                && lookup.is_some()
            {
                let spec = view.ledger.spec(id);
                let packages = spec.and_then(|spec| cache::packages_checksum(&spec.extensions));
                rule.answer = cache::answer(
                    client,
                    rule,
                    packages,
                    &found,
                    (view.ledger.wall_ms(), &mut { ANSWER_BYTES }),
                );
            }
            if bytes >= ANSWER_BYTES || jobs >= RESOLVED_JOBS {
                client.request(Request::Resolve(Arc::new(std::mem::take(&mut command)))).await?;
                (bytes, jobs) = (0, 0);
            }
            (bytes, jobs) = (bytes + resolution.weight_bytes(), jobs + resolution.jobs());
            command.push((id, resolution));
        }
    }
    client.request(Request::Resolve(Arc::new(command))).await.map(drop)
}
