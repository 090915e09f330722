//! Fields that programs add to submissions by themselves: who typed a command, in which environment, and that all output is read.
//!
//! The same job can be submitted by several people or machines, so these fields do not tell requests apart. Users did not ask for
//! them, so they are left out, not refused, while some node does not know them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::FieldError;
use super::reader::FieldReader;
use crate::client_shell::{self, ClientShell};
use crate::job_extensions::JobExtensions;
use crate::limits::{EXCLUDE_BYTES, HEADERS_BYTES};
use crate::workdir_id::{self, WorkdirId};

/// The names of these fields.
pub const CLIENT_FIELDS: [&str; 4] = ["user", "client_env", "home", "whole_output"];
/// In `client_env`: a checksum of what is installed in the user's environment. A result that was made with another one answers no job.
pub const PACKAGES_VARIABLE: &str = "_UNDERSTUDY_PACKAGES";

/// The field with the patterns that a client has applied to folders. It is left out like these fields, but changes like any other.
pub const EXCLUDE_FIELD: &str = "exclude";

/// The value of `home` for the home folder of the node's user.
pub(super) const NODE_HOME: &str = "node";

/// Removes these fields, [`EXCLUDE_FIELD`], the [id of the folder](workdir_id), the [metadata of files](crate::file_metadata) and the
/// [shell](client_shell) from a job, for the [fingerprint](super::fingerprint) of its request.
pub fn remove_client_fields(job: &mut Value) {
    if let Value::Object(fields) = job {
        let later = [EXCLUDE_FIELD, workdir_id::FIELD, crate::file_metadata::FIELD, client_shell::FIELD];
        for name in CLIENT_FIELDS.into_iter().chain(later) {
            fields.remove(name);
        }
    }
}

/// Whether a job can keep these patterns.
#[must_use]
pub fn fits_exclude(patterns: &[String]) -> bool {
    patterns.iter().map(|pattern| pattern.len() + 1).sum::<usize>() <= EXCLUDE_BYTES
}

/// These fields in a request that repeats jobs. Those that are given replace the ones of the old job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFields {
    user: Option<String>,
    client_env: Option<BTreeMap<String, String>>,
    node_home: Option<bool>,
    whole_output: Option<bool>,
}

impl ClientFields {
    /// Parses the body of a request that repeats jobs.
    ///
    /// # Errors
    /// All errors found, each with its field. Other fields of a job are among them.
    pub fn parse(fields: &Map<String, Value>) -> Result<Self, Vec<FieldError>> {
        let mut reader = FieldReader { fields, now_ms: 0, batch: None, errors: Vec::new() };
        for name in fields.keys().filter(|name| !CLIENT_FIELDS.contains(&name.as_str())) {
            let detail = format!(
                "cannot be changed by /retry, only {}; /resubmit changes it",
                CLIENT_FIELDS.join(", ")
            );
            reader.add_error(name, detail, None);
        }
        let is_given = |name: &str| fields.get(name).is_some_and(|value| !value.is_null());
        let given = Self {
            user: is_given("user").then(|| reader.name("user")),
            client_env: is_given("client_env").then(|| reader.client_env()),
            node_home: is_given("home").then(|| reader.node_home()),
            whole_output: is_given("whole_output").then(|| reader.flag("whole_output")),
        };
        if reader.errors.is_empty() { Ok(given) } else { Err(reader.errors) }
    }

    /// Replaces the fields of a job.
    pub fn replace_in(&self, job: &mut JobExtensions) {
        let Self { user, client_env, node_home, whole_output } = self.clone();
        job.user = user.unwrap_or_else(|| core::mem::take(&mut job.user));
        job.client_env = client_env.unwrap_or_else(|| core::mem::take(&mut job.client_env));
        job.node_home = node_home.unwrap_or(job.node_home);
        // Whoever read the output of the old job does not wait for the new one.
        job.whole_output = whole_output.unwrap_or(false);
    }
}

impl JobExtensions {
    /// Whether the job has one of these fields.
    #[must_use]
    pub fn has_client_fields(&self) -> bool {
        !self.user.is_empty() || !self.client_env.is_empty() || self.node_home || self.whole_output
    }

    /// Removes these fields from the job.
    pub fn clear_client_fields(&mut self) {
        (self.user, self.client_env) = (String::new(), BTreeMap::new());
        (self.node_home, self.whole_output) = (false, false);
    }
}

