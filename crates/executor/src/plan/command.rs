//! Converts a job to a program: executable or interpreter of its script, arguments, environment and time limits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use protocol::hung_folders::{ENVIRONMENTS, named_paths};
use protocol::{AttemptRef, JobSpec, Warning};
use serde::{Deserialize, Serialize};
use system::open_files;

use super::warnings::{environment_missing, interpreter_missing, runs_python};
use super::{conda, threads};
use crate::os::login_env;
use crate::os::search::{OWN_PROGRAM, find_program, is_folder, is_program, search_path};
use crate::plan::control::{StartOptions, StartRequest};
use crate::plan::launcher::{Sandbox, resolved};
use crate::runner::scratch::LINKS_FOLDER;
use crate::runner::settings::{ExecutorSettings, PYTHON, SCRIPTS, SHELL};
use crate::runner::step_outputs::MatchedInputs;

/// After `#!`, this names the node's own program, whose path a client cannot know.
const OWN_NAME: &str = "understudy";
/// With this argument, the node's own program runs a script of `sbatch`.
pub(crate) const SLURM_RUNNER: &str = "slurm-job";
/// Tells that runner the path of [`LINKS_FOLDER`].
const LINKS_VARIABLE: &str = "UNDERSTUDY_SLURM_LINKS";
/// Tells the runner of a chunk which variables its items cannot override. Their names are separated by `=`.
pub(crate) const FIXED_VARIABLE: &str = "_UNDERSTUDY_FIXED";
/// Tells the runner of a Python call which variables to mask in its encoded summary, likewise separated.
const SECRETS_VARIABLE: &str = "_UNDERSTUDY_SECRETS";
/// The home folder of the user that the package creates. It is meant for the data of nodes alone.
const SERVICE_HOME: &str = "/var/lib/understudy";

/// Where the interpreter of each of [`SCRIPTS`] was found first.
static INTERPRETERS: [OnceLock<String>; SCRIPTS.len()] = [const { OnceLock::new() }; SCRIPTS.len()];

/// Program to run, with the settings of its class.
#[derive(Debug)]
pub(crate) struct ProgramSpec {
    pub(crate) request: StartRequest,
    pub(crate) options: StartOptions,
    pub(crate) limits: ProgramLimits,
    /// Output files to include in the result.
    pub(crate) outputs: Vec<String>,
    /// Names of the files that come with the job.
    pub(crate) given: Vec<String>,
    pub(crate) matched_inputs: MatchedInputs,
    /// Takes large output files.
    pub(crate) store: Option<file_store::FileStore>,
    /// For the result. A handover does not keep them.
    pub(crate) warnings: Vec<Warning>,
}

/// Time limits of a program.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ProgramLimits {
    /// Longest running time.
    pub(crate) timeout_ms: Option<u64>,
    /// Longest time without output.
    pub(crate) quiet_ms: Option<u64>,
}

