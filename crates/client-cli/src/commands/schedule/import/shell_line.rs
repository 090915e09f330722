//! What the command of a crontab's line does, as far as its words show it.

use std::iter::Peekable;
use std::path::Path;
use std::str::CharIndices;

/// Words after which the name of a program is still to come.
const KEYWORDS: [&str; 9] = ["if", "then", "elif", "else", "while", "until", "do", "!", "{"];
/// Programs that run the program behind their options.
const WRAPPERS: [&str; 9] = ["chronic", "env", "exec", "flock", "ionice", "nice", "nohup", "time", "timeout"];
/// Shells without `$?` and `$!` as POSIX has them.
const OTHER_SHELLS: [&str; 3] = ["csh", "fish", "tcsh"];

/// The outline of a command.
#[derive(Debug, Default)]
pub(super) struct ShellLine {
    /// What it calls, without quotes.
    pub(super) programs: Vec<String>,
    /// Whether it sets `PATH`, or reads a file that may.
    pub(super) changes_path: bool,
    /// Where its comment begins.
    pub(super) comment_at: Option<usize>,
    has_background: bool,
    ends_in_background: bool,
}

/// What the next word of a command is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Program,
    /// The file of `flock`, which stands before the program.
    LockFile,
    Argument,
}

impl ShellLine {
    pub(super) fn of(command: &str) -> Self {
        let mut line = Self::default();
        let mut chars = command.char_indices().peekable();
        let mut expected = Expected::Program;
        // What was expected before each open parenthesis or backquote.
        let mut outer = Vec::new();
        let mut is_in_backquotes = false;
        let mut is_redirection = false;
        while let Some(&(at, c)) = chars.peek() {
            if c == '#' {
                line.comment_at = Some(at);
                break;
            }
            if !ends_word(c) {
                let word = read_word(&mut chars);
                let is_descriptor = word.len() == 1 && matches!(chars.peek(), Some((_, '<' | '>')));
                if !is_redirection && !is_descriptor {
                    expected = line.add_word(word, expected);
                }
                is_redirection = false;
                continue;
            }
            chars.next();
            is_in_backquotes ^= c == '`';
            match c {
                '<' | '>' => {
                    chars.next_if(|(_, next)| matches!(next, '&' | '|'));
                    is_redirection = true;
                }
                '&' | '|' | ';' => {
                    let is_pair = c != ';' && chars.next_if(|(_, next)| matches!(next, '&' | '|')).is_some();
                    // This includes `&>`, which dash reads as `&` and `>`.
                    if c == '&' && !is_pair {
                        line.has_background = true;
                        line.ends_in_background = true;
                    }
                    expected = Expected::Program;
                }
                '(' | '`' if c == '(' || is_in_backquotes => {
                    outer.push(expected);
                    expected = Expected::Program;
                    is_redirection = false;
                }
                ')' | '`' => expected = outer.pop().unwrap_or(Expected::Program),
                _ => {}
            }
        }
        line
    }

    /// Returns what follows the word.
    fn add_word(&mut self, word: String, expected: Expected) -> Expected {
        self.ends_in_background = false;
        self.changes_path |= word.starts_with("PATH=");
        let is_option = word.starts_with(|c: char| c == '-' || c.is_ascii_digit());
        if expected == Expected::Argument || is_option || word.contains('=') || KEYWORDS.contains(&&*word) {
            return expected;
        }
        if expected == Expected::LockFile {
            return Expected::Program;
        }
        self.changes_path |= word == "." || word == "source";
        let next = match word.rsplit('/').next().unwrap_or_default() {
            "flock" => Expected::LockFile,
            name if WRAPPERS.contains(&name) => Expected::Program,
            _ => Expected::Argument,
        };
        self.programs.push(word);
        next
    }

    /// The script for `shell -c`. cron lets background commands finish, while a node kills what a program leaves running, so the
    /// script waits for them. If the line ends with one, its failure is that of the job.
    pub(super) fn script(&self, command: &str, shell: &str) -> String {
        let shell = Path::new(shell).file_name().unwrap_or_default();
        if OTHER_SHELLS.iter().any(|other| shell == *other) {
            let waits = command.trim_end().ends_with('&');
            return if waits { format!("{command}\nwait") } else { command.to_string() };
        }
        if self.ends_in_background {
            return format!("{command}\nset -- $?; wait $! || set -- $?; wait; exit $1");
        }
        if self.has_background {
            return format!("{command}\nset -- $?; wait; exit $1");
        }
        command.to_string()
    }
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || "<>&|;()`".contains(c)
}

/// Reads a word, and removes its quotes.
fn read_word(chars: &mut Peekable<CharIndices<'_>>) -> String {
    let mut word = String::new();
    let mut quote = None;
    while let Some((_, c)) = chars.next_if(|(_, c)| quote.is_some() || !ends_word(*c)) {
        match (quote, c) {
            (None | Some('"'), '\\') => word.extend(chars.next().map(|(_, escaped)| escaped)),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            _ => word.push(c),
        }
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_told_from_arguments_and_files() {
        for (command, programs) in [
            ("cd /srv && A=1 ldconfig -V 2>&1 >service | 'log ger' x # ; reboot", "cd,ldconfig,log ger"),
            ("echo $(date) service `id -u` halt; if a; then b; fi", "echo,date,id,a,b,fi"),
            (
                "nice -n 5 /usr/bin/flock -w 3 /tmp/lock timeout 1h fstrim /",
                "nice,/usr/bin/flock,timeout,fstrim",
            ),
            (r#"echo "a; b \" | c" d\;e"#, "echo"),
        ] {
            assert_eq!(ShellLine::of(command).programs.join(","), programs, "{command}");
        }
        for (command, changes) in
            [(". ~/.profile; a", true), ("export PATH=/x; a", true), ("ls . $PATH", false)]
        {
            assert_eq!(ShellLine::of(command).changes_path, changes, "{command}");
        }
    }

    #[test]
    fn a_command_without_background_work_stays_as_it_is() {
        for command in ["a && b || c", "a >log 2>&1 <&-", "curl 'x?a&b' \"&\" \\&", "a |& b", "a # b &"] {
            assert_eq!(ShellLine::of(command).script(command, "/bin/sh"), command);
        }
    }

    #[test]
    fn background_work_ends_before_the_script_and_its_failure_counts() {
        // The writer cannot open the pipe before its reader does, so both outlive the line itself.
        let work = "(cat pipe; sleep 0.1; touch done) >/dev/null 2>&1 & ";
        for (end, code) in [
            (": >pipe &", 0),
            ("(: >pipe; exit 3) & # comment", 3),
            ("(: >pipe; exit 4) &>/dev/null", 4),
            (": >pipe; false", 1),
            (": >pipe; wait", 0),
        ] {
            for shell in ["/bin/sh", "/bin/bash"] {
                let folder = tempfile::tempdir().unwrap();
                let command = format!("mkfifo pipe; {work}{end}");
                let script = ShellLine::of(&command).script(&command, shell);
                let status =
                    std::process::Command::new(shell).args(["-c", &script]).current_dir(&folder).status();
                assert_eq!(status.unwrap().code(), Some(code), "{shell}: {end}");
                assert!(folder.path().join("done").exists(), "{shell}: {end}");
            }
        }
    }
}
