//! The form of a schedule, and the definition that it stands for. An edit changes only what the user has changed.

use std::collections::BTreeMap;

use api_types::{BASH_FIRST_LINE, BASH_OPTIONS, Node, ProblemKind, Schedule, Status};
use axum::http::StatusCode;
use http_service::sentence;
use protocol::item::{PathPart, VARIABLE};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::path_of;
use super::placement::NodeChoice;
use crate::api::Api;
use crate::frame::PageError;
use crate::{form, hidden_characters, text};

/// Longest payload that the form shows.
pub(super) const PAYLOAD_CHARS: usize = 6_000;
/// The fields of the job that the form shows beside the payload.
const JOB_FIELDS: [&str; 4] = ["class", "workdir", "timeout", "max_attempts"];
/// The other names of inputs that have a place for an error.
const INPUTS: [&str; 6] = ["name", "nodes", "cron", "timezone", "payload", "until"];

/// The inputs of the form.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ScheduleForm {
    /// Idempotency key. Only the form of a new schedule has one.
    pub(super) key: Option<String>,
    pub(super) name: String,
    pub(super) cron: String,
    pub(super) timezone: String,
    pub(super) overlap: String,
    pub(super) catch_up: String,
    /// Empty for a command.
    pub(super) class: String,
    /// `None` if the form cannot show it.
    pub(super) payload: Option<String>,
    pub(super) workdir: String,
    pub(super) timeout: String,
    pub(super) max_attempts: String,
    #[serde(flatten)]
    pub(super) nodes: NodeChoice,
    /// The end of a pause.
    pub(super) until: String,
    /// The button that was pressed.
    pub(super) act: String,
}

/// What is wrong with a form.
#[derive(Debug, Default)]
pub(super) struct FieldErrors {
    pub(super) status: StatusCode,
    /// Sentences by the name of their input. Those about no input have the empty name.
    sentences: BTreeMap<String, String>,
}

impl FieldErrors {
    pub(super) fn of(input: &str, detail: &str) -> Self {
        let mut errors = Self { status: StatusCode::UNPROCESSABLE_ENTITY, ..Self::default() };
        errors.add(input, detail);
        errors
    }

    /// Adds an error about a field of the API, unless its input has one.
    pub(super) fn add(&mut self, field: &str, detail: &str) {
        let input = field.trim_start_matches("job.");
        let (input, detail) = match INPUTS.contains(&input) || JOB_FIELDS.contains(&input) {
            true => (input, detail.to_string()),
            false => ("", format!("{field} {detail}")),
        };
        let detail = sentence(detail.trim());
        // A question needs no full stop.
        let detail =
            detail.strip_suffix("?.").map_or_else(|| detail.clone(), |question| format!("{question}?"));
        self.sentences.entry(input.to_string()).or_insert(detail);
    }

    /// Empty if nothing is wrong with this input.
    pub(super) fn get(&self, input: &str) -> &str {
        self.sentences.get(input).map_or("", String::as_str)
    }
}

impl From<PageError> for FieldErrors {
    fn from(error: PageError) -> Self {
        let mut errors = match error.0.kind() {
            Some(ProblemKind::NameTaken) => Self::of("name", "another schedule has this name"),
            _ if error.0.errors.is_empty() => Self::of("", &error.0.detail),
            _ => Self::default(),
        };
        error.0.errors.iter().for_each(|error| errors.add(&error.field, &error.detail));
        Self { status: error.status(), ..errors }
    }
}

impl ScheduleForm {
    pub(super) fn new() -> Self {
        Self { key: Some(form::new_key()), payload: Some(String::new()), ..Self::default() }
    }

