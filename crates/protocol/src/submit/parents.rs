//! Reads `after` of a submission: the jobs that must end before this one starts.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use super::reader::FieldReader;
use crate::ids::JobId;
use crate::limits::PARENTS;
use crate::parents::{Parent, WantedEnd};

impl FieldReader<'_> {
    pub(super) fn parents(&mut self) -> Vec<Parent> {
        if self.batch.is_none() && self.get("ref").is_some() {
            self.add_error("ref", "is only for a job in a batch".to_string(), None);
        }
        let Some(value) = self.get("after") else { return Vec::new() };
        let Some(items) = value.as_array().filter(|items| items.len() <= PARENTS) else {
            let detail = format!("must be a list of at most {PARENTS} jobs");
            self.add_error("after", detail, Some(PARENTS as u64));
            return Vec::new();
        };
        let mut parents: Vec<Parent> = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            let parent = self.parent(item).and_then(|parent| {
                match parents.iter().position(|known| known.job == parent.job) {
                    Some(first) => Err(format!("names the same job as after[{first}]")),
                    None => Ok(parent),
                }
            });
            match parent {
                Ok(parent) => parents.push(parent),
                Err(detail) => self.add_error(&format!("after[{index}]"), detail, None),
            }
        }
        parents
    }

    fn parent(&self, item: &Value) -> Result<Parent, String> {
        const FORM: &str = "must be the id of a job, or an object of job and on";
        let (job, on) = match item {
            Value::String(job) => (job, WantedEnd::Succeeded),
            Value::Object(members) => {
                if let Some(name) = members.keys().find(|name| !["job", "on"].contains(&name.as_str())) {
                    let name: String = name.chars().take(100).collect();
                    return Err(format!("has the member {name}, which is none of job and on"));
                }
                let Some(Value::String(job)) = members.get("job") else { return Err(FORM.to_string()) };
                (job, wanted_end(members.get("on"))?)
            }
            _ => return Err(FORM.to_string()),
        };
        Ok(Parent { job: self.parent_id(job)?, on, ended: None })
    }

    /// The id of a parent. `#NAME` means the job of the same batch with this `ref`.
    pub(super) fn parent_id(&self, text: &str) -> Result<JobId, String> {
        let Some(name) = text.strip_prefix('#') else {
            return text.parse().map_err(|error: crate::ids::InvalidJobId| error.to_string());
        };
        let Some(batch) = self.batch else {
            return Err("names a job of the same batch, and this job is in none".to_string());
        };
        let shown: String = name.chars().take(100).collect();
        batch.job(name).ok_or_else(|| format!("no job of this batch has the ref {shown}"))
    }
}

fn wanted_end(value: Option<&Value>) -> Result<WantedEnd, String> {
    let text = match value {
        None | Some(Value::Null) => return Ok(WantedEnd::Succeeded),
        Some(value) => value.as_str().unwrap_or_default(),
    };
    let known = WantedEnd::ALL.into_iter().find(|on| on.name() == text);
    known.ok_or_else(|| "on must be succeeded, failed, unsuccessful or ended".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::submit::parse;
    use serde_json::json;

    /// The parents, or the first error.
    fn parents(after: &Value) -> Result<Vec<(u128, WantedEnd)>, String> {
        let fields = json!({"class": "echo", "after": after});
        let read = parse(fields.as_object().expect("an object"), 0);
        let parents = |parent: &Parent| (parent.job.0, parent.on);
        read.map(|spec| spec.extensions.after.iter().map(parents).collect())
            .map_err(|errors| format!("{}: {}", errors[0].field, errors[0].detail))
    }

    #[test]
    fn a_parent_is_an_id_or_an_id_with_the_wanted_end() {
        let [one, two, three] = [1, 2, 3].map(|id| JobId(id).to_string());
        let given = json!([one, {"job": two, "on": "failed"}, {"job": three, "on": null}]);
        let expected = [(1, WantedEnd::Succeeded), (2, WantedEnd::Failed), (3, WantedEnd::Succeeded)];
        assert_eq!(parents(&given), Ok(expected.to_vec()));
        assert_eq!((parents(&json!([])), parents(&Value::Null)), (Ok(Vec::new()), Ok(Vec::new())));
    }

    #[test]
    fn every_other_form_is_refused() {
        let id = JobId(1).to_string();
        for (after, error) in [
            (json!(id), "after: must be a list of at most 256"),
            (json!(alloc::vec![&id; PARENTS + 1]), "after: must be a list of at most 256"),
            (json!([id, 5]), "after[1]: must be the id of a job"),
            (json!(["latest"]), "after[0]: a job id is 26 characters"),
            (json!([{"on": "failed"}]), "after[0]: must be the id of a job"),
            (
                json!([{"job": id, "on": "late"}]),
                "after[0]: on must be succeeded, failed, unsuccessful or ended",
            ),
            (json!([{"job": id, "when": "failed"}]), "after[0]: has the member when"),
            (json!([id, {"job": id, "on": "failed"}]), "after[1]: names the same job as after[0]"),
            (json!(["#a"]), "after[0]: names a job of the same batch"),
        ] {
            let found = parents(&after).expect_err("an error");
            assert!(found.starts_with(error), "{after}: {found}");
        }
        let fields = json!({"class": "echo", "ref": "a"});
        assert!(parse(fields.as_object().expect("an object"), 0).is_err(), "a single job needs no name");
    }
}
