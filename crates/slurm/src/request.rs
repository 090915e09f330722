//! From the options of `sbatch` or `srun` to the body of a submission.

use std::collections::BTreeMap;

use api_types::Node;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::ZonedDateTime;
use serde_json::{Value, json};

use crate::ignored::Ignored;
use crate::launch::{Files, Launch, TASK_VARIABLE, Warning, default_output};
use crate::options::{Options, split};
use crate::record::label;
use crate::sbatch::{self, MEMORY};
use crate::selection::Id;
use crate::{Refusal, Result, Variables, array, nodes, values};

/// Slurm's default for `KillWait`.
pub(crate) const KILL_GRACE_SECONDS: u64 = 30;
/// Beginnings of the variables that describe a job. One that it submits does not inherit them.
const OF_ONE_JOB: [&str; 7] = [
    "SLURM_",
    "SLURMD_",
    "UNDERSTUDY_JOB",
    "UNDERSTUDY_ATTEMPT",
    "UNDERSTUDY_DIR",
    "UNDERSTUDY_RESOURCE_",
    "UNDERSTUDY_SLURM_",
];

/// Who submits, where and when.
#[expect(missing_docs, reason = "the names say it")]
pub struct Origin {
    pub user: String,
    pub host: String,
    pub folder: String,
    pub umask: u32,
    pub environment: Variables,
    pub now: ZonedDateTime,
    /// Whether warnings of ignored options go to the job's file, because no terminal shows them.
    pub warns_in_file: bool,
}

/// What a job runs.
pub struct Work {
    /// The job's name without `--job-name`.
    pub name: String,
    /// For `srun` it is only shown.
    pub script: Vec<u8>,
    /// Those of the script, or of `srun`.
    pub arguments: Vec<String>,
    /// The standard input of `srun`. `None` for `sbatch`.
    pub step_input: Option<Vec<u8>>,
}

/// What a job reserves.
#[derive(Debug)]
pub(crate) struct Needs {
    pub(crate) tasks: Option<u32>,
    pub(crate) cpus: u32,
    pub(crate) mebibytes: u64,
    pub(crate) resources: BTreeMap<String, u32>,
}

/// Reads `gpu:a100:2`, `gpu:2` or `gpu`.
fn resource(text: &str) -> Option<(String, u32)> {
    let parts: Vec<&str> = text.trim_start_matches("gres:").trim_start_matches("gres/").split(':').collect();
    let count = match parts[1..] {
        [] => 1,
        [model] if model.starts_with(char::is_alphabetic) => 1,
        [count] | [_, count] => count.parse().ok()?,
        _ => return None,
    };
    Some((parts[0].into(), count))
}

impl Needs {
    /// `most_cpus` are those of `--exclusive`.
    fn of(options: &Options, most_cpus: u32) -> Result<Self> {
        let listed = |text: &str| {
            text.split(',').filter(|item| !item.eq_ignore_ascii_case("none")).map(resource).collect()
        };
        let mut resources: BTreeMap<String, u32> = options.read("gres", listed)?.unwrap_or_default();
        let tasks = sbatch::tasks(options)?;
        for (option, times) in [("gpus-per-task", tasks.unwrap_or(1)), ("gpus-per-node", 1), ("gpus", 1)] {
            let gpus = options.read(option, |text| resource(&format!("gpu:{text}")))?;
            resources.extend(gpus.map(|(name, count)| (name, count.saturating_mul(times))));
        }
        resources.retain(|_, count| *count > 0);
        let gpus = resources.get("gpu").copied();
        let for_gpus =
            |option| Ok(options.count(option)?.zip(gpus).map(|(each, gpus)| each.saturating_mul(gpus)));
        let tasks = tasks.or(for_gpus("ntasks-per-gpu")?);
        let cpus = tasks.unwrap_or(1).saturating_mul(options.count("cpus-per-task")?.unwrap_or(1));
        let cpus = cpus.max(for_gpus("cpus-per-gpu")?.unwrap_or(0)).max(if options.has("exclusive") {
            most_cpus
        } else {
            0
        });
        let memory = options.last_of(&MEMORY).unwrap_or_default();
        let times = match memory {
            "mem-per-cpu" => cpus,
            "mem-per-gpu" => gpus.unwrap_or(0),
            _ => 1,
        };
        let mebibytes = options.read(memory, values::mebibytes)?.unwrap_or(0).saturating_mul(times.into());
        Ok(Self { tasks, cpus, mebibytes, resources })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.mebibytes.saturating_mul(1 << 20)
    }
}

