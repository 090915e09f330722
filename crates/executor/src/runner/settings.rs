//! What an executor may run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::os::starter::{Member, NoMember};
use crate::plan::gpu_settings::GpuSettings;
use crate::plan::launcher::IsolationSettings;
use crate::runner::environments::EnvironmentSettings;
use crate::supervisor::docker::setup::DockerSettings;

/// Script classes and their interpreters.
pub(crate) const SCRIPTS: [(&str, &str); 2] = [("sh", "sh"), (crate::plan::payload::PYTHON, "python3")];

/// A job class that is served by running a program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramClass {
    /// Program and arguments. Empty for `sh` and `python`, where the job's payload is the program.
    pub command: Vec<String>,
    /// Additional environment variables.
    pub env: BTreeMap<String, String>,
    /// Time limit of a run, if the job has none.
    pub timeout_ms: Option<u64>,
    /// Memory limit.
    pub memory_bytes: Option<u64>,
}

/// How programs come to run under the accounts of their submitters.
#[derive(Clone, Debug)]
pub struct AccountSettings {
    /// The Unix group whose members may run jobs.
    pub group: String,
    /// The socket of the [starter](crate::starter).
    pub starter: PathBuf,
    /// [`Member::named`].
    pub find_member: fn(&str, &str) -> Result<Member, NoMember>,
    /// [`crate::starter::group_number`].
    pub find_group: fn(&str) -> Result<String, NoMember>,
}

/// Settings of an executor.
#[derive(Clone, Debug)]
pub struct ExecutorSettings {
    /// The name of the node.
    pub node_name: String,
    /// Script classes that the node may serve: `sh`, `python`.
    pub allow: BTreeSet<String>,
    /// Program classes from the configuration.
    pub classes: BTreeMap<String, ProgramClass>,
    /// Environment variables of the node that programs inherit: names, or prefixes followed by `*`.
    pub inherit_env: Vec<String>,
    /// File with the keys of secrets.
    pub secrets_key_file: Option<PathBuf>,
    /// Whether and how programs are isolated.
    pub isolation: IsolationSettings,
    /// Countable resources of this node, in thousandths of a unit.
    pub resources: BTreeMap<String, u64>,
    /// The GPUs that programs may use.
    pub gpus: GpuSettings,
    /// Folder for the attempts' folders and the records of running supervisors. No other process may use it. It lies
    /// directly in the node's data folder.
    pub scratch: PathBuf,
    /// For jobs with packages.
    pub environments: EnvironmentSettings,
    /// This program's executable, which is started as `EXE keeper`.
    pub supervisor: PathBuf,
    /// Without it, the containers of jobs are not limited or ended.
    pub docker: Option<DockerSettings>,
    /// Has large input files, and takes large output files. Without it, jobs with such files fail.
    pub files: Option<file_store::FileStore>,
    /// The node is ephemeral: its programs may get the signal that ends it.
    pub is_ephemeral: bool,
    /// Without it, programs run under the node's account.
    pub accounts: Option<AccountSettings>,
    /// These are the settings of the runner of an account, and not of a node.
    pub is_of_account: bool,
}

impl ExecutorSettings {
    /// The settings of a class, which are empty if the node has none.
    pub(crate) fn class(&self, name: &str) -> &ProgramClass {
        static EMPTY: ProgramClass =
            ProgramClass { command: Vec::new(), env: BTreeMap::new(), timeout_ms: None, memory_bytes: None };
        self.classes.get(name).unwrap_or(&EMPTY)
    }
}
