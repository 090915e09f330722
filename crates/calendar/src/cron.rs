//! Cron texts: what they may say, and what is wrong with the others.
//!
//! The `croner` crate reads them. Its errors do not name the field, so a refused text is looked at again here.

mod words;

use std::fmt;
use std::str::FromStr;

use croner::parser::{CronParser, Year};
use jiff::civil::{DateTime, date};
use text::DurationError;

/// Longest text, in bytes. A list of every minute has 169.
const TEXT_BYTES: usize = 500;

/// Longest part of a refused text that an error repeats, in characters.
const SHOWN_CHARS: usize = 20;

/// Start of the last 400 years that `croner` searches. The calendar repeats itself after as many, so what does not fire in them
/// never does.
const LAST_CYCLE: DateTime = date(4600, 1, 1).at(0, 0, 0, 0);

/// When a schedule fires: a text as in a crontab.
///
/// It parses from five fields (`30 2 * * *`), from six with seconds first (`*/2 * * * * *`), from `@daily` and the like, and from
/// `@every 10m`, which counts from 1970 (UTC).
///
/// If both day fields name days, either is enough, unless the weekday starts with `+` (`0 0 13 * +fri`). The day of a month may
/// also be its last (`L`), its last from Monday to Friday (`LW`) or the nearest of these (`15W`), and a weekday its second
/// (`fri#2`) or its last (`friL`).
#[derive(Clone, Debug, PartialEq)]
pub struct Cron {
    text: String,
    pub(crate) rule: Rule,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Rule {
    /// Wall-clock times.
    Wall {
        pattern: Box<croner::Cron>,
        /// Whether hours, minutes and seconds name times instead of starting with `*`.
        is_fixed: bool,
    },
    /// Moments with a constant distance.
    Every { seconds: i64 },
}

/// What is wrong with a cron text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// Another number of fields.
    #[error("expected 5 fields (minute hour day month weekday), found {0}")]
    Fields(usize),
    /// A field that cron does not understand.
    #[error("{field}: {cause}")]
    Field {
        /// Name of the field.
        field: &'static str,
        /// What is wrong with it.
        cause: String,
    },
    /// Words or a time of day, for which there is this cron text.
    #[error("not a cron expression; did you mean {0}?")]
    Meant(String),
    /// No day has such a date.
    #[error("this never fires: no date fits its day, month and weekday")]
    Never,
    /// `@reboot`, which is no time.
    #[error("@reboot is not supported: a cluster does not start as one machine does")]
    Reboot,
    /// An unknown word after `@`.
    #[error("after @ comes hourly, daily, weekly, monthly, yearly, or every with a duration: @every 10m")]
    Shortcut,
    /// `@every` without a duration.
    #[error("@every: {0}")]
    Duration(#[from] DurationError),
    /// `@every` with less than a second, or parts of one.
    #[error("@every: whole seconds, at least 1s")]
    Fraction,
    /// A variable of a crontab before the times.
    #[error(
        "{0}= is not a cron field; a time zone is CRON_TZ=Europe/Prague before the times, other variables belong to the job"
    )]
    Variable(String),
    /// Longer than any list of times.
    #[error("at most {TEXT_BYTES} bytes")]
    Long,
}

impl Cron {
    /// The text that it was parsed from.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Cron {
    type Err = CronError;

    fn from_str(text: &str) -> Result<Self, CronError> {
        let text = text.trim();
        if text.len() > TEXT_BYTES {
            return Err(CronError::Long);
        }
        if let Some((name, _)) = text.split_whitespace().next().and_then(|word| word.split_once('=')) {
            return Err(CronError::Variable(name.chars().take(SHOWN_CHARS).collect()));
        }
        let rule = match text.strip_prefix('@') {
            Some(shortcut) => parse_shortcut(&shortcut.to_ascii_lowercase())?,
            None => parse_fields(text).map_err(|error| meant(text).map_or(error, CronError::Meant))?,
        };
        Ok(Self { text: text.to_string(), rule })
    }
}

