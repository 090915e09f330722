//! The fields of the form for a job, and how they become those of the API.

use std::collections::BTreeMap;

use api_types::{Amount, JobFields, Packages, Requirements};
use protocol::submit::HIDDEN_VALUE;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::repeat::Repeat;
use crate::limits::{EXCERPT_CHARS, FORM_INPUT_BYTES};
use crate::text;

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
    /// One a line. A form that lacks this field or the next two leaves them as they are.
    pub(crate) args: Option<String>,
    pub(crate) stdin: Option<String>,
    /// Separated by commas.
    pub(crate) outputs: Option<String>,
    /// The field `files` of the job, as JSON. The script makes it of the chosen files.
    pub(crate) files: String,
    pub(crate) delay: String,
    pub(crate) timeout: String,
    pub(crate) max_attempts: String,
    pub(crate) priority: String,
    pub(crate) memory: String,
    pub(crate) cpu: String,
    /// `header=condition`, separated by commas.
    pub(crate) requires: String,
    /// Names, one a line. A form that lacks this field or the next three leaves them as they are.
    pub(crate) nodes: Option<String>,
    pub(crate) secrets: Option<String>,
    /// `NAME=value`, one a line.
    pub(crate) env: Option<String>,
    /// The text of a requirements file.
    pub(crate) packages: Option<String>,
    pub(crate) repeat: Repeat,
    /// The list, table or grid.
    pub(crate) items: String,
    /// Whether `0,5` in a table is passed as `0.5`.
    pub(crate) decimal_point: bool,
    /// Id of the job that is edited. Its other fields stay.
    pub(crate) copy: String,
    /// The example of the course, which "Send payload" submits in place of all other fields.
    pub(crate) example: Option<String>,
    /// The button that was pressed.
    pub(crate) act: String,
}

/// Fields that the form always shows, and those that a job which runs again does not inherit.
const NOT_NAMED: [&str; 15] = [
    "class",
    "payload",
    "labels",
    "timeout",
    "max_attempts",
    "priority",
    "memory",
    "cpu",
    "requires",
    "nodes",
    "secrets",
    "delay",
    "run_at",
    "user",
    "ref",
];

impl JobForm {
    /// Fills the form like a job that exists. What a field cannot hold as it is stays out, and is kept.
    pub(crate) fn of(mut job: JobFields) -> Self {
        let pairs = |map: BTreeMap<String, String>| {
            map.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
        };
        let joined = |parts: &[String], between: &str, unfit: &[char]| {
            let fits = parts.iter().all(|part| !part.is_empty() && !part.contains(unfit));
            (fits && !parts.is_empty()).then(|| parts.join(between))
        };
        let fits = |input: &String| input.len() <= FORM_INPUT_BYTES && !input.contains(['\r', '\0']);
        let env = job.env.iter().filter(|(name, value)| is_shown(name, value));
        let env: Vec<String> = env.map(|(name, value)| format!("{name}={value}")).collect();
        Self {
            class: job.class,
            payload: job.payload.unwrap_or_default(),
            name: job.labels.remove("name").unwrap_or_default(),
            labels: pairs(job.labels),
            args: joined(&job.args, "\n", &['\n', '\r']),
            stdin: match job.stdin {
                Some(api_types::StandardInput::Text(text)) => Some(text).filter(fits),
                _ => None,
            },
            outputs: joined(&job.outputs, ", ", &[',', '\n', '\r']),
            timeout: job.timeout.unwrap_or_default(),
            max_attempts: job.max_attempts.map(|number| number.to_string()).unwrap_or_default(),
            priority: job.priority.map(|number| number.to_string()).unwrap_or_default(),
            memory: job.memory.map(|bytes| amount(bytes, text::exact_size)).unwrap_or_default(),
            cpu: job.cpu.map(|cores| amount(cores, |whole| whole.to_string())).unwrap_or_default(),
            requires: pairs(job.requires),
            nodes: Some(job.nodes.join("\n")),
            secrets: Some(job.secrets.join("\n")),
            env: Some(env.join("\n")),
            packages: match job.packages {
                // Answers have only this form. The API refuses a changed text that still has `****` for a password.
                Some(Packages::WithPython { requirements: Some(Requirements::Lines(lines)), .. }) => {
                    Some(lines.join("\n"))
                }
                _ => None,
            },
            ..Self::default()
        }
    }

