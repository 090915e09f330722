//! Sends files to the cluster: only those that it lacks, from where an earlier transfer was cut, and to another node if one fails.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_types::ProblemKind;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_service::{ApiClient, ApiError, ApiRequest};
use protocol::FileSum;
use protocol::limits::FILE_PIECE_BYTES;
use reqwest::{Method, StatusCode, Url, header};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::sums;
use crate::requests::client::{Client, LARGE_FILES, PATIENCE};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::meter::Meter;
use crate::terminal::notes;
use crate::terminal::output::{self, safe, size};

/// Time limit for a question to a node.
const ANSWER_PATIENCE: Duration = Duration::from_secs(20);
/// How long a node may take nothing, or not answer after the last byte. It may be reading what it has, or copying.
const SILENCE: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// Of more files, only their number is told.
const NAMED_FILES: usize = 3;
/// Small files that are sent at the same time. Each waits for the disks of several nodes.
const CONCURRENCY: usize = 8;

/// Content to send.
pub(super) struct Source {
    file: Arc<File>,
    name: String,
    /// What stands before the name in an error.
    flag: &'static str,
    version: String,
    pub(super) sum: FileSum,
    pub(super) bytes: u64,
}

impl Source {
    pub(super) async fn of(file: File, name: &str, flag: &'static str) -> io::Result<Self> {
        let version = sums::version(&file)?;
        let (sum, bytes) = sums::of(&file, name).await?;
        Ok(Self { file: Arc::new(file), name: safe(name), flag, version, sum, bytes })
    }

    fn path(&self) -> String {
        format!("/api/v1/files/{}", self.sum)
    }

    fn check_unchanged(&self) -> Result<(), Failure> {
        if sums::version(&self.file).is_ok_and(|version| version == self.version) {
            return Ok(());
        }
        Err(Failure::error(format!(
            "{}{} changed while it was sent. Run the command again when it is saved",
            self.flag, self.name
        )))
    }

    fn failure(&self, error: ApiError) -> Failure {
        let failure = match &error {
            ApiError::Refused(problem)
                if matches!(problem.kind(), Some(ProblemKind::NoRoom | ProblemKind::TooLarge)) =>
            {
                let exit = if problem.is_invalid_request() { Exit::Usage } else { Exit::Error };
                Failure { exit, message: safe(&problem.detail) }
            }
            ApiError::Refused(problem) if problem.status == 404 => Failure::usage(format!(
                "the node is older than 0.3.0, and takes files of 1 MiB together{LARGE_FILES}"
            )),
            _ => error.into(),
        };
        Failure { message: format!("{}{}: {}", self.flag, self.name, failure.message), ..failure }
    }
}

/// Returns false if the cluster is too old for stored files.
pub(super) async fn is_supported(client: &Client) -> bool {
    let answer = client.api.send(ApiRequest::get("/api/v1/file-room").with_patience(PATIENCE)).await;
    !matches!(answer, Err(ApiError::Refused(problem)) if matches!(problem.status, 404 | 422))
}

/// Returns when the cluster has all of them. If they have no room together, nothing is sent.
pub(super) async fn send_all(client: &Client, sources: &[Source]) -> Result<(), Failure> {
    let Some(first) = sources.first() else { return Ok(()) };
    // Waits for a node that can answer, and makes it the first of the servers.
    match client.api.send(ApiRequest::get("/api/v1/file-room").with_patience(PATIENCE)).await {
        Err(error) if error.kind() != Some(ProblemKind::Copying) => return Err(first.failure(error)),
        _ => {}
    }
    let (mut servers, mut missing) = (client.api.servers(), Vec::new());
    let offsets = stream::iter(sources).map(|source| offset_at(client, &servers[0], source));
    for (source, offset) in sources.iter().zip(offsets.buffered(CONCURRENCY).collect::<Vec<_>>().await) {
        match offset {
            Ok(None) if sources.len() <= NAMED_FILES => {
                notes::print(&format!("{} is there already", source.name))
            }
            Ok(None) => {}
            offset => missing.push((source, source.bytes.saturating_sub(offset.ok().flatten().unwrap_or(0)))),
        }
    }
    if sources.len() > NAMED_FILES && missing.len() < sources.len() {
        notes::print(&format!(
            "{} of {} files are there already",
            sources.len() - missing.len(),
            sources.len()
        ));
    }
    let Some((largest, _)) = missing.iter().max_by_key(|(_, bytes)| *bytes) else { return Ok(()) };
    let (began, bytes) = (Instant::now(), missing.iter().map(|(_, bytes)| bytes).sum());
    choose_server(client, &mut servers, bytes).await.map_err(|error| largest.failure(error))?;
    let what = if missing.len() == 1 {
        largest.name.clone()
    } else {
        format!("{} and {} more", largest.name, missing.len() - 1)
    };
    let rest = if missing.iter().any(|(source, left)| *left < source.bytes) { "the rest of " } else { "" };
    if !notes::shows_progress() {
        notes::print(&format!("sending {rest}{what}, {}", size(bytes)));
    }
    send_each(client, servers, missing.into_iter().map(|(source, _)| source)).await?;
    notes::print(&format!("sent {rest}{what}, {} in {}", size(bytes), output::duration(began.elapsed())));
    Ok(())
}

/// Sends small files that the user has not named, without a message. Call it after [`send_all`], which finds a node.
pub(super) async fn send_quietly(client: &Client, sources: &[Source]) -> Result<(), Failure> {
    send_each(client, client.api.servers(), sources.iter()).await
}

