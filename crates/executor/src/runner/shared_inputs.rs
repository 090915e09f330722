//! Inputs that a Python call reads in the node's file store, so that it needs no copies and no prepared folder
//! ([decision 22](../../../../docs/adr/0022-fork-server.md)).

use std::borrow::Cow;
use std::convert::Infallible;

use file_store::FileStore;
use protocol::submit::modules::INPUT_PREFIX;
use protocol::{FileKind, FileSum, JobExtensions, JobSpec, StoredFile};

use super::input_files::lacks;
use crate::plan::{PayloadKind, Surroundings};
use crate::runner::run_error::RunError;

fn is_shared(file: &StoredFile) -> bool {
    file.kind == FileKind::Plain && file.name.starts_with(INPUT_PREFIX)
}

/// The contents that the job asks to share.
fn sums_of(spec: &JobSpec, kind: PayloadKind) -> Vec<FileSum> {
    if !matches!(kind, PayloadKind::Python { shares_inputs: true, .. }) {
        return Vec::new();
    }
    spec.extensions.stored_files.iter().filter(|file| is_shared(file)).map(|file| file.sum).collect()
}

/// Fetches the shared inputs, and tells the program where they are. Returns the job with the inputs that are still to be copied.
pub(crate) async fn provide<'a>(
    store: Option<&FileStore>,
    spec: &'a JobSpec,
    kind: PayloadKind,
    around: &mut Surroundings,
) -> Result<Cow<'a, JobExtensions>, RunError> {
    let job = &spec.extensions;
    let sums = sums_of(spec, kind);
    // A sandbox hides the store.
    let can_share = !sums.is_empty() && around.sandbox.is_none();
    let Some(store) = store.filter(|_| can_share) else { return Ok(Cow::Borrowed(job)) };
    let absent = store.keep_here(sums).await;
    let mut lines = String::new();
    for file in job.stored_files.iter().filter(|file| is_shared(file)) {
        let path = store.path_of(file.sum);
        let Some(path) = path.to_str().filter(|path| !path.contains('\n')) else {
            return Ok(Cow::Borrowed(job));
        };
        if absent.contains(&file.sum) {
            store.obtain(file.sum, |_| {}).await.map_err(|lack| lacks(job, file, file.sum, lack))?;
        }
        lines += &format!("{}={path}\n", file.name);
    }
    // Links the fetched files. On a file system without hard links, the job gets copies.
    if !absent.is_empty() && !store.keep_here(absent).await.is_empty() {
        return Ok(Cow::Borrowed(job));
    }
    around.shared_inputs = Some(lines);
    let mut rest = job.clone();
    rest.stored_files.retain(|file| !is_shared(file));
    Ok(Cow::Owned(rest))
}

/// Keeps the store from deleting the shared inputs as surplus copies: a call may import a module hours after its start.
pub(crate) async fn keep(store: Option<&FileStore>, spec: &JobSpec, kind: PayloadKind) -> Infallible {
    let sums = sums_of(spec, kind);
    let Some(store) = store.filter(|_| !sums.is_empty()) else { return std::future::pending().await };
    loop {
        tokio::time::sleep(store.promise_time() / 2).await;
        store.keep_here(sums.clone()).await;
    }
}
