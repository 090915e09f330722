//! Moments as people type them.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::AmbiguousOffset;
use jiff::{Timestamp, ToSpan as _};

use crate::slot::{Note, Slot};
use crate::zone::{Zone, timestamp};

/// Days in which a time without a date is searched. A weekday comes back after seven, later if a zone skips a day.
const SEARCHED_DAYS: i64 = 15;

/// The text names no moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    /// Not one of the forms that [`parse_typed_time`] reads.
    #[error(
        "a time is 02:30, 18:00:30, tomorrow 02:30, fri 18:00, 2027-03-01 02:30 or 2027-03-01T02:30:00+01:00"
    )]
    Malformed,
    /// `today` with a time that is over.
    #[error("this time is over today; without the word today it means tomorrow")]
    Over,
}

/// Reads a moment as people type it: a wall-clock time in a zone with or without a day (`02:30`, `18:00:30`, `today 18:00`,
/// `tomorrow 02:30`, `fri 18:00`, `2027-03-01 02:30`), or RFC 3339.
///
/// Without a date, it is the next such time after `now_ms`. With one, it may be past. A time that clocks skip becomes the first
/// after the gap; of one that they show twice, it is the first that is still to come. The note says so.
///
/// # Errors
/// [`TimeError`] if the text is none of these.
pub fn parse_typed_time(text: &str, zone: &Zone, now_ms: u64) -> Result<Slot, TimeError> {
    let text = text.trim();
    if let Some(at_ms) = text::parse_time(text) {
        return Ok(Slot { at_ms, note: None });
    }
    let text = text.to_ascii_lowercase();
    let (day, time) = text.rsplit_once([' ', 't']).unwrap_or(("", &text));
    let time = parse_clock(time).ok_or(TimeError::Malformed)?;
    let now = timestamp(now_ms);
    let today = zone.rules().to_datetime(now).date();
    let on = |date: Date| resolve(date.to_datetime(time), zone, now);
    let next = |is_meant: &dyn Fn(Date) -> bool| {
        let days = (0..SEARCHED_DAYS).filter_map(|days| today.checked_add(days.days()).ok());
        days.filter(|date| is_meant(*date)).filter_map(on).find(|slot| slot.at_ms > now_ms)
    };
    let slot = match day.trim() {
        "" => next(&|_| true),
        "today" => match on(today) {
            Some(slot) if slot.at_ms <= now_ms => return Err(TimeError::Over),
            slot => slot,
        },
        "tomorrow" => today.tomorrow().ok().and_then(on),
        day => match day.parse() {
            Ok(date) => on(date),
            Err(_) if day.len() < 3 => None,
            Err(_) => next(&|date| date.strftime("%A").to_string().to_lowercase().starts_with(day)),
        },
    };
    slot.ok_or(TimeError::Malformed)
}

/// Reads a moment of the past as people type it: a wall-clock time, a day, or both (`06:00`, `today`, `yesterday 18:00`, `mon`,
/// `2027-03-01`), or RFC 3339. `None` if the text is none of these.
///
/// A day alone means its beginning. A time alone or with a weekday is the last such one up to `now_ms`.
#[must_use]
pub fn parse_past_time(text: &str, zone: &Zone, now_ms: u64) -> Option<u64> {
    let text = text.trim();
    if let Some(at_ms) = text::parse_time(text) {
        return Some(at_ms);
    }
    let text = text.to_ascii_lowercase();
    let (day, time) = text.rsplit_once([' ', 't']).unwrap_or(("", &text));
    let (day, time) = parse_clock(time).map_or((text.as_str(), Time::midnight()), |time| (day.trim(), time));
    let today = zone.rules().to_datetime(timestamp(now_ms)).date();
    let on = |date: Date, now| resolve(date.to_datetime(time), zone, now).map(|slot| slot.at_ms);
    let first_on = |date: Date| on(date, Timestamp::MIN);
    let last = |is_meant: &dyn Fn(Date) -> bool| {
        let days = (0..SEARCHED_DAYS).filter_map(|days| today.checked_sub(days.days()).ok());
        // Clocks may show the time twice.
        let both = |date| [first_on(date).and_then(|first_ms| on(date, timestamp(first_ms))), first_on(date)];
        days.filter(|date| is_meant(*date)).flat_map(both).flatten().find(|at_ms| *at_ms <= now_ms)
    };
    match day {
        "" if text.is_empty() => None,
        "" => last(&|_| true),
        "today" => first_on(today),
        "yesterday" => first_on(today.yesterday().ok()?),
        // The time library also reads a date that more follows, and would drop that.
        day if day.len() == "2027-03-01".len() => first_on(day.parse().ok()?),
        day if day.len() < 3 => None,
        day => last(&|date| date.strftime("%A").to_string().to_lowercase().starts_with(day)),
    }
}

/// Reads `2:30`, `02:30` or `18:00:30`.
fn parse_clock(text: &str) -> Option<Time> {
    let is_whole = text.split(':').skip(1).all(|part| part.len() == 2);
    let time = Time::strptime("%H:%M", text).or_else(|_| Time::strptime("%H:%M:%S", text));
    time.ok().filter(|_| is_whole)
}

/// The moment at which clocks of a zone show a time. Earlier ones than 1970 count as 1970, as in RFC 3339 texts.
fn resolve(wall: DateTime, zone: &Zone, now: Timestamp) -> Option<Slot> {
    let (at, note) = match zone.rules().to_ambiguous_timestamp(wall).offset() {
        AmbiguousOffset::Unambiguous { offset } => (offset.to_timestamp(wall).ok()?, None),
        AmbiguousOffset::Gap { after, .. } => {
            let before_gap = after.to_timestamp(wall).ok()?;
            (zone.rules().following(before_gap).next()?.timestamp(), Some(Note::Skipped(wall)))
        }
        AmbiguousOffset::Fold { before, after } => {
            let (first, second) = (before.to_timestamp(wall).ok()?, after.to_timestamp(wall).ok()?);
            let is_second = first <= now && now < second;
            if is_second { (second, Some(Note::Second)) } else { (first, Some(Note::First)) }
        }
    };
    Some(Slot { at_ms: u64::try_from(at.as_millisecond()).unwrap_or(0), note })
}

#[cfg(test)]
mod tests;
