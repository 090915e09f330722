//! `--chunk`: packs the jobs of `--each`, one for each item, into jobs that run several items.

mod shapes;

use std::rc::Rc;
use std::str::FromStr;

use api_types::chunk::compact::{self, FIELDS_WEIGHT, SCRIPT_WEIGHT};
use api_types::chunk::{INPUTS, Item, LABEL, MAX_ITEMS, OVERFLOW, Plan, RESULTS, Retries, item_folder};
use api_types::{JobFields, Status};
use protocol::limits::{BATCH_BODY_BYTES, BATCH_JOBS, PAYLOAD_BYTES, STORED_FILES};
use protocol::stored_file::TOP_FOLDER;
use protocol::{JobSpec, file_metadata};
use serde_json::{Map, Value, json};
use text::safe;

use super::jobs::{Fields, Form, Jobs, json_bytes};
use crate::Message;
use shapes::{Shape, Shapes};

/// With `auto`, each slot gets up to so many chunks, so that one with slow items does not keep the others waiting.
const CHUNKS_A_SLOT: usize = 4;
/// A slot gets a further chunk only if each has so many items. Starting a chunk costs as much as some of the shortest items.
const WORTHWHILE_ITEMS: usize = 200;
/// The slots that `auto` assumes if it cannot count them, or if the same command must give the same jobs later.
const ASSUMED_SLOTS: usize = 16;
/// The most chunks that `auto` makes of a list with more items than a batch has jobs. Each takes room in the request.
const LONG_LIST_CHUNKS: usize = 1_000;
/// The fields in which the items of a chunk may differ.
const ITEM_FIELDS: [&str; 8] =
    ["payload", "payload_base64", "args", "env", "labels", "outputs", "files", file_metadata::FIELD];
/// Labels that describe an item even if all items have the same.
const ITEM_LABELS: [&str; 2] = [api_types::ITEM_LABEL, api_types::COLUMNS_LABEL];
/// The longest title of a plan, with what the compact format adds once.
const TITLE_BYTES: usize = 100;

/// How many items a job gets at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkSize {
    /// Chosen by the number of items and slots.
    Auto,
    /// So many.
    Items(usize),
}

impl FromStr for ChunkSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            _ if text == "auto" => Ok(Self::Auto),
            Ok(items @ 1..=MAX_ITEMS) => Ok(Self::Items(items)),
            _ => Err(format!("must be auto, or a number from 1 to {MAX_ITEMS}")),
        }
    }
}

impl ChunkSize {
    /// How a list of so many items is packed. Fails if a node is too old to run chunks.
    pub fn resolve(self, status: &Status, items: usize, has_key: bool) -> Result<Packing, Message> {
        if status.level < api_types::chunk::LEVEL {
            return Err(Message::new("--chunk works only after all nodes are updated to 0.5.0"));
        }
        let runners = status.nodes.iter().filter(|node| node.alive && node.classes.contains("sh"));
        let slots: usize = runners.map(|node| node.slots as usize).sum();
        let size = self.of(items, if has_key || slots == 0 { ASSUMED_SLOTS } else { slots });
        if items.div_ceil(size) > BATCH_JOBS {
            let jobs = items.div_ceil(size);
            return Err(refusal(&format!(
                "{size} makes {jobs} jobs, the limit is {BATCH_JOBS}: make the chunks larger, or use auto"
            )));
        }
        Ok(Packing { size, may_grow: self == Self::Auto, may_be_compact: status.level >= compact::LEVEL })
    }

    fn of(self, items: usize, slots: usize) -> usize {
        match self {
            Self::Auto => {
                let chunks_a_slot = (items / slots / WORTHWHILE_ITEMS).clamp(1, CHUNKS_A_SLOT);
                let mut chunks = chunks_a_slot * slots;
                if items > BATCH_JOBS {
                    chunks = chunks.min(LONG_LIST_CHUNKS);
                }
                items.div_ceil(chunks).clamp(1, MAX_ITEMS)
            }
            Self::Items(size) => size,
        }
    }
}

