use proptest::prelude::*;

use super::{Cron, CronError, split_zone};
use crate::Zone;

fn fault(text: &str) -> String {
    text.parse::<Cron>().map_or_else(|error| error.to_string(), |cron| format!("{cron} is accepted"))
}

#[test]
fn what_crontabs_hold_is_accepted() {
    for text in [
        "30 2 * * *",
        "  0\t0 1,15 * 1-5 ",
        "*/15 8-18/2 * * mon-fri",
        "0 0 * JAN,Jul sun",
        "0 0 * * 7",
        "0 0 * * sat-sun",
        "*/2 * * * * *",
        "0 0 ? * mon",
        "@Hourly",
        "@midnight",
        "@annually",
        "@every 2s",
        "@every 1h30m",
    ] {
        assert_eq!(text.parse::<Cron>().map(|cron| cron.to_string()), Ok(text.trim().to_string()));
    }
}

#[test]
fn a_refusal_names_the_field_and_the_cause() {
    for (text, message) in [
        ("61 * * * *", "minute: 61 is not between 0 and 59"),
        ("60 * * * * *", "second: 60 is not between 0 and 59"),
        ("0 24 * * *", "hour: 24 is not between 0 and 23"),
        ("0 0 1-32 * *", "day: 32 is not between 1 and 31"),
        ("0 0 1 0 *", "month: 0 is not between 1 and 12"),
        ("0 0 1 may,foo *", "month: foo is not between jan and dec"),
        ("0 0 * * 8", "weekday: 8 is not between 0 and 7"),
        ("x * * * *", "minute: x is not between 0 and 59"),
        ("0 0 * * ſun", "weekday: ſun is not between sun and sat"),
        ("5/15 * * * *", "minute: 5/15 has no end; write 5-59/15"),
        ("/5 * * * *", "minute: /5 has no start; write */5"),
        ("*/0 * * * *", "minute: */0 has no step; */5 means every fifth"),
        ("0 22-2 * * *", "hour: 22-2 runs backwards; write 22-23,0-2"),
        ("0 0 * * fri-mon", "weekday: fri-mon runs backwards; write fri-sat,sun-mon"),
        ("1,,2 * * * *", "minute: a comma stands between two values"),
        ("0 0 32W * *", "day: 32W is not understood"),
        ("30 2 * *", "expected 5 fields (minute hour day month weekday), found 4"),
        ("0 0 1 1 * 2027 *", "expected 5 fields (minute hour day month weekday), found 7"),
        ("", "expected 5 fields (minute hour day month weekday), found 0"),
        ("2:30", "not a cron expression; did you mean 30 2 * * *?"),
        ("Every day at 18:05", "not a cron expression; did you mean 5 18 * * *?"),
        ("every 10 minutes", "not a cron expression; did you mean @every 10m?"),
        ("daily", "not a cron expression; did you mean @daily?"),
        ("25:00", "expected 5 fields (minute hour day month weekday), found 1"),
        ("0 0 30 2 *", "this never fires: no date fits its day, month and weekday"),
        ("0 0 31 2,4,6,9,11 *", "this never fires: no date fits its day, month and weekday"),
        ("@reboot", "@reboot is not supported: a cluster does not start as one machine does"),
        ("@every 500ms", "@every: whole seconds, at least 1s"),
        ("@every 0s", "@every: whole seconds, at least 1s"),
        ("@every soon", "@every: must be a duration such as 250ms, 10s, 5m, 2h, 1d or 1h30m"),
        (
            "@fortnightly",
            "after @ comes hourly, daily, weekly, monthly, yearly, or every with a duration: @every 10m",
        ),
    ] {
        assert_eq!(fault(text), message, "{text:?}");
    }
    assert_eq!("1,".repeat(300).parse::<Cron>(), Err(CronError::Long));
}

