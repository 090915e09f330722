//! What the runner on the node gets: the payload of a job, and the variables and file names that follow from it.

use protocol::sbatch::ChangedFields;
use serde::{Deserialize, Serialize};

use crate::options::{Options, split};
use crate::{Result, Variables};

/// The hidden subcommand that runs a payload.
pub const RUNNER: &str = "slurm-job";
/// The variable with the index of an array task and its position in the batch.
pub const TASK_VARIABLE: &str = "UNDERSTUDY_SLURM_TASK";
/// The private variable with the `--export` of an `srun` that has submitted its job, if that has values.
pub const EXPORT_VARIABLE: &str = "UNDERSTUDY_SLURM_EXPORT";
/// Slurm looks at time limits this often, so a signal that is due before the start comes then.
const OVERDUE_SIGNAL_SECONDS: u64 = 30;
/// What `%a` is outside an array.
const NO_TASK: u32 = u32::MAX - 1;
/// Most digits to which a number in a file name is padded.
const MAX_DIGITS: usize = 10;
/// Signals in the order of their numbers, from 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG XCPU";

/// How a script is run. Jobs outlast an update, so fields may only be added.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Launch {
    /// The job's name.
    pub name: String,
    /// Who submitted it.
    pub user: String,
    /// That of `sbatch`.
    pub umask: u32,
    /// All cores of the job.
    pub cpus: u32,
    /// `--ntasks`, or 1.
    pub tasks: u32,
    /// The time limit.
    pub seconds: Option<u64>,
    /// `--signal`.
    pub warning: Option<Warning>,
    /// The script's standard streams.
    pub files: Files,
    /// Instead of the script, `srun` runs with the job's arguments.
    pub is_step: bool,
    /// The job has the streams of `salloc` or `srun --pty`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_interactive: bool,
    /// Warnings that no terminal has shown. They begin the file of standard error.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unseen_warnings: Vec<api_types::Warning>,
    /// What is known at the submission, without `SLURM_`.
    pub(crate) variables: Variables,
}

impl Launch {
    /// How many tasks `mpirun` starts. Without `--ntasks`, Slurm names as many as the cores allow.
    fn possible_tasks(&self) -> u32 {
        if self.variables.contains_key("NTASKS") {
            return self.tasks;
        }
        let each = self.variables.get("CPUS_PER_TASK").and_then(|count| count.parse().ok());
        self.cpus.checked_div(each.unwrap_or(1)).unwrap_or(1).max(1)
    }

    /// Takes over the values of a job that was updated, or retried with changes.
    pub fn adopt(&mut self, job: &ChangedFields) {
        self.set_limit(job.timeout_ms);
        let number = |name: &str| self.variables.get(name).and_then(|value| value.parse::<u64>().ok());
        let gpus = number("GPUS_ON_NODE").unwrap_or(0);
        let of_cores = number("MEM_PER_CPU").map(|each| each.saturating_mul(self.cpus.into()));
        let of_gpus = number("MEM_PER_GPU").map(|each| each.saturating_mul(gpus));
        let mebibytes = number("MEM_PER_NODE").or(of_cores).or(of_gpus).unwrap_or(0);
        let (has_other_cores, has_other_gpus) = (job.cpus != self.cpus, job.gpus != gpus);
        if job.memory_bytes.div_ceil(1 << 20) != mebibytes
            || (has_other_cores && of_cores.is_some())
            || (has_other_gpus && of_gpus.is_some())
        {
            self.variables.retain(|name, _| !name.starts_with("MEM_PER_"));
            self.set_count("MEM_PER_NODE", job.memory_bytes.div_ceil(1 << 20));
        }
        if has_other_cores {
            // The tasks share fewer cores, so that a plain `srun` still starts them.
            self.cpus = job.cpus.max(self.tasks);
            self.replace_count("CPUS_PER_TASK", (job.cpus / self.tasks.max(1)).max(1).into());
        }
        if has_other_gpus {
            self.set_count("GPUS_ON_NODE", job.gpus);
            self.replace_count("GPUS", job.gpus);
            self.replace_count("GPUS_PER_NODE", job.gpus);
            self.replace_count("GPUS_PER_TASK", job.gpus / u64::from(self.tasks.max(1)));
        }
        self.variables.extend(job.partition.clone().map(|names| ("JOB_PARTITION".into(), names)));
    }

