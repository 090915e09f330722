//! `squeue`.

use jiff::{SignedDuration, ZonedDateTime};

use crate::Result;
use crate::format::{Column, Format};
use crate::options::{Options, Syntax};
use crate::record::{self, Cell, Details, PENDING, RUNNING, Record, time};
use crate::selection::Selection;
use crate::values::short_duration;

/// For how long an ended job is listed, as by Slurm's default for `MinJobAge`.
pub(crate) const ENDED_SECONDS: i64 = 300;
const DEFAULT: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
const LONG: &str = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R";

/// Its options.
pub const SQUEUE: Syntax = Syntax {
    known: &[
        "A,account= r,array o,format= j,jobs= l,long me n,name= h,noheader p,partition= t,states= u,user=",
    ],
    ignored: &["a,all M,clusters="],
    operands: "",
    starts_program: false,
};

const COLUMNS: [Column<Cell>; 26] = [
    ('i', "JOBID", |job, _| job.id()),
    ('A', "JOBID", |job, _| job.number.to_string()),
    ('F', "ARRAY_JOB_ID", |job, _| job.array().to_string()),
    ('K', "ARRAY_TASK_ID", |job, _| job.indices().unwrap_or("N/A".into())),
    ('j', "NAME", |job, _| job.name()),
    ('u', "USER", |job, _| job.user()),
    ('P', "PARTITION", |job, _| job.partition()),
    ('a', "ACCOUNT", |job, _| job.label("account", "(null)")),
    ('q', "QOS", |job, _| job.label("qos", "normal")),
    ('k', "COMMENT", |job, _| job.label("comment", "(null)")),
    ('T', "STATE", |job, _| job.state().0.into()),
    ('t', "ST", |job, _| job.state().1.into()),
    ('r', "REASON", |job, _| job.reason().into()),
    ('R', "NODELIST(REASON)", |job, _| job.node(&format!("({})", job.reason()))),
    ('N', "NODELIST", |job, _| job.node("")),
    ('D', "NODES", |_, _| "1".into()),
    ('C', "CPUS", |job, _| job.cpus()),
    ('m', "MIN_MEMORY", |job, _| job.memory()),
    ('b', "TRES_PER_NODE", |job, _| job.gres()),
    ('M', "TIME", |job, now| short_duration(job.seconds(now))),
    ('l', "TIME_LIMIT", |job, _| job.limit(0, short_duration)),
    ('L', "TIME_LEFT", |job, now| job.limit(job.seconds(now), short_duration)),
    ('V', "SUBMIT_TIME", |job, now| time(job.submitted(), now, "N/A")),
    ('S', "START_TIME", |job, now| time(job.start(), now, "N/A")),
    ('e', "END_TIME", |job, now| {
        time(job.expected_end(), now, if job.state() == RUNNING { "NONE" } else { "N/A" })
    }),
    ('Z', "WORK_DIR", |job, _| job.job.workdir.clone().unwrap_or_default()),
];

/// The jobs to list.
pub fn selection(options: &Options, me: &str, now: &ZonedDateTime) -> Result<Selection> {
    let mut selection = Selection::of(options, me)?;
    selection.states.get_or_insert(vec![PENDING, RUNNING]);
    if !options.has("jobs") {
        selection.from = now.timestamp().checked_sub(SignedDuration::from_secs(ENDED_SECONDS)).ok();
    }
    Ok(selection)
}

fn format(options: &Options) -> Result<Format<Cell>> {
    let default = if options.has("long") { LONG } else { DEFAULT };
    Format::read(options.text("format").unwrap_or(default), &COLUMNS)
}

/// What its columns need.
pub fn details(options: &Options) -> Result<Details> {
    let format = format(options)?;
    Ok(Details { limits: format.has_any("lLe"), reasons: format.has_any("rR") })
}

/// What it prints.
pub fn text(options: &Options, mut records: Vec<Record>, now: &ZonedDateTime) -> Result<String> {
    let format = format(options)?;
    records.sort_by_key(|record| record.state().1);
    let by_task = options.has("array") || options.list(&["jobs"]).iter().any(|id| id.contains('_'));
    let records = if by_task { records } else { record::grouped(records) };
    let mut text = format.heading(options.has("noheader"));
    text.extend(records.iter().map(|record| format.line(|column| column.2(record, now))));
    Ok(text)
}
