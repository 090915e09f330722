//! Makes a job's program use its environment: by its variables, and in the place of any other Python that it names.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use protocol::hung_folders::ENVIRONMENTS;
use protocol::{Dispatch, EXEC_SCRIPT, JobSpec, WarningCode};
use sha2::{Digest as _, Sha256};

use crate::plan::command::{ProgramSpec, ScriptPlan, named_program};
use crate::plan::launcher::ENVIRONMENT_INSIDE;
use crate::runner::environments::folders::{Environment, PYTHONS_INSIDE};

/// Tells the runner of a chunk that the job has an environment, and [`Venv::python`].
const CHUNK_VARIABLE: &str = "_UNDERSTUDY_VENV";
/// Takes the place of [`EXEC_SCRIPT`] for a command, whose first line only the job can read.
const EXEC_FILE: &str = include_str!("exec_file.sh");
/// The programs there belong to the system, and need its Python.
const SYSTEM_FOLDERS: [&str; 3] = ["/bin/", "/sbin/", "/usr/"];

/// An environment, as a program sees it.
#[derive(Debug)]
pub(crate) struct Venv {
    folder: String,
    /// Such as `python3.12`.
    python: String,
}

/// For a job with packages, removes the environment that was active where it was submitted.
pub(crate) fn without_user_environment(mut dispatch: Dispatch) -> Dispatch {
    for name in ENVIRONMENTS {
        let job = &dispatch.spec.extensions;
        if job.packages.is_some() && job.client_env.contains_key(name) {
            Arc::make_mut(&mut dispatch.spec).extensions.client_env.remove(name);
        }
    }
    dispatch
}

/// Whether this name or path is that of an interpreter of Python.
pub(crate) fn is_python(program: &str) -> bool {
    let name = file_name(program);
    let Some(version) = name.strip_prefix("python").or(name.strip_prefix("pypy")) else { return false };
    // A `t` marks the build without the global lock.
    version.trim_end_matches('t').bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl Environment {
    /// Changes the program of a job so that it runs in this environment. The error is that of the job.
    pub(crate) fn activate(&self, program: &mut ProgramSpec, spec: &JobSpec) -> Result<(), String> {
        let ProgramSpec { request, options, warnings, .. } = program;
        let mut venv =
            Venv { folder: self.venv().to_string_lossy().into(), python: self.marker.python.clone() };
        if let Some(sandbox) = &mut options.sandbox {
            sandbox.mount(self.venv(), ENVIRONMENT_INSIDE, false);
            sandbox.mount(self.pythons(), PYTHONS_INSIDE, false);
            venv.folder = ENVIRONMENT_INSIDE.to_owned();
        }
        venv.add_to(&mut request.env);
        // What the job has only inherited must not hide the packages that it asks for.
        if let Some(path) = request.env.get_mut("PYTHONPATH").filter(|_| !spec.env.contains_key("PYTHONPATH"))
        {
            *path = format!("{}/lib/{}/site-packages:{path}", venv.folder, venv.python);
        }
        let text = request.script.take().unwrap_or_default();
        if text.starts_with(chunk::FIRST_LINE.as_bytes()) {
            request.env.insert(CHUNK_VARIABLE.to_owned(), venv.python.clone());
        }
        if named_program(&text).is_some_and(|(named, _)| is_python(named)) {
            warnings.retain(|warning| warning.code != WarningCode::InterpreterMissing.name());
        }
        let mut script =
            ScriptPlan { program: request.program.clone(), first_arg: options.interpreter_arg.take(), text };
        venv.redirect(&mut script, &mut request.args)?;
        request.program = script.program;
        request.script = Some(script.text);
        options.interpreter_arg = script.first_arg;
        if let Some(key) = &mut options.preload {
            *key = Sha256::new().chain_update(*key).chain_update(&venv.folder).finalize().into();
        }
        Ok(())
    }
}

impl Venv {
    /// For the runner of a chunk: the environment of its job. Removes the variable that tells it.
    pub(crate) fn take_from(env: &mut BTreeMap<String, String>) -> Option<Self> {
        let python = env.remove(CHUNK_VARIABLE)?;
        Some(Self { folder: env.get("VIRTUAL_ENV")?.clone(), python })
    }

    /// Does what the script `activate` does. The `PATH` of an image is known only inside it.
    pub(crate) fn add_to(&self, env: &mut BTreeMap<String, String>) {
        env.insert("VIRTUAL_ENV".to_owned(), self.folder.clone());
        env.remove("PYTHONHOME");
        let programs = format!("{}/bin:", self.folder);
        if let Some(path) = env.get_mut("PATH").filter(|path| !path.starts_with(&programs)) {
            path.insert_str(0, &programs);
        }
    }

    /// Replaces each Python that a script or a typed command names. Fails if that is of another version.
    pub(crate) fn redirect(&self, script: &mut ScriptPlan, args: &mut [String]) -> Result<(), String> {
        if let Some(command) = args.first_mut().filter(|_| script.text == EXEC_SCRIPT) {
            if is_python(command) {
                *command = self.own_python(command)?;
            } else if !SYSTEM_FOLDERS.iter().any(|folder| command.starts_with(folder)) {
                script.text = Bytes::from_static(EXEC_FILE.as_bytes());
            }
            return Ok(());
        }
        match named_program(&script.text) {
            Some((named, arg)) if is_python(named) => {
                script.program = self.own_python(named)?;
                script.first_arg = arg;
            }
            Some((named, Some(arg))) if file_name(named) == "env" => {
                let mut words = Vec::new();
                for word in arg.split(' ') {
                    if is_python(word) && !word.contains('=') {
                        // For `env`, the name is enough. A path with a space would be two words.
                        words.push(file_name(&self.own_python(word)?).to_owned());
                    } else {
                        words.push(word.to_owned());
                    }
                }
                if script.program == named {
                    script.first_arg = Some(words.join(" "));
                }
            }
            _ => {}
        }
        if is_python(&script.program) {
            script.program = self.own_python(&script.program)?;
        }
        Ok(())
    }

    /// The interpreter that takes the place of `named`.
    fn own_python(&self, named: &str) -> Result<String, String> {
        let name = file_name(named);
        if ["python", "python3", &self.python].contains(&name) {
            return Ok(format!("{}/bin/{name}", self.folder));
        }
        Err(format!(
            "it names {name}, but its packages are installed for {}; write python3, or ask for that version in packages.python",
            self.python
        ))
    }
}