/// Refuses the options that would not mean for an item of a chunk what they mean for its own job.
pub fn check(job: &JobFields) -> Result<(), Message> {
    let is_of_chunk = |reason: &String| ["timeout", "quiet", "memory"].contains(&reason.as_str());
    let conflict = if job.class != "sh" {
        "runs only shell scripts and commands; type the command after --, as in: -- python3 fit.py {}"
    } else if job.cache.is_some() {
        "cannot be used with --cache, which knows the results of jobs and not those of their items"
    } else if job.quiet_limit.is_some() {
        "cannot be used with --quiet-limit, because a chunk prints only when an item ends; use --timeout"
    } else if job.limits.as_ref().is_some_and(|limits| limits.rate.is_some()) {
        "cannot be used with --limit-rate, which counts the starts of jobs and not those of their items"
    } else if job.image.is_some() {
        "cannot be used with --image"
    } else if job.webhook.is_some() {
        "cannot call a webhook for each item; add --webhook-per batch"
    } else if job.retry.on.iter().flatten().any(is_of_chunk) {
        "retries an item only after exit or signal; the other reasons of --retry-on end its whole chunk"
    } else {
        return Ok(());
    };
    Err(refusal(conflict))
}

fn refusal(text: &str) -> Message {
    Message::new(safe(&format!("--chunk {text}")))
}

/// How a list is packed.
#[derive(Clone, Copy)]
pub struct Packing {
    /// The most items of a chunk. One has fewer if it would exceed a limit of a job.
    size: usize,
    /// Whether the size may be raised until the request fits.
    may_grow: bool,
    may_be_compact: bool,
}

/// How the plans hold their items.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// With all their fields, as 0.5.0 writes and reads it. With `may_estimate`, the first chunks may show that it is too large.
    Listed {
        has_labels: bool,
        may_estimate: bool,
    },
    Compact,
}

impl Packing {
    /// For how many jobs the inputs of all items must leave room in the request.
    pub fn copies_of_inputs(self, items: usize) -> usize {
        if items <= BATCH_JOBS {
            // As in 0.5.0, because the number decides how the inputs are sent.
            return items;
        }
        // The items themselves need most of the room.
        (4 * items.div_ceil(self.size)).min(BATCH_JOBS)
    }

    /// Adds chunks that do what these jobs do to a batch without jobs.
    pub fn pack(self, jobs: &Jobs<'_>, mut batch: Value, now_ms: u64) -> Result<Value, Message> {
        if let Some(name) = jobs.own_variable_of(&batch["common"]["packages"]) {
            return Err(refusal(&format!(
                "cannot be used with a placeholder in {name}: that chooses packages, and the items of a chunk share them"
            )));
        }
        let has_labels = jobs.are_labelled_in_chunks(&batch)?;
        let template = Template::of(jobs, json_bytes(&batch), now_ms)?;
        let may_estimate = self.may_be_compact && jobs.items.count() > BATCH_JOBS;
        let mut size = self.size;
        loop {
            let mut chunks = template.chunks(size, Format::Listed { has_labels, may_estimate })?;
            if chunks.is_none() && self.may_be_compact {
                chunks = template.chunks(size, Format::Compact)?;
            }
            if let Some(chunks) = chunks {
                batch["jobs"] = chunks.into();
                return Ok(batch);
            }
            if !self.may_grow || size >= jobs.items.count().min(MAX_ITEMS) {
                return Err(self.too_large(&template));
            }
            size = MAX_ITEMS.min(2 * size);
        }
    }

    fn too_large(self, template: &Template<'_>) -> Message {
        let source = if template.jobs.items.is_grid() { "grid" } else { "file" };
        let mut text = format!(
            "makes a request that is too large, the limit is {BATCH_BODY_BYTES} bytes: split the {source}"
        );
        if !self.may_grow && self.size < MAX_ITEMS {
            text.push_str(", or make the chunks larger");
        }
        if template.plan.script.len() > BATCH_BODY_BYTES / LONG_LIST_CHUNKS {
            text.push_str(". Each chunk has a copy of the script, unless you send it with --input");
        }
        if !self.may_be_compact {
            text.push_str(". Longer lists fit only after all nodes are updated to 0.6.0");
        }
        refusal(&text)
    }
}

