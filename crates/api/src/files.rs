//! Stored files: uploads and downloads of any size, as streams, through any node.

pub(super) mod pictures;
pub(super) mod results;
pub(super) mod single;

use std::io;
use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use file_store::{Upload, UploadError};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http_service::{Problem, ProblemKind};
use node_services::problem;
use node_services::stored_files::{place_problem, store};
use protocol::FileSum;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{body, response};

/// Says how much of a file has arrived.
const UPLOAD_OFFSET: HeaderName = HeaderName::from_static("upload-offset");

/// How long a body that is not needed is read and dropped. Closing the connection at once would reset it, and a client that is
/// still sending would lose the answer.
const LINGER: Duration = Duration::from_secs(5);

fn sum(call: &Call) -> Result<FileSum, Problem> {
    // `curl -T FILE` adds the name of the file to an address that ends with a slash.
    let hint =
        |error| format!("{error}. Without a checksum, the path is /api/v1/files, with no / at its end");
    call.name().parse().map_err(|error| Problem::field(ProblemKind::Malformed, "sum", hint(error), None))
}

fn upload_refusal(error: UploadError) -> Response {
    let kind = match &error {
        UploadError::TooLarge { .. } => ProblemKind::TooLarge,
        UploadError::NoRoom(_) => ProblemKind::NoRoom,
        UploadError::Busy => ProblemKind::UploadConflict,
        UploadError::Offset(offset) => {
            return with_offset(Problem::new(ProblemKind::UploadConflict, error.to_string()), *offset);
        }
        UploadError::WrongSum(_) => {
            return Problem::invalid("body", format!("is wrong: {error}")).into_response();
        }
        UploadError::Body(_) => ProblemKind::Malformed,
        UploadError::Disk(_) => ProblemKind::Internal,
        UploadError::Copies(error) => return place_problem("the file", error).into_response(),
        UploadError::Closed => return problem::stopped().into_response(),
    };
    Problem::new(kind, error.to_string()).into_response()
}

fn with_offset(problem: Problem, offset: u64) -> Response {
    ([(UPLOAD_OFFSET, HeaderValue::from(offset))], problem).into_response()
}

/// `GET /file-room`.
pub(super) async fn room(context: ApiContext, call: Call) -> Reply {
    let bytes = call.number("bytes")?.unwrap_or(0);
    let room = store(&context).await?.check_room(bytes).await;
    Ok(room.map_or_else(upload_refusal, |left_bytes| response::json(&api_types::FileRoom { left_bytes })))
}

/// `POST /files`, `PUT /files` and `PUT /files/{sum}`.
pub(super) async fn upload(context: ApiContext, call: Call, body: Body) -> Reply {
    let sum = if call.name().is_empty() { None } else { Some(sum(&call)?) };
    let (offset, bytes) = extent(call.headers())?;
    if sum.is_none() && offset > 0 {
        return Err(Problem::invalid("Content-Range", "needs the checksum of the file in the path"));
    }
    if call.headers().get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(Problem::new(
            ProblemKind::UnsupportedEncoding,
            "a file is stored as it is sent, without Content-Encoding",
        ));
    }
    // The parts of a form would be stored as the file.
    if body::media_type(call.headers()) == "multipart/form-data" {
        return Err(Problem::invalid(
            "Content-Type",
            "is that of a form; the body must be the file itself: curl -T FILE",
        ));
    }
    let mut chunks = body.into_data_stream().map_err(io::Error::other);
    let stored = store(&context).await?.upload(Upload { sum, offset, bytes }, &mut chunks).await;
    if !call.headers().contains_key(header::EXPECT) {
        tokio::spawn(tokio::time::timeout(
            LINGER,
            async move { while let Some(Ok(_)) = chunks.next().await {} },
        ));
    }
    let (sum, bytes, is_new) = match stored {
        Ok(stored) => stored,
        Err(error) => return Ok(upload_refusal(error)),
    };
    let mut answer = response::json(&api_types::StoredFile { file: sum.to_string(), bytes });
    *answer.status_mut() = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(response::located(answer, format!("/api/v1/files/{sum}")))
}

