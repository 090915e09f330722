//! Reads and writes `input_from`: the jobs whose result files this one gets.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::files::{is_file_name, no_name};
use super::reader::FieldReader;
use crate::ids::JobId;
use crate::inputs::InputSource;
use crate::job::JobSpec;
use crate::job_extensions::JobExtensions;
use crate::limits::PARENTS;
use crate::parents::{Parent, WantedEnd};

pub(super) const NOT_WITH_WORKDIR: &str =
    "cannot be given together with workdir: files are only copied into a job's own folder";

impl FieldReader<'_> {
    /// Reads `input_from`, after `after` and `workdir`. Its jobs become the first parents.
    pub(super) fn input_from(&mut self, job: &mut JobExtensions) {
        let Some(value) = self.get("input_from") else { return };
        let limit = Some(PARENTS as u64);
        let Some(items) = value.as_array().filter(|items| items.len() <= PARENTS) else {
            return self.add_error("input_from", format!("must be a list of at most {PARENTS} jobs"), limit);
        };
        let mut parents: Vec<Parent> = Vec::new();
        for (index, item) in items.iter().enumerate() {
            match self.source(item) {
                Ok((id, pattern)) => {
                    let position =
                        parents.iter().position(|parent| parent.job == id).unwrap_or(parents.len());
                    if position == parents.len() {
                        let named = job.after.extract_if(.., |parent| parent.job == id).next();
                        parents.push(named.unwrap_or(Parent {
                            job: id,
                            on: WantedEnd::Succeeded,
                            ended: None,
                        }));
                    }
                    job.input_from.push(InputSource { position, pattern });
                }
                Err(detail) => self.add_error(&format!("input_from[{index}]"), detail, None),
            }
        }
        job.after.splice(..0, parents);
        if job.after.len() > PARENTS {
            self.add_error(
                "input_from",
                format!("names more than {PARENTS} jobs together with after; name a batch instead"),
                limit,
            );
        }
        if job.workdir.is_some() && !items.is_empty() {
            self.add_error("input_from", NOT_WITH_WORKDIR.to_string(), None);
        }
    }

    fn source(&self, item: &Value) -> Result<(JobId, Option<String>), String> {
        let is_known = item
            .as_object()
            .is_none_or(|members| members.keys().all(|name| name == "job" || name == "pattern"));
        match (item.as_str().or(item["job"].as_str()).filter(|_| is_known), &item["pattern"]) {
            (Some(job), Value::Null) => Ok((self.parent_id(job)?, None)),
            (Some(job), Value::String(text)) => Ok((self.parent_id(job)?, Some(pattern(text)?))),
            _ => Err("must be the id of a job or batch, or an object of job and pattern".to_string()),
        }
    }
}

/// Checks a name or pattern of result files. A slash at its end stays: it matches only folders.
pub(super) fn pattern(text: &str) -> Result<String, String> {
    let slash = if text.ends_with('/') { "/" } else { "" };
    let text = text.trim_start_matches("./").trim_end_matches('/');
    if is_file_name(&text.replace("{//}", "{..}")) { Ok(format!("{text}{slash}")) } else { Err(no_name()) }
}

pub(super) fn written(job: &JobSpec) -> Value {
    let one = |(id, pattern): (JobId, Option<&str>)| match pattern {
        Some(pattern) => json!({"job": id.to_string(), "pattern": pattern}),
        None => json!({"job": id.to_string()}),
    };
    job.extensions.sources().map(one).collect()
}
