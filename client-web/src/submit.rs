//! The form for new jobs. With a script the page sends it as a browser would, but asks for JSON and stays where it is.

use std::collections::BTreeMap;

use api_types::{Job, JobFields, ProblemKind};
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::address::ListAddress;
use crate::api::Api;
use crate::frame::PageError;
use crate::{example_payload, form, home};

/// The fields of the form. All but class and payload may be empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct JobForm {
    /// Idempotency key of the submission.
    pub(crate) key: String,
    pub(crate) class: String,
    pub(crate) payload: String,
    /// The label `name`.
    pub(crate) name: String,
    /// `name=value`, separated by commas.
    pub(crate) labels: String,
    pub(crate) delay: String,
    pub(crate) timeout: String,
    pub(crate) max_attempts: String,
    pub(crate) priority: String,
    /// `header=condition`, separated by commas.
    pub(crate) requires: String,
    /// The button that was pressed.
    pub(crate) act: String,
}

impl JobForm {
    /// Fills the form like a job that exists.
    pub(crate) fn of(mut job: JobFields) -> Self {
        let pairs = |map: BTreeMap<String, String>| {
            map.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
        };
        Self {
            class: job.class,
            payload: job.payload.unwrap_or_default(),
            name: job.labels.remove("name").unwrap_or_default(),
            labels: pairs(job.labels),
            delay: job.delay.unwrap_or_default(),
            timeout: job.timeout.unwrap_or_default(),
            max_attempts: job.max_attempts.map(|number| number.to_string()).unwrap_or_default(),
            priority: job.priority.map(|number| number.to_string()).unwrap_or_default(),
            requires: pairs(job.requires),
            ..Self::default()
        }
    }

    /// Whether anything but class and payload is set.
    pub(crate) fn has_options(&self) -> bool {
        let options =
            [&self.name, &self.labels, &self.delay, &self.timeout, &self.max_attempts, &self.priority];
        options.into_iter().chain([&self.requires]).any(|option| !option.is_empty())
    }

    /// Returns the submission for the API, which checks the values.
    fn fields(&self) -> Result<Value, String> {
        let mut labels = pairs("Labels", &self.labels)?;
        if !self.name.trim().is_empty() {
            labels.insert("name".to_string(), json!(self.name.trim()));
        }
        // Browsers send line ends as CR LF. Scripts need LF.
        let mut fields = json!({"class": self.class, "payload": self.payload.replace("\r\n", "\n")});
        for (name, map) in [("labels", labels), ("requires", pairs("Required headers", &self.requires)?)] {
            if !map.is_empty() {
                fields[name] = Value::Object(map);
            }
        }
        for (name, text) in [("delay", &self.delay), ("timeout", &self.timeout)] {
            if !text.trim().is_empty() {
                fields[name] = json!(text.trim());
            }
        }
        for (name, text) in [("max_attempts", &self.max_attempts), ("priority", &self.priority)] {
            let text = text.trim();
            if !text.is_empty() {
                fields[name] = text.parse::<u64>().map_or_else(|_| json!(text), |number| json!(number));
            }
        }
        Ok(fields)
    }
}

/// Reads `name=value, name=value`.
fn pairs(field: &str, text: &str) -> Result<Map<String, Value>, String> {
    let parts = text.split([',', '\n']).map(str::trim).filter(|part| !part.is_empty());
    let pair = |part: &str| {
        let (name, value) =
            part.split_once('=').ok_or_else(|| format!("{field}: {part:?} is not name=value."))?;
        Ok((name.trim().to_string(), json!(value.trim())))
    };
    parts.map(pair).collect()
}

/// `POST /submit`: redirects to the new job, or shows the page again with the error and the entered values.
pub(crate) async fn submit(State(api): State<Api>, request: Request) -> Response {
    let wants_json = request.headers().get(header::ACCEPT).is_some_and(|accept| accept == "application/json");
    let show =
        async |status, form, error| home::show(&api, status, ListAddress::default(), form, error).await;
    let (mut form, error) = match form::read::<JobForm>(request).await {
        Err(error) => (JobForm::default(), error),
        Ok(form) if form.act == "generate" => {
            let (class, payload) = ("python".to_string(), example_payload::payload());
            return show(StatusCode::OK, JobForm { class, payload, ..JobForm::default() }, None).await;
        }
        Ok(form) => match send(&api, &form).await {
            Ok(job) if wants_json => {
                return (StatusCode::CREATED, Json(json!({"id": job.id, "rev": job.rev}))).into_response();
            }
            Ok(job) => return Redirect::to(&format!("/jobs/{}", job.id)).into_response(),
            Err(error) => (form, error),
        },
    };
    let is_key_used = error.0.kind() == Some(ProblemKind::KeyReused);
    if wants_json {
        return (error.status(), Json(json!({"detail": error.0.detail, "is_key_used": is_key_used})))
            .into_response();
    }
    if is_key_used {
        form.key = String::new();
    }
    show(error.status(), form, Some(error.0.detail)).await
}

/// Submits the job. An error says what the user can do.
async fn send(api: &Api, form: &JobForm) -> Result<Job, PageError> {
    let fields = form.fields().map_err(|message| PageError::new(422, "", &message))?;
    api.post("/api/v1/jobs", form::key(&form.key), &fields).await.map_err(|PageError(mut problem)| {
        problem.detail = match problem.kind() {
            Some(ProblemKind::KeyReused) => {
                let id = problem.id.as_deref().unwrap_or("another one");
                format!("This form was submitted before, as job {id}. Submit it again to create a new job.")
            }
            Some(ProblemKind::OutcomeUnknown) => {
                "No answer came in time. The job may have been accepted; submitting this form again makes no second one.".to_string()
            }
            _ if problem.detail.is_empty() => format!("The job was not accepted ({}).", problem.status),
            _ => format!("The job was not accepted: {}.", problem.detail),
        };
        PageError(problem)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_becomes_the_fields_of_a_job_and_back() {
        let form = JobForm {
            class: "sh".into(),
            payload: "a\r\nb".into(),
            name: "nightly import".into(),
            labels: "run=17,\n project = x=y".into(),
            timeout: "30s".into(),
            priority: "7".into(),
            max_attempts: "many".into(),
            ..JobForm::default()
        };
        let fields = form.fields().unwrap();
        let labels = json!({"name": "nightly import", "run": "17", "project": "x=y"});
        let expected = json!({"class": "sh", "payload": "a\nb", "labels": labels, "timeout": "30s", "priority": 7, "max_attempts": "many"});
        assert_eq!(fields, expected);
        let valid = JobForm { max_attempts: "2".into(), ..form.clone() }.fields().unwrap();
        let back = JobForm::of(serde_json::from_value(valid).unwrap());
        assert_eq!((back.name.as_str(), back.labels.as_str()), ("nightly import", "project=x=y, run=17"));
        assert_eq!((back.priority.as_str(), back.has_options()), ("7", true));
        assert!(
            JobForm { labels: "run".into(), ..form }
                .fields()
                .unwrap_err()
                .contains("\"run\" is not name=value")
        );
    }
}