/// Where the body begins in its file, and the size of the file.
fn extent(headers: &HeaderMap) -> Result<(u64, Option<u64>), Problem> {
    let Some(range) = headers.get(header::CONTENT_RANGE) else {
        return Ok((
            0,
            headers.get(header::CONTENT_LENGTH).and_then(|bytes| bytes.to_str().ok()?.parse().ok()),
        ));
    };
    let read = || {
        let (first, rest) = range.to_str().ok()?.strip_prefix("bytes ")?.split_once('-')?;
        let (first, bytes): (u64, u64) = (first.parse().ok()?, rest.split_once('/')?.1.parse().ok()?);
        (first <= bytes).then_some((first, Some(bytes)))
    };
    read().ok_or_else(|| Problem::invalid("Content-Range", "must be bytes FIRST-LAST/SIZE"))
}

/// `GET` and `HEAD /files/{sum}`.
pub(super) async fn get(context: ApiContext, call: Call) -> Reply {
    let (sum, store) = (sum(&call)?, store(&context).await?);
    match store.find(sum).await {
        Ok(found) => Ok(content(&call, found.bytes, "application/octet-stream", |range| {
            Body::from_stream(store.read(found, range))
        })),
        Err(error) => Ok(with_offset(place_problem("this file", &error), store.upload_offset(sum, &error))),
    }
}

/// Answers with a file, or with the part that `Range` names.
fn content(
    call: &Call,
    bytes: u64,
    media_type: &'static str,
    read: impl FnOnce(Range<u64>) -> Body,
) -> Response {
    let text = |text: String| HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""));
    let part = call.headers().get(header::RANGE).and_then(|range| part_of(range.to_str().ok()?, bytes));
    if part.as_ref().is_some_and(Range::is_empty) {
        let problem = Problem::new(ProblemKind::OutOfRange, format!("the file has {bytes} bytes"));
        return ([(header::CONTENT_RANGE, text(format!("bytes */{bytes}")))], problem).into_response();
    }
    let range = part.clone().unwrap_or(0..bytes);
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media_type)),
        (header::ACCEPT_RANGES, HeaderValue::from_static("bytes")),
        (header::CONTENT_LENGTH, HeaderValue::from(range.end - range.start)),
    ];
    let body = if call.head.method == Method::HEAD { Body::empty() } else { read(range) };
    let mut response = (headers, body).into_response();
    if let Some(Range { start, end }) = part {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        response
            .headers_mut()
            .insert(header::CONTENT_RANGE, text(format!("bytes {start}-{}/{bytes}", end - 1)));
    }
    response
}

/// Reads one range. `None` for several or invalid ones, which get the whole file (RFC 9110). Empty if it is outside the file.
fn part_of(range: &str, bytes: u64) -> Option<Range<u64>> {
    match range.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", last_bytes) => Some(bytes.saturating_sub(last_bytes.parse().ok()?)..bytes),
        (first, "") => Some(first.parse().ok()?..bytes),
        (first, last) => {
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then(|| first..last.saturating_add(1).min(bytes))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_range_is_served_and_others_are_ignored() {
        for (text, part) in [("0-0", 0..1), ("4-", 4..10), ("-3", 7..10), ("-30", 0..10), ("2-99", 2..10)] {
            assert_eq!(part_of(&format!("bytes={text}"), 10), Some(part));
        }
        for text in ["bytes=10-", "bytes=12-15", "bytes=-0"] {
            assert!(part_of(text, 10).unwrap().is_empty(), "{text}");
        }
        for text in ["bytes=0-1,4-5", "bytes=5-2", "lines=1-2", "bytes=a-"] {
            assert_eq!(part_of(text, 10), None, "{text}");
        }
    }
}
