//! Turns the file of a pipeline into the fields of the API, and errors about those fields into errors about its lines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api_types::{JobFields, to_json};
use calendar::{Cron, Zone, split_zone};
use http_service::ApiError;
use protocol::WarningCode;
use protocol::limits::JSON_BODY_BYTES;
use protocol::submit::{self, FieldKind, field_kind, suggestion};
use protocol::{CatchUp, Overlap};
use serde_json::{Map, Value, json};
use system::clock::wall_ms;

use crate::client;
use crate::exit::Failure;
use crate::output::safe;
use crate::submission::files::inputs::{self, Input, Uploads};
use crate::submission::{client_fields, each};
use crate::warnings;
use crate::yaml::{self, Content, Entry, Extras, Node, SyntaxError};

/// Keys of the file that only its schedule has.
pub(super) const SCHEDULE_KEYS: [&str; 4] = ["cron", "timezone", "overlap", "catch_up"];
const OTHER_KEYS: [&str; 3] = ["name", "steps", "webhook"];
/// Keys of a step beside the fields of a job.
const STEP_KEYS: [&str; 5] = ["run", "inputs", "exclude", "needs", "each"];
/// Keys of a step that are no fields of a job, and take a single value for a list of one.
const LISTS: [&str; 6] = ["inputs", "exclude", "needs", "retry.on", "retry.not_exit_codes", "webhook.on"];
/// Members of fields whose values are numbers.
const NUMBERS: [&str; 2] = ["limits.concurrency", "retry.not_exit_codes"];
const COMMA_HINT: &str = "; between braces, a value with a comma needs quotes";
/// Most errors in one message.
const SHOWN_ERRORS: usize = 20;

pub(super) type Fields = Map<String, Value>;

/// A valid file.
#[derive(Default)]
pub(super) struct PipelineFile {
    path: PathBuf,
    /// All but the steps.
    top: Fields,
    steps: Vec<Step>,
    /// The line of each field, by its path in the API, such as `steps[1].needs[0]`.
    lines: BTreeMap<String, usize>,
    /// Found while it is read: field and detail.
    errors: Vec<(String, String)>,
    warnings: Vec<(String, String)>,
}

struct Step {
    name: String,
    fields: Fields,
    inputs: Vec<Input>,
    exclude: Vec<String>,
}

impl PipelineFile {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = http_service::read_text(path, JSON_BODY_BYTES as u64);
        let file = Self::parse(
            path,
            &text.map_err(|cause| Failure::usage(safe(&format!("{}: {cause}", path.display()))))?,
        )?;
        for (field, detail) in &file.warnings {
            warnings::warn(WarningCode::Placeholder, file.error(field, detail).message);
        }
        Ok(file)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, Failure> {
        let root = yaml::read(text, Extras::Refuse).map_err(|error| syntax_failure(path, text, &error))?;
        let mut file = Self { path: path.to_path_buf(), ..Self::default() };
        let entries =
            if let Some(Node { content: Content::Map(entries), .. }) = root { entries } else { Vec::new() };
        let keys = || OTHER_KEYS.into_iter().chain(SCHEDULE_KEYS);
        for entry @ Entry { key, value, .. } in &entries {
            file.note_key(key, entry, &entries);
            match (key.as_str(), &value.content) {
                ("steps", Content::Map(steps)) => steps.iter().for_each(|step| file.add_step(step, steps)),
                ("steps", _) => {}
                _ if keys().all(|known| known != key) => {
                    file.add_error(key, format!("is not a key of a pipeline{}", suggestion(key, keys())))
                }
                _ if value.is_null() => {}
                ("webhook", _) | (_, Content::Scalar { .. }) => {
                    let value = file.value(value, key, key);
                    file.top.insert(key.clone(), value);
                }
                _ => file.add_error(key, "must be text"),
            }
        }
        file.check_schedule();
        if file.steps.is_empty() {
            file.add_error("steps", "must have steps by their names, such as `build: {run: make}`");
        } else if let Err(errors) = submit::parse_pipeline(&file.submission(), wall_ms()) {
            file.errors.extend(errors.into_iter().map(|error| (error.field, error.detail)));
        }
        if file.errors.is_empty() { Ok(file) } else { Err(file.failure(file.errors.iter().cloned())) }
    }

