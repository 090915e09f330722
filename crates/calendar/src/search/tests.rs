use jiff::civil::DateTime;
use jiff::{Timestamp, ToSpan as _};
use proptest::prelude::*;

use super::{LONGEST_GAP_S, Note, Rule, Slot};
use crate::{Cron, Zone};

fn cron(text: &str) -> Cron {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn zone(name: &str) -> Zone {
    name.parse().unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn ms(time: &str) -> u64 {
    text::parse_time(time).unwrap_or_else(|| panic!("{time}"))
}

/// Checks the slots that follow a moment. `*` after a time stands for a note.
#[track_caller]
fn assert_slots(text: &str, zone_name: &str, after: &str, times: &[&str]) {
    let (cron, zone) = (cron(text), zone(zone_name));
    let mark = |slot: Slot| if slot.note.is_some() { "*" } else { "" };
    let slots = cron.slots(&zone, ms(after)).take(times.len());
    let shown: Vec<String> = slots.map(|slot| format!("{}{}", zone.format(slot.at_ms), mark(slot))).collect();
    assert_eq!(shown, times, "{text} in {zone} after {after}");
}

/// Text, zone, a moment, and the slots after it.
const FIXED_TIMES: &[(&str, &str, &str, [&str; 3])] = &[
    (
        "30 2 * * *",
        "Europe/Prague",
        "2027-03-27T00:00:00+01:00",
        ["Sat 2027-03-27 02:30 +01:00", "Sun 2027-03-28 03:00 +02:00*", "Mon 2027-03-29 02:30 +02:00"],
    ),
    (
        "30 2 * * *",
        "Europe/Prague",
        "2027-10-30T00:00:00+02:00",
        ["Sat 2027-10-30 02:30 +02:00", "Sun 2027-10-31 02:30 +02:00*", "Mon 2027-11-01 02:30 +01:00"],
    ),
    (
        "30 2 * * *",
        "America/New_York",
        "2027-03-13T00:00:00-05:00",
        ["Sat 2027-03-13 02:30 -05:00", "Sun 2027-03-14 03:00 -04:00*", "Mon 2027-03-15 02:30 -04:00"],
    ),
    (
        "30 1 * * *",
        "America/New_York",
        "2027-11-06T00:00:00-04:00",
        ["Sat 2027-11-06 01:30 -04:00", "Sun 2027-11-07 01:30 -04:00*", "Mon 2027-11-08 01:30 -05:00"],
    ),
    (
        "15 2 * * *",
        "Australia/Lord_Howe",
        "2027-10-02T00:00:00+10:30",
        ["Sat 2027-10-02 02:15 +10:30", "Sun 2027-10-03 02:30 +11:00*", "Mon 2027-10-04 02:15 +11:00"],
    ),
    (
        "45 1 * * *",
        "Australia/Lord_Howe",
        "2027-04-03T00:00:00+11:00",
        ["Sat 2027-04-03 01:45 +11:00", "Sun 2027-04-04 01:45 +11:00*", "Mon 2027-04-05 01:45 +10:30"],
    ),
    (
        "30 2 * * *",
        "Asia/Kolkata",
        "2027-03-27T00:00:00+05:30",
        ["Sat 2027-03-27 02:30 +05:30", "Sun 2027-03-28 02:30 +05:30", "Mon 2027-03-29 02:30 +05:30"],
    ),
    // Midnight itself is skipped.
    (
        "@daily",
        "Africa/Cairo",
        "2027-04-29T12:00:00+02:00",
        ["Fri 2027-04-30 01:00 +03:00*", "Sat 2027-05-01 00:00 +03:00", "Sun 2027-05-02 00:00 +03:00"],
    ),
    // The gap ends on the next day, which the text does not name.
    (
        "30 23 * * sat",
        "America/Nuuk",
        "2027-03-20T00:00:00-02:00",
        ["Sat 2027-03-20 23:30 -02:00", "Sun 2027-03-28 00:00 -01:00*", "Sat 2027-04-03 23:30 -01:00"],
    ),
    // Several times in a gap, and one at its end, are one slot.
    (
        "0,30 2,3 * * *",
        "Europe/Prague",
        "2027-03-28T00:00:00+01:00",
        ["Sun 2027-03-28 03:00 +02:00*", "Sun 2027-03-28 03:30 +02:00", "Mon 2027-03-29 02:00 +02:00"],
    ),
    // The line between two dates is no summer time: this day had no noon.
    (
        "0 12 * * *",
        "Pacific/Apia",
        "2011-12-28T13:00:00-10:00",
        ["Thu 2011-12-29 12:00 -10:00", "Sat 2011-12-31 12:00 +14:00", "Sun 2012-01-01 12:00 +14:00"],
    ),
];

#[test]
fn a_fixed_time_fires_once_a_day_through_summer_time() {
    for (text, zone, after, times) in FIXED_TIMES {
        assert_slots(text, zone, after, times);
    }
}

#[test]
fn a_star_in_minutes_or_hours_follows_real_time_through_summer_time() {
    let spring = "2027-03-28T01:00:00+01:00";
    assert_slots(
        "*/30 * * * *",
        "Europe/Prague",
        spring,
        &["Sun 2027-03-28 01:30 +01:00", "Sun 2027-03-28 03:00 +02:00", "Sun 2027-03-28 03:30 +02:00"],
    );
    assert_slots(
        "0 * * * *",
        "Europe/Prague",
        spring,
        &["Sun 2027-03-28 03:00 +02:00", "Sun 2027-03-28 04:00 +02:00"],
    );
    assert_slots("*/30 2 * * *", "Europe/Prague", spring, &["Mon 2027-03-29 02:00 +02:00"]);
    let autumn = "2027-10-31T02:00:00+02:00";
    assert_slots(
        "*/30 * * * *",
        "Europe/Prague",
        autumn,
        &["Sun 2027-10-31 02:30 +02:00", "Sun 2027-10-31 02:00 +01:00", "Sun 2027-10-31 02:30 +01:00"],
    );
    assert_slots(
        "0 * * * *",
        "Europe/Prague",
        autumn,
        &["Sun 2027-10-31 02:00 +01:00", "Sun 2027-10-31 03:00 +01:00"],
    );
    for after in ["2027-04-04T00:00:00+11:00", "2027-10-03T00:00:00+10:30"] {
        let (cron, zone) = (cron("*/30 * * * *"), zone("Australia/Lord_Howe"));
        let slots = cron.slots(&zone, ms(after)).take(8);
        assert!(slots.map(|slot| slot.at_ms).eq((1..=8).map(|half_hour| ms(after) + half_hour * 1_800_000)));
    }
}

#[test]
fn days_are_those_that_cron_users_expect() {
    let after = "2027-01-01T12:00:00Z";
    let rows: &[(&str, &[&str])] = &[
        // Both day fields name days: either is enough.
        ("0 0 13 * fri", &["Fri 2027-01-08", "Wed 2027-01-13", "Fri 2027-01-15"]),
        // One starts with *: both count.
        ("0 0 */10 * fri", &["Fri 2027-05-21", "Fri 2027-06-11", "Fri 2027-10-01"]),
        ("0 0 13 * +fri", &["Fri 2027-08-13", "Fri 2028-10-13", "Fri 2029-04-13"]),
        ("0 0 31 * *", &["Sun 2027-01-31", "Wed 2027-03-31", "Mon 2027-05-31"]),
        ("0 0 L * *", &["Sun 2027-01-31", "Sun 2027-02-28", "Wed 2027-03-31"]),
        ("0 0 LW * *", &["Fri 2027-01-29", "Fri 2027-02-26", "Wed 2027-03-31"]),
        (
            "0 0 15W * *",
            &["Fri 2027-01-15", "Mon 2027-02-15", "Mon 2027-03-15", "Thu 2027-04-15", "Fri 2027-05-14"],
        ),
        ("0 0 * * tue#2", &["Tue 2027-01-12", "Tue 2027-02-09"]),
        ("0 0 * * friL", &["Fri 2027-01-29", "Fri 2027-02-26"]),
        ("0 0 29 2 *", &["Tue 2028-02-29", "Sun 2032-02-29"]),
        ("0 0 29 2 +mon", &["Mon 2044-02-29", "Mon 2072-02-29", "Mon 2112-02-29"]),
        ("@weekly", &["Sun 2027-01-03", "Sun 2027-01-10"]),
        ("0 0 * * 7", &["Sun 2027-01-03", "Sun 2027-01-10"]),
        ("@monthly", &["Mon 2027-02-01", "Mon 2027-03-01"]),
        ("@yearly", &["Sat 2028-01-01", "Mon 2029-01-01"]),
    ];
    for (text, days) in rows {
        let times: Vec<String> = days.iter().map(|day| format!("{day} 00:00 +00:00")).collect();
        assert_slots(text, "UTC", after, &times.iter().map(String::as_str).collect::<Vec<_>>());
    }
}

#[test]
fn intervals_count_from_1970_in_every_zone() {
    let every = cron("@every 90m");
    for zone in [zone("UTC"), zone("Europe/Prague")] {
        let slots = every.slots(&zone, ms("2027-10-31T00:00:00Z")).take(2);
        assert!(slots.map(|slot| slot.at_ms).eq([ms("2027-10-31T01:30:00Z"), ms("2027-10-31T03:00:00Z")]));
        assert_eq!(every.latest(&zone, 5_399_999), Some(Slot { at_ms: 0, note: None }));
    }
    assert_eq!(cron("@every 2s").next(&Zone::utc(), 1_999).map(|slot| slot.at_ms), Some(2_000));
}

#[test]
fn a_span_is_counted_up_to_a_bound() {
    let (cron, zone) = (cron("*/2 * * * * *"), Zone::utc());
    assert_eq!(cron.count(&zone, 0, 10_000, 100), 5);
    assert_eq!(cron.count(&zone, 0, 9_999, 100), 4);
    assert_eq!(cron.count(&zone, 0, u64::MAX, 100), 100);
}

#[test]
fn the_ends_of_the_calendar_have_no_slots_behind_them() {
    let (daily, zone) = (cron("@daily"), zone("America/New_York"));
    assert_eq!(daily.next(&zone, u64::MAX), None);
    assert_eq!(daily.latest(&zone, 0), None);
    assert_eq!(cron("@every 2s").next(&zone, u64::MAX), None);
}

/// Finds the slots of two days as cron itself does: minute by minute, with a clock of its own that runs after the wall clock.
fn cron_daemon(cron: &Cron, zone: &Zone, from: Timestamp) -> Vec<u64> {
    let Rule::Wall { pattern, is_fixed } = &cron.rule else { unreachable!("a text with fields") };
    let fires = |wall: &DateTime| pattern.is_time_matching(wall).expect("a date");
    let wall_at = |minute: i64| zone.rules().to_datetime(from + minute.minutes());
    let mut shown = wall_at(-180).max(wall_at(0));
    let mut slots = Vec::new();
    for minute in 1..=2 * 24 * 60 {
        let wall = wall_at(minute);
        let mut is_due = !is_fixed && fires(&wall);
        if shown.duration_until(wall).as_secs() > LONGEST_GAP_S + 60 {
            shown = wall - 1.minute();
        }
        while shown < wall {
            shown += 1.minute();
            is_due |= *is_fixed && fires(&shown);
        }
        if is_due {
            slots.push(u64::try_from((from + minute.minutes()).as_millisecond()).expect("after 1970"));
        }
    }
    slots
}

/// A text with five fields, whose times are often those at which clocks change.
fn texts() -> impl Strategy<Value = String> {
    let minutes = prop::sample::select(vec!["*", "*/20", "0", "30", "15,45", "5-50/9"]);
    let hours = prop::sample::select(vec!["*", "*/2", "0", "1", "2", "3", "0-3", "1,2,23"]);
    let days = prop::sample::select(vec!["*", "*", "*", "*/2", "L", "29", "25-31", "1-7"]);
    let months = prop::sample::select(vec!["*", "*", "*", "2", "mar,oct"]);
    let weekdays = prop::sample::select(vec!["*", "*", "*", "sun", "sat", "+sun", "mon-fri"]);
    let fields = (minutes, hours, days, months, weekdays);
    fields.prop_map(|(minute, hour, day, month, weekday)| format!("{minute} {hour} {day} {month} {weekday}"))
}

fn zones() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec![
        "Europe/Prague",
        "America/New_York",
        "Australia/Lord_Howe",
        "Asia/Kolkata",
        "America/Nuuk",
        "Africa/Cairo",
        "Africa/Casablanca",
        "Antarctica/Troll",
        "Pacific/Apia",
        "UTC",
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn slots_are_those_of_a_cron_daemon(
        text in texts(),
        zone_name in zones(),
        year in 2008_i16..2045,
        change in 0_usize..3,
        lead_minutes in 0_i64..24 * 60,
    ) {
        let (cron, zone) = (cron(&text), zone(zone_name));
        let new_year = jiff::civil::date(year, 1, 1).to_zoned_datetime(zone.rules().clone()).expect("a date").timestamp();
        let change = zone.rules().following(new_year).nth(change).map_or(new_year, |change| change.timestamp());
        // Zone data has a change without effect at 03:14:07 on 2038-01-19, but cron wakes up at whole minutes.
        let from = Timestamp::from_second((change.as_second() / 60 - lead_minutes) * 60).expect("a moment");
        let from_ms = u64::try_from(from.as_millisecond()).expect("after 1970");
        let expected = cron_daemon(&cron, &zone, from);
        let slots: Vec<Slot> =
            cron.slots(&zone, from_ms).take_while(|slot| slot.at_ms <= from_ms + 2 * 86_400_000).collect();
        let found: Vec<u64> = slots.iter().map(|slot| slot.at_ms).collect();
        prop_assert_eq!(&found, &expected, "{} in {} after {}", text, zone_name, zone.format(from_ms));
        let mut last_ms = from_ms;
        for slot in slots {
            prop_assert_eq!(cron.latest(&zone, slot.at_ms), Some(slot));
            prop_assert!(cron.latest(&zone, slot.at_ms - 1).is_none_or(|before| before.at_ms <= last_ms));
            last_ms = slot.at_ms;
        }
    }

    #[test]
    fn a_slot_matches_its_text_or_says_why_not(text in texts(), zone_name in zones(), after_s in 0_u64..4_000_000_000) {
        let (cron, zone) = (cron(&text), zone(zone_name));
        let after_ms = after_s * 1_000 + 999;
        let slot = cron.next(&zone, after_ms).expect("a slot");
        prop_assert!(slot.at_ms > after_ms);
        prop_assert_eq!(cron.latest(&zone, slot.at_ms), Some(slot));
        prop_assert!(cron.latest(&zone, slot.at_ms - 1).is_none_or(|before| before.at_ms <= after_ms));
        let Rule::Wall { pattern, .. } = &cron.rule else { unreachable!("a text with fields") };
        let shown = zone.rules().to_datetime(crate::zone::timestamp(slot.at_ms));
        let wall = if let Some(Note::Skipped(wall)) = slot.note { wall } else { shown };
        prop_assert!(pattern.is_time_matching(&wall).expect("a date"), "{} in {}: {:?}", text, zone_name, slot);
    }
}
