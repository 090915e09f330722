//! Gives the room of deleted jobs back to the disk. They are in three places: the history, both snapshots, and the log since the older
//! snapshot. So a node shrinks its history, makes two snapshots, and deletes the files of the log that it would use again.
//! It also removes the environments of packages that no job uses.

use http_service::Problem;
use node::NodeRequest;
use protocol::Request;
use storage::History;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::clean::check_level;
use crate::context::ApiContext;
use crate::limits::{APPLY_PATIENCE, CONFIRM_PAUSE, SHRINK_PAUSE, SHRINK_STEP_PATIENCE};

/// Snapshots that a node keeps.
const SNAPSHOTS: usize = 2;

/// Begins the work in the background, because it may take minutes.
pub(super) async fn begin(context: &ApiContext) -> Result<(), Problem> {
    if !context.node.handle.routing.forwards() {
        check_level(context).await?;
    }
    let mut state = context.state.shrink.lock();
    state.is_wanted = true;
    if !std::mem::replace(&mut state.is_running, true) {
        state.error = None;
        tokio::spawn(serve(context.clone()));
    }
    Ok(())
}

async fn serve(context: ApiContext) {
    loop {
        {
            let mut state = context.state.shrink.lock();
            state.is_running = std::mem::take(&mut state.is_wanted);
            if !state.is_running {
                return;
            }
        }
        let error = shrink(&context).await.err();
        if let Some(error) = &error {
            tracing::warn!(name: "archive", "not all room of deleted jobs was given back: {error}");
        }
        context.state.shrink.lock().error = error;
    }
}

async fn shrink(context: &ApiContext) -> Result<(), String> {
    let history = context.node.handle.history.now().ok_or("the node is stopped")?;
    // Files come first: a node that cleans them later than the others can undo their cleaning (decision 19).
    let cleaned = match context.node.handle.files.now() {
        Some(store) => store.clean().await,
        None => Ok(()),
    };
    let environments = context.node.handle.environments.lock().clone();
    if let Some(environments) = environments {
        environments.remove_unused().await;
    }
    let runners = context.node.handle.runners.lock().clone();
    if let Some(runners) = runners {
        runners.remove_unused_environments().await;
    }
    if context.node.handle.routing.forwards()
        && context.view().await.is_ok_and(|view| view.ledger.applied() == 0)
    {
        // A worker that was never a replica has no jobs to delete.
        return Ok(cleaned?);
    }
    // A former replica learns from the log what is deleted, so it is a replica again for this time.
    let routing = &context.node.handle.routing;
    let _ledger = routing.keep_ledger();
    let patience = if routing.forwards() { SHRINK_STEP_PATIENCE } else { APPLY_PATIENCE };
    let view = context.confirmed_view(patience).await.ok_or("no majority answers")?;
    let last_fact = view.ledger.last_fact();
    drop(view);
    if !history.wait_until_written(last_fact, SHRINK_STEP_PATIENCE).await {
        return Err(history.last_error().unwrap_or_else(|| "the archive does not catch up".to_string()));
    }
    let shrunk = loop {
        match history.shrink_step().await {
            // Syncs of the log get their turn.
            Ok(true) => sleep(CONFIRM_PAUSE).await,
            done => break done,
        }
    };
    for _ in 0..SNAPSHOTS {
        let made = timeout(SHRINK_STEP_PATIENCE, new_snapshot(context, &history)).await;
        made.unwrap_or_else(|_| Err("no snapshot was made in time".to_string()))?;
    }
    shrunk.map_err(|error| error.to_string())?;
    Ok(cleaned?)
}

async fn new_snapshot(context: &ApiContext, history: &History) -> Result<(), String> {
    // A snapshot needs a log entry that the last one lacks. With that entry the ledger also lets deleted jobs go.
    let before = applied(context).await?;
    while applied(context).await? == before {
        context.request(Request::ForgetJobs { after: 0, upto: 0 }).await.map_err(|_| "no leader answers")?;
        sleep(CONFIRM_PAUSE).await;
    }
    let (reply, mut done) = oneshot::channel();
    context
        .node
        .handle
        .requests
        .send(NodeRequest::Shrink { reply })
        .await
        .map_err(|_| "the node is ending")?;
    loop {
        // The snapshot counts only when the history is durable. An error of the history has been reported by then.
        let _ = history.shrink_step().await;
        if let Ok(done) = timeout(SHRINK_PAUSE, &mut done).await {
            return done.map_err(|_| "no snapshot could be made; the log of the node says why".to_string());
        }
    }
}

async fn applied(context: &ApiContext) -> Result<u64, &'static str> {
    context.view().await.map(|view| view.applied).map_err(|_| "the node is stopped")
}
