//! Reads the body of an [update](crate::update): a JSON merge patch, whose values are checked like those of a submission.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use serde_json::{Map, Value};

use crate::LAB_HEADER;
use crate::job::JobSpec;
use crate::job_extensions::KeyLimits;
use crate::limits::{RATE_PERIODS_MS, UPDATE_BYTES};
use crate::submit::{FieldError, JobChanges, defaults, field_names, suggestion};
use crate::update::{FIELDS, FIXED_LABEL_PREFIX, FIXED_LABELS, JobSetting, weight_bytes};

/// Parses the changes of an update.
///
/// # Errors
/// All errors found, each with its field.
pub fn parse_update(mut patch: Map<String, Value>) -> Result<Vec<JobSetting>, Vec<FieldError>> {
    let errors = check_names(&patch);
    if !errors.is_empty() {
        return Err(errors);
    }
    if let Some(limits) = patch.get_mut("limits")
        && ["concurrency", "rate"].iter().all(|name| limits.get(name) == Some(&Value::Null))
    {
        *limits = Value::Null;
    }
    // Members of `limits` may rely on those that the job has.
    let mut base = defaults("echo");
    let rate = Some((1, RATE_PERIODS_MS[0]));
    base.extensions.limits = Some(KeyLimits { key: "key".into(), concurrency: Some(1), rate });
    let changed = JobChanges::parse(patch.clone(), 0)?.apply(&base, 0)?;
    let mut settings = Vec::new();
    for (field, value) in &patch {
        add_settings(&mut settings, field, value, &changed);
    }
    if weight_bytes(&settings) > UPDATE_BYTES {
        let detail = format!("has more than {UPDATE_BYTES} bytes of changes");
        return Err(vec![FieldError::new("body", detail).over(UPDATE_BYTES)]);
    }
    Ok(settings)
}

fn check_names(patch: &Map<String, Value>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if patch.is_empty() {
        errors.push(FieldError::new("body", format!("must have one of {}", FIELDS.join(", "))));
    }
    for (name, value) in patch {
        let detail = match name.as_str() {
            "resources" | "requires" | "labels" if value.is_null() => {
                "must be an object, in which null removes a member".into()
            }
            name if FIELDS.contains(&name) => continue,
            name if field_names().any(|known| known == name) => {
                "cannot be updated; cancel the job, and retry it with this change".into()
            }
            name => format!("is not a field of a job{}", suggestion(name, FIELDS)),
        };
        errors.push(FieldError::new(name.chars().take(200).collect::<String>(), detail));
    }
    let labels = patch.get("labels").and_then(Value::as_object);
    for label in labels.into_iter().flat_map(Map::keys) {
        if FIXED_LABELS.contains(&label.as_str()) || label.starts_with(FIXED_LABEL_PREFIX) {
            let field = format!("labels.{}", label.chars().take(200).collect::<String>());
            errors.push(FieldError::new(field, "is set by the cluster"));
        }
    }
    // It decides the account, and with that whether the job was isolated at its submission.
    if patch.get("requires").is_some_and(|requires| requires.get(LAB_HEADER).is_some()) {
        errors.push(FieldError::new(format!("requires.{LAB_HEADER}"), "cannot be updated"));
    }
    errors
}

/// Adds what a field of the patch names, with the values that the `changed` job has.
fn add_settings(settings: &mut Vec<JobSetting>, field: &str, value: &Value, changed: &JobSpec) {
    let extensions = &changed.extensions;
    let members = value.as_object().into_iter().flat_map(Map::keys).cloned();
    match field {
        "timeout" => settings.push(JobSetting::Timeout(changed.timeout_ms)),
        "priority" => settings.push(JobSetting::Priority(changed.priority)),
        "cpu" => settings.push(JobSetting::Cpu(changed.cpu_milli)),
        "memory" => settings.push(JobSetting::Memory(changed.memory_bytes)),
        "nodes" => settings.push(JobSetting::Nodes(extensions.nodes.clone())),
        "exclude_nodes" => settings.push(JobSetting::ExcludeNodes(extensions.exclude_nodes.clone())),
        "limits" => match &extensions.limits {
            None => settings.extend([JobSetting::LimitConcurrency(None), JobSetting::LimitRate(None)]),
            Some(limits) => settings.extend(members.filter_map(|name| limit_setting(&name, limits))),
        },
        _ => settings.extend(members.map(|name| member_setting(field, name, changed))),
    }
}

fn limit_setting(member: &str, limits: &KeyLimits) -> Option<JobSetting> {
    match member {
        "key" => Some(JobSetting::LimitKey(limits.key.clone())),
        "concurrency" => Some(JobSetting::LimitConcurrency(limits.concurrency)),
        "rate" => Some(JobSetting::LimitRate(limits.rate)),
        _ => None,
    }
}

