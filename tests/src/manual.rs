//! Types the commands of a page into a shell, in their order, and compares what they print with what their comments promise.
//!
//! ```text
//!   understudy run echo hello      # prints hello            the whole standard output; … stands for any text
//!   understudy wait 01M…           # exit code 3             otherwise each command must end with 0
//! ```
//!
//! A comment directly before a block, which no reader of the page sees, says what differs:
//!
//! ```text
//!   <!-- not run: REASON -->           the block is for another machine, or needs something that is not here
//!   <!-- before: COMMANDS -->          typed first: files and programs that a reader has of his own
//!   <!-- beside: understudy up -->     a cluster that the reader has started, in another terminal
//!   <!-- until: TEXT -->               the block stays open in a terminal of its own, and is ready when it prints this
//!   <!-- warns: CODE, CODE -->         the block shows these warnings
//! ```
//!
//! Any other warning of the command line, of the Python client or in JSON is a fault: correct use gets none.
//!
//! A block of the language `text` that follows a typed block, with no sentence between them, shows what that block
//! prints: either all of its commands, or the last one. White space counts as one blank, and … stands for any text,
//! also for several lines. Standard error may be left out, or stand before or after a command's standard output.
//!
//! ```text
//!   <!-- output -->                    this text is the output of the last typed block, although sentences stand between
//!   <!-- not checked: REASON -->       this text follows a typed block, but is not compared
//! ```

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::process::without_settings;

mod shown;

use shown::Printed;

/// Languages of the blocks that are run.
const SHELL: &str = "sh";
const PYTHON: &str = "python";
/// Words that a comment before a block may begin with.
const NOTES: [&str; 7] = ["not run", "before", "beside", "until", "warns", "output", "not checked"];
/// A cluster says that it is ready by naming the key that ends it.
const IS_UP: &str = "Ctrl-C";

/// A fenced block of a page.
#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    /// The line of its first command.
    pub line: usize,
    /// The language named behind the fence.
    pub language: String,
    /// The text between the fences, without the indentation of the fence.
    pub text: String,
    /// What the comments before it say, as pairs of word and text.
    pub notes: Vec<(String, String)>,
    /// No sentence stands between it and the block before it.
    pub follows_block: bool,
}

impl Block {
    /// Returns true if the block is typed.
    #[must_use]
    pub fn is_run(&self) -> bool {
        [SHELL, PYTHON].contains(&self.language.as_str()) && self.note("not run").is_none()
    }

    fn note(&self, word: &str) -> Option<&str> {
        self.notes.iter().find(|(name, _)| name == word).map(|(_, text)| text.as_str())
    }
}

/// All fenced blocks of a page.
///
/// # Panics
/// If a comment before a block is none of those that are known.
#[must_use]
pub fn blocks(page: &str) -> Vec<Block> {
    let mut found = Vec::new();
    let mut notes = Vec::new();
    let mut follows_block = false;
    let mut lines = page.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let text = line.trim();
        if let Some(note) = text.strip_prefix("<!--").and_then(|rest| rest.strip_suffix("-->")) {
            let (word, note) = note.split_once(':').unwrap_or((note, ""));
            let word = word.trim();
            assert!(NOTES.contains(&word), "line {}: {text}", at + 1);
            notes.push((word.to_string(), note.trim().to_string()));
        } else if let Some(language) = text.strip_prefix("```") {
            let indentation = line.len() - line.trim_start().len();
            let inner = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim() != "```");
            let text: String =
                inner.map(|line| format!("{}\n", line.get(indentation..).unwrap_or_default())).collect();
            let notes = std::mem::take(&mut notes);
            found.push(Block { line: at + 2, language: language.to_string(), text, notes, follows_block });
            follows_block = true;
        } else if !text.is_empty() {
            notes.clear();
            follows_block = false;
        }
    }
    found
}

/// Something that is typed, with what the page promises of it.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    /// The line of its block.
    block: usize,
    line: usize,
    text: String,
    prints: Option<String>,
    code: i32,
    /// It stays open, and is ready when it has printed this.
    until: Option<String>,
    /// It comes from a comment, so the reader sees neither it nor its output.
    is_hidden: bool,
}

