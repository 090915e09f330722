//! Wall time, and the processor time of a thread.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::ClockId;

/// Wall time in milliseconds since 1970, for display and calendars only.
pub fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a wall time as RFC 3339 in UTC with milliseconds.
pub fn time_text(wall_ms: u64) -> String {
    let last_writable_ms = 253_402_300_799_999; // the end of the year 9999
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(wall_ms.min(last_writable_ms)))
        .to_string()
}

/// Processor time that this thread has used. Waiting for the disk or for a processor does not count.
pub fn thread_cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}