impl ExecutorSettings {
    /// Returns the program of a job, or `None` if this node does not serve its class. `units` are
    /// variables that name the assigned resources.
    pub(crate) fn program_spec(
        &self,
        attempt: AttemptRef,
        spec: &JobSpec,
        units: impl Iterator<Item = (String, String)>,
        mut sandbox: Option<Sandbox>,
    ) -> Option<ProgramSpec> {
        let class = self.classes.get(&spec.class);
        let command = class.and_then(|class| class.command.split_first());
        // A configured command runs with the programs that the operator chose.
        let folders = if command.is_none() { client_programs(spec) } else { Vec::new() };
        let mut env = self.surroundings(spec, &folders, sandbox.as_ref());
        env.extend(spec.env.clone());
        self.gpus.add_to(&mut env, spec, sandbox.is_some());
        self.add_fixed_variables(&mut env, attempt, spec, units);
        let (base, interpreter_arg) = match command {
            Some((program, args)) => {
                let (program, args, stdin) = (program.clone(), args.to_vec(), Some(spec.payload.clone()));
                (StartRequest { program, args, stdin, ..StartRequest::default() }, None)
            }
            None => self.script(spec, &folders, sandbox.as_mut())?,
        };
        let is_of_sbatch = base.program == OWN_PROGRAM && interpreter_arg.as_deref() == Some(SLURM_RUNNER);
        if is_of_sbatch && sandbox.is_none() {
            env.extend(self.links_folder().map(|folder| (LINKS_VARIABLE.to_owned(), folder)));
        }
        let mut warnings = substitutions(spec, &base, &folders, sandbox.as_ref());
        let activation = conda::activate(spec, class, sandbox.as_ref(), &mut env, &mut warnings);
        // Slurm sets no such variables.
        if !is_of_sbatch {
            threads::add_for_job(&mut env, spec, &base, activation.is_some());
        }
        let class_memory_bytes = class.and_then(|class| class.memory_bytes).unwrap_or(0);
        let request = StartRequest {
            env,
            files: spec.extensions.files.clone(),
            memory_bytes: if spec.memory_bytes > 0 { spec.memory_bytes } else { class_memory_bytes },
            ..base
        };
        let options = StartOptions {
            interpreter_arg,
            open_files: open_files::limit_at_start(),
            workdir: real_workdir(spec, sandbox.as_ref()),
            executables: spec.extensions.executables.clone(),
            nice: spec.extensions.nice,
            prepared: None,
            docker: None,
            kill_grace_ms: spec.extensions.kill_grace_ms,
            kill_after_ms: spec.extensions.kill_after_ms,
            // The warm interpreter is outside the sandbox.
            preload: crate::plan::preload::key(spec, &request, activation.as_ref())
                .filter(|_| sandbox.is_none()),
            sandbox,
            is_ephemeral: self.is_ephemeral,
            is_reused: crate::plan::preload::is_reused(spec, &request),
            activation,
        };
        let timeout_ms = spec.timeout_ms.or(class.and_then(|class| class.timeout_ms));
        let limits = ProgramLimits { timeout_ms, quiet_ms: spec.extensions.quiet_limit_ms };
        let given = spec.extensions.files.keys().cloned().collect();
        let store = self.files.clone().filter(|store| store.is_enabled());
        let outputs = spec.extensions.outputs.clone();
        Some(ProgramSpec {
            request,
            options,
            limits,
            outputs,
            given,
            matched_inputs: MatchedInputs::default(),
            store,
            warnings,
        })
    }

    /// Adds the variables of the operator and of the attempt, which override those of the job and of its items.
    fn add_fixed_variables(
        &self,
        env: &mut BTreeMap<String, String>,
        attempt: AttemptRef,
        spec: &JobSpec,
        units: impl Iterator<Item = (String, String)>,
    ) {
        let class = self.classes.get(&spec.class);
        let mut fixed = class.map(|class| class.env.clone()).unwrap_or_default();
        fixed.extend(units);
        fixed.insert("UNDERSTUDY_JOB".to_owned(), attempt.job.to_string());
        fixed.insert("UNDERSTUDY_ATTEMPT".to_owned(), attempt.attempt.to_string());
        if spec.class == "python" {
            let names: Vec<&str> = spec.extensions.secrets.iter().map(String::as_str).collect();
            fixed.insert(SECRETS_VARIABLE.to_owned(), names.join("="));
        }
        if spec.payload.starts_with(chunk::FIRST_LINE.as_bytes()) {
            let names: Vec<&str> =
                fixed.keys().map(String::as_str).chain(self.gpus.fixed_name(spec)).collect();
            env.insert(FIXED_VARIABLE.to_owned(), names.join("="));
        }
        env.extend(fixed);
    }

    /// The absolute paths that must answer for the job to start: those that it names, then those of this node. Touches none of them.
    pub(crate) fn needed_paths(&self, spec: &JobSpec) -> Vec<String> {
        let mut paths: Vec<String> = named_paths(spec).into_iter().map(String::from).collect();
        let command = self.classes.get(&spec.class).and_then(|class| class.command.first());
        let script = SCRIPTS.iter().position(|(class, _)| *class == spec.class);
        if let Some(command) = command {
            paths.push(command.clone());
        } else if let Some(index) = script.filter(|_| spec.extensions.image.is_none()) {
            for folder in client_programs(spec) {
                paths.push(format!("{folder}/{}", SCRIPTS[index].1));
            }
            paths.extend(INTERPRETERS[index].get().cloned());
        }
        paths.extend(self.isolation.needed_paths(spec));
        paths.retain(|path| path.starts_with('/'));
        paths
    }

