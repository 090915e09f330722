//! Makes the job of an item when it is asked for. What all jobs have in common, such as a script, is held once.
//!
//! An idempotency key covers the request, so a list that an earlier version has accepted must give the same bytes.

use protocol::WarningCode;
use protocol::limits::{BATCH_BODY_BYTES, BATCH_JOBS};
use serde_json::{Map, Value, json};
use text::safe;

use super::columns::{self, ColumnLabels};
use super::per_item::{self, OwnInputs};
use super::placeholders::Placeholders;
use super::{
    Items, PlaceholderFlags, add_line_argument, are_in, line_as_code, positions, replaced_in, script, texts,
    unreplaced_part,
};
use crate::{Message, Warning};

/// The fields of a job.
pub type Fields = Map<String, Value>;

/// Less than any stored file takes in a request.
const INPUT_BYTES: usize = 80;
/// A batch that would be larger gets no labels with its lines, so that they never make it too large.
const LABELLED_BYTES: usize = BATCH_BODY_BYTES / 4 * 3;
/// Fields that are made for each item even without a placeholder, because they are checked or changed together.
const ALWAYS_OWN: [&str; 6] = ["class", "args", "env", "requires", "labels", "outputs"];

/// Where the payload of a job comes from.
pub(super) enum Payload {
    /// All jobs have these fields, which are typed.
    Typed(Fields),
    /// The same from a file, which stays as it is, even if it contains `{}`.
    File(Fields),
    /// This text with the item in place of its placeholders.
    Filled(String),
    /// The line is the payload.
    Line,
}

/// What later versions have added to the job of an item.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Form {
    /// The item matches only itself in `outputs`.
    pub(super) has_escapes: bool,
    /// The line is a label.
    pub(super) has_label: bool,
}

/// The size of a request with a job for each item.
#[derive(Default)]
struct Sizes {
    /// Without the labels of lines.
    whole: usize,
    /// Of this, what was typed and filled in.
    typed: usize,
    /// Of this, the copies of one payload.
    payloads: usize,
    labels: usize,
}

/// The jobs of all items.
pub struct Jobs<'a> {
    pub(super) items: &'a Items,
    pub(super) placeholders: Placeholders,
    /// The fields that all jobs have, without the payload.
    fixed: Fields,
    /// The other fields, with their placeholders.
    template: Fields,
    pub(super) payload: Payload,
    columns: Option<ColumnLabels>,
    input_from: Option<Value>,
    inputs: OwnInputs,
}

impl<'a> Jobs<'a> {
    /// Checks a submission that contains placeholders. `script` has the payload of `--script`.
    pub fn new(
        mut job: Fields,
        script: Option<Fields>,
        items: &'a Items,
        flags: &PlaceholderFlags,
        warnings: &mut Vec<Warning>,
    ) -> Result<Self, Message> {
        let input_from = job.remove("input_from");
        if let Some(part) = unreplaced_part(&job, items, flags) {
            let message = Message::new(safe(&part))
                .ending(" is not replaced", " is replaced only with --replace-parts");
            warnings.push(message.warning(WarningCode::Placeholder));
        }
        let placeholders = items.placeholders(flags);
        let line_warning = line_as_code::warning(&job, items, &placeholders);
        let position_warning = positions::warning(&job, &placeholders);
        let mut columns = None;
        match items {
            Items::Lines(lines) => {
                add_line_argument(&mut job, lines, &placeholders, script.is_some(), warnings)?
            }
            Items::Table(table) => {
                columns = Some(columns::prepare(&mut job, table, &placeholders, script.is_some(), warnings)?)
            }
        }
        warnings.extend(position_warning.map(|message| message.warning(WarningCode::Placeholder)));
        warnings.extend(line_warning.map(|text| Message::new(text).warning(WarningCode::LineAsCode)));
        let payload = match (script, job.remove("payload")) {
            (Some(script), _) => Payload::File(script),
            (None, Some(Value::String(text))) if placeholders.are_in(&text) => Payload::Filled(text),
            (None, None) if columns.is_none() => Payload::Line,
            (None, typed) => {
                Payload::Typed(typed.map(|text| ("payload".to_string(), text)).into_iter().collect())
            }
        };
        let is_own = |(name, value): &(String, Value)| {
            ALWAYS_OWN.contains(&name.as_str()) || are_in(&placeholders, value)
        };
        let (template, fixed) = job.into_iter().partition(is_own);
        Ok(Self {
            items,
            placeholders,
            fixed,
            template,
            payload,
            columns,
            input_from,
            inputs: OwnInputs::default(),
        })
    }

