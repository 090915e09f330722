//! One job for each line of a list, row of a table, or combination of a grid.
//!
//! ```text
//!   text ──▶ Items ──┐
//!   fields of a job ─┴─▶ Jobs ──▶ the request for a batch, with a job for each item or with chunks
//! ```
//!
//! **Decides:** what a placeholder stands for, how an item is quoted in a script, what is refused.
//! **May not touch:** files, sockets, clocks, the environment.
//! **Driven by:** `submit`, the form for a new job, the steps of pipelines, and retries with changes.

mod batch;
pub mod chunks;
mod columns;
mod evaluators;
mod grid;
mod jobs;
mod line_as_code;
mod message;
mod odd_rows;
mod per_item;
mod placeholders;
mod positions;
mod python;
mod retry;
mod script;
mod shell;
mod step_script;
mod table;
mod unreplaced;

use api_types::chunk::LIST_ITEMS;
use api_types::csv;
use protocol::WarningCode;
use protocol::limits::{BATCH_BODY_BYTES, BATCH_JOBS};
use serde_json::{Map, Value, json};
use text::safe;

use placeholders::Placeholders;

pub use batch::{ESCAPES_LEVEL, empty_batch, request};
pub use jobs::{Fields, Jobs, json_bytes};
pub use message::{Message, Warning};
pub use per_item::{OwnInputs, SentInput};
pub use placeholders::PlaceholderFlags;
pub use retry::FilledChanges;
pub use script::is_shell;
pub use shell::programs;
pub use step_script::{StepShell, script_of_step, shell_script_of_step, shell_warning};
pub use table::Table;
pub use unreplaced::{Unreplaced, first_in_field, unreplaced};

/// How the text of the items is read.
#[derive(Debug, Default)]
pub struct Format {
    /// It is a table that begins with the names of its columns.
    pub header: bool,
    /// A cell such as `0,5` becomes `0.5`.
    pub decimal_point: bool,
    /// Only zero bytes separate lines.
    pub null: bool,
    /// The items run in chunks, so there may be more than a batch has jobs.
    pub has_chunks: bool,
    /// The file that [`Message::with_flags`] names.
    pub file: String,
}

/// What the jobs are made of.
#[derive(Debug, PartialEq, Eq)]
pub enum Items {
    /// The lines of a list.
    Lines(Vec<String>),
    /// Rows with named cells.
    Table(Table),
}

impl Items {
    /// Reads a list or a table.
    ///
    /// # Errors
    /// The text has no item or too many, or is no table.
    pub fn parse(text: &str, format: &Format, warnings: &mut Vec<Warning>) -> Result<Self, Message> {
        let of_file = |refused: Message| refused.of_file(&format.file);
        let items = match format.header {
            true => Self::Table(table(text, format, warnings).map_err(of_file)?),
            false => Self::Lines(lines(text, format.null).map_err(of_file)?),
        };
        if !format.has_chunks {
            items.check_without_chunks().map_err(of_file)?;
        }
        Ok(items)
    }

    /// The table of all combinations of these axes, each `NAME=VALUES`.
    ///
    /// # Errors
    /// An axis is invalid, or the table would be too large.
    pub fn grid(
        axes: &[impl AsRef<str>],
        has_chunks: bool,
        warnings: &mut Vec<Warning>,
    ) -> Result<Self, Message> {
        grid::table(axes, has_chunks, warnings).map(Self::Table).map_err(|refused| refused.of_flag("--grid"))
    }

    fn is_grid(&self) -> bool {
        matches!(self, Self::Table(table) if table.is_grid)
    }

    /// The names of the columns. A list has none.
    pub fn names(&self) -> &[String] {
        match self {
            Self::Lines(_) => &[],
            Self::Table(table) => &table.names,
        }
    }

    /// The refusal of jobs that do not fit into a request.
    fn too_large(&self) -> Message {
        let text = format!("the jobs are too large together, the limit is {BATCH_BODY_BYTES} bytes: ");
        if self.is_grid() {
            return Message::new(text + "split the grid").of_flag("--grid");
        }
        Message::new(text).ending("submit fewer at a time", "split the file").of_flag("--each")
    }

