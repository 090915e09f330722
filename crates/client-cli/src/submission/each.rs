//! `submit --each FILE`: one job for each line, or for each row of a table. Either all jobs are accepted or none.

pub(crate) mod chunks;
mod columns;
mod evaluators;
mod line_as_code;
mod odd_rows;
mod per_item;
mod placeholders;
mod python;
mod script;
mod shell;
mod step_script;
mod table;
mod unreplaced;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use clap::Args;
use protocol::WarningCode;
use protocol::limits::{BATCH_BODY_BYTES, BATCH_JOBS};
use serde_json::{Map, Value, json};
use text::file as text_file;

use super::{csv, stdin};
use crate::exit::Failure;
use crate::output::safe;
use crate::warnings;
use placeholders::Placeholders;
use table::Table;

pub(crate) use per_item::PerItem;
pub(crate) use placeholders::PlaceholderFlags;
pub(crate) use script::is_shell;
pub(crate) use step_script::{StepShell, script_of_step, shell_script_of_step, shell_warning};
pub(crate) use unreplaced::{first_in_field, unreplaced};

/// Longest file of lines: a full batch in UTF-16.
const LIST_BYTES: u64 = 2 * BATCH_BODY_BYTES as u64;
/// How the files of spreadsheet programs begin: `.xlsx` and `.ods`, and `.xls`.
const WORKBOOK_MARKS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// What the file of `--each` holds, if not lines.
#[derive(Debug, Default, Args)]
pub(crate) struct FormatFlags {
    /// With --each: the file is a table (CSV) that begins with the names of its columns; {NAME} stands for a cell
    #[arg(long, requires = "each", help_heading = "Work")]
    header: bool,
    /// With --header: pass numbers such as 0,5 as 0.5
    #[arg(long, requires = "header", help_heading = "Work")]
    decimal_point: bool,
    /// With --each: zero bytes separate the lines, as find -print0 writes them
    #[arg(short = '0', long, requires = "each", conflicts_with = "header", help_heading = "Work")]
    null: bool,
}

/// What the jobs are made of.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Items {
    Lines(Vec<String>),
    Table(Table),
}

impl Items {
    /// The number of jobs.
    pub(crate) fn count(&self) -> usize {
        match self {
            Self::Lines(lines) => lines.len(),
            Self::Table(table) => table.rows.len(),
        }
    }

    fn placeholders(&self, flags: &PlaceholderFlags) -> Placeholders {
        match self {
            Self::Lines(_) => Placeholders::of(flags),
            Self::Table(table) => Placeholders::of_columns(flags, &table.names),
        }
    }
}

/// Reads a file, or standard input if the path is `-`.
pub(crate) async fn read(path: &Path, flags: &FormatFlags) -> Result<Items, Failure> {
    let bytes = match path.to_str() {
        Some("-") => Ok(stdin::read("the lines").await?),
        _ => read_file(path),
    };
    let items = bytes.and_then(|bytes| parse(bytes, flags));
    let mut items = items.map_err(|cause| Failure::usage(format!("--each {}: {cause}", path.display())))?;
    if let Items::Table(table) = &mut items {
        for warning in table.restore_formulas().into_iter().chain(odd_rows::warnings(table)) {
            warnings::warn(WarningCode::TableCell, format!("--each {}: {warning}", path.display()));
        }
    }
    if let Items::Table(table) = &items
        && let Some((name, cell)) = table.first_decimal_comma()
    {
        let (name, with_point) = (safe(name), cell.replace(',', "."));
        warnings::warn(
            WarningCode::TableCell,
            format!("{cell} in column {name} is passed with its comma; --decimal-point passes {with_point}"),
        );
    }
    Ok(items)
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(LIST_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > LIST_BYTES => Err(format!("it has more than {LIST_BYTES} bytes")),
        Ok(_) => Ok(bytes),
        Err(cause) => Err(cause.to_string()),
    }
}