    /// A variable that differs between the jobs, and that the build of these packages would read.
    pub(super) fn own_variable_of(&self, packages: &Value) -> Option<&str> {
        if packages.is_null() {
            return None;
        }
        let requirements = packages.to_string();
        for (name, value) in self.template.get("env")?.as_object()? {
            let is_read = name.starts_with("UV_") || requirements.contains(&format!("${{{name}}}"));
            if is_read && are_in(&self.placeholders, value) {
                return Some(name);
            }
        }
        None
    }

    /// What these paths with placeholders name, item by item.
    ///
    /// # Errors
    /// So many files cannot fit into a request.
    pub fn input_paths(&self, paths: &[String]) -> Result<Vec<String>, Message> {
        if self.items.count() * paths.len() * INPUT_BYTES > BATCH_BODY_BYTES {
            return Err(self.too_large());
        }
        let mut all = Vec::new();
        for index in 0..self.items.count() {
            let values = self.values(index);
            all.extend(paths.iter().map(|path| self.placeholders.replaced(path, &values)));
        }
        Ok(all)
    }

    /// Gives each job its own files. All of [`Self::input_paths`] must be among them.
    pub fn set_inputs(&mut self, inputs: OwnInputs) {
        for name in ["files", protocol::file_metadata::FIELD] {
            self.template.extend(self.fixed.remove_entry(name));
        }
        self.inputs = inputs;
    }

    /// Warns of each name of a grid that makes no difference to the jobs. A table often has further columns on purpose.
    /// The jobs must have [their inputs](Self::set_inputs).
    pub fn warn_of_unused_names(&self, warnings: &mut Vec<Warning>) {
        if !self.items.is_grid() {
            return;
        }
        let mut used: Vec<&str> = self.inputs.paths.iter().map(String::as_str).collect();
        used.extend(self.input_from.iter().flat_map(texts));
        for (name, value) in &self.template {
            // A program does not see these.
            if name != "labels" && name != "outputs" {
                used.extend(texts(value));
            }
        }
        if let Payload::Filled(text) = &self.payload {
            used.push(text);
        }
        let used = used.join("\n");
        for (column, placeholder) in self.placeholders.whole().enumerate() {
            if !self.placeholders.has_column(column, &used) {
                let name = &self.items.names()[column];
                let text =
                    format!("the jobs do not get {name}, because the command does not have {placeholder}");
                warnings
                    .push(Message::new(safe(&text)).of_flag("--grid").warning(WarningCode::UnusedParameter));
            }
        }
    }

    /// The refusal of jobs that do not fit into a request.
    pub fn too_large(&self) -> Message {
        self.items.too_large()
    }

    /// What the placeholders stand for in the job with this index.
    pub(super) fn values(&self, index: usize) -> Vec<String> {
        self.placeholders.values(self.items.cells(index), index + 1)
    }

    /// The fields that may differ, with these values in place of their placeholders.
    pub(super) fn filled(&self, values: &[String]) -> Value {
        let fill =
            |(name, value): (&String, &Value)| (name.clone(), replaced_in(value, &self.placeholders, values));
        let mut job = Value::Object(self.template.iter().map(fill).collect());
        if let Some(columns) = &self.columns {
            columns.add_to(&mut job, values);
        }
        job
    }

    /// The fields in which a job may differ from others, without its payload.
    pub(super) fn own(&self, index: usize, values: &[String], form: Form) -> Result<Value, Message> {
        let mut job = self.filled(values);
        if self.columns.is_some() {
            columns::check_size(&job).map_err(|refused| self.in_row(index, refused))?;
        }
        if let Some(input_from) = &self.input_from {
            job["input_from"] = per_item::patterns(input_from, &self.placeholders, values);
        }
        self.inputs.add_to(&mut job, &self.placeholders, values)?;
        if let Some(outputs) = self.template.get("outputs").filter(|_| form.has_escapes) {
            job["outputs"] = per_item::patterns(outputs, &self.placeholders, values);
        }
        if form.has_label && self.columns.is_none() {
            per_item::add_label(&mut job, &values[0]);
        }
        Ok(job)
    }

    /// The payload that all jobs have.
    pub(super) fn shared_payload(&self) -> Option<&Fields> {
        match &self.payload {
            Payload::Typed(fields) | Payload::File(fields) => Some(fields),
            Payload::Filled(_) | Payload::Line => None,
        }
    }

