//! `--chunk`: packs the jobs of `--each`, one for each item, into jobs that run several items.

use std::str::FromStr;

use api_types::chunk::{INPUTS, Item, LABEL, MAX_ITEMS, OVERFLOW, Plan, RESULTS, Retries, item_folder};
use api_types::{JobFields, Status};
use protocol::limits::{PAYLOAD_BYTES, STORED_FILES};
use protocol::stored_file::TOP_FOLDER;
use protocol::{JobSpec, file_metadata};
use serde_json::{Map, Value, json};

use crate::client::Client;
use crate::exit::Failure;
use crate::output::safe;

/// With `auto`, each slot gets up to so many chunks, so that one with slow items does not keep the others waiting.
const CHUNKS_A_SLOT: usize = 4;
/// A slot gets a further chunk only if each has so many items. Starting a chunk costs as much as some of the shortest items.
const WORTHWHILE_ITEMS: usize = 200;
/// The slots that `auto` assumes if it cannot count them, or if the same command must give the same jobs later.
const ASSUMED_SLOTS: usize = 16;
/// The fields in which the items of a chunk may differ.
const ITEM_FIELDS: [&str; 8] =
    ["payload", "payload_base64", "args", "env", "labels", "outputs", "files", file_metadata::FIELD];
/// Labels that describe an item even if all items have the same.
const ITEM_LABELS: [&str; 2] = [api_types::ITEM_LABEL, api_types::COLUMNS_LABEL];
/// The longest title of a plan.
const TITLE_BYTES: usize = 100;

/// How many items a job gets at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkSize {
    Auto,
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
    /// The size for a list of so many items. Fails if a node is too old to run chunks.
    pub(crate) async fn resolve(
        self,
        client: &Client,
        items: usize,
        has_key: bool,
    ) -> Result<usize, Failure> {
        let status: Status = client.get("/api/v1/status").await?;
        if status.level < api_types::chunk::LEVEL {
            return Err(Failure::usage("--chunk works only after all nodes are updated to 0.5.0"));
        }
        let runners = status.nodes.iter().filter(|node| node.alive && node.classes.contains("sh"));
        let slots: usize = runners.map(|node| node.slots as usize).sum();
        Ok(self.of(items, if has_key || slots == 0 { ASSUMED_SLOTS } else { slots }))
    }

    fn of(self, items: usize, slots: usize) -> usize {
        match self {
            Self::Auto => {
                let chunks_a_slot = (items / slots / WORTHWHILE_ITEMS).clamp(1, CHUNKS_A_SLOT);
                items.div_ceil(chunks_a_slot * slots).clamp(1, MAX_ITEMS)
            }
            Self::Items(size) => size,
        }
    }
}

