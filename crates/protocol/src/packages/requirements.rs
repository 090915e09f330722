//! Reads a requirements file of pip, and refuses the lines that would mean something else on another machine.
//!
//! Only the kind of each line is checked here. Names, versions and markers are left to uv.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::addresses::{HIDDEN, credentials, without_credentials};

/// Longest part of a line in an error.
const SHOWN_BYTES: usize = 200;
/// Shortest name of a commit.
const COMMIT_DIGITS: usize = 7;
/// Options whose value is an address, or a folder that the nodes have.
const SOURCE_OPTIONS: [&str; 3] = ["--index-url", "--extra-index-url", "--find-links"];
/// Options with any other value.
const VALUE_OPTIONS: [&str; 3] = ["--no-binary", "--only-binary", "--trusted-host"];
/// Options without a value.
const SWITCHES: [&str; 4] = ["--no-index", "--pre", "--prefer-binary", "--require-hashes"];
const SHORT_OPTIONS: [(&str, &str); 5] = [
    ("-i", "--index-url"),
    ("-f", "--find-links"),
    ("-e", "--editable"),
    ("-r", "--requirement"),
    ("-c", "--constraint"),
];
/// pip takes a word with such an end for a file.
const ARCHIVES: [&str; 6] = [".whl", ".zip", ".tar.gz", ".tgz", ".tar.bz2", ".tar"];
const LOCAL: &str = "names files of your machine, which do not travel with the job; remove the line, \
    or put a wheel on an index or in a folder that the nodes have, and name that with --find-links";

/// A line without its comment, joined with the lines that continue it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Where it begins, from 1.
    pub number: usize,
    /// Not empty.
    pub text: String,
}

impl Line {
    /// The long name and the value, if the line is an option.
    #[must_use]
    pub fn option(&self) -> Option<(&str, &str)> {
        let text = self.text.as_str();
        for (short, long) in SHORT_OPTIONS {
            if let Some(value) = text.strip_prefix(short) {
                return Some((long, value.trim_start_matches([' ', '='])));
            }
        }
        if !text.starts_with('-') {
            return None;
        }
        let (name, value) = text.split_once([' ', '=']).unwrap_or((text, ""));
        Some((name, value.trim_start_matches([' ', '='])))
    }

    /// The line as it is stored, with its newline, or an error that shows it. Empty if it names the Python
    /// client in a way that a node could not follow.
    ///
    /// # Errors
    /// If a node could not follow it.
    pub fn checked(&self) -> Result<String, String> {
        let checked = if self.text.contains(char::is_control) {
            Err("has a control character; save the file as UTF-8".to_string())
        } else if credentials(&self.text).any(|secret| secret == HIDDEN) {
            Err(format!("has {HIDDEN} in place of a password; give the whole address again"))
        } else {
            let checked = match self.option() {
                Some((name, value)) => check_option(name, value).map(|()| format!("{name} {value}")),
                None => check_requirement(&self.text).map(|()| self.text.clone()),
            };
            if checked.is_err() && is_client(&self.text) {
                return Ok(String::new());
            }
            checked.map(|text| format!("{}\n", text.trim_end()))
        };
        checked.map_err(|reason| {
            let shown = without_credentials(&self.text).replace(char::is_control, "?");
            format!("line {}, `{}`, {reason}", self.number, text::truncated(&shown, SHOWN_BYTES))
        })
    }
}

/// The lines of a file that are not empty.
#[must_use]
pub fn lines(file: &str) -> Vec<Line> {
    let file = file.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut lines: Vec<Line> = Vec::new();
    let mut continues = false;
    for (index, written) in file.split(['\n', '\r']).enumerate() {
        let mut words: Vec<&str> =
            written.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let is_continuation = continues;
        continues = words.last().is_some_and(|word| word.ends_with('\\'));
        if let Some(last) = words.last_mut() {
            *last = last.trim_end_matches('\\');
        }
        let text = words.join(" ").trim_end().to_string();
        match lines.last_mut() {
            _ if text.is_empty() => continues &= is_continuation,
            Some(line) if is_continuation => {
                // As in a shell, a word goes on if nothing separates its parts.
                if written.starts_with(char::is_whitespace) || text.starts_with(['-', ';']) {
                    line.text.push(' ');
                }
                line.text.push_str(&text);
            }
            _ => lines.push(Line { number: index + 1, text }),
        }
    }
    lines
}

