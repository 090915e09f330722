//! `submit --each FILE`: reads the items, and sends their own inputs. The package `each` makes their jobs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use api_types::JobFields;
use clap::Args;
use each::{Format, Items, Jobs, Message, OwnInputs, PlaceholderFlags, SentInput, Warning, json_bytes};
use protocol::WarningCode;
use protocol::limits::BATCH_BODY_BYTES;
use serde_json::{Value, json};
use text::file as text_file;

use super::files::exclude;
use super::files::inputs::{Input, Uploads};
use super::stdin;
use crate::requests::client::Client;
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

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

/// What stands for the line.
#[derive(Debug, Default, Args)]
pub(crate) struct ReplaceFlags {
    /// With --each: use this in place of {}; with --header or --grid, on both sides of a name
    #[arg(long, value_name = "TEXT", requires = "items", help_heading = "Work", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    replace: Option<String>,
    /// With --each or --grid, for a path: {.} drops the ending, {/} the folder, {/.} both; {//} is the folder, {#} the number of the line
    #[arg(long, requires = "items", help_heading = "Work")]
    replace_parts: bool,
}

impl ReplaceFlags {
    pub(crate) fn placeholders(&self) -> PlaceholderFlags {
        PlaceholderFlags { replace: self.replace.clone(), replace_parts: self.replace_parts }
    }
}

impl From<Message> for Failure {
    fn from(message: Message) -> Self {
        Self::usage(message.with_flags)
    }
}

/// Prints the warnings of a step even if it fails, because they may explain why.
pub(crate) fn with_warnings<T>(
    step: impl FnOnce(&mut Vec<Warning>) -> Result<T, Message>,
) -> Result<T, Failure> {
    let mut found = Vec::new();
    let result = step(&mut found);
    for warning in found {
        warnings::warn(warning.code, warning.message.with_flags);
    }
    Ok(result?)
}

/// Reads a file, or standard input if the path is `-`.
pub(crate) async fn read(path: &Path, flags: &FormatFlags, has_chunks: bool) -> Result<Items, Failure> {
    let bytes = match path.to_str() {
        Some("-") => Ok(stdin::read_up_to("the lines", LIST_BYTES).await?),
        _ => read_file(path).map_err(|cause| cause.to_string()),
    };
    let file = path.display().to_string();
    let text = bytes.and_then(|bytes| decode(bytes, flags.null));
    let text = text.map_err(|cause| Message::from(cause).of_file(&file))?;
    let format = Format {
        header: flags.header,
        decimal_point: flags.decimal_point,
        null: flags.null,
        has_chunks,
        file,
    };
    with_warnings(|warnings| Items::parse(&text, &format, warnings))
}

/// Reads one byte more than a list may have, if there is one.
fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(LIST_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn decode(bytes: Vec<u8>, null: bool) -> Result<String, String> {
    if bytes.len() as u64 > LIST_BYTES {
        return Err(format!("it has more than {LIST_BYTES} bytes: split it"));
    }
    if WORKBOOK_MARKS.iter().any(|mark| bytes.starts_with(mark)) {
        return Err("is a workbook or an archive: save the table as CSV in UTF-8".to_string());
    }
    match null {
        true => String::from_utf8(bytes).map_err(|_| "a name in it is not valid UTF-8".to_string()),
        false => text_file::text(&bytes).map_err(|cause| cause.to_string()),
    }
}

/// Gives each job the files that these paths name for its item, and sends them. Nothing is sent if one is missing.
pub(crate) async fn add_inputs(
    client: &Client,
    jobs: &mut Jobs<'_>,
    paths: Vec<String>,
    excluded: &[String],
) -> Result<(), Failure> {
    let all = jobs.input_paths(&paths)?;
    check_paths(&all)?;
    let mut uploads = Uploads::new(Some(client));
    let mut sent = BTreeMap::<String, SentInput>::new();
    let mut bytes = 0;
    for path in all {
        if !sent.contains_key(&path) {
            let mut own = JobFields::default();
            uploads.add(vec![Input::of(&path)?], excluded, &mut own).await?;
            uploads.send_if_many().await?;
            sent.insert(path.clone(), SentInput::of(own.files, own.file_metadata));
        }
        // Each job counts its own files, unless two paths name the same one.
        bytes += sent[&path].bytes;
        if bytes > BATCH_BODY_BYTES * paths.len() {
            return Err(jobs.too_large().into());
        }
    }
    uploads.finish().await?;
    jobs.set_inputs(OwnInputs { paths, sent });
    Ok(())
}

/// Refuses a missing file, and warns of the first one that gets another name.
fn check_paths(paths: &[String]) -> Result<(), Failure> {
    let mut renamed = None;
    for path in paths {
        let input = Input::of(path)?;
        if path.starts_with('/') || path.starts_with("../") {
            renamed.get_or_insert_with(|| format!("--input {path} is {} in the job's folder", input.name));
        }
    }
    renamed.inspect(|warning| warnings::warn(WarningCode::InputRenamed, warning));
    Ok(())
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

#[cfg(test)]
mod tests {
    use api_types::chunk::LIST_ITEMS;
    use protocol::limits::BATCH_JOBS;

    use super::*;

    async fn lines(path: &Path) -> Result<Vec<String>, Failure> {
        match read(path, &FormatFlags::default(), false).await? {
            Items::Lines(lines) => Ok(lines),
            Items::Table(table) => panic!("{table:?}"),
        }
    }

    #[test]
    fn with_null_only_zero_bytes_separate() {
        let parsed = |bytes: &[u8], null| {
            let text = decode(bytes.to_vec(), null)?;
            Items::parse(&text, &Format { null, ..Format::default() }, &mut Vec::new())
                .map_err(|refused| refused.plain)
        };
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
        std::fs::write(&path, "x\n".repeat(LIST_ITEMS + 1)).unwrap();
        assert!(lines(&path).await.unwrap_err().message.contains("250001 lines"));
    }
}