    pub(super) fn of(schedule: &Schedule) -> Self {
        let job = schedule.job.clone().unwrap_or_default();
        let field = |name: &str| job.get(name).map(plain).unwrap_or_default();
        Self {
            cron: schedule.cron.clone(),
            timezone: schedule.timezone.clone(),
            overlap: schedule.overlap.clone(),
            catch_up: schedule.catch_up.clone(),
            class: field("class"),
            payload: shown_payload(&job),
            workdir: field("workdir"),
            timeout: field("timeout"),
            max_attempts: field("max_attempts"),
            ..Self::default()
        }
    }

    pub(super) fn has_options(&self) -> bool {
        !(self.workdir.is_empty() && self.timeout.is_empty() && self.max_attempts.is_empty())
    }

    pub(super) async fn create(&self, api: &Api) -> Result<Schedule, FieldErrors> {
        let mut body = self.definition(&Self::default(), &Map::new(), &[])?;
        body["name"] = json!(self.name.trim());
        let key = self.key.as_deref().and_then(form::key);
        let mut made = api.post("/api/v1/schedules", key, &body).await;
        // Nodes before 0.3.0 do not know this field.
        if made.as_ref().is_err_and(|error| error.0.errors.iter().any(|error| error.field == "job.home")) {
            protocol::submit::remove_client_fields(&mut body["job"]);
            made = api.post("/api/v1/schedules", key, &body).await;
        }
        Ok(made?)
    }

    pub(super) async fn save(&self, api: &Api, stored: &Schedule) -> Result<(), FieldErrors> {
        let body = match &stored.pipeline {
            Some(pipeline) => self.with_times("pipeline", pipeline),
            None => {
                let status: Status = api.get("/api/v1/status").await?;
                self.definition(&Self::of(stored), &stored.job.clone().unwrap_or_default(), &status.nodes)?
            }
        };
        api.put::<Schedule>(&path_of(&stored.name), &body).await?;
        Ok(())
    }

    /// The definition for the API, which checks the values. `shown` is the form that was made of the stored job.
    fn definition(
        &self,
        shown: &Self,
        stored: &Map<String, Value>,
        members: &[Node],
    ) -> Result<Value, FieldErrors> {
        let mut job = stored.clone();
        // Browsers send line ends as CR LF. Scripts need LF.
        let lines = |form: &Self| form.payload.as_ref().map(|text| text.replace("\r\n", "\n"));
        if let Some(payload) =
            lines(self).filter(|_| lines(self) != lines(shown) || self.class != shown.class)
        {
            if typed_command(&job).is_some() {
                job.remove("args");
            }
            job.remove("payload_base64");
            job.insert("payload".into(), json!(payload));
        }
        let inputs = |form: &Self| {
            [&form.class, &form.workdir, &form.timeout, &form.max_attempts]
                .map(|text| text.trim().to_string())
        };
        for ((name, typed), before) in JOB_FIELDS.into_iter().zip(inputs(self)).zip(inputs(shown)) {
            match typed.parse::<u64>() {
                _ if typed == before => None,
                _ if typed.is_empty() => job.remove(name),
                Ok(number) if name == "max_attempts" => job.insert(name.into(), json!(number)),
                _ => job.insert(name.into(), json!(typed)),
            };
        }
        if self.class.trim().is_empty() {
            self.make_command(&mut job)?;
        }
        self.nodes.apply(&mut job, stored, members)?;
        Ok(self.with_times("job", &job))
    }

    /// The definition of a schedule that runs a job or a pipeline.
    fn with_times(&self, kind: &str, work: &Map<String, Value>) -> Value {
        let given = |text: &str| Some(text.trim().to_string()).filter(|text| !text.is_empty());
        json!({
            "cron": self.cron, "timezone": given(&self.timezone), "overlap": given(&self.overlap),
            "catch_up": given(&self.catch_up), kind: work,
        })
    }