    /// The value of [`LINKS_VARIABLE`].
    fn links_folder(&self) -> Option<String> {
        let folder = std::path::absolute(self.scratch.join(LINKS_FOLDER)).ok()?;
        folder.into_os_string().into_string().ok()
    }

    /// Returns the variables that the job's own ones override: those of the node, and of the user's environment. `folders` come first
    /// in `PATH`.
    fn surroundings(
        &self,
        spec: &JobSpec,
        folders: &[String],
        sandbox: Option<&Sandbox>,
    ) -> BTreeMap<String, String> {
        let mut env = base_env(&self.inherit_env);
        if sandbox.is_some() {
            env.retain(|name, _| name != "HOME" && name != "TMPDIR");
        }
        if sandbox.is_some_and(Sandbox::has_image) {
            env.remove("PATH");
            env.extend(private_env(spec).filter(|(name, _)| login_env::is_shell_name(name)));
            return env;
        }
        env.extend(private_env(spec));
        env.extend(spec.extensions.client_env.clone());
        if spec.extensions.node_home && sandbox.is_none() {
            env.extend(node_home(&self.scratch).map(|home| ("HOME".to_owned(), home)));
        }
        if let Some(path) = env.get_mut("PATH").filter(|_| !folders.is_empty()) {
            *path = format!("{}:{path}", folders.join(":"));
        }
        env
    }

    /// Returns the start request for a job whose payload is a script, and the argument between the interpreter and the script.
    /// Interpreters in `folders` go first.
    fn script(
        &self,
        spec: &JobSpec,
        folders: &[String],
        sandbox: Option<&mut Sandbox>,
    ) -> Option<(StartRequest, Option<String>)> {
        let index = SCRIPTS.iter().position(|(class, _)| *class == spec.class)?;
        if !self.allow.contains(&spec.class) {
            return None;
        }
        let payload =
            if spec.class == SHELL { with_unix_line_ends(&spec.payload) } else { spec.payload.clone() };
        let script =
            if let Some((OWN_NAME, first_arg)) = named_program(&payload).filter(|_| spec.class == SHELL) {
                ScriptPlan { program: OWN_PROGRAM.into(), first_arg, text: payload.clone() }
            } else if let Some(sandbox) = sandbox {
                plan_isolated(sandbox, SCRIPTS[index].1, folders, &payload)
            } else {
                let mut of_user = folders.iter().map(|folder| format!("{folder}/{}", SCRIPTS[index].1));
                let interpreter = of_user.find(|path| is_program(path)).or_else(|| interpreter(index))?;
                plan_script(interpreter, &payload, is_program)
            };
        let (program, args, stdin) = (script.program, spec.args.clone(), spec.stdin.clone());
        let request =
            StartRequest { program, args, stdin, script: Some(script.text), ..StartRequest::default() };
        Some((request, script.first_arg))
    }
}

/// Warns of what the job asks for and this node replaces by its own. `folders` are those of [`client_programs`].
fn substitutions(
    spec: &JobSpec,
    request: &StartRequest,
    folders: &[String],
    sandbox: Option<&Sandbox>,
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    // An image brings its own programs.
    if sandbox.is_some_and(Sandbox::has_image) {
        return warnings;
    }
    if let Some((named, _)) = request.script.as_ref().and_then(first_line)
        && let Some((_, usual)) = SCRIPTS.iter().find(|(class, _)| *class == spec.class)
    {
        warnings.extend(interpreter_missing(&named, &request.program, usual));
    }
    if let Some(programs) = folders.first().filter(|_| runs_python(spec)) {
        let is_there = match sandbox {
            Some(sandbox) => sandbox.has_program(&format!("{programs}/python3")),
            None => is_folder(programs),
        };
        if !is_there {
            warnings.push(environment_missing(programs));
        }
    }
    warnings
}

/// The job's `workdir` without links, since none is followed when its outputs are read.
fn real_workdir(spec: &JobSpec, sandbox: Option<&Sandbox>) -> Option<PathBuf> {
    let folder = Path::new(spec.extensions.workdir.as_ref()?);
    sandbox.map_or_else(|| Some(resolved(folder)), Sandbox::real_workdir)
}

