//! Turns `run` of a pipeline's step into its payload. The cluster sets the variables of an item, and never changes the payload.

use api_types::{BASH_FIRST_LINE, BASH_OPTIONS};
use serde_json::{Map, Value};

use super::placeholders::Placeholders;
use super::script::{interpreter, is_shell, refused, with_prefix};
use super::{are_in, shell};

/// The key `shell`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepShell {
    /// `sh`, or bash for a script that sets `pipefail`.
    #[default]
    Unset,
    /// Always `sh`.
    Sh,
    /// With [`BASH_OPTIONS`].
    Bash,
}

impl StepShell {
    /// The shell for this value of the key.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "sh" => Some(Self::Sh),
            "bash" => Some(Self::Bash),
            _ => None,
        }
    }

    /// The shell that has made this payload, as far as another script would notice.
    pub fn of_payload(payload: &str) -> Self {
        let second_line = payload.split_once('\n').map_or("", |(_, rest)| rest);
        let is_bash = interpreter(payload) == Some("bash") && second_line.starts_with(BASH_OPTIONS);
        if is_bash { Self::Bash } else { Self::Unset }
    }
}

/// The payload for `run` of a step with these other fields.
pub fn script_of_step(run: &str, step: &Map<String, Value>, shell: StepShell) -> Result<String, String> {
    let (class, placeholders) =
        (step.get("class").and_then(Value::as_str).unwrap_or("sh"), Placeholders::of_step());
    let used = placeholders.used_in(run).next().filter(|_| step.contains_key("each"));
    if !is_shell(class, run) {
        // If the program gets its item in another way, the braces are its own.
        let has_item = run.contains("EACH")
            || ["args", "env"]
                .iter()
                .filter_map(|key| step.get(*key))
                .any(|value| are_in(&placeholders, value));
        return match used.filter(|_| !has_item) {
            Some(used) => Err(format!(
                "{used} is replaced only in shell scripts; put it into args, or read the variable EACH"
            )),
            None => Ok(run.to_string()),
        };
    }
    shell_script_of_step(run, step.contains_key("each"), shell)
}

/// The same for a script for which [`is_shell`] holds. It stops at the first command that fails. A first line `#!` wins over `shell`.
pub fn shell_script_of_step(run: &str, has_each: bool, shell: StepShell) -> Result<String, String> {
    let placeholders = Placeholders::of_step();
    let mut script = match placeholders.used_in(run).next().filter(|_| has_each) {
        Some(used) => shell::with_references(run, &placeholders).map_err(|refusal| {
            let (why, _) = refused(refusal);
            format!(
                "{used} {why}, and a file name could run as a command; let that code read the variable EACH"
            )
        })?,
        None => run.to_string(),
    };
    let has_several_commands = script.trim().contains(['\n', ';']);
    let needs_bash = match shell {
        StepShell::Unset => shell::syntax(run).sets_pipefail,
        StepShell::Sh => false,
        StepShell::Bash => true,
    };
    if needs_bash && interpreter(run).is_none() {
        script.insert_str(0, BASH_FIRST_LINE);
    }
    if shell == StepShell::Bash && interpreter(&script) == Some("bash") {
        return Ok(with_prefix(&script, BASH_OPTIONS));
    }
    Ok(if has_several_commands { with_prefix(&script, "set -e; ") } else { script })
}

