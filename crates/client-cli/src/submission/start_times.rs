//! When a job may start: the flags `--in`, `--at` and `--expires`, and the time that the answer names.

use std::convert::Infallible;

use api_types::Job;
use calendar::{TimeError, Zone, parse_typed_time};
use clap::Args;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use system::clock::wall_ms;

/// The earliest and the latest time to start a job.
#[derive(Debug, Default, Args)]
pub(crate) struct StartFlags {
    /// Start after this time, such as 10m
    #[arg(long = "in", value_name = "DURATION", conflicts_with = "at")]
    pub(crate) delay: Option<String>,
    /// Start at this time, such as 02:30, 'fri 18:00' or '2027-03-01 02:30'
    #[arg(long, value_name = "TIME", value_parser = parse_at)]
    pub(crate) at: Option<String>,
    /// Fail if the job has not started by then, such as 1h, or a time as for --at
    #[arg(long, value_name = "TIME", value_parser = parse_expiry)]
    pub(crate) expires: Option<String>,
}

/// Converts the value of `--at` to the RFC 3339 time that the cluster accepts. A time without an offset is one of this machine's zone.
fn parse_at(text: &str) -> Result<String, String> {
    let now_ms = wall_ms();
    time_after(text, &Zone::of_machine(now_ms), now_ms)
}

fn time_after(text: &str, zone: &Zone, now_ms: u64) -> Result<String, String> {
    // A complete time may be past, because a script may be late. Typed by hand, a past one is a mistake.
    if text::parse_time(text).is_some() {
        return Ok(text.to_string());
    }
    let at_ms = parse_typed_time(text, zone, now_ms).map_err(|error| error.to_string())?.at_ms;
    if at_ms < now_ms {
        return Err("this time is over".to_string());
    }
    Ok(text::text_of_time(at_ms))
}

/// Converts a time as `--at` does. Anything else is a duration, which the cluster checks.
fn parse_expiry(text: &str) -> Result<String, Infallible> {
    Ok(parse_at(text).unwrap_or_else(|_| text.to_string()))
}

/// Converts the value of `--until`: a time as for `--at`, or a day, which means its beginning. A duration is left to the cluster.
pub(crate) fn parse_until(text: &str) -> Result<String, String> {
    if text::parse_ms(text).is_ok() {
        return Ok(text.to_string());
    }
    let now_ms = wall_ms();
    let (zone, midnight) = (Zone::of_machine(now_ms), format!("{text} 00:00"));
    let is_time = |text: &&str| parse_typed_time(text, &zone, now_ms) != Err(TimeError::Malformed);
    let time = [text, &midnight].into_iter().find(is_time).filter(|_| !text.trim().is_empty());
    let forms = "must be a duration such as 2h or 7d, or a time: 18:00, tomorrow, 'mon 08:00', 2027-03-01, '2027-03-01 08:00'";
    time_after(time.ok_or(forms)?, &zone, now_ms)
}

/// Says when a job that was just submitted starts, in the user's time zone. `None` if it may start at once.
pub(crate) fn start_notice(job: &Job) -> Option<String> {
    let start: Timestamp = job.not_before.as_ref().filter(|_| job.state == "scheduled")?.parse().ok()?;
    let now = ZonedDateTime::now().with_time_zone(TimeZone::system());
    Some(format!("scheduled, starts {}", time_text(start, &now)))
}

/// A time in the zone of `now`. The date is left out if it is today.
fn time_text(time: Timestamp, now: &ZonedDateTime) -> String {
    let time = time.to_zoned_datetime(now.time_zone().clone());
    let format = if time.date() == now.date() { "%H:%M:%S" } else { "%a %Y-%m-%d %H:%M:%S" };
    let zone = match time.time_zone().iana_name() {
        Some(name) => name.to_string(),
        None => time.strftime("%:z").to_string(),
    };
    format!("{} ({zone})", time.strftime(format))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_told_in_the_zone_of_the_user_with_its_date_unless_that_is_today() {
        let time = |text: &str| text.parse::<Timestamp>().expect("a time");
        let zone = TimeZone::fixed(jiff::tz::offset(1));
        let now = time("2027-03-01T13:00:05Z").to_zoned_datetime(zone);
        assert_eq!(time_text(time("2027-03-01T13:10:05Z"), &now), "14:10:05 (+01:00)");
        assert_eq!(time_text(time("2027-03-02T01:30:00Z"), &now), "Tue 2027-03-02 02:30:00 (+01:00)");
        let now = now.with_time_zone(TimeZone::UTC);
        assert_eq!(time_text(time("2027-03-01T13:10:05Z"), &now), "13:10:05 (UTC)");
    }

    #[test]
    fn only_a_job_that_waits_for_its_time_has_one_to_tell() {
        let job = |state: &str, not_before: Option<&str>| Job {
            state: state.into(),
            not_before: not_before.map(String::from),
            ..Job::default()
        };
        let told = start_notice(&job("scheduled", Some("2027-03-01T13:10:05.250Z")));
        assert!(told.is_some_and(|text| text.starts_with("scheduled, starts ")));
        assert_eq!(start_notice(&job("queued", None)), None);
    }

    #[test]
    fn a_typed_time_is_one_of_the_users_zone() {
        let zone: Zone = "Europe/Prague".parse().expect("a zone");
        let now_ms = 1_803_900_000_000; // 2027-03-01T12:20:00+01:00
        let at = |text| time_after(text, &zone, now_ms);
        assert_eq!(at("02:30").as_deref(), Ok("2027-03-02T01:30:00Z"));
        assert_eq!(at("2027-03-01T02:30:00+01:00").as_deref(), Ok("2027-03-01T02:30:00+01:00"));
        assert_eq!(at("2027-03-01 02:30"), Err("this time is over".to_string()));
        assert!(at("3/4/2027").is_err());
        assert_eq!(parse_expiry("2h").as_deref(), Ok("2h"));
    }
}