/// Takes the time zone from the beginning of a text, where other crons have it: `CRON_TZ=Europe/Prague 30 2 * * *`, or `TZ=`. Returns
/// it, if there is one, and the times.
#[must_use]
pub fn split_zone(text: &str) -> (Option<&str>, &str) {
    let text = text.trim();
    let (first, times) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    match first.split_once('=') {
        Some((name, zone)) if ["CRON_TZ", "TZ"].iter().any(|known| known.eq_ignore_ascii_case(name)) => {
            (Some(zone.trim_matches(['"', '\''])), times.trim_start())
        }
        _ => (None, text),
    }
}

fn parse_shortcut(name: &str) -> Result<Rule, CronError> {
    if let Some(duration) = name.strip_prefix("every ") {
        let ms = text::parse_ms(duration)?;
        let seconds = i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
        return if ms % 1_000 == 0 && seconds > 0 {
            Ok(Rule::Every { seconds })
        } else {
            Err(CronError::Fraction)
        };
    }
    match fields_of_shortcut(name) {
        Some(fields) => parse_fields(fields),
        None if name == "reboot" => Err(CronError::Reboot),
        None => Err(CronError::Shortcut),
    }
}

fn fields_of_shortcut(name: &str) -> Option<&'static str> {
    match name {
        "hourly" => Some("0 * * * *"),
        "daily" | "midnight" => Some("0 0 * * *"),
        "weekly" => Some("0 0 * * 0"),
        "monthly" => Some("0 0 1 * *"),
        "yearly" | "annually" => Some("0 0 1 1 *"),
        _ => None,
    }
}

/// The cron text for what people write instead of one: `2:30`, `daily at 2:30`, `hourly`, `every 10 minutes`.
fn meant(text: &str) -> Option<String> {
    let text = text.to_ascii_lowercase();
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_filler = |word: &&str| ["every", "each", "day", "night", "daily", "at"].contains(word);
    let meant = match words.as_slice() {
        [before @ .., time] if before.iter().all(is_filler) && time.contains(':') => {
            let (hour, minute) = time.split_once(':')?;
            format!("{} {} * * *", minute.parse::<u8>().ok()?, hour.parse::<u8>().ok()?)
        }
        ["every", "minute"] => "* * * * *".to_string(),
        ["every", "day"] => "@daily".to_string(),
        ["every", unit @ ("hour" | "week" | "month" | "year")] => format!("@{unit}ly"),
        ["every", count, unit]
            if ["sec", "min", "hour", "day"].iter().any(|known| unit.starts_with(known)) =>
        {
            format!("@every {count}{}", &unit[..1])
        }
        _ => format!("@{}", words.join(" ")),
    };
    let rule = meant.strip_prefix('@').map_or_else(|| parse_fields(&meant), parse_shortcut);
    rule.is_ok().then_some(meant)
}

fn parse_fields(text: &str) -> Result<Rule, CronError> {
    let texts: Vec<&str> = text.split_whitespace().collect();
    let fields = match texts.len() {
        5 => &FIELDS[1..],
        6 => &FIELDS[..],
        other => return Err(CronError::Fields(other)),
    };
    let pattern = parse_pattern(&texts).ok_or_else(|| find_fault(fields, &texts))?;
    if pattern.find_next_occurrence(&LAST_CYCLE, true).is_err() {
        return Err(CronError::Never);
    }
    let is_fixed = !texts[..texts.len() - 3].iter().any(|field| field.starts_with('*'));
    Ok(Rule::Wall { pattern: Box::new(pattern), is_fixed })
}

