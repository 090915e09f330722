//! A step of a pipeline's file, with the local files that it names.

use api_types::{JobFields, to_json};
use protocol::item;
use protocol::stored_file::overlap;
use serde_json::{Map, Value, json};

use crate::submission::files::exclude;
use crate::submission::files::inputs::{Input, Uploads};
use crate::terminal::exit::Failure;

/// Most items that a line of `--dry-run` names.
const SHOWN_ITEMS: usize = 20;

pub(crate) type Fields = Map<String, Value>;

pub(crate) struct Step {
    pub(crate) name: String,
    /// As the API has them, but without files.
    pub(crate) fields: Fields,
    pub(crate) inputs: Vec<Input>,
    pub(crate) exclude: Vec<String>,
    /// The items that go to their own jobs. Those that `inputs` brings to all jobs are not among them.
    pub(crate) item_files: Vec<Input>,
}

impl Step {
    /// The texts of a field that is a list.
    pub(crate) fn texts<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.fields.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
    }

    /// Makes these files the items of the step.
    pub(crate) fn set_items(&mut self, files: Vec<Input>) {
        self.fields.insert("each".into(), files.iter().map(|file| item::of_file(&file.name)).collect());
        for file in files {
            match self.inputs.iter().find(|input| overlap(&input.name, &file.name)) {
                None => self.item_files.push(file),
                // All jobs need a part of this folder.
                Some(input) if input.name.starts_with(&format!("{}/", file.name)) => self.inputs.push(file),
                Some(_) => {}
            }
        }
    }

    /// Names the inputs and items in the step, as stored files: its job is copied for each item.
    pub(crate) async fn add_files(&mut self, uploads: &mut Uploads<'_>) -> Result<(), Failure> {
        let outputs = self.texts("outputs").map(String::from).collect();
        let mut job = JobFields { outputs, ..JobFields::default() };
        uploads.add(std::mem::take(&mut self.inputs), &self.exclude, &mut job).await?;
        let listed = self.fields.get_mut("each").and_then(Value::as_array_mut);
        let mut own = self.item_files.iter().peekable();
        for text in listed.into_iter().flatten() {
            if let Some(file) = own.next_if(|file| *text == item::of_file(&file.name)) {
                *text = json!({"file": file.name});
            }
        }
        uploads.add_items(std::mem::take(&mut self.item_files), &self.exclude, &mut job).await?;
        if !job.files.is_empty() {
            self.fields.insert("files".into(), to_json(&job.files));
            self.fields.insert("file_metadata".into(), to_json(&job.file_metadata));
            let patterns = exclude::to_store(&self.exclude);
            if !patterns.is_empty() {
                self.fields.insert("exclude".into(), patterns.into());
            }
        }
        Ok(())
    }

    /// The variables that name its environment.
    fn environment(&self) -> Option<Fields> {
        let mut variables = self.fields.get("client_env")?.as_object()?.clone();
        variables.remove(protocol::submit::PACKAGES_VARIABLE);
        Some(variables)
    }

    /// The first of its packages, without addresses.
    fn packages(&self) -> Option<String> {
        let fields = ["class", "packages"].map(|key| Some((key.to_string(), self.fields.get(key)?.clone())));
        let job = protocol::submit::parse(&fields.into_iter().collect::<Option<Fields>>()?, 0).ok()?;
        let packages = job.extensions.packages?;
        Some(protocol::packages::summary(packages.lines(), packages.python.as_deref()))
    }

    /// What `--dry-run --json` says of it. `items` is null while another step has yet to make them.
    pub(crate) fn plan(&self) -> Value {
        let each = self.fields.get("each");
        let mut plan = json!({
            "name": self.name,
            "items": each.filter(|each| each.is_array()),
            "items_from": each.filter(|each| each.is_string()),
            "inputs": self.inputs.iter().map(|input| &input.name).collect::<Vec<_>>(),
            "environment": self.environment(),
        });
        if let Some(packages) = self.packages() {
            plan["packages"] = packages.into();
        }
        for key in ["needs", "after", "outputs"] {
            plan[key] = self.texts(key).collect();
        }
        plan
    }

    /// What `--dry-run` says of it.
    pub(crate) fn plan_lines(&self) -> Vec<String> {
        let items: Vec<&str> = self.texts("each").collect();
        let jobs = match self.fields.get("each") {
            Some(Value::String(source)) => format!("a job for each of {source}"),
            Some(_) => text::counted(items.len() as u64, "job"),
            None => "1 job".to_string(),
        };
        let more = (items.len() > SHOWN_ITEMS).then(|| format!("and {} more", items.len() - SHOWN_ITEMS));
        let environment = self.environment();
        let packages = self.packages();
        let rows: [(&str, Vec<&str>); 7] = [
            ("items", items.iter().copied().take(SHOWN_ITEMS).chain(more.as_deref()).collect()),
            ("inputs", self.inputs.iter().map(|input| input.name.as_str()).collect()),
            ("needs", self.texts("needs").collect()),
            ("after", self.texts("after").collect()),
            ("outputs", self.texts("outputs").collect()),
            ("packages", packages.as_deref().into_iter().collect()),
            ("environment", environment.iter().flat_map(Fields::values).filter_map(Value::as_str).collect()),
        ];
        let mut lines = vec![format!("{}: {jobs}", self.name)];
        for (label, values) in rows.into_iter().filter(|(_, values)| !values.is_empty()) {
            lines.push(format!("  {label}: {}", values.join(", ")));
        }
        lines
    }
}