/// Checks the job of an item as a node would, since no node sees it as a job.
fn parse(job: &Fields, number: u32, now_ms: u64) -> Result<JobSpec, Message> {
    protocol::submit::parse(job, now_ms).map_err(|errors| {
        let errors: Vec<String> =
            errors.iter().map(|error| format!("{} {}", error.field, error.detail)).collect();
        Message::new(safe(&format!("item {number} is invalid: {}", errors.join("; "))))
    })
}

/// Refuses a script or an argument that relies on a job of its own.
fn check_variable(text: &str) -> Result<(), Message> {
    if !text.contains("UNDERSTUDY_JOB") {
        return Ok(());
    }
    Err(refusal(&format!(
        "gives the items of a chunk the same UNDERSTUDY_JOB and its number; use {}, the number of the item",
        api_types::chunk::ITEM_VARIABLE
    )))
}

/// What all items have in common.
struct Template<'a> {
    jobs: &'a Jobs<'a>,
    /// The fields of each chunk's job.
    fields: Value,
    /// Without items.
    plan: Plan,
    /// Whether all items run the script of the plan.
    shares_script: bool,
    /// The room that the plan and the common inputs leave in a job.
    free_bytes: usize,
    /// The size of the request without jobs.
    batch_bytes: usize,
    now_ms: u64,
}

/// An item with its own inputs, by their names in the chunk's folder.
struct PackedItem {
    item: Item,
    /// Only in a compact plan.
    shape: Option<Rc<Shape>>,
    files: Fields,
    metadata: Fields,
    /// In the payload, without the shape.
    bytes: usize,
    /// What it counts towards [`FIELDS_WEIGHT`].
    weight: usize,
}

/// A chunk that is being filled.
struct OpenChunk {
    items: Vec<Item>,
    shapes: Vec<Rc<Shape>>,
    files: Fields,
    metadata: Fields,
    free_bytes: usize,
    free_weight: usize,
}

impl OpenChunk {
    fn position(&self, shape: &Rc<Shape>) -> Option<usize> {
        self.shapes.iter().position(|known| Rc::ptr_eq(known, shape))
    }

    fn has_room(&self, packed: &PackedItem) -> bool {
        let new_shape = packed.shape.as_ref().filter(|shape| self.position(shape).is_none());
        packed.bytes + new_shape.map_or(0, |shape| shape.bytes) <= self.free_bytes
            && packed.weight <= self.free_weight
            && self.files.len() + packed.files.len() <= STORED_FILES
    }

    fn add(&mut self, mut packed: PackedItem) {
        if let (Some(shape), Some(row)) = (packed.shape, &mut packed.item.row) {
            row.shape = self.position(&shape).unwrap_or(self.shapes.len());
            if row.shape == self.shapes.len() {
                self.free_bytes -= shape.bytes;
                self.shapes.push(shape);
            }
        }
        self.items.push(packed.item);
        self.files.extend(packed.files);
        self.metadata.extend(packed.metadata);
        self.free_bytes -= packed.bytes;
        self.free_weight -= packed.weight;
    }
}

impl<'a> Template<'a> {
    fn of(jobs: &'a Jobs<'a>, batch_bytes: usize, now_ms: u64) -> Result<Self, Message> {
        let mut first = jobs.job(0, Form { has_escapes: true, has_label: false })?;
        first.extend(jobs.shared_payload().cloned().unwrap_or_default());
        let spec = parse(&first, 1, now_ms)?;
        let script = String::from_utf8(spec.payload.to_vec())
            .map_err(|_| refusal("needs a script that is valid UTF-8"))?;
        check_variable(&script)?;
        let shares_script = have_script(jobs, &script)?;
        let plan = Plan {
            script: if shares_script { script } else { String::new() },
            retries: Retries::of(&spec),
            has_workdir: spec.extensions.workdir.is_some(),
            secrets: spec.extensions.secrets.clone(),
            ..Plan::default()
        };
        let inline_bytes: usize = spec.extensions.files.values().map(|content| content.len()).sum();
        let free_bytes = PAYLOAD_BYTES.saturating_sub(plan.payload().len() + TITLE_BYTES + inline_bytes);
        let fields = common_fields(jobs, first)?;
        Ok(Self { jobs, fields, plan, shares_script, free_bytes, batch_bytes, now_ms })
    }