/// Whether [`Request::new`] needs the nodes. Most submissions save that question.
pub fn depends_on_nodes(options: &Options) -> Result<bool> {
    sbatch::check_one_node(options)?;
    let needs = Needs::of(options, 0)?;
    let is_smallest = needs.cpus == 1 && needs.mebibytes == 0 && needs.resources.is_empty();
    Ok(!is_smallest || options.last_of(&["partition", "constraint", "exclusive"]).is_some())
}

/// The jobs of `--dependency`, each with the end that it must have.
pub fn dependencies(options: &Options) -> Result<Vec<(Id, &'static str)>> {
    let (mut all, mut on) = (Vec::new(), "ended");
    for word in options.text("dependency").into_iter().flat_map(|text| text.split([',', ':'])) {
        match word {
            "afterok" => on = "succeeded",
            "afterany" => on = "ended",
            "afternotok" => on = "unsuccessful",
            _ if word.starts_with(char::is_alphabetic) || word.contains('?') => {
                return Err(Refusal(
                    "--dependency: A dependency must be afterok, afterany or afternotok.".into(),
                ));
            }
            _ => all.push((Id::read(word).map_err(|why| Refusal(format!("--dependency: {}", why.0)))?, on)),
        }
    }
    options.read("dependency", |_| all.first().map(drop))?;
    Ok(all)
}

/// A job or an array, ready to be sent.
#[derive(Debug)]
pub struct Request {
    fields: Value,
    /// Empty unless it is an array.
    tasks: Vec<u32>,
    tasks_at_once: Option<u32>,
    /// Options without an effect on this cluster.
    pub ignored: Ignored,
}

impl Request {
    /// Checks the options against the nodes, as far as those are known.
    pub fn new(options: &Options, work: &Work, origin: &Origin, nodes: &[Node]) -> Result<Self> {
        sbatch::check_one_node(options)?;
        let choice = nodes::Choice::of(options, nodes)?;
        let needs = Needs::of(options, choice.most_cpus())?;
        choice.check(&needs)?;
        let (tasks, tasks_at_once) = array_of(options)?;
        let ignored = Ignored::new([sbatch::SBATCH.ignored_in(options), choice.ignored].concat(), options);
        let mut launch = launch(options, work, origin, &needs, &tasks)?;
        // The job of `srun` has no file: its standard error is that of `srun`.
        if origin.warns_in_file && !launch.is_step {
            launch.unseen_warnings = ignored.noticeable();
        }
        let mut environment = origin.environment.clone();
        if environment.contains_key("SLURM_JOB_ID") || environment.contains_key("UNDERSTUDY_JOB") {
            environment.retain(|name, _| {
                name != "CUDA_VISIBLE_DEVICES" && !OF_ONE_JOB.iter().any(|start| name.starts_with(start))
            });
        }
        // `srun` changes the folder on the node.
        let workdir = match options.text("chdir").filter(|_| !launch.is_step) {
            Some(folder) if folder.starts_with('/') => folder.into(),
            Some(folder) => format!("{}/{folder}", origin.folder.trim_end_matches('/')),
            None => origin.folder.clone(),
        };
        let mut fields = json!({
            "class": "sh", "payload_base64": STANDARD.encode(launch.payload(&work.script)), "args": work.arguments,
            "workdir": workdir, "user": origin.user, "private_env": sbatch::exported(options, &environment),
            "labels": labels(options, &launch, &needs, tasks_at_once, &ignored), "requires": choice.requires,
            "cpu": needs.cpus, "resources": needs.resources, "held": options.has("hold"), "credential": true,
            "max_attempts": 1, "at_most_once": options.last_of(&["requeue", "no-requeue"]) == Some("no-requeue"),
            "kill_grace": format!("{KILL_GRACE_SECONDS}s"), "lost_after": "auto", "whole_output": launch.is_step,
        });
        let begin = options.read("begin", |text| values::moment(text, &origin.now, true))?;
        for (name, value) in [
            ("memory", (needs.mebibytes > 0).then(|| format!("{}MiB", needs.mebibytes))),
            ("home", fields["private_env"]["HOME"].is_null().then(|| "node".into())),
            ("timeout", launch.seconds.map(|seconds| format!("{seconds}s"))),
            ("run_at", begin.map(|time| format!("{time:.0}"))),
            ("stdin_base64", work.step_input.as_ref().map(|input| STANDARD.encode(input))),
        ] {
            if let Some(value) = value {
                fields[name] = value.into();
            }
        }
        Ok(Self { fields, tasks, tasks_at_once, ignored })
    }

