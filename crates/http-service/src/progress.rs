//! Timeouts that go on while a request makes progress, as a large one does on a slow link.
//!
//! A client cannot see data that travels between the nodes. So when its timeout is over, it asks the node at [`PATH`].

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::stream;
use parking_lot::Mutex;
use protocol::limits::{SLOWEST_LINK_MBIT, TRANSFER_WAIT_MS, WRITE_TIMEOUT_MS};
use reqwest::{Response, ResponseBuilderExt as _};
use tokio::time::{Instant, timeout};

/// Where a node says whether data is on its way.
pub(crate) const PATH: &str = "/api/v1/progress";
/// Longest time between two checks for progress, and the time limit for the node's answer.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node reports progress after its end. A request may then still use its usual time.
pub const REPORTED_FOR: Duration = Duration::from_millis(WRITE_TIMEOUT_MS);
/// The most by which a node extends a timeout. Its event loop gives up before.
pub const MAX_EXTENSION: Duration = Duration::from_millis(TRANSFER_WAIT_MS + 3 * WRITE_TIMEOUT_MS);
/// A request body makes progress if so much of it arrives between two checks.
const BODY_STEP_BYTES: usize = 16 << 10;

/// When a large request body has last grown in this process.
pub static BODY_PROGRESS: LastProgress = LastProgress(Mutex::new(None));

/// The time of the last progress.
#[derive(Debug, Default)]
pub struct LastProgress(Mutex<Option<Instant>>);

impl LastProgress {
    /// Notes progress now.
    pub fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Whether there was progress within this time.
    pub fn is_within(&self, time: Duration) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < time)
    }
}

/// Waits for `work` for the time `first`, and then for at most `extension` while there is progress. `None` if the time is over.
pub async fn wait<T, Check: Future<Output = bool>>(
    work: impl Future<Output = T>,
    first: Duration,
    extension: Duration,
    has_progress: impl Fn() -> Check,
) -> Option<T> {
    let mut work = pin!(work);
    let mut step = first;
    let mut extended_at = None;
    loop {
        if let Ok(done) = timeout(step, &mut work).await {
            return Some(done);
        }
        let goes_on = tokio::select! {
            done = &mut work => return Some(done),
            goes_on = has_progress() => goes_on,
        };
        if !goes_on || extended_at.get_or_insert_with(Instant::now).elapsed() >= extension {
            return None;
        }
        step = first.min(CHECK_INTERVAL);
    }
}

/// Counts the bytes of a request body.
#[derive(Debug, Default)]
pub struct BodyProgress {
    unchecked_bytes: AtomicUsize,
}

impl BodyProgress {
    /// Counts bytes that have arrived.
    pub fn add(&self, bytes: usize) {
        if self.unchecked_bytes.fetch_add(bytes, Ordering::Relaxed) >= BODY_STEP_BYTES {
            BODY_PROGRESS.note();
        }
    }

    /// Waits for `reading` for the time `first`, and then while the body grows.
    pub async fn wait<T>(&self, reading: impl Future<Output = T>, first: Duration) -> Option<T> {
        let has_grown = || async { self.unchecked_bytes.swap(0, Ordering::Relaxed) >= BODY_STEP_BYTES };
        wait(reading, first, MAX_EXTENSION, has_grown).await
    }
}

/// Waits for the head of an answer for the time `first` after the request's body can have arrived, and then while the node reports
/// progress.
pub(crate) async fn wait_for_answer<T, Check: Future<Output = bool>>(
    answer: impl Future<Output = T>,
    body_bytes: usize,
    first: Duration,
    has_progress: impl Fn() -> Check,
) -> Option<T> {
    let upload = Duration::from_micros(8 * body_bytes as u64 / SLOWEST_LINK_MBIT);
    // The node may wait for the body and then for the other nodes, and its refusal names the reason.
    wait(answer, first + upload, 2 * MAX_EXTENSION, has_progress).await
}

/// Whether the answer to a request for [`PATH`] reports progress.
pub(crate) async fn is_reported(answer: impl Future<Output = reqwest::Result<Response>>) -> bool {
    let read = async { answer.await?.json::<api_types::TransferProgress>().await };
    matches!(timeout(CHECK_INTERVAL, read).await, Ok(Ok(progress)) if progress.transferring)
}

/// Lets the body of an answer fail if nothing of it arrives for this time.
pub(crate) fn with_idle_timeout(mut answer: Response, idle_timeout: Duration) -> Response {
    let head = axum::http::Response::builder().status(answer.status()).url(answer.url().clone());
    let Ok(mut head) = head.body(()) else { return answer };
    *head.headers_mut() = std::mem::take(answer.headers_mut());
    let chunks = stream::try_unfold(answer, move |mut answer| async move {
        let chunk = timeout(idle_timeout, answer.chunk()).await?.map_err(io::Error::other)?;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk, answer)))
    });
    head.map(|()| reqwest::Body::wrap_stream(chunks)).into()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::StreamExt as _;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_the_progress_or_at_its_limit() {
        for (progress_s, waited_s) in [(0, 15), (32, 35), (1_000, 115)] {
            let began = Instant::now();
            let has_progress = || ready(began.elapsed().as_secs() < progress_s);
            assert_eq!(wait(pending::<()>(), 15 * SECOND, 100 * SECOND, has_progress).await, None);
            assert_eq!(began.elapsed().as_secs(), waited_s);
        }
        let during_the_check = wait(sleep(2 * SECOND), SECOND, SECOND, pending::<bool>).await;
        assert_eq!(during_the_check, Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_body_is_awaited_unless_it_only_trickles() {
        for (bytes_a_second, is_read) in [(10_000, true), (1_000, false)] {
            let progress = BodyProgress::default();
            let reading = async {
                for _ in 0..100 {
                    sleep(SECOND).await;
                    progress.add(bytes_a_second);
                }
            };
            assert_eq!(progress.wait(reading, 30 * SECOND).await.is_some(), is_read);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_is_read_unless_it_stalls() {
        let read = |pauses_s: [u32; 3]| {
            let chunks = stream::iter(pauses_s).then(|pause_s| async move {
                sleep(pause_s * SECOND).await;
                Ok::<_, io::Error>("x")
            });
            let answer = axum::http::Response::new(reqwest::Body::wrap_stream(chunks));
            with_idle_timeout(answer.into(), 15 * SECOND).text()
        };
        assert_eq!(read([14, 14, 14]).await.unwrap(), "xxx");
        assert!(read([1, 16, 1]).await.unwrap_err().is_timeout());
    }
}
