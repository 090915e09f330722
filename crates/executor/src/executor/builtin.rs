//! Built-in classes, which every node serves: `echo`, `sleep`, `burn`, `hash`. They run inside the node process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use protocol::{FailureReason, Outcome};
use sha2::{Digest, Sha256};
use system::clock::thread_cpu_time;
use text::parse_seconds_or_duration_ms;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::os::moment::Moment;
use crate::runner::running::{RunningAttempt, timeout_text};
use crate::supervisor::lower_priority;

/// Payloads of at least this size are hashed on a blocking thread instead of the runtime's threads.
const HASH_BLOCKING_BYTES: usize = 16 << 10;
/// Rounds of arithmetic between two checks of the clock. They take some tens of microseconds.
const BURN_ROUNDS: u64 = 20_000;

/// Returns the outcome of a class that takes no time (`echo`). Returns `None` for other classes.
pub(crate) fn at_once(class: &str, payload: &Bytes) -> Option<Outcome> {
    (class == "echo").then(|| Outcome::success(payload.clone()))
}

/// Runs an attempt of a built-in class. Returns `None` if the class is not built in, or is `echo`.
pub(crate) async fn run(
    class: &str,
    payload: &Bytes,
    timeout_ms: Option<u64>,
    running: &RunningAttempt,
) -> Option<Outcome> {
    Some(match class {
        "hash" => hash(payload.clone()).await,
        "sleep" => match duration_ms(class, payload) {
            Ok(ms) => sleep(ms, payload, timeout_ms, running).await,
            Err(error) => Outcome::failure(FailureReason::Exit, error),
        },
        "burn" => match duration_ms(class, payload) {
            Ok(ms) => spin_cpu(ms, payload, timeout_ms, running).await,
            Err(error) => Outcome::failure(FailureReason::Exit, error),
        },
        _ => return None,
    })
}

fn duration_ms(class: &str, payload: &[u8]) -> Result<u64, String> {
    let text = std::str::from_utf8(payload).map_err(|_| format!("the payload of {class} is not text"))?;
    parse_seconds_or_duration_ms(text).map_err(|error| {
        let shown: String = text.chars().take(40).collect();
        format!("the payload of {class} is seconds or a duration, this is {shown:?}: {error}")
    })
}

async fn hash(payload: Bytes) -> Outcome {
    let digest = |payload: &[u8]| Bytes::from(hex::encode(Sha256::digest(payload)));
    if payload.len() < HASH_BLOCKING_BYTES {
        return Outcome::success(digest(&payload));
    }
    match spawn_blocking(move || digest(&payload)).await {
        Ok(hex) => Outcome::success(hex),
        Err(error) => Outcome::failure(FailureReason::Exit, format!("hashing did not end: {error}")),
    }
}

async fn sleep(ms: u64, payload: &Bytes, timeout_ms: Option<u64>, running: &RunningAttempt) -> Outcome {
    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(ms).saturating_sub(running.ran_before)) => {
            Outcome::success(payload.clone())
        }
        outcome = interrupted(timeout_ms, running.began, running) => outcome,
    }
}

/// Uses processor time on a separate thread, which regularly checks whether it must stop.
async fn spin_cpu(ms: u64, payload: &Bytes, timeout_ms: Option<u64>, running: &RunningAttempt) -> Outcome {
    let stop = Arc::new(AtomicBool::new(false));
    let (done, mut ended) = oneshot::channel();
    let flag = Arc::clone(&stop);
    let thread = std::thread::Builder::new().name("burn".into()).spawn(move || {
        lower_priority();
        // The receiver is gone only when the node is stopping.
        let _ = done.send(burn_cpu(ms, &flag));
    });
    if let Err(error) = thread {
        return Outcome::failure(FailureReason::Exit, format!("cannot start a thread for burn: {error}"));
    }
    let interruption = tokio::select! {
        _ = &mut ended => None,
        // After a handover the work begins again, and so does its time limit.
        interruption = interrupted(timeout_ms, Moment::now(), running) => Some(interruption),
    };
    let Some(mut interruption) = interruption else {
        return Outcome { cpu_ms: Some(ms), ..Outcome::success(payload.clone()) };
    };
    stop.store(true, Ordering::Relaxed);
    interruption.cpu_ms = ended.await.ok();
    interruption
}

/// Computes until this thread has used `ms` of processor time or is stopped. Returns the time used, in milliseconds.
fn burn_cpu(ms: u64, stop: &AtomicBool) -> u64 {
    let mut number = 1_u64;
    loop {
        let spent_ms = thread_cpu_time().as_millis() as u64;
        if spent_ms >= ms || stop.load(Ordering::Relaxed) {
            return spent_ms;
        }
        for round in 0..BURN_ROUNDS {
            number = std::hint::black_box(number.rotate_left(7) ^ round);
        }
    }
}

/// Waits until the attempt times out or is cancelled, and returns its outcome.
async fn interrupted(timeout_ms: Option<u64>, began: Moment, running: &RunningAttempt) -> Outcome {
    tokio::select! {
        biased;
        outcome = running.cancelled() => outcome,
        ms = running.limit.struck(began, timeout_ms) => Outcome::failure(FailureReason::Timeout, timeout_text(ms)),
    }
}