#[test]
fn a_zone_may_stand_before_the_times_and_no_other_variable() {
    assert_eq!(split_zone("CRON_TZ=Europe/Prague 30 2 * * *"), (Some("Europe/Prague"), "30 2 * * *"));
    assert_eq!(split_zone(" TZ=\"UTC\"\r\n@daily"), (Some("UTC"), "@daily"));
    assert_eq!(split_zone("MAILTO=root 30 2 * * *"), (None, "MAILTO=root 30 2 * * *"));
    assert!(fault("MAILTO=root 30 2 * * *").starts_with("MAILTO= is not a cron field;"));
}

#[test]
fn what_a_refusal_proposes_is_accepted() {
    for text in
        ["5/15 * * * *", "/5 * * * *", "0 22-2 * * *", "0 0 * * fri-mon", "0 0 * nov-feb *", "0 0 */0 * *"]
    {
        let fault = fault(text);
        let proposed = fault.split([' ', ';']).find(|word| word.contains(['/', '-']) && !text.contains(word));
        let entry = text.split(' ').find(|entry| entry.contains(['/', '-'])).expect("the wrong entry");
        let mended = text.replacen(entry, proposed.expect("a proposal"), 1);
        assert!(mended.parse::<Cron>().is_ok(), "{fault}: {mended}");
    }
}

#[test]
fn times_are_said_in_words() {
    for (text, words) in [
        ("30 2 * * *", "Every day at 02:30"),
        ("0 8,20 * * *", "Every day at 08:00 and 20:00"),
        ("* * * * *", "Every minute"),
        ("* 2 * * *", "Every minute from 02:00 to 02:59"),
        ("0 6-20 * * 1-5", "Every hour from 06:00 to 20:00, Monday to Friday"),
        ("*/15 8-17 * * MON-fri", "Every 15 minutes from 08:00 to 17:45, Monday to Friday"),
        ("*/25 * * * *", "At minutes 0, 25 and 50 of every hour"),
        ("5 */2 * * *", "Every 2 hours at minute 5"),
        ("0 1-3,9-12 * * *", "At minute 0 in hours 1 to 3 and 9 to 12"),
        ("0 17 ? * 5", "Every Friday at 17:00"),
        ("0 9 * * sat-sun", "Saturday and Sunday at 09:00"),
        ("0 9 1 * *", "On day 1 of every month at 09:00"),
        ("0 9 * jun-aug *", "Every day in June to August at 09:00"),
        ("0 9 13 * fri", "On day 13 of every month and also on Friday at 09:00"),
        ("0 9 13 * +fri", "On day 13 of every month if it is Friday at 09:00"),
        ("0 0 L 2 *", "On the last day of February at 00:00"),
        ("0 0 * * fri#2", "On the second Friday of every month at 00:00"),
        ("0 0 * * friL", "On the last Friday of every month at 00:00"),
        ("*/10 * * * * *", "Every 10 seconds"),
        ("30 * * * * *", "At second 30 of every minute"),
        ("@Hourly", "Every hour"),
        ("@weekly", "Every Sunday at 00:00"),
        ("@every 1h30m", "Every 90 minutes"),
    ] {
        assert_eq!(text.parse::<Cron>().unwrap().words().as_deref(), Some(words), "{text}");
    }
    assert_eq!("0 0 1-31 * fri".parse::<Cron>().unwrap().words(), None, "it is not only on Fridays");
}

proptest! {
    #[test]
    fn every_text_is_accepted_or_refused_with_a_cause(
        text in prop_oneof![
            any::<String>(),
            "@?[a-z]{0,8}( [0-9]{1,9}[a-z]{1,2})?",
            "([0-9]{0,3}[*/,#LWl+?-]{0,2}[0-9a-z]{0,3} ){3,6}[0-9*a-z+#,-]{1,7}",
        ],
        after_ms in any::<u64>(),
    ) {
        match text.parse::<Cron>() {
            Ok(cron) => {
                prop_assert!(after_ms > 4_000_000_000_000 || cron.next(&Zone::utc(), after_ms).is_some());
                prop_assert_ne!(cron.words(), Some(String::new()));
            }
            Err(error) => prop_assert!(!error.to_string().starts_with("cron:"), "{text:?} is refused without a field"),
        }
    }
}
