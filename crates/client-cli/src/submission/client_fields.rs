//! What this program adds to a job by itself: who typed it, and in which environment ([`protocol::submit::CLIENT_FIELDS`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::JobFields;
use each::json_bytes;
use http_service::{ApiError, ApiRequest};
use protocol::limits::BATCH_BODY_BYTES;
use protocol::submit::{CLIENT_FIELDS, EXCLUDE_FIELD, remove_client_fields};
use protocol::{client_shell, file_metadata, workdir_id};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::requests::client::Client;
use crate::selection::person;

/// The answer to a batch may take a second longer for so many stored files, whose copies the node has to confirm.
const FILES_A_SECOND: u64 = 100;
/// Variables of an active environment of Python, which the job's program needs to find the same packages.
const ENVIRONMENTS: [&str; 2] = ["VIRTUAL_ENV", "CONDA_PREFIX"];

/// Adds the user, and for a command that runs as typed also the environment.
pub(crate) fn add_to(job: &mut JobFields, is_typed: bool) {
    job.user = person::user();
    if is_typed {
        job.home = Some("node".to_string());
    }
    // A job with packages has an environment of its own.
    if is_typed && job.packages.is_none() {
        job.client_env = environment();
    }
}

/// The variables of the active environments of Python.
pub(crate) fn environment() -> BTreeMap<String, String> {
    ENVIRONMENTS.into_iter().filter_map(|name| Some((name.into(), std::env::var(name).ok()?))).collect()
}

/// Sends a submission. A node of an earlier version refuses these fields by name: then they are left out.
pub(crate) async fn send<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    key: &str,
    body: Value,
) -> Result<T, ApiError> {
    let files =
        body["jobs"].as_array().into_iter().flatten().filter_map(|job| job["files"].as_object()).flatten();
    let sums: BTreeSet<&str> =
        files.filter_map(|(_, file)| file["file"].as_str().or(file["archive"].as_str())).collect();
    let wait = Duration::from_secs(sums.len() as u64 / FILES_A_SECOND);
    send_as(client, ApiRequest::post(path, key).with_wait(wait), body).await
}

/// Like [`send`], with any method. Nodes before 0.8.0 need a second try, and those before 0.6.0 a third.
pub(crate) async fn send_as<T: DeserializeOwned>(
    client: &Client,
    request: ApiRequest<'_>,
    mut body: Value,
) -> Result<T, ApiError> {
    let mut answer = client.send(request.clone(), Some(&body)).await;
    if let Err(ApiError::Refused(problem)) = &answer
        && problem.errors.iter().any(|error| error.field.ends_with(client_shell::FIELD))
    {
        remove_from(&mut body, remove_shell);
        answer = client.send(request.clone(), Some(&body)).await;
    }
    match answer {
        Err(ApiError::Refused(problem))
            if is_about_them(problem.errors.iter().map(|error| &*error.field)) =>
        {
            let is_refused = |name: &str| problem.errors.iter().any(|error| error.field.ends_with(name));
            if CLIENT_FIELDS.into_iter().any(is_refused) {
                remove_from(&mut body, remove_client_fields);
            }
            if is_refused(file_metadata::FIELD) {
                remove_from(&mut body, remove_metadata);
            }
            remove_from(&mut body, remove_newest);
            client.send(request, Some(&body)).await
        }
        answered => answered,
    }
}

pub(crate) fn remove_metadata(job: &mut Value) {
    job.as_object_mut().and_then(|fields| fields.remove(file_metadata::FIELD));
}

fn remove_shell(job: &mut Value) {
    job.as_object_mut().and_then(|fields| fields.remove(client_shell::FIELD));
}

/// Gives a field to each job of a batch. This comes last, so that it changes nothing else of the request. Returns false, and changes
/// nothing, if the batch would become too large.
pub(crate) fn add_to_jobs(batch: &mut Value, field: &str, value: &Value) -> bool {
    let bytes = json_bytes(batch);
    let Some(jobs) = batch["jobs"].as_array_mut() else { return true };
    if bytes + jobs.len() * json_bytes(&json!({field: value})) > BATCH_BODY_BYTES {
        return false;
    }
    for job in jobs {
        job[field] = value.clone();
    }
    true
}

/// Removes the fields that 0.5.0 does not know.
fn remove_newest(job: &mut Value) {
    if let Some(fields) = job.as_object_mut() {
        fields.remove(EXCLUDE_FIELD);
        fields.remove(workdir_id::FIELD);
    }
}

/// Returns true if a refusal names only these fields, such as `user` or `[17].home`.
fn is_about_them<'a>(mut refused: impl Iterator<Item = &'a str>) -> bool {
    let is_one = |field: &str| {
        field.rsplit('.').next().is_some_and(|name| {
            CLIENT_FIELDS.contains(&name)
                || [file_metadata::FIELD, EXCLUDE_FIELD, workdir_id::FIELD].contains(&name)
        })
    };
    refused.next().is_some_and(is_one) && refused.all(is_one)
}

/// Removes the fields from a job, from those of a batch or pipeline, and from those of a schedule.
fn remove_from(body: &mut Value, remove: fn(&mut Value)) {
    remove(body);
    for part in ["job", "common"] {
        if let Some(job) = body.get_mut(part) {
            remove(job);
        }
    }
    for list in ["/jobs", "/steps", "/pipeline/steps"] {
        if let Some(jobs) = body.pointer_mut(list).and_then(Value::as_array_mut) {
            jobs.iter_mut().for_each(remove);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_of_these_fields_alone_is_answered_without_them() {
        assert!(is_about_them(["user", "[17].home", "steps[0].exclude"].into_iter()));
        assert!(!is_about_them(["user", "timeout"].into_iter()) && !is_about_them([].into_iter()));
    }

    #[test]
    fn every_job_of_a_request_loses_them() {
        let job = json!({"class": "sh", "user": "a", "home": "node", "whole_output": true});
        let mut body =
            json!({"jobs": [job], "job": job, "pipeline": {"steps": [job]}, "user": "a", "name": "x"});
        remove_from(&mut body, remove_client_fields);
        let job = json!({"class": "sh"});
        assert_eq!(body, json!({"jobs": [job], "job": job, "pipeline": {"steps": [job]}, "name": "x"}));
    }
}
