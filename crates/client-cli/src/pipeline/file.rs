//! Turns the file of a pipeline into the fields of the API.

mod errors;
mod packages;
mod values;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use calendar::{Cron, Zone, split_zone};
use each::StepShell;
use protocol::WarningCode;
use protocol::limits::{JSON_BODY_BYTES, PIPELINE_STEPS};
use protocol::submit::{self, suggestion};
use protocol::{CatchUp, Overlap};
use serde_json::{Value, json};
use system::clock::wall_ms;

use self::errors::syntax_failure;
use super::environment::Environment;
use super::local_items;
use super::mistakes::{self, Mistake};
use super::step::{Fields, Step};
use crate::pipeline::yaml::{self, Content, Entry, Extras, Node};
use crate::selection::person;
use crate::submission::client_fields;
use crate::submission::files::inputs::{self, Input, Uploads};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::safe;
use crate::terminal::warnings;

/// Keys of the file that only its schedule has.
pub(crate) const SCHEDULE_KEYS: [&str; 4] = ["cron", "timezone", "overlap", "catch_up"];
const OTHER_KEYS: [&str; 3] = ["name", "steps", "webhook"];
/// Keys of a step beside the fields of a job.
const STEP_KEYS: [&str; 6] = ["run", "shell", "inputs", "exclude", "needs", "each"];
const COMMA_HINT: &str = "; between braces, a value with a comma needs quotes";

/// A valid file.
#[derive(Default)]
pub(crate) struct PipelineFile {
    path: PathBuf,
    /// All but the steps.
    top: Fields,
    steps: Vec<Step>,
    /// The line of each field, by its path in the API, such as `steps[1].needs[0]`.
    lines: BTreeMap<String, usize>,
    /// Found while it is read: field and detail.
    errors: Vec<(String, String)>,
    warnings: Vec<FieldWarning>,
    /// That of the file.
    shell: StepShell,
    /// Those of the file, for the steps without their own.
    packages: Option<packages::StepPackages>,
    /// The file has `shell`, or `each` with local files or values. Files of 0.4.0 have neither, and keep their meaning.
    is_new_form: bool,
}

struct FieldWarning {
    code: WarningCode,
    field: String,
    detail: String,
}

