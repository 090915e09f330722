//! The values of a job: a JSON object in its last line or in a result file, or what a Python call returned.

use std::fmt;

use protocol::item::PathPart;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::{CURVE_LINE_BYTES, ITEM_LABEL, Item, Job, PythonCall, cells_of, is_default};

/// Largest JSON object that is read.
pub const VALUES_BYTES: usize = 4 << 10;
/// Largest file that can hold such an object: in UTF-16, with its mark.
pub const VALUES_FILE_BYTES: usize = 2 * VALUES_BYTES + 2;
/// Stands before the name of a value in the name of its column.
pub const VALUE_PREFIX: &str = "value.";
/// An object with a longer name stays one value. This also limits how deep objects are entered.
const PATH_BYTES: usize = 100;
/// The last key of a dictionary that the runner of a Python call has shortened.
const CUT_MARK: &str = "…";
/// What Python writes for numbers that JSON lacks.
const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

objects! {
    pub struct Cell {
        pub name: String,
        /// A number has the digits that the job wrote.
        pub text: String,
    }

    /// What a job has found out.
    pub struct Values {
        /// The members of its JSON object in their order, if it has succeeded. Nested ones have names such as `val.loss`.
        pub members: Vec<Cell>,
        /// Why an object or a file was not read, or only in part.
        #[serde(skip_serializing_if = "is_default")]
        pub problem: Option<String>,
        /// Of a Python function: its call, such as `train(3)`.
        #[serde(skip_serializing_if = "is_default")]
        pub call: Option<String>,
        #[serde(skip_serializing_if = "is_default")]
        pub arguments: Vec<Cell>,
        /// A short form of what it returned.
        #[serde(skip_serializing_if = "is_default")]
        pub returned: Option<String>,
    }
}

/// Where jobs have their values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueSource {
    Output,
    /// The name of a result file, in which `{NAME}` stands for a parameter and `{}` for the line.
    File(String),
}

impl ValueSource {
    /// The source with this name of a file. That of the output is empty.
    #[must_use]
    pub fn named(name: &str) -> Self {
        if name.is_empty() { Self::Output } else { Self::File(name.to_string()) }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Output => "",
            Self::File(name) => name,
        }
    }

    /// The path of an item's file in the result of its job. `None` if no file is to be read.
    #[must_use]
    pub fn path_of(&self, item: &Item) -> Option<String> {
        let name = self.name_of(item)?;
        if item.in_chunk {
            return Some(format!("{}/{}/{name}", chunk::RESULTS, chunk::item_folder(item.number)));
        }
        Some(name)
    }

    /// The path of that file in the folder in which the item ran.
    #[must_use]
    pub fn name_of(&self, item: &Item) -> Option<String> {
        if *self == Self::Output || !item.job.has_succeeded() {
            return None;
        }
        let mut cells = cells_of(&item.job.labels).unwrap_or_default();
        cells.extend(item.job.labels.get(ITEM_LABEL).map(|line| (String::new(), line.clone())));
        let mut path = String::new();
        for part in self.name().split_inclusive('}') {
            path.push_str(replaced(part, &cells).as_deref().unwrap_or(part));
        }
        let parts: Vec<&str> = path.split('/').filter(|part| *part != ".").collect();
        Some(parts.join("/"))
    }

    /// The values of an item. `file` is the file of [`Self::path_of`], or more than [`VALUES_FILE_BYTES`] of it.
    #[must_use]
    pub fn values(&self, item: &Item, output: &[u8], file: Option<&[u8]>) -> Values {
        let mut values = Values::default();
        let call = PythonCall::of_output(output);
        if item.job.has_succeeded() {
            let members = match (self, file, &call) {
                (Self::File(_), Some(file), _) => of_file(file),
                (Self::File(name), None, _) => without_file(&item.job, name),
                (Self::Output, _, Some(call)) => of_call(call, &item.job, output),
                (Self::Output, _, None) => of_last_line(output),
            };
            values.problem = members.as_ref().err().cloned();
            values.members = members.unwrap_or_default();
        }
        let Some(call) = call else { return values };
        if values.members.pop_if(|last| last.name == CUT_MARK).is_some() {
            values.problem = Some("the returned dictionary is too large to be shown whole".into());
        }
        values.call = Some(call.call);
        values.arguments = call.arguments.into_iter().map(|(name, text)| Cell { name, text }).collect();
        values.returned = call.value.filter(|_| item.job.has_succeeded());
        values
    }
}

/// A text that ends with a placeholder, with the cell or a part of its path in that place.
fn replaced(text: &str, cells: &[(String, String)]) -> Option<String> {
    let (before, word) = text.strip_suffix('}')?.rsplit_once('{')?;
    for part in PathPart::ALL {
        if let Some((_, cell)) = cells.iter().find(|(name, _)| word.strip_suffix(part.mark()) == Some(name)) {
            return Some(format!("{before}{}", part.of(cell)));
        }
    }
    None
}

