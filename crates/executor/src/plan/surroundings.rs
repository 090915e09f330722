//! What has been gathered for a job, and how the runner of a chunk gets it for its items.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use protocol::client_shell::ClientShell;
use protocol::{Warning, numbering, sbatch};
use serde::{Deserialize, Serialize};

use super::preload::Caller;
use super::venv::Venv;
use super::{Activation, DockerJob, Sandbox, Variables};
use crate::os::search::find_program;

/// Grace period between TERM and KILL, unless the job names one.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_millis(protocol::limits::DEFAULT_KILL_GRACE_MS);
/// For the runner of `sbatch`.
const LINKS_VARIABLE: &str = "UNDERSTUDY_SLURM_LINKS";
const SBATCH_HOME_VARIABLE: &str = "UNDERSTUDY_SLURM_HOME";
// For the runner of a chunk. In a sandbox that is the program on disk, which may be of another release.
const FIXED_VARIABLE: &str = "_UNDERSTUDY_FIXED";
const THREADS_VARIABLE: &str = "_UNDERSTUDY_THREADS";
const VENV_VARIABLE: &str = "_UNDERSTUDY_VENV";
const SHELL_VARIABLE: &str = "_UNDERSTUDY_SHELL";
const MISSING_VARIABLE: &str = "_UNDERSTUDY_MISSING";
const HOME_VARIABLE: &str = "_UNDERSTUDY_MISSING_HOME";

/// All that a plan needs beside the program.
#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    /// Those of the account, the user, the job, its class and its conda environment.
    pub(crate) variables: Variables,
    /// The names of those that an item cannot override.
    pub(crate) fixed: BTreeSet<String>,
    /// Runs a script that names no other one. For a configured command, its program.
    pub(crate) interpreter: String,
    /// The folder `bin` of the user's environment, if the node lacks it.
    pub(crate) missing_programs: Option<String>,
    /// The home folder of a member, if the job asks for it and the node lacks it. The runner of `sbatch` looks itself.
    pub(crate) missing_home: Option<String>,
    /// The cores that the job has reserved.
    pub(crate) threads: Option<String>,
    /// Without links, since none is followed when results are read.
    pub(crate) workdir: Option<PathBuf>,
    pub(crate) sandbox: Option<Sandbox>,
    pub(crate) venv: Option<Venv>,
    pub(crate) activation: Option<Activation>,
    pub(crate) docker: Option<DockerJob>,
    /// Where the runner of `sbatch` keeps links to the node's program.
    pub(crate) slurm_links: Option<String>,
    /// For the same runner, if the job may differ from its payload.
    pub(crate) sbatch_fields: Option<sbatch::ChangedFields>,
    pub(crate) caller: Caller,
    /// A line `NAME=PATH` for each input that a Python call reads in the node's file store.
    pub(crate) shared_inputs: Option<String>,
    /// The program starts when its client has come, and has that client's streams.
    pub(crate) is_interactive: bool,
    /// The jobs of other people run under the same account.
    pub(crate) shares_account: bool,
    pub(crate) inputs: Inputs,
    pub(crate) limits: Limits,
    pub(crate) warnings: Vec<Warning>,
}

/// What the supervisor gives to a program.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Inputs {
    pub(crate) stdin: Option<Bytes>,
    pub(crate) files: BTreeMap<String, Bytes>,
    /// Files that begin with `#!` are executable anyway.
    pub(crate) executables: Vec<String>,
    /// A folder that the runner has filled. Its `work` becomes the program's folder, and its `stdin`, if any, the standard input.
    pub(crate) prepared: Option<PathBuf>,
}

/// What the supervisor enforces.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// For all processes together. 0 means no limit.
    pub(crate) memory_bytes: u64,
    /// Parent folder and name of the attempt's cgroup. `None` if the node cannot create cgroups.
    pub(crate) cgroup: Option<(PathBuf, String)>,
    /// `None` means the supervisor's own limit.
    pub(crate) open_files: Option<u64>,
    /// Added to the nice value that the program inherits.
    pub(crate) nice: u8,
    /// `None` means the umask and the stack of the supervisor.
    pub(crate) shell: Option<ClientShell>,
    /// Time between TERM and KILL. `None` means [`GRACE_PERIOD`].
    pub(crate) kill_grace: Option<Duration>,
    /// Running time after which a program that has got TERM gets KILL, whatever is left of its grace period.
    pub(crate) kill_after: Option<Duration>,
    /// True if an exit with 0 does not count when the supervisor gets a signal to stop at about the same time.
    pub(crate) is_ephemeral: bool,
}

impl Surroundings {
    pub(super) fn pass_to_sbatch(&self, env: &mut Variables) {
        env.extend(self.slurm_links.clone().map(|folder| (LINKS_VARIABLE.into(), folder)));
        env.extend(self.missing_home.clone().map(|folder| (SBATCH_HOME_VARIABLE.into(), folder)));
        env.extend(self.sbatch_fields.as_ref().map(|fields| (sbatch::FIELDS_VARIABLE.into(), fields.text())));
    }

    pub(super) fn pass_to_chunk(&self, env: &mut Variables) {
        for (name, value) in [
            (FIXED_VARIABLE, Some(Vec::from_iter(self.fixed.clone()).join("="))),
            (THREADS_VARIABLE, self.threads.clone()),
            (VENV_VARIABLE, self.venv.as_ref().map(|venv| venv.python.clone())),
            // Where an image has its shell shows only inside.
            (SHELL_VARIABLE, Some(self.interpreter.clone()).filter(|path| path.starts_with('/'))),
            (MISSING_VARIABLE, self.missing_programs.clone()),
            (HOME_VARIABLE, self.missing_home.clone()),
        ] {
            env.extend(value.map(|value| (name.into(), value)));
        }
    }

    /// For the items of a chunk, from the variables of its runner. That is already isolated, activated and limited.
    pub(crate) fn of_chunk(mut env: Variables, docker: Option<DockerJob>) -> Self {
        env.remove(LINKS_VARIABLE);
        let names = env.remove(FIXED_VARIABLE).unwrap_or_default();
        // The supervisor and the leader set these.
        let others = ["UNDERSTUDY_DIR", numbering::VARIABLE, numbering::ORIGINAL_VARIABLE];
        let fixed = names.split('=').chain(others.into_iter().filter(|name| env.contains_key(*name)));
        let fixed = fixed.map(String::from).collect();
        let shell = env.remove(SHELL_VARIABLE).or_else(|| find_program("sh"));
        let venv = env.remove(VENV_VARIABLE).zip(env.get("VIRTUAL_ENV").cloned());
        Self {
            fixed,
            interpreter: shell.unwrap_or_else(|| "/bin/sh".into()),
            missing_programs: env.remove(MISSING_VARIABLE),
            missing_home: env.remove(HOME_VARIABLE),
            threads: env.remove(THREADS_VARIABLE),
            venv: venv.map(|(python, folder)| Venv { folder, python, precedes_pythonpath: false }),
            variables: env,
            docker,
            ..Self::default()
        }
    }

    /// Sets a variable that neither the job nor an item can override.
    pub(crate) fn fix(&mut self, name: &str, value: String) {
        self.fixed.insert(name.into());
        self.variables.insert(name.into(), value);
    }
}