/// The file as it is stored: one line for each requirement or option, and options with their long names.
///
/// # Errors
/// One for each line that a node could not follow.
pub fn read(file: &str) -> Result<String, Vec<String>> {
    let mut stored = String::new();
    let mut errors = Vec::new();
    for line in lines(file) {
        match line.checked() {
            Ok(text) => stored.push_str(&text),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() { Ok(stored) } else { Err(errors) }
}

/// Whether a line asks for our Python client. `pip freeze` lists it, but few jobs need it, so it is left out
/// if it cannot be installed.
#[must_use]
pub fn is_client(line: &str) -> bool {
    // An editable install from a repository has its name at the end.
    let named = line.split_once("#egg=").map_or(line, |(_, egg)| egg);
    let name = named.split(|c| !is_of_name(c) && c != '/').next().unwrap_or_default();
    name.replace(['_', '.'], "-").eq_ignore_ascii_case("understudy-client")
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

/// Whether a stored line is an option, names a file or a commit by its address, or allows only one version.
pub(super) fn is_pinned(line: &str) -> bool {
    let requirement = line.split(';').next().unwrap_or(line);
    if requirement.contains("git+") {
        // A tag cannot be told from a branch.
        let revision = requirement.split('#').next().and_then(|address| address.rsplit('@').next());
        let revision = revision.unwrap_or_default().trim_end();
        return revision.len() >= COMMIT_DIGITS && revision.bytes().all(|byte| byte.is_ascii_hexdigit());
    }
    line.starts_with('-')
        || line.contains("://")
        || (requirement.contains("==") && !requirement.contains('*'))
}

fn check_option(name: &str, value: &str) -> Result<(), String> {
    if SWITCHES.contains(&name) && value.is_empty() {
        return Ok(());
    }
    if SOURCE_OPTIONS.contains(&name) || VALUE_OPTIONS.contains(&name) {
        if value.is_empty() || value.starts_with('-') || value.contains(" -") {
            return Err("needs one value; put each option on a line of its own".into());
        }
        // The part of a password behind a space would not be hidden.
        if value.contains("://") && value.contains(' ') {
            return Err("has a space in its address; write it as %20".into());
        }
        let is_portable = value.contains("://") || value.starts_with('/') || value.starts_with("${");
        if SOURCE_OPTIONS.contains(&name) && !is_portable {
            return Err(
                "names a folder of your machine; give an address, or an absolute path that the nodes have"
                    .into(),
            );
        }
        return Ok(());
    }
    Err(match name {
        "--editable" if is_remote(value) => "is editable, which a node cannot follow; remove the -e".into(),
        "--editable" => "is an editable install, which does not travel with the job; remove the line, \
            or add --no-emit-project to `uv export`, or --exclude-editable to `pip freeze`"
            .into(),
        "--requirement" => "names another file, which does not travel with the job; copy its lines".into(),
        "--constraint" => {
            "names another file, which does not travel with the job; `uv pip compile` makes one file of both"
                .into()
        }
        _ => format!(
            "is not supported; the options are {}",
            [&SOURCE_OPTIONS[..], &VALUE_OPTIONS, &SWITCHES].concat().join(", ")
        ),
    })
}

fn check_requirement(line: &str) -> Result<(), String> {
    let mut parts = line.split(" -");
    let requirement = parts.next().unwrap_or_default();
    if parts.any(|option| !option.starts_with("-hash")) {
        return Err("has an option other than --hash; put each option on a line of its own".into());
    }
    let requirement = requirement.split(';').next().unwrap_or_default().trim_end();
    if is_remote(requirement) {
        return Ok(());
    }
    if let Some((_, address)) = requirement.split_once('@') {
        return match address.trim_start() {
            address if is_remote(address) => Ok(()),
            address if address.contains("conda") || address.contains("/croot/") => {
                Err("is a package of conda; `pip list --format=freeze` writes its version instead".into())
            }
            _ => Err(LOCAL.into()),
        };
    }
    let is_archive = ARCHIVES.iter().any(|end| requirement.to_ascii_lowercase().ends_with(end));
    if is_archive || requirement.starts_with(['.', '~', '$']) || requirement.contains(['/', '\\']) {
        return Err(LOCAL.into());
    }
    let rest = requirement.trim_start_matches(is_of_name);
    let has_name = rest.len() < requirement.len();
    let rest = rest.trim_start();
    if has_name && rest.starts_with('=') && !rest.starts_with("==") {
        return Err("is written for conda; pip and uv pin a version with ==".into());
    }
    if !has_name || !(rest.is_empty() || rest.starts_with(['[', '(', '=', '<', '>', '!', '~'])) {
        return Err("is not a requirement, such as numpy==2.4.6".into());
    }
    Ok(())
}

/// Whether the text begins with the address of a server.
fn is_remote(text: &str) -> bool {
    let Some((scheme, _)) = text.split_once("://") else { return false };
    let is_scheme = scheme.chars().all(|c| c.is_ascii_alphabetic() || c == '+');
    is_scheme && !scheme.is_empty() && !scheme.to_ascii_lowercase().ends_with("file")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_pip_freeze_and_uv_export_are_read_also_from_windows() {
        let file = "\u{feff}# made by uv\n-i https://host/simple\n\nnumpy==2.4.6 \\\n    --hash=sha256:aa \\\n    --hash=sha256:bb\n\
            \x20   # via pandas\ncolorama==0.4.6 ; sys_platform == 'win32' \\\n    --hash=sha256:cc\n\
            x[a] @ git+https://host/x.git@1#subdirectory=y  # ours\n--find-links=/srv/wheels\n--no-index\nsix\\";
        let stored = "--index-url https://host/simple\nnumpy==2.4.6 --hash=sha256:aa --hash=sha256:bb\n\
            colorama==0.4.6 ; sys_platform == 'win32' --hash=sha256:cc\nx[a] @ git+https://host/x.git@1#subdirectory=y\n\
            --find-links /srv/wheels\n--no-index\nsix\n";
        for given in
            [file.to_string(), file.replace('\n', "\r\n"), file.replace('\n', "\r"), stored.to_string()]
        {
            assert_eq!(read(&given).as_deref(), Ok(stored), "{given:?}");
        }
    }

    #[test]
    fn what_cannot_travel_is_refused_with_its_line() {
        for (line, reason) in [
            ("-e .", "editable install"),
            ("--editable=./lib", "editable install"),
            ("-e git+https://host/x.git#egg=x", "remove the -e"),
            ("-r base.txt", "another file"),
            ("-c/etc/passwd", "another file"),
            (".", "files of your machine"),
            ("lib/x", "files of your machine"),
            ("x-1.0-py3-none-any.whl", "files of your machine"),
            ("C:\\wheels\\x", "files of your machine"),
            ("x @ file:///C:/x", "files of your machine"),
            ("git+file:///srv/x", "files of your machine"),
            ("six @ file:///home/conda/feedstock_root/work", "package of conda"),
            ("numpy=1.26=py311_0", "written for conda"),
            ("-f wheels", "folder of your machine"),
            ("-i https://ann:a b@host", "space in its address"),
            ("--python /bin/sh", "not supported"),
            ("--no-index -e .", "not supported"),
            ("-i https://host -r /etc/passwd", "line of its own"),
            ("six --target /etc", "other than --hash"),
            ("name: lab", "not a requirement"),
            ("numpy 2.4.6", "not a requirement"),
            ("-i https://****@host", "in place of a password"),
        ] {
            let errors = read(&format!("six\n\n{line}\n")).expect_err(line);
            assert_eq!(errors.len(), 1);
            assert!(errors[0].starts_with(&format!("line 3, `{line}`, ")), "{errors:?}");
            assert!(errors[0].contains(reason), "{errors:?}");
        }
    }

    #[test]
    fn the_python_client_is_left_out_only_if_it_cannot_travel() {
        for line in [
            "understudy-client @ file:///home/ann/understudy/clients/python",
            "Understudy_Client @ file:///C:/understudy_client-1-py3-none-any.whl#sha256=aa",
            "-e git+https://host/u.git@0123abc#egg=understudy_client&subdirectory=clients/python",
        ] {
            assert_eq!(read(&format!("{line}\nsix")).as_deref(), Ok("six\n"), "{line}");
        }
        for line in ["understudy-client==1\n", "understudy-client @ https://host/u.whl\n"] {
            assert_eq!(read(line).as_deref(), Ok(line));
        }
        assert!(read("understudy-client-tools @ file:///home/ann/tools").is_err());
    }

    #[test]
    fn an_error_shows_no_password() {
        let errors = read("-e git+https://ann:s3cret@host/x.git").expect_err("editable");
        assert!(!errors[0].contains("s3cret"), "{errors:?}");
    }

    #[test]
    fn only_one_version_is_pinned() {
        assert!(
            is_pinned("a @ git+https://b/a@0123abc#subdirectory=c") && !is_pinned("a @ git+https://b/a@main")
        );
        assert!(["a==1", "a==1 ; b", "--no-index", "a @ https://b/a.whl"].into_iter().all(is_pinned));
        assert!(!["a", "a>=1", "a==1.*", "a ; os_name == 'posix'"].into_iter().any(is_pinned));
    }
}
