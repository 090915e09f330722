//! Activates the user's conda environment, as `conda activate` does: first its variables, then its scripts.
//!
//! The node reads the variables and lists the scripts. A shell (`conda.sh`) sources those and then becomes the program, so they run
//! with the job's limits and isolation. An environment without scripts needs no shell.

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Read as _, Result};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use protocol::JobSpec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::warnings::not_activated;
use super::{Sandbox, Surroundings, Variables, is_shell_name};
use crate::os::search::is_program;

const PREFIX: &str = "CONDA_PREFIX";
const SHELL_SCRIPT: &str = include_str!("conda.sh");
/// The scripts of many packages need bash.
const BASH: [&str; 2] = ["/bin/bash", "/usr/bin/bash"];
/// What `conda env config vars unset` leaves as the value.
const UNSET: &str = "***unset***";
/// Most files in `activate.d` and in `env_vars.d`.
const MAX_FILES: usize = 1_000;
/// Largest size of all files of variables together.
const VARIABLES_BYTES: u64 = 1 << 20;

/// The scripts that run before a program.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Activation {
    shell: String,
    /// The variables that the scripts cannot change. Only their names are on the command line, because values may be secrets.
    kept: Vec<String>,
    scripts: Vec<Script>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Script {
    path: String,
    /// Gives an edited script another fork server.
    modified_ns: i64,
}

/// The file `conda-meta/state`.
#[derive(Default, Deserialize)]
struct State {
    #[serde(default)]
    env_vars: Variables,
}

impl Activation {
    /// The words that go before those of the program.
    pub(crate) fn words(&self) -> Vec<&str> {
        let mut words = vec![self.shell.as_str()];
        if BASH.contains(&self.shell.as_str()) {
            // Otherwise bash reads `BASH_ENV`, and `.bashrc` if its input is a socket, as that of a fork server is.
            words.extend(["--norc", "-p"]);
        }
        words.extend(["-c", SHELL_SCRIPT, "understudy"]);
        words.extend(self.kept.iter().map(String::as_str));
        words.push("--");
        words.extend(self.scripts.iter().map(|script| script.path.as_str()));
        words.push("--");
        words
    }
}

/// Adds the variables and the scripts of the job's conda environment. Blocks while the environment does not answer.
pub(crate) fn activate(spec: &JobSpec, around: &mut Surroundings) {
    let Surroundings { variables: env, fixed, warnings, sandbox, .. } = around;
    let Some(prefix) = spec.extensions.client_env.get(PREFIX) else { return };
    if !prefix.starts_with('/') || spec.env.contains_key(PREFIX) {
        return;
    }
    let sandbox = sandbox.as_ref();
    let mut environment = Environment { prefix: Path::new(prefix), sandbox, left_bytes: VARIABLES_BYTES };
    if !environment.has_folder("conda-meta") {
        return;
    }
    let mut kept = Vec::new();
    for name in env.keys() {
        let is_of_job = spec.env.contains_key(name) || spec.extensions.client_env.contains_key(name);
        if is_of_job || is_assigned(name) || fixed.contains(name) {
            kept.push(name.clone());
        }
    }
    let mut variables = environment.names();
    match environment.variables() {
        Ok(configured) => variables.extend(configured),
        Err(error) => warnings.push(not_activated(prefix, &error)),
    }
    variables.retain(|name, _| !kept.contains(name));
    env.extend(variables);
    let scripts = environment.scripts().unwrap_or_else(|error| {
        warnings.push(not_activated(prefix, &error));
        Vec::new()
    });
    if scripts.is_empty() {
        return;
    }
    kept.retain(|name| is_shell_name(name));
    let shell = BASH.into_iter().find(|path| is_program(path)).unwrap_or("/bin/sh");
    around.activation = Some(Activation { shell: shell.into(), kept, scripts });
}

/// Whether the node tells a program by this variable which job it is, or which resources it has.
fn is_assigned(name: &str) -> bool {
    name.starts_with("UNDERSTUDY_") || matches!(name, "CUDA_VISIBLE_DEVICES" | "CUDA_DEVICE_ORDER")
}

