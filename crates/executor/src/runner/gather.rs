//! Gathers the program and the surroundings of a job. All that looks at the job's paths runs on a thread of its own.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use protocol::JobSpec;
use protocol::hung_folders::{ENVIRONMENTS, named_paths};
use protocol::sbatch::ChangedFields;

use super::run_error::{MeantFolder, NotStarted, RunError, unanswered};
use super::scratch::LINKS_FOLDER;
use super::settings::SCRIPTS;
use super::shares::WatchedPaths;
use super::shares::very_folder::FolderMatch;
use super::{Assignment, Runner};
use crate::os::search::{is_folder, is_program};
use crate::plan::launcher::{Refusal, Sandbox, resolved};
use crate::plan::payload::PYTHON;
use crate::plan::preload::Caller;
use crate::plan::{Inputs, Limits, PayloadKind, Program, Surroundings, Variables, conda, is_shell_name};

/// Tells the runner of a Python call which variables to mask in its encoded summary. Their names are separated by `=`.
const SECRETS_VARIABLE: &str = "_UNDERSTUDY_SECRETS";

type Gathered = Result<(Program, Surroundings), RunError>;

impl Runner {
    /// The absolute paths that must answer for the job to start: those that it names, then those of this node. Touches none of them.
    pub(super) fn needed_paths(&self, spec: &JobSpec, kind: PayloadKind) -> Vec<String> {
        let mut paths: Vec<String> = named_paths(spec).into_iter().map(String::from).collect();
        if let Some(command) = self.settings.class(&spec.class).command.first() {
            paths.push(command.clone());
        } else if spec.extensions.image.is_none() {
            let name = kind.interpreter();
            paths.extend(client_programs(spec).iter().map(|folder| format!("{folder}/{name}")));
            paths.extend(self.account.known(name).get().cloned());
        }
        paths.extend(self.settings.isolation.needed_paths(spec));
        paths.retain(|path| path.starts_with('/'));
        paths
    }

    /// Runs [`Self::gather`] on a thread of its own, unless the job needs only programs of the system.
    pub(super) async fn gather_apart(self: &Arc<Self>, job: &Assignment, paths: &WatchedPaths) -> Gathered {
        // That saves most short jobs two switches between threads.
        let is_isolated = self.settings.isolation.enabled || job.spec.extensions.image.is_some();
        let is_local = !is_isolated && self.account.has_system_tmpdir() && paths.are_system_programs();
        // A link among those programs may lead to a share.
        let is_file = |path| std::fs::symlink_metadata(path).is_ok_and(|found| found.is_file());
        if is_local && named_paths(&job.spec).into_iter().all(is_file) {
            return self.gather(job);
        }
        let (runner, own_job, began) = (Arc::clone(self), job.clone(), Instant::now());
        let looked = paths.look(move || runner.gather(&own_job)).await;
        let gathered = looked.map_err(|why| unanswered(&job.spec, why))??;
        paths.note_start(began.elapsed());
        Ok(gathered)
    }

