//! What a job or an item asks to run. Only this file tells the kinds of payloads apart.

use bytes::Bytes;
use protocol::{EXEC_SCRIPT, JobSpec};
use serde::{Deserialize, Serialize};

use super::{Variables, threads};

/// Class of Python scripts.
pub(crate) const PYTHON: &str = "python";
/// After `#!`, this names the node's own program, whose path a client cannot know.
pub(super) const OWN_NAME: &str = "understudy";
/// With this argument, the node's own program runs a script of `sbatch`.
const SLURM_RUNNER: &str = "slurm-job";
/// How the script of the Python client calls a function.
const FUNCTION_CALL: &[u8] = b"\n_understudy_run";

/// What a payload is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PayloadKind {
    /// The standard input of a command that the node has chosen.
    #[default]
    Configured,
    /// A typed command, which is in the arguments.
    Exec,
    Script,
    Sbatch,
    Chunk,
    Python {
        /// It imports its modules, and does nothing else, if `__name__` is `__preload__`.
        preloads: bool,
        /// It finds its shared inputs by a variable, and only reads them.
        shares_inputs: bool,
        is_chunk: bool,
    },
}

impl PayloadKind {
    /// `command` is that of the job's class in the node's settings, or empty.
    pub(crate) fn of_job(spec: &JobSpec, command: &[String]) -> Self {
        if !command.is_empty() {
            return Self::Configured;
        }
        if spec.class != PYTHON {
            return Self::of_shell_script(&spec.payload);
        }
        let mut lines = spec.payload.split(|byte| *byte == b'\n');
        Self::Python {
            preloads: lines.next() == Some(b"# understudy: preload"),
            shares_inputs: lines.next() == Some(b"# understudy: shared inputs"),
            is_chunk: lines.next() == Some(b"# understudy: chunk"),
        }
    }

    fn of_shell_script(text: &Bytes) -> Self {
        match named_program(text) {
            Some((OWN_NAME, Some(SLURM_RUNNER))) => Self::Sbatch,
            Some((OWN_NAME, Some(chunk::RUNNER))) => Self::Chunk,
            None if text.len() <= EXEC_SCRIPT.len() + 1 && with_unix_line_ends(text) == EXEC_SCRIPT => {
                Self::Exec
            }
            _ => Self::Script,
        }
    }

    /// Whether the job runs several items.
    pub(crate) fn has_items(self) -> bool {
        matches!(self, Self::Chunk | Self::Python { is_chunk: true, .. })
    }

    pub(crate) fn is_python(self) -> bool {
        matches!(self, Self::Python { .. })
    }

    /// The name of the interpreter of its class.
    pub(crate) fn interpreter(self) -> &'static str {
        if self.is_python() { "python3" } else { "sh" }
    }
}

/// What a job or an item asks to run.
#[derive(Debug, Default)]
pub(crate) struct Program {
    pub(crate) kind: PayloadKind,
    pub(super) text: Bytes,
    pub(super) args: Vec<String>,
    /// Those of an item. A job's are among its surroundings, which its items inherit.
    pub(super) env: Variables,
    /// Whether the path in a first line `#!` leads to a program.
    pub(super) has_named: bool,
    pub(super) sets_threads: bool,
    /// Whether it is a script of Python, a step that names Python, or a typed command that is looked up as Python or pip.
    pub(crate) runs_python: bool,
}

impl Program {
    /// `is_there` says whether the job finds a program.
    pub(crate) fn of_job(spec: &JobSpec, command: &[String], is_there: impl Fn(&str) -> bool) -> Self {
        if let Some((_, args)) = command.split_first() {
            let sets_threads = threads::are_mentioned(&spec.payload, &spec.args);
            return Self { args: args.to_vec(), sets_threads, ..Self::default() };
        }
        let mut program = Self::new(PayloadKind::of_job(spec, command), &spec.payload, &spec.args, is_there);
        if program.kind.is_python() {
            // The Python client sends functions from any machine, and brings its own modules along.
            program.runs_python = memchr::memmem::find(&spec.payload, FUNCTION_CALL).is_none();
        } else if spec.extensions.step.is_some() {
            program.runs_python = memchr::memmem::find(&spec.payload, b"python").is_some();
        }
        program
    }

    /// Whether Python runs the payload, and that is no call of the Python client.
    pub(crate) fn is_python_script(&self) -> bool {
        if self.kind != PayloadKind::Script {
            return self.kind.is_python() && self.runs_python;
        }
        named_program(&self.text).is_some_and(|(path, arg)| {
            path.contains("python") || arg.is_some_and(|arg| arg.contains("python"))
        })
    }

    pub(crate) fn of_item(script: &str, item: &chunk::Item, is_there: impl Fn(&str) -> bool) -> Self {
        let text = Bytes::copy_from_slice(script.as_bytes());
        let kind = PayloadKind::of_shell_script(&text);
        Self { env: item.env.clone(), ..Self::new(kind, &text, &item.args, is_there) }
    }

    fn new(kind: PayloadKind, text: &Bytes, args: &[String], is_there: impl Fn(&str) -> bool) -> Self {
        let command = args.first().filter(|_| kind == PayloadKind::Exec);
        let name = command.map(|name| name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'));
        Self {
            kind,
            text: if kind.is_python() { text.clone() } else { with_unix_line_ends(text) },
            args: args.to_vec(),
            env: Variables::new(),
            has_named: named_program(text).is_some_and(|(path, _)| path.starts_with('/') && is_there(path)),
            sets_threads: threads::are_mentioned(text, args),
            runs_python: matches!(name, Some("python" | "pip")),
        }
    }
}

/// Converts a shell script with DOS line ends to Unix line ends. A script with both kinds stays
/// as it is, because its text may need them.
fn with_unix_line_ends(text: &Bytes) -> Bytes {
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

/// The program and its single argument in a first line `#!`.
pub(super) fn named_program(text: &[u8]) -> Option<(&str, Option<&str>)> {
    let line = text.split(|byte| *byte == b'\n').next()?.strip_prefix(b"#!")?;
    let line = str::from_utf8(line).ok()?.trim();
    let (program, arg) = line.split_once([' ', '\t']).unwrap_or((line, ""));
    let arg = Some(arg.trim()).filter(|arg| !arg.is_empty());
    Some((program, arg))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(text: &'static str) -> (String, Option<String>) {
        let program = Program::of_item(text, &chunk::Item::default(), |path| path != "/usr/bin/python");
        let around = crate::plan::Surroundings { interpreter: "/bin/sh".into(), ..Default::default() };
        let command = crate::plan::plan(&program, &around).unwrap().command;
        assert_eq!(command.script.unwrap(), text.replace('\r', ""));
        (command.program, command.interpreter_arg)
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