    /// The jobs of the chunks. `None` as soon as they are too large or too many for a request.
    fn chunks(&self, size: usize, format: Format) -> Result<Option<Vec<Value>>, Message> {
        let count = self.jobs.items.count();
        let mut shapes = Shapes::new(self);
        let mut chunks = Vec::new();
        let mut open = self.open();
        // The last job has no comma behind it.
        let mut bytes = self.batch_bytes;
        for index in 0..count {
            let packed = self.item(index, format, &mut shapes)?;
            let is_full = open.items.len() == size || !open.has_room(&packed);
            if is_full && !open.items.is_empty() {
                let job = self.job(std::mem::replace(&mut open, self.open()));
                bytes += json_bytes(&job) + 1;
                chunks.push(job);
                let may_estimate = matches!(format, Format::Listed { may_estimate: true, .. });
                let is_hopeless = may_estimate && bytes / index * count > BATCH_BODY_BYTES / 4 * 5;
                if is_hopeless || bytes > BATCH_BODY_BYTES || chunks.len() == BATCH_JOBS {
                    return Ok(None);
                }
            }
            if !open.has_room(&packed) {
                return Err(item_too_large(packed.item.number));
            }
            open.add(packed);
        }
        let last = self.job(open);
        bytes += json_bytes(&last);
        chunks.push(last);
        Ok((bytes <= BATCH_BODY_BYTES).then_some(chunks))
    }

    fn open(&self) -> OpenChunk {
        OpenChunk {
            items: Vec::new(),
            shapes: Vec::new(),
            files: members(&self.fields, "files"),
            metadata: members(&self.fields, file_metadata::FIELD),
            free_bytes: self.free_bytes,
            free_weight: FIELDS_WEIGHT,
        }
    }

    fn item(&self, index: usize, format: Format, shapes: &mut Shapes<'_>) -> Result<PackedItem, Message> {
        // Lossless: a list has far fewer items.
        let number = index as u32 + 1;
        let values = self.jobs.values(index);
        let has_label = !matches!(format, Format::Listed { has_labels: false, .. });
        let mut job = self.jobs.own(index, &values, Form { has_escapes: true, has_label })?;
        let files = self.own_inputs(&job, "files", number);
        let metadata = self.own_inputs(&job, file_metadata::FIELD, number);
        let mut job = job.as_object_mut().map(std::mem::take).unwrap_or_default();
        // The other fields are those of the first job, which is checked as a whole.
        job.retain(|name, _| ITEM_FIELDS.contains(&name.as_str()) || name == "class" || name == "requires");
        let spec = parse(&job, number, self.now_ms)?;
        spec.args.iter().try_for_each(|argument| check_variable(argument))?;
        let outputs = spec.extensions.outputs;
        let mut item =
            Item { number, args: spec.args, env: spec.env, labels: spec.labels, outputs, ..Item::default() };
        self.remove_common(&mut item);
        if format == Format::Compact {
            let (shape, row) = shapes.of(index, &values, &item)?;
            if shape.script_weight.with(&row) > SCRIPT_WEIGHT {
                return Err(item_too_large(number));
            }
            // The index of its shape gets up to two more digits.
            let (bytes, weight) = (row.line().len() + 2, shape.fields_weight.with(&row));
            let item = Item { number, row: Some(row), outputs: item.outputs, ..Item::default() };
            return Ok(PackedItem { item, shape: Some(shape), files, metadata, bytes, weight });
        }
        if !self.shares_script {
            item.script = self.jobs.own_payload(index, &values)?.filter(|script| *script != self.plan.script);
            check_variable(item.script.as_deref().unwrap_or_default())?;
        }
        // One more for the comma.
        let bytes = json_bytes(&item) + 1;
        Ok(PackedItem { item, shape: None, files, metadata, bytes, weight: 0 })
    }