fn parse(bytes: Vec<u8>, flags: &FormatFlags) -> Result<Items, String> {
    if WORKBOOK_MARKS.iter().any(|mark| bytes.starts_with(mark)) {
        return Err("is a workbook or an archive: save the table as CSV in UTF-8".to_string());
    }
    let text = match flags.null {
        true => String::from_utf8(bytes).map_err(|_| "a name in it is not valid UTF-8".to_string())?,
        false => text_file::text(&bytes).map_err(|cause| cause.to_string())?,
    };
    if flags.header {
        let mut table = Table::parse(&text)?;
        if flags.decimal_point {
            table.use_decimal_points();
        }
        return Ok(Items::Table(table));
    }
    let lines: Vec<String> =
        split(&text, flags.null).filter(|line| !line.is_empty()).map(String::from).collect();
    match lines.len() {
        0 => Err("has no line".to_string()),
        many if many > BATCH_JOBS => Err(format!("has {many} lines, the limit is {BATCH_JOBS}: split it")),
        _ => Ok(Items::Lines(lines)),
    }
}

/// The lines of a list, or the names between zero bytes, as `find -print0` writes them: such a name may have any other character.
fn split(text: &str, null: bool) -> Box<dyn Iterator<Item = &str> + '_> {
    match null || text.contains('\0') {
        true => Box::new(text.split('\0')),
        false => Box::new(text.split(['\n', '\r']).map(str::trim_end)),
    }
}

/// Creates a submission for each line or row from one that contains placeholders.
pub(crate) fn batch(
    job: &Map<String, Value>,
    items: &Items,
    placeholders: &PlaceholderFlags,
    has_script: bool,
) -> Result<Value, Failure> {
    if let Some(part) = unreplaced_part(job, items, placeholders) {
        warnings::warn(
            WarningCode::Placeholder,
            format!("{} is replaced only with --replace-parts", safe(&part)),
        );
    }
    let placeholders = &items.placeholders(placeholders);
    let jobs = match items {
        Items::Lines(lines) => jobs_of_lines(job, lines, placeholders, has_script)?,
        Items::Table(table) => columns::jobs(job.clone(), table, placeholders, has_script)?,
    };
    check_size(&jobs)?;
    if let Some(warning) = line_as_code::warning(job, items, placeholders) {
        warnings::warn(WarningCode::LineAsCode, warning);
    }
    Ok(json!({ "jobs": jobs }))
}

fn check_size(jobs: &[Value]) -> Result<(), Failure> {
    let bytes: usize = jobs.iter().map(|job| job.to_string().len()).sum();
    if bytes > BATCH_BODY_BYTES {
        let text = format!(
            "--each: the jobs have {bytes} bytes together, the limit is {BATCH_BODY_BYTES}: split the file"
        );
        return Err(Failure::usage(text));
    }
    Ok(())
}

/// A text in the job that would be a placeholder with `--replace-parts`, such as `{.}`.
fn unreplaced_part(job: &Map<String, Value>, items: &Items, flags: &PlaceholderFlags) -> Option<String> {
    let active = items.placeholders(flags);
    let all = items.placeholders(&PlaceholderFlags { replace: flags.replace.clone(), replace_parts: true });
    // `--replace` is the way to keep braces, and `${#}` belongs to the shell.
    let is_meant = |text: &str, part: &str| {
        (active.has_braces() || !part.starts_with('{'))
            && text.match_indices(part).any(|(at, _)| !text[..at].ends_with('$'))
    };
    let mut texts = job.values().flat_map(texts);
    texts.find_map(|text| {
        all.used_in(text).find(|part| !active.are_in(part) && is_meant(text, part)).map(String::from)
    })
}