    /// The number of jobs.
    pub fn count(&self) -> usize {
        match self {
            Self::Lines(lines) => lines.len(),
            Self::Table(table) => table.rows.len(),
        }
    }

    /// The cells of a row. A line is a row of one cell.
    pub fn cells(&self, index: usize) -> &[String] {
        match self {
            Self::Lines(lines) => std::slice::from_ref(&lines[index]),
            Self::Table(table) => &table.rows[index].cells,
        }
    }

    /// Refuses more items than a batch has jobs.
    fn check_without_chunks(&self) -> Result<(), Message> {
        let (count, unit) = (self.count(), if matches!(self, Self::Lines(_)) { "lines" } else { "rows" });
        if count <= BATCH_JOBS {
            return Ok(());
        }
        let message = Message::new(format!("has {count} {unit}, the limit is {BATCH_JOBS}: split it"));
        Err(message.ending("", ", or add --chunk auto"))
    }

    fn placeholders(&self, flags: &PlaceholderFlags) -> Placeholders {
        match self {
            Self::Lines(_) => Placeholders::of(flags),
            Self::Table(table) => Placeholders::of_columns(flags, &table.names),
        }
    }
}

fn lines(text: &str, null: bool) -> Result<Vec<String>, Message> {
    let lines = || split(text, null).filter(|line| !line.is_empty());
    match lines().count() {
        0 => Err(Message::new("has no line")),
        many if many > LIST_ITEMS => {
            Err(Message::new(format!("has {many} lines, the limit is {BATCH_JOBS}"))
                .ending(": split it", &format!(", or {LIST_ITEMS} with --chunk: split it")))
        }
        _ => Ok(lines().map(String::from).collect()),
    }
}

fn table(text: &str, format: &Format, warnings: &mut Vec<Warning>) -> Result<Table, Message> {
    let mut table = Table::parse(text)?;
    let mut found = Vec::new();
    if format.decimal_point {
        found.extend(table.thousands_warning());
        table.use_decimal_points();
    }
    found.extend(table.restore_formulas());
    found.extend(odd_rows::warnings(&table));
    for text in found {
        warnings.push(Message::new(text).of_file(&format.file).warning(WarningCode::TableCell));
    }
    if let Some((name, cell)) = table.first_decimal_comma() {
        let message = Message::new(format!("{cell} in column {} is passed with its comma", safe(name)));
        let advice = format!("; --decimal-point passes {}", cell.replace(',', "."));
        warnings.push(message.ending("", &advice).warning(WarningCode::TableCell));
    }
    Ok(table)
}

/// The lines of a list, or the names between zero bytes, as `find -print0` writes them: such a name may have any other character.
fn split(text: &str, null: bool) -> Box<dyn Iterator<Item = &str> + '_> {
    match null || text.contains('\0') {
        true => Box::new(text.split('\0')),
        false => Box::new(text.split(['\n', '\r']).map(str::trim_end)),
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
    warnings: &mut Vec<Warning>,
) -> Result<(), Message> {
    let is_payload = !has_script && !job.contains_key("payload");
    if is_payload || job.values().any(|field| are_in(placeholders, field)) {
        return Ok(());
    }
    if let Some(name) = lines.first().and_then(|first| named_column(job, first)) {
        let message = Message::new(format!("{} stands for a column only ", safe(&name)));
        warnings.push(message.ending("in a table", "with --header").warning(WarningCode::Placeholder));
    }
    if !has_script && !is_script(job) {
        let placeholder = placeholders.line();
        let text = format!("no field of the job has {placeholder}, which stands for the line");
        return Err(Message::new(text).of_flag("--each"));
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
pub fn has_placeholder(field: &Value, items: &Items, placeholders: &PlaceholderFlags) -> bool {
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

    fn filled(job: Value, lines: &[&str], has_script: bool) -> Result<Value, Message> {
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
}