    fn add_error(&mut self, field: &str, detail: impl ToString) {
        self.errors.push((field.to_string(), detail.to_string()));
    }

    /// Notes the line of a key, which must be the only one of its name in its map.
    fn note_key(&mut self, field: &str, entry: &Entry, map: &[Entry]) {
        self.lines.insert(field.to_string(), entry.line);
        if let Some(first) =
            map.iter().find(|other| other.key == entry.key).filter(|first| !std::ptr::eq(*first, entry))
        {
            self.add_error(field, format!("is given twice, first in line {}", first.line));
        }
    }

    /// The value of a field. `key` is its path within a step, without indexes, and decides its type.
    fn value(&mut self, node: &Node, field: &str, key: &str) -> Value {
        let is_item = field.ends_with(']');
        let is_list =
            LISTS.contains(&key) || matches!(field_kind(key), Some(FieldKind::List | FieldKind::Words));
        let outer = field_kind(key.split('.').next().unwrap_or(key));
        match &node.content {
            Content::Map(entries) => {
                for (before, entry) in entries.iter().zip(entries.iter().skip(1)) {
                    if entry.line == before.line && entry.value.is_empty() {
                        self.add_error(
                            &format!("{field}.{}", entry.key),
                            format!("has no value{COMMA_HINT}"),
                        );
                    }
                }
                let member = |entry: &Entry| {
                    let field = format!("{field}.{}", entry.key);
                    self.note_key(&field, entry, entries);
                    (entry.key.clone(), self.value(&entry.value, &field, &format!("{key}.{}", entry.key)))
                };
                entries.iter().map(member).collect()
            }
            Content::List(items) => {
                let item = |(index, item): (usize, &Node)| {
                    let field = format!("{field}[{index}]");
                    self.lines.insert(field.clone(), item.line);
                    self.value(item, &field, key)
                };
                items.iter().enumerate().map(item).collect()
            }
            _ if node.is_null() && !matches!(outer, Some(FieldKind::Words | FieldKind::Pairs)) => Value::Null,
            Content::Scalar { text, is_plain } if is_list && !is_item => {
                json!([scalar(text, *is_plain, key)])
            }
            Content::Scalar { text, is_plain } => scalar(text, *is_plain, key),
        }
    }

    fn add_step(&mut self, step: &Entry, all: &[Entry]) {
        let at = format!("steps[{}]", self.steps.len());
        self.note_key(&at, step, all);
        let entries = if let Content::Map(entries) = &step.value.content { entries.as_slice() } else { &[] };
        let (mut fields, keys) = (Fields::new(), || STEP_KEYS.into_iter().chain(submit::field_names()));
        for entry @ Entry { key, value, .. } in entries {
            let field = format!("{at}.{key}");
            self.note_key(&field, entry, entries);
            if keys().all(|known| known != key) {
                let hint = match suggestion(key, keys()) {
                    _ if key == "name" => "; a step is named by its key".to_string(),
                    _ if value.is_null() && entry.line == step.line => COMMA_HINT.to_string(),
                    hint => hint,
                };
                self.add_error(&field, format!("is not a key of a step{hint}"));
            } else if key == "run" && value.is_folded {
                self.add_error(&field, "has several lines, which YAML joins into one; write `run: |` above several commands, or `run: >` above a long one");
            } else if !value.is_null() {
                fields.insert(key.clone(), self.value(value, &field, key));
            }
        }
        for found in each::unreplaced(&fields) {
            let list = if found.is_error { &mut self.errors } else { &mut self.warnings };
            list.push((format!("{at}.{}", found.key), found.detail));
        }
        if let Err(detail) = take_run(&mut fields) {
            self.add_error(&format!("{at}.run"), detail);
        }
        let (inputs, exclude) = self.take_paths(&at, &mut fields);
        if ["max_attempts", "retry", "at_most_once"].iter().all(|key| !fields.contains_key(*key)) {
            fields.insert("max_attempts".into(), json!(1));
        }
        fields.entry("class").or_insert(json!("sh"));
        fields.entry("user").or_insert(json!(client_fields::user()));
        fields.insert("name".into(), json!(step.key));
        self.steps.push(Step { name: step.key.clone(), fields, inputs, exclude });
    }

