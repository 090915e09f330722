//! How one node answers another's requests for job history: ended jobs and facts by their sequence numbers, page by page.
//!
//! A node fetches its missing ranges in the same way. Each page is written before the next one is requested, so a crash loses at
//! most one page.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::{Fact, NodeId, codec};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::History;
use super::limits::{BODY_BYTES, PAGE_BYTES, PAGE_ROWS, PAUSE_MAX, SYNC_BACKLOG_BYTES, SYNC_RETRY};
use crate::error::HistoryError;
use crate::history::backlog::HistoryBatch;
use crate::history::missing_ranges::{MissingRange, SequenceKind};
use crate::history::rows::JobRow;
use crate::history::tables::signed;

/// A request for job history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncRequest {
    /// Requests jobs by the sequence numbers of their ends.
    Ends {
        /// The first number is above this.
        after: u64,
        /// The last number is at most this.
        upto: u64,
    },
    /// Requests facts by their numbers.
    Facts {
        /// The first number is above this.
        after: u64,
        /// The last number is at most this.
        upto: u64,
    },
    /// Requests a part of a job's long data.
    Body {
        /// Acceptance number of the job.
        order: u64,
        /// Number of bytes that the requesting node already has.
        offset: u64,
    },
}

/// The answer to a [`SyncRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SyncReply {
    /// All requested jobs with end numbers up to `through`, except for those past their retention.
    Ends { through: u64, rows: Vec<SyncRow> },
    /// All requested facts up to `through`, except for those up to `forgotten`, which are past their retention.
    Facts { through: u64, forgotten: u64, facts: Vec<Fact> },
    /// A part of the long data, and the size of the whole.
    Body { whole_bytes: u64, part: Vec<u8> },
}

/// A database row in transit.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SyncRow {
    pub(super) order: u64,
    pub(super) head: Vec<u8>,
    pub(super) body: SyncRowBody,
}

/// The long data of a row.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SyncRowBody {
    /// The job has no long data.
    None,
    /// The complete data.
    Whole(Vec<u8>),
    /// Too long for the page. Must be requested separately.
    Long,
}

impl History {
    /// Answers a request of another node with at most one page. Stops before the first range that is missing here.
    ///
    /// # Errors
    /// The database cannot be read at the moment, or the requested job is not there.
    pub async fn answer(&self, request: SyncRequest) -> Result<Bytes, HistoryError> {
        let reply = match request {
            SyncRequest::Ends { after, upto } => self.ends(after, upto).await?,
            SyncRequest::Facts { after, upto } => self.facts(after, upto).await?,
            SyncRequest::Body { order, offset } => self.body(order, offset).await?,
        };
        Ok(Bytes::from(codec::encode(&reply)))
    }

    /// The last requested number up to which this node has everything.
    fn last_available(&self, kind: SequenceKind, after: u64, upto: u64) -> u64 {
        let progress = self.0.progress.borrow();
        let known = match kind {
            SequenceKind::Ends => progress.last_end,
            SequenceKind::Facts => progress.last_fact,
        };
        let range = progress.missing.iter().find(|range| range.kind == kind && range.last > after);
        let before_range = range.map_or(known, |range| range.first.saturating_sub(1));
        upto.min(known).min(before_range)
    }

    async fn ends(&self, after: u64, upto: u64) -> Result<SyncReply, HistoryError> {
        let last_available = self.last_available(SequenceKind::Ends, after, upto);
        let sql = "SELECT jobs.ord, ended, head, length(body) AS bytes, CASE WHEN length(body) <= ? THEN body END AS body \
                   FROM jobs LEFT JOIN bodies ON bodies.ord = jobs.ord \
                   WHERE ended > ? AND ended <= ? ORDER BY ended LIMIT ?";
        let half = signed(PAGE_BYTES / 2);
        let found = sqlx::query_as(sql)
            .bind(half)
            .bind(signed(after))
            .bind(signed(last_available))
            .bind(signed(PAGE_ROWS));
        let found: Vec<(_, _, Vec<u8>, Option<u64>, _)> = found.fetch_all(&self.0.pool).await?;
        let (mut rows, mut bytes, mut through) = (Vec::new(), 0, after);
        let is_all = (found.len() as u64) < PAGE_ROWS;
        for (order, ended, head, length, body) in found {
            let body = match (length, body) {
                (None, _) => SyncRowBody::None,
                (Some(_), Some(body)) => SyncRowBody::Whole(body),
                (Some(_), None) => SyncRowBody::Long,
            };
            let body_bytes = if let SyncRowBody::Whole(body) = &body { body.len() } else { 0 };
            bytes += (head.len() + body_bytes + 32) as u64;
            if bytes > PAGE_BYTES && !rows.is_empty() {
                return Ok(SyncReply::Ends { through, rows });
            }
            through = ended;
            rows.push(SyncRow { order, head, body });
        }
        Ok(SyncReply::Ends { through: if is_all { last_available.max(after) } else { through }, rows })
    }

