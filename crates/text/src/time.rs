//! Points in time, as RFC 3339 writes them.

use alloc::string::{String, ToString};

use jiff::Timestamp;

/// Parses an RFC 3339 time with its offset, such as `2027-03-01T02:30:00+01:00`, into milliseconds since 1970. Earlier times
/// count as 1970. `None`: the text is no such time.
#[must_use]
pub fn parse_time(text: &str) -> Option<u64> {
    let time: Timestamp = text.parse().ok()?;
    Some(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

/// Formats a time for people: RFC 3339 in UTC, rounded up to a whole second.
#[must_use]
pub fn text_of_time(wall_ms: u64) -> String {
    let seconds = i64::try_from(wall_ms.div_ceil(1_000)).ok();
    let time = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_with_its_offset_and_written_in_utc() {
        for (text, utc) in [
            ("2027-03-01T02:30:00+01:00", "2027-03-01T01:30:00Z"),
            ("2027-03-01T02:30:00.250Z", "2027-03-01T02:30:01Z"),
            ("1969-12-31T23:59:59Z", "1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(parse_time(text).map(text_of_time).as_deref(), Some(utc), "{text}");
        }
        for bad in ["", "soon", "02:30", "2027-03-01", "2027-03-01T02:30:00", "2027-02-30T02:30:00Z", "10m"] {
            assert_eq!(parse_time(bad), None, "{bad}");
        }
        assert!(text_of_time(u64::MAX).starts_with("9999-"));
    }
}
