//! Fetches the facts of the ledger: at once from a leader whose lines say that there are new ones, and otherwise every second from the
//! node that has the newest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::client::Page;
use super::{FetchContext, Turns};
use crate::limits;
use crate::line::Line;
use crate::logging::LogHead;
use crate::record::CLUSTER;
use crate::store::input::StoreInput;
use crate::store::tables::{LostRange, StoreError};

pub(super) struct FactFetcher(pub(super) FetchContext);

impl FactFetcher {
    /// Asks until the store ends. A stopped store asks nobody.
    pub(super) async fn serve(self, mut stopped: watch::Receiver<bool>) {
        let (directory, mut was_told) = (&self.0.directory, false);
        let (mut turns, mut last_base) = (Turns::default(), None);
        while stopped.wait_for(|stopped| !*stopped).await.is_ok() && self.0.lines.strong_count() > 0 {
            let of_all = async {
                // A leader that falls silent may have failed, and then only the others have its last facts.
                let pause_ms = if was_told { limits::FETCH_FACTS_EVERY_MS } else { limits::FETCH_EVERY_MS };
                sleep(Duration::from_millis(pause_ms)).await;
                let mut bases = turns.take(&directory.bases(), limits::FACT_HEADS);
                bases.extend(last_base.clone());
                self.newest(bases).await
            };
            let newest;
            (newest, was_told) = tokio::select! {
                biased;
                bases = directory.bases_with_facts() => (self.newest(bases).await, true),
                newest = of_all => (newest, false),
            };
            if let Some((base, head)) = newest {
                // An error of the database ends this round only: the next one begins with what is stored then.
                let _ = self.fetch(&base, &head).await;
                last_base = Some(base);
            }
            sleep(Duration::from_millis(limits::FETCH_FACTS_EVERY_MS)).await;
        }
    }

    /// Returns the one of these nodes that has the newest facts.
    async fn newest(&self, bases: BTreeSet<String>) -> Option<(String, LogHead)> {
        let heads = join_all(bases.into_iter().map(async |base| {
            let query = format!("source=cluster&limit=1&after={}", i64::MAX);
            let page =
                timeout(Duration::from_millis(limits::FACT_HEAD_MS), self.0.client.page(&base, &query));
            let head = page.await.ok()??.head;
            head.ledger.is_some().then_some((base, head))
        }));
        heads.await.into_iter().flatten().max_by_key(|(_, head)| head.last)
    }

    async fn fetch(&self, base: &str, head: &LogHead) -> Result<(), StoreError> {
        let FetchContext { tables, directory, .. } = &self.0;
        let prefix = format!("{CLUSTER}#");
        let key: Arc<str> = Arc::from(format!("{prefix}{}", head.ledger.as_deref().unwrap_or_default()));
        let stored = tables.sources(&key).await?.into_iter().find(|(name, _)| **name == *key);
        if let Some(upto) = stored.map(|(_, upto)| upto).max(directory.arrived(&key)) {
            for gap in tables.open_gaps(&key).await? {
                self.fetch_range(base, &key, (gap.first - 1, gap.last), None).await;
            }
            self.fetch_range(base, &key, (upto, head.last), None).await;
        } else {
            // A new store does not read the whole past of a cluster. After a recovery by hand, the facts before it are known.
            let begin = head.last.saturating_sub(limits::FACTS_AT_FIRST).max(head.first.saturating_sub(1));
            let known = tables.newest_of(&prefix).await?.unwrap_or_default();
            self.fetch_range(base, &key, (begin, head.last), Some(known)).await;
        }
        Ok(())
    }

    /// Fetches the facts above the first number up to the last one. For a new ledger, `known` has the highest number and the newest
    /// time of the ledger before: facts up to both are the same in the new one.
    async fn fetch_range(
        &self,
        base: &str,
        key: &Arc<str>,
        (mut after, last): (u64, u64),
        known: Option<(u64, u64)>,
    ) {
        let mut begin = known.map(|_| after);
        // The next round fetches the rest.
        let mut left = limits::FETCH_FACTS_A_ROUND;
        while after < last && left > 0 {
            let query = format!("source=cluster&limit={}&after={after}", limits::FETCH_FACTS);
            let Some(Page { head, source, mut lines }) = self.0.client.page(base, &query).await else {
                return;
            };
            let is_known = |line: &Line| known.is_some_and(|(seq, ms)| line.seq <= seq && line.time_ms <= ms);
            let Some(upto) = lines.last().map(|line| line.seq).filter(|upto| *upto > after) else { return };
            if let Some(same) = lines.iter().take_while(|line| is_known(line)).last() {
                (after, begin) = (same.seq, Some(same.seq));
            }
            lines.retain(|line| *source == *CLUSTER && line.seq > after);
            // Old facts are deleted with their jobs. Others are only late, and their node has them soon.
            let gone = head.first.saturating_sub(1).min(last);
            let lost = lines.first().filter(|_| gone > after).map(|line| LostRange {
                source: Arc::clone(key),
                first: after + 1,
                last: gone,
                time_ms: line.time_ms,
            });
            self.0.directory.set_missing(CLUSTER, head.last.saturating_sub(upto));
            left = left.saturating_sub(lines.len());
            let (key, lost) = (Arc::clone(key), lost.into_iter().collect());
            if !lines.is_empty()
                && !self.0.send(StoreInput { key, begin, lines, lost, ..StoreInput::default() }).await
            {
                return;
            }
            after = upto;
        }
    }
}
