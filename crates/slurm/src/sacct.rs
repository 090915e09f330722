//! `sacct`. It lists jobs, but not their steps.

use jiff::ZonedDateTime;

use crate::format::{MAX_WIDTH, printable};
use crate::options::{Options, Syntax, split};
use crate::record::{Cell, Details, Record, time};
use crate::selection::Selection;
use crate::values::{duration, moment};
use crate::{Refusal, Result};

/// Its options.
pub const SACCT: Syntax = Syntax {
    known: &[
        "A,accounts= X,allocations a,allusers b,brief delimiter= E,endtime= o,format= j,jobs= name= n,noheader p,parsable \
        P,parsable2 r,partition= S,starttime= s,state= u,user=",
    ],
    ignored: &["L,allclusters array M,clusters="],
    operands: "",
    starts_program: false,
};

/// The heading, the width (negative to align left), and the value.
type Column = (&'static str, isize, Cell);

/// An abbreviation means the first that fits.
const COLUMNS: [Column; 27] = [
    ("Account", 10, |job, _| job.label("account", "")),
    ("AllocCPUS", 10, |job, _| job.cpus()),
    ("Comment", 14, |job, _| job.label("comment", "")),
    ("Elapsed", 10, |job, now| duration(job.seconds(now))),
    ("ElapsedRaw", 10, |job, now| job.seconds(now).to_string()),
    ("End", 19, |job, now| time(job.end(), now, "Unknown")),
    ("ExitCode", 8, |job, _| job.exit()),
    ("JobID", -12, |job, _| job.id()),
    ("JobIDRaw", -12, |job, _| job.number.to_string()),
    ("JobName", 10, |job, _| job.name()),
    ("MaxRSS", 10, |job, _| {
        job.attempt()
            .and_then(|attempt| attempt.memory_peak_bytes)
            .map_or(String::new(), |bytes| format!("{}K", bytes >> 10))
    }),
    ("NCPUS", 10, |job, _| job.cpus()),
    ("NNodes", 8, |_, _| "1".into()),
    ("NodeList", 15, |job, _| job.node("None assigned")),
    ("Partition", 10, |job, _| job.partition()),
    ("QOS", 10, |job, _| job.label("qos", "normal")),
    ("Reason", 22, |job, _| job.reason().into()),
    ("ReqCPUS", 8, |job, _| job.cpus()),
    ("ReqMem", 10, |job, _| job.memory()),
    ("Start", 19, |job, now| time(job.start(), now, "Unknown")),
    ("State", 10, |job, _| job.state().0.into()),
    ("Submit", 19, |job, now| time(job.submitted(), now, "Unknown")),
    ("Timelimit", 10, |job, _| job.limit(0, duration)),
    ("TotalCPU", 10, |job, _| {
        duration(job.attempt().and_then(|attempt| attempt.cpu_ms).unwrap_or(0) / 1_000)
    }),
    ("User", 9, |job, _| job.user()),
    ("WCKey", 10, |job, _| job.label("wckey", "")),
    ("WorkDir", 20, |job, _| job.job.workdir.clone().unwrap_or_default()),
];

/// The jobs to list: without ids, by default the user's own since midnight.
pub fn selection(options: &Options, me: &str, now: &ZonedDateTime) -> Result<Selection> {
    let mut selection = Selection::of(options, me)?;
    selection.from = options.read("starttime", |text| moment(text, now, false))?;
    // The cluster's clock may be ahead of this one.
    selection.to =
        options.read("endtime", |text| moment(text, now, false))?.filter(|to| *to < now.timestamp());
    if !options.has("jobs") {
        selection.from = selection.from.or(moment("today", now, false));
        if selection.users.is_empty() && !options.has("allusers") {
            selection.users.push(me.into());
        }
    }
    Ok(selection)
}

fn column(typed: &str) -> Option<Column> {
    let (name, width) = split(typed.trim(), '%');
    let (heading, default, cell) =
        COLUMNS.into_iter().find(|column| column.0.to_lowercase().starts_with(&name.to_lowercase()))?;
    let width = width.map_or(Some(default), |width| width.parse().ok())?;
    (1..=MAX_WIDTH).contains(&width.unsigned_abs()).then_some((heading, width, cell))
}

fn padded(value: &str, signed_width: isize) -> String {
    match signed_width.unsigned_abs() {
        width if value.chars().count() > width => format!("{value:.*}+ ", width - 1),
        width if signed_width < 0 => format!("{value:<width$} "),
        width => format!("{value:>width$} "),
    }
}

/// What its columns need.
#[must_use]
pub fn details(options: &Options) -> Details {
    let columns: Vec<Column> = options.list(&["format"]).into_iter().filter_map(column).collect();
    let has = |heading| columns.iter().any(|column| column.0 == heading);
    Details { limits: has("Timelimit"), reasons: has("Reason") }
}

/// What it prints.
pub fn text(options: &Options, records: &[Record], now: &ZonedDateTime) -> Result<String> {
    let names = match options.list(&["format"]) {
        names if !names.is_empty() => names,
        _ if options.has("brief") => vec!["JobID", "State", "ExitCode"],
        _ => vec!["JobID", "JobName", "Partition", "Account", "AllocCPUS", "State", "ExitCode"],
    };
    let unknown = |name| Refusal::unknown_column(name, COLUMNS.iter().map(|column| column.0.to_string()));
    let columns = names.iter().map(|name| column(name).ok_or_else(|| unknown(name)));
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let (style, delimiter) =
        (options.last_of(&["parsable", "parsable2"]), options.text("delimiter").unwrap_or("|"));
    let line = |value: &dyn Fn(&Column) -> String| {
        let cells = columns.iter().map(|column| match style {
            None => padded(&value(column), column.1),
            Some("parsable") => value(column) + delimiter,
            Some(_) => value(column),
        });
        cells.collect::<Vec<_>>().join(if style == Some("parsable2") { delimiter } else { "" }) + "\n"
    };
    let mut text = String::new();
    if !options.has("noheader") {
        text += &line(&|column| column.0.into());
        if style.is_none() {
            text += &line(&|column| "-".repeat(column.1.unsigned_abs()));
        }
    }
    text.extend(records.iter().map(|record| line(&|column| printable(&column.2(record, now)))));
    Ok(text)
}
