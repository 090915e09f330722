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
        /// The script of `sh` or `python`, or the input of another class. Default: empty.
        payload: Option<String>,
        /// A payload that is not text, in base64.
        payload_base64: Option<String>,
        /// Arguments of a script.
        args: Vec<String>,
        /// Standard input of a script: text, or a stored file. Default: empty.
        stdin: Option<StandardInput>,
        /// Standard input that is not text, in base64.
        stdin_base64: Option<String>,
        /// Environment variables of the program.
        env: BTreeMap<String, String>,
        /// Files for the job's folder, by relative names without `..`. One in base64 is executable if it
        /// begins with `#!`.
        files: BTreeMap<String, InputFile>,
        /// Modes and times of `files`, by name. They count neither for the cache nor for the idempotency key.
        /// Default: mode 600, and the time of the attempt.
        file_metadata: BTreeMap<String, FileMetadata>,
        /// Patterns as in `.gitignore` by which the client has left files out of the folders in `files`. The cluster only
        /// stores them, so that the command line can apply them when it sends a folder again. They count neither for the
        /// cache nor for the idempotency key.
        exclude: Vec<String>,
        /// Absolute path of an existing folder of the node to run in; not with `files`. Default: a new
        /// folder.
        workdir: Option<String>,
        /// Set by the command line: which machine's `workdir` is meant. Default: any.
        workdir_id: Option<String>,
        /// Files, folders and patterns (`*`, `?`, `**`, `[a-z]`, `{a,b}`) that belong to the result.
        outputs: Vec<String>,
        /// Texts to find the job by. The label `name` is its name.
        labels: BTreeMap<String, String>,
        /// Conditions on the headers of the node, by header: `c`, `c|python` for either value, `>=8`, or `*`
        /// for any value.
        requires: BTreeMap<String, String>,
        /// Cores to reserve, such as 0.5: up to 1,000, with three decimals. Default: 0.
        cpu: Option<Amount>,
        /// Bytes to reserve, such as `512MiB` or `1.5G`. A program that uses more is killed. Default: nothing
        /// is reserved.
        memory: Option<Amount>,
        /// Amounts of the node's resources to reserve, by name, with up to three decimals.
        resources: BTreeMap<String, Amount>,
        /// `wait` or `fail`: what happens if no connected node could ever run the job. Default: `wait`.
        if_unsatisfiable: Option<String>,
        /// Start after this duration; not with `run_at`.
        delay: Option<String>,
        /// Start at this time, in RFC 3339 with an offset.
        run_at: Option<String>,
        /// A time or duration: fail if the job has not started by then.
        expires: Option<String>,
        /// 0 to 9, 9 first. Default: 4.
        priority: Option<u8>,
        /// Who owns the job, and whose fair share it uses. Default: the name of the token.
        submitter: Option<String>,
        /// Who typed the command. The command line sends the login name.
        user: Option<String>,
        /// Variables that a client passes on from the user's environment. They override those of the node,
        /// and `env` overrides them. With `VIRTUAL_ENV` or `CONDA_PREFIX`, `sh` and `python` search its `bin`
        /// first, unless `env` sets `PATH`. Like `user` and `home`, they do not count for the idempotency
        /// key.
        client_env: BTreeMap<String, String>,
        /// The umask and the soft limit of the stack where the job was typed, as in `{"umask": "027", "stack":
        /// 8388608}`; the stack may be `"unlimited"`. The program gets that umask, and that stack if it is
        /// larger than the node's. Left out without accounts, and until all nodes are updated. It counts
        /// neither for the idempotency key nor for the cache.
        client_shell: Option<Value>,
        /// `node`: the program gets the home folder of the node's user as `HOME`. Ignored under isolation, if
        /// that folder lies in the data folder, and if it is `/` or `/var/lib/understudy` with the data below
        /// it. Default: the job's own folder.
        home: Option<String>,
        /// Keep all output on the node for 10 minutes after the end, also beyond the part that is recorded.
        whole_output: bool,
        /// Limits that the job shares with all jobs of the same key.
        limits: Option<SharedLimits>,
        /// Time limit of one attempt.
        timeout: Option<String>,
        /// Longest time in which the program prints nothing.
        quiet_limit: Option<String>,
        /// Time between SIGTERM and SIGKILL when the program is stopped, from `0s` on. Default: `2s`.
        kill_grace: Option<String>,
        /// How long an attempt is waited for while its node is silent: a duration, or `auto`. Default: the
        /// setting `queue.lost_after`.
        lost_after: Option<String>,
        /// 0 to 19: how much lower than usual the processor priority of the program is. Default: 0.
        nice: Option<u8>,
        /// Run only on a node that isolates programs.
        isolated: bool,
        /// Name of the image to run in.
        image: Option<String>,
        /// Python packages that the node installs with uv, into an environment that the program runs in: the text of a
        /// requirements file, a list of its lines, or an object with `requirements` and versions of Python. Answers have
        /// `****` in place of the login and the query of an address.
        packages: Option<Packages>,
        /// Run only on a node with one of these names.
        nodes: Vec<String>,
        /// Never run on a node with one of these names.
        exclude_nodes: Vec<String>,
        /// Names of the submitter's secrets, which become variables.
        secrets: Vec<String>,
        /// Variables that no answer, page or event shows. They are not encrypted on disk or in backups, and
        /// not masked in output. All other variables of the job override them, and names that begin with
        /// `UNDERSTUDY_JOB_` are left out. Not in a schedule.
        private_env: BTreeMap<String, String>,
        /// Give each attempt a token to read and requeue this job.
        credential: bool,
        /// Do not start until released. Not in a schedule.
        held: bool,
        /// Attempts that may fail. Default: 3.
        max_attempts: Option<u32>,
        /// Attempts that may be lost with their worker. Default: 10.
        max_lost: Option<u32>,
        /// After which failures the job is tried again, and when.
        retry: RetryFields,
        /// Never start a second attempt, even if the worker is lost. `max_attempts` and `max_lost` above 1
        /// are then refused.
        at_most_once: bool,
        /// Start the program when a client has opened the job's main channel, and give it that client's terminal or
        /// streams, as `understudy shell` does. Implies `at_most_once`. Not with `cache`, `quiet_limit` or `stdin`, nor in a
        /// batch, pipeline, schedule or retry.
        interactive: bool,
        /// Jobs and batches that must end first: an id, which must succeed, or an object with `job` and `on`.
        after: Vec<ParentFields>,
        /// Jobs and batches whose result files the job gets, and for which it waits: an id, or an object with
        /// `job` and `pattern`. Not with `workdir`, in a final job or in a schedule.
        input_from: Vec<SourceFields>,
        /// Who is told how the job ended: an address, an object with `url`, `on` and `body`, or a list of
        /// both.
        webhook: Option<Value>,
        /// Name of the job for `after` and `input_from` of others in its batch.
        r#ref: Option<String>,
        /// Take the result of an equal job instead of running: its greatest age, or `true` for one day. Not
        /// with `at_most_once`, and in a schedule only for the steps of a pipeline.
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
        /// Pause after the first failure, which doubles with each further one. The real pause is between half
        /// and all of it. Default: `1s`.
        base: Option<String>,
        /// Longest pause. Default: `5m`.
        max: Option<String>,
        /// Reasons to retry after, of `exit`, `signal`, `timeout`, `quiet` and `memory`. Default: `exit` and
        /// `timeout`.
        on: Option<Vec<String>>,
        /// Exit codes from 1 to 255 that are not retried.
        not_exit_codes: Vec<i64>,
    }

    /// A job or batch that must end first.
    pub struct ParentFields {
        /// Its id, or `#` and the `ref` of a job in the same batch.
        job: String;
        /// How it must end: `succeeded`, `failed`, `unsuccessful` (failed or cancelled) or `ended`. Default:
        /// `succeeded`.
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
        /// results, `each` (`STEP:PATTERN`) for one job per result, and `after` (a list) only to wait. `each` may also list the items:
        /// values, and `{"file": NAME}` for a stored file among `files` that only the job of this item gets. With `create_folders`, the
        /// folders above `outputs` exist at the start.
        steps: Vec<serde_json::Map<String, Value>>;
        /// The name of the run. In a schedule, that of the schedule.
        name: Option<String>,
        /// Who is told how a run ended.
        webhook: Option<Value>,
    }

    /// Jobs to submit together: all are accepted, or none.
    pub struct BatchFields {
        jobs: Vec<JobFields>;
        /// Fields for all `jobs`, which then need no `class`, but not for `final`. A job's own field wins,
        /// also null; `env` and `labels` are merged.
        common: Option<JobFields>,
        /// The name of the batch, which need not be unique.
        name: Option<String>,
        /// The job that starts when all others have ended, without `after`, `input_from`, `delay` and
        /// `run_at`. With `"on": "succeeded"`, it fails as `dependency` unless all others have succeeded.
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
        /// Required unless there is a pipeline. Without `run_at`, `after`, `input_from`, `cache` and `held`;
        /// `expires` must be a duration.
        job: JobFields,
        /// Runs in place of a job. `overlap` then applies to whole runs.
        pipeline: Option<PipelineFields>,
        /// Unique in the cluster. Required unless it is in the path.
        name: Option<String>,
        /// A name such as `Europe/Prague`, or an offset such as `+02:00`. Default: `UTC`.
        timezone: Option<String>,
        /// `skip`, `queue` or `replace`: what happens if the previous job has not ended. Default: `skip`, or
        /// `queue` if `catch_up` is `all`.
        overlap: Option<String>,
        /// `none`, `last` or `all`: the missed jobs to make up for. Default: `last`.
        catch_up: Option<String>,
        /// Only with `PUT`: pauses or resumes the schedule. Without it, that stays as it is.
        paused: Option<bool>,
        /// Only with `PUT`: pauses the schedule until this time.
        paused_until: Option<String>,
    }

    /// An address to call.
    pub struct WebhookFields {
        /// Begins with `https://` or `http://`, and has no user name or password.
        url: String;
        /// The states to call it for, of `succeeded`, `failed` and `cancelled`. Default: all.
        on: Option<Vec<String>>,
        /// The template of the body. Default: the job.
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
    /// Limits that all jobs with the same key share. `concurrency` or `rate` is required.
    pub struct SharedLimits {
        /// Any text. Jobs with the same key count together.
        pub key: String,
        /// Jobs of the key that may run at once.
        pub concurrency: Option<u32>,
        /// Attempts of the key that may start in a second, minute or hour: `5/s`, `100/m`, `10/h`.
        pub rate: Option<String>,
    }
}

