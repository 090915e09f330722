//! Turns the block of a script (PEP 723) into the lines of a requirements file.

use std::path::Path;

use protocol::WarningCode;
use protocol::packages::requirements::Line;
use protocol::packages::script::{self, Block, FIRST_LINE, LAST_LINE};
use protocol::packages::without_credentials;
use toml::{Table, Value};

use crate::terminal::output::{quoted, safe};
use crate::terminal::warnings;

/// The settings in `[tool.uv]` that a requirements file has too, as options with the same names.
const SETTINGS: [&str; 4] = ["no-index", "index-url", "extra-index-url", "find-links"];

/// What a block asks for.
pub(super) struct ScriptPackages {
    /// Not checked yet.
    pub(super) lines: Vec<Line>,
    pub(super) python: Option<String>,
}

pub(super) fn read(path: &Path, text: &str) -> Result<ScriptPackages, String> {
    let name = quoted(&path.to_string_lossy());
    let block = only_block(text, &name)?;
    let table: Table = block.content.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| block.content.get(..span.start)).unwrap_or_default();
        let line = block.line + 1 + before.matches('\n').count();
        // The whole error would show the line, which may have a password.
        format!("line {line} is not valid TOML: {}", error.message().replace('\n', "; "))
    })?;
    let export = format!(
        "`uv export --script {name} --emit-index-url --emit-find-links > requirements.txt` writes a file for --packages"
    );
    let mut packages = ScriptPackages { lines: Vec::new(), python: None };
    for (key, value) in &table {
        let wrong = |detail: &str| format!("line {}, {key} {detail}", line_of(&block, key));
        match key.as_str() {
            "dependencies" => {
                for dependency in texts(value).ok_or_else(|| wrong("must be a list of texts"))? {
                    packages.lines.push(requirement(&block, dependency)?);
                }
            }
            "requires-python" => {
                let versions = value.as_str().ok_or_else(|| wrong("must be a text, such as \">=3.11\""))?;
                packages.python = Some(versions.to_string()).filter(|versions| !versions.is_empty());
            }
            // The settings of other tools do not apply to uv.
            "tool" => {
                let Some(settings) = value.get("uv") else { continue };
                for (key, value) in settings.as_table().ok_or_else(|| wrong("must have a table uv"))? {
                    let number = line_of(&block, key);
                    let options = options(key, value)
                        .map_err(|cause| format!("line {number}, tool.uv.{key} {cause}; {export}"))?;
                    packages.lines.extend(options.into_iter().map(|text| Line { number, text }));
                }
            }
            _ => {
                return Err(wrong(
                    "is not a key of the block; its keys are dependencies, requires-python and tool",
                ));
            }
        }
    }
    if Path::new(&format!("{}.lock", path.display())).is_file() {
        let text = format!("the versions in {}.lock are not followed; {export}", path.display());
        warnings::warn(WarningCode::PackagesIgnored, safe(&text));
    }
    Ok(packages)
}

fn only_block(text: &str, name: &str) -> Result<Block, String> {
    let mut blocks = script::blocks(text).into_iter();
    match (blocks.next(), blocks.next()) {
        (Some(block), None) => Ok(block),
        (Some(_), Some(second)) => Err(format!("line {} begins a second block; join the two", second.line)),
        (None, _) if text.contains("/// script") => Err(format!(
            "its block is not valid: it must begin with exactly `{FIRST_LINE}` and end with exactly `{LAST_LINE}`, \
             and each line between must be `#` or begin with `# `"
        )),
        (None, _) => Err(format!(
            "is a script without a `{FIRST_LINE}` block; add one with `uv add --script {name} PACKAGE`, or give a requirements file"
        )),
    }
}

/// A dependency is one requirement, and so must become no option, comment or second line.
fn requirement(block: &Block, dependency: &str) -> Result<Line, String> {
    let line = Line { number: line_of(block, dependency), text: dependency.trim().to_string() };
    if line.text.starts_with('-') || line.text.contains(" #") || line.text.ends_with('\\') {
        let shown = without_credentials(&line.text);
        return Err(format!("line {}, `{shown}`, is not a requirement, such as numpy==2.4.6", line.number));
    }
    Ok(line)
}

/// The lines of a requirements file for a setting of uv.
fn options(key: &str, value: &Value) -> Result<Vec<String>, String> {
    if !SETTINGS.contains(&key) {
        return Err(format!("is not supported, only {} are", SETTINGS.join(", ")));
    }
    let values = match (key, value) {
        ("no-index", Value::Boolean(true)) => return Ok(vec![format!("--{key}")]),
        ("no-index", Value::Boolean(false)) => Some(Vec::new()),
        ("index-url", Value::String(address)) => Some(vec![address.as_str()]),
        ("extra-index-url" | "find-links", list) => texts(list),
        _ => None,
    };
    let values = values.ok_or("has a value of the wrong type")?;
    Ok(values.iter().map(|value| format!("--{key} {value}")).collect())
}

fn texts(list: &Value) -> Option<Vec<&str>> {
    list.as_array()?.iter().map(Value::as_str).collect()
}

/// The first line of the script's block with this text, or else the line that opens the block.
fn line_of(block: &Block, text: &str) -> usize {
    block
        .content
        .lines()
        .position(|line| line.contains(text))
        .map_or(block.line, |index| block.line + 1 + index)
}