    /// Takes `inputs` and `exclude` out of a step, and writes its other paths as the API wants them.
    fn take_paths(&mut self, at: &str, fields: &mut Fields) -> (Vec<Input>, Vec<String>) {
        let folder = self.path.parent().unwrap_or(Path::new("")).to_path_buf();
        let [paths, exclude] = ["inputs", "exclude"].map(|key| {
            serde_json::from_value::<Vec<String>>(fields.remove(key).unwrap_or(json!([]))).unwrap_or_else(
                |_| {
                    self.add_error(&format!("{at}.{key}"), "must be a list of paths");
                    Vec::new()
                },
            )
        });
        let mut inputs = Vec::new();
        for (index, path) in paths.iter().enumerate() {
            let hint = match path {
                _ if path.contains(['*', '{']) => "; inputs take no patterns or placeholders: name a folder",
                _ if path.contains(", ") => "; write several as [a, b]",
                _ if path.contains('\\') => "; write / between folders",
                _ => "",
            };
            match Input::below(&folder, path) {
                Ok(input) => inputs.push(input),
                Err(failure) => {
                    self.add_error(&format!("{at}.inputs[{index}]"), without_flags(&failure) + hint)
                }
            }
        }
        if let Err(failure) = inputs::exclusions(&exclude) {
            self.add_error(&format!("{at}.exclude"), without_flags(&failure));
        }
        if let Some(other) =
            ["files", "workdir"].iter().find(|key| !paths.is_empty() && fields.contains_key(**key))
        {
            self.add_error(&format!("{at}.inputs"), format!("cannot be given together with {other}"));
        }
        if let Some(Value::String(workdir)) = fields.get_mut("workdir")
            && let Ok(absolute) = std::path::absolute(folder.join(&*workdir))
        {
            *workdir = absolute.to_string_lossy().into_owned();
        }
        for output in fields.get_mut("outputs").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(name) = output.as_str().and_then(|name| name.strip_prefix("./")) {
                *output = json!(name);
            }
        }
        (inputs, exclude)
    }

    /// Checks the keys of the schedule, and writes times and zone as the cluster stores them.
    fn check_schedule(&mut self) {
        let (cron, mut zone) = (
            self.text("cron").map(String::from),
            self.text("timezone").map(|zone| ("timezone", zone.to_string())),
        );
        if let Some((in_cron, times)) = cron.as_deref().map(split_zone) {
            match times.parse::<Cron>() {
                Ok(cron) => self.top["cron"] = json!(cron.as_str()),
                Err(error) => self.add_error("cron", error),
            }
            if in_cron.is_some_and(|name| zone.replace(("cron", name.to_string())).is_some()) {
                self.add_error("timezone", "cron names a zone too: leave one out");
            }
        }
        match zone.map(|(key, name)| (key, name.parse::<Zone>())) {
            Some((_, Ok(zone))) => drop(self.top.insert("timezone".into(), json!(zone.name()))),
            Some((key, Err(error))) => self.add_error(key, error),
            None => {}
        }
        for (key, names) in [
            ("overlap", Overlap::NAMES.map(|(name, _)| name)),
            ("catch_up", CatchUp::NAMES.map(|(name, _)| name)),
        ] {
            if self.text(key).is_some_and(|text| !names.contains(&text)) {
                self.add_error(key, format!("must be one of {}", names.join(", ")));
            }
        }
    }

    /// The value of a key at the top of the file.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.top.get(key)?.as_str()
    }

    /// Names the inputs in their steps, as stored files: the job of a step is copied for each item.
    pub(super) async fn add_inputs(&mut self, uploads: &mut Uploads<'_>) -> Result<(), Failure> {
        for index in 0..self.steps.len() {
            let step = &mut self.steps[index];
            let mut job = JobFields {
                outputs: texts(&step.fields, "outputs").map(String::from).collect(),
                ..JobFields::default()
            };
            if let Err(failure) = uploads.add(std::mem::take(&mut step.inputs), &step.exclude, &mut job).await
            {
                return Err(self.error(&format!("steps[{index}].inputs"), &without_flags(&failure)));
            }
            if !job.files.is_empty() {
                step.fields.insert("files".into(), to_json(&job.files));
                step.fields.insert("file_metadata".into(), to_json(&job.file_metadata));
            }
            uploads.send_if_many().await?;
        }
        Ok(())
    }

    /// The body of `POST /pipelines`. Without a name, the run has that of the file.
    pub(super) fn submission(&self) -> Fields {
        let mut fields = self.top.clone();
        fields.retain(|key, _| OTHER_KEYS.contains(&key.as_str()));
        fields.entry("name").or_insert(json!(self.path.file_stem().unwrap_or_default().to_string_lossy()));
        fields.insert("steps".into(), self.steps.iter().map(|step| json!(step.fields)).collect());
        fields
    }

    /// The pipeline as the cluster would show it.
    pub(super) fn as_stored(&self) -> Result<Fields, Failure> {
        match submit::parse_pipeline(&self.submission(), wall_ms()) {
            Ok(pipeline) => Ok(submit::pipeline_fields(&pipeline)),
            Err(errors) => Err(self.failure(errors.into_iter().map(|error| (error.field, error.detail)))),
        }
    }

    /// The steps whose outputs no other step gets.
    pub(super) fn final_steps(&self) -> Vec<&str> {
        let sources = self.steps.iter().flat_map(|step| {
            texts(&step.fields, "needs").chain(step.fields.get("each").and_then(Value::as_str))
        });
        let needed: Vec<&str> = sources.filter_map(|source| source.split(':').next()).collect();
        let with_outputs = self.steps.iter().filter(|step| texts(&step.fields, "outputs").next().is_some());
        with_outputs.map(|step| step.name.as_str()).filter(|name| !needed.contains(name)).collect()
    }

    /// The refusal of a node, with the lines of the fields that it names.
    pub(super) fn refusal(&self, error: ApiError) -> Failure {
        let errors = if let ApiError::Refused(problem) = &error { problem.errors.as_slice() } else { &[] };
        let errors = errors
            .iter()
            .map(|error| (error.field.trim_start_matches("pipeline.").to_string(), error.detail.clone()));
        match errors.clone().any(|(field, _)| self.line(&field).is_some()) {
            true => self.failure(errors),
            false => client::of_newer_route(error),
        }
    }

    pub(super) fn error(&self, field: &str, detail: &str) -> Failure {
        self.failure([(field.to_string(), detail.to_string())].into_iter())
    }

    /// A line for each error, in the order of the file: `report.yaml:5: steps.fit.memory: must be a size`.
    fn failure(&self, errors: impl Iterator<Item = (String, String)>) -> Failure {
        let mut errors: Vec<_> = errors.map(|(field, detail)| (self.place(&field), detail)).collect();
        errors.sort_by(|(one, _), (other, _)| one.cmp(other));
        errors.dedup_by(|(one, _), (other, _)| one == other);
        let lines = errors.iter().take(SHOWN_ERRORS).map(|((line, key), detail)| {
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            safe(&format!("{}{line}: {key}: {detail}", self.path.display()))
        });
        let count = (errors.len() > 1).then(|| format!("{} errors", errors.len()));
        Failure::usage(count.into_iter().chain(lines).collect::<Vec<_>>().join("\n"))
    }

    /// The line of a field, and its key as the file has it.
    fn place(&self, field: &str) -> (Option<usize>, String) {
        let in_step = field.strip_prefix("steps[").and_then(|rest| rest.split_once(']'));
        let in_step = in_step
            .and_then(|(index, rest)| Some((index, self.steps.get(index.parse::<usize>().ok()?)?, rest)));
        let Some((index, step, rest)) = in_step else { return (self.line(field), field.to_string()) };
        let rest = match rest {
            _ if self.lines.contains_key(field) => rest,
            ".name" => "",
            ".payload" => ".run",
            _ if rest.starts_with(".file") => ".inputs",
            _ => rest,
        };
        (self.line(&format!("steps[{index}]{rest}")), format!("steps.{}{rest}", step.name))
    }

    /// The line of a field, or else of the nearest one around it.
    fn line(&self, field: &str) -> Option<usize> {
        self.lines.get(field).copied().or_else(|| self.line(&field[..field.rfind(['.', '['])?]))
    }
}

