//! Reads `final` of a batch: the job that starts when all others have ended.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use serde_json::Value;

use crate::ids::JobId;
use crate::job::JobSpec;
use crate::parents::{Parent, WantedEnd};
use crate::submit::{FieldError, parse};

/// Fields of a job that say when it starts. The batch decides that here.
const DECIDED: [&str; 5] = ["after", "input_from", "delay", "run_at", "ref"];

/// Parses the final job of `batch`: a job with the further field `on`. `now_ms` is the time since 1970.
///
/// # Errors
/// All errors found, with fields such as `final.timeout`.
pub fn parse_final(value: &Value, batch: JobId, now_ms: u64) -> Result<JobSpec, Vec<FieldError>> {
    let error = |field: &str, detail: &str| FieldError {
        field: if field.is_empty() { "final".to_string() } else { format!("final.{field}") },
        detail: detail.to_string(),
        limit: None,
        code: None,
    };
    let Value::Object(fields) = value else { return Err(vec![error("", "must be a JSON object")]) };
    let mut fields = fields.clone();
    let on = match fields.remove("on") {
        None | Some(Value::Null) => Some(WantedEnd::Ended),
        Some(Value::String(on)) => {
            [WantedEnd::Ended, WantedEnd::Succeeded].into_iter().find(|known| known.name() == on)
        }
        Some(_) => None,
    };
    let mut errors = Vec::new();
    for name in DECIDED {
        if fields.remove(name).is_some() {
            errors.push(error(name, "is not for the final job: it starts when the others have ended"));
        }
    }
    if on.is_none() {
        errors.push(error("on", "must be ended or succeeded"));
    }
    let with_prefix = |found: FieldError| FieldError { field: format!("final.{}", found.field), ..found };
    match (parse(&fields, now_ms), on) {
        (Ok(mut spec), Some(on)) if errors.is_empty() => {
            spec.extensions.after = vec![Parent { job: batch, on, ended: None }];
            Ok(spec)
        }
        (read, _) => {
            errors.extend(read.err().into_iter().flatten().map(with_prefix));
            Err(errors)
        }
    }
}

/// Checks the name of a batch.
///
/// # Errors
/// It is too long, or has control characters.
pub fn check_batch_name(name: &str) -> Result<(), FieldError> {
    let limit = crate::limits::BATCH_NAME_BYTES;
    let detail: String = if name.len() > limit {
        format!("must have at most {limit} bytes, has {}", name.len())
    } else if name.chars().any(char::is_control) {
        "must not hold control characters".to_string()
    } else {
        return Ok(());
    };
    Err(FieldError { field: "name".to_string(), detail, limit: Some(limit as u64), code: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_final_job_waits_for_its_batch() {
        let read = |on: Value| {
            parse_final(&json!({"class": "echo", "on": on}), JobId(7), 0).map(|spec| spec.extensions)
        };
        for (on, wanted) in [(json!(null), WantedEnd::Ended), (json!("succeeded"), WantedEnd::Succeeded)] {
            let after = vec![Parent { job: JobId(7), on: wanted, ended: None }];
            assert_eq!(read(on).expect("a job").after, after);
        }
    }

    #[test]
    fn errors_of_a_final_job_say_so() {
        for (value, field) in [
            (json!([]), "final"),
            (json!({"class": "echo", "on": "failed"}), "final.on"),
            (json!({"class": "echo", "on": 5}), "final.on"),
            (json!({"class": "echo", "after": []}), "final.after"),
            (json!({"class": "echo", "delay": "5s"}), "final.delay"),
            (json!({"class": "echo", "timeout": 5}), "final.timeout"),
            (json!({}), "final.class"),
        ] {
            let errors = parse_final(&value, JobId(7), 0).expect_err("an error");
            assert_eq!((errors[0].field.as_str(), errors.len()), (field, 1), "{value}");
        }
    }

    #[test]
    fn a_batch_has_a_short_name() {
        assert!(check_batch_name("import of 5 May").is_ok() && check_batch_name("").is_ok());
        assert!(check_batch_name(&"x".repeat(201)).is_err() && check_batch_name("a\nb").is_err());
    }
}