    /// Whether the form stands for a batch. An edited job and the example of the course are never repeated.
    pub(super) fn is_repeated(&self) -> bool {
        self.repeat != Repeat::Once && self.copy.is_empty() && self.act != "send"
    }

    pub(crate) fn has_input(&self) -> bool {
        [&self.args, &self.stdin, &self.outputs].into_iter().flatten().any(|field| !field.is_empty())
    }

    pub(crate) fn has_environment(&self) -> bool {
        [&self.env, &self.secrets, &self.packages].into_iter().flatten().any(|field| !field.is_empty())
    }

    pub(crate) fn has_placement(&self) -> bool {
        !self.requires.is_empty() || self.nodes.as_ref().is_some_and(|nodes| !nodes.is_empty())
    }

    pub(crate) fn has_limits(&self) -> bool {
        [&self.delay, &self.timeout, &self.max_attempts, &self.priority].iter().any(|field| !field.is_empty())
    }

    /// Returns what the user has changed of a job, as a merge patch. A field that is not touched is not sent, because the form
    /// cannot show every value as it is.
    pub(super) fn changes(&self, old: &JobFields) -> Result<Value, String> {
        let shown = Self::of(old.clone());
        let if_changed =
            |now: &String, before: &String| if now == before { String::new() } else { now.clone() };
        let (labels, requires) =
            (if_changed(&self.labels, &shown.labels), if_changed(&self.requires, &shown.requires));
        let now = Self { labels, requires, ..self.clone() }.fields()?;
        let differs = |now: &Option<String>, before: &Option<String>| {
            now.as_deref().is_some_and(|now| lines(now) != before.as_deref().unwrap_or_default())
        };
        let mut changes = json!({});
        for (name, is_changed) in [
            ("class", self.class != shown.class),
            ("payload", lines(&self.payload) != lines(&shown.payload)),
            ("args", differs(&self.args, &shown.args)),
            ("stdin", differs(&self.stdin, &shown.stdin)),
            ("outputs", differs(&self.outputs, &shown.outputs)),
            ("nodes", differs(&self.nodes, &shown.nodes)),
            ("secrets", differs(&self.secrets, &shown.secrets)),
            // They come in addition to those of the old job.
            ("files", !self.files.is_empty()),
            // A job that runs again starts at once unless it is told otherwise.
            ("delay", !self.delay.trim().is_empty()),
            ("timeout", self.timeout != shown.timeout),
            ("max_attempts", self.max_attempts != shown.max_attempts),
            ("priority", self.priority != shown.priority),
            ("memory", self.memory != shown.memory),
            ("cpu", self.cpu != shown.cpu),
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
        if differs(&self.env, &shown.env) {
            let mut env = variables(self.env.as_deref())?;
            for (name, _) in variables(shown.env.as_deref())? {
                env.entry(name).or_insert(Value::Null);
            }
            changes["env"] = Value::Object(env);
        }
        if differs(&self.packages, &shown.packages) {
            changes["packages"] = with_requirements(old.packages.as_ref(), &now["packages"]);
        }
        Ok(changes)
    }

    /// Returns the submission for the API, which checks the values.
    pub(super) fn fields(&self) -> Result<Value, String> {
        let mut labels = pairs("Labels", &self.labels)?;
        if !self.name.trim().is_empty() {
            labels.insert("name".to_string(), json!(self.name.trim()));
        }
        let mut fields = json!({"class": self.class.trim(), "payload": lines(&self.payload)});
        for (name, map) in [
            ("labels", labels),
            ("requires", pairs("Headers", &self.requires)?),
            ("env", variables(self.env.as_deref())?),
        ] {
            if !map.is_empty() {
                fields[name] = Value::Object(map);
            }
        }
        let args: Vec<&str> =
            self.args.as_deref().unwrap_or_default().lines().filter(|arg| !arg.is_empty()).collect();
        for (name, list) in [
            ("args", args),
            ("outputs", names(self.outputs.as_deref())),
            ("nodes", names(self.nodes.as_deref())),
            ("secrets", names(self.secrets.as_deref())),
        ] {
            if !list.is_empty() {
                fields[name] = json!(list);
            }
        }
        if !self.files.is_empty() {
            fields["files"] =
                serde_json::from_str(&self.files).map_err(|_| "The files could not be read.")?;
        }
        if let Some(packages) = self.packages.as_deref().filter(|text| !text.trim().is_empty()) {
            fields["packages"] = json!(lines(packages));
        }
        if let Some(stdin) = self.stdin.as_deref().filter(|stdin| !stdin.is_empty()) {
            fields["stdin"] = json!(lines(stdin));
        }
        for (name, text) in
            [("delay", &self.delay), ("timeout", &self.timeout), ("memory", &self.memory), ("cpu", &self.cpu)]
        {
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

/// Names the fields of a job that the form does not show. Values that may be secret or long are left out.
pub(super) fn kept(job: &JobFields) -> Vec<String> {
    let shown = JobForm::of(job.clone());
    let mut job = job.clone();
    job.env.retain(|name, value| !is_shown(name, value));
    let Value::Object(fields) = api_types::to_json(&job) else { return Vec::new() };
    let names = |value: &Value| {
        value.as_object().into_iter().flat_map(Map::keys).cloned().collect::<Vec<_>>().join(", ")
    };
    let named = fields.iter().filter(|(name, _)| !NOT_NAMED.contains(&name.as_str()));
    let words = named.filter_map(|(name, value)| match (name.as_str(), value) {
        ("args", _) => shown.args.is_none().then(|| "arguments".to_string()),
        ("outputs", _) => shown.outputs.is_none().then(|| "result files".to_string()),
        ("stdin" | "stdin_base64", _) => shown.stdin.is_none().then(|| "standard input".to_string()),
        ("payload_base64", _) => Some("the payload, which is not text".to_string()),
        ("env" | "client_env", _) => Some(format!("variables {}", names(value))),
        ("file_metadata", _) => None,
        ("files", _) => Some(format!("files {}", names(value))),
        ("input_from", _) => Some("files from other jobs".to_string()),
        ("packages", _) => python_version(value).map(|version| format!("Python {version}")),
        ("webhook" | "after", _) | (_, Value::Bool(_)) => Some(name.clone()),
        (_, Value::String(text)) => Some(format!("{name} {text}")),
        _ => Some(format!("{name} {}", value.to_string().replace(['"', '{', '}'], "").replace(':', " "))),
    });
    words.map(|words| text::cut(&words, EXCERPT_CHARS)).collect()
}

/// Whether a variable comes back from its line of the form as it is.
fn is_shown(name: &str, value: &str) -> bool {
    let fits = value == value.trim() && !value.contains(char::is_control);
    fits && is_variable(name) && value != HIDDEN_VALUE
}

fn is_variable(name: &str) -> bool {
    !name.is_empty() && !name.contains(char::is_whitespace)
}

/// Reads `NAME=value` from each line. An error does not quote the line, which may hold a password.
fn variables(text: Option<&str>) -> Result<Map<String, Value>, String> {
    let mut variables = Map::new();
    for (index, line) in text.unwrap_or_default().lines().enumerate() {
        if line.trim().is_empty() {
            continue;
        }
        let Some((name, value)) = line.split_once('=').filter(|(name, _)| is_variable(name.trim())) else {
            return Err(format!("Variables: line {} is not NAME=value.", index + 1));
        };
        variables.insert(name.trim().to_string(), json!(value.trim()));
    }
    Ok(variables)
}

fn names(text: Option<&str>) -> Vec<&str> {
    text.unwrap_or_default().split([',', '\n']).map(str::trim).filter(|name| !name.is_empty()).collect()
}

fn python_version(packages: &Value) -> Option<&str> {
    packages["python"].as_str().or(packages["preferred_python"].as_str())
}

/// A change replaces `packages` as a whole, so it repeats the version of Python, which the form does not show.
fn with_requirements(old: Option<&Packages>, requirements: &Value) -> Value {
    let mut packages = json!(old);
    if python_version(&packages).is_none() {
        return requirements.clone();
    }
    packages["requirements"] = json!(requirements.as_str().unwrap_or_default());
    packages
}

fn amount(amount: Amount, of_whole: fn(u64) -> String) -> String {
    match amount {
        Amount::Number(number) => number.as_u64().map_or_else(|| number.to_string(), of_whole),
        Amount::Text(text) => text,
    }
}

/// Browsers send line ends as CR LF. Scripts need LF.
pub(super) fn lines(text: &str) -> String {
    text.replace("\r\n", "\n")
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
        assert_eq!((back.priority.as_str(), back.has_limits()), ("7", true));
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

    #[test]
    fn variables_and_packages_keep_their_commas() {
        let form = json!({"class": "sh", "env": "A=1,B=2\r\n\r\nC = ", "packages": "a>=1,<2\r\nb", "nodes": "n1\r\nn2, n3", "secrets": "KEY\r\n"});
        let form: JobForm = serde_json::from_value(form).unwrap();
        let expected = json!({"class": "sh", "payload": "", "env": {"A": "1,B=2", "C": ""}, "packages": "a>=1,<2\nb",
            "nodes": ["n1", "n2", "n3"], "secrets": ["KEY"]});
        assert_eq!(form.fields(), Ok(expected));
        let exported = JobForm { env: Some("A=1\nexport B=2".into()), ..form };
        assert_eq!(exported.fields().unwrap_err(), "Variables: line 2 is not NAME=value.");
    }

    #[test]
    fn an_edit_keeps_hidden_variables_and_the_version_of_python() {
        let old = json!({"class": "sh", "env": {"A": "1", "B": "2", "HIDDEN": HIDDEN_VALUE, "PADDED": " x"},
            "nodes": ["n1"], "secrets": ["KEY"], "packages": {"requirements": ["-i https://****@host", "a"], "python": "3.12"}});
        let old: JobFields = serde_json::from_value(old).unwrap();
        let form = JobForm::of(old.clone());
        assert_eq!(form.env.as_deref(), Some("A=1\nB=2"));
        assert_eq!(kept(&old), ["variables HIDDEN, PADDED", "Python 3.12"]);
        assert_eq!(form.changes(&old), Ok(json!({})));
        let edited = JobForm {
            env: Some("A=3".into()),
            packages: Some("b".into()),
            nodes: Some(String::new()),
            ..form
        };
        let changes = json!({"env": {"A": "3", "B": null}, "nodes": null, "packages": {"requirements": "b", "python": "3.12"}});
        assert_eq!(edited.changes(&old), Ok(changes));
    }

    #[test]
    fn what_the_form_cannot_show_is_named_without_its_secrets() {
        let old = json!({"class": "sh", "args": ["two\nlines"], "stdin": "shown", "env": {"PGPASSWORD": "se\ncret"},
            "workdir": "/srv", "retry": {"base": "300ms"}, "webhook": "https://example.org/secret"});
        let old: JobFields = serde_json::from_value(old).unwrap();
        let mut named = kept(&old);
        named.sort();
        assert_eq!(
            named,
            ["arguments", "retry base 300ms", "variables PGPASSWORD", "webhook", "workdir /srv"]
        );
        assert_eq!(JobForm::of(old.clone()).changes(&old), Ok(json!({})));
    }
}