fn texts<'a>(fields: &'a Fields, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    fields.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// Text, unless the key needs another type and the text is one of that.
fn scalar(text: &str, is_plain: bool, key: &str) -> Value {
    let kind = field_kind(key);
    let typed = match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" if kind == Some(FieldKind::Boolean) => Some(json!(true)),
        "false" | "no" | "off" if kind == Some(FieldKind::Boolean) => Some(json!(false)),
        _ if kind == Some(FieldKind::Number) || NUMBERS.contains(&key) => {
            text.parse::<i64>().ok().map(Value::from)
        }
        _ if is_plain
            && (key.starts_with("webhook.body")
                || key.starts_with("files.") && key.ends_with(".executable")) =>
        {
            text.parse().ok()
        }
        _ => None,
    };
    typed.unwrap_or_else(|| json!(text))
}

/// Turns `run` into the payload.
fn take_run(fields: &mut Fields) -> Result<(), String> {
    let has_payload = fields.contains_key("payload") || fields.contains_key("payload_base64");
    let is_script = fields.get("class").is_none_or(|class| class == "sh" || class == "python");
    let payload = match fields.remove("run") {
        None if has_payload || !is_script => return Ok(()),
        None => return Err("is required: the commands of the step, such as `run: make`".to_string()),
        Some(_) if has_payload => return Err("cannot be given together with payload".to_string()),
        Some(Value::String(run)) if !run.trim().is_empty() => each::script_of_step(&run, fields)?,
        Some(_) => {
            return Err(
                "must be a command; for several, write `run: |` and one on each line below".to_string()
            );
        }
    };
    fields.insert("payload".into(), json!(payload));
    Ok(())
}

