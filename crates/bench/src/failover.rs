//! Measures the longest gap between two confirmations while a client submits one job at a time and the leader is killed.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::Result;
use crate::limits::TRY_TIMEOUT;
use crate::load::LoadSlot;

/// Pause before the next node is tried.
const PAUSE: Duration = Duration::from_millis(5);

/// Submits for `time`, kills the leader after a third of it, and returns the longest gap in milliseconds. `addresses` begin with
/// the leader's: the client starts there, which is the worst case, and tries the next node when that fails.
pub(crate) async fn longest_gap_ms<S: LoadSlot>(
    addresses: &[String],
    time: Duration,
    connect: impl AsyncFn(&[String]) -> Result<Vec<S>>,
    kill: impl Future<Output = Result<()>>,
) -> Result<u64> {
    let client = async {
        let (began, mut last, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
        for address in addresses.chunks(1).cycle().take_while(|_| began.elapsed() < time) {
            if let Ok(Ok(mut slots)) = timeout(TRY_TIMEOUT, connect(address)).await
                && let Some(slot) = slots.first_mut()
            {
                while began.elapsed() < time && matches!(timeout(TRY_TIMEOUT, slot.once()).await, Ok(Ok(())))
                {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                }
            }
            sleep(PAUSE).await;
        }
        longest.max(last.elapsed())
    };
    let killer = async {
        sleep(time / 3).await;
        kill.await
    };
    let (gap, killed) = tokio::join!(client, killer);
    killed.map(|()| gap.as_millis() as u64)
}
