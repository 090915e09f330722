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
    /// Id of the job that is edited. Its other fields stay.
    pub(crate) copy: String,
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

    /// Returns what the user has changed of a job, as a merge patch. A field that is not touched is not sent, because the form
    /// cannot show every value as it is.
    fn changes(&self, old: &JobFields) -> Result<Value, String> {
        let shown = Self::of(old.clone());
        let lines = |text: &str| text.replace("\r\n", "\n");
        let if_changed =
            |now: &String, before: &String| if now == before { String::new() } else { now.clone() };
        let (labels, requires) =
            (if_changed(&self.labels, &shown.labels), if_changed(&self.requires, &shown.requires));
        let now = Self { labels, requires, ..self.clone() }.fields()?;
        let mut changes = json!({});
        for (name, is_changed) in [
            ("class", self.class != shown.class),
            ("payload", lines(&self.payload) != lines(&shown.payload)),
            // A job that runs again starts at once unless it is told otherwise.
            ("delay", !self.delay.trim().is_empty()),
            ("timeout", self.timeout != shown.timeout),
            ("max_attempts", self.max_attempts != shown.max_attempts),
            ("priority", self.priority != shown.priority),
        ] {
            if is_changed {
                changes[name] = now[name].clone();
            }
        }
        if self.name != shown.name {
            changes["labels"]["name"] = now["labels"]["name"].clone();
        }
        for (field, before, is_changed) in [
            ("labels", &old.labels, self.labels != shown.labels),
            ("requires", &old.requires, self.requires != shown.requires),
        ] {
            let names = before.keys().chain(now[field].as_object().into_iter().flat_map(Map::keys));
            names.filter(|_| is_changed).for_each(|name| changes[field][name] = now[field][name].clone());
        }
        Ok(changes)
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
    let (path, fields) = match form.copy.parse::<protocol::JobId>() {
        Ok(id) => {
            let old = api.get(&format!("/api/v1/jobs/{id}/fields?stale=1")).await?;
            (format!("/api/v1/jobs/{id}/resubmit?copy=1"), form.changes(&old))
        }
        Err(_) => ("/api/v1/jobs".to_string(), form.fields()),
    };
    let fields = fields.map_err(|message| PageError::new(422, "", &message))?;
    api.post(&path, form::key(&form.key), &fields).await.map_err(|PageError(mut problem)| {
        problem.detail = match problem.kind() {
            Some(ProblemKind::KeyReused) => {
                let id = problem.id.as_deref().unwrap_or("another one");
                format!("This form was submitted before, as job {id}. Submit it again to create a new job.")
            }
            Some(ProblemKind::OutcomeUnknown) => {
                "No answer came in time. The job may have been accepted; submitting this form again makes no second one.".to_string()
            }
            Some(ProblemKind::NotFound) if problem.detail.starts_with("there is no POST") => {
                "The job was not accepted: the node runs an earlier version, which cannot edit jobs.".to_string()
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

    #[test]
    fn only_what_the_user_has_changed_is_sent() {
        let old = json!({"class": "sh", "payload_base64": "//4=", "args": ["a"], "timeout": "30s", "priority": 7,
            "labels": {"name": "first", "list": "a,b"}, "requires": {"gpu": "a", "os": "linux"}});
        let old: JobFields = serde_json::from_value(old).unwrap();
        let form = JobForm::of(old.clone());
        assert_eq!(form.changes(&old), Ok(json!({})));
        let edited =
            JobForm { name: "second".into(), timeout: String::new(), requires: "gpu=b".into(), ..form };
        let changes =
            json!({"labels": {"name": "second"}, "timeout": null, "requires": {"gpu": "b", "os": null}});
        assert_eq!(edited.changes(&old), Ok(changes));
    }
}
