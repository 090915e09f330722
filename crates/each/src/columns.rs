//! Makes a job of each row of a table. Its cells stand in place of `{column}` or are arguments, and they are labels.

use api_types::{COLUMN_PREFIX, COLUMNS_LABEL, csv};
use protocol::WarningCode;
use protocol::limits::{HEADERS_BYTES, LABELS};
use protocol::submit::distance;
use serde_json::{Map, Value, json};
use text::safe;

use super::placeholders::Placeholders;
use super::table::Table;
use super::{are_in, is_script, texts};
use crate::{Message, Warning};

/// Fields that a program gets. Without a placeholder in them, the cells are its arguments.
const PASSED_FIELDS: [&str; 3] = ["payload", "args", "env"];
/// Fields in which a word in braces is taken for a column.
const CHECKED_FIELDS: [&str; 6] = ["payload", "args", "env", "labels", "outputs", "workdir"];
/// Words with which an action of awk begins that looks like a placeholder.
const AWK_WORDS: [&str; 9] =
    ["print", "printf", "next", "nextfile", "exit", "getline", "delete", "break", "continue"];
/// Longest text in braces that is compared with the names of columns.
const NAME_BYTES: usize = 100;

/// The labels that hold the cells of a row.
pub(super) struct ColumnLabels {
    names: Vec<String>,
    /// The value of [`COLUMNS_LABEL`].
    order: String,
}

impl ColumnLabels {
    /// The first values of a row are its whole cells.
    pub(super) fn add_to(&self, job: &mut Value, values: &[String]) {
        let labels = &mut job["labels"];
        for (name, cell) in self.names.iter().zip(values) {
            labels[name] = json!(cell);
        }
        labels[COLUMNS_LABEL] = json!(self.order);
    }
}

/// Checks the submission for a table, and adds the cells as arguments if the program gets none otherwise.
pub(super) fn prepare(
    job: &mut Map<String, Value>,
    table: &Table,
    placeholders: &Placeholders,
    has_script: bool,
    warnings: &mut Vec<Warning>,
) -> Result<ColumnLabels, Message> {
    let is_passed =
        PASSED_FIELDS.iter().filter_map(|name| job.get(*name)).any(|field| are_in(placeholders, field));
    if placeholders.has_braces() {
        check_braces(job, table, is_passed, warnings).map_err(|refused| refused.of_flag(table.flag()))?;
    }
    if !is_passed {
        let has_code = has_script || (is_script(job) && job.contains_key("payload"));
        if !has_code {
            let all = safe(&placeholders.whole().collect::<Vec<_>>().join(", "));
            let text = format!("neither payload nor arguments of the job have one of {all}");
            return Err(Message::new(text).of_flag(table.flag()));
        }
        if let Some(args) = job.entry("args").or_insert_with(|| json!([])).as_array_mut() {
            args.extend(placeholders.whole().map(|placeholder| json!(placeholder)));
        }
    }
    let names = labels(job, table)?;
    Ok(ColumnLabels { order: csv::row(&names, ','), names })
}

/// Refuses the job of a row whose cells are too long.
pub(super) fn check_size(job: &Value) -> Result<(), Message> {
    let limited = ["labels", "args", "env"].into_iter().filter_map(|name| job.get(name));
    let bytes: usize = limited.flat_map(texts).map(str::len).sum();
    if bytes <= HEADERS_BYTES {
        return Ok(());
    }
    Err(Message::new(format!(
        "its cells take {bytes} bytes as labels and arguments, the limit is {HEADERS_BYTES}: put long text into a file, \
         and its name into the table"
    )))
}

/// The label of each column.
fn labels(job: &Map<String, Value>, table: &Table) -> Result<Vec<String>, Message> {
    let names = &table.names;
    let own = job.get("labels").and_then(Value::as_object).cloned().unwrap_or_default();
    if let Some(name) = own.keys().find(|name| *name == COLUMNS_LABEL || name.starts_with(COLUMN_PREFIX)) {
        let name = safe(name);
        let flag = if table.is_grid { "--grid" } else { "--header" };
        return Err(Message {
            plain: format!("the label {name} is needed for the columns; choose another name"),
            with_flags: format!("--label {name}: {flag} needs this name; choose another"),
        });
    }
    let most = LABELS.saturating_sub(own.len() + 1);
    if names.len() > most {
        let text = format!(
            "the {} has {} columns, and the job can have only {most} more labels: remove columns",
            table.noun(),
            names.len()
        );
        return Err(Message::new(text).of_flag(table.flag()));
    }
    let is_taken = |name: &str| {
        own.contains_key(name)
            || name.starts_with(COLUMN_PREFIX)
            || [COLUMNS_LABEL, protocol::schedule::LABEL].contains(&name)
    };
    Ok(names
        .iter()
        .map(|name| if is_taken(name) { format!("{COLUMN_PREFIX}{name}") } else { name.clone() })
        .collect())
}