impl FieldReader<'_> {
    /// Reads `client_env`. It has a limit of its own, so that what a program adds never makes a job too large.
    pub(super) fn client_env(&mut self) -> BTreeMap<String, String> {
        let variables = self.variables("client_env");
        let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > HEADERS_BYTES {
            let detail = format!("has {bytes} bytes, the limit is {HEADERS_BYTES}");
            self.add_error("client_env", detail, Some(HEADERS_BYTES as u64));
        }
        variables
    }

    pub(super) fn client_shell(&mut self) -> Option<ClientShell> {
        let shell = ClientShell::parse(self.get(client_shell::FIELD)?);
        if shell.is_none() {
            let detail = r#"must be an object such as {"umask": "027", "stack": "unlimited"}, or with the stack in bytes"#;
            self.add_error(client_shell::FIELD, detail.into(), None);
        }
        shell
    }

    /// Reads `exclude`. It may have more entries than other lists, as a `.gitignore` does.
    pub(super) fn exclude(&mut self) -> Vec<String> {
        let Some(value) = self.get(EXCLUDE_FIELD) else { return Vec::new() };
        match Vec::<String>::deserialize(value) {
            Ok(patterns) if fits_exclude(&patterns) => patterns,
            _ => {
                let detail = format!("must be a list of texts of at most {EXCLUDE_BYTES} bytes together");
                self.add_error(EXCLUDE_FIELD, detail, Some(EXCLUDE_BYTES as u64));
                Vec::new()
            }
        }
    }

    /// Reads `workdir_id`, after `workdir`. An id of another path is left out.
    pub(super) fn workdir_id(&mut self, job: &mut JobExtensions) {
        let Some(text) = self.text(workdir_id::FIELD) else { return };
        let Some(id) = WorkdirId::parse(&text) else {
            let detail = "must be a value that the command line has made, or be left out";
            return self.add_error(workdir_id::FIELD, detail.into(), None);
        };
        if job.workdir.as_ref().is_some_and(|path| id.is_for(path)) {
            job.workdir_id = Some(id.into());
        }
    }

    /// Reads `home`. True if the program gets the home folder of the node's user.
    pub(super) fn node_home(&mut self) -> bool {
        let home = self.text("home");
        if home.as_ref().is_some_and(|home| home != NODE_HOME) {
            self.add_error("home", format!("must be {NODE_HOME}, or be left out"), None);
        }
        home.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::submit::parse;
    use alloc::string::ToString;
    use serde_json::json;

    fn wrong(field: &str, value: Value) -> Vec<String> {
        let fields = json!({"class": "sh", field: value});
        let errors = parse(fields.as_object().expect("an object"), 0).expect_err("an error");
        errors.into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn wrong_values_are_named() {
        assert_eq!(wrong("home", json!("/root")), ["home"]);
        assert_eq!(wrong("client_env", json!({"A": "x".repeat(HEADERS_BYTES)})), ["client_env"]);
        assert_eq!(wrong("client_env", json!({"a=b": "x"})), ["client_env.a=b"]);
        assert_eq!(wrong("client_env", json!("x")), ["client_env"]);
        for shell in
            [json!({"umask": "1000", "stack": 1}), json!({"umask": 22, "stack": 1}), json!({"umask": "022"})]
        {
            assert_eq!(wrong("client_shell", shell), ["client_shell"]);
        }
        assert_eq!(wrong("exclude", json!(["x".repeat(EXCLUDE_BYTES)])), ["exclude"]);
    }

    #[test]
    fn requests_that_differ_only_in_these_fields_have_one_fingerprint() {
        let fingerprint = |mut job: Value| {
            remove_client_fields(&mut job);
            crate::submit::fingerprint("", &job)
        };
        let plain = json!({"class": "sh", "env": {"A": "b"}});
        let added = json!({"class": "sh", "env": {"A": "b"}, "user": "a", "client_env": {"C": "d"}, "home": "node",
                "whole_output": true, "exclude": [".git"], "client_shell": {"umask": "077", "stack": 1}});
        assert_eq!(fingerprint(added), fingerprint(plain.clone()));
        assert_eq!(
            fingerprint(plain.clone()),
            crate::submit::fingerprint("", &plain),
            "as earlier versions do"
        );
        assert_ne!(fingerprint(json!({"class": "sh"})), fingerprint(plain));
    }

    #[test]
    fn a_retry_replaces_what_it_names() {
        let read = |fields: Value| ClientFields::parse(fields.as_object().expect("an object"));
        let mut job = JobExtensions { user: "anna".to_string(), node_home: true, ..JobExtensions::default() };
        read(json!({"client_env": {"A": "b"}, "user": null})).expect("fields").replace_in(&mut job);
        assert_eq!((job.user.as_str(), job.client_env.len(), job.node_home), ("anna", 1, true));
        read(json!({"user": "bert"})).expect("fields").replace_in(&mut job);
        assert_eq!((job.user.as_str(), job.client_env.len(), job.node_home), ("bert", 1, true));
        let errors = read(json!({"payload": "x", "user": 5})).expect_err("two errors");
        assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), ["payload", "user"]);
    }

    #[test]
    fn the_environment_has_a_limit_of_its_own() {
        let half = "x".repeat(HEADERS_BYTES * 2 / 3);
        let fields = json!({"class": "sh", "env": {"A": half}, "client_env": {"A": half}});
        assert!(parse(fields.as_object().expect("an object"), 0).is_ok());
    }
}