impl PipelineFile {
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let text = http_service::read_text(path, JSON_BODY_BYTES as u64);
        let file = Self::parse(
            path,
            &text.map_err(|cause| Failure::usage(safe(&format!("{}: {cause}", path.display()))))?,
        )?;
        for FieldWarning { code, field, detail } in &file.warnings {
            // Most pipes of older files work, and cron would mail this every night.
            if *code != WarningCode::StepShell || std::io::stderr().is_terminal() {
                warnings::warn(*code, file.error(field, detail).message);
            }
        }
        Ok(file)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, Failure> {
        let root = yaml::read(text, Extras::Refuse).map_err(|error| syntax_failure(path, text, &error))?;
        let mut file = Self { path: path.to_path_buf(), ..Self::default() };
        let entries =
            if let Some(Node { content: Content::Map(entries), .. }) = root { entries } else { Vec::new() };
        let keys = || OTHER_KEYS.into_iter().chain(SCHEDULE_KEYS).chain(["shell", "packages"]);
        file.note_keys(&entries, |_, key| key.to_string());
        file.shell = file.read_shell("shell", &entries).unwrap_or_default();
        file.packages = file.read_packages("packages", &entries);
        for Entry { key, value, .. } in &entries {
            match (key.as_str(), &value.content) {
                ("steps", Content::Map(steps)) if steps.len() > PIPELINE_STEPS => {
                    let detail = format!("has {} steps, the limit is {PIPELINE_STEPS}", steps.len());
                    return Err(file.error(key, &detail));
                }
                ("steps", Content::Map(steps)) if file.steps.is_empty() => {
                    file.note_keys(steps, |index, _| format!("steps[{index}]"));
                    steps.iter().for_each(|step| file.add_step(step, steps));
                }
                ("steps" | "shell" | "packages", _) => {}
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
        file.finish_steps();
        file.check_packages_size();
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

    fn add_mistake(&mut self, step: &str, mistake: Option<Mistake>) {
        if let Some(Mistake { code, key, detail }) = mistake {
            self.warnings.push(FieldWarning { code, field: format!("{step}.{key}"), detail });
        }
    }

    /// Notes the lines of a map's keys, each of which must be the only one of its name. `field` gets an index and a key.
    fn note_keys(&mut self, map: &[Entry], field: impl Fn(usize, &str) -> String) {
        let mut first_lines = BTreeMap::new();
        for (index, Entry { key, line, .. }) in map.iter().enumerate() {
            let field = field(index, key);
            match first_lines.get(key) {
                Some(first) => self.add_error(&field, format!("is given twice, first in line {first}")),
                None => drop(first_lines.insert(key, line)),
            }
            self.lines.insert(field, *line);
        }
    }

    /// The key `shell` of the file or of a step, if it has one.
    fn read_shell(&mut self, field: &str, map: &[Entry]) -> Option<StepShell> {
        let shell = StepShell::named(text_of(map, "shell")?);
        if shell.is_none() {
            self.add_error(field, "must be bash or sh; the commands of a step go into run");
        }
        self.is_new_form = true;
        shell
    }

    fn add_step(&mut self, step: &Entry, all: &[Entry]) {
        let at = format!("steps[{}]", self.steps.len());
        let entries = if let Content::Map(entries) = &step.value.content { entries.as_slice() } else { &[] };
        let (mut fields, keys) = (Fields::new(), || STEP_KEYS.into_iter().chain(submit::field_names()));
        self.note_keys(entries, |_, key| format!("{at}.{key}"));
        let shell = self.read_shell(&format!("{at}.shell"), entries).unwrap_or(self.shell);
        let is_plain = |entry: &&Entry| entry.key != "shell" && entry.key != "packages";
        for entry @ Entry { key, value, .. } in entries.iter().filter(is_plain) {
            let field = format!("{at}.{key}");
            if keys().all(|known| known != key) {
                let hint = match suggestion(key, keys()) {
                    _ if key == "name" => "; a step is named by its key".to_string(),
                    _ if key == "gpus" => "; write `resources: {gpu: 1}`".to_string(),
                    _ if value.is_null() && entry.line == step.line => COMMA_HINT.to_string(),
                    hint => hint,
                };
                self.add_error(&field, format!("is not a key of a step{hint}"));
            } else if key == "run" && value.is_folded {
                self.add_error(&field, "has several lines, which YAML joins into one; write `run: |` above several commands, or `run: >` above a long one");
            } else if !value.is_null() {
                if let ("outputs", Content::Scalar { text, is_plain: true }) = (key.as_str(), &value.content)
                {
                    self.add_mistake(&at, mistakes::outputs_in_one(text));
                }
                fields.insert(key.clone(), self.value(value, &field, key));
            }
        }
        for found in each::unreplaced(&fields) {
            let (field, detail) = (format!("{at}.{}", found.key), found.detail);
            match found.is_error {
                true => self.errors.push((field, detail)),
                false => self.warnings.push(FieldWarning { code: WarningCode::Placeholder, field, detail }),
            }
        }
        self.add_mistake(&at, mistakes::names_of_snakemake(&fields));
        if shell == StepShell::Unset {
            self.add_mistake(&at, mistakes::unfit_shell(&fields));
        }
        if let Err(detail) = take_run(&mut fields, shell) {
            self.add_error(&format!("{at}.run"), detail);
        }
        let (inputs, exclude) = self.take_paths(&at, &mut fields);
        if ["max_attempts", "retry", "at_most_once"].iter().all(|key| !fields.contains_key(*key)) {
            fields.insert("max_attempts".into(), json!(1));
        }
        fields.entry("class").or_insert(json!("sh"));
        self.add_packages(&at, entries, &mut fields);
        fields.entry("user").or_insert(json!(person::user()));
        fields.insert("name".into(), json!(step.key));
        let mut step = Step { name: step.key.clone(), fields, inputs, exclude, item_files: Vec::new() };
        self.add_mistake(&at, mistakes::memory_without_unit(&step));
        self.find_items(&at, &mut step, all);
        self.steps.push(step);
    }

    /// Turns an `each` that is a glob of local files into a list.
    fn find_items(&mut self, at: &str, step: &mut Step, all: &[Entry]) {
        let glob = match step.fields.get("each") {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Array(_)) => {
                self.is_new_form = true;
                return self.add_mistake(at, mistakes::values_are_files(step, self.folder()));
            }
            _ => return,
        };
        let (source, files) =
            glob.split_once(':').map_or((&*glob, None), |(step, files)| (step, Some(files)));
        if all.iter().any(|other| other.key == source) {
            return;
        }
        let exclusions = inputs::exclusions(&step.exclude).unwrap_or_default();
        let field = format!("{at}.each");
        match local_items::find(self.folder(), &with_home(&glob), &exclusions) {
            Ok(_) if step.fields.contains_key("workdir") => {
                self.add_error(
                    &field,
                    "sends files, which cannot be given together with workdir; list their names instead",
                );
            }
            Ok(items) => {
                self.is_new_form = true;
                let advice = local_items::link_left_out(self.folder(), &glob, &exclusions, &items);
                self.add_mistake(at, advice.map(|advice| mistakes::of_value("each", advice)));
                step.set_items(items);
                self.add_mistake(at, mistakes::items_among_inputs(step));
            }
            // The name of a step is misspelt, which the check of all fields will say.
            Err(_) if files.is_some() => {}
            Err(detail) => self.add_error(&field, detail),
        }
    }

    /// Does what depends on all steps.
    fn finish_steps(&mut self) {
        for index in 0..self.steps.len() {
            let mistake = mistakes::result_as_item(&self.steps[index], &self.last_steps());
            self.add_mistake(&format!("steps[{index}]"), mistake);
        }
        if !self.is_new_form {
            return;
        }
        let environment = Environment::of(client_fields::environment(), &self.path);
        for step in &mut self.steps {
            let has_folders = step.texts("outputs").any(|output| output.contains(['/', '{']));
            if has_folders && !step.fields.contains_key("workdir") {
                step.fields.insert("create_folders".into(), json!(true));
            }
            environment.iter().for_each(|environment| environment.add_to(&mut step.fields));
        }
    }

    /// The folder to which the paths in the file are relative.
    pub(crate) fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new(""))
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(crate) fn steps_mut(&mut self) -> &mut [Step] {
        &mut self.steps
    }

    /// Takes `inputs` and `exclude` out of a step, and writes its other paths as the API wants them.
    fn take_paths(&mut self, at: &str, fields: &mut Fields) -> (Vec<Input>, Vec<String>) {
        let folder = self.folder().to_path_buf();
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
                _ if path.contains(['*', '{']) => {
                    "; inputs take no patterns or placeholders: name a folder, or use each"
                }
                _ if path.contains(", ") => "; write several as [a, b]",
                _ if path.contains('\\') => "; write / between folders",
                _ => "",
            };
            match Input::below(&folder, &with_home(path)) {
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
            && let Ok(absolute) = std::path::absolute(folder.join(with_home(workdir)))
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
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.top.get(key)?.as_str()
    }

    /// Names the inputs in their steps.
    pub(crate) async fn add_inputs(&mut self, uploads: &mut Uploads<'_>) -> Result<(), Failure> {
        for index in 0..self.steps.len() {
            match self.steps[index].add_files(uploads).await {
                Err(failure) if failure.exit == Exit::Usage => {
                    return Err(self.error(&format!("steps[{index}].inputs"), &without_flags(&failure)));
                }
                added => added?,
            }
            uploads.send_if_many().await?;
        }
        Ok(())
    }

    /// The body of `POST /pipelines`. Without a name, the run has that of the file.
    pub(crate) fn submission(&self) -> Fields {
        let mut fields = self.top.clone();
        fields.retain(|key, _| OTHER_KEYS.contains(&key.as_str()));
        fields.entry("name").or_insert(json!(self.path.file_stem().unwrap_or_default().to_string_lossy()));
        fields.insert("steps".into(), self.steps.iter().map(|step| json!(step.fields)).collect());
        fields
    }

    /// The pipeline as the cluster would show it.
    pub(crate) fn as_stored(&self) -> Result<Fields, Failure> {
        match submit::parse_pipeline(&self.submission(), wall_ms()) {
            Ok(pipeline) => Ok(submit::pipeline_fields(&pipeline)),
            Err(errors) => Err(self.failure(errors.into_iter().map(|error| (error.field, error.detail)))),
        }
    }

    /// The names of the steps whose outputs no other step gets.
    pub(crate) fn final_steps(&self) -> Vec<&str> {
        self.last_steps().into_iter().map(|step| step.name.as_str()).collect()
    }

    fn last_steps(&self) -> Vec<&Step> {
        let sources = self
            .steps
            .iter()
            .flat_map(|step| step.texts("needs").chain(step.fields.get("each").and_then(Value::as_str)));
        let needed: Vec<&str> = sources.filter_map(|source| source.split(':').next()).collect();
        let with_outputs = self.steps.iter().filter(|step| step.texts("outputs").next().is_some());
        with_outputs.filter(|step| !needed.contains(&step.name.as_str())).collect()
    }
}

/// The value of a key as text. Empty if it is a list or a map.
fn text_of<'a>(map: &'a [Entry], key: &str) -> Option<&'a str> {
    match &map.iter().find(|entry| entry.key == key)?.value.content {
        Content::Scalar { text, .. } => Some(text),
        _ => Some(""),
    }
}

/// A path with the home folder in place of a leading `~`, as a shell would have it.
fn with_home(path: &str) -> String {
    let below = path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/'));
    match below.zip(std::env::home_dir()) {
        Some((below, home)) => format!("{}{below}", home.display()),
        None => path.to_string(),
    }
}

/// Turns `run` into the payload.
fn take_run(fields: &mut Fields, shell: StepShell) -> Result<(), String> {
    let has_payload = fields.contains_key("payload") || fields.contains_key("payload_base64");
    let is_script = fields.get("class").is_none_or(|class| class == "sh" || class == "python");
    let payload = match fields.remove("run") {
        None if has_payload || !is_script => return Ok(()),
        None => return Err("is required: the commands of the step, such as `run: make`".to_string()),
        Some(_) if has_payload => return Err("cannot be given together with payload".to_string()),
        Some(Value::String(run)) if !run.trim().is_empty() => each::script_of_step(&run, fields, shell)?,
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

#[cfg(test)]
mod tests;
