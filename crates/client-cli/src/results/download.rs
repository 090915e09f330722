//! Reads the files of results. A stored one goes on from where an earlier transfer was cut, at another node too, and its sum is checked.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use api_types::ProblemKind;
use file_store::{CancelFlag, Hasher, PacedWriter};
use http_service::{ApiClient, ApiError, ApiRequest};
use protocol::FileSum;
use reqwest::{Method, StatusCode, Url, header};
use tokio::time::{sleep, timeout};

use crate::requests::client::{Client, PATIENCE, encoded};
use crate::terminal::exit::Failure;
use crate::terminal::meter::Meter;
use crate::terminal::output::safe;

/// How long a node may send nothing.
const SILENCE: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Why a stored file could not be read.
pub enum DownloadError {
    /// No node sends it.
    Missing(Failure),
    Other(Failure),
}

/// The address of a file of a job.
pub(crate) fn path_of(id: &str, name: &str) -> String {
    format!("/api/v1/jobs/{id}/files/{}", name.split('/').map(encoded).collect::<Vec<_>>().join("/"))
}

/// Reads a result or an input until it ends or exceeds the limit. `None` if the job has no such file.
pub(crate) async fn beginning(
    client: &Client,
    id: &str,
    path: &str,
    limit_bytes: usize,
) -> Result<Option<Vec<u8>>, Failure> {
    let mut answer = match client.api.send(ApiRequest::get(&path_of(id, path))).await {
        Err(ApiError::Refused(problem)) if problem.kind() == Some(ProblemKind::NotFound) => return Ok(None),
        answer => answer?,
    };
    let failed = |cause| Failure::error(format!("reading {}: {cause}", safe(path)));
    let mut bytes = Vec::new();
    while bytes.len() <= limit_bytes
        && let Some(piece) = answer.chunk().await.map_err(failed)?
    {
        bytes.extend(piece);
    }
    Ok(Some(bytes))
}

/// Reads a file whose content is in the result itself.
pub(crate) async fn small_file(client: &Client, id: &str, name: &str) -> Result<Vec<u8>, Failure> {
    let bytes =
        client.api.send(ApiRequest::get(&path_of(id, name)).with_patience(PATIENCE)).await?.bytes().await;
    bytes.map(Vec::from).map_err(|cause| Failure::error(format!("reading the file {name:?}: {cause}")))
}

/// Fills the file `draft`, which may have the beginning already. `name` is shown meanwhile. `job` has the file in its result.
pub async fn download(
    client: &Client,
    (sum, bytes): (FileSum, u64),
    mut job: Option<&str>,
    draft: &Path,
    name: &str,
) -> Result<File, DownloadError> {
    let unwritten = |cause: io::Error| {
        remove_if_full(draft, &cause);
        DownloadError::Other(Failure::error(format!("writing {}: {cause}", safe(name))))
    };
    let (mut servers, mut wrong_sums) = (client.api.servers(), 0);
    let (mut out, mut hasher) = open(draft, bytes).await.map_err(unwritten)?;
    let (mut meter, mut moved_at) = (Meter::new(name, bytes, out.bytes()), Instant::now());
    loop {
        let before = out.bytes();
        let path = format!("/api/v1/files/{sum}{}", job.map(|job| format!("?job={job}")).unwrap_or_default());
        let read = read_rest(
            client,
            &servers[0],
            (&path, bytes),
            |piece| {
                hasher.update(piece);
                out.write_all(piece).map(|()| meter.show(out.bytes()))
            },
            before,
        );
        let error = match read.await.map_err(unwritten)? {
            Ok(()) if hasher.sum() == sum => {
                return out.flush().and_then(|()| out.file().try_clone()).map_err(unwritten);
            }
            Ok(()) => {
                // The beginning from an earlier transfer, or the copy of one node, may be damaged.
                wrong_sums += 1;
                (out, hasher) = fs::remove_file(draft)
                    .map(|()| open(draft, bytes))
                    .map_err(unwritten)?
                    .await
                    .map_err(unwritten)?;
                ApiError::BadAnswer {
                    server: servers[0].to_string(),
                    detail: "the content has another sum".to_string(),
                }
            }
            // Nodes before 0.4.0 do not know the parameter.
            Err(error) if error.kind() == Some(ProblemKind::Invalid) && job.take().is_some() => continue,
            Err(error) => error,
        };
        if out.bytes() > before {
            moved_at = Instant::now();
        }
        if !error.is_retryable() || moved_at.elapsed() > PATIENCE || wrong_sums > servers.len() {
            if out.bytes() == 0 {
                let _ = fs::remove_file(draft);
            }
            let is_missing =
                wrong_sums > 0 || matches!(error.kind(), Some(ProblemKind::NotFound | ProblemKind::Copying));
            let failure = Failure::from(error);
            let failure =
                Failure { message: format!("reading {}: {}", safe(name), failure.message), ..failure };
            return Err(if is_missing {
                DownloadError::Missing(failure)
            } else {
                DownloadError::Other(failure)
            });
        }
        servers.rotate_left(1);
        sleep(RETRY_PAUSE).await;
    }
}