/// Without a placeholder, the line becomes the last argument of a script, or the payload of a job that has none.
fn jobs_of_lines(
    job: &Map<String, Value>,
    lines: &[String],
    placeholders: &Placeholders,
    has_script: bool,
) -> Result<Vec<Value>, Failure> {
    let mut job = job.clone();
    let is_payload = !has_script && !job.contains_key("payload");
    if !is_payload && !are_in(placeholders, &json!(job)) {
        if let Some(name) = lines.first().and_then(|first| named_column(&job, first)) {
            warnings::warn(
                WarningCode::Placeholder,
                format!("{} stands for a column only with --header", safe(&name)),
            );
        }
        if !has_script && !is_script(&job) {
            let placeholder = placeholders.line();
            let text = format!("--each: no field of the job has {placeholder}, which stands for the line");
            return Err(Failure::usage(text));
        }
        if let Some(args) = job.entry("args").or_insert_with(|| json!([])).as_array_mut() {
            args.push(json!(placeholders.line()));
        }
    }
    let mut jobs = Vec::with_capacity(lines.len());
    for (index, line) in lines.iter().enumerate() {
        let values = placeholders.values(&[line], index + 1);
        let mut job = replaced(&job, placeholders, &values)?;
        if is_payload {
            job.insert("payload".into(), json!(line));
        }
        jobs.push(Value::Object(job));
    }
    Ok(jobs)
}

/// The placeholder in a job that would be a column if this line were the header of a table.
fn named_column(job: &Map<String, Value>, line: &str) -> Option<String> {
    let passed: Vec<&str> =
        ["payload", "args"].into_iter().filter_map(|name| job.get(name)).flat_map(texts).collect();
    let names = line.split(csv::SEPARATORS).take(protocol::limits::LABELS);
    let mut placeholders = names.map(|name| format!("{{{}}}", name.trim_matches([' ', '"'])));
    placeholders.find(|placeholder| passed.iter().any(|text| text.contains(placeholder)))
}

fn is_script(job: &Map<String, Value>) -> bool {
    matches!(job["class"].as_str(), Some("sh" | "python"))
}

/// Whether a field of the job differs from line to line.
pub(crate) fn has_placeholder(field: &Value, items: &Items, placeholders: &PlaceholderFlags) -> bool {
    are_in(&items.placeholders(placeholders), field)
}

fn are_in(placeholders: &Placeholders, value: &Value) -> bool {
    texts(value).into_iter().any(|text| placeholders.are_in(text))
}

/// All texts in a field, at any depth.
fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(members) => members.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}

/// The job with these values in place of its placeholders.
fn replaced(
    job: &Map<String, Value>,
    placeholders: &Placeholders,
    values: &[String],
) -> Result<Map<String, Value>, Failure> {
    let mut filled = Map::new();
    for (name, value) in job {
        let value = match (name.as_str(), value, job["class"].as_str()) {
            ("payload", Value::String(script), Some(class @ ("sh" | "python"))) => {
                json!(script::fill(class, script, placeholders, values)?)
            }
            _ => replaced_in(value, placeholders, values),
        };
        filled.insert(name.clone(), value);
    }
    Ok(filled)
}