    /// Whether the body is a batch.
    #[must_use]
    pub fn is_array(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// The body with these items of `after`. No other submission may have the same `key`.
    #[must_use]
    pub fn body(mut self, after: Vec<Value>, key: &str) -> Value {
        self.fields["after"] = after.into();
        if !self.is_array() {
            return self.fields;
        }
        if let Some(most) = self.tasks_at_once {
            self.fields["limits"] = json!({"key": format!("array-{key}"), "concurrency": most});
        }
        let job = |(position, index): (usize, &u32)| {
            let labels = json!({label::TASK: index.to_string(), label::POSITION: position.to_string()});
            json!({"labels": labels, "env": {TASK_VARIABLE: format!("{index} {position}")}})
        };
        let jobs: Vec<Value> = self.tasks.iter().enumerate().map(job).collect();
        json!({"name": self.fields["labels"]["name"], "common": self.fields, "jobs": jobs})
    }
}

/// The tasks of `--array`, and how many may run at once.
fn array_of(options: &Options) -> Result<(Vec<u32>, Option<u32>)> {
    let read = |text: &str| {
        let (tasks, at_once) = split(text, '%');
        Some((
            Vec::from_iter(array::tasks(tasks)?),
            Some(at_once.unwrap_or("0").parse().ok()?).filter(|most| *most > 0),
        ))
    };
    let explain = |why: Refusal| {
        Refusal(format!("{} It takes up to {} tasks, such as 1,4-8:2%3.", why.0, array::MAX_TASKS))
    };
    Ok(options.read("array", read).map_err(explain)?.unwrap_or_default())
}

fn launch(options: &Options, work: &Work, origin: &Origin, needs: &Needs, tasks: &[u32]) -> Result<Launch> {
    let seconds = options.read("time", values::time_limit)?.filter(|seconds| *seconds > 0);
    let warning = options.read("signal", |text| Warning::read(text, seconds.unwrap_or(0)))?;
    let (mut files, is_step) = (Files::of(options)?, work.step_input.is_some());
    files.output.get_or_insert_with(|| default_output(!tasks.is_empty()).into());
    let (text, number) =
        (|name| options.text(name).map(String::from), |number: Option<u32>| Some(number?.to_string()));
    let memory = |name| {
        let given = options.text(name).filter(|_| options.last_of(&MEMORY) == Some(name));
        Some(values::mebibytes(given?)?.to_string())
    };
    let variables = [
        ("SUBMIT_DIR", Some(origin.folder.clone())),
        ("SUBMIT_HOST", Some(origin.host.clone())),
        ("JOB_PARTITION", text("partition").or(Some(nodes::DEFAULT_PARTITION.into()))),
        ("JOB_ACCOUNT", text("account")),
        ("JOB_QOS", text("qos")),
        ("NTASKS", number(needs.tasks)),
        ("NPROCS", number(needs.tasks)),
        ("NTASKS_PER_NODE", number(sbatch::tasks_per_node(options)?)),
        ("CPUS_PER_TASK", text("cpus-per-task")),
        ("GPUS_ON_NODE", number(needs.resources.get("gpu").copied())),
        ("MEM_PER_NODE", memory("mem")),
        ("MEM_PER_CPU", memory("mem-per-cpu")),
        ("ARRAY_TASK_MIN", number(tasks.first().copied())),
        ("ARRAY_TASK_MAX", number(tasks.last().copied())),
        ("ARRAY_TASK_STEP", number(tasks.first().map(|_| array::step(tasks)))),
        ("ARRAY_TASK_COUNT", tasks.first().map(|_| tasks.len().to_string())),
    ];
    Ok(Launch {
        name: text("job-name").unwrap_or_else(|| work.name.clone()),
        user: origin.user.clone(),
        umask: origin.umask,
        cpus: needs.cpus,
        tasks: needs.tasks.unwrap_or(1),
        seconds,
        warning: seconds.and(warning),
        files: if is_step { Files::default() } else { files },
        is_step,
        unseen_warnings: Vec::new(),
        variables: variables.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect(),
    })
}

/// Lists of jobs lack most fields, so the labels have all that `squeue` and `sacct` show.
fn labels(
    options: &Options,
    launch: &Launch,
    needs: &Needs,
    tasks_at_once: Option<u32>,
    ignored: &Ignored,
) -> BTreeMap<&'static str, String> {
    let as_given = ["account", "comment", "error", "output", "partition", "qos", "wckey"];
    let as_given = as_given.map(|name| (name, options.text(name).map(String::from)));
    let derived = [
        ("name", Some(launch.name.clone())),
        (label::CPUS, (needs.cpus > 1).then(|| needs.cpus.to_string())),
        (label::MEMORY, (needs.mebibytes > 0).then(|| values::size(needs.mebibytes))),
        (label::TIME, launch.seconds.map(values::duration)),
        (label::AT_ONCE, tasks_at_once.map(|most| most.to_string())),
        (label::IGNORED, ignored.label()),
    ];
    as_given.into_iter().chain(derived).filter_map(|(name, value)| Some((name, value?))).collect()
}