/// The steps of a page: each complete command of its shell blocks, and each program.
fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for block in blocks(page).into_iter().filter(Block::is_run) {
        let step = |line: usize, text: String| Step {
            block: block.line,
            line,
            text,
            prints: None,
            code: 0,
            until: None,
            is_hidden: false,
        };
        for (word, text) in &block.notes {
            match word.as_str() {
                "before" => steps.push(Step { is_hidden: true, ..step(block.line, text.clone()) }),
                "beside" => {
                    let until = Some(IS_UP.to_string());
                    steps.push(Step { until, is_hidden: true, ..step(block.line, text.clone()) });
                }
                _ => {}
            }
        }
        let until = block.note("until").map(String::from);
        match block.language.as_str() {
            _ if until.is_some() => steps.push(Step { until, ..step(block.line, block.text.clone()) }),
            SHELL => steps.extend(commands(&block.text).into_iter().map(|(at, text)| {
                let (prints, code) = promise(&text);
                Step { prints, code, ..step(block.line + at, text) }
            })),
            _ => {
                // From a file, because the Python client reads the source of functions.
                let program = format!(
                    "cat > example.py <<'END OF PROGRAM' && python3 example.py\n{}END OF PROGRAM",
                    block.text
                );
                steps.push(step(block.line, program));
            }
        }
    }
    steps
}

/// The commands of a block, each with the number of lines before it: a command ends where a shell would run it.
fn commands(text: &str) -> Vec<(usize, String)> {
    let (mut found, mut open, mut began) = (Vec::new(), String::new(), 0);
    for (at, line) in text.lines().enumerate() {
        if open.is_empty() {
            began = at;
        }
        open.push_str(line);
        open.push('\n');
        if !line.ends_with('\\') && is_complete(&open) {
            let command = std::mem::take(&mut open);
            if !command.trim().is_empty() {
                found.push((began, command));
            }
        }
    }
    assert!(open.is_empty(), "a shell waits for more after: {open}");
    found
}

fn is_complete(text: &str) -> bool {
    let parsed = Command::new("bash").args(["-n", "-c", text]).output().expect("bash runs");
    // An open here-document is only a warning.
    parsed.status.success() && parsed.stderr.is_empty()
}

/// What the comment at the end of a command promises: the output, and the exit code.
fn promise(command: &str) -> (Option<String>, i32) {
    let comment = command.trim_end().lines().next_back().and_then(|line| line.rsplit_once(" # "));
    let comment = comment.map_or("", |(_, comment)| comment);
    let prints = comment.strip_prefix("prints ").map(|text| {
        let end = [": ", "; "].into_iter().filter_map(|mark| text.find(mark)).min();
        &text[..end.unwrap_or(text.len())]
    });
    let code = comment
        .split("exit code ")
        .nth(1)
        .and_then(|text| text.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok());
    (prints.map(|text| text.trim().to_string()), code.unwrap_or(0))
}