fn member_setting(field: &str, name: String, changed: &JobSpec) -> JobSetting {
    match field {
        "resources" => JobSetting::Resource(name.clone(), changed.extensions.resources.get(&name).copied()),
        "requires" => JobSetting::Requirement(name.clone(), changed.requires.get(&name).cloned()),
        _ => JobSetting::Label(name.clone(), changed.labels.get(&name).cloned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::submit::{fields_of, parse};
    use crate::update::UpdateError;

    fn object(value: &Value) -> Map<String, Value> {
        value.as_object().cloned().unwrap()
    }

    fn updated(job: &Value, patch: &Value) -> Result<JobSpec, UpdateError> {
        parse(&object(job), 0).unwrap().with_settings(&parse_update(object(patch)).unwrap())
    }

    #[test]
    fn an_update_gives_the_job_of_a_retry_with_the_same_patch() {
        let job = json!({"class": "sh", "payload": "make", "timeout": "1h", "cpu": 2, "memory": "1GiB", "cache": true,
            "nodes": ["a"], "requires": {"os": "linux", "env": "c"}, "labels": {"name": "x", "run": "1"},
            "resources": {"gpu": 1, "licence": 1}, "limits": {"key": "k", "concurrency": 2, "rate": "5/s"}});
        for patch in [
            json!({"timeout": "2h", "priority": 9, "cpu": 0.5, "memory": "90MiB"}),
            json!({"timeout": null, "cpu": null, "memory": null, "nodes": null, "limits": null}),
            json!({"nodes": ["c", "b"], "exclude_nodes": ["d"]}),
            json!({"requires": {"env": null, "arch": "arm"}, "labels": {"run": null, "try": 2}}),
            json!({"resources": {"gpu": 0, "licence": null, "disk": 0.5}}),
            json!({"limits": {"concurrency": 20}}),
            json!({"limits": {"key": "other", "rate": null}}),
        ] {
            let old = parse(&object(&job), 0).unwrap();
            let retried = JobChanges::parse(object(&patch), 0).unwrap().apply(&old, 0).unwrap();
            assert_eq!(updated(&job, &patch).unwrap(), retried, "{patch}");
            let mut named: Vec<String> = object(&patch).keys().cloned().collect();
            named.sort_by_key(|name| FIELDS.iter().position(|field| field == name));
            assert_eq!(old.updated_fields(&retried), named);
        }
    }

    #[test]
    fn shared_limits_need_a_key_and_a_limit() {
        let (plain, limited) =
            (json!({"class": "sh"}), json!({"class": "sh", "limits": {"key": "k", "concurrency": 1}}));
        assert_eq!(updated(&plain, &json!({"limits": {"concurrency": 2}})), Err(UpdateError::NoKey));
        assert_eq!(updated(&plain, &json!({"limits": {"key": "k"}})), Err(UpdateError::NoLimit));
        for job in [&plain, &limited] {
            for limits in [json!({"concurrency": null}), json!({"concurrency": null, "rate": null})] {
                let unlimited = updated(job, &json!({"limits": limits})).unwrap();
                assert_eq!(fields_of(&unlimited), object(&plain));
            }
        }
    }

    #[test]
    fn updates_cannot_add_up_to_more_than_a_submission() {
        let labels: Map<String, Value> = (0..64).map(|n| (format!("l{n}"), json!("x"))).collect();
        let job = json!({"class": "sh", "labels": labels});
        let refused = updated(&job, &json!({"labels": {"more": "x"}}));
        assert_eq!(refused, Err(UpdateError::TooLarge { what: "labels", limit: 64 }));
        assert!(updated(&job, &json!({"labels": {"more": "x", "l0": null}})).is_ok());
    }

    #[test]
    fn a_bad_update_is_refused_by_its_field() {
        for (patch, field) in [
            (json!({}), "body"),
            (json!({"payload": "true"}), "payload"),
            (json!({"timeot": "1h"}), "timeot"),
            (json!({"timeout": "+1h"}), "timeout"),
            (json!({"timeout": "0s"}), "timeout"),
            (json!({"priority": 10}), "priority"),
            (json!({"labels": null}), "labels"),
            (json!({"labels": "a"}), "labels"),
            (json!({"labels": {"step": null}}), "labels.step"),
            (json!({"labels": {"understudy.started_by": "anna"}}), "labels.understudy.started_by"),
            (json!({"labels": {"understudy.chunk": "x"}}), "labels.understudy.chunk"),
            (json!({"requires": {"lab": "sh"}}), "requires.lab"),
            (json!({"requires": {"lab": null}}), "requires.lab"),
            (json!({"labels": {"x".repeat(UPDATE_BYTES): null}}), "body"),
            (json!({"limits": {"key": null}}), "limits.key"),
            (json!({"limits": {"concurrency": 0}}), "limits.concurrency"),
            (json!({"nodes": ["a b"]}), "nodes[0]"),
        ] {
            let errors = parse_update(object(&patch)).unwrap_err();
            assert_eq!(errors.iter().map(|error| &*error.field).collect::<Vec<_>>(), [field]);
        }
    }
}
