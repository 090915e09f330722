//! Durations, sizes and times as Slurm reads and writes them.

use jiff::civil::{DateTime, Time};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

use crate::options::split;

/// A time limit in seconds, rounded up to whole minutes. 0 means none.
#[must_use]
pub fn time_limit(text: &str) -> Option<u64> {
    if ["infinite", "unlimited", "-1"].contains(&&*text.to_lowercase()) {
        return Some(0);
    }
    let parts: Vec<u32> =
        text.replacen('-', ":", 1).split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let units: &[u64] = match (split(text, '-'), parts.len()) {
        ((days, Some(_)), ..=4) if !days.contains(':') => &[86_400, 3_600, 60, 1],
        ((_, None), ..=2) => &[60, 1],
        ((_, None), 3) => &[3_600, 60, 1],
        _ => return None,
    };
    Some(
        parts
            .into_iter()
            .zip(units)
            .map(|(part, unit)| u64::from(part) * unit)
            .sum::<u64>()
            .next_multiple_of(60),
    )
}

/// A duration as `squeue` writes it.
pub(crate) fn short_duration(seconds: u64) -> String {
    match seconds / 3_600 {
        0 => format!("{}:{:02}", seconds / 60, seconds % 60),
        hours @ ..24 => format!("{hours}:{:02}:{:02}", seconds / 60 % 60, seconds % 60),
        _ => duration(seconds),
    }
}

/// A duration as `sacct` writes it.
pub(crate) fn duration(seconds: u64) -> String {
    let days = if seconds < 86_400 { String::new() } else { format!("{}-", seconds / 86_400) };
    format!("{days}{:02}:{:02}:{:02}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60)
}

/// The number at the beginning of a text, and the rest.
fn number_and_unit(text: &str) -> Option<(u32, &str)> {
    let unit = text.trim_start_matches(|character: char| character.is_ascii_digit());
    Some((text.strip_suffix(unit)?.parse().ok()?, unit))
}

pub(crate) fn mebibytes(text: &str) -> Option<u64> {
    let (number, unit) = number_and_unit(text)?;
    let number = u64::from(number);
    match &*unit.to_uppercase() {
        "K" | "KB" => Some(number.div_ceil(1_024)),
        "" | "M" | "MB" => Some(number),
        "G" | "GB" => Some(number << 10),
        "T" | "TB" => Some(number << 20),
        _ => None,
    }
}

pub(crate) fn size(mebibytes: u64) -> String {
    match mebibytes.trailing_zeros() {
        u64::BITS => "0".into(),
        20.. => format!("{}T", mebibytes >> 20),
        10.. => format!("{}G", mebibytes >> 10),
        _ => format!("{mebibytes}M"),
    }
}

/// A typed time. A time of day is today's, or with `is_future` the next one.
pub(crate) fn moment(text: &str, now: &ZonedDateTime, is_future: bool) -> Option<Timestamp> {
    const UNITS: [(&str, i64); 5] =
        [("seconds", 1), ("minutes", 60), ("hours", 3_600), ("days", 86_400), ("weeks", 604_800)];
    let at_time = |time: Time| {
        let day = if is_future && time < now.time() { now.date().tomorrow().ok()? } else { now.date() };
        Some(day.to_datetime(time))
    };
    let local: DateTime = match &*text.to_lowercase() {
        "now" => return Some(now.timestamp()),
        relative if relative.starts_with("now+") || relative.starts_with("now-") => {
            let (count, unit) = number_and_unit(&relative[4..])?;
            let seconds = i64::from(count) * UNITS.iter().find(|(name, _)| name.starts_with(unit))?.1;
            let seconds = if relative.starts_with("now-") { -seconds } else { seconds };
            return now.timestamp().checked_add(SignedDuration::from_secs(seconds)).ok();
        }
        "today" => now.date().into(),
        "tomorrow" => now.date().tomorrow().ok()?.into(),
        "midnight" => at_time(Time::midnight())?,
        "noon" => at_time(Time::constant(12, 0, 0, 0))?,
        _ if text.contains('-') => text.parse().ok()?,
        _ => at_time(Time::strptime("%H:%M:%S", text).or_else(|_| Time::strptime("%H:%M", text)).ok()?)?,
    };
    now.time_zone().to_timestamp(local).ok()
}

/// A time in the zone of `now`.
#[must_use]
pub fn local_time(time: Timestamp, now: &ZonedDateTime) -> String {
    now.time_zone().to_datetime(time).strftime("%Y-%m-%dT%H:%M:%S").to_string()
}
