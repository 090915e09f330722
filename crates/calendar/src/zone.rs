//! Time zones: their names, and moments shown in them.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use protocol::submit::distance;

/// Longest name of a zone, in bytes.
const NAME_BYTES: usize = 64;
/// Shortest beginning of a place that is taken for it in a proposal.
const BEGUN_BYTES: usize = 4;
/// The file in which Debian names the zone of the machine.
const NAME_FILE: &str = "/etc/timezone";
/// The table of the zone data that has one name for each zone, in its third column.
const USUAL_NAMES_FILE: &str = "/usr/share/zoneinfo/zone1970.tab";
/// How far into the future the rules of two zones are compared: over two summers and two winters.
const COMPARED_MS: u64 = 2 * 366 * 24 * 3_600_000;

/// A time zone with its rules.
///
/// It parses from an IANA name in any letter case (`europe/prague`), `UTC`, or an offset (`+02:00`). A zone that lives long
/// misses updates of the machine's zone data, so parse it anew now and then; that is cheap.
#[derive(Clone, Debug, PartialEq)]
pub struct Zone {
    name: String,
    rules: TimeZone,
}

/// The text names no time zone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZoneError {
    /// `local`, which each machine understands differently.
    #[error("local is another zone on each machine; name one, such as Europe/Prague")]
    Local,
    /// An offset in another form than `+02:00`.
    #[error("an offset from UTC is written +02:00")]
    Offset,
    /// No zone has this name.
    #[error("no time zone has this name{}", .nearest.iter().map(|name| format!("; did you mean {name}?")).collect::<String>())]
    Unknown {
        /// The most similar name.
        nearest: Option<String>,
    },
}

impl Zone {
    /// Coordinated universal time.
    #[must_use]
    pub fn utc() -> Self {
        Self { name: "UTC".to_string(), rules: TimeZone::UTC }
    }

    /// The zone of this machine, from `TZ` or `/etc/localtime`, and UTC if neither tells.
    ///
    /// If the machine has the rules of its zone but not the name, the name is the offset at `now_ms`.
    #[must_use]
    pub fn of_machine(now_ms: u64) -> Self {
        Self::of_rules(TimeZone::system(), now_ms)
    }

    /// The zone of this machine by a name that has the same rules on other machines, as a schedule needs it. `None` if its clocks
    /// change and no name is found: an offset would be wrong for half of the year.
    #[must_use]
    pub fn named_of_machine(now_ms: u64) -> Option<Self> {
        let hint = std::fs::read_to_string(NAME_FILE).unwrap_or_default();
        Self::named(TimeZone::system(), &hint, now_ms)
    }

    /// Finds the name of these rules. `hint` counts only if it has them: a container may have the file of its image and the rules
    /// of its host.
    fn named(rules: TimeZone, hint: &str, now_ms: u64) -> Option<Self> {
        let (now, end) = (timestamp(now_ms), timestamp(now_ms.saturating_add(COMPARED_MS)));
        let own = Self::of_rules(rules, now_ms);
        let agrees = |zone: &Self, from| have_same_offsets(&zone.rules, &own.rules, from, end);
        match own.rules.iana_name() {
            // A file that is mounted on a link replaces the rules behind the link, and leaves its name.
            Some(name) if name.ends_with("UTC") && !agrees(&Self::utc(), now) => {}
            Some(_) => return Some(own),
            None => {}
        }
        let known = TimeZoneDatabase::bundled();
        let mut names: Vec<String> = known.available().map(|name| name.as_str().to_string()).collect();
        let usual = std::fs::read_to_string(USUAL_NAMES_FILE).unwrap_or_default();
        let usual: Vec<&str> = usual.lines().filter_map(|line| line.split('\t').nth(2)).collect();
        // Of several names for the same rules, that of a city is the better one.
        names.sort_by_cached_key(|name| (!usual.contains(&name.as_str()), !name.contains('/'), name.clone()));
        let offset = timestamp(now_ms).to_zoned_datetime(own.rules.clone()).strftime("%:z").to_string();
        let parse = |name: &str| name.parse::<Self>().ok();
        let for_now = [hint, &offset].into_iter().filter_map(parse).find(|zone| agrees(zone, now));
        // Zones have names of their own if their clocks have differed since 1970.
        for_now
            .or_else(|| names.iter().filter_map(|name| parse(name)).find(|zone| agrees(zone, timestamp(0))))
    }