    /// Blocks while a path of the job does not answer.
    fn gather(&self, job: &Assignment) -> Gathered {
        let spec = &job.spec;
        let command = &self.settings.class(&spec.class).command;
        let sandbox = self.check(job)?;
        // What an image contains shows only inside.
        let has_image = spec.extensions.image.is_some();
        let is_there = |path: &str| {
            sandbox
                .as_ref()
                .map_or_else(|| is_program(path), |sandbox| has_image || sandbox.has_program(path))
        };
        let program = Program::of_job(spec, command, is_there);
        // A configured command and an image have their own programs.
        let has_user_programs = command.is_empty() && !has_image;
        let folders = if has_user_programs { client_programs(spec) } else { Vec::new() };
        let interpreter = command
            .first()
            .cloned()
            .or_else(|| self.interpreter(spec, program.kind, &folders, sandbox.as_ref()));
        let unserved = || RunError::invalid(format!("this node does not serve the class {:?}", spec.class));
        let is_missing = |folder: &&String| match &sandbox {
            Some(sandbox) => !sandbox.has_program(&format!("{folder}/python3")),
            None => !is_folder(folder),
        };
        let may_run_python = program.runs_python || program.kind == PayloadKind::Chunk;
        let limits = self.limits(job);
        let mut around = Surroundings {
            variables: self.variables(spec, &folders, sandbox.as_ref()),
            interpreter: interpreter.ok_or_else(unserved)?,
            missing_programs: folders.first().filter(|_| may_run_python).filter(is_missing).cloned(),
            threads: (spec.cpu_milli > 0).then(|| spec.cpu_milli.div_ceil(1_000).to_string()),
            caller: Caller::of(spec, limits.memory_bytes),
            inputs: Inputs {
                stdin: if command.is_empty() { spec.stdin.clone() } else { Some(spec.payload.clone()) },
                files: spec.extensions.files.clone(),
                executables: spec.extensions.executables.clone(),
                prepared: None,
            },
            limits,
            is_interactive: spec.extensions.interactive,
            sbatch_fields: ChangedFields::of(spec).filter(|_| program.kind == PayloadKind::Sbatch),
            workdir: sandbox.as_ref().and_then(Sandbox::real_workdir),
            sandbox,
            ..Surroundings::default()
        };
        let is_of_member = self.settings.is_of_account && spec.account() != protocol::accounts::GUEST;
        around.shares_account = !is_of_member;
        let lacks_home = spec.extensions.node_home && !around.variables.contains_key("HOME");
        if is_of_member && around.sandbox.is_none() && (lacks_home || program.kind == PayloadKind::Sbatch) {
            around.missing_home = std::env::var("HOME").ok();
        }
        // A sandbox hides the links, and the socket of Docker's daemon.
        if around.sandbox.is_none() {
            around.workdir = spec.extensions.workdir.as_ref().map(|folder| resolved(Path::new(folder)));
            around.docker =
                self.docker.as_ref().map(|link| link.job(job.attempt, around.limits.memory_bytes));
            around.slurm_links =
                self.scratch.attempts.with_file_name(LINKS_FOLDER).to_str().map(String::from);
        }
        self.fix_variables(job, &mut around);
        if has_user_programs {
            conda::activate(spec, &mut around);
        }
        Ok((program, around))
    }

    /// Refuses a job that cannot run here, and returns its sandbox.
    fn check(&self, job: &Assignment) -> Result<Option<Sandbox>, RunError> {
        let spec = &job.spec;
        if spec.extensions.packages.is_some() && !self.settings.class(&spec.class).command.is_empty() {
            return Err(RunError::invalid(format!(
                "the class {:?} runs a command of its node's settings, which cannot have packages; use the class sh or python",
                spec.class
            )));
        }
        if spec.extensions.interactive && !self.settings.class(&spec.class).command.is_empty() {
            let error = format!(
                "the class {:?} runs a command of its node's settings, which cannot be interactive",
                spec.class
            );
            return Err(RunError::invalid(error));
        }
        let sandbox = match self.launchers.sandbox(spec, &job.resources, &self.settings.gpus) {
            Ok(sandbox) => sandbox,
            Err(Refusal::Invalid(error)) => return Err(RunError::invalid(error)),
            Err(Refusal::Lacks(what)) => return Err(RunError::NotStarted(NotStarted::Protection(what))),
        };
        let Some(path) = spec.extensions.workdir.clone() else { return Ok(sandbox) };
        if !is_folder(&path) {
            return Err(RunError::NotStarted(NotStarted::folder(path)));
        }
        if let Some(id) = spec.bound_folder()
            && FolderMatch::of(&path, id, &self.settings.node_name) == FolderMatch::Other
        {
            return Err(RunError::NotStarted(NotStarted::OtherFolder(MeantFolder {
                path,
                id: Arc::clone(id),
            })));
        }
        Ok(sandbox)
    }

    /// The interpreter of a script's class, if the node serves that. One in `folders` goes first.
    fn interpreter(
        &self,
        spec: &JobSpec,
        kind: PayloadKind,
        folders: &[String],
        sandbox: Option<&Sandbox>,
    ) -> Option<String> {
        let name = kind.interpreter();
        if !self.settings.allow.contains(&spec.class) || !SCRIPTS.contains(&(&spec.class, name)) {
            return None;
        }
        let mut of_user = folders.iter().map(|folder| format!("{folder}/{name}"));
        match sandbox {
            Some(sandbox) => sandbox.find_program(name, folders).or_else(|| Some(name.into())),
            None => of_user.find(|path| is_program(path)).or_else(|| self.account.interpreter(name)),
        }
    }

