//! Reads the items of a chunk where no node lists them: outside of a batch, or at a node of an earlier version.

use api_types::chunk::Record;
use api_types::{ChunkItems, Item, ItemOutput, Job, ResultFile};
use http_service::ApiRequest;

use crate::requests::client::{Client, PATIENCE};
use crate::results::download::{DownloadError, download, small_file};
use crate::results::{stopped, whole};
use crate::terminal::exit::Failure;
use crate::terminal::output::safe;

/// The items of a chunk, in the order of the list. `earlier` has the runs before it, newest first. With `follow`, after its end.
pub(crate) async fn items(
    client: &Client,
    newest: Job,
    earlier: &[String],
    output: ItemOutput,
    follow: bool,
) -> Result<Vec<Item>, Failure> {
    let (mut chunk, first_run) = (ChunkItems::default(), newest.first_run.clone());
    let mut runs = vec![stopped(client, whole(client, newest, follow).await?).await?];
    for id in earlier {
        runs.push(client.job(id).await?);
    }
    for job in runs {
        let (id, path) = (job.id.clone(), format!("/api/v1/jobs/{}/payload", job.id));
        let payload = client.api.send(ApiRequest::get(&path).with_patience(PATIENCE)).await?.bytes().await;
        let payload = payload.map_err(|cause| unreadable(&id, &cause.to_string()))?;
        let job = Job { first_run: first_run.clone(), ..job };
        chunk.add_earlier(job, &payload).map_err(|cause| unreadable(&id, &cause))?;
    }
    let (mut items, mut overflows) = (Vec::new(), std::collections::BTreeMap::new());
    for (number, _) in chunk.states(0) {
        let mut moved = None;
        if let Some((job, file)) = chunk.overflow_of(number, output) {
            if !overflows.contains_key(&job.id) {
                overflows.insert(job.id.clone(), Record::parse_all(&content(client, &job.id, file).await?));
            }
            let record = overflows.get_mut(&job.id).and_then(|records| records.remove(&number));
            let lacks = || unreadable(&job.id, &format!("{} lacks the result of item {number}", file.name));
            moved = Some(record.ok_or_else(lacks)?);
        }
        items.extend(chunk.item(number, moved, output));
    }
    Ok(items)
}

fn unreadable(job: &str, cause: &str) -> Failure {
    Failure::error(safe(&format!("reading the chunk {job}: {cause}")))
}

/// Reads the overflow file. It has at most the output of a job for each item.
async fn content(client: &Client, job: &str, file: &ResultFile) -> Result<Vec<u8>, Failure> {
    let Some(sum) = &file.file else { return small_file(client, job, &file.name).await };
    let sum = sum.parse().map_err(|_| unreadable(job, "a checksum is invalid"))?;
    let failed = |cause: std::io::Error| unreadable(job, &cause.to_string());
    let folder = tempfile::tempdir().map_err(failed)?;
    let draft = folder.path().join("output");
    match download(client, (sum, file.bytes), Some(job), &draft, &format!("the output of chunk {job}")).await
    {
        Ok(_) => std::fs::read(&draft).map_err(failed),
        Err(DownloadError::Missing(failure) | DownloadError::Other(failure)) => Err(failure),
    }
}
