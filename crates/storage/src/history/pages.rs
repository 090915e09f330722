//! The job history as the pages of a backup, and back. They are encoded as the answers to other nodes are.

use std::sync::Arc;
use std::time::Duration;

use protocol::codec;

use super::History;
use super::backlog::HistoryBatch;
use super::limits::{PAGE_BYTES, PAGE_ROWS};
use super::missing_ranges::SequenceKind;
use super::rows::JobRow;
use super::sync::{SyncReply, SyncRow, SyncRowBody};
use super::tables::signed;
use crate::error::HistoryError;

/// Some consecutive job ends or facts.
#[derive(Debug, Default)]
pub(crate) struct HistoryPage {
    /// The next page begins after this number.
    pub(crate) through: u64,
    /// How many it holds. Those past their retention are left out.
    pub(crate) items: u64,
    /// How many it passes over because this node lacks them.
    pub(crate) missing: u64,
    pub(crate) bytes: Vec<u8>,
}

impl History {
    /// Waits until everything up to this fact is in the tables. Every change of a job is a fact. Returns false after `patience`.
    pub async fn wait_until_written(&self, last_fact: u64, patience: Duration) -> bool {
        let mut progress = self.progress();
        let written = progress.wait_for(|progress| progress.last_fact >= last_fact);
        tokio::time::timeout(patience, written).await.is_ok_and(|written| written.is_ok())
    }

    /// The numbers up to which job ends and facts have been deleted from the tables.
    pub(crate) async fn forgotten(&self) -> Result<(u64, u64), HistoryError> {
        Ok(sqlx::query_as("SELECT forgotten, forgotten_facts FROM about").fetch_one(&self.0.pool).await?)
    }

    /// The first page of the numbers above `after` and up to `upto`, which must be written.
    pub(crate) async fn page(
        &self,
        kind: SequenceKind,
        after: u64,
        upto: u64,
    ) -> Result<HistoryPage, HistoryError> {
        let missing = self.0.progress.borrow().missing.clone();
        let upto = match missing.iter().find(|range| range.kind == kind && range.last > after) {
            Some(range) if range.first <= after + 1 => {
                let through = range.last.min(upto);
                return Ok(HistoryPage { through, missing: through - after, ..HistoryPage::default() });
            }
            Some(range) => upto.min(range.first - 1),
            None => upto,
        };
        match kind {
            SequenceKind::Ends => self.page_of_jobs(after, upto).await,
            SequenceKind::Facts => self.page_of_facts(after, upto).await,
        }
    }

    async fn page_of_jobs(&self, after: u64, upto: u64) -> Result<HistoryPage, HistoryError> {
        // Sizes first, so that no more long data is read than the page takes.
        let sql = "SELECT ended, length(head) + coalesce(length(body), 0) FROM jobs LEFT JOIN bodies ON bodies.ord = jobs.ord \
                   WHERE ended > ? AND ended <= ? ORDER BY ended LIMIT ?";
        let sizes = sqlx::query_as(sql).bind(signed(after)).bind(signed(upto)).bind(signed(PAGE_ROWS));
        let sizes: Vec<(u64, u64)> = sizes.fetch_all(&self.0.pool).await?;
        let (mut through, mut bytes) = (upto, 0);
        for (ended, row_bytes) in sizes {
            (through, bytes) = (ended, bytes + row_bytes);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        let sql = "SELECT jobs.ord, head, body FROM jobs LEFT JOIN bodies ON bodies.ord = jobs.ord \
                   WHERE ended > ? AND ended <= ? ORDER BY ended";
        let found = sqlx::query_as(sql).bind(signed(after)).bind(signed(through));
        let found: Vec<(u64, Vec<u8>, Option<Vec<u8>>)> = found.fetch_all(&self.0.pool).await?;
        let row = |(order, head, body): (_, _, Option<_>)| SyncRow {
            order,
            head,
            body: body.map_or(SyncRowBody::None, SyncRowBody::Whole),
        };
        let rows: Vec<SyncRow> = found.into_iter().map(row).collect();
        let items = rows.len() as u64;
        Ok(HistoryPage {
            through,
            items,
            missing: 0,
            bytes: codec::encode(&SyncReply::Ends { through, rows }),
        })
    }

    async fn page_of_facts(&self, after: u64, upto: u64) -> Result<HistoryPage, HistoryError> {
        let mut facts = self.facts_after(after, PAGE_ROWS as usize).await?.facts;
        facts.retain(|fact| fact.number <= upto);
        let through = match facts.last() {
            Some(last) => last.number,
            // They are past their retention.
            None => self.forgotten().await?.1.min(upto),
        };
        let items = facts.len() as u64;
        let bytes = codec::encode(&SyncReply::Facts { through, forgotten: 0, facts });
        Ok(HistoryPage { through, items, missing: 0, bytes })
    }
}

impl HistoryBatch {
    /// Decodes a page. Returns `None` if it is none.
    pub(crate) fn of_page(bytes: &[u8]) -> Option<Self> {
        let mut batch = Self { is_whole: true, ..Self::default() };
        match codec::decode(bytes).ok()? {
            SyncReply::Ends { through, rows } => {
                batch.last_end = through;
                for SyncRow { head, body, .. } in &rows {
                    let body = match body {
                        SyncRowBody::None => None,
                        SyncRowBody::Whole(body) => Some(body.as_slice()),
                        SyncRowBody::Long => return None,
                    };
                    batch.put(Arc::new(JobRow::read(head, body)?));
                }
            }
            SyncReply::Facts { through, facts, .. } => {
                batch.last_fact = through;
                facts.into_iter().for_each(|fact| batch.add_fact(&Arc::new(fact), None));
            }
            SyncReply::Body { .. } => return None,
        }
        Some(batch)
    }
}