/// Fields of a job that differ from the old one, as a JSON merge patch (RFC 7396): objects such as `env` are merged, and null removes
/// a field or a member. `packages` is replaced as a whole. All fields of a job but `after`, `input_from`, `ref` and `webhook`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChangedFields(pub serde_json::Map<String, Value>);

/// New values of an open job, as a JSON merge patch (RFC 7396): objects are merged, and null removes a field or a member. A running job
/// takes `timeout` and `limits`. One that waits also takes `priority`, `cpu`, `memory`, `resources`, `nodes`, `exclude_nodes`,
/// `requires` and `labels`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UpdatedFields(pub serde_json::Map<String, Value>);

/// A number, or a text that has one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Amount {
    Number(Number),
    Text(String),
}

/// Requirements, alone or with the versions of Python that the job accepts and prefers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Packages {
    Text(String),
    Lines(Vec<String>),
    WithPython {
        #[serde(default, skip_serializing_if = "is_default")]
        requirements: Option<Requirements>,
        /// Such as `3.12` or `>=3.11`.
        #[serde(default, skip_serializing_if = "is_default")]
        python: Option<String>,
        /// The version to take if uv has it or can get it.
        #[serde(default, skip_serializing_if = "is_default")]
        preferred_python: Option<String>,
    },
}

/// The text of a requirements file, or its lines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Requirements {
    Text(String),
    Lines(Vec<String>),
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
/// The archive is not compressed, and can have sparse files only in the format of GNU.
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

/// The first line that a step with `shell: bash` gets.
pub const BASH_FIRST_LINE: &str = "#!/usr/bin/env bash\n";
/// What its script then begins with.
pub const BASH_OPTIONS: &str = "set -euo pipefail; ";