/// Large files go one after the other, each with its progress line.
async fn send_each(
    client: &Client,
    mut servers: Vec<Url>,
    sources: impl Iterator<Item = &Source>,
) -> Result<(), Failure> {
    let mut sums = BTreeSet::new();
    let (small, large): (Vec<_>, Vec<_>) = sources
        .filter(|source| sums.insert(source.sum))
        .partition(|source| source.bytes <= FILE_PIECE_BYTES as u64);
    for source in large {
        send(client, &mut servers, source).await?;
    }
    // The next file goes to the node that took the last one.
    let servers = RefCell::new(servers);
    let send_small = async |source| {
        let mut own = servers.borrow().clone();
        send(client, &mut own, source).await.map(|()| *servers.borrow_mut() = own)
    };
    stream::iter(small).map(send_small).buffer_unordered(CONCURRENCY).try_collect().await
}

/// Puts a server first through which so many bytes have room.
async fn choose_server(client: &Client, servers: &mut [Url], bytes: u64) -> Result<(), ApiError> {
    let mut refusal = None;
    for _ in 0..servers.len() {
        let request =
            client.api.request_to(&servers[0], Method::GET, &format!("/api/v1/file-room?bytes={bytes}"));
        match ApiClient::send_once(&servers[0], request.timeout(ANSWER_PATIENCE)).await {
            Ok(_) => return Ok(()),
            Err(error) if matches!(error.kind(), Some(ProblemKind::NoRoom | ProblemKind::TooLarge)) => {
                refusal = refusal.or(Some(error))
            }
            Err(_) => {}
        }
        servers.rotate_left(1);
    }
    refusal.map_or(Ok(()), Err)
}

/// From where a file has to be sent. `None` if a node has all of it.
async fn offset_at(client: &Client, server: &Url, source: &Source) -> Result<Option<u64>, reqwest::Error> {
    let answer =
        client.api.request_to(server, Method::HEAD, &source.path()).timeout(ANSWER_PATIENCE).send().await?;
    let offset = answer.headers().get("upload-offset").and_then(|offset| offset.to_str().ok()?.parse().ok());
    Ok((answer.status() != StatusCode::OK)
        .then_some(offset.filter(|offset| *offset <= source.bytes).unwrap_or(0)))
}

async fn send(client: &Client, servers: &mut [Url], source: &Source) -> Result<(), Failure> {
    let (mut furthest, mut moved_at, mut was_wrong, mut last_error) = (0, Instant::now(), false, None);
    loop {
        let Some(offset) = offset_at(client, &servers[0], source).await.unwrap_or(Some(0)) else {
            return Ok(());
        };
        if offset > furthest {
            (furthest, moved_at) = (offset, Instant::now());
        }
        // A node gives up a transfer whose client has gone only after a while.
        if let Some(error) = last_error.take().filter(|_| moved_at.elapsed() > 2 * PATIENCE) {
            return Err(source.failure(error));
        }
        let sent = put(client, &servers[0], source, if was_wrong { 0 } else { offset }).await;
        source.check_unchanged()?;
        let Err(error) = sent else { return Ok(()) };
        match error.kind() {
            // The beginning that was there may have been the wrong part.
            Some(ProblemKind::Invalid) if offset > 0 && !was_wrong => was_wrong = true,
            Some(ProblemKind::UploadConflict | ProblemKind::Copying) => {}
            Some(ProblemKind::NoRoom) => return Err(source.failure(error)),
            kind if error.is_retryable() || kind == Some(ProblemKind::Malformed) => servers.rotate_left(1),
            _ => return Err(source.failure(error)),
        }
        last_error = Some(error);
        sleep(RETRY_PAUSE).await;
    }
}

async fn put(client: &Client, server: &Url, source: &Source, offset: u64) -> Result<(), ApiError> {
    let (file, bytes) = (Arc::clone(&source.file), source.bytes);
    let (progress, mut sent) = watch::channel(offset);
    let _open = progress.clone();
    let pieces = stream::try_unfold(offset, move |offset| {
        let file = Arc::clone(&file);
        progress.send_replace(offset);
        async move {
            let mut piece = vec![0; (bytes - offset).min(FILE_PIECE_BYTES as u64) as usize];
            let (next, is_end) = (offset + piece.len() as u64, piece.is_empty());
            let piece =
                tokio::task::spawn_blocking(move || file.read_exact_at(&mut piece, offset).map(|()| piece))
                    .await??;
            Ok::<_, io::Error>((!is_end).then_some((piece, next)))
        }
    });
    let mut request = client
        .api
        .request_to(server, Method::PUT, &source.path())
        .header(header::CONTENT_LENGTH, bytes - offset);
    if offset > 0 {
        request = request.header(header::CONTENT_RANGE, format!("bytes {offset}-{}/{bytes}", bytes - 1));
    }
    let mut meter = Meter::new(&source.name, bytes, offset);
    let silence = async {
        while timeout(SILENCE, sent.changed()).await.is_ok() {
            meter.show(*sent.borrow());
        }
    };
    tokio::select! {
        answer = ApiClient::send_once(server, request.body(reqwest::Body::wrap_stream(pieces))) => answer.map(drop),
        () = silence => Err(ApiError::NoAnswer { tried: vec![(server.clone(), "no answer in time".to_string())] }),
    }
}
