//! `GET /backup`: ledger and job history of this node as one stream, after a majority has confirmed that they are the newest.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use futures_util::{StreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use node_services::problem;
use storage::{BackupError, BackupSource, write_backup};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::limits::{APPLY_PATIENCE, BACKUP_BACKLOG, BACKUP_NICE, BACKUPS};

pub(super) async fn get(context: ApiContext, call: Call) -> Reply {
    let may_be_partial = call.flag("partial")?;
    let has_files = call.get("files").is_none() || call.flag("files")?;
    let Ok(permit) = Arc::clone(&context.state.backups).try_acquire_owned() else {
        return Err(Problem::new(
            ProblemKind::Full,
            format!("this node is making {BACKUPS} backups already"),
        ));
    };
    let unconfirmed = "no majority confirms the state of this node, so a backup might lack acknowledged jobs";
    let view = context.majority_view(APPLY_PATIENCE, unconfirmed).await?;
    let history = context.node.handle.history.now().ok_or_else(problem::stopped)?;
    if !may_be_partial && !history.is_complete() {
        return Err(lacks_history());
    }
    let files = node::kept_files(view.ledger.clone(), &history).await;
    let files = files
        .ok_or_else(|| problem::unavailable("the history of this node is not up to date; ask another one"))?;
    let store = context.node.handle.files.now().filter(|_| has_files);
    let (ledger, node) = (view.ledger, context.node.settings.name.clone());
    let key_file = context.node.settings.secrets_key_file.as_deref();
    let key_file = key_file.and_then(|file| std::path::absolute(file).ok());
    let source = BackupSource {
        ledger,
        history,
        cluster: view.cluster,
        node,
        index: view.applied,
        term: view.term,
        files: files.into_iter().collect(),
        store,
        secrets_key_file: key_file.map(|file| file.display().to_string()),
    };
    let ((out, parts), (report, outcome)) = (mpsc::channel(BACKUP_BACKLOG), oneshot::channel());
    let runtime = Handle::current();
    let work = move || {
        node::lower_thread_priority(BACKUP_NICE);
        let written = runtime.block_on(write_backup(source, may_be_partial, out));
        drop(permit);
        match &written {
            Ok(()) | Err(BackupError::Unread) => {}
            Err(error) => tracing::warn!(name: "archive", "a backup broke off: {error}"),
        }
        // An error means that the client has gone.
        let _ = report.send(written.is_ok());
    };
    let started = std::thread::Builder::new().name("backup".to_string()).spawn(work);
    started
        .map_err(|error| Problem::new(ProblemKind::Internal, format!("no thread for the backup: {error}")))?;
    // An error closes the connection, so that the client does not take the part for the whole.
    let end = stream::once(outcome).filter_map(async |is_whole| {
        (is_whole != Ok(true)).then(|| Err(io::Error::from(io::ErrorKind::UnexpectedEof)))
    });
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"understudy.backup\""),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, Body::from_stream(ReceiverStream::new(parts).map(Ok).chain(end))).into_response())
}

/// The kind is as for a stopped node, so clients ask another one.
fn lacks_history() -> Problem {
    problem::unavailable(
        "this node is still fetching history from the others; ask one of them. If none has all of it, `understudy backup \
         --partial` or ?partial=1 takes what is there",
    )
}