    /// Sets a variable, or removes it for 0.
    fn set_count(&mut self, name: &str, count: u64) {
        self.variables.remove(name);
        self.variables.extend((count > 0).then(|| (name.into(), count.to_string())));
    }

    /// The same for one that only its option sets.
    fn replace_count(&mut self, name: &str, count: u64) {
        if self.variables.contains_key(name) {
            self.set_count(name, count);
        }
    }

    /// Changes the time limit. The signal keeps its distance from it.
    pub fn set_limit(&mut self, timeout_ms: Option<u64>) {
        if let (Some(warning), Some(limit)) = (&mut self.warning, self.seconds) {
            warning.before = warning.before.or(limit.checked_sub(warning.seconds));
        }
        self.seconds = timeout_ms.map(|ms| ms.div_ceil(1_000));
        if let (Some(warning), Some(limit)) = (&mut self.warning, self.seconds) {
            warning.seconds = signal_seconds(limit, warning.before.unwrap_or(0));
        }
    }

    /// The payload of a job of the class `sh`.
    pub(crate) fn payload(&self, script: &[u8]) -> Vec<u8> {
        [format!("{}# {}\n", api_types::SBATCH_FIRST_LINE, serde_json::json!(self)).as_bytes(), script]
            .concat()
    }

    /// Returns the launch and the script in a payload.
    #[must_use]
    pub fn of_payload(payload: &[u8]) -> Option<(Self, &[u8])> {
        let mut parts = payload.splitn(3, |byte| *byte == b'\n').skip(1);
        Some((serde_json::from_slice(parts.next()?.strip_prefix(b"#")?).ok()?, parts.next()?))
    }
}

/// A signal before the time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// Its number.
    pub signal: i32,
    /// Its time, from the start of the job.
    pub seconds: u64,
    /// Otherwise it goes to the tasks of `srun`.
    pub is_for_script: bool,
    /// Its distance from the time limit, once that has changed. A payload does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<u64>,
}

impl Warning {
    pub(crate) fn read(text: &str, limit_seconds: u64) -> Option<Self> {
        let text = text.to_uppercase();
        let (receiver, rest) = text.split_once(':').unwrap_or(("", &text));
        let (signal, before) = split(rest, '@');
        let is_meant = |(name, number): &(&str, i32)| {
            signal.trim_start_matches("SIG") == *name || signal.parse() == Ok(*number)
        };
        let (_, signal) = SIGNALS.split(' ').zip(1..).find(is_meant)?;
        let seconds = signal_seconds(limit_seconds, before.unwrap_or("60").parse().ok()?);
        let warning = Self { signal, seconds, is_for_script: receiver.contains('B'), before: None };
        receiver.trim_matches(['B', 'R']).is_empty().then_some(warning)
    }
}

/// The time of a signal that is to come so many seconds before the limit.
fn signal_seconds(limit: u64, before: u64) -> u64 {
    limit.checked_sub(before).filter(|seconds| *seconds > 0).unwrap_or(OVERDUE_SIGNAL_SECONDS)
}

/// Patterns of the files that replace standard streams.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Files {
    /// `--input`.
    pub input: Option<String>,
    /// `--output`.
    pub output: Option<String>,
    /// `--error`. By default it follows the output.
    pub error: Option<String>,
    /// `--open-mode`.
    pub appends: Option<bool>,
}

impl Files {
    /// The files that options name.
    pub fn of(options: &Options) -> Result<Self> {
        let file =
            |name| options.text(name).map(|file| if file == "none" { "/dev/null" } else { file }.into());
        let appends = options.read("open-mode", |mode| {
            matches!(mode, "append" | "a" | "truncate" | "t").then_some(mode.starts_with('a'))
        })?;
        Ok(Self { input: file("input"), output: file("output"), error: file("error"), appends })
    }
}

