//! Points in time, as RFC 3339 writes them.

use alloc::format;
use alloc::string::{String, ToString};

use jiff::Timestamp;
use jiff::tz::Offset;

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

/// The month of a time in UTC, counted from January of the year 0.
#[must_use]
pub fn month_of(wall_ms: u64) -> u32 {
    let time = Timestamp::from_second((wall_ms / 1_000).cast_signed()).unwrap_or(Timestamp::MAX);
    let date = Offset::UTC.to_datetime(time);
    u32::from(date.year().unsigned_abs()) * 12 + u32::from(date.month().unsigned_abs()) - 1
}

/// Formats such a month: `2027-03`.
#[must_use]
pub fn text_of_month(month: u32) -> String {
    format!("{:04}-{:02}", month / 12, month % 12 + 1)
}

/// Parses a month from 1970 on, as [`text_of_month`] writes it.
#[must_use]
pub fn parse_month(text: &str) -> Option<u32> {
    parse_time(&format!("{text}-01T00:00:00Z")).map(month_of).filter(|month| text_of_month(*month) == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_ends_with_its_last_millisecond_in_utc() {
        let new_year_ms = parse_time("2027-01-01T00:00:00Z").unwrap();
        assert_eq!([new_year_ms - 1, new_year_ms].map(month_of).map(text_of_month), ["2026-12", "2027-01"]);
        assert_eq!(parse_month("2027-01"), Some(month_of(new_year_ms)));
        assert_eq!(["", "2027", "2027-1", "2027-13", "2027-01-01", "1969-12"].map(parse_month), [None; 6]);
    }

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
