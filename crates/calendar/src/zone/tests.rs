use jiff::tz::{TimeZone, TimeZoneDatabase};
use proptest::prelude::*;

use super::{Zone, ZoneError};

fn ms(time: &str) -> u64 {
    text::parse_time(time).expect("a time")
}

#[test]
fn names_are_read_in_any_letter_case() {
    for (typed, name) in [
        ("europe/prague", "Europe/Prague"),
        (" America/NEW_YORK ", "America/New_York"),
        ("utc", "UTC"),
        ("+02:00", "+02:00"),
        ("-0330", "-03:30"),
        ("+00:00", "UTC"),
    ] {
        let zone: Zone = typed.parse().expect("a zone");
        assert_eq!(zone.name(), name);
        assert_eq!(zone.name().parse::<Zone>(), Ok(zone));
    }
}

#[test]
fn a_refusal_names_the_nearest_zone_or_the_reason() {
    for (typed, message) in [
        ("local", "local is another zone on each machine; name one, such as Europe/Prague"),
        ("UTC+2", "an offset from UTC is written +02:00"),
        ("Europe/Pragu", "no time zone has this name; did you mean Europe/Prague?"),
        ("prague", "no time zone has this name; did you mean Europe/Prague?"),
        ("Prag", "no time zone has this name; did you mean Europe/Prague?"),
        ("new york", "no time zone has this name; did you mean America/New_York?"),
        ("", "no time zone has this name"),
        ("Etc/Unknown", "no time zone has this name"),
        ("../../etc/localtime", "no time zone has this name"),
    ] {
        assert_eq!(
            typed.parse::<Zone>().map_err(|error| error.to_string()),
            Err(message.to_string()),
            "{typed}"
        );
    }
    assert_eq!("a".repeat(65).parse::<Zone>(), Err(ZoneError::Unknown { nearest: None }));
}

#[test]
fn the_program_has_zone_data_of_its_own() {
    let bundled = TimeZoneDatabase::bundled();
    assert!(bundled.get("Europe/Prague").is_ok());
    assert!(bundled.available().count() > 500);
}

#[test]
fn a_machine_has_a_named_zone_an_offset_or_utc() {
    let summer_ms = ms("2027-07-01T00:00:00Z");
    let name_of = |tz: Option<&[u8]>| {
        let rules = TimeZone::try_system_with_tz_env(tz).unwrap_or(TimeZone::unknown());
        Zone::of_rules(rules, summer_ms).name().to_string()
    };
    assert_eq!(name_of(Some(b"Europe/Prague")), "Europe/Prague");
    assert_eq!(name_of(Some(b"CET-1CEST,M3.5.0,M10.5.0/3")), "+02:00");
    assert_eq!(name_of(Some(b"")), "UTC");
    assert_eq!(name_of(Some(b"Nowhere/At_All")), "UTC");
    assert!(Zone::of_machine(summer_ms).name().parse::<Zone>().is_ok());
}

/// The rules of a zone without its name, as a copy of its file gives them.
fn copied(name: &str) -> TimeZone {
    let folder = tempfile::tempdir().expect("a folder");
    let copy = folder.path().join("localtime");
    std::fs::copy(format!("/usr/share/zoneinfo/{name}"), &copy).expect("scripts/test installs tzdata");
    let rules = TimeZone::try_system_with_tz_env(Some(copy.as_os_str().as_encoded_bytes())).expect("rules");
    assert_eq!(rules.iana_name(), None);
    rules
}

#[test]
fn rules_without_a_name_get_one_that_is_right_all_year() {
    let named = |rules: TimeZone, hint: &str| {
        Zone::named(rules, hint, ms("2027-01-10T00:00:00Z")).map(|zone| zone.name().to_string())
    };
    let of_variable = |tz: &str| TimeZone::try_system_with_tz_env(Some(tz.as_bytes())).expect("rules");
    for (rules, hint, name) in [
        (copied("Europe/Prague"), "Europe/Prague\n", Some("Europe/Prague")),
        (copied("Europe/Prague"), "", Some("Europe/Prague")),
        (copied("America/Chicago"), "Etc/UTC\n", Some("America/Chicago")),
        (copied("Asia/Tokyo"), "", Some("+09:00")),
        (of_variable("Europe/Lisbon"), "Europe/London", Some("Europe/Lisbon")),
        (of_variable("CET-1CEST,M3.5.0,M10.5.0/3"), "Europe/Rome", Some("Europe/Rome")),
        (of_variable("CET-1CEST,M3.5.0,M10.5.0/3"), "Etc/UTC", None),
        (TimeZone::unknown(), "", Some("UTC")),
    ] {
        assert_eq!(named(rules, hint).as_deref(), name, "with {hint:?}");
    }
}

#[test]
fn moments_show_seconds_only_if_there_are_any() {
    let zone: Zone = "Europe/Prague".parse().expect("a zone");
    assert_eq!(zone.format(ms("2027-03-03T01:30:00Z")), "Wed 2027-03-03 02:30 +01:00");
    assert_eq!(zone.format(ms("2027-03-03T01:30:05Z")), "Wed 2027-03-03 02:30:05 +01:00");
}

proptest! {
    #[test]
    fn every_text_is_a_zone_or_refused(text in prop_oneof![any::<String>(), "[+-]?[a-zA-Z0-9_/:,+-]{0,20}"]) {
        if let Ok(zone) = text.parse::<Zone>() {
            prop_assert!(!zone.format(u64::MAX).is_empty());
        }
    }
}
