use proptest::prelude::*;

use super::{TimeError, parse_past_time, parse_typed_time};
use crate::Zone;

const PRAGUE: &str = "Europe/Prague";

/// The moment that a text means, shown in its zone, with its note.
fn read(text: &str, zone: &str, now: &str) -> Result<String, TimeError> {
    let zone: Zone = zone.parse().expect("a zone");
    let slot = parse_typed_time(text, &zone, text::parse_time(now).expect("a time"))?;
    let note = slot.note.map_or(String::new(), |note| format!(", {note}"));
    Ok(format!("{}{note}", zone.format(slot.at_ms)))
}

#[test]
fn past_times_are_the_last_such_ones() {
    let zone: Zone = PRAGUE.parse().expect("a zone");
    let past = |text, now| {
        parse_past_time(text, &zone, text::parse_time(now).expect("a time")).map(|at_ms| zone.format(at_ms))
    };
    let wednesday = "2027-03-03T12:00:00+01:00";
    for (text, meant) in [
        ("06:00", "Wed 2027-03-03 06:00 +01:00"),
        ("12:00", "Wed 2027-03-03 12:00 +01:00"),
        ("12:01", "Tue 2027-03-02 12:01 +01:00"),
        ("today", "Wed 2027-03-03 00:00 +01:00"),
        ("Yesterday", "Tue 2027-03-02 00:00 +01:00"),
        ("yesterday 6:00", "Tue 2027-03-02 06:00 +01:00"),
        ("sat", "Sat 2027-02-27 00:00 +01:00"),
        ("wednesday", "Wed 2027-03-03 00:00 +01:00"),
        ("wed 13:00", "Wed 2027-02-24 13:00 +01:00"),
        ("2026-07-01", "Wed 2026-07-01 00:00 +02:00"),
        ("2026-07-01T06:00", "Wed 2026-07-01 06:00 +02:00"),
        ("2026-07-01T06:00:00Z", "Wed 2026-07-01 08:00 +02:00"),
    ] {
        assert_eq!(past(text, wednesday).as_deref(), Some(meant), "{text}");
    }
    for text in ["", "6", "25:00", "tomorrow", "yesterday 6", "2026-07-01 06", "2026-02-30", "1/3/2027"] {
        assert_eq!(past(text, wednesday), None, "{text}");
    }
    // Clocks show 02:30 twice in this night.
    assert_eq!(past("02:30", "2027-10-31T02:10:00+01:00").as_deref(), Some("Sun 2027-10-31 02:30 +02:00"));
    assert_eq!(past("02:30", "2027-10-31T02:40:00+01:00").as_deref(), Some("Sun 2027-10-31 02:30 +01:00"));
}

#[test]
fn times_mean_what_people_expect() {
    // A Wednesday.
    let now = "2027-03-03T12:00:00+01:00";
    for (text, meant) in [
        ("12:01", "Wed 2027-03-03 12:01 +01:00"),
        ("12:00", "Thu 2027-03-04 12:00 +01:00"),
        ("2:30", "Thu 2027-03-04 02:30 +01:00"),
        ("18:00:30", "Wed 2027-03-03 18:00:30 +01:00"),
        ("today 18:00", "Wed 2027-03-03 18:00 +01:00"),
        ("Tomorrow 18:00", "Thu 2027-03-04 18:00 +01:00"),
        ("wed 13:00", "Wed 2027-03-03 13:00 +01:00"),
        ("wed 11:00", "Wed 2027-03-10 11:00 +01:00"),
        ("fri 18:00", "Fri 2027-03-05 18:00 +01:00"),
        ("Friday 18:00", "Fri 2027-03-05 18:00 +01:00"),
        ("2027-07-01 02:30", "Thu 2027-07-01 02:30 +02:00"),
        ("2027-07-01T02:30", "Thu 2027-07-01 02:30 +02:00"),
        ("2027-01-01 02:30", "Fri 2027-01-01 02:30 +01:00"),
        ("2027-03-01T02:30:00+00:00", "Mon 2027-03-01 03:30 +01:00"),
        ("2027-03-01T02:30:00Z", "Mon 2027-03-01 03:30 +01:00"),
        ("1969-12-31 10:00", "Thu 1970-01-01 01:00 +01:00"),
    ] {
        assert_eq!(read(text, PRAGUE, now), Ok(meant.to_string()), "{text}");
    }
}

#[test]
fn times_that_clocks_skip_or_repeat_say_so() {
    let skipped = "Sun 2027-03-28 03:00 +02:00, clocks skip 2027-03-28 02:30";
    let first = "Sun 2027-10-31 02:30 +02:00, clocks show this time twice; this is the first";
    let second = "Sun 2027-10-31 02:30 +01:00, clocks show this time twice; this is the second";
    for (text, now, meant) in [
        ("02:30", "2027-03-28T01:00:00+01:00", skipped),
        ("2027-03-28 02:30", "2027-01-01T00:00:00Z", skipped),
        ("02:30", "2027-10-31T01:00:00+02:00", first),
        ("2027-10-31 02:30", "2027-12-01T00:00:00Z", first),
        ("02:30", "2027-10-31T02:40:00+02:00", second),
        ("02:30", "2027-10-31T02:10:00+01:00", second),
        ("02:30", "2027-10-31T02:30:00+01:00", "Mon 2027-11-01 02:30 +01:00"),
    ] {
        assert_eq!(read(text, PRAGUE, now), Ok(meant.to_string()), "{text} at {now}");
    }
    let apia = read("2011-12-30 12:00", "Pacific/Apia", "2011-12-01T00:00:00Z");
    assert_eq!(apia, Ok("Sat 2011-12-31 00:00 +14:00, clocks skip 2011-12-30 12:00".to_string()));
}

#[test]
fn ambiguous_texts_are_refused_with_examples() {
    let now = "2027-03-03T12:00:00+01:00";
    for text in [
        "",
        "3/4/2027",
        "3/4/2027 10:00",
        "4.3.2027 10:00",
        "2:30pm",
        "2:3",
        "24:00",
        "tomorrow",
        "2027-03-01",
        "2027-02-29 10:00",
        "t 10:00",
        "day 10:00",
    ] {
        assert_eq!(read(text, PRAGUE, now), Err(TimeError::Malformed), "{text}");
    }
    assert_eq!(read("today 12:00", PRAGUE, now), Err(TimeError::Over));
}

proptest! {
    #[test]
    fn every_text_is_a_time_or_refused(
        text in prop_oneof![any::<String>(), "([a-z]{0,9}|[0-9-]{0,10})[ t]?[0-9:+z-]{0,14}"],
        now_ms in any::<u64>(),
    ) {
        let zone: Zone = PRAGUE.parse().expect("a zone");
        if let Ok(slot) = parse_typed_time(&text, &zone, now_ms) {
            prop_assert!(!zone.format(slot.at_ms).is_empty());
        }
    }
}
