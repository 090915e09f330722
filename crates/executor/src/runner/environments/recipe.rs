//! Decides which jobs share an environment, and which of a job's variables its build gets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::JobSpec;
use protocol::packages::Packages;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::Environments;
use crate::runner::Runner;
use crate::runner::gather::private_env;

/// Most values of the field `packages` whose sums are remembered.
const MAX_SUMMARIES: usize = 16;
/// Bytes of a sum in the name of a folder.
const OWNER_BYTES: usize = 12;
const PREFIX_BYTES: usize = 4;
/// The variables that only the node sets for a build, because they say where and for which Python it installs.
const RESERVED: [&str; 20] = [
    "CONDA_PREFIX",
    "PATH",
    "PYTHONHOME",
    "PYTHONPATH",
    "TMPDIR",
    "UV_CACHE_DIR",
    "UV_COMPILE_BYTECODE",
    "UV_CONFIG_FILE",
    "UV_LINK_MODE",
    "UV_NO_CACHE",
    "UV_NO_CONFIG",
    "UV_PIP_SYSTEM_PYTHON",
    "UV_PYTHON",
    "UV_PYTHON_BIN_DIR",
    "UV_PYTHON_CACHE_DIR",
    "UV_PYTHON_INSTALL_DIR",
    "UV_SYSTEM_PYTHON",
    "UV_VENV_CLEAR",
    "UV_VENV_RELOCATABLE",
    "VIRTUAL_ENV",
];
const RESERVED_PREFIXES: [&str; 4] = ["UV_INTERNAL_", "UV_PROJECT", "UV_RUN_", "UV_WORKING_DIR"];

/// A sum of all that an environment depends on, and of whose it is.
pub(crate) type Key = [u8; 32];

/// What the environment of a job is made of.
pub(crate) struct Recipe {
    pub(crate) key: Key,
    /// The name of the folder for its submitter and its kind of isolation.
    pub(super) owner: String,
    /// How the name of its own folder begins.
    pub(super) prefix: String,
    pub(super) packages: Arc<Packages>,
    /// Those of the job that uv gets. Some may be secrets.
    pub(super) variables: BTreeMap<String, String>,
}

/// What takes a pass over all requirements, which may have a megabyte.
#[derive(Debug)]
pub(super) struct Summary {
    packages: Arc<Packages>,
    sum: Key,
    /// Of the variables that the lines refer to.
    names: BTreeSet<String>,
}

/// The newest is first.
#[derive(Debug, Default)]
pub(super) struct Summaries(Mutex<VecDeque<Arc<Summary>>>);

impl Summary {
    /// It must stay the same in later releases, which find the environments of running programs by it.
    pub(super) fn prefix(&self) -> String {
        hex(&self.sum[..PREFIX_BYTES]) + "-"
    }
}

impl Summaries {
    pub(super) fn of(&self, packages: &Arc<Packages>) -> Arc<Summary> {
        if let Some(known) = self.0.lock().iter().find(|known| known.packages == *packages) {
            return Arc::clone(known);
        }
        let summary = Arc::new(Summary {
            packages: Arc::clone(packages),
            sum: sum(&(&packages.requirements, &packages.python, &packages.preferred_python)),
            names: references(&packages.requirements).map(String::from).collect(),
        });
        let mut known = self.0.lock();
        known.push_front(Arc::clone(&summary));
        known.truncate(MAX_SUMMARIES);
        summary
    }
}

impl Environments {
    /// `spec` has its secrets among its variables. Touches no file.
    pub(crate) fn recipe(&self, runner: &Runner, spec: &JobSpec, packages: &Arc<Packages>) -> Recipe {
        let summary = self.summaries.of(packages);
        let is_wanted =
            |name: &str| (name.starts_with("UV_") || summary.names.contains(name)) && !is_reserved(name);
        let mut variables: BTreeMap<String, String> =
            private_env(spec).filter(|(name, _)| is_wanted(name)).collect();
        let of_class = &runner.settings.class(&spec.class).env;
        for (name, value) in spec.extensions.client_env.iter().chain(&spec.env).chain(of_class) {
            if is_wanted(name) {
                variables.insert(name.clone(), value.clone());
            }
        }
        let isolation = &runner.settings.isolation;
        let image = &spec.extensions.image;
        let has_bubblewrap = isolation.enabled && image.is_none();
        let owner = sum(&(&spec.submitter, has_bubblewrap, image));
        // These decide which Python it links to, and whether a job finds that.
        let shared = has_bubblewrap.then_some((&isolation.read, &isolation.write));
        let python = runner.account.known("python3").get().filter(|_| image.is_none());
        // An environment contains its own path, and a data folder may be moved.
        let folder = self.folder.as_os_str().as_encoded_bytes();
        Recipe {
            key: sum(&(summary.sum, owner, &variables, shared, python, folder)),
            owner: hex(&owner[..OWNER_BYTES]),
            prefix: summary.prefix(),
            packages: Arc::clone(packages),
            variables,
        }
    }
}

pub(super) fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The names in `${NAME}`. pip and uv know only those in capitals.
pub(super) fn references(text: &str) -> impl Iterator<Item = &str> {
    let is_of_name = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    let names = text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    names.filter(move |name| !name.is_empty() && name.bytes().all(is_of_name))
}

/// The line as uv reads it with these variables.
pub(super) fn expanded(line: &str, variables: &BTreeMap<String, String>) -> String {
    let mut expanded = line.to_owned();
    for name in references(line).collect::<BTreeSet<_>>() {
        if let Some(value) = variables.get(name) {
            expanded = expanded.replace(&format!("${{{name}}}"), value);
        }
    }
    expanded
}

fn sum(value: &impl Serialize) -> Key {
    Sha256::digest(protocol::codec::encode(value)).into()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