/// Returns true if the output is the promised text. White space counts as one blank, and `…` stands for any text.
fn is_as_promised(output: &str, promised: &str) -> bool {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (output, promised) = (words(output), words(promised));
    let mut parts = promised.split('…').map(str::trim);
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = output.strip_prefix(first) else { return false };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// Returns true for a line with a warning. Those of compilers and `make` lack a code at their end.
fn is_warning(line: &str) -> bool {
    let is_of_command = line.contains("warning: ") && line.trim_end().ends_with(']');
    is_of_command || line.contains("ClusterWarning: ") || line.contains(r#""warnings":[{"#)
}

/// Compares the warnings in all that each step has printed with those that its block announces.
fn check_warnings(page: &str, steps: &[Step], printed: &[Printed]) -> Result<(), String> {
    let mut faults = Vec::new();
    for block in blocks(page).into_iter().filter(Block::is_run) {
        let announced: Vec<&str> = block
            .note("warns")
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|code| !code.is_empty())
            .collect();
        let mut missing = announced.clone();
        for (step, printed) in steps.iter().zip(printed).filter(|(step, _)| step.block == block.line) {
            for line in printed.out.lines().chain(printed.err.lines()).filter(|line| is_warning(line)) {
                let has = |code: &&str| {
                    line.contains(&format!("[{code}]")) || line.contains(&format!("\"{code}\""))
                };
                missing.retain(|code| !has(code));
                if !announced.iter().any(has) {
                    faults.push(format!("line {}: {} warned\n{line}", step.line, step.text.trim_end()));
                }
            }
        }
        for code in missing {
            faults.push(format!("line {}: the block did not warn with {code}", block.line));
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(faults.join("\n")) }
}

/// A shell that a page is typed into.
#[derive(Debug)]
pub struct Terminal {
    /// The folder in which the first command is typed.
    pub folder: PathBuf,
    /// Variables of the shell, such as `PATH`.
    pub environment: Vec<(String, String)>,
    /// Time for the whole page.
    pub patience: Duration,
}

impl Terminal {
    /// Types the commands of a page. Returns the number of commands, or what was not as the page says.
    ///
    /// # Errors
    /// The first command that did not end or print as promised, with its line and its output. Else all shown
    /// output that differs, all warnings that the page does not announce, and those that it announces in vain.
    ///
    /// # Panics
    /// If the shell cannot be started.
    pub fn type_page(&self, page: &str) -> Result<usize, String> {
        let steps = steps(page);
        let notes = tempfile::tempdir().expect("a folder");
        fs::write(notes.path().join("driver"), driver(&steps, notes.path())).expect("a script");
        let mut shell = without_settings("bash");
        shell.arg(notes.path().join("driver")).current_dir(&self.folder).stdin(Stdio::null());
        shell.envs(self.environment.iter().map(|(name, value)| (name, value))).process_group(0);
        let mut shell = shell.spawn().expect("bash runs");
        let group = Pid::from_raw(i32::try_from(shell.id()).expect("a process number"));
        let deadline = std::time::Instant::now() + self.patience;
        let mut in_time = true;
        while shell.try_wait().expect("a child can be asked").is_none() {
            if in_time && std::time::Instant::now() > deadline {
                in_time = false;
                // The open command ends, and the shell ends what stays open in other terminals.
                let _ = killpg(group, Signal::SIGTERM);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        let mut printed = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            let read = |ending: &str| {
                let bytes = fs::read(notes.path().join(format!("{number}.{ending}"))).unwrap_or_default();
                String::from_utf8_lossy(&bytes).into_owned()
            };
            let (out, code) = (read("out"), read("code"));
            printed.push(Printed { out: out.clone(), err: read("err") });
            let is_ready = notes.path().join(format!("{number}.ready")).exists();
            let fault = match &step.prints {
                _ if step.until.is_some() && !is_ready => {
                    format!("did not print {:?}", step.until.as_deref().unwrap_or_default())
                }
                _ if code.trim().is_empty() => "did not end".to_string(),
                // Ctrl-C is the end of some programs, and an error for others.
                _ if step.until.is_some() && code.trim() == "130" => continue,
                _ if code.trim() != step.code.to_string() => format!("ended with {}", code.trim()),
                Some(text) if !is_as_promised(&out, text) => format!("did not print {text:?}"),
                _ => continue,
            };
            let late = if in_time { "" } else { " in time" };
            let Step { line, text, .. } = step;
            return Err(format!("line {line}: {text}{fault}{late}\n{out}{}", read("err")));
        }
        let warnings = check_warnings(page, &steps, &printed);
        let mut faults = shown::faults(page, &steps, &printed);
        faults.extend(warnings.err());
        if faults.is_empty() { Ok(steps.len()) } else { Err(faults.join("\n")) }
    }
}

/// A script that types each step and notes its output and exit code, until one ends otherwise than promised. What stays open in a
/// terminal of its own gets Ctrl-C at the end, the latest first, and must then end with 0.
fn driver(steps: &[Step], notes: &Path) -> String {
    let mut script = format!(
        "notes='{}'\nopened=()\n\
         close() {{ for one in \"${{opened[@]}}\"; do kill -INT -- \"-${{one#*:}}\" 2>/dev/null; wait \"${{one#*:}}\"; \
         echo $? >\"$notes/${{one%%:*}}.code\"; done; }}\ntrap close EXIT\ntrap 'exit 1' TERM\n",
        notes.display()
    );
    for (number, step) in steps.iter().enumerate() {
        fs::write(notes.join(number.to_string()), &step.text).expect("a step");
        script.push_str(&match &step.until {
            None => format!(
                "source \"$notes/{number}\" </dev/null >\"$notes/{number}.out\" 2>\"$notes/{number}.err\"\n\
                 code=$?; echo $code >\"$notes/{number}.code\"; [ $code = {} ] || exit 1\n",
                step.code
            ),
            Some(text) => {
                fs::write(notes.join(format!("{number}.until")), text).expect("a text");
                format!(
                    "set -m; (source \"$notes/{number}\") </dev/null >\"$notes/{number}.out\" 2>&1 &\n\
                     opened=({number}:$! \"${{opened[@]}}\"); set +m\n\
                     until grep -qFf \"$notes/{number}.until\" \"$notes/{number}.out\"; do\n\
                     kill -0 $! 2>/dev/null || exit 1; sleep 0.1; done\n\
                     touch \"$notes/{number}.ready\"\n"
                )
            }
        });
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(page: &str) -> Result<usize, String> {
        let folder = tempfile::tempdir().unwrap();
        let terminal = Terminal {
            folder: folder.path().to_path_buf(),
            environment: Vec::new(),
            patience: Duration::from_secs(60),
        };
        terminal.type_page(page)
    }

    #[test]
    fn commands_run_in_one_shell_and_must_print_what_their_comments_say() {
        let page = "text\n```sh\nname='a\nb'   # two lines\necho $name \\\n  c   # prints a b c: all\n(exit 3) # exit code 3\n```\n\
                    - item\n  ```python\n  print(6 * 7)\n  ```\n```toml\nx = 1\n```\n";
        assert_eq!(typed(page), Ok(4));
        let wrong = typed("```sh\ntrue\n```\n```sh\necho one # prints two\n```\n").unwrap_err();
        assert!(wrong.contains("line 5: echo one") && wrong.contains("did not print \"two\""), "{wrong}");
        let wrong = typed("```sh\nno-such-program\necho never\n```\n").unwrap_err();
        assert!(wrong.contains("ended with 127") && wrong.contains("line 2"), "{wrong}");
    }

    #[test]
    fn a_block_is_prepared_left_out_or_stays_open_as_the_comment_before_it_says() {
        let page = "<!-- before: echo hello > letter -->\n```sh\ncat letter # prints hello\n```\n\
                    <!-- not run: it needs a second machine -->\n```sh\nfalse\n```\n\
                    <!-- until: ready -->\n```sh\ntrap 'exit 0' INT; echo ready; while true; do sleep 0.1; done\n```\n\
                    ```sh\ncat letter # prints h…o\n```\n";
        assert_eq!(typed(page), Ok(4));
        assert!(typed("<!-- until: ready -->\n```sh\necho other\n```\n").is_err());
    }

    #[test]
    fn a_block_warns_exactly_if_the_comment_before_it_says_so() {
        let announced = "<!-- warns: old-input -->\n";
        for command in [
            "echo 'warning: edited [old-input]' >&2",
            "echo 'example.py:3: ClusterWarning: edited [old-input]' >&2",
            r#"echo '{"warnings":[{"code":"old-input","text":"edited"}]}'"#,
        ] {
            let block = format!("```sh\ntrue\n{command}\n```\n");
            let fault = typed(&block).unwrap_err();
            assert!(fault.starts_with("line 3: echo") && fault.contains("warned"), "{fault}");
            assert_eq!(typed(&format!("{announced}{block}")), Ok(2));
            assert!(typed(&format!("{announced}{block}{block}")).is_err(), "the comment is for one block");
            assert!(typed(&format!("<!-- warns: list-cut -->\n{block}")).unwrap_err().contains("warned"));
        }
        let fault = typed(&format!("{announced}```sh\ntrue\n```\n")).unwrap_err();
        assert!(fault.contains("did not warn with old-input"), "{fault}");
        assert_eq!(typed("```sh\necho 'make: warning: clock skew' >&2\n```\n"), Ok(1));
    }

    #[test]
    fn text_after_a_block_is_what_all_its_commands_or_the_last_one_print() {
        let block =
            "<!-- before: echo hidden -->\n```sh\necho one\necho note >&2; echo two; echo three\n```\n\n";
        for shown in ["one\ntwo\nthree", "two\nthree", "one\nnote\n…\nthree", "two\nthree\nnote"] {
            assert_eq!(typed(&format!("{block}```text\n{shown}\n```\n")), Ok(3), "{shown}");
        }
        let other = "```text\none\nfour\n```\n";
        let fault = typed(&format!("{block}{other}")).unwrap_err();
        assert!(fault.starts_with("line 8: ") && fault.contains("three"), "{fault}");
        assert_eq!(typed(&format!("{block}<!-- not checked: it differs -->\n{other}")), Ok(3));
        assert_eq!(typed(&format!("{block}A file:\n{other}")), Ok(3));
        assert!(typed(&format!("{block}It prints:\n<!-- output -->\n{other}")).is_err());
        assert_eq!(typed(&format!("{block}<!-- not run: far away -->\n```sh\nfalse\n```\n{other}")), Ok(3));
    }

    #[test]
    fn an_ellipsis_stands_for_any_text() {
        assert!(
            is_as_promised("  20 succeeded\n", "20 succeeded")
                && is_as_promised("job 01M8 ended", "job … ended")
        );
        assert!(!is_as_promised("20 succeeded\n1 failed", "20 succeeded") && !is_as_promised("a b", "a … c"));
    }
}
