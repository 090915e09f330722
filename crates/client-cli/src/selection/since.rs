//! `--since`: a moment of the past as people type it.

use calendar::{Zone, parse_past_time};
use jiff::Timestamp;
use system::clock::wall_ms;

/// Converts the value of `--since` to that of the parameter `from`. A time without an offset is one of this machine's zone.
pub(crate) fn parse_since(text: &str) -> Result<String, String> {
    let now_ms = wall_ms();
    from_parameter(text, &Zone::of_machine(now_ms), now_ms)
}

fn from_parameter(text: &str, zone: &Zone, now_ms: u64) -> Result<String, String> {
    // A duration counts back from the node's clock, so that a wrong one here does no harm.
    if let Ok(ago_ms) = text::parse_ms(text.trim_start_matches('-').trim_end_matches(" ago")) {
        return Ok(format!("-{ago_ms}ms"));
    }
    // Log stores up to 0.3.0 take only UTC.
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time.to_string());
    }
    let forms = "must be a duration such as 2h or 7d, or a time: 06:00, today, yesterday, 'yesterday 18:00', mon, 2027-03-01";
    match parse_past_time(text, zone, now_ms).ok_or(forms)? {
        at_ms if at_ms > now_ms => Err("this time is in the future".to_string()),
        at_ms => Ok(text::text_of_time(at_ms)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_one_of_the_users_zone_and_a_duration_is_left_to_the_node() {
        let zone: Zone = "Europe/Prague".parse().unwrap();
        let from = |text| from_parameter(text, &zone, text::parse_time("2027-03-01T12:00:00Z").unwrap());
        for text in ["2h", "-2h", "2h ago"] {
            assert_eq!(from(text).as_deref(), Ok("-7200000ms"));
        }
        assert_eq!(from("06:00").as_deref(), Ok("2027-03-01T05:00:00Z"));
        assert_eq!(from("yesterday").as_deref(), Ok("2027-02-27T23:00:00Z"));
        assert_eq!(from("2027-03-01T03:30:00.25+01:00").as_deref(), Ok("2027-03-01T02:30:00.25Z"));
        assert!(
            from("today 18:00").unwrap_err().contains("future") && from("6").is_err() && from("").is_err()
        );
    }
}