    /// The payload of a job, unless all have the same.
    pub(super) fn own_payload(&self, index: usize, values: &[String]) -> Result<Option<String>, Message> {
        match (&self.payload, self.template["class"].as_str()) {
            (Payload::Filled(text), Some(class @ ("sh" | "python"))) => {
                let filled = script::fill(class, text, &self.placeholders, values);
                filled.map(Some).map_err(|refused| self.in_row(index, refused))
            }
            (Payload::Filled(text), _) => Ok(Some(self.placeholders.replaced(text, values))),
            (Payload::Line, _) => Ok(Some(values[0].clone())),
            (Payload::Typed(_) | Payload::File(_), _) => Ok(None),
        }
    }

    /// Adds the row of a table to a refusal.
    fn in_row(&self, index: usize, refused: Message) -> Message {
        let Items::Table(table) = self.items else { return refused };
        refused.at(&table.place(index)).of_flag(table.flag())
    }

    /// A job without the [shared payload](Self::shared_payload).
    pub(super) fn job(&self, index: usize, form: Form) -> Result<Fields, Message> {
        let values = self.values(index);
        let mut job = self.fixed.clone();
        if let Some(payload) = self.own_payload(index, &values)? {
            job.insert("payload".to_string(), payload.into());
        }
        if let Value::Object(own) = self.own(index, &values, form)? {
            job.extend(own);
        }
        Ok(job)
    }

    /// Measures `batch` with a job for each item. `None` as soon as the jobs are too large even with one payload for all.
    fn measure(&self, batch: &Value, has_escapes: bool) -> Result<Option<Sizes>, Message> {
        // Each member counts with the comma or brace behind it.
        let payload_bytes = self.shared_payload().map_or(0, members_bytes);
        let typed_payload_bytes = if matches!(self.payload, Payload::Typed(_)) { payload_bytes } else { 0 };
        let fixed_bytes = members_bytes(&self.fixed);
        // The last job has no comma behind it.
        let mut sizes = Sizes { whole: json_bytes(batch) - 1, ..Sizes::default() };
        for index in 0..self.items.count() {
            let values = self.values(index);
            let own_payload = self.own_payload(index, &values)?;
            let other_bytes =
                fixed_bytes + own_payload.map_or(0, |text| json_bytes(&json!({"payload": text})) - 1);
            let own = self.own(index, &values, Form { has_escapes, has_label: false })?;
            sizes.whole += json_bytes(&own) + other_bytes + payload_bytes + 1;
            sizes.typed += json_bytes(&self.filled(&values)) + other_bytes + typed_payload_bytes;
            sizes.payloads += payload_bytes;
            sizes.labels += per_item::label_bytes(&values[0]);
            if sizes.whole - sizes.payloads > BATCH_BODY_BYTES && sizes.typed > BATCH_BODY_BYTES {
                return Ok(None);
            }
        }
        Ok(Some(sizes))
    }

    /// Whether the items of chunks in format 1 have their lines as labels. They do, unless 0.5.0 has sent the list without them.
    pub(super) fn are_labelled_in_chunks(&self, batch: &Value) -> Result<bool, Message> {
        if self.items.count() > BATCH_JOBS {
            return Ok(true);
        }
        let Some(sizes) = self.measure(batch, true)? else { return Ok(true) };
        Ok(sizes.typed > BATCH_BODY_BYTES || sizes.whole + sizes.labels <= LABELLED_BYTES)
    }

    /// Whether `outputs` of some job differs from what 0.3.0 has sent.
    pub fn need_escapes(&self) -> bool {
        let Some(outputs) = self.template.get("outputs") else { return false };
        (0..self.items.count()).any(|index| {
            let values = self.values(index);
            per_item::patterns(outputs, &self.placeholders, &values)
                != replaced_in(outputs, &self.placeholders, &values)
        })
    }

    /// Adds a job for each item to a batch without jobs. If their copies of one payload make it too large, they share that.
    pub fn in_batch(&self, mut batch: Value, has_escapes: bool) -> Result<Value, Message> {
        let sizes = self.measure(&batch, has_escapes)?.ok_or_else(|| self.too_large())?;
        let mut bytes = sizes.whole;
        let mut copied = self.shared_payload();
        if let Some(payload) = copied.take_if(|_| bytes > BATCH_BODY_BYTES) {
            for (name, value) in payload {
                batch["common"][name] = value.clone();
            }
            bytes = bytes - sizes.payloads + json_bytes(&json!({"common": payload})) - 1;
        }
        if bytes > BATCH_BODY_BYTES {
            return Err(self.too_large());
        }
        let form = Form { has_escapes, has_label: bytes + sizes.labels <= LABELLED_BYTES };
        batch["jobs"] = self.all(form, copied)?;
        Ok(batch)
    }

