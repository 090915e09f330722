//! What takes room on the disk of each node.

mod clean;
mod shrink;
mod usage;

use api_types::{Disks, FileOwner, NodeDisk, NodeFiles};
use file_store::FileStore;
use futures_util::future::join_all;
use http_service::{Problem, ProblemKind};
use node::NodeView;
use protocol::Member;
use reqwest::header::HeaderMap;
use reqwest::{Method, StatusCode};

pub(super) use clean::clean;

use crate::cluster::nodes;
use crate::context::ApiContext;
use crate::context::state::ShrinkState;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{peers, response};
use crate::limits::{DISK_PATIENCE, MEASURE_TIME};

/// What a node is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskRequest {
    Show,
    /// Begin to give room back, and show.
    Shrink,
}

/// `GET /disk`.
pub(super) async fn list(context: ApiContext) -> Reply {
    let view = context.view().await?;
    let finished_jobs = view.ledger.last_end() - view.ledger.retention_floor().upto;
    let owners = match context.node.handle.files.now().filter(FileStore::is_enabled) {
        Some(store) => store.owners().await,
        None => None,
    };
    let shown = |file_policy::FileOwner { what, who, files, bytes, until_ms }| FileOwner {
        what,
        who,
        files,
        bytes,
        until: until_ms.map(node::json::time),
    };
    let file_owners = owners.into_iter().flatten().map(shown).collect();
    Ok(response::json(&Disks {
        items: ask_all(&context, &view, (DiskRequest::Show, &HeaderMap::new())).await,
        finished_jobs,
        file_owners,
    }))
}

/// `GET /nodes/{name}/disk` and `POST /nodes/{name}/disk/shrink`.
pub(super) async fn one(context: ApiContext, call: Call, request: DiskRequest) -> Reply {
    if nodes::is_self(&context, call.name()) {
        return Ok(response::json(&own(&context, request).await?));
    }
    peers::refuse_loop(call.headers())?;
    let member = nodes::member_named(&context.view().await?, call.name())?;
    peers::forward(&context, &member.http, &call).await
}

async fn own(context: &ApiContext, request: DiskRequest) -> Result<NodeDisk, Problem> {
    if request == DiskRequest::Shrink {
        shrink::begin(context).await?;
    }
    // Read first: once it says that the work is done, the sizes are those after it.
    let ShrinkState { is_running, error, .. } = context.state.shrink.lock().clone();
    let data = context.node.settings.data.clone();
    let environments = context.node.handle.environments.lock().clone();
    let measured = tokio::task::spawn_blocking(move || {
        let mut usage = usage::measure(&data);
        let found = environments.map(|environments| environments.usage()).unwrap_or_default();
        usage.environments = found.count;
        usage.environments_bytes = found.bytes;
        (usage, system::free_space(&data))
    });
    let runners = context.node.handle.runners.lock().clone();
    let accounts = match runners {
        Some(runners) => runners.usage(MEASURE_TIME).await,
        None => node::AccountsUsage::default(),
    };
    let (mut usage, space) =
        measured.await.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    usage.job_folders_bytes += accounts.size.scratch_bytes;
    usage.used_bytes += accounts.size.scratch_bytes;
    usage.environments += accounts.size.environments;
    usage.environments_bytes += accounts.size.environments_bytes;
    usage.incomplete |= accounts.size.is_incomplete;
    usage.former_members = accounts.of_former_members;
    let files = match context.node.handle.files.now() {
        Some(store) => Some(store.usage().await),
        None => None,
    };
    usage.files_bytes = files.map_or(0, |files| files.used_bytes);
    usage.used_bytes += usage.files_bytes + usage.environments_bytes;
    Ok(NodeDisk {
        node: context.node.settings.name.clone(),
        files: files.map(|files| NodeFiles {
            count: files.files,
            left_bytes: files.left_bytes,
            due_bytes: files.due_bytes,
            short_of_copies: files.short_files,
        }),
        usage: Some(usage),
        error: None,
        free_bytes: space.map(|space| space.free_bytes),
        total_bytes: space.map(|space| space.total_bytes),
        shrinking: is_running,
        shrink_error: error,
    })
}

/// Asks all members at once, with the token in the headers. Each has an item, also if it does not answer.
async fn ask_all(context: &ApiContext, view: &NodeView, request: (DiskRequest, &HeaderMap)) -> Vec<NodeDisk> {
    let mut members: Vec<&Member> = view.ledger.members().collect();
    members.sort_by_key(|member| member.number);
    let mut asked = Vec::new();
    for member in members {
        asked.push(ask(context, view, member, request));
    }
    join_all(asked).await
}

async fn ask(
    context: &ApiContext,
    view: &NodeView,
    member: &Member,
    request: (DiskRequest, &HeaderMap),
) -> NodeDisk {
    let answer = match member.id == view.node {
        true => own(context, request.0).await.map_err(|_| "cannot be asked".to_string()),
        false => ask_peer(context, member, request).await,
    };
    answer.unwrap_or_else(|error| {
        // Older nodes report their free space to the leader.
        let reported = view.roster.iter().find(|node| node.id == member.id && node.alive);
        let load = reported.map(|node| node.load).filter(|load| load.disk_total_bytes > 0);
        NodeDisk {
            node: member.name.clone(),
            error: Some(error),
            free_bytes: load.map(|load| load.disk_free_bytes),
            total_bytes: load.map(|load| load.disk_total_bytes),
            ..NodeDisk::default()
        }
    })
}

async fn ask_peer(
    context: &ApiContext,
    member: &Member,
    (request, headers): (DiskRequest, &HeaderMap),
) -> Result<NodeDisk, String> {
    let (method, action) =
        if request == DiskRequest::Shrink { (Method::POST, "/shrink") } else { (Method::GET, "") };
    let url = format!("{}/api/v1/nodes/self/disk{action}", member.http);
    let silent = |_| "is silent".to_string();
    let answer = context
        .state
        .client
        .request(method, url)
        .with_token_of(headers)
        .timeout(DISK_PATIENCE)
        .send()
        .await
        .map_err(silent)?;
    match answer.status() {
        StatusCode::OK => {
            let disk: NodeDisk = answer.json().await.map_err(silent)?;
            // Another node may have the address of a lost one.
            Some(disk).filter(|disk| disk.node == member.name).ok_or_else(|| "is silent".to_string())
        }
        StatusCode::NOT_FOUND => Err("is older than 0.3.0, and tells only its free space".to_string()),
        _ => Err(format!("answers: {}", answer.json::<api_types::Problem>().await.map_err(silent)?.detail)),
    }
}