    fn of_rules(rules: TimeZone, now_ms: u64) -> Self {
        if rules.is_unknown() {
            return Self::utc();
        }
        let name = match rules.iana_name() {
            Some(name) => name.to_string(),
            None => timestamp(now_ms).to_zoned_datetime(rules.clone()).strftime("%:z").to_string(),
        };
        Self { name, rules }
    }

    /// The IANA name as the zone data spells it, `UTC`, or an offset. [`Zone::from_str`] reads it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Formats a moment: `Wed 2027-03-03 02:30 +01:00`. Seconds are shown unless they are 0.
    #[must_use]
    pub fn format(&self, at_ms: u64) -> String {
        let time = timestamp(at_ms).to_zoned_datetime(self.rules.clone());
        let form = if time.second() == 0 { "%a %Y-%m-%d %H:%M %:z" } else { "%a %Y-%m-%d %H:%M:%S %:z" };
        time.strftime(form).to_string()
    }

    pub(crate) fn rules(&self) -> &TimeZone {
        &self.rules
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl FromStr for Zone {
    type Err = ZoneError;

    fn from_str(text: &str) -> Result<Self, ZoneError> {
        let text = text.trim();
        if ["local", "localtime"].iter().any(|name| text.eq_ignore_ascii_case(name)) {
            return Err(ZoneError::Local);
        }
        if text.len() > NAME_BYTES {
            return Err(ZoneError::Unknown { nearest: None });
        }
        let has_sign = text.starts_with(['+', '-']);
        let found = if has_sign {
            DateTimeParser::new().parse_time_zone(text)
        } else {
            // The machine's data may be a part of the whole, as in small images.
            jiff::tz::db().get(text).or_else(|_| TimeZoneDatabase::bundled().get(text))
        };
        match found {
            Ok(rules) if !rules.is_unknown() => Ok(Self::of_rules(rules, 0)),
            _ if has_sign || has_offset(text) => Err(ZoneError::Offset),
            _ => Err(ZoneError::Unknown { nearest: nearest(text) }),
        }
    }
}

/// Returns true if the clocks of both zones are the same from one moment to another.
fn have_same_offsets(one: &TimeZone, other: &TimeZone, from: Timestamp, to: Timestamp) -> bool {
    let changes = |zone: &TimeZone| -> Vec<Timestamp> {
        zone.following(from).map(|change| change.timestamp()).take_while(|at| *at < to).collect()
    };
    let is_same = |at: Timestamp| one.to_offset(at) == other.to_offset(at);
    is_same(from) && changes(one).into_iter().all(is_same) && changes(other).into_iter().all(is_same)
}

/// Returns true for texts such as `UTC+2`. `Etc/GMT+2` means the opposite, so such texts are never guessed.
fn has_offset(text: &str) -> bool {
    text.split(['+', '-']).skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// The most similar name of a zone, also by its last part alone (`prague`), where an edit counts twice.
fn nearest(typed: &str) -> Option<String> {
    let typed = typed.to_lowercase().replace([' ', '-'], "_");
    let edits = |name: &str| {
        let name = name.to_lowercase().replace('-', "_");
        let place = name.rsplit('/').next().unwrap_or_default();
        let is_begun = typed.len() >= BEGUN_BYTES && place.starts_with(&typed);
        distance(&typed, &name).min(2 * distance(&typed, place)).min(if is_begun { 1 } else { usize::MAX })
    };
    let known = TimeZoneDatabase::bundled();
    let (least, name) = known.available().map(|name| (edits(name.as_str()), name)).min()?;
    (least <= typed.len() / 2).then(|| name.as_str().to_string())
}

/// A moment as the time library has it. Those after the year 9999 become its last.
pub(crate) fn timestamp(at_ms: u64) -> Timestamp {
    i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests;
