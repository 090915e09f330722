//! Notices the name of a script where its text belongs: `run python x.py` runs the code `x.py`, not the file.

use std::path::Path;

use crate::terminal::output::{quoted, safe};

/// The advice for a payload that is the name of a script. Returns `None` for other payloads.
pub(crate) fn advice(class: &str, payload: &str, arguments: &[String]) -> Option<String> {
    let (file, inner) = split(class, payload)?;
    let rest = inner.into_iter().chain(arguments.iter().map(String::as_str));
    let rest: String = rest.map(|word| format!(" {}", quoted(word))).collect();
    let file = quoted(file);
    let lines = [
        format!("{file} is taken as the text of a script, not as the name of a file"),
        format!("  to run the file in this folder: understudy exec {} {file}{rest}", interpreter(class)),
        "  to send it to any node: put --script before its name".to_string(),
    ];
    Some(lines.map(|line| safe(&line)).join("\n"))
}

/// The command for scripts of this class. Many systems have Python only as `python3`.
pub fn interpreter(class: &str) -> &str {
    if class == "python" && !is_in_path("python") && is_in_path("python3") { "python3" } else { class }
}

/// Returns true if a folder of `PATH` has a file of this name.
pub(crate) fn is_in_path(name: &str) -> bool {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders).any(|folder| folder.join(name).is_file())
}

/// The script that a payload names, and the words behind it.
fn split<'a>(class: &str, payload: &'a str) -> Option<(&'a str, Vec<&'a str>)> {
    let is_script = |name: &str| match class {
        "python" => name.to_lowercase().ends_with(".py"),
        // A shell finds a script by a path, or in `PATH`, but never in its folder.
        "sh" => {
            name.ends_with(".sh") && !name.contains('/') && Path::new(name).is_file() && !is_in_path(name)
        }
        _ => false,
    };
    if is_script(payload) && Path::new(payload).is_file() {
        return Some((payload, Vec::new()));
    }
    let mut words = payload.split_whitespace();
    let first = words.next().filter(|first| is_script(first))?;
    let is_name = first.chars().all(|c| c.is_alphanumeric() || "-_./~{}".contains(c));
    let is_command = !payload.contains(['\n', '(', ';', '|', '&', '<', '>']) && !payload.contains(" = ");
    (is_name && is_command).then(|| (first, words.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_told_from_code() {
        assert_eq!(split("python", "src/Übung.py"), Some(("src/Übung.py", vec![])));
        assert_eq!(split("python", "train.py --epochs 3"), Some(("train.py", vec!["--epochs", "3"])));
        for code in ["print('x.py')", "import a.py", "point.py = 3", "a.py\nprint(1)", "#a.py", ""] {
            assert_eq!(split("python", code), None, "{code}");
        }
        assert_eq!(
            [split("echo", "x.py"), split("sh", "./x.sh"), split("sh", "absent.sh")],
            [None, None, None]
        );
    }
}
