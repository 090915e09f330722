//! Values that people write: durations like `250ms`, `10s`, `1d` and `1h30m`, and decimal amounts like `2` or `0.5`, stored in
//! thousandths to avoid floating-point numbers.

use alloc::format;
use alloc::string::{String, ToString};

/// Longest duration that any field accepts: a year.
pub const DURATION_MS: u64 = 366 * 24 * 3600 * 1000;

/// The text is not a valid duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// Not a number with a unit.
    #[error("must be a duration such as 250ms, 10s, 5m, 2h, 1d or 1h30m")]
    Malformed,
    /// Longer than a year.
    #[error("must be at most 366 days")]
    TooLong,
}

/// Parses a duration into milliseconds. Fractions down to a millisecond are allowed (`0.2s`), and several parts in
/// descending order of their units.
///
/// # Errors
/// [`DurationError`] if the text is malformed or the duration too long.
pub fn parse_ms(text: &str) -> Result<u64, DurationError> {
    let mut rest = text.trim();
    let (mut total_ms, mut last_unit_ms) = (0_u64, u64::MAX);
    while !rest.is_empty() {
        let unit_at = rest.find(|c: char| c.is_ascii_alphabetic()).ok_or(DurationError::Malformed)?;
        let (number, from_unit) = rest.split_at(unit_at);
        let unit_end = from_unit.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(from_unit.len());
        let unit_ms = match &from_unit[..unit_end] {
            "ms" => 1,
            "s" => 1_000,
            "m" | "min" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return Err(DurationError::Malformed),
        };
        if unit_ms >= last_unit_ms {
            return Err(DurationError::Malformed);
        }
        total_ms = total_ms.saturating_add(scaled(number.trim_end(), unit_ms)?);
        last_unit_ms = unit_ms;
        rest = from_unit[unit_end..].trim_start();
    }
    match total_ms {
        _ if last_unit_ms == u64::MAX => Err(DurationError::Malformed),
        DURATION_MS.. if total_ms > DURATION_MS => Err(DurationError::TooLong),
        _ => Ok(total_ms),
    }
}

/// Parses plain seconds (`0.2`, `3`) or a duration (`37ms`), as in the payloads of `sleep` and `burn`.
///
/// # Errors
/// [`DurationError`] if the text is neither, or the duration too long.
pub fn parse_seconds_or_duration_ms(text: &str) -> Result<u64, DurationError> {
    let text = text.trim();
    if text.ends_with(|c: char| c.is_ascii_alphabetic()) { parse_ms(text) } else { scaled(text, 1_000) }
}

/// Computes `digits[.digits]` times `unit_ms` without floating-point numbers.
fn scaled(number: &str, unit_ms: u64) -> Result<u64, DurationError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !digits(whole) || !digits(fraction) {
        return Err(DurationError::Malformed);
    }
    let mut total_ms = 0_u64;
    for digit in whole.bytes() {
        total_ms = total_ms
            .checked_mul(10)
            .and_then(|t| t.checked_add(u64::from(digit - b'0')))
            .filter(|t| *t <= DURATION_MS)
            .ok_or(DurationError::TooLong)?;
    }
    total_ms = total_ms.saturating_mul(unit_ms);
    let mut digit_ms = unit_ms;
    for digit in fraction.bytes().take(9) {
        digit_ms /= 10;
        total_ms = total_ms.saturating_add(u64::from(digit - b'0') * digit_ms);
    }
    if total_ms > DURATION_MS { Err(DurationError::TooLong) } else { Ok(total_ms) }
}

/// Parses an amount from 0 to `max` with at most three decimals into thousandths. Zeros after the third decimal are
/// allowed. `None`: the text is no such number.
#[must_use]
pub fn parse_milli(text: &str, max: u64) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(fraction) {
        return None;
    }
    let fraction = fraction.trim_end_matches('0');
    if fraction.len() > 3 {
        return None;
    }
    let thousandths =
        fraction.bytes().chain(*b"000").take(3).fold(0, |sum, b| sum * 10 + u64::from(b - b'0'));
    let milli = whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(thousandths)?;
    (milli <= max.saturating_mul(1_000)).then_some(milli)
}

/// Writes a duration as [`parse_ms`] reads it, in its largest whole unit.
#[must_use]
pub fn exact_duration(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let unit = units.into_iter().find(|(unit_ms, _)| ms > 0 && ms.is_multiple_of(*unit_ms));
    let (unit_ms, name) = unit.unwrap_or((1, "ms"));
    format!("{}{name}", ms / unit_ms)
}

/// Formats thousandths as a decimal number: `2`, `0.5`.
#[must_use]
pub fn text_of_milli(milli: u64) -> String {
    let (whole, fraction) = (milli / 1_000, milli % 1_000);
    if fraction == 0 {
        return whole.to_string();
    }
    let text = format!("{whole}.{fraction:03}");
    text.trim_end_matches('0').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_people_write_them() {
        let cases = [
            ("250ms", 250),
            ("10s", 10_000),
            ("0.2s", 200),
            ("5m", 300_000),
            ("1.5h", 5_400_000),
            ("1d", 86_400_000),
            ("1h30m", 5_400_000),
            ("2m 0.5s", 120_500),
        ];
        for (text, ms) in cases {
            assert_eq!(parse_ms(text), Ok(ms), "{text}");
        }
        for text in [
            "",
            "5",
            "ms",
            "-1s",
            "1 fortnight",
            "1e3s",
            ".s",
            "999999999999999999999d",
            "5m1h",
            "1h1h",
            "1h30",
        ] {
            assert!(parse_ms(text).is_err(), "{text}");
        }
        assert_eq!(parse_ms("400d"), Err(DurationError::TooLong));
    }

    #[test]
    fn a_sleep_payload_is_seconds_or_a_duration() {
        assert_eq!(parse_seconds_or_duration_ms("0.2"), Ok(200));
        assert_eq!(parse_seconds_or_duration_ms(" 3\n"), Ok(3_000));
        assert_eq!(parse_seconds_or_duration_ms("37ms"), Ok(37));
        assert!(parse_seconds_or_duration_ms("soon").is_err());
    }

    #[test]
    fn amounts_read_down_to_thousandths_and_are_shown_as_written() {
        for (text, milli) in [("0", 0), ("2", 2_000), ("0.5", 500), ("1.25", 1_250), ("7.001", 7_001)] {
            assert_eq!(parse_milli(text, 10), Some(milli), "{text}");
            assert_eq!(text_of_milli(milli), text);
        }
        assert_eq!(parse_milli("10.000000", 10), Some(10_000));
    }

    #[test]
    fn what_is_negative_huge_too_fine_or_no_number_is_refused() {
        let bad =
            ["", ".", "1.", ".5", "-1", "+1", "1e3", "10.001", "0.0001", "1,5", " 1", "18446744073709551615"];
        for text in bad {
            assert_eq!(parse_milli(text, 10), None, "{text:?}");
        }
        assert_eq!(parse_milli("18446744073709551615", u64::MAX), None, "it has no thousandths");
    }
}
