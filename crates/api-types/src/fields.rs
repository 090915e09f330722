//! Bodies of requests. A node reads them field by field ([`protocol::submit`]), so that it can report all faults at once.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::is_default;

/// Defines objects of which only the fields are written that say something, and those before the semicolon.
macro_rules! requests {
    ($(
        $(#[$meta:meta])* pub struct $name:ident {
            $($(#[$required_meta:meta])* $required:ident: $required_type:ty),*;
            $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
        }
    )*) => {objects! {$(
        $(#[$meta])* pub struct $name {
            $($(#[$required_meta])* pub $required: $required_type,)*
            $($(#[$field_meta])* #[serde(skip_serializing_if = "is_default")] pub $field: $type,)*
        }
    )*}};
}

requests! {
    /// A job to submit. Durations are written like `250ms`, `10s` or `5m`.
    pub struct JobFields {
        /// What runs the payload: `sh`, `python`, `echo`, or a class that a node defines.
        class: String;
        payload: Option<String>,
        /// A payload that is not text.
        payload_base64: Option<String>,
        /// Arguments of a script.
        args: Vec<String>,
        stdin: Option<StandardInput>,
        stdin_base64: Option<String>,
        env: BTreeMap<String, String>,
        /// Files for the job's folder, by name.
        files: BTreeMap<String, InputFile>,
        /// Modes and times of `files`, by name. They count neither for the cache nor for the idempotency key.
        file_metadata: BTreeMap<String, FileMetadata>,
        /// An existing folder of the node to run in.
        workdir: Option<String>,
        /// Files, folders and patterns (`*`, `?`, `**`, `[a-z]`, `{a,b}`) that belong to the result.
        outputs: Vec<String>,
        labels: BTreeMap<String, String>,
        /// Conditions on the headers of the node.
        requires: BTreeMap<String, String>,
        /// Cores to reserve, such as 0.5.
        cpu: Option<Amount>,
        /// Bytes to reserve, such as `512MiB`.
        memory: Option<Amount>,
        resources: BTreeMap<String, Amount>,
        /// `wait` or `fail`: what happens if no present node could ever run the job.
        if_unsatisfiable: Option<String>,
        /// Start after this duration.
        delay: Option<String>,
        /// Start at this time.
        run_at: Option<String>,
        /// A time or duration: fail if the job has not started by then.
        expires: Option<String>,
        /// 0 to 9, 9 first.
        priority: Option<u8>,
        /// Whose turn the job takes.
        submitter: Option<String>,
        user: Option<String>,
        /// Variables from the environment of the user.
        client_env: BTreeMap<String, String>,
        /// `node`: the program gets the home folder of the node's user.
        home: Option<String>,
        /// Whether the node keeps all output for 10 minutes after the end.
        whole_output: bool,
        limits: Option<SharedLimits>,
        /// Time limit of one attempt.
        timeout: Option<String>,
        /// Longest time in which the program prints nothing.
        quiet_limit: Option<String>,
        /// Time between SIGTERM and SIGKILL when the program is stopped: `0s` to `1h`.
        kill_grace: Option<String>,
        /// How long an attempt is waited for while its node is silent: a duration, or `auto`.
        lost_after: Option<String>,
        /// 0 to 19: how much lower than usual the processor priority of the program is.
        nice: Option<u8>,
        /// Run only on a node that isolates programs.
        isolated: bool,
        /// Name of the image to run in.
        image: Option<String>,
        /// Names of the submitter's secrets, which become variables.
        secrets: Vec<String>,
        /// Variables that no answer shows. `env` wins.
        private_env: BTreeMap<String, String>,
        /// Give each attempt a token to read and requeue this job.
        credential: bool,
        /// Do not start until released.
        held: bool,
        /// Attempts that may fail.
        max_attempts: Option<u32>,
        /// Attempts that may be lost with their worker.
        max_lost: Option<u32>,
        retry: RetryFields,
        /// Whether the job never gets a second attempt.
        at_most_once: bool,
        after: Vec<ParentFields>,
        /// Jobs and batches whose result files the job gets. It waits for them.
        input_from: Vec<SourceFields>,
        /// Who is told how the job ended: an address, an object with `url`, or a list of both.
        webhook: Option<Value>,
        /// Name of the job for `after` of others in its batch.
        r#ref: Option<String>,
        /// `true`, or the greatest age of an earlier result that may answer the job.
        cache: Option<Value>,
    }

    /// Mode and modification time of a file or folder.
    pub struct FileMetadata {
        /// Octal, such as `644`.
        mode: String,
        /// Seconds since 1970, with up to nine decimals.
        mtime: String;
        /// For a folder: the checksum of a stored file with modes and times of its entries, as `find DIR -printf '%m %T@ %P\0'` prints them.
        entries: Option<String>,
        /// In results: the size of that file.
        entries_bytes: u64,
    }

    /// After which failures a job is tried again, and when.
    pub struct RetryFields {
        ;
        /// Pause before the first retry, which is then doubled.
        base: Option<String>,
        /// Longest pause.
        max: Option<String>,
        /// Of `exit`, `signal`, `timeout`, `quiet` and `memory`.
        on: Option<Vec<String>>,
        not_exit_codes: Vec<i64>,
    }

    /// A job or batch that must end first.
    pub struct ParentFields {
        /// Its id, or `#` and the `ref` of a job in the same batch.
        job: String;
        /// `succeeded`, `failed`, `unsuccessful` or `ended`.
        on: Option<String>,
    }

    /// Result files of a job or batch.
    pub struct SourceFields {
        /// Its id, or `#` and the `ref` of a job in the same batch.
        job: String;
        /// A name or pattern, as in `outputs`. By default all files.
        pattern: Option<String>,
    }

    /// Steps that pass files on.
    pub struct PipelineFields {
        /// Each has the fields of a job, a `name`, and may name other steps: `needs` (a list of `STEP` or `STEP:PATTERN`) for their
        /// results, `each` (`STEP:PATTERN`) for one job per result, and `after` (a list) only to wait.
        steps: Vec<serde_json::Map<String, Value>>;
        /// The name of the run. In a schedule, that of the schedule.
        name: Option<String>,
        /// Who is told how a run ended.
        webhook: Option<Value>,
    }

    /// Jobs to submit together: all are accepted, or none.
    pub struct BatchFields {
        jobs: Vec<JobFields>;
        /// Fields for all `jobs`, which then need no `class`. Their own win; `env` and `labels` are merged.
        common: Option<JobFields>,
        name: Option<String>,
        /// The job that starts when all others have ended.
        r#final: Option<JobFields>,
        /// Who is told how the batch ended.
        webhook: Option<Value>,
    }

    /// Who repeats jobs, and from which environment.
    pub struct RetryChanges {
        ;
        user: Option<String>,
        client_env: Option<BTreeMap<String, String>>,
        home: Option<String>,
        whole_output: Option<bool>,
    }

    /// The jobs to wait for.
    pub struct JobIds {
        /// At most 10,000.
        ids: Vec<String>;
    }

    /// The new priority of waiting jobs.
    pub struct PriorityFields {
        /// 0 to 9, 9 first.
        priority: u8;
    }

    /// A schedule to make or change.
    pub struct ScheduleFields {
        /// Times as in a crontab: `30 2 * * *`, `@hourly`.
        cron: String;
        /// Required unless there is a pipeline.
        job: JobFields,
        pipeline: Option<PipelineFields>,
        /// Required unless it is in the path.
        name: Option<String>,
        timezone: Option<String>,
        /// `skip`, `queue` or `replace`: what happens if the previous job has not ended.
        overlap: Option<String>,
        /// `none`, `last` or `all`: the missed jobs to make up for.
        catch_up: Option<String>,
        /// Only with `PUT`: pauses or resumes the schedule. Without it, that stays as it is.
        paused: Option<bool>,
        /// Only with `PUT`: pauses the schedule until this time.
        paused_until: Option<String>,
    }

    /// An address to call.
    pub struct WebhookFields {
        url: String;
        /// The states to call it for.
        on: Option<Vec<String>>,
        /// The template of the body.
        body: Option<Value>,
    }

    /// The next leader.
    pub struct TransferFields {
        ;
        /// Name of a voter. Without one, the fittest.
        to: Option<String>,
    }

    /// A message for the subscribers of a node.
    pub struct MessageFields {
        kind: String,
        name: String,
        value: Value;
    }
}

impl From<protocol::FileMetadata> for FileMetadata {
    fn from(metadata: protocol::FileMetadata) -> Self {
        let (mode, mtime) = metadata.texts();
        Self { mode, mtime, ..Self::default() }
    }
}

objects! {
    /// Limits that all jobs with the same key share. One of them is required.
    pub struct SharedLimits {
        pub key: String,
        /// Jobs that may run at once.
        pub concurrency: Option<u32>,
        /// Jobs that may start in a period, such as `5/s`.
        pub rate: Option<String>,
    }
}

/// Fields of a job that differ from the old one, as a JSON merge patch (RFC 7396): objects such as `env` are merged, and null removes
/// a field or a member. All fields of a job but `after`, `input_from`, `ref` and `webhook`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChangedFields(pub serde_json::Map<String, Value>);

/// A number, or a text that has one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Amount {
    Number(Number),
    Text(String),
}

/// Standard input: text, or a stored file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum StandardInput {
    Text(String),
    Stored {
        file: String,
        /// Only in answers.
        #[serde(default, skip_serializing_if = "is_default")]
        bytes: Option<u64>,
    },
}

/// The content of a file in base64, the checksum of a stored file, or that of a stored tar archive with the content of a folder.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum InputFile {
    Plain(String),
    WithMode {
        base64: String,
        executable: bool,
    },
    Stored {
        file: String,
        #[serde(default, skip_serializing_if = "is_default")]
        executable: bool,
        /// Only in answers.
        #[serde(default, skip_serializing_if = "is_default")]
        bytes: Option<u64>,
    },
    Archive {
        archive: String,
        /// Only in answers.
        #[serde(default, skip_serializing_if = "is_default")]
        bytes: Option<u64>,
    },
}

impl JobFields {
    #[must_use]
    pub fn new(class: &str, payload: impl Into<Vec<u8>>) -> Self {
        let (payload, payload_base64) = text_or_base64(payload.into());
        Self { class: class.to_string(), payload, payload_base64, ..Self::default() }
    }
}

/// The values of a field and of its `_base64`: the first has UTF-8, the second any other bytes.
#[must_use]
pub fn text_or_base64(bytes: Vec<u8>) -> (Option<String>, Option<String>) {
    match String::from_utf8(bytes) {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(STANDARD.encode(error.as_bytes()))),
    }
}
