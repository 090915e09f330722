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

/// Reads a time in RFC 3339, or how long before `now_ms` it was: `2027-03-01T02:30:00+01:00`, `-15m` or `-1w`.
#[must_use]
pub fn parse_moment(text: &str, now_ms: u64) -> Option<u64> {
    let Some(ago) = text.strip_prefix('-') else { return text::parse_time(text) };
    let long = || u64::try_from(humantime::parse_duration(ago).ok()?.as_millis()).ok();
    Some(now_ms.saturating_sub(text::parse_ms(ago).ok().or_else(long)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_has_any_offset_or_unit() {
        let read = |text| parse_moment(text, 700_000_000);
        assert_eq!(["1970-01-01T01:00:01+01:00", "1970-01-01T00:00:01Z"].map(read), [Some(1_000); 2]);
        assert_eq!(["-1w", "-7d", "-168.0h", "-7days"].map(read), [Some(95_200_000); 4]);
        assert_eq!(["1w", "-", "1970-01-02"].map(read), [None; 3]);
    }
}