    /// Removes the variables and labels that the job of the chunk has.
    fn remove_common(&self, item: &mut Item) {
        item.env.retain(|name, _| self.fields["env"].get(name).is_none());
        item.labels.retain(|name, _| self.fields["labels"].get(name).is_none());
    }

    fn own_inputs(&self, job: &Value, field: &str, number: u32) -> Fields {
        let all = job[field].as_object().into_iter().flatten();
        let own = all.filter(|(name, _)| self.fields["files"].get(name).is_none());
        own.map(|(name, value)| (input_name(number, name), value.clone())).collect()
    }

    fn job(&self, OpenChunk { items, shapes, files, metadata, .. }: OpenChunk) -> Value {
        let mut job = self.fields.clone();
        let has_outputs = items.iter().any(|item| !item.outputs.is_empty());
        job["outputs"] = if has_outputs { json!([OVERFLOW, RESULTS]) } else { json!([OVERFLOW]) };
        job["labels"][LABEL] = json!(items.len().to_string());
        job["files"] = files.into();
        job[file_metadata::FIELD] = metadata.into();
        let shapes = shapes.iter().map(|shape| shape.item.clone()).collect();
        job["payload"] = Plan { items, shapes, ..self.plan.clone() }.payload().into();
        if let Some(fields) = job.as_object_mut() {
            fields.retain(|_, value| !value.as_object().is_some_and(Map::is_empty));
        }
        job
    }
}

fn item_too_large(number: u32) -> Message {
    refusal(&format!("cannot run item {number}: with it a chunk would be too large"))
}

/// Whether all jobs have this script, which is that of the first.
fn have_script(jobs: &Jobs<'_>, script: &str) -> Result<bool, Message> {
    for index in 1..jobs.items.count() {
        match jobs.own_payload(index, &jobs.values(index))? {
            Some(own) if own == script => {}
            own => return Ok(own.is_none()),
        }
    }
    Ok(true)
}

/// The fields of the first job that all others have too, for the job of a chunk.
fn common_fields(jobs: &Jobs<'_>, first: Fields) -> Result<Value, Message> {
    let first = Value::Object(first);
    let mut common = ["env", "labels", "files"].map(|name| (name, members(&first, name)));
    for index in 1..jobs.items.count() {
        let job = jobs.own(index, &jobs.values(index), Form::default())?;
        for (name, value) in job.as_object().into_iter().flatten() {
            if !ITEM_FIELDS.contains(&name.as_str()) && first[name] != *value {
                return Err(refusal(&format!(
                    "cannot be used with a placeholder in {name}: that belongs to a job, and the items of a chunk share one"
                )));
            }
        }
        for (name, members) in &mut common {
            if let Some(own) = job.get(*name) {
                members.retain(|key, value| own[key] == *value);
            }
        }
    }
    let mut metadata = members(&first, file_metadata::FIELD);
    let mut fields = first;
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|name, _| !ITEM_FIELDS.contains(&name.as_str()) && name != "retry");
    }
    fields["max_attempts"] = json!(1);
    for (name, mut members) in common {
        members.retain(|key, _| name != "labels" || !ITEM_LABELS.contains(&key.as_str()));
        fields[name] = members.into();
    }
    metadata.retain(|name, _| fields["files"].get(name).is_some());
    fields[file_metadata::FIELD] = metadata.into();
    Ok(fields)
}

fn members(job: &Value, field: &str) -> Fields {
    job[field].as_object().cloned().unwrap_or_default()
}

fn input_name(number: u32, name: &str) -> String {
    let folder = format!("{INPUTS}/{}", item_folder(number));
    if name == TOP_FOLDER { folder } else { format!("{folder}/{name}") }
}

#[cfg(test)]
mod tests;
