//! From the options of `sbatch` or `srun` to the body of a submission.

use std::collections::{BTreeMap, BTreeSet};

use api_types::Node;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::ZonedDateTime;
use serde_json::{Value, json};

use crate::choice::{Choice, WholeNode};
use crate::dependency::Parents;
use crate::ignored::Ignored;
use crate::launch::{EXPORT_VARIABLE, Files, Launch, TASK_VARIABLE, Warning, default_output};
use crate::options::{Options, split};
use crate::record::label;
use crate::sbatch::{self, MEMORY};
use crate::{Refusal, Result, Variables, array, nodes, scontrol, values, variables};

/// Slurm's default for `KillWait`.
pub(crate) const KILL_GRACE_SECONDS: u64 = 30;
/// Most bytes of a user and a name in the key of a shared limit, which has 200 bytes.
const SINGLETON_KEY_BYTES: usize = 160;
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
    /// The value of that field of the job.
    pub client_shell: Option<Value>,
    pub environment: Variables,
    /// Called only for `--begin`, because the search for the time zone reads all folders of its database.
    pub now: fn() -> ZonedDateTime,
    /// Whether warnings of ignored options go to the job's file, because no terminal shows them.
    pub warns_in_file: bool,
    /// A further warning for that file.
    pub unseen_warning: Option<api_types::Warning>,
}

impl Origin {
    /// The variables that `--export` chooses from.
    fn inherited(&self) -> Variables {
        let mut environment = self.environment.clone();
        if variables::describe_a_job(&environment) {
            environment.retain(|name, _| {
                name != "CUDA_VISIBLE_DEVICES" && !OF_ONE_JOB.iter().any(|start| name.starts_with(start))
            });
        }
        environment
    }
}

/// What a job runs.
pub struct Work {
    /// The job's name without `--job-name`.
    pub name: String,
    /// For `srun` it is only shown.
    pub script: Vec<u8>,
    /// Those of the script, or of `srun`.
    pub arguments: Vec<String>,
    /// The standard input of `srun`. `None` for `sbatch` and `salloc`.
    pub step_input: Option<Vec<u8>>,
    /// The job gets the streams of its client, as with `salloc` and `srun --pty`.
    pub is_interactive: bool,
}

/// What a job reserves.
#[derive(Debug)]
pub(crate) struct Needs {
    pub(crate) tasks: Option<u32>,
    pub(crate) cpus: u32,
    pub(crate) mebibytes: u64,
    pub(crate) resources: BTreeMap<String, u32>,
    pub(crate) gpu_models: BTreeSet<String>,
}

/// An item of `--gres`.
pub(crate) struct Resource {
    pub(crate) name: String,
    pub(crate) model: Option<String>,
    pub(crate) count: u32,
}

/// Reads `gpu:a100:2`, `gpu:2` or `gpu`.
pub(crate) fn resource(text: &str) -> Option<Resource> {
    let parts: Vec<&str> = without_gres(text).split(':').collect();
    let (model, count) = match parts[1..] {
        [] => (None, 1),
        [model] if model.starts_with(char::is_alphabetic) => (Some(model), 1),
        [count] => (None, count.parse().ok()?),
        [model, count] => (Some(model), count.parse().ok()?),
        _ => return None,
    };
    let model = model.filter(|model| !model.is_empty() && count > 0);
    Some(Resource { name: parts[0].into(), model: model.map(String::from), count })
}

fn without_gres(item: &str) -> &str {
    item.trim_start_matches("gres:").trim_start_matches("gres/")
}

fn gres_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|item| !item.eq_ignore_ascii_case("none"))
}

