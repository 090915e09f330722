//! `submit --each FILE`: one job for each line, or for each row of a table. Either all jobs are accepted or none.

pub(crate) mod chunks;
mod columns;
mod evaluators;
mod jobs;
mod line_as_code;
mod odd_rows;
mod per_item;
mod placeholders;
mod positions;
mod python;
mod script;
mod shell;
mod step_script;
mod table;
mod unreplaced;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use api_types::chunk::LIST_ITEMS;
use clap::Args;
use protocol::WarningCode;
use protocol::limits::{BATCH_BODY_BYTES, BATCH_JOBS};
use serde_json::{Map, Value, json};
use text::file as text_file;

use super::files::exclude;
use super::{csv, stdin};
use crate::exit::Failure;
use crate::output::safe;
use crate::warnings;
use placeholders::Placeholders;
use table::Table;

pub(crate) use jobs::{Jobs, json_bytes};
pub(crate) use placeholders::PlaceholderFlags;
pub(crate) use script::is_shell;
pub(crate) use shell::programs;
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

    /// The cells of a row. A line is a row of one cell.
    fn cells(&self, index: usize) -> &[String] {
        match self {
            Self::Lines(lines) => std::slice::from_ref(&lines[index]),
            Self::Table(table) => &table.rows[index].cells,
        }
    }

    /// Refuses more items than a batch has jobs.
    pub(crate) fn check_without_chunks(&self, path: &Path) -> Result<(), Failure> {
        let (count, unit) = (self.count(), if matches!(self, Self::Lines(_)) { "lines" } else { "rows" });
        if count <= BATCH_JOBS {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "--each {}: has {count} {unit}, the limit is {BATCH_JOBS}: split it, or add --chunk auto",
            path.display()
        )))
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
        Some("-") => Ok(stdin::read_up_to("the lines", LIST_BYTES).await?),
        _ => read_file(path).map_err(|cause| cause.to_string()),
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

/// Reads one byte more than a list may have, if there is one.
fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(LIST_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn parse(bytes: Vec<u8>, flags: &FormatFlags) -> Result<Items, String> {
    if bytes.len() as u64 > LIST_BYTES {
        return Err(format!("it has more than {LIST_BYTES} bytes: split it"));
    }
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
    let lines = || split(&text, flags.null).filter(|line| !line.is_empty());
    match lines().count() {
        0 => Err("has no line".to_string()),
        many if many > LIST_ITEMS => Err(format!(
            "has {many} lines, the limit is {BATCH_JOBS}, or {LIST_ITEMS} with --chunk: split it"
        )),
        _ => Ok(Items::Lines(lines().map(String::from).collect())),
    }
}

/// The lines of a list, or the names between zero bytes, as `find -print0` writes them: such a name may have any other character.
fn split(text: &str, null: bool) -> Box<dyn Iterator<Item = &str> + '_> {
    match null || text.contains('\0') {
        true => Box::new(text.split('\0')),
        false => Box::new(text.split(['\n', '\r']).map(str::trim_end)),
    }
}

/// Lets the jobs of a batch keep the patterns of `--exclude`. This comes last, so that they change nothing else of the request.
pub(crate) fn add_exclude(batch: &mut Value, patterns: &[String]) {
    if patterns.is_empty() {
        return;
    }
    let count = batch["jobs"].as_array().map_or(0, Vec::len);
    if json_bytes(batch) + count * json_bytes(&json!({"exclude": patterns})) > BATCH_BODY_BYTES {
        return exclude::warn_not_stored();
    }
    for job in batch["jobs"].as_array_mut().into_iter().flatten() {
        job["exclude"] = json!(patterns);
    }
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
fn add_line_argument(
    job: &mut Map<String, Value>,
    lines: &[String],
    placeholders: &Placeholders,
    has_script: bool,
) -> Result<(), Failure> {
    let is_payload = !has_script && !job.contains_key("payload");
    if is_payload || job.values().any(|field| are_in(placeholders, field)) {
        return Ok(());
    }
    if let Some(name) = lines.first().and_then(|first| named_column(job, first)) {
        warnings::warn(
            WarningCode::Placeholder,
            format!("{} stands for a column only with --header", safe(&name)),
        );
    }
    if !has_script && !is_script(job) {
        let placeholder = placeholders.line();
        let text = format!("--each: no field of the job has {placeholder}, which stands for the line");
        return Err(Failure::usage(text));
    }
    if let Some(args) = job.entry("args").or_insert_with(|| json!([])).as_array_mut() {
        args.push(json!(placeholders.line()));
    }
    Ok(())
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

/// The field with these values in place of its placeholders.
fn replaced_in(value: &Value, placeholders: &Placeholders, values: &[String]) -> Value {
    match value {
        Value::String(text) => placeholders.replaced(text, values).into(),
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
        let script = has_script.then_some("script");
        let mut batch =
            jobs::tests::batch_of(&job, script, &Items::Lines(lines), &PlaceholderFlags::default())?;
        for job in batch["jobs"].as_array_mut().unwrap() {
            job["labels"].as_object_mut().unwrap().remove("item");
            job.as_object_mut().unwrap().retain(|_, field| *field != json!({}));
        }
        Ok(batch)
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
        assert_eq!(jobs["jobs"][0], json!({"class": "own", "payload": "script", "args": ["-v", "one"]}));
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
        let items = read(&path, &FormatFlags::default()).await.unwrap();
        assert!(items.check_without_chunks(&path).unwrap_err().message.contains("10001 lines"));
        std::fs::write(&path, "x\n".repeat(LIST_ITEMS + 1)).unwrap();
        assert!(lines(&path).await.unwrap_err().message.contains("250001 lines"));
    }
}