/// Chooses among the interpreters that are there in a sandbox. `name` is that of the class.
fn plan_isolated(sandbox: &mut Sandbox, name: &str, folders: &[String], text: &Bytes) -> ScriptPlan {
    if sandbox.has_image() {
        // What an image contains shows only inside.
        sandbox.set_interpreter(name);
        return plan_script(name.into(), text, |_| true);
    }
    let found = find_isolated(sandbox, name, folders);
    plan_script(found.unwrap_or_else(|| name.into()), text, |path| sandbox.has_program(path))
}

/// Returns the first program with this name that a sandbox shows, in `folders` or in the node's `PATH`.
fn find_isolated(sandbox: &Sandbox, name: &str, folders: &[String]) -> Option<String> {
    let of_node = search_path();
    let folders = folders.iter().map(String::as_str).chain(of_node.split(':'));
    folders.map(|folder| format!("{folder}/{name}")).find(|path| sandbox.has_program(path))
}

/// The interpreter of the class `python` for a job without an environment. `None` in an image.
pub(crate) fn node_python(sandbox: Option<&Sandbox>) -> Option<String> {
    let index = SCRIPTS.iter().position(|(class, _)| *class == PYTHON)?;
    match sandbox {
        Some(sandbox) if sandbox.has_image() => None,
        Some(sandbox) => find_isolated(sandbox, SCRIPTS[index].1, &[]),
        None => interpreter(index),
    }
}

/// Where that was found first, outside a sandbox. Touches no file.
pub(crate) fn known_python() -> Option<&'static String> {
    INTERPRETERS[SCRIPTS.iter().position(|(class, _)| *class == PYTHON)?].get()
}

/// Looks up once what the starts of all programs need, so that a share that hangs later in `PATH` or as `HOME` stops none of them.
pub(crate) fn remember_own_paths(settings: &ExecutorSettings) {
    real_home();
    // A shell script with packages needs Python too.
    if !settings.allow.is_empty() {
        for index in 0..SCRIPTS.len() {
            interpreter(index);
        }
    }
}

/// Returns the path of the interpreter of `SCRIPTS[index]`. Remembers it, because the search takes longer than the start of a program.
fn interpreter(index: usize) -> Option<String> {
    if let Some(known) = INTERPRETERS[index].get().filter(|path| is_program(path)) {
        return Some(known.clone());
    }
    let path = find_program(SCRIPTS[index].1)?;
    let _ = INTERPRETERS[index].set(path.clone());
    Some(path)
}

/// Returns the variables that every program gets: `PATH`, language, time zone, proxies, those named by the operator in
/// `inherited`, those of a login, and `PYTHONUNBUFFERED`, so that Python's output is visible at once.
pub(crate) fn base_env(inherited: &[String]) -> BTreeMap<String, String> {
    let mut env: BTreeMap<String, String> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| is_inherited(name) || inherited.iter().any(|pattern| is_named(pattern, name)))
        .collect();
    env.insert("PATH".into(), search_path());
    env.entry("LANG".into()).or_insert_with(|| "C.UTF-8".into());
    env.entry("PYTHONUNBUFFERED".into()).or_insert_with(|| "1".into());
    login_env::add_to(&mut env);
    env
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

/// Returns the home folder of the user that the node runs as. `None` if that user has no real one.
fn node_home(scratch: &Path) -> Option<String> {
    let home = std::env::home_dir()?;
    let data = scratch.parent()?.canonicalize().ok()?;
    if !is_real_home(real_home()?, &data) {
        return None;
    }
    home.into_os_string().into_string().ok()
}

/// That home folder without links. Remembered once it exists.
fn real_home() -> Option<&'static Path> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    if FOUND.get().is_none() {
        let _ = FOUND.set(std::env::home_dir()?.canonicalize().ok()?);
    }
    FOUND.get().map(PathBuf::as_path)
}

/// Whether programs may have this folder as `HOME`. The data folder may lie below it, as after `init`, but programs should not
/// write among the node's own files.
pub(crate) fn is_real_home(home: &Path, data: &Path) -> bool {
    let is_for_data = home == Path::new("/") || home == Path::new(SERVICE_HOME);
    !(home.starts_with(data) || (is_for_data && data.starts_with(home)))
}

/// Returns true for variables of language, time zone and proxies. Without them, programs print wrong times or reach no network.
fn is_inherited(name: &str) -> bool {
    matches!(name, "LANG" | "LANGUAGE" | "TZ")
        || name.starts_with("LC_")
        || ["http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy"]
            .contains(&name.to_lowercase().as_str())
}

