//! Reads `/logging` of containers.

use std::sync::Arc;

use http_service::read_body;
use reqwest::{StatusCode, Url};
use serde::de::DeserializeOwned;

use crate::line::Line;
use crate::logging::LogHead;
use crate::record::Record;
use crate::{block, limits};

/// Head and lines of one answer.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) head: LogHead,
    pub(crate) source: Arc<str>,
    pub(crate) lines: Vec<Line>,
}

#[derive(Clone)]
pub(crate) struct SourceClient(pub(crate) http_service::ClusterClient);

impl SourceClient {
    /// Reads a page of `/logging`, which is empty if the container has no such lines. `None`: it gives none now.
    pub(crate) async fn page(&self, base: &str, query: &str) -> Option<Page> {
        let get = async |format: &str| self.get(&format!("{base}/logging?format={format}&{query}")).await;
        match get("block").await? {
            (StatusCode::NOT_FOUND, _) => Some(Page::default()),
            // Containers before 0.3.0 know no blocks.
            (StatusCode::BAD_REQUEST, _) => match get("jsonl").await? {
                (StatusCode::NOT_FOUND, _) => Some(Page::default()),
                (_, body) => read_json_lines(&body),
            },
            (_, body) => read_block(&body),
        }
    }

    /// Returns status and body of an answer, unless the container says that it cannot answer now.
    pub(super) async fn get(&self, url: &str) -> Option<(StatusCode, Vec<u8>)> {
        let answer = self.0.get(url).send().await.ok()?;
        let status = answer.status();
        if !status.is_success() && !matches!(status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST) {
            return None;
        }
        Some((status, read_body(answer, limits::FETCH_BYTES).await.ok()??))
    }
}

/// Returns scheme, host and port of an address, or `None` if it is none.
pub(crate) fn base(address: &str) -> Option<String> {
    let url = Url::parse(address.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    Some(format!("{}://{}:{}", url.scheme(), url.host_str()?, url.port_or_known_default()?))
}

/// Reads a head line and the block behind it.
fn read_block(body: &[u8]) -> Option<Page> {
    let (head, block) = body.split_at(body.iter().position(|byte| *byte == b'\n')? + 1);
    let block = block::decode(block)?;
    Some(Page { head: read_json(head)?, source: block.source, lines: block.lines })
}

/// Reads a head line and the records behind it. Returns `None` if one of them is invalid.
fn read_json_lines(body: &[u8]) -> Option<Page> {
    let mut lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let head = read_json(lines.next()?)?;
    let records: Vec<Record> = lines.map(read_json).collect::<Option<_>>()?;
    let source = records.first().map(|record| Arc::clone(&record.source)).unwrap_or_default();
    let lines = records.into_iter().filter(|record| record.source == source);
    let lines = lines.map(|record| Line::of_record(record, None)).collect();
    Some(Page { head, source, lines })
}

fn read_json<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    serde_json::from_slice(line).ok()
}