/// Refuses braces that seem to mean a column and name none, because every job would get them as text.
fn check_braces(
    job: &Map<String, Value>,
    table: &Table,
    is_passed: bool,
    warnings: &mut Vec<Warning>,
) -> Result<(), Message> {
    let Some(text) = unknown_name(job, table, is_passed, &|_| false, warnings) else { return Ok(()) };
    let first = safe(table.names.first().map_or("", String::as_str));
    Err(Message::new(text).ending(
        " To keep braces as they are, send the script as a file",
        &format!(" To keep braces as they are, use --replace @@ and write @@{first}@@"),
    ))
}

/// The message about the first such word in braces. `is_text` tells the words that are known to be meant as text.
pub(super) fn unknown_name(
    job: &Map<String, Value>,
    table: &Table,
    is_passed: bool,
    is_text: &dyn Fn(&str) -> bool,
    warnings: &mut Vec<Warning>,
) -> Option<String> {
    let names = &table.names;
    let is_python = job.get("class").is_some_and(|class| class == "python");
    for (field, value) in job.iter().filter(|(field, _)| CHECKED_FIELDS.contains(&field.as_str())) {
        // Python has words in braces of its own, in f-strings and sets.
        let is_strict = !(is_python && field == "payload");
        for (before, word) in texts(value).into_iter().flat_map(in_braces) {
            if names.iter().any(|name| name == word) {
                if before.ends_with('$') && !is_assigned(job, word) {
                    let word = safe(word);
                    let text = format!("${{{word}}} is a variable of the shell; the column is {{{word}}}");
                    warnings.push(Message::new(text).warning(WarningCode::Placeholder));
                }
                continue;
            }
            // Variables of the shell, and the syntax of curl, git, TeX and templates.
            if before.ends_with(['$', '%', '@', '^', '\\', '{'])
                || word.split(' ').next().is_some_and(|first| AWK_WORDS.contains(&first))
            {
                continue;
            }
            if is_text(word) || (!is_strict && is_assigned(job, word)) {
                continue;
            }
            // GNU parallel has `{}` and `{1}`; so have find and regular expressions.
            let is_place = !is_passed
                && (before.is_empty() || before.ends_with([' ', '"', '\'']))
                && word.bytes().all(|byte| byte.is_ascii_digit());
            let advice = match names.iter().find(|name| is_similar(word, name)) {
                Some(name) => format!("did you mean {{{name}}}?"),
                None if is_strict && (is_name(word) || is_place) => {
                    format!("the {} has {{{}}}.", table.noun(), names.join("}, {"))
                }
                None => continue,
            };
            return Some(safe(&format!("{{{word}}} is not a column: {advice}")));
        }
    }
    None
}

/// Each text in braces, with all that stands before its opening brace.
pub(super) fn in_braces(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices('{').filter_map(|(at, _)| {
        let rest = &text[at + 1..];
        let end = rest.find(['{', '}']).filter(|end| *end <= NAME_BYTES && rest[*end..].starts_with('}'))?;
        Some((&text[..at], &rest[..end]))
    })
}

/// Returns true if the job seems to give this variable a value.
fn is_assigned(job: &Map<String, Value>, variable: &str) -> bool {
    let script = job.get("payload").and_then(Value::as_str).unwrap_or_default();
    [format!("{variable}="), format!("{variable} ="), format!("for {variable}")]
        .iter()
        .any(|text| script.contains(text))
        || job.get("env").is_some_and(|env| env.get(variable).is_some())
}

fn is_name(word: &str) -> bool {
    word.starts_with(char::is_alphabetic)
        && word.ends_with(char::is_alphanumeric)
        && word.chars().all(|c| c.is_alphanumeric() || " _-".contains(c))
}

/// Returns true if a word is a name in other letter case, with blanks around it, or with a typing error. Short names differ in little.
fn is_similar(word: &str, name: &str) -> bool {
    let (word, name) = (word.trim().to_lowercase(), name.to_lowercase());
    word == name
        || (is_name(&word) && distance(&word, &name) <= (name.chars().count().saturating_sub(2) / 2).min(2))
}

#[cfg(test)]
mod tests;
