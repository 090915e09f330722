//! The request for a batch, around its jobs.

use protocol::limits::{BATCH_BODY_BYTES, BATCH_NAME_BYTES, LABELS};
use serde_json::{Value, json};

use crate::{Fields, Items, Jobs, Message, PlaceholderFlags, Warning, texts};

/// The level from which a backslash in `outputs` escapes the next character.
pub const ESCAPES_LEVEL: u16 = 3;

/// The request that repeats a job for each item, for a caller that needs neither chunks nor inputs that differ.
/// `has_escapes`: the cluster has [`ESCAPES_LEVEL`].
///
/// # Errors
/// The placeholders do not fit the items, an item would be code, or the jobs are too large.
pub fn request(
    mut job: Fields,
    items: &Items,
    flags: &PlaceholderFlags,
    has_escapes: bool,
    warnings: &mut Vec<Warning>,
) -> Result<Value, Message> {
    // Without a payload, each line is one.
    job.retain(|name, value| name != "payload" || *value != "");
    let packages = job.remove("packages");
    let name = job.get("labels").and_then(|labels| labels["name"].as_str());
    let mut batch = empty_batch(name, packages, None);
    // Braces in a file are no placeholders.
    for field in ["files", protocol::file_metadata::FIELD] {
        if let Some(value) = job.remove(field) {
            batch["common"][field] = value;
        }
    }
    check_growth(&job, items, flags)?;
    let jobs = Jobs::new(job, None, items, flags, warnings)?;
    jobs.warn_of_unused_names(warnings);
    jobs.in_batch(batch, has_escapes)
}

/// A job is measured after it is made. In a server that is too late if it has a long cell in many places.
fn check_growth(job: &Fields, items: &Items, flags: &PlaceholderFlags) -> Result<(), Message> {
    let columns = items.names().len();
    if columns >= LABELS {
        return Err(
            format!("the table has {columns} columns, the limit is {}: remove columns", LABELS - 1).into()
        );
    }
    let placeholders = items.placeholders(flags);
    let typed: Vec<&str> = job.values().flat_map(texts).collect();
    let uses = placeholders.counts_in(&typed.join("\n"));
    for index in 0..items.count() {
        let values = placeholders.values(items.cells(index), index + 1);
        let bytes: usize = values.iter().zip(&uses).map(|(value, count)| value.len() * count).sum();
        if bytes > BATCH_BODY_BYTES {
            return Err(items.too_large());
        }
    }
    Ok(())
}

/// A batch without its jobs, which have this name. It has their packages once, and without placeholders.
#[must_use]
pub fn empty_batch(name: Option<&str>, packages: Option<Value>, webhooks: Option<Value>) -> Value {
    let mut batch = json!({"jobs": []});
    if let Some(name) = name {
        batch["name"] = json!(batch_name(name));
    }
    if let Some(packages) = packages {
        batch["common"] = json!({"packages": packages});
    }
    if let Some(webhooks) = webhooks {
        batch["webhook"] = webhooks;
    }
    batch
}

/// The name of a batch whose jobs have this name, which may be longer.
fn batch_name(name: &str) -> String {
    let printable = name.chars().filter(|c| !c.is_control());
    let ends = printable.scan(0, |bytes, c| {
        *bytes += c.len_utf8();
        Some((*bytes, c))
    });
    ends.take_while(|(bytes, _)| *bytes <= BATCH_NAME_BYTES).map(|(_, c)| c).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_for(job: &Value, line: &str) -> Result<Value, Message> {
        let items = Items::Lines(vec![line.to_string()]);
        request(job.as_object().unwrap().clone(), &items, &PlaceholderFlags::default(), true, &mut Vec::new())
    }

    #[test]
    fn files_and_packages_are_common_and_keep_their_braces() {
        let job = json!({"class": "sh", "payload": "", "labels": {"name": "n"}, "files": {"f": "{}"}, "packages": "{}"});
        let expected = json!({"name": "n", "common": {"files": {"f": "{}"}, "packages": "{}"},
            "jobs": [{"class": "sh", "payload": "date", "labels": {"name": "n", "item": "date"}}]});
        assert_eq!(request_for(&job, "date"), Ok(expected));
    }

    #[test]
    fn a_long_line_in_many_places_is_refused_before_a_job_is_made() {
        // Making the job would give another refusal, because the line is code.
        let job = json!({"class": "python", "payload": "{}".repeat(1_000)});
        assert!(request_for(&job, &"x ".repeat(50_000)).unwrap_err().plain.contains("too large"));
    }

    #[test]
    fn a_batch_has_the_name_of_its_jobs_as_far_as_it_may() {
        assert_eq!(batch_name("import {}\n"), "import {}");
        assert_eq!(batch_name(&"ä".repeat(101)), "ä".repeat(100));
    }
}