/// Matches a variable's name. The pattern `HOME` matches only itself, `CONDA_*` matches all names with that prefix.
fn is_named(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

/// Script and the program that runs it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScriptPlan {
    /// Path of the program.
    pub(crate) program: String,
    /// Argument between the program and the path of the script.
    pub(crate) first_arg: Option<String>,
    /// Text of the script.
    pub(crate) text: Bytes,
}

/// Uses the interpreter named in a first line `#!`, as the kernel does. If this node does not have that program, the interpreter
/// of the class runs the script: `#!/usr/bin/python` is common, and Debian has no such file.
pub(crate) fn plan_script(interpreter: String, text: &Bytes, is_there: impl Fn(&str) -> bool) -> ScriptPlan {
    let named = first_line(text).filter(|(program, _)| is_there(program));
    let (program, first_arg) = named.unwrap_or((interpreter, None));
    ScriptPlan { program, first_arg, text: text.clone() }
}

/// Converts a shell script with DOS line ends to Unix line ends. A script with both kinds stays
/// as it is, because its text may need them.
pub(crate) fn with_unix_line_ends(text: &Bytes) -> Bytes {
    let ends = text.iter().filter(|byte| **byte == b'\n').count();
    let dos_ends = text.windows(2).filter(|pair| pair == b"\r\n").count();
    if ends == 0 || dos_ends < ends {
        return text.clone();
    }
    let mut unix = Vec::with_capacity(text.len());
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        match line.strip_suffix(b"\r\n") {
            Some(line) => {
                unix.extend_from_slice(line);
                unix.push(b'\n');
            }
            None => unix.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line)),
        }
    }
    Bytes::from(unix)
}

/// Returns the program and its single argument from a first line `#!`. Returns `None` if that line names no absolute path.
fn first_line(text: &Bytes) -> Option<(String, Option<String>)> {
    named_program(text)
        .filter(|(program, _)| program.starts_with('/'))
        .map(|(program, arg)| (program.into(), arg))
}

pub(crate) fn named_program(text: &[u8]) -> Option<(&str, Option<String>)> {
    let line = text.split(|byte| *byte == b'\n').next()?.strip_prefix(b"#!")?;
    let line = str::from_utf8(line).ok()?.trim();
    let (program, arg) = line.split_once([' ', '\t']).unwrap_or((line, ""));
    let arg = Some(arg.trim()).filter(|arg| !arg.is_empty()).map(str::to_owned);
    Some((program, arg))
}

#[cfg(test)]
mod script_tests {
    use super::*;

    fn planned(text: &'static str) -> (String, Option<String>) {
        let text = Bytes::from_static(text.as_bytes());
        let plan = plan_script("/bin/sh".to_owned(), &text, |program| program != "/usr/bin/python");
        assert_eq!(plan.text, text);
        (plan.program, plan.first_arg)
    }

    #[test]
    fn the_first_line_names_the_program_where_it_is_there() {
        let own = ("/bin/sh".to_owned(), None);
        let with = |program: &str, arg: Option<&str>| (program.to_owned(), arg.map(str::to_owned));
        assert_eq!(planned("#!/bin/bash\necho\n"), with("/bin/bash", None));
        assert_eq!(
            planned("#! /usr/bin/env  -S python3 -u \r\nprint()\r\n"),
            with("/usr/bin/env", Some("-S python3 -u"))
        );
        for text in
            ["", "#!", "#!\n", "echo #!/bin/bash", "#!bash\n", "#!/usr/bin/python\n", "\n#!/bin/bash\n"]
        {
            assert_eq!(planned(text), own, "{text:?}");
        }
    }

    #[test]
    fn only_a_script_with_dos_line_ends_throughout_gets_others() {
        let unix = |text: &'static str| with_unix_line_ends(&Bytes::from_static(text.as_bytes()));
        assert_eq!(unix("if true; then\r\n  echo fine\r\nfi\r\n"), "if true; then\n  echo fine\nfi\n");
        assert_eq!(unix("echo a\r\necho b\r"), "echo a\necho b");
        for text in ["", "echo a", "echo a\r", "printf 'a\r\n'\necho b\n"] {
            assert_eq!(unix(text), text);
        }
    }
}
