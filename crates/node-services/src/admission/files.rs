//! Before a submission goes to the leader, enough nodes promise to keep the files that it names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use file_store::{FileStore, PlaceError};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use parking_lot::Mutex;
use protocol::submit::{ErrorCode, FieldError};
use protocol::{FileKind, FileSum, Request, StoredFile};
use tokio::time::{Instant, sleep, timeout_at};

use crate::NodeClient;
use crate::limits::{CONFIRM_PAUSE, COPIES_PATIENCE, PLACED_FILES};
use crate::stored_files::{place_problem, store, waiting};

/// Places all files of a request, and fills in their sizes.
pub(super) async fn place(client: &NodeClient, request: &mut Request) -> Result<(), Problem> {
    let files = request.jobs().iter().flat_map(|spec| spec.extensions.stored_files.iter().cloned());
    let sizes =
        place_all(&store(client).await.map_err(Problem::not_accepted)?, files.collect(), COPIES_PATIENCE)
            .await?;
    for spec in request.jobs_mut().iter_mut().filter(|spec| !spec.extensions.stored_files.is_empty()) {
        for file in &mut Arc::make_mut(spec).extensions.stored_files {
            file.bytes = sizes.get(&file.sum).copied().unwrap_or(0);
        }
    }
    Ok(())
}

/// Returns the sizes. Copying goes on when the patience is over.
pub(crate) async fn place_all(
    store: &FileStore,
    mut files: Vec<StoredFile>,
    patience: Duration,
) -> Result<BTreeMap<FileSum, u64>, Problem> {
    files.sort_by_key(|file| file.sum);
    files.dedup_by_key(|file| file.sum);
    // Very many files take their time even if all have their copies.
    let deadline = Instant::now() + patience + Duration::from_millis(files.len() as u64);
    stream::iter(files)
        .map(|file| place_one(store, file, deadline))
        .buffer_unordered(PLACED_FILES)
        .try_collect()
        .await
}

async fn place_one(
    store: &FileStore,
    file: StoredFile,
    deadline: Instant,
) -> Result<(FileSum, u64), Problem> {
    let name = file.shown_name();
    let last = Mutex::new(waiting(name, "the nodes have not answered yet"));
    let on_wait = |states: String| *last.lock() = waiting(name, &states);
    let work = async {
        loop {
            match store.place(file.sum, &on_wait).await {
                Ok(bytes) => return Ok((file.sum, bytes)),
                Err(PlaceError::Missing { may_exist: false, .. }) => {
                    let field = match file.kind {
                        FileKind::Stdin => "stdin".to_string(),
                        FileKind::Metadata => format!("file_metadata.{name}"),
                        _ => format!("files.{name}"),
                    };
                    let detail = format!(
                        "is on no node: {} was never sent, or its retention is over. Send it again",
                        file.sum
                    );
                    let error = FieldError::new(field, detail).with_code(ErrorCode::FileMissing);
                    return Err(Problem::fields(ProblemKind::Invalid, vec![error]).not_accepted());
                }
                Err(error @ PlaceError::TooFew { lacks_room: true, .. }) => {
                    return Err(place_problem(name, &error));
                }
                Err(error) => *last.lock() = place_problem(name, &error),
            }
            sleep(2 * CONFIRM_PAUSE).await;
        }
    };
    timeout_at(deadline, work).await.unwrap_or_else(|_| Err(last.lock().clone()))
}