    /// Those of the account, over them those of the user, and then the job's own. `folders` come first in `PATH`.
    fn variables(&self, spec: &JobSpec, folders: &[String], sandbox: Option<&Sandbox>) -> Variables {
        let mut env = self.account.variables();
        if sandbox.is_some() {
            env.retain(|name, _| name != "HOME" && name != "TMPDIR");
        }
        if sandbox.is_some_and(Sandbox::has_image) {
            env.remove("PATH");
            env.extend(private_env(spec).filter(|(name, _)| is_shell_name(name)));
        } else {
            env.extend(private_env(spec));
            env.extend(spec.extensions.client_env.clone());
        }
        if spec.extensions.node_home && sandbox.is_none() {
            let home = self.settings.scratch.parent().and_then(|data| self.account.home(data));
            env.extend(home.map(|home| ("HOME".to_owned(), home)));
        }
        if let Some(path) = env.get_mut("PATH").filter(|_| !folders.is_empty()) {
            *path = format!("{}:{path}", folders.join(":"));
        }
        env.extend(spec.env.clone());
        self.settings.gpus.add_to(&mut env, spec, sandbox.is_some());
        env
    }

    /// Adds the variables of the operator and of the attempt.
    fn fix_variables(&self, job: &Assignment, around: &mut Surroundings) {
        around.fixed.extend(self.settings.gpus.fixed_name(&job.spec).map(String::from));
        for (name, value) in self.settings.class(&job.spec.class).env.iter().chain(&job.resources) {
            around.fix(name, value.clone());
        }
        around.fix("UNDERSTUDY_JOB", job.attempt.job.to_string());
        around.fix("UNDERSTUDY_ATTEMPT", job.attempt.attempt.to_string());
        if job.spec.class == PYTHON {
            around.fix(SECRETS_VARIABLE, Vec::from_iter(job.spec.extensions.secrets.clone()).join("="));
        }
    }

    fn limits(&self, Assignment { attempt, spec, .. }: &Assignment) -> Limits {
        let class_bytes = self.settings.class(&spec.class).memory_bytes.unwrap_or(0);
        // An attempt may be started again, and its old cgroup may not have been removed.
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let named = |jobs| (jobs, format!("{}.{}.{serial}", attempt.job, attempt.attempt));
        Limits {
            memory_bytes: if spec.memory_bytes > 0 { spec.memory_bytes } else { class_bytes },
            cgroup: self.scratch.cgroups.clone().map(named),
            open_files: system::open_files::limit_at_start(),
            nice: spec.extensions.nice,
            shell: spec.extensions.client_shell.filter(|_| self.settings.is_of_account),
            kill_grace: spec.extensions.kill_grace_ms.map(Duration::from_millis),
            kill_after: spec.extensions.kill_after_ms.map(Duration::from_millis),
            is_ephemeral: self.settings.is_ephemeral,
        }
    }
}

/// A job that is submitted from within another one may bring variables that describe that one.
pub(crate) fn private_env(spec: &JobSpec) -> impl Iterator<Item = (String, String)> {
    let variables = spec.extensions.private_env.iter().flat_map(protocol::PrivateEnv::variables);
    variables
        .filter(|(name, _)| !name.starts_with("UNDERSTUDY_JOB_"))
        .map(|(name, value)| (name.into(), value.into()))
}

/// Returns the folders with programs of the environments that were active where the user typed a command. None if the job sets
/// its own `PATH`.
fn client_programs(spec: &JobSpec) -> Vec<String> {
    let is_own = |name: &str| spec.env.contains_key(name);
    let named = ENVIRONMENTS.iter().filter(|name| !is_own("PATH") && !is_own(name));
    let folders = named.filter_map(|name| spec.extensions.client_env.get(*name));
    let folders = folders.filter(|folder| folder.starts_with('/') && !folder.contains(':'));
    folders.map(|folder| format!("{}/bin", folder.trim_end_matches('/'))).collect()
}