/// A conda environment, as far as the job can see it.
struct Environment<'a> {
    prefix: &'a Path,
    sandbox: Option<&'a Sandbox>,
    /// Of [`VARIABLES_BYTES`].
    left_bytes: u64,
}

impl Environment<'_> {
    /// Whether the job finds what this path leads to.
    fn is_shown(&self, path: &Path) -> bool {
        let Some(sandbox) = self.sandbox else { return true };
        sandbox.shows(self.prefix) && path.canonicalize().is_ok_and(|real| sandbox.shows(&real))
    }

    fn has_folder(&self, name: &str) -> bool {
        let folder = self.prefix.join(name);
        folder.is_dir() && self.is_shown(&folder)
    }

    /// The variables by which conda says what is active.
    fn names(&self) -> Variables {
        let is_named = self.prefix.parent().is_some_and(|folder| folder.ends_with("envs"));
        let name = match self.prefix.file_name() {
            Some(name) if is_named => name.to_string_lossy(),
            _ if self.has_folder("condabin") => "base".into(),
            _ => self.prefix.to_string_lossy(),
        };
        Variables::from([
            ("CONDA_DEFAULT_ENV".into(), name.to_string()),
            ("CONDA_PROMPT_MODIFIER".into(), format!("({name}) ")),
            ("CONDA_SHLVL".into(), "1".into()),
        ])
    }

    /// The variables of the packages, and over them those of `conda env config vars`.
    fn variables(&mut self) -> Result<Variables> {
        let mut variables = Variables::new();
        for path in self.files("etc/conda/env_vars.d")? {
            variables.extend(self.read::<Variables>(&path)?);
        }
        variables.extend(self.read::<State>(&self.prefix.join("conda-meta/state"))?.env_vars);
        variables.retain(|name, value| {
            let is_valid = !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0');
            // Conda ignores this one too.
            is_valid && value != UNSET && name != "PATH"
        });
        Ok(variables)
    }

    fn scripts(&self) -> Result<Vec<Script>> {
        let mut scripts = Vec::new();
        for file in self.files("etc/conda/activate.d")? {
            if let Some(path) = file.to_str().filter(|path| path.ends_with(".sh")) {
                let modified_ns =
                    file.metadata().map_or(0, |found| file_store::metadata::of(&found).mtime_ns);
                scripts.push(Script { path: path.into(), modified_ns });
            }
        }
        Ok(scripts)
    }

    /// The files of a folder, in the order in which conda takes them.
    fn files(&self, name: &str) -> Result<Vec<PathBuf>> {
        if !self.has_folder(name) {
            return Ok(Vec::new());
        }
        let folder = self.prefix.join(name);
        let mut files = Vec::new();
        for entry in fs::read_dir(&folder).map_err(|error| about(&folder, &error))?.flatten() {
            if files.len() == MAX_FILES {
                return Err(Error::other(format!("{name} has more than {MAX_FILES} files")));
            }
            files.push(entry.path());
        }
        files.sort();
        Ok(files)
    }

    /// Reads a file of JSON, which may be missing.
    fn read<T: DeserializeOwned + Default>(&mut self, path: &Path) -> Result<T> {
        // A pipe in its place must not block.
        let file = match File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(T::default()),
            opened => opened.map_err(|error| about(path, &error))?,
        };
        // An isolated job could put a link to a file of the node there, also between a check of the path and its use.
        if !self.is_shown(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd()))) {
            return Ok(T::default());
        }
        let mut bytes = Vec::new();
        file.take(self.left_bytes + 1).read_to_end(&mut bytes).map_err(|error| about(path, &error))?;
        let Some(left_bytes) = self.left_bytes.checked_sub(bytes.len() as u64) else {
            return Err(Error::other(format!("its variables have more than {VARIABLES_BYTES} bytes")));
        };
        self.left_bytes = left_bytes;
        serde_json::from_slice(&bytes).map_err(|error| about(path, &error))
    }
}

fn about(path: &Path, error: &impl std::fmt::Display) -> Error {
    Error::other(format!("{}: {error}", path.file_name().unwrap_or_default().display()))
}
