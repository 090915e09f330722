//! Reads the file of `--packages`: requirements, or a script that names its packages in a block.

mod block;
pub(crate) mod ignored;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use api_types::{Packages, Requirements};
use protocol::limits::PACKAGES_BYTES;
use protocol::packages::requirements::{self, Line};
use protocol::packages::{SHORTER, script, without_credentials};

use crate::terminal::exit::Failure;
use crate::terminal::output::{quoted, safe};

/// Most files that are read, with those that `-r` names.
const MAX_FILES: usize = 100;
/// Largest file. Its comments are not sent.
const FILE_BYTES: u64 = 4 * PACKAGES_BYTES as u64;
/// Most lines that one message names.
const SHOWN_ERRORS: usize = 10;
const WRITE_WITH_UV: &str = "write its requirements with \
    `uv export --no-emit-project --emit-index-url --emit-find-links > requirements.txt`";

/// What a file gives to a job.
#[derive(Debug)]
pub(crate) struct PackagesFile {
    pub(crate) packages: Packages,
    /// The variables for settings of uv that requirements cannot express. The job's own ones win.
    pub(crate) env: BTreeMap<String, String>,
}

/// Reads the file of the flag.
pub(crate) fn of_flag(path: &Path) -> Result<PackagesFile, Failure> {
    read(path).map_err(|errors| {
        let lines: Vec<String> = errors.iter().map(|error| safe(&format!("--packages {error}"))).collect();
        Failure::usage(lines.join("\n"))
    })
}

/// Reads a file. Each error begins with the name of the file that it is about.
pub(crate) fn read(path: &Path) -> Result<PackagesFile, Vec<String>> {
    let refuse = |cause: String| vec![format!("{}: {cause}", shown(path))];
    let text = read_text(path).map_err(refuse)?;
    let mut reader = Reader::default();
    let mut python = None;
    let mut env = BTreeMap::new();
    if is_script(path, &text) {
        let block = block::read(path, &text).map_err(refuse)?;
        block.lines.iter().for_each(|line| reader.add_line(path, line));
        python = block.python;
        if block.lines.iter().any(|line| matches!(line.option(), Some(("--extra-index-url", _)))) {
            // As under `uv run`. A node would follow pip, and take a higher version from any other index.
            env.insert("UV_INDEX_STRATEGY".to_string(), "first-index".to_string());
        }
    } else {
        reader.add_file(path, &text);
    }
    let text = reader.finish(path)?;
    if python.is_none() {
        return Ok(PackagesFile { packages: Packages::Text(text), env });
    }
    let requirements = Some(Requirements::Text(text));
    Ok(PackagesFile { packages: Packages::WithPython { requirements, python, preferred_python: None }, env })
}

fn is_script(path: &Path, text: &str) -> bool {
    path.extension().is_some_and(|ending| ending == "py" || ending == "pyw")
        || text.starts_with("#!")
        || text.lines().any(|line| line == script::FIRST_LINE)
}

/// An address may stand in place of a file.
fn shown(path: &Path) -> String {
    without_credentials(&path.to_string_lossy())
}

/// The text of a file, unless it is of another kind.
fn read_text(path: &Path) -> Result<String, String> {
    if let Some(advice) = advice_for_kind(path) {
        return Err(format!("is not a requirements file; {advice}"));
    }
    http_service::read_text(path, FILE_BYTES).map_err(|cause| match cause.kind() {
        ErrorKind::NotFound => missing(&path.to_string_lossy()),
        ErrorKind::IsADirectory => "is a folder; name the requirements file in it".to_string(),
        _ => cause.to_string(),
    })
}

/// What to do with a file that lists packages in another format.
fn advice_for_kind(path: &Path) -> Option<&'static str> {
    let name = path.file_name()?.to_str()?;
    let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
    Some(match (name, ending) {
        ("poetry.lock", _) => "write its requirements with `poetry export > requirements.txt`",
        ("Pipfile" | "Pipfile.lock", _) => {
            "write its requirements with `pipenv requirements > requirements.txt`"
        }
        ("setup.py" | "setup.cfg", _) => "write its requirements with `uv pip compile` and this file's name",
        ("pyproject.toml" | "uv.lock", _) => WRITE_WITH_UV,
        (_, "toml" | "yml" | "yaml" | "ipynb") => {
            "in its environment, write the requirements with `pip list --format=freeze > requirements.txt`"
        }
        _ => return None,
    })
}

fn missing(typed: &str) -> String {
    let has_ending = [".txt", ".in", ".py", ".lock"].iter().any(|ending| typed.ends_with(ending));
    if typed.contains("://") {
        "is an address; download the file first".to_string()
    } else if has_ending || typed.contains(['/', '\\']) || typed == "-" {
        "there is no such file".to_string()
    } else if typed == "same" {
        "there is no such file; to get the packages of this environment: pip freeze > requirements.txt"
            .to_string()
    } else {
        let first = typed.split([',', ' ']).next().unwrap_or_default();
        format!(
            "there is no such file; write the packages into one, each on a line: echo {} >> requirements.txt",
            quoted(first)
        )
    }
}

/// Collects the lines of a file and of those that it names.
#[derive(Default)]
struct Reader {
    /// The checked lines.
    text: String,
    errors: Vec<String>,
    /// The files that are being read, the outermost first.
    open: Vec<PathBuf>,
    seen: BTreeSet<PathBuf>,
}

impl Reader {
    fn add_file(&mut self, path: &Path, text: &str) {
        self.seen.insert(identity(path));
        self.open.push(identity(path));
        for line in requirements::lines(text) {
            if self.text.len() > PACKAGES_BYTES || self.errors.len() > SHOWN_ERRORS {
                break;
            }
            self.add_line(path, &line);
        }
        self.open.pop();
    }

    fn add_line(&mut self, path: &Path, line: &Line) {
        let added = match line.option() {
            Some(("--requirement", name)) if !name.is_empty() => {
                let other = path.with_file_name("").join(name.trim_matches(['"', '\'']));
                self.include(&other)
                    .map_err(|cause| format!("line {}, {}: {cause}", line.number, shown(&other)))
            }
            _ => line.checked().map(|text| self.text.push_str(&text)),
        };
        if let Err(error) = added {
            self.errors.push(format!("{}: {error}", shown(path)));
        }
    }

    fn include(&mut self, path: &Path) -> Result<(), String> {
        if self.open.contains(&identity(path)) {
            return Err("includes itself; remove this -r".to_string());
        }
        if self.seen.contains(&identity(path)) {
            return Ok(());
        }
        if self.seen.len() >= MAX_FILES {
            return Err(format!("is one file too many, the limit is {MAX_FILES}"));
        }
        self.add_file(path, &read_text(path)?);
        Ok(())
    }

    fn finish(mut self, path: &Path) -> Result<String, Vec<String>> {
        if self.errors.len() > SHOWN_ERRORS {
            self.errors.truncate(SHOWN_ERRORS);
            self.errors.push(format!("{}: further lines are wrong too", shown(path)));
        }
        if self.text.len() > PACKAGES_BYTES {
            self.errors.push(format!(
                "{}: has more than {PACKAGES_BYTES} bytes of requirements; {SHORTER}",
                shown(path)
            ));
        }
        if self.errors.is_empty() { Ok(self.text) } else { Err(self.errors) }
    }
}

/// The same for all names of a file. A pipe has only its own.
fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_path_buf())
}