/// A draft stays so that the next command can resume it. On a full disk it would only keep the disk full, unseen.
pub(crate) fn remove_if_full(draft: &Path, cause: &io::Error) {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    if matches!(cause.kind(), StorageFull | QuotaExceeded | FileTooLarge) {
        // The caller reports the cause, which matters more.
        let _ = fs::remove_file(draft);
    }
}

async fn open(draft: &Path, bytes: u64) -> io::Result<(PacedWriter, Hasher)> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(draft)?;
    CancelFlag::run(move |cancel| {
        if let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::Error::other("another command is writing it"));
        }
        let mut hasher = Hasher::default();
        let kept_bytes = hasher.read(&file, bytes, |_| cancel.check())?;
        file.set_len(kept_bytes)?;
        Ok((PacedWriter::new(file, kept_bytes), hasher))
    })
    .await
}

/// The outer error is that of `write`, the inner one that of the node.
async fn read_rest(
    client: &Client,
    server: &Url,
    (path, bytes): (&str, u64),
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
    mut offset: u64,
) -> io::Result<Result<(), ApiError>> {
    let broken = |why: &str| Ok(Err(ApiError::NoAnswer { tried: vec![(server.clone(), why.to_string())] }));
    if offset == bytes {
        return Ok(Ok(()));
    }
    let request = client.api.request_to(server, Method::GET, path);
    let mut answer = match timeout(
        SILENCE,
        ApiClient::send_once(server, request.header(header::RANGE, format!("bytes={offset}-"))),
    )
    .await
    {
        Ok(Ok(answer)) if offset == 0 || answer.status() == StatusCode::PARTIAL_CONTENT => answer,
        Ok(Ok(_)) => return broken("it sends no part of a file"),
        Ok(Err(error)) => return Ok(Err(error)),
        Err(_) => return broken("no answer in time"),
    };
    while offset < bytes {
        let Ok(Ok(Some(chunk))) = timeout(SILENCE, answer.chunk()).await else {
            return broken("the transfer was cut");
        };
        let chunk = &chunk[..(chunk.len() as u64).min(bytes - offset) as usize];
        write(chunk)?;
        offset += chunk.len() as u64;
    }
    Ok(Ok(()))
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn a_draft_is_kept_unless_it_fills_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let draft = folder.path().join("draft");
        for (errno, stays) in [(Errno::ENOSPC, false), (Errno::EDQUOT, false), (Errno::EIO, true)] {
            fs::write(&draft, "beginning").unwrap();
            remove_if_full(&draft, &errno.into());
            assert_eq!(draft.exists(), stays, "{errno}");
        }
    }
}
