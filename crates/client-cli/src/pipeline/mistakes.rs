//! Finds what is valid in a step and probably not meant.

use std::collections::BTreeMap;
use std::path::Path;

use protocol::WarningCode;
use protocol::item::fill_pattern;
use protocol::stored_file::overlap;
use serde_json::Value;

use super::step::{Fields, Step};

/// No program runs in less memory.
const LEAST_MEMORY_BYTES: u64 = 1 << 20;

/// A warning about a key of a step.
pub(super) struct Mistake {
    pub(super) code: WarningCode,
    pub(super) key: &'static str,
    pub(super) detail: String,
}

pub(super) fn of_value(key: &'static str, detail: String) -> Mistake {
    Mistake { code: WarningCode::StepValue, key, detail }
}

/// A shell script without the key `shell`, in the fields of a step that still has `run`.
pub(super) fn unfit_shell(step: &Fields) -> Option<Mistake> {
    Some(Mistake {
        code: WarningCode::StepShell,
        key: "run",
        detail: each::shell_warning(shell_script(step)?)?,
    })
}

/// The placeholders of Snakemake's rules in such a step.
pub(super) fn names_of_snakemake(step: &Fields) -> Option<Mistake> {
    let mut words = shell_script(step)?.split_whitespace();
    let name = words.find(|word| ["{input}", "{output}"].contains(word))?;
    let detail = format!("{name} is not replaced; write the name of the file, or {{}} for the item of each");
    Some(Mistake { code: WarningCode::Placeholder, key: "run", detail })
}

fn shell_script(step: &Fields) -> Option<&str> {
    let class = step.get("class").and_then(Value::as_str).unwrap_or("sh");
    step.get("run")?.as_str().filter(|run| each::is_shell(class, run))
}

/// A number without a unit is bytes, while Slurm and Snakemake count megabytes.
pub(super) fn memory_without_unit(step: &Step) -> Option<Mistake> {
    let number: u64 = step.fields.get("memory")?.as_str()?.parse().ok()?;
    let detail = format!("is {number} bytes; for megabytes, write {number}M");
    (1..LEAST_MEMORY_BYTES).contains(&number).then(|| of_value("memory", detail))
}

/// `outputs: a, b`, given without quotes and brackets.
pub(super) fn outputs_in_one(text: &str) -> Option<Mistake> {
    let detail = format!("is the one name {text:?}; write several as a list, or put this name in quotes");
    text.contains(", ").then(|| of_value("outputs", detail))
}

/// A list of values that are all names of files in `folder`, which the jobs do not get.
pub(super) fn values_are_files(step: &Step, folder: &Path) -> Option<Mistake> {
    let first = step.texts("each").next()?;
    let is_unsent = |value: &str| {
        folder.join(value).is_file() && !step.inputs.iter().any(|input| overlap(&input.name, value))
    };
    let has_no_files = !step.fields.contains_key("workdir") && !step.fields.contains_key("needs");
    let is_relative = !first.starts_with('/');
    let detail =
        format!("lists values, so the file {first} is not sent; write a glob such as \"{{a,b}}.csv\"");
    (has_no_files && is_relative && step.texts("each").all(is_unsent)).then(|| of_value("each", detail))
}

/// A glob of local files all of which also come with `inputs`.
pub(super) fn items_among_inputs(step: &Step) -> Option<Mistake> {
    let has_cache = step.fields.get("cache").is_some_and(|cache| cache != false);
    let detail = "has all items, so every job gets all of them, and runs again if one changes; each sends an item by itself";
    let is_all = step.item_files.is_empty() && step.texts("each").count() > 1;
    (has_cache && is_all).then(|| of_value("inputs", detail.to_string()))
}

/// A local item that is a final output of this pipeline, and so the result of an earlier run.
pub(super) fn result_as_item(step: &Step, final_steps: &[&Step]) -> Option<Mistake> {
    step.item_files.first()?;
    let mut made = BTreeMap::new();
    for last in final_steps {
        for output in last.texts("outputs") {
            if !matches!(last.fields.get("each"), Some(Value::Array(_))) {
                made.insert(output.to_string(), &last.name);
            }
            for item in last.texts("each") {
                let name = fill_pattern(output, item);
                made.extend((name != item).then_some((name, &last.name)));
            }
        }
    }
    let (item, maker) = step.item_files.iter().find_map(|file| made.get_key_value(&file.name))?;
    let detail =
        format!("also matches {item}, which the step {maker} makes; narrow the glob, or exclude that file");
    Some(Mistake { code: WarningCode::OldResults, key: "each", detail })
}