/// Refuses the options that would not mean for an item of a chunk what they mean for its own job.
pub(crate) fn check(job: &JobFields) -> Result<(), Failure> {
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

fn refusal(text: &str) -> Failure {
    Failure::usage(safe(&format!("--chunk {text}")))
}

/// Returns jobs of at most `size` items each that do what these jobs do. A chunk is smaller if it would exceed a limit of a job.
pub(crate) fn pack(jobs: &[Value], size: usize, now_ms: u64) -> Result<Vec<Value>, Failure> {
    let Some(first) = jobs.first() else { return Ok(Vec::new()) };
    let template = Template::of(jobs, &parse(first, 1, now_ms)?)?;
    let (mut chunks, mut open) = (Vec::new(), template.open());
    for (job, number) in jobs.iter().zip(1..) {
        let packed = template.item(job, parse(job, number, now_ms)?, number)?;
        let is_full = open.items.len() == size || !open.has_room(&packed);
        if is_full && !open.items.is_empty() {
            chunks.push(template.job(std::mem::replace(&mut open, template.open())));
        }
        if !open.has_room(&packed) {
            return Err(refusal(&format!("cannot run item {number}: with it a chunk would be too large")));
        }
        open.add(packed);
    }
    chunks.push(template.job(open));
    Ok(chunks)
}

/// Checks the job of an item as a node would, since no node sees it as a job.
fn parse(job: &Value, number: u32, now_ms: u64) -> Result<JobSpec, Failure> {
    protocol::submit::parse(job.as_object().unwrap_or(&Map::new()), now_ms).map_err(|errors| {
        let errors: Vec<String> =
            errors.iter().map(|error| format!("{} {}", error.field, error.detail)).collect();
        Failure::usage(safe(&format!("item {number} is invalid: {}", errors.join("; "))))
    })
}

/// What all items have in common.
struct Template {
    /// The fields of each chunk's job.
    fields: Value,
    /// Without items.
    plan: Plan,
    /// The room that the plan and the common inputs leave in a job.
    free_bytes: usize,
}

/// An item with its own inputs, by their names in the chunk's folder.
struct PackedItem {
    item: Item,
    files: Map<String, Value>,
    metadata: Map<String, Value>,
    bytes: usize,
}

/// A chunk that is being filled.
struct OpenChunk {
    items: Vec<Item>,
    files: Map<String, Value>,
    metadata: Map<String, Value>,
    free_bytes: usize,
}

impl OpenChunk {
    fn has_room(&self, packed: &PackedItem) -> bool {
        packed.bytes <= self.free_bytes && self.files.len() + packed.files.len() <= STORED_FILES
    }

    fn add(&mut self, packed: PackedItem) {
        self.items.push(packed.item);
        self.files.extend(packed.files);
        self.metadata.extend(packed.metadata);
        self.free_bytes -= packed.bytes;
    }
}

impl Template {
    fn of(jobs: &[Value], first: &JobSpec) -> Result<Self, Failure> {
        let mut fields = jobs[0].as_object().cloned().unwrap_or_default();
        fields.retain(|name, _| !ITEM_FIELDS.contains(&name.as_str()));
        if let Some((name, _)) =
            fields.iter().find(|(name, value)| jobs.iter().any(|job| job[name] != **value))
        {
            return Err(refusal(&format!(
                "cannot be used with a placeholder in {name}: that belongs to a job, and the items of a chunk share one"
            )));
        }
        fields.remove("retry");
        let mut fields = Value::Object(fields);
        fields["max_attempts"] = json!(1);
        for name in ["env", "labels", "files"] {
            let mut common = members(&jobs[0], name);
            common.retain(|key, value| jobs.iter().all(|job| job[name][key] == *value));
            common.retain(|key, _| name != "labels" || !ITEM_LABELS.contains(&key.as_str()));
            fields[name] = common.into();
        }
        let mut metadata = members(&jobs[0], file_metadata::FIELD);
        metadata.retain(|name, _| fields["files"].get(name).is_some());
        fields[file_metadata::FIELD] = metadata.into();
        let is_shared = jobs.iter().all(|job| job["payload"] == jobs[0]["payload"]);
        let plan = Plan {
            script: if is_shared { script(first)? } else { String::new() },
            retries: Retries::of(first),
            has_workdir: first.extensions.workdir.is_some(),
            secrets: first.extensions.secrets.clone(),
            items: Vec::new(),
        };
        let inline_bytes: usize = first.extensions.files.values().map(|content| content.len()).sum();
        let free_bytes = PAYLOAD_BYTES.saturating_sub(plan.payload().len() + TITLE_BYTES + inline_bytes);
        Ok(Self { fields, plan, free_bytes })
    }

    fn open(&self) -> OpenChunk {
        OpenChunk {
            items: Vec::new(),
            files: members(&self.fields, "files"),
            metadata: members(&self.fields, file_metadata::FIELD),
            free_bytes: self.free_bytes,
        }
    }

    fn item(&self, job: &Value, spec: JobSpec, number: u32) -> Result<PackedItem, Failure> {
        let script = script(&spec)?;
        if spec.args.iter().chain([&script]).any(|text| text.contains("UNDERSTUDY_JOB")) {
            return Err(refusal(&format!(
                "gives the items of a chunk the same UNDERSTUDY_JOB and its number; use {}, the number of the item",
                api_types::chunk::ITEM_VARIABLE
            )));
        }
        let is_own = |field: &str, name: &str| self.fields[field].get(name).is_none();
        let mut item = Item {
            number,
            script: Some(script).filter(|script| *script != self.plan.script),
            args: spec.args,
            env: spec.env,
            labels: spec.labels,
            outputs: spec.extensions.outputs,
        };
        item.env.retain(|name, _| is_own("env", name));
        item.labels.retain(|name, _| is_own("labels", name));
        let own_inputs = |field: &str| -> Map<String, Value> {
            let all = job[field].as_object().into_iter().flatten();
            let own = all.filter(|(name, _)| is_own("files", name));
            own.map(|(name, value)| (input_name(number, name), value.clone())).collect()
        };
        // One more for the comma.
        let bytes = serde_json::to_vec(&item).unwrap_or_default().len() + 1;
        Ok(PackedItem { item, files: own_inputs("files"), metadata: own_inputs(file_metadata::FIELD), bytes })
    }

    fn job(&self, OpenChunk { items, files, metadata, .. }: OpenChunk) -> Value {
        let mut job = self.fields.clone();
        let has_outputs = items.iter().any(|item| !item.outputs.is_empty());
        job["outputs"] = if has_outputs { json!([OVERFLOW, RESULTS]) } else { json!([OVERFLOW]) };
        job["labels"][LABEL] = json!(items.len().to_string());
        job["files"] = files.into();
        job[file_metadata::FIELD] = metadata.into();
        job["payload"] = json!(Plan { items, ..self.plan.clone() }.payload());
        if let Some(fields) = job.as_object_mut() {
            fields.retain(|_, value| !value.as_object().is_some_and(Map::is_empty));
        }
        job
    }
}

fn members(job: &Value, field: &str) -> Map<String, Value> {
    job[field].as_object().cloned().unwrap_or_default()
}

fn script(job: &JobSpec) -> Result<String, Failure> {
    String::from_utf8(job.payload.to_vec()).map_err(|_| refusal("needs a script that is valid UTF-8"))
}

fn input_name(number: u32, name: &str) -> String {
    let folder = format!("{INPUTS}/{}", item_folder(number));
    if name == TOP_FOLDER { folder } else { format!("{folder}/{name}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plans(chunks: &[Value]) -> Vec<Plan> {
        let plan = |job: &Value| Plan::parse(&parse(job, 0, 0).unwrap().payload).unwrap();
        chunks.iter().map(plan).collect()
    }

    #[test]
    fn auto_gives_each_slot_one_to_four_chunks() {
        let sizes = [(3, 10), (500, 10), (4_000, 10), (10_000, 5), (10_000, 1)]
            .map(|(items, slots)| ChunkSize::Auto.of(items, slots));
        assert_eq!(sizes, [1, 50, 200, 500, MAX_ITEMS]);
        for text in ["0", "1001", "-1", "all"] {
            assert!(text.parse::<ChunkSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn what_differs_goes_to_the_items_and_the_rest_to_the_job() {
        let stored = |digit: u32| json!({"file": format!("sha256:{}", digit.to_string().repeat(64))});
        let job = |n: u32| {
            json!({"class": "sh", "payload": "work", "args": [n.to_string()], "timeout": "1m", "retry": {"base": "2s"},
                "env": {"ALL": "x", "N": n.to_string()}, "labels": {"name": "x", "item": "same"},
                "files": {"all": stored(0), "in": stored(n)}})
        };
        let chunks = pack(&[job(1), job(2), job(3)], 2, 0).unwrap();
        let expected = json!({"class": "sh", "payload": chunks[1]["payload"], "timeout": "1m", "max_attempts": 1,
            "env": {"ALL": "x"}, "labels": {"name": "x", LABEL: "1"}, "outputs": [OVERFLOW],
            "files": {"all": stored(0), ".chunk-inputs/0003/in": stored(3)}});
        assert_eq!(chunks[1], expected);
        let plan = &plans(&chunks)[1];
        let item = json!({"number": 3, "args": ["3"], "env": {"N": "3"}, "labels": {"item": "same"}});
        assert_eq!(json!(plan.items), json!([item]));
        assert_eq!((plan.script.as_str(), plan.retries.pause_ms(1)), ("work", 2_000));
    }

    #[test]
    fn a_chunk_ends_before_it_exceeds_a_limit_of_a_job() {
        let long =
            |n: usize| json!({"class": "sh", "payload": format!("{n}{}", "\"".repeat(PAYLOAD_BYTES / 5))});
        let with_inputs = |n: usize| {
            let file =
                |index| (format!("{n}-{index}"), json!({"file": format!("sha256:{}", "0".repeat(64))}));
            json!({"class": "sh", "files": (0..STORED_FILES / 2).map(file).collect::<Map<_, _>>()})
        };
        for jobs in [[0, 1, 2].map(long), [0, 1, 2].map(with_inputs)] {
            let sizes: Vec<usize> =
                plans(&pack(&jobs, 3, 0).unwrap()).iter().map(|plan| plan.items.len()).collect();
            assert_eq!(sizes, [2, 1]);
        }
    }

    #[test]
    fn what_a_chunk_cannot_do_for_each_item_is_refused() {
        for (mut job, named) in [
            (json!({"class": "python"}), "only shell scripts"),
            (json!({"cache": true}), "--cache"),
            (json!({"quiet_limit": "1s"}), "--quiet-limit"),
            (json!({"limits": {"key": "k", "rate": "5/s"}}), "--limit-rate"),
            (json!({"image": "x"}), "--image"),
            (json!({"webhook": "http://127.0.0.1/"}), "--webhook-per batch"),
            (json!({"retry": {"on": ["exit", "timeout"]}}), "--retry-on"),
        ] {
            job.as_object_mut().unwrap().entry("class").or_insert(json!("sh"));
            assert!(
                check(&serde_json::from_value(job).unwrap()).unwrap_err().message.contains(named),
                "{named}"
            );
        }
        for (field, value, named) in [
            ("memory", json!("2GiB"), "placeholder in memory"),
            ("payload", json!("work > $UNDERSTUDY_JOB.log"), api_types::chunk::ITEM_VARIABLE),
            ("outputs", json!(["../x"]), "item 2 is invalid: outputs"),
        ] {
            let mut jobs = [0; 2].map(|_| json!({"class": "sh", "memory": "1GiB"}));
            jobs[1][field] = value;
            assert!(pack(&jobs, 2, 0).unwrap_err().message.contains(named), "{named}");
        }
    }
}