fn replaced_in(value: &Value, placeholders: &Placeholders, values: &[String]) -> Value {
    match value {
        Value::String(text) => json!(placeholders.replaced(text, values)),
        Value::Array(items) => items.iter().map(|item| replaced_in(item, placeholders, values)).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(name, value)| (name.clone(), replaced_in(value, placeholders, values)))
            .collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(job: Value, lines: &[&str], has_script: bool) -> Result<Value, Failure> {
        let lines: Vec<String> = lines.iter().map(ToString::to_string).collect();
        batch(job.as_object().unwrap(), &Items::Lines(lines), &PlaceholderFlags::default(), has_script)
    }

    #[test]
    fn each_line_makes_a_job_and_something_must_name_it() {
        let lines = ["one", "two words"];
        let jobs = filled(json!({"class": "echo"}), &lines, false).unwrap();
        assert_eq!(jobs["jobs"][1], json!({"class": "echo", "payload": "two words"}));
        let job = json!({"class": "python", "payload": "x", "args": ["-f", "{}"], "labels": {"of": "{}"}});
        let jobs = filled(job, &lines, false).unwrap();
        assert_eq!(
            (&jobs["jobs"][1]["args"][1], &jobs["jobs"][0]["labels"]["of"]),
            (&json!("two words"), &json!("one"))
        );
        assert!(filled(json!({"class": "echo", "payload": "x"}), &lines, false).is_err());
        let jobs = filled(json!({"class": "sh", "payload": "wc \"$1\""}), &lines, false).unwrap();
        assert_eq!(jobs["jobs"][1]["args"], json!(["two words"]));
        let jobs = filled(json!({"class": "own", "args": ["-v"]}), &lines, true).unwrap();
        assert_eq!(jobs["jobs"][0], json!({"class": "own", "args": ["-v", "one"]}));
    }

    #[test]
    fn a_part_of_a_path_without_its_flag_is_noticed() {
        let (lines, table) =
            (Items::Lines(Vec::new()), Items::Table(Table::parse("in,No,No.\na,b,c").unwrap()));
        for (items, text, replace_parts, part) in [
            (&lines, "{} {/.}", false, Some("{/.}")),
            (&lines, "{} {/.}", true, None),
            (&lines, "{} ${#}", false, None),
            (&table, "{in} {in.}", false, Some("{in.}")),
            (&table, "{No.}", false, None),
        ] {
            let (job, flags) =
                (json!({"outputs": [text]}), PlaceholderFlags { replace: None, replace_parts });
            assert_eq!(unreplaced_part(job.as_object().unwrap(), items, &flags).as_deref(), part, "{text}");
        }
    }

    #[test]
    fn without_a_payload_each_line_is_a_script() {
        let jobs = filled(json!({"class": "sh"}), &["echo a b; echo {}"], false).unwrap();
        assert_eq!(jobs["jobs"][0], json!({"class": "sh", "payload": "echo a b; echo {}"}));
    }

    async fn lines(path: &Path) -> Result<Vec<String>, Failure> {
        match read(path, &FormatFlags::default()).await? {
            Items::Lines(lines) => Ok(lines),
            Items::Table(table) => panic!("{table:?}"),
        }
    }

    #[test]
    fn with_null_only_zero_bytes_separate() {
        let parsed =
            |bytes: &[u8], null| parse(bytes.to_vec(), &FormatFlags { null, ..FormatFlags::default() });
        let lines = |lines: &[&str]| Ok(Items::Lines(lines.iter().map(ToString::to_string).collect()));
        assert_eq!(parsed(b"a\r\nb ", true), lines(&["a\r\nb "]));
        assert_eq!(parsed(b"a\0\n\0", true), lines(&["a", "\n"]), "this is no UTF-16");
        assert_eq!(parsed(b"a\rb\rc\n", false), lines(&["a", "b", "c"]));
        assert!(parsed(b"PK\x03\x04\xff", false).unwrap_err().contains("save the table as CSV"));
    }

    #[tokio::test]
    async fn lines_are_read_as_people_save_them() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("list.txt");
        std::fs::write(&path, "\u{feff}a\r\n\r\n  \r\nb c \r\n").unwrap();
        assert_eq!(lines(&path).await.unwrap(), ["a", "b c"]);
        std::fs::write(&path, "a\rb c\r").unwrap();
        assert_eq!(lines(&path).await.unwrap(), ["a", "b c"]);
        std::fs::write(&path, b"a\nM\xfcller\n").unwrap();
        assert!(lines(&path).await.unwrap_err().message.contains("list.txt: line 2 is not valid UTF-8"));
        std::fs::write(&path, "a b \0two\nlines\0").unwrap();
        assert_eq!(lines(&path).await.unwrap(), ["a b ", "two\nlines"]);
        std::fs::write(&path, "\n").unwrap();
        assert!(lines(&path).await.unwrap_err().message.contains("list.txt: has no line"));
        std::fs::write(&path, "x\n".repeat(BATCH_JOBS + 1)).unwrap();
        assert!(lines(&path).await.unwrap_err().message.contains("10001 lines"));
    }
}