impl Needs {
    /// `whole` is the size of a node, for `--exclusive`.
    fn of(options: &Options, whole: WholeNode) -> Result<Self> {
        let listed = |text: &str| gres_items(text).map(resource).collect();
        let mut asked: Vec<Resource> = options.read("gres", listed)?.unwrap_or_default();
        let tasks = sbatch::tasks(options)?;
        for (option, times) in [("gpus-per-task", tasks.unwrap_or(1)), ("gpus-per-node", 1), ("gpus", 1)] {
            if let Some(gpus) = options.read(option, |text| resource(&format!("gpu:{text}")))? {
                asked.push(Resource { count: gpus.count.saturating_mul(times), ..gpus });
            }
        }
        let mut resources = BTreeMap::new();
        let mut gpu_models = BTreeSet::new();
        for Resource { name, model, count } in asked {
            gpu_models.extend(model.filter(|_| name == "gpu"));
            resources.insert(name, count);
        }
        resources.retain(|_, count| *count > 0);
        let gpus = resources.get("gpu").copied();
        let for_gpus =
            |option| Ok(options.count(option)?.zip(gpus).map(|(each, gpus)| each.saturating_mul(gpus)));
        let tasks = tasks.or(for_gpus("ntasks-per-gpu")?);
        let cpus = tasks.unwrap_or(1).saturating_mul(options.count("cpus-per-task")?.unwrap_or(1));
        let cpus = cpus.max(for_gpus("cpus-per-gpu")?.unwrap_or(0)).max(if options.has("exclusive") {
            whole.cpus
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
        // `--exclusive=user` only keeps others away.
        if options.has("exclusive") && options.text("exclusive").is_none() && whole.gpus > gpus.unwrap_or(0) {
            resources.insert("gpu".into(), whole.gpus);
        }
        Ok(Self { tasks, cpus, mebibytes, resources, gpu_models })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.mebibytes.saturating_mul(1 << 20)
    }
}

/// Whether [`Request::new`] needs the nodes. Most submissions save that question.
pub fn depends_on_nodes(options: &Options) -> Result<bool> {
    sbatch::check_one_node(options)?;
    let needs = Needs::of(options, WholeNode::default())?;
    let is_smallest = needs.cpus == 1 && needs.mebibytes == 0 && needs.resources.is_empty();
    Ok(!is_smallest
        || options.last_of(&["partition", "constraint", "exclusive", "exclude", "nodelist"]).is_some())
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
        let least = Needs::of(options, WholeNode::default())?;
        let choice = Choice::of(options, &least, nodes)?;
        let needs = Needs::of(options, choice.whole_node(&least))?;
        choice.check(&needs)?;
        let (tasks, tasks_at_once) = array_of(options)?;
        let mut ignored =
            Ignored::new([sbatch::SBATCH.ignored_in(options), choice.ignored].concat(), options);
        // Only the job of `sbatch` has a file. The standard error of the others is that of their command.
        let is_batch = work.step_input.is_none() && !work.is_interactive;
        if is_batch {
            ignored.add_of_script(options, &work.script, &origin.environment);
        }
        let mut launch = launch(options, work, origin, &needs, &tasks)?;
        if options.has("signal") && launch.warning.is_none() {
            ignored.add_lone_signal();
        }
        if origin.warns_in_file && is_batch {
            launch.unseen_warnings = ignored.noticeable();
        }
        launch.unseen_warnings.extend(origin.unseen_warning.clone().filter(|_| is_batch));
        let environment = origin.inherited();
        let mut private_env = sbatch::exported(options, &environment);
        let mut arguments = work.arguments.clone();
        // Every reader sees the arguments of a job.
        if launch.is_step && options.given.iter().any(|(name, list)| *name == "export" && list.contains('='))
        {
            private_env.insert(EXPORT_VARIABLE.into(), options.text("export").unwrap_or("ALL").into());
            let mut shown = sbatch::SRUN.parse(&arguments)?;
            shown.given.retain(|(name, _)| *name != "export");
            arguments = sbatch::SRUN.words(&shown);
        }
        // `srun` changes the folder on the node.
        let workdir = match options.text("chdir").filter(|_| !launch.is_step) {
            Some(folder) if folder.starts_with('/') => folder.into(),
            Some(folder) => format!("{}/{folder}", origin.folder.trim_end_matches('/')),
            None => origin.folder.clone(),
        };
        let mut fields = json!({
            "class": "sh", "payload_base64": STANDARD.encode(launch.payload(&work.script)), "args": arguments,
            "workdir": workdir, "user": origin.user, "private_env": private_env,
            "labels": labels(options, &launch, &needs, tasks_at_once, &ignored), "requires": choice.requires,
            "cpu": needs.cpus, "resources": needs.resources, "held": options.has("hold"), "credential": true,
            "max_attempts": 1, "at_most_once": options.last_of(&["requeue", "no-requeue"]) == Some("no-requeue"),
            "kill_grace": format!("{KILL_GRACE_SECONDS}s"), "lost_after": "auto", "whole_output": launch.is_step,
        });
        let begin = options.read("begin", |text| values::moment(text, &(origin.now)(), true))?;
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
        if let Some(shell) = &origin.client_shell {
            fields[protocol::client_shell::FIELD] = shell.clone();
        }
        if work.is_interactive {
            fields["interactive"] = true.into();
            fields.as_object_mut().and_then(|fields| fields.remove("stdin_base64"));
        }
        // Nodes before 0.5.0 refuse these fields, even empty ones.
        for (name, names) in [("nodes", choice.wanted), ("exclude_nodes", choice.excluded)] {
            if !names.is_empty() {
                fields[name] = names.into();
            }
        }
        Ok(Self { fields, tasks, tasks_at_once, ignored })
    }

    /// Whether the body is a batch.
    #[must_use]
    pub fn is_array(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// The job's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.fields["labels"]["name"].as_str().unwrap_or_default()
    }

    /// The folder in which the job runs.
    #[must_use]
    pub fn workdir(&self) -> &str {
        self.fields["workdir"].as_str().unwrap_or_default()
    }

    /// The body of a job that waits for these parents. No other submission may have the same `key`.
    #[must_use]
    pub fn body(mut self, parents: &Parents, key: &str) -> Value {
        self.fields["after"] = parents.after(None);
        if !self.is_array() {
            // Singletons that are submitted at the same moment do not find each other as parents.
            if parents.is_singleton {
                let mut key =
                    format!("singleton-{}-{}", self.fields["user"].as_str().unwrap_or_default(), self.name());
                while key.len() > SINGLETON_KEY_BYTES {
                    key.pop();
                }
                self.fields["limits"] = json!({"key": key, "concurrency": 1});
            }
            return self.fields;
        }
        if let Some(most) = self.tasks_at_once {
            self.fields["limits"] = json!({"key": format!("array-{key}"), "concurrency": most});
        }
        let job = |(position, index): (usize, &u32)| {
            let labels = json!({label::TASK: index.to_string(), label::POSITION: position.to_string()});
            let mut job = json!({"labels": labels, "env": {TASK_VARIABLE: format!("{index} {position}")}});
            if parents.differ_by_task() {
                job["after"] = parents.after(Some(*index));
            }
            job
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
        ("CLUSTER_NAME", Some(scontrol::CLUSTER_NAME.into())),
        ("JOB_DEPENDENCY", text("dependency")),
        ("NTASKS_PER_CORE", text("ntasks-per-core")),
        ("NTASKS_PER_GPU", text("ntasks-per-gpu")),
        ("THREADS_PER_CORE", text("threads-per-core")),
        ("CPUS_PER_GPU", text("cpus-per-gpu")),
        ("GPUS", text("gpus")),
        ("GPUS_PER_NODE", text("gpus-per-node")),
        ("GPUS_PER_TASK", text("gpus-per-task")),
        ("MEM_PER_GPU", memory("mem-per-gpu")),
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
        files: if is_step || work.is_interactive { Files::default() } else { files },
        is_step,
        is_interactive: work.is_interactive,
        unseen_warnings: Vec::new(),
        variables: variables.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect(),
    })
}

/// What the job has asked of its node, as `squeue` shows it.
fn gres_label(options: &Options) -> Option<String> {
    let mut items = Vec::from_iter(options.text("gpus-per-node").map(|gpus| format!("gres:gpu:{gpus}")));
    for item in options.text("gres").into_iter().flat_map(gres_items) {
        items.push(format!("gres:{}", without_gres(item)));
    }
    (!items.is_empty()).then(|| items.join(","))
}

/// What `squeue` and `sacct` show, as it was asked for. Before 0.8.0, lists of jobs lack most fields.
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
        (label::GRES, gres_label(options)),
        (label::IGNORED, ignored.label()),
    ];
    as_given.into_iter().chain(derived).filter_map(|(name, value)| Some((name, value?))).collect()
}
