//! Finds the block in which a script names its packages (PEP 723).

use alloc::string::String;
use alloc::vec::Vec;

/// The line that opens the block.
pub const FIRST_LINE: &str = "# /// script";
/// The line that closes it.
pub const LAST_LINE: &str = "# ///";
/// Programs that install what the block names when they run the script.
const RUNNERS: [&str; 6] = ["uv", "uvx", "pipx", "hatch", "pdm", "pip-run"];

/// The content of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The number of the line that opens it, from 1.
    pub line: usize,
    /// TOML. Its first line is the next one of the script.
    pub content: String,
}

/// The closed blocks of a script. A valid script has at most one.
#[must_use]
pub fn blocks(script: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    if !script.contains(FIRST_LINE) {
        return blocks;
    }
    let mut lines = script.trim_start_matches('\u{feff}').lines().zip(1..);
    while let Some((_, line)) = lines.find(|(text, _)| *text == FIRST_LINE) {
        let mut content = String::new();
        let mut closed_bytes = None;
        for (text, _) in lines.by_ref().take_while(|(text, _)| *text == "#" || text.starts_with("# ")) {
            // The last such line of the comment closes the block: an earlier one may be a part of a string.
            if text == LAST_LINE {
                closed_bytes = Some(content.len());
            }
            content.extend([text.get(2..).unwrap_or_default(), "\n"]);
        }
        if let Some(bytes) = closed_bytes {
            content.truncate(bytes);
            blocks.push(Block { line, content });
        }
    }
    blocks
}

/// Whether the script has a block with at least one dependency. The block need not be valid.
#[must_use]
pub fn has_dependencies(script: &str) -> bool {
    let Some(block) = blocks(script).into_iter().next() else { return false };
    let mut code = String::new();
    for line in block.content.lines() {
        let before_comment = line.split('#').next().unwrap_or_default();
        code.push('\n');
        code.extend(before_comment.split_whitespace());
    }
    let Some((before, list)) = code.split_once("\ndependencies=[") else { return false };
    let is_in_table = before.contains("\n[");
    !is_in_table && list.trim_start().starts_with(['"', '\''])
}

/// Whether the script has dependencies that nobody installs when it is started as a program. Without a `#!` line, Python runs it only
/// if `is_python`.
#[must_use]
pub fn ignores_dependencies(script: &str, is_python: bool) -> bool {
    let is_run_by_python = match script.lines().next().and_then(|line| line.strip_prefix("#!")) {
        Some(command) => {
            let programs = || command.split_whitespace().filter_map(|word| word.rsplit('/').next());
            programs().any(is_interpreter) && !programs().any(|program| RUNNERS.contains(&program))
        }
        None => is_python,
    };
    is_run_by_python && has_dependencies(script)
}

/// Whether a program is `python`, `python3` or `python3.12`, in any folder.
#[must_use]
pub fn is_interpreter(program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or_default();
    name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') == "python"
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn a_block_ends_at_the_last_closing_line_of_its_comment() {
        let script =
            "#!/bin/python\n# /// script\n# a = \"\"\"\n#\n# ///\n# \"\"\"\n# ///\n# note\nx = 1\n# ///\n";
        let expected = [Block { line: 2, content: "a = \"\"\"\n\n///\n\"\"\"\n".into() }];
        assert_eq!(blocks(script), expected);
        assert_eq!(blocks(&script.replace('\n', "\r\n")), expected);
        for other in ["# /// script\n# a = 1\n\n# ///\n", " # /// script\n# ///\n", "# /// scripts\n# ///\n"]
        {
            assert_eq!(blocks(other), [], "{other}");
        }
    }

    #[test]
    fn dependencies_are_ignored_only_if_there_are_some_and_python_runs_the_script() {
        let script = |first: &str, content: &str| format!("{first}\n# /// script\n# {content}\n# ///\n");
        let some = "dependencies = [ # ours\n#   'six',\n# ]";
        for (first, content, is_python, is_ignored) in [
            ("", some, true, true),
            ("", some, false, false),
            ("#!/usr/bin/env python3", some, false, true),
            ("#!/usr/bin/env -S uv run --script", some, true, false),
            ("#!/usr/bin/env -S uv run --python python3.12", some, true, false),
            ("#!/bin/bash", some, false, false),
            ("", "dependencies = [\n# # 'six'\n# ]", true, false),
            ("", "[tool.x]\n# dependencies = ['six']", true, false),
        ] {
            assert_eq!(
                ignores_dependencies(&script(first, content), is_python),
                is_ignored,
                "{first} {content}"
            );
        }
    }
}
