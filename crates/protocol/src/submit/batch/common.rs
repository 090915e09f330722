//! Reads `common`: the fields that every job of a batch gets. Most are copied to the jobs, and the large ones are
//! [shared](crate::sharing).

use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use serde_json::{Map, Value};

use crate::job::JobSpec;
use crate::job_extensions::private_env::PrivateEnv;
use crate::limits::{BATCH_BODY_BYTES, BATCH_SHARED_BYTES, PRIVATE_ENV_BYTES, VARIABLE_BYTES};
use crate::sharing::SharedValues;
use crate::submit::reader::FieldReader;
use crate::submit::{FieldError, check_packages_bytes, field_names, replaced_by, unknown};

const SHARED: [&str; 4] = ["payload", "payload_base64", "private_env", "packages"];
/// Fields whose members are added to those of a job.
const MERGED: [&str; 2] = ["env", "labels"];

/// Copies common fields to the jobs, and returns the values that they share. `body_bytes` is the size of the request.
///
/// # Errors
/// What is wrong with `common` itself. The values of copied fields are checked with each job.
pub fn spread_common(
    common: &Value,
    jobs: &mut [Value],
    body_bytes: usize,
) -> Result<SharedValues, Vec<FieldError>> {
    let refuse = |detail| FieldError::new("common", detail);
    let fields = common.as_object().ok_or_else(|| vec![refuse("must be a JSON object".to_string())])?;
    let mut reader = FieldReader { fields, now_ms: 0, batch: None, errors: Vec::new() };
    for name in fields.keys().filter(|name| field_names().all(|known| known != *name)) {
        reader.add_error(name, unknown(name), None);
    }
    let payload = reader.bytes("payload", "payload_base64").unwrap_or_default();
    let shared =
        SharedValues { payload, private_env: reader.own_private_env(), packages: reader.own_packages() };
    // Checked before the jobs are read, because each key of the cache covers them.
    let packages_bytes = shared.packages.as_ref().map_or(0, |packages| packages.weight_bytes());
    reader.errors.extend(check_packages_bytes(packages_bytes.saturating_mul(jobs.len())).err());
    let within = |error: FieldError| FieldError { field: format!("common.{}", error.field), ..error };
    let mut errors: Vec<FieldError> = reader.errors.into_iter().map(within).collect();
    let copied = || fields.iter().filter(|(name, _)| !SHARED.contains(&name.as_str()));
    let copied_bytes: usize = copied().map(|(name, value)| name.len() + value.to_string().len()).sum();
    let shared_bytes = shared.payload.len() + shared.private_env.as_ref().map_or(0, PrivateEnv::bytes);
    for (what, each, base, most) in [
        ("payload and private_env", shared_bytes, 0, BATCH_SHARED_BYTES),
        ("fields other than payload and private_env", copied_bytes, body_bytes, BATCH_BODY_BYTES),
    ] {
        let bytes = each.saturating_mul(jobs.len()).saturating_add(base);
        if bytes > most {
            let detail = format!(
                "{what} have {bytes} bytes for all jobs together, the limit is {most}; split the batch"
            );
            errors.push(refuse(detail).over(most));
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    for job in jobs.iter_mut().filter_map(Value::as_object_mut) {
        // Decided first, so that a copied field does not count as the job's own.
        let replaced = replaced_by(job);
        copied()
            .filter(|(name, _)| !replaced.contains(&name.as_str()))
            .for_each(|(name, value)| add(job, name, value));
    }
    Ok(shared)
}

fn add(job: &mut Map<alloc::string::String, Value>, name: &str, common: &Value) {
    match (job.get_mut(name), common) {
        (None, _) => drop(job.insert(name.into(), common.clone())),
        // Clients that are made from the description of the API always write a class.
        (Some(own), _) if name == "class" && *own == "" => own.clone_from(common),
        (Some(Value::Object(own)), Value::Object(members)) if MERGED.contains(&name) => {
            for (name, value) in members {
                own.entry(name).or_insert_with(|| value.clone());
            }
        }
        _ => {}
    }
}

impl<'a> FieldReader<'a> {
    /// The values of the batch, unless the job has one of these fields.
    pub(in crate::submit) fn shared_unless(&self, own: &[&str]) -> Option<&'a SharedValues> {
        self.batch
            .map(|batch| batch.shared)
            .filter(|_| !own.iter().any(|name| self.fields.contains_key(*name)))
    }

    pub(in crate::submit) fn payload(&mut self, job: &mut JobSpec) {
        match self.shared_unless(&["payload", "payload_base64"]) {
            Some(shared) => {
                (job.payload, job.extensions.shares_payload) =
                    (shared.payload.clone(), !shared.payload.is_empty())
            }
            None => job.payload = self.bytes("payload", "payload_base64").unwrap_or_default(),
        }
    }

    pub(in crate::submit) fn private_env(&mut self, job: &mut JobSpec) {
        let shared = self.shared_unless(&["private_env"]).and_then(|shared| shared.private_env.clone());
        job.extensions.shares_private_env = shared.is_some();
        job.extensions.private_env = shared.or_else(|| self.own_private_env());
    }

    fn own_private_env(&mut self) -> Option<PrivateEnv> {
        self.get("private_env")?;
        let variables = self.map("private_env", PRIVATE_ENV_BYTES);
        let sizes = variables.iter().map(|(name, value)| (name, name.len() + value.len()));
        let all = ("private_env".to_string(), sizes.clone().map(|(_, bytes)| bytes).sum(), PRIVATE_ENV_BYTES);
        let longest = sizes
            .max_by_key(|(_, bytes)| *bytes)
            .map(|(name, bytes)| (format!("private_env.{name}"), bytes, VARIABLE_BYTES));
        for (field, bytes, most) in longest.into_iter().chain([all]).filter(|(_, bytes, most)| bytes > most) {
            self.add_error(&field, format!("has {bytes} bytes, the limit is {most}"), Some(most as u64));
        }
        PrivateEnv::of(&variables)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::submit::{JobChanges, fields_of, parse_batch};
    use crate::{Batch, JobId, codec};

    fn batch(common: &Value, mut jobs: Vec<Value>) -> Result<Batch, Vec<FieldError>> {
        let shared = spread_common(common, &mut jobs, 0)?;
        Ok(Batch {
            first: JobId(1),
            specs: parse_batch(&jobs, &shared, JobId(1), 0)?,
            key: None,
            fingerprint: [0; 32],
        })
    }

    #[test]
    fn own_fields_replace_common_ones_but_variables_and_labels_are_merged() {
        let common = json!({"class": "sh", "payload": "a", "stdin": "a", "env": {"A": "a", "B": "a"}, "requires": {"a": "a"}, "nice": 1});
        let own = json!({"payload_base64": "Yg==", "stdin_base64": "Yg==", "env": {"B": "b"}, "requires": {"b": "b"}, "nice": null});
        let jobs = batch(&common, vec![json!({}), own]).unwrap().specs;
        assert_eq!(json!(fields_of(&jobs[0])), common);
        let merged = json!({"class": "sh", "payload": "b", "stdin": "b", "env": {"A": "a", "B": "b"}, "requires": {"b": "b"}});
        assert_eq!(json!(fields_of(&jobs[1])), merged);
    }

    #[test]
    fn shared_values_are_written_and_held_once_also_between_jobs_with_their_own() {
        let common =
            json!({"class": "sh", "payload": "p".repeat(50_000), "private_env": {"f%%": "=".repeat(50_000)}});
        let jobs = [
            json!({}),
            json!({"payload": "", "private_env": {}}),
            json!({"payload": "b"}),
            json!({"private_env": {"B": "b"}}),
        ];
        let sent = batch(&common, [jobs.clone(), jobs].concat()).unwrap();
        let bytes = codec::encode(&sent);
        assert!(bytes.len() < 101_000 && sent.weight_bytes() < 110_000);
        let read: Batch = codec::decode(&bytes).unwrap();
        assert!(read == sent && read.specs[0].payload.as_ptr() == read.specs[7].payload.as_ptr());
        let changes = JobChanges::parse(json!({"payload": null}).as_object().unwrap().clone(), 0).unwrap();
        let (old, new) = (&sent.specs[0].extensions, changes.apply(&sent.specs[0], 0).unwrap().extensions);
        assert_eq!(
            (&new.private_env, new.shares_private_env, new.shares_payload),
            (&old.private_env, true, false)
        );
    }

    #[test]
    fn what_is_too_large_is_refused_before_it_is_copied() {
        let long = "x".repeat(100_000);
        for (common, field) in [
            (json!({"payload": long}), "common"),
            (json!({"stdin": long[..1_000]}), "common"),
            (json!({"private_env": {"A": long, "B": long, "C": long}}), "common.private_env"),
            (json!({"private_env": {"A": long.repeat(2)}}), "common.private_env.A"),
            (json!({"packages": long}), "common.packages"),
            (json!({"timout": "1s"}), "common.timout"),
            (json!([]), "common"),
        ] {
            assert_eq!(batch(&common, vec![json!({}); 10_000]).unwrap_err()[0].field, field);
        }
    }
}