/// The pattern of the output file without `--output`.
pub(crate) fn default_output(is_array: bool) -> &'static str {
    if is_array { "slurm-%A_%a.out" } else { "slurm-%j.out" }
}

/// A task of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// The number of the array, which is that of its first job.
    pub array: u64,
    /// `SLURM_ARRAY_TASK_ID`.
    pub index: u32,
}

impl Task {
    /// The task that the job with this number is. A submission cannot know the array's number, so it names the position.
    #[must_use]
    pub fn of(number: u64, index: &str, position: &str) -> Option<Self> {
        Some(Self { array: number.checked_sub(position.parse().ok()?)?, index: index.parse().ok()? })
    }
}

/// A job on its node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Allocation {
    /// What was submitted.
    pub launch: Launch,
    /// The job's number.
    pub number: u64,
    /// Its place in an array.
    pub task: Option<Task>,
    /// The short name of the machine.
    pub host: String,
    /// The number of earlier attempts.
    pub restarts: u32,
}

impl Allocation {
    /// The variables of the script.
    #[must_use]
    pub fn variables(&self) -> Variables {
        let Self { launch, number, host, .. } = self;
        let mut all = launch.variables.clone();
        let mut set = |names: &str, value: &dyn ToString| {
            all.extend(names.split(' ').map(|name| (name.into(), value.to_string())))
        };
        set("JOB_ID JOBID", number);
        set("JOB_NAME", &launch.name);
        set("JOB_USER", &launch.user);
        set("JOB_NODELIST NODELIST", host);
        set("JOB_NUM_NODES NNODES", &1);
        set("PROCID LOCALID NODEID GTIDS", &0);
        set("CPUS_ON_NODE JOB_CPUS_PER_NODE", &launch.cpus);
        set("TASKS_PER_NODE", &launch.possible_tasks());
        if self.restarts > 0 {
            set("RESTART_COUNT", &self.restarts);
        }
        if let Some(task) = self.task {
            set("ARRAY_JOB_ID", &task.array);
            set("ARRAY_TASK_ID", &task.index);
        }
        let all = all.into_iter().map(|(name, value)| (format!("SLURM_{name}"), value));
        all.chain([("SLURMD_NODENAME".into(), host.clone())]).collect()
    }

    /// Fills in a pattern for the script, or for the task of this rank in a step of `srun`.
    #[must_use]
    pub fn file_name(&self, pattern: &str, step: Option<u64>, rank: u32) -> String {
        if pattern.contains('\\') {
            return pattern.replace('\\', "");
        }
        let (mut name, mut rest) = (String::new(), pattern);
        while let Some((before, after)) = rest.split_once('%') {
            let (digits, tail) = after.split_at(after.bytes().take_while(u8::is_ascii_digit).count());
            let width = digits.parse().unwrap_or(0).min(MAX_DIGITS);
            let padded = |number: u64| format!("{number:0width$}");
            let mut tail = tail.chars();
            name += before;
            name += &match (tail.next(), step) {
                (Some('%'), _) => "%".into(),
                (Some('J'), Some(step)) => format!("{}.{step}", padded(self.number)),
                (Some('j' | 'J'), _) => padded(self.number),
                (Some('A'), _) => padded(self.task.map_or(self.number, |task| task.array)),
                (Some('a'), _) => padded(self.task.map_or(NO_TASK, |task| task.index).into()),
                (Some('s'), _) => step.map_or("batch".into(), padded),
                (Some('t'), _) => padded(rank.into()),
                (Some('n'), _) => padded(0),
                (Some('N'), _) => self.host.clone(),
                (Some('u'), _) => self.launch.user.clone(),
                (Some('x'), _) => self.launch.name.clone(),
                (other, _) => format!("%{digits}{}", String::from_iter(other)),
            };
            rest = tail.as_str();
        }
        name + rest
    }
}
