//! Makes a job's program use its environment: by its variables, and in the place of any other Python that it names.

use std::sync::Arc;

use bytes::Bytes;
use protocol::Dispatch;
use protocol::hung_folders::ENVIRONMENTS;

use super::payload::named_program;
use super::{CommandLine, Variables};

/// Takes the place of [`protocol::EXEC_SCRIPT`] for a command, whose first line only the job can read.
const EXEC_FILE: &str = include_str!("exec_file.sh");
/// The programs there belong to the system, and need its Python.
const SYSTEM_FOLDERS: [&str; 3] = ["/bin/", "/sbin/", "/usr/"];

/// An environment, as a program sees it.
#[derive(Debug)]
pub(crate) struct Venv {
    pub(crate) folder: String,
    /// Such as `python3.12`.
    pub(crate) python: String,
    /// What a job has only inherited must not hide the packages that it asks for.
    pub(crate) precedes_pythonpath: bool,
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

impl Venv {
    /// Does what the script `activate` does. The `PATH` of an image is known only inside it.
    pub(crate) fn add_to(&self, env: &mut Variables) {
        env.insert("VIRTUAL_ENV".to_owned(), self.folder.clone());
        env.remove("PYTHONHOME");
        let programs = format!("{}/bin:", self.folder);
        if let Some(path) = env.get_mut("PATH").filter(|path| !path.starts_with(&programs)) {
            // An item has inherited that folder.
            *path = programs.clone() + &path.replacen(&format!(":{programs}"), ":", 1);
        }
        if let Some(path) = env.get_mut("PYTHONPATH").filter(|_| self.precedes_pythonpath) {
            *path = format!("{}/lib/{}/site-packages:{path}", self.folder, self.python);
        }
    }

    /// Replaces each Python that a script or a typed command names. Fails if that is of another version.
    pub(crate) fn redirect(&self, mut line: CommandLine) -> Result<CommandLine, String> {
        if let Some(command) = line.args.first_mut().filter(|_| line.is_exec) {
            if is_python(command) {
                *command = self.own_python(command)?;
            } else if !SYSTEM_FOLDERS.iter().any(|folder| command.starts_with(folder)) {
                line.script = Some(Bytes::from_static(EXEC_FILE.as_bytes()));
                line.is_exec = false;
            }
            return Ok(line);
        }
        match line.script.as_deref().and_then(named_program) {
            Some((named, arg)) if is_python(named) => {
                line.program = self.own_python(named)?;
                line.interpreter_arg = arg.map(String::from);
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
                if line.program == named {
                    line.interpreter_arg = Some(words.join(" "));
                }
            }
            _ => {}
        }
        if is_python(&line.program) {
            line.program = self.own_python(&line.program)?;
        }
        Ok(line)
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