/// Reads five or six fields with `croner`.
fn parse_pattern(texts: &[&str]) -> Option<croner::Cron> {
    let [.., day, _, weekday] = texts else {
        return None;
    };
    // In cron, a day must fit both fields if one of them starts with `*`. `croner` knows that of `*` alone, not of `*/2`.
    let has_star = day.starts_with('*') || weekday.starts_with('*');
    let parser = CronParser::builder().year(Year::Disallowed).dom_and_dow(has_star).build();
    let text = texts.join(" ");
    // It also takes some letters of other alphabets for those of a name.
    if text.is_ascii() { parser.parse(&text).ok() } else { None }
}

/// A field of a cron text.
struct Field {
    name: &'static str,
    least: u16,
    most: u16,
    /// Names of the values, the first for `least`.
    names: &'static [&'static str],
}

const FIELDS: [Field; 6] = [
    Field { name: "second", least: 0, most: 59, names: &[] },
    Field { name: "minute", least: 0, most: 59, names: &[] },
    Field { name: "hour", least: 0, most: 23, names: &[] },
    Field { name: "day", least: 1, most: 31, names: &[] },
    Field {
        name: "month",
        least: 1,
        most: 12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    Field { name: "weekday", least: 0, most: 7, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

/// Finds the entry that `croner` refuses, and says why.
fn find_fault(fields: &[Field], texts: &[&str]) -> CronError {
    for (field, text) in fields.iter().zip(texts) {
        if let Some(entry) = text.split(',').find(|entry| !field.accepts(entry)) {
            return CronError::Field { field: field.name, cause: field.fault_of(entry) };
        }
    }
    CronError::Field { field: "cron", cause: "not understood".to_string() }
}

impl Field {
    fn accepts(&self, entry: &str) -> bool {
        let entries = FIELDS.iter().map(|field| if field.name == self.name { entry } else { "*" });
        !entry.is_empty() && parse_pattern(&entries.collect::<Vec<_>>()).is_some()
    }

    fn value(&self, text: &str) -> Option<u16> {
        let name = self.names.iter().position(|name| name.eq_ignore_ascii_case(text));
        name.map_or_else(
            || text.parse().ok(),
            |index| u16::try_from(index).ok().map(|index| self.least + index),
        )
    }

    /// The first and the last value, as people write them.
    fn ends(&self) -> (String, String) {
        match self.names {
            [first, .., last] => (first.to_string(), last.to_string()),
            _ => (self.least.to_string(), self.most.to_string()),
        }
    }

    fn fault_of(&self, entry: &str) -> String {
        let shown: String = entry.chars().take(SHOWN_CHARS).collect();
        let (range, step) = entry.split_once('/').map_or((entry, None), |(range, step)| (range, Some(step)));
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_inside =
            |text: &str| self.value(text).is_some_and(|value| (self.least..=self.most).contains(&value));
        if let Some(outside) = range.split('-').find(|text| is_number(text) && !is_inside(text)) {
            let outside: String = outside.chars().take(SHOWN_CHARS).collect();
            return format!("{outside} is not between {} and {}", self.least, self.most);
        }
        let (first, last) = self.ends();
        let bounds: Vec<&str> = range.split('-').collect();
        match (bounds.as_slice(), step) {
            ([""], None) => "a comma stands between two values".to_string(),
            (_, Some(step)) if !is_number(step) || step.bytes().all(|byte| byte == b'0') => {
                format!("{shown} has no step; */5 means every fifth")
            }
            ([""], Some(step)) => format!("{shown} has no start; write */{step}"),
            ([start], Some(step)) if is_inside(start) => {
                format!("{shown} has no end; write {start}-{last}/{step}")
            }
            ([start, end], None) if is_inside(start) && is_inside(end) => {
                format!("{shown} runs backwards; write {start}-{last},{first}-{end}")
            }
            _ if entry.contains(|c: char| c.is_ascii_digit()) => format!("{shown} is not understood"),
            _ => format!("{shown} is not between {first} and {last}"),
        }
    }
}

#[cfg(test)]
mod tests;