    /// A batch of [`Self::in_batch`] as 0.3.0 wrote it. `None` if it could not.
    pub fn as_older(&self, batch: &Value) -> Result<Option<Value>, Message> {
        if batch.get("common").is_some() {
            return Ok(None);
        }
        let mut older = batch.clone();
        older["jobs"] = self.all(Form::default(), self.shared_payload())?;
        Ok(Some(older))
    }

    fn all(&self, form: Form, payload: Option<&Fields>) -> Result<Value, Message> {
        let mut jobs = Vec::new();
        for index in 0..self.items.count() {
            let mut job = self.job(index, form)?;
            job.extend(payload.cloned().unwrap_or_default());
            jobs.push(Value::Object(job));
        }
        Ok(jobs.into())
    }
}

/// The size of a value in a request.
pub fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).unwrap_or_default().len()
}

/// What these members add to an object that has others.
fn members_bytes(members: &Fields) -> usize {
    if members.is_empty() { 0 } else { json_bytes(members) - 1 }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn batch_of(
        job: &Value,
        script: Option<&str>,
        items: &Items,
        flags: &PlaceholderFlags,
    ) -> Result<Value, Message> {
        let script = script.map(|text| [("payload".to_string(), json!(text))].into_iter().collect());
        Jobs::new(job.as_object().unwrap().clone(), script, items, flags, &mut Vec::new())?
            .in_batch(json!({"jobs": []}), true)
    }

    fn lines(count: usize) -> Items {
        Items::Lines((1..=count).map(|number| number.to_string()).collect())
    }

    #[test]
    fn a_batch_is_measured_to_the_byte() {
        let (items, batch) = (lines(3), json!({"jobs": [], "name": "ä"}));
        for job in [
            json!({"class": "sh"}),
            json!({"class": "sh", "payload": "\"a\"", "timeout": "1s", "input_from": [{"job": "x", "pattern": "{}"}]}),
            json!({"class": "sh", "payload": "wc {}", "outputs": ["./{}.gz"], "user": "anna"}),
        ] {
            let jobs = Jobs::new(
                job.as_object().unwrap().clone(),
                None,
                &items,
                &PlaceholderFlags::default(),
                &mut Vec::new(),
            )
            .unwrap();
            let mut whole = batch.clone();
            whole["jobs"] =
                jobs.all(Form { has_escapes: true, has_label: false }, jobs.shared_payload()).unwrap();
            assert_eq!(jobs.measure(&batch, true).unwrap().unwrap().whole, whole.to_string().len(), "{job}");
        }
    }

    #[test]
    fn labels_give_way_to_copies_of_a_script_and_too_many_copies_become_one() {
        let script = "x".repeat(BATCH_BODY_BYTES / 10);
        let batch = |count| {
            batch_of(&json!({"class": "sh"}), Some(&script), &lines(count), &PlaceholderFlags::default())
                .unwrap()
        };
        assert!(batch(8)["jobs"][0] == json!({"class": "sh", "args": ["1"], "payload": script}));
        let shared = batch(11);
        assert!(shared["common"] == json!({"payload": script}));
        assert_eq!(shared["jobs"][0], json!({"class": "sh", "args": ["1"], "labels": {"item": "1"}}));
    }

    #[test]
    fn only_a_variable_that_uv_reads_makes_the_packages_of_items_differ() {
        let items = lines(2);
        let job = json!({"class": "sh", "payload": "x", "env": {"V": "{}", "UV_OFFLINE": "1"}});
        let jobs = Jobs::new(
            job.as_object().unwrap().clone(),
            None,
            &items,
            &PlaceholderFlags::default(),
            &mut Vec::new(),
        )
        .unwrap();
        assert_eq!(jobs.own_variable_of(&json!("rates==${V}")), Some("V"));
        assert_eq!(jobs.own_variable_of(&json!("rates==1")), None);
    }

    #[test]
    fn a_common_script_joins_the_common_packages() {
        let (items, script) = (lines(11), "x".repeat(BATCH_BODY_BYTES / 10));
        let job = json!({"class": "sh", "payload": script}).as_object().unwrap().clone();
        let jobs = Jobs::new(job, None, &items, &PlaceholderFlags::default(), &mut Vec::new()).unwrap();
        let batch = jobs.in_batch(json!({"jobs": [], "common": {"packages": "a"}}), true).unwrap();
        assert!(batch["common"] == json!({"packages": "a", "payload": script}));
    }

    #[test]
    fn scripts_that_differ_are_refused_before_all_are_made() {
        let job = json!({"class": "sh", "payload": "{} ".to_string() + &"x".repeat(100_000)});
        let refused = batch_of(&job, None, &lines(BATCH_JOBS), &PlaceholderFlags::default()).unwrap_err();
        assert!(refused.with_flags.contains("split the file"));
    }
}