    /// Lets the job run as a command of `understudy schedule add` does: once, and with the home folder of the node's user.
    fn make_command(&self, job: &mut Map<String, Value>) -> Result<(), FieldErrors> {
        match self.payload.as_deref().map(str::trim) {
            Some("") => return Err(FieldErrors::of("payload", "type the command to run, or name a class")),
            Some(command)
                if command.starts_with("./")
                    && !job.contains_key("workdir")
                    && !job.contains_key("files") =>
            {
                let detail =
                    "name the folder that ./ stands for: without one, the command runs in an empty folder";
                return Err(FieldErrors::of("workdir", detail));
            }
            _ => {}
        }
        job.insert("class".into(), json!("sh"));
        job.entry("max_attempts").or_insert(json!(1));
        job.entry("home").or_insert(json!("node"));
        Ok(())
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_string)
}

/// The command line of a job that was made with `-- COMMAND`, quoted for the shell.
fn typed_command(job: &Map<String, Value>) -> Option<String> {
    let words = job
        .get("args")
        .filter(|_| job.get("payload").is_some_and(|payload| payload == protocol::EXEC_SCRIPT))?
        .as_array()?;
    let quoted = |(at, word): (usize, String)| {
        let is_plain = |c: char| c.is_alphanumeric() || "-_./:,+@%".contains(c) || (c == '=' && at > 0);
        if !word.is_empty() && word.chars().all(is_plain) {
            word
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    };
    Some(words.iter().map(plain).enumerate().map(quoted).collect::<Vec<_>>().join(" "))
}

/// `None` if a text field would not give it back as it is, or if it is too long for a page.
fn shown_payload(job: &Map<String, Value>) -> Option<String> {
    let text = typed_command(job).or_else(|| job.get("payload").map(plain)).unwrap_or_default();
    let is_plain =
        !text.replace("\r\n", "").contains(['\0', '\r']) && hidden_characters::shown(text.clone()) == text;
    (is_plain && text.chars().count() <= PAYLOAD_CHARS && !job.contains_key("payload_base64")).then_some(text)
}

/// The fields of the job that the form does not show. Of variables and files only the names are told: values may be secrets.
pub(super) fn kept_fields(schedule: &Schedule) -> Vec<(String, String)> {
    let Some(job) = &schedule.job else { return Vec::new() };
    let has_payload = shown_payload(job).is_some();
    let is_shown = |name: &str| match name {
        "payload" => has_payload,
        "args" => has_payload && typed_command(job).is_some(),
        "client_shell" | "file_metadata" | "nodes" | "workdir_id" => true,
        name => JOB_FIELDS.contains(&name),
    };
    let told = |(name, value): (&String, &Value)| {
        let parts: Vec<String> = match (name.as_str(), value) {
            ("env" | "client_env" | "files", Value::Object(members)) => members.keys().cloned().collect(),
            ("payload" | "payload_base64" | "stdin" | "stdin_base64", _) => {
                vec!["not shown here".to_string()]
            }
            (_, Value::Object(members)) => {
                members.iter().map(|(name, value)| format!("{name}={}", plain(value))).collect()
            }
            (_, Value::Array(items)) => items.iter().map(plain).collect(),
            _ => vec![plain(value)],
        };
        (name.clone(), text::excerpt(&parts.join(", ")))
    };
    job.iter().filter(|(name, _)| !is_shown(name)).map(told).collect()
}

/// Name, command and dependencies of each step of a pipeline.
pub(super) fn steps(schedule: &Schedule) -> Vec<[String; 3]> {
    let row = |step: &Map<String, Value>| {
        let field = |name: &str| match step.get(name)? {
            Value::Array(items) => {
                let names = items.iter().map(|item| plain(item.get("file").unwrap_or(item)));
                Some(names.collect::<Vec<_>>().join(", "))
            }
            value => value.as_str().map(String::from),
        };
        let command =
            typed_command(step).or_else(|| field("payload")).or_else(|| field("class")).unwrap_or_default();
        let command =
            command.trim_start_matches(BASH_FIRST_LINE).trim_start_matches(BASH_OPTIONS).to_string();
        let waits = ["each", "needs", "after"].into_iter().filter_map(|name| {
            field(name).filter(|steps| !steps.is_empty()).map(|steps| format!("{name} {steps}"))
        });
        let command = PathPart::ALL.into_iter().fold(command, |command, part| {
            let (variable, mark) =
                (format!("${{{VARIABLE}{}}}", part.suffix()), format!("{{{}}}", part.mark()));
            command.replace(&format!("\"{variable}\""), &mark).replace(&variable, &mark)
        });
        [field("name").unwrap_or_default(), command, waits.collect::<Vec<_>>().join("; ")]
            .map(|cell| text::excerpt(&cell))
    };
    step_fields(schedule).map(row).collect()
}

pub(super) fn step_fields(schedule: &Schedule) -> impl Iterator<Item = &Map<String, Value>> {
    let steps = schedule.pipeline.iter().filter_map(|pipeline| pipeline.get("steps")?.as_array()).flatten();
    steps.filter_map(Value::as_object)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(job: &Value) -> Schedule {
        Schedule { cron: "@daily".into(), job: job.as_object().cloned(), ..Schedule::default() }
    }

    fn saved(schedule: &Schedule, edit: impl Fn(&mut ScheduleForm)) -> Value {
        let mut form = ScheduleForm::of(schedule);
        edit(&mut form);
        form.definition(&ScheduleForm::of(schedule), schedule.job.as_ref().unwrap(), &[]).unwrap()["job"]
            .take()
    }

    #[test]
    fn a_command_runs_once_with_the_home_of_the_node_and_a_class_as_it_is_submitted() {
        let job = |class: &str, payload: &str| {
            let form = ScheduleForm {
                class: class.into(),
                payload: Some(payload.into()),
                ..ScheduleForm::default()
            };
            form.definition(&ScheduleForm::default(), &Map::new(), &[]).map(|mut made| made["job"].take())
        };
        assert_eq!(
            job("", "a\r\nb").unwrap(),
            json!({"class": "sh", "payload": "a\nb", "max_attempts": 1, "home": "node"})
        );
        assert_eq!(job("sh", "a").unwrap(), json!({"class": "sh", "payload": "a"}));
        assert!(job("", " ").unwrap_err().get("payload").starts_with("Type the command"));
        assert!(job("", "./backup").unwrap_err().get("workdir").starts_with("Name the folder"));
    }

    #[test]
    fn an_edit_changes_only_what_the_user_has_changed() {
        let job = json!({"class": "sh", "payload": protocol::EXEC_SCRIPT, "args": ["./backup", "--to=it's here"], "env": {"PASS": "secret"},
            "timeout": "2h", "max_attempts": 1, "workdir": "/srv"});
        let schedule = stored(&job);
        assert_eq!(ScheduleForm::of(&schedule).payload.unwrap(), r"./backup '--to=it'\''s here'");
        assert_eq!(kept_fields(&schedule), [("env".to_string(), "PASS".to_string())]);
        assert_eq!(saved(&schedule, |form| form.cron = "@hourly".into()), job);
        let edited = saved(&schedule, |form| {
            (form.payload, form.timeout) = (Some("./backup --all".into()), String::new())
        });
        let expected = json!({"class": "sh", "payload": "./backup --all", "env": {"PASS": "secret"}, "max_attempts": 1, "workdir": "/srv"});
        assert_eq!(edited, expected);
    }

    #[test]
    fn a_payload_that_the_form_cannot_show_stays_and_is_named() {
        let long = "x".repeat(PAYLOAD_CHARS + 1);
        for (name, value) in
            [("payload_base64", "//4="), ("payload", "a\u{202e}b"), ("payload", "a\rb"), ("payload", &long)]
        {
            let schedule = stored(&json!({"class": "hash", name: value}));
            assert_eq!(
                saved(&schedule, |form| form.class = "echo".into()),
                json!({"class": "echo", name: value})
            );
            assert_eq!(kept_fields(&schedule)[0].0, name);
        }
    }
}
