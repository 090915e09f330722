//! A job as Slurm would describe it.

use std::time::Duration;

use api_types::Job;
use jiff::{Timestamp, ZonedDateTime};
use protocol::sbatch::ChangedFields;

use crate::launch::Task;
use crate::nodes::DEFAULT_PARTITION;
use crate::{array, request, values};

/// Names of labels, beside those that are named after their option.
pub(crate) mod label {
    pub(crate) const TASK: &str = "array_task";
    pub(crate) const POSITION: &str = "array_position";
    pub(crate) const AT_ONCE: &str = "array_limit";
    pub(crate) const CPUS: &str = "cpus";
    pub(crate) const MEMORY: &str = "mem";
    pub(crate) const TIME: &str = "time_limit";
    pub(crate) const GRES: &str = "gres";
    pub(crate) const IGNORED: &str = "ignored_options";
}

/// The long and the short name of a state.
pub(crate) type State = (&'static str, &'static str);

pub(crate) const PENDING: State = ("PENDING", "PD");
pub(crate) const RUNNING: State = ("RUNNING", "R");
const COMPLETED: State = ("COMPLETED", "CD");
const CANCELLED: State = ("CANCELLED", "CA");
const TIMEOUT: State = ("TIMEOUT", "TO");
const OUT_OF_MEMORY: State = ("OUT_OF_MEMORY", "OOM");
const NODE_FAIL: State = ("NODE_FAIL", "NF");
const FAILED: State = ("FAILED", "F");
pub(crate) const STATES: [State; 8] =
    [PENDING, RUNNING, COMPLETED, CANCELLED, TIMEOUT, OUT_OF_MEMORY, NODE_FAIL, FAILED];

/// A job with a number.
#[derive(Clone, Debug)]
pub struct Record {
    /// The job without its result.
    pub job: Job,
    /// Its number.
    pub number: u64,
    /// Its place in an array.
    pub task: Option<Task>,
    /// The time limit in seconds. Before 0.8.0, a node tells that of an admin only in the job's fields.
    pub limit_seconds: Option<u64>,
    /// Whether it waits because no node has its folder.
    pub lacks_folder: bool,
    /// What to do if that is because a node may not enter the folder.
    pub folder_advice: Option<String>,
    /// The waiting tasks that share its line.
    group: Vec<u32>,
}

/// What a command shows that lists of jobs lack, and that takes further requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Details {
    /// [`Record::limit_seconds`].
    pub limits: bool,
    /// [`Record::lacks_folder`].
    pub reasons: bool,
}

/// What gives the value of a column at this time.
pub(crate) type Cell = fn(&Record, &ZonedDateTime) -> String;

impl Record {
    /// `None` for a job from before jobs had numbers.
    #[must_use]
    pub fn of(job: Job) -> Option<Self> {
        let number = job.number?;
        // A retry or copy has the labels of a task, but not its place among the numbers.
        let labels = job
            .labels
            .get(label::TASK)
            .zip(job.labels.get(label::POSITION))
            .filter(|_| job.retry_of.is_none() && job.batch.is_some());
        let task = labels.and_then(|(index, position)| Task::of(number, index, position));
        let limit_seconds = match job.cpu {
            Some(_) => job.timeout_ms().map(|ms| ms.div_ceil(1_000)),
            None => job.labels.get(label::TIME).and_then(|limit| values::time_limit(limit)),
        };
        let folder_advice = job.result.as_ref().and_then(|result| result.folder_advice.clone());
        Some(Self {
            job: Job { result: None, ..job },
            number,
            task,
            limit_seconds,
            lacks_folder: false,
            folder_advice,
            group: Vec::new(),
        })
    }

    /// Never `UNKNOWN`, which Snakemake counts as a success.
    pub(crate) fn state(&self) -> State {
        match (&*self.job.state, self.job.reason.as_deref()) {
            ("running", _) => RUNNING,
            ("succeeded", _) => COMPLETED,
            ("cancelled", _) | ("failed", Some("dependency")) => CANCELLED,
            ("failed", Some("timeout")) => TIMEOUT,
            ("failed", Some("memory")) => OUT_OF_MEMORY,
            ("failed", Some("lost")) => NODE_FAIL,
            ("failed", _) => FAILED,
            _ => PENDING,
        }
    }