/// A message about inputs without the flags, which a file does not have.
fn without_flags(failure: &Failure) -> String {
    failure.message.replace("--input ", "").replace("--exclude ", "")
}

/// The error with its line, and the usual cause if the line shows one.
fn syntax_failure(path: &Path, text: &str, SyntaxError { line, detail }: &SyntaxError) -> Failure {
    let is_tabbed = |written: &str| written.trim_start_matches(' ').starts_with('\t');
    let mut rest = text.lines().zip(1..).skip(line.saturating_sub(1));
    // For a tab, the parser may name the line of the value before it.
    let tabbed = rest.clone().find(|(written, _)| detail.contains("tab") && is_tabbed(written));
    let (written, line) = tabbed.or(rest.next()).unwrap_or(("", *line));
    let hint = match written {
        _ if is_tabbed(written) => "; indent with spaces, not tabs",
        _ if written.contains('\u{a0}') => "; replace the no-break space by a plain one",
        _ if written.contains(['“', '”', '‘', '’']) => "; write plain quotes, not typographic ones",
        _ if ["{}", "{.}", "{/", "${", "*", "@"].iter().any(|part| written.contains(part))
            || detail.contains("mapping values") =>
        {
            "; put a value in quotes if it has braces or `: `, or begins with * or @"
        }
        _ => "",
    };
    let message = safe(&format!("{}:{line}: {detail}{hint}", path.display()));
    Failure::usage(
        format!("{message}\n  {}", crate::terminal::table::cut(&safe(written.trim()), 200)).trim_end(),
    )
}

#[cfg(test)]
mod tests;