    async fn facts(&self, after: u64, upto: u64) -> Result<SyncReply, HistoryError> {
        let last_available = self.last_available(SequenceKind::Facts, after, upto);
        let forgotten = self.0.progress.borrow().forgotten_facts;
        let found = self.facts_after(after, PAGE_ROWS as usize).await?;
        let facts: Vec<Fact> = found.facts.into_iter().filter(|fact| fact.number <= last_available).collect();
        let last = facts.last().map_or(forgotten.max(after), |fact| fact.number);
        Ok(SyncReply::Facts { through: last.min(upto), forgotten, facts })
    }

    async fn body(&self, order: u64, offset: u64) -> Result<SyncReply, HistoryError> {
        let sql = "SELECT length(body) AS bytes, substr(body, ?, ?) AS part FROM bodies WHERE ord = ?";
        let row = sqlx::query_as(sql).bind(signed(offset + 1)).bind(signed(PAGE_BYTES)).bind(signed(order));
        let (whole_bytes, part) =
            row.fetch_optional(&self.0.pool).await?.ok_or(HistoryError::Damaged { order })?;
        Ok(SyncReply::Body { whole_bytes, part })
    }
}

/// Sends a request to a peer. Returns `None` if there is no answer.
pub type SyncPeer = Arc<dyn Fn(NodeId, SyncRequest) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// The task that fetches missing ranges.
pub struct HistorySync {
    /// The history to complete.
    pub history: History,
    /// Sends the requests.
    pub send_request: SyncPeer,
    /// Peers to ask.
    pub peers: watch::Receiver<Vec<NodeId>>,
}

impl HistorySync {
    /// Runs until the history is closed or the task is aborted.
    pub async fn serve(mut self) {
        let mut progress = self.history.progress();
        loop {
            let ranges = progress.borrow_and_update().missing.clone();
            let Some(range) = ranges.first().copied() else {
                if progress.changed().await.is_err() {
                    return;
                }
                continue;
            };
            if self.history.backlog_bytes() <= SYNC_BACKLOG_BYTES
                && let Some(batch) = self.fetch_page(range).await
            {
                self.history.push(batch);
                // The next page is requested only after this one is written, so a pause of the writer would collect nothing.
                self.history.0.urgent.notify_one();
                // The range becomes smaller when the batch is written.
                let smaller = progress.wait_for(|progress| progress.missing != ranges);
                let _ = tokio::time::timeout(PAUSE_MAX + SYNC_RETRY, smaller).await;
                continue;
            }
            tokio::select! {
                () = tokio::time::sleep(SYNC_RETRY) => {}
                changed = self.peers.changed() => if changed.is_err() { tokio::time::sleep(SYNC_RETRY).await },
            }
        }
    }

    /// Requests the first part of a missing range. Returns the first useful answer of a peer, or `None`.
    async fn fetch_page(&self, range: MissingRange) -> Option<HistoryBatch> {
        let (after, upto) = (range.first - 1, range.last);
        let request = match range.kind {
            SequenceKind::Ends => SyncRequest::Ends { after, upto },
            SequenceKind::Facts => SyncRequest::Facts { after, upto },
        };
        let peers = self.peers.borrow().clone();
        for peer in peers {
            let Some(bytes) = (self.send_request)(peer, request).await else { continue };
            let Ok(reply) = codec::decode::<SyncReply>(&bytes) else { continue };
            if let Some(batch) = self.to_batch(peer, reply, after, upto).await {
                return Some(batch);
            }
        }
        None
    }

    /// Checks an answer and converts it into a batch. Returns `None` if the answer is invalid or has nothing new.
    async fn to_batch(&self, peer: NodeId, reply: SyncReply, after: u64, upto: u64) -> Option<HistoryBatch> {
        let mut batch = HistoryBatch { is_whole: true, ..HistoryBatch::default() };
        match reply {
            SyncReply::Ends { through, rows } if through > after && through <= upto => {
                for row in rows {
                    let SyncRow { order, head, body } = row;
                    let body = match body {
                        SyncRowBody::None => None,
                        SyncRowBody::Whole(body) => Some(body),
                        SyncRowBody::Long => Some(self.fetch_body(peer, order).await?),
                    };
                    let job = JobRow::read(&head, body.as_deref())?;
                    let is_requested =
                        job.ending.is_some_and(|ending| ending.number > after && ending.number <= through);
                    if job.order != order || !is_requested {
                        return None;
                    }
                    batch.put(Arc::new(job));
                }
            }
            SyncReply::Facts { through, forgotten, facts } if through > after && through <= upto => {
                let mut number = after.max(forgotten);
                batch.forgotten_facts = forgotten;
                for fact in facts {
                    number += 1;
                    if fact.number != number || number > through {
                        return None;
                    }
                    batch.add_fact(&Arc::new(fact), None);
                }
            }
            _ => return None,
        }
        Some(batch)
    }

    async fn fetch_body(&self, peer: NodeId, order: u64) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let offset = body.len() as u64;
            let bytes = (self.send_request)(peer, SyncRequest::Body { order, offset }).await?;
            let Ok(SyncReply::Body { whole_bytes, part }) = codec::decode(&bytes) else { return None };
            body.extend_from_slice(&part);
            if body.len() as u64 >= whole_bytes {
                return (body.len() as u64 == whole_bytes).then_some(body);
            }
            if part.is_empty() || body.len() > BODY_BYTES {
                return None;
            }
        }
    }
}