    pub(crate) fn reason(&self) -> &'static str {
        match (self.state(), &*self.job.state) {
            (PENDING, _) if self.job.held => "JobHeldUser",
            (PENDING, "blocked") => "Dependency",
            (PENDING, "scheduled") => "BeginTime",
            (PENDING, _) if self.lacks_folder => "NoNodeHasWorkDir",
            (PENDING, _) => "Resources",
            (CANCELLED, "failed") => "DependencyNeverSatisfied",
            (TIMEOUT, _) => "TimeLimit",
            (OUT_OF_MEMORY, _) => "OutOfMemory",
            (NODE_FAIL, _) => "NodeDown",
            (FAILED, _) => "NonZeroExitCode",
            _ => "None",
        }
    }

    /// `7`, `7_2` or `7_[2-9%3]`.
    #[must_use]
    pub fn id(&self) -> String {
        match self.indices() {
            None => self.number.to_string(),
            Some(index) if self.group.is_empty() => format!("{}_{index}", self.array()),
            Some(indices) => format!("{}_[{indices}]", self.array()),
        }
    }

    pub(crate) fn indices(&self) -> Option<String> {
        if self.group.is_empty() {
            return Some(self.task?.index.to_string());
        }
        let limit = self.at_once().map(|most| format!("%{most}"));
        Some(array::ranges(&self.group) + &limit.unwrap_or_default())
    }

    /// The number of its array, or else its own.
    pub(crate) fn array(&self) -> u64 {
        self.task.map_or(self.number, |task| task.array)
    }

    /// The id of its array, or else its own.
    #[must_use]
    pub fn batch_or_id(&self) -> &str {
        self.job.batch.as_ref().filter(|_| self.task.is_some()).unwrap_or(&self.job.id)
    }

    pub(crate) fn label(&self, name: &str, default: &str) -> String {
        self.job.labels.get(name).map_or(default, String::as_str).into()
    }

    /// The job's name.
    #[must_use]
    pub fn name(&self) -> String {
        self.label("name", &self.job.class)
    }

    pub(crate) fn partition(&self) -> String {
        protocol::sbatch::partition(&self.job.requires, &self.job.labels).unwrap_or(DEFAULT_PARTITION.into())
    }

    /// Whether the node has sent the job's own values. The labels say only what `sbatch` has asked for.
    #[must_use]
    pub fn has_fields(&self) -> bool {
        self.job.cpu.is_some()
    }

    /// The values that the job's variables depend on. `None` at a node that does not send them.
    #[must_use]
    pub fn fields(&self) -> Option<ChangedFields> {
        Some(ChangedFields {
            timeout_ms: self.job.timeout_ms(),
            cpus: whole(self.job.cpu.as_ref()?).max(1).try_into().ok()?,
            memory_bytes: self.job.memory?,
            gpus: self.job.resources.get("gpu").map_or(0, whole),
            partition: Some(self.partition()),
        })
    }

    pub(crate) fn cpus(&self) -> String {
        match &self.job.cpu {
            Some(cores) => whole(cores).max(1).to_string(),
            None => self.label(label::CPUS, "1"),
        }
    }

    pub(crate) fn memory(&self) -> String {
        match self.job.memory {
            Some(bytes) => values::size(bytes.div_ceil(1 << 20)),
            None => self.label(label::MEMORY, "0"),
        }
    }

    /// The resources that were asked for each node, with the numbers that the job has now.
    pub(crate) fn gres(&self) -> String {
        let asked = self.label(label::GRES, "");
        let mut items = Vec::new();
        for item in asked.split(',').filter(|item| !item.is_empty()) {
            let Some(asked) = request::resource(item).filter(|_| self.has_fields()) else {
                items.push(item.to_string());
                continue;
            };
            let count = self.job.resources.get(&asked.name).map_or(0, whole);
            let model = asked.model.map(|model| format!(":{model}")).unwrap_or_default();
            if count == u64::from(asked.count) {
                items.push(item.to_string());
            } else if count > 0 {
                items.push(format!("gres:{}{model}:{count}", asked.name));
            }
        }
        if items.is_empty() { "N/A".into() } else { items.join(",") }
    }

    /// How many tasks of its array may run at once.
    fn at_once(&self) -> Option<String> {
        if !self.has_fields() {
            return self.job.labels.get(label::AT_ONCE).cloned();
        }
        Some(self.job.limits.as_ref()?.concurrency?.to_string())
    }

    /// Whose it is.
    #[must_use]
    pub fn user(&self) -> String {
        [&*self.job.user, &self.job.submitter]
            .into_iter()
            .find(|name| !name.is_empty())
            .unwrap_or("nobody")
            .into()
    }

    /// The attempt that runs, or has decided the job.
    pub(crate) fn attempt(&self) -> Option<&api_types::Attempt> {
        let attempts = &self.job.attempts;
        attempts
            .iter()
            .find(|attempt| attempt.state == "succeeded")
            .or(attempts.last())
            .filter(|_| self.state() != PENDING)
    }

    /// The node of that attempt.
    #[must_use]
    pub fn node(&self, default: &str) -> String {
        self.attempt().map_or(default, |attempt| &attempt.node).into()
    }

    pub(crate) fn submitted(&self) -> Option<Timestamp> {
        self.job.submitted_at.parse().ok()
    }

    pub(crate) fn start(&self) -> Option<Timestamp> {
        self.attempt()?.started_at.parse().ok()
    }

    pub(crate) fn end(&self) -> Option<Timestamp> {
        self.job.finished_at.as_ref()?.parse().ok()
    }

    /// The end, or for a running job the end of its time limit.
    pub(crate) fn expected_end(&self) -> Option<Timestamp> {
        if self.state() != RUNNING {
            return self.end();
        }
        self.start()?.checked_add(Duration::from_secs(self.limit_seconds?)).ok()
    }

    pub(crate) fn seconds(&self, now: &ZonedDateTime) -> u64 {
        let end = self.end().unwrap_or(now.timestamp());
        self.start().map_or(0, |start| end.duration_since(start).as_secs().try_into().unwrap_or(0))
    }

    /// The time limit less so many seconds.
    pub(crate) fn limit(&self, used: u64, write: fn(u64) -> String) -> String {
        self.limit_seconds.map_or("UNLIMITED".into(), |limit| write(limit.saturating_sub(used)))
    }

    /// `CODE:SIGNAL`.
    pub(crate) fn exit(&self) -> String {
        let (code, signal) =
            self.attempt().map_or((None, None), |attempt| (attempt.exit_code, attempt.signal));
        format!(
            "{}:{}",
            code.unwrap_or(i32::from(self.state() == FAILED && signal.is_none())),
            signal.unwrap_or(0)
        )
    }

    /// The exit code of `sbatch --wait`.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        let code = self.attempt().and_then(|attempt| u8::try_from(attempt.exit_code?).ok());
        code.unwrap_or(0).max(u8::from(!self.job.has_succeeded()))
    }
}

/// An amount, rounded up.
fn whole(amount: &serde_json::Number) -> u64 {
    amount.as_f64().map_or(0, |amount| amount.ceil() as u64)
}

pub(crate) fn time(time: Option<Timestamp>, now: &ZonedDateTime, default: &str) -> String {
    time.map_or(default.into(), |time| values::local_time(time, now))
}

/// Joins neighbouring tasks of an array that wait for their first start for the same reason.
pub(crate) fn grouped(records: Vec<Record>) -> Vec<Record> {
    let mut lines: Vec<Record> = Vec::new();
    for record in records {
        let waiting = record.task.filter(|_| record.state() == PENDING && record.job.attempts.is_empty());
        match (waiting, lines.last_mut()) {
            (Some(task), Some(last))
                if !last.group.is_empty()
                    && last.array() == task.array
                    && last.reason() == record.reason() =>
            {
                last.group.push(task.index);
            }
            _ => lines.push(Record { group: waiting.iter().map(|task| task.index).collect(), ..record }),
        }
    }
    lines
}