/// What may go wrong unnoticed in the shell script of a step without `shell`.
pub fn shell_warning(run: &str) -> Option<String> {
    let syntax = shell::syntax(run);
    let is_posix = matches!(interpreter(run), None | Some("sh" | "dash" | "ash"));
    match syntax.of_bash.filter(|_| is_posix) {
        _ if syntax.sets_pipefail => None,
        Some(what) => Some(format!("has {what}, which only bash knows, but sh runs it; add `shell: bash` to the file")),
        None if syntax.has_pipe => Some(
            "has a pipe, and succeeds even if a command before the last one fails; add `shell: bash` to the file".into(),
        ),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Exit code and output of a step's script, started as a node does.
    fn result(run: &str, shell: StepShell) -> (Option<i32>, String) {
        let payload = shell_script_of_step(run, false, shell).unwrap();
        let ended =
            Command::new(interpreter(&payload).unwrap_or("sh")).args(["-c", &payload]).output().unwrap();
        (ended.status.code(), String::from_utf8(ended.stdout).unwrap())
    }

    #[test]
    fn a_step_ends_as_under_bash_with_its_strict_options() {
        for run in [
            "false | wc -l",
            "echo $NOT_SET_ANYWHERE; echo after",
            "if [[ a == a* ]]; then echo yes; else echo no; fi",
            "#!/bin/bash\n(exit 4) | true\necho after",
        ] {
            let right = Command::new("bash").args(["-euo", "pipefail", "-c", run]).output().unwrap();
            let (code, printed) = result(run, StepShell::Bash);
            assert_eq!(
                (code == Some(0), printed.as_bytes()),
                (right.status.success(), &right.stdout[..]),
                "{run}"
            );
            let payload = shell_script_of_step(run, false, StepShell::Bash).unwrap();
            assert_eq!(StepShell::of_payload(&payload), StepShell::Bash);
        }
    }

    #[test]
    fn without_the_key_only_pipefail_changes_the_shell() {
        assert_eq!(
            result("set -euo pipefail\nfalse | true\necho after", StepShell::Unset),
            (Some(1), String::new())
        );
        assert_eq!(
            result("set -euo pipefail\ntrue | true\necho after", StepShell::Unset),
            (Some(0), "after\n".into())
        );
        for run in ["false | true", "echo set -o pipefail", "true # set -o pipefail"] {
            assert_eq!(shell_script_of_step(run, false, StepShell::Unset).unwrap(), run);
        }
    }

    #[test]
    fn pipes_and_syntax_of_bash_get_a_warning_and_their_lookalikes_do_not() {
        for (run, part) in [
            ("zcat a | wc -l", "a pipe"),
            ("n=$(zcat a | wc -l)", "a pipe"),
            ("#!/bin/bash\n[[ -e a ]] && a | b", "a pipe"),
            ("case $a in x) a | b ;; esac", "a pipe"),
            ("if [[ -s a ]]; then b; fi", "has [["),
            ("make &> log", "has &>"),
            ("diff <(a) b", "has <("),
            ("for n in {1..3}; do a; done", "{1..3}"),
            ("[ a == b ] && c", "=="),
            ("a=(1 2)", "=("),
            (". ./a; source b", "has source"),
        ] {
            assert!(shell_warning(run).is_some_and(|text| text.contains(part)), "{run}");
        }
        for run in [
            "a || b",
            "grep 'a|b' \"c|d\" # e | f",
            "case $a in x|y) b ;; esac",
            "set -o pipefail; a | b",
            "#!/bin/bash\n[[ -e a ]]",
            "cat <<END\na | [[ b\nEND",
            "echo $((1 | 2)) {.} {//} '{a,b}' ${a:-b,c} source; { a; }",
        ] {
            assert_eq!(shell_warning(run), None, "{run}");
        }
    }

    #[test]
    fn an_item_is_refused_in_code_under_any_name_of_its_program() {
        let read = |run: &str| shell_script_of_step(run, true, StepShell::Bash);
        for run in [
            "/usr/bin/python3.11 -c \"print('{}')\"",
            "uv run python3.13t -c 'open({})'",
            "perl5.36 -e {}",
            "$PYTHON -c {}",
            "\"${PYTHON_BIN:-python3}\" -c {}",
            "time ${AWK} '/{}/' a",
            "$TOOL -c \"print('{}')\"",
            "\"$(which python3)\" -c \"print('{}')\"",
            "read ${name}{}",
        ] {
            assert!(read(run).is_err(), "{run}");
        }
        for run in [
            "$CC -c {} -o {.}.o",
            "$PYTHON fit.py {}",
            "python3.11 -c 'import sys' {}",
            "trim --name R1 -p {}",
            "copy --to node2 -p {} $NODE -e {}",
            "export A=$B{}",
        ] {
            assert!(read(run).is_ok(), "{run}");
        }
    }

    #[test]
    fn deep_nesting_is_refused_before_the_stack_is_full() {
        for opening in ["$(", "${a:-", "( ", "\"$(", "((", "<("] {
            let run = opening.repeat(100_000) + "{}";
            assert!(
                shell_script_of_step(&run, true, StepShell::Unset).unwrap_err().contains("nesting"),
                "{opening}"
            );
        }
    }
}
