//! Notices shell syntax in the place of a program: `-- 'cd data && ./poll'` looks for a program of that name.

use std::path::Path;

use super::script_name::is_in_path;
use crate::terminal::output::{quoted, safe};

/// Syntax that hardly any path has. `&`, parentheses and blanks do occur in paths.
const SYNTAX: [&str; 9] = ["&&", "|", "; ", ">", "<", "$(", "`", "\n", " --"];
/// Commands that only a shell has.
const BUILT_IN: [&str; 6] = ["cd", "source", ".", "export", "ulimit", "umask"];

/// What to type instead of a command that needs a shell. `None` if its first word may be a program on some node.
pub(crate) fn advice(command: &[String]) -> Option<String> {
    let (program, arguments) = command.split_first()?;
    let first = program.split_whitespace().next()?;
    let needs_shell = SYNTAX.iter().any(|syntax| program.contains(syntax))
        || BUILT_IN.contains(&first)
        || first.starts_with(['$', '~'])
        || first.split_once('=').is_some_and(|(name, _)| {
            name.chars().all(|c| c.is_ascii_uppercase() || "_0123456789".contains(c))
        })
        || (first != program && (!program.contains('/') || Path::new(first).is_file() || is_in_path(first)));
    // `{my program}` is a column of a table.
    if !needs_shell || program.starts_with('{') || Path::new(program).is_file() || is_in_path(program) {
        return None;
    }
    let script = arguments.iter().fold(program.clone(), |script, word| format!("{script} {}", quoted(word)));
    Some(safe(&format!(
        "{} is not the name of a program; to run it in a shell, write: -- sh -c {}",
        quoted(program),
        quoted(&script)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_syntax_is_told_from_the_path_of_a_program() {
        let of = |words: &[&str]| advice(&words.iter().map(ToString::to_string).collect::<Vec<_>>());
        for text in [
            "cd data && ./poll",
            "./a|./b",
            "./a >log",
            "ls /srv",
            "./backup --all",
            "~/bin/x",
            "$HOME/x",
            "A=1 ./x",
            "absent x",
        ] {
            assert!(of(&[text]).unwrap_or_default().ends_with(&format!("-- sh -c '{text}'")), "{text}");
        }
        assert!(of(&["cd", "data"]).unwrap().ends_with("sh -c 'cd data'"));
        for program in
            ["./absent", "absent", "/opt/R&D (old)/sync - all", "My Tools/sync", "lr=1/run", "{my tool}", ""]
        {
            assert_eq!(of(&[program, "a && b"]), None, "{program}");
        }
    }
}