/// The jobs of a list or a table are alike, while a final job or another step has other files.
fn without_file(job: &Job, name: &str) -> Result<Vec<Cell>, String> {
    if job.item().is_none() || job.step().is_some() {
        return Ok(Vec::new());
    }
    Err(format!("the result has no file {name}"))
}

fn of_call(call: &PythonCall, job: &Job, output: &[u8]) -> Result<Vec<Cell>, String> {
    if call.is_chunk() {
        return Err("several calls share the job; chunksize=1 gives each a row".into());
    }
    match call.json.as_deref().map(members_of) {
        Some(Ok(members)) => Ok(members),
        _ => of_last_line(job.printed(&String::from_utf8_lossy(output)).as_bytes()),
    }
}

/// The number in a cell. `NaN` is none.
#[must_use]
pub fn number_of(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| !number.is_nan())
}

fn too_large(what: &str) -> String {
    format!("{what} has more than {} KiB", VALUES_BYTES >> 10)
}

/// The members of a printed line that is a JSON object. Empty for any other line.
#[must_use]
pub fn members_of_line(line: &[u8]) -> Vec<Cell> {
    if line.len() > CURVE_LINE_BYTES || !line.contains(&b'{') {
        return Vec::new();
    }
    of_line(line).unwrap_or_default()
}

/// The lines of an output. Each state of a progress bar is one.
pub fn printed_lines(output: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    output.split(|byte| matches!(byte, b'\n' | b'\r'))
}

fn of_last_line(output: &[u8]) -> Result<Vec<Cell>, String> {
    let line = printed_lines(output.trim_ascii_end()).next_back().unwrap_or_default();
    if line.len() > VALUES_BYTES {
        return if line.ends_with(b"}") { Err(too_large("the last line")) } else { Ok(Vec::new()) };
    }
    of_line(line)
}

fn of_line(line: &[u8]) -> Result<Vec<Cell>, String> {
    let line = text::plain_text(&String::from_utf8_lossy(line));
    let line = line.trim_start_matches('\u{feff}').trim();
    if !line.starts_with('{') || !line.ends_with('}') {
        return Ok(Vec::new());
    }
    members_of(line).map_err(|_| {
        if is_python_repr(line) {
            return "the last line is not JSON, but a Python dictionary; print it with json.dumps"
                .to_string();
        }
        r#"the last line is not JSON such as {"loss": 0.3}"#.to_string()
    })
}

fn is_python_repr(text: &str) -> bool {
    text.trim_start().starts_with("{'")
}

fn of_file(bytes: &[u8]) -> Result<Vec<Cell>, String> {
    if bytes.len() > VALUES_FILE_BYTES {
        return Err(too_large("the file"));
    }
    let json = text::file::text(bytes).map_err(|cause| format!("the file cannot be read: {cause}"))?;
    if json.len() > VALUES_BYTES {
        return Err(too_large("the file"));
    }
    if is_python_repr(&json) {
        return Err("the file is not JSON, but a Python dictionary; write it with json.dumps".into());
    }
    members_of(&json).map_err(|error| format!("the file is not a JSON object; see its line {}", error.line()))
}

fn members_of(json: &str) -> serde_json::Result<Vec<Cell>> {
    let mut cells = Vec::new();
    add_members(&quote_non_finite(json), "", &mut cells)?;
    Ok(cells)
}

fn add_members(json: &str, prefix: &str, cells: &mut Vec<Cell>) -> serde_json::Result<()> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let members = parser.deserialize_map(InOrder)?;
    parser.end()?;
    for (key, value) in members {
        let name = format!("{prefix}{key}");
        let text = match value.get() {
            object if object.starts_with('{') && name.len() <= PATH_BYTES => {
                add_members(object, &format!("{name}."), cells)?;
                continue;
            }
            "null" => String::new(),
            string if string.starts_with('"') => {
                serde_json::from_str(string).unwrap_or_else(|_| string.into())
            }
            other => other.lines().map(str::trim).collect(),
        };
        // Of equal names the last counts, as in Python and jq.
        match cells.iter_mut().find(|cell| cell.name == name) {
            Some(cell) => cell.text = text,
            None => cells.push(Cell { name, text }),
        }
    }
    Ok(())
}

fn quote_non_finite(json: &str) -> String {
    let mut quoted = String::with_capacity(json.len());
    let mut copied = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for (at, byte) in json.bytes().enumerate() {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        if in_string || at < copied || !matches!(byte, b'N' | b'I' | b'-') {
            continue;
        }
        if let Some(word) = NON_FINITE.into_iter().find(|word| json[at..].starts_with(word)) {
            quoted.extend([&json[copied..at], "\"", word, "\""]);
            copied = at + word.len();
        }
    }
    quoted + &json[copied..]
}

/// Reads an object. `serde_json::Value` would sort its members and round their numbers.
struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = map.next_entry()? {
            members.push(member);
        }
        Ok(members)
    }
}

#[cfg(test)]
mod tests;
