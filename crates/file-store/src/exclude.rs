//! What `--exclude` leaves out of a folder: each pattern is like a line of a `.gitignore` in it.

use std::io;
use std::path::Path;

use crate::pattern::{Glob, expand_braces};

/// Patterns, of which the last one that matches decides.
#[derive(Debug, Default)]
pub struct Exclusions(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    glob: Glob,
    /// It matches the whole path, not a name at any depth.
    is_anchored: bool,
    /// It begins with `/` and a name, so it may be an absolute path.
    may_be_absolute: bool,
    is_for_folders: bool,
    excludes: bool,
}

impl Exclusions {
    /// Adds a pattern.
    ///
    /// # Errors
    /// It has too many alternatives.
    pub fn add(&mut self, pattern: &str) -> io::Result<()> {
        // As 0.3.0 read it: brackets and `!` stand for themselves, and `name/` is also a file. What it kept back may be a secret.
        let plain = pattern.trim_end_matches('/');
        let (glob, is_anchored) = (Glob::plain(plain.trim_start_matches("./")), plain.contains('/'));
        self.0.push(Rule {
            glob,
            is_anchored,
            may_be_absolute: false,
            is_for_folders: false,
            excludes: true,
        });
        self.0.extend(expand_braces(pattern)?.iter().map(|line| Rule::of(line)));
        Ok(())
    }

    /// Whether an entry is left out. Patterns can name its `path` below the folder, or begin with one of the folder's `names`.
    #[must_use]
    pub fn excludes(&self, names: &[&str], path: &Path, is_folder: bool) -> bool {
        let path = path.to_string_lossy();
        let names = names.iter().map(|name| name.trim_start_matches("./").trim_end_matches('/'));
        let names = names.filter(|name| !matches!(*name, "" | "."));
        let matches = |rule: &&Rule| match rule.is_anchored {
            _ if rule.is_for_folders && !is_folder => false,
            true => rule.glob.matches(&path) || names.clone().any(|name| rule.matches_below(name, &path)),
            false => rule.glob.matches(path.rsplit('/').next().unwrap_or_default()),
        };
        self.0.iter().rev().find(matches).is_some_and(|rule| rule.excludes)
    }
}

impl Rule {
    fn matches_below(&self, folder: &str, path: &str) -> bool {
        // `**/build/**` does not mean the folders above the one that is sent.
        (self.may_be_absolute || !folder.starts_with('/'))
            && self.glob.matches(&format!("{}/{path}", folder.trim_start_matches('/')))
    }

    fn of(line: &str) -> Self {
        let line = if line.ends_with(r"\ ") { line } else { line.trim_end_matches([' ', '\r']) };
        let path = line.strip_prefix('!').unwrap_or(line).trim_end_matches('/');
        Self {
            glob: Glob::new(path.trim_start_matches("./").trim_start_matches('/')),
            is_anchored: path.contains('/'),
            may_be_absolute: path.starts_with('/') && !path.starts_with("/*"),
            is_for_folders: line.ends_with('/'),
            excludes: !line.starts_with('!'),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::process::Command;

    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::TestRunner;

    use super::*;
    use crate::archive;

    #[test]
    fn what_0_3_0_left_out_stays_out() {
        for (pattern, path, is_out) in [
            ("./secrets", "secrets", true),
            ("./secrets", "a/secrets", false),
            ("app/secrets", "secrets", true),
            ("./app/*/key", "a/key", true),
            (".git/", "module/.git", true),
            ("take[1]*", "a/take[1].wav", true),
            ("/srv/app/secrets", "secrets", true),
            ("**/srv/**", "a", false),
            ("!notes", "!notes", true),
            ("#draft#", "#draft#", true),
            ("{a,b}", "{a,b}", true),
            ("*.{key,pem}", "a/b.pem", true),
        ] {
            let mut exclusions = Exclusions::default();
            exclusions.add(pattern).unwrap();
            assert_eq!(
                exclusions.excludes(&["app", "/srv/app"], Path::new(path), false),
                is_out,
                "{pattern} {path}"
            );
        }
    }

    fn patterns() -> impl Strategy<Value = Vec<String>> {
        let names = r"* ** ** a b .d ? *.env .* *.py[co] [!a]* [^.]* [a-b] *[[:digit:]] x\* \a a** *a*b []x]* *[\-]1 ü*";
        let names = proptest::collection::vec(select(names.split(' ').collect::<Vec<_>>()), 1..4);
        let pattern = (select(&["", "", "", "/", "!", "!/"][..]), names, any::<bool>()).prop_map(
            |(head, names, is_for_folders)| {
                // Without a head, the pattern is one of 0.3.0, where it matches files too.
                format!(
                    "{head}{}{}",
                    names.join("/"),
                    if is_for_folders && !head.is_empty() { "/" } else { "" }
                )
            },
        );
        // Against its manual, git takes `a**/` for any folders if the text before it is literal.
        proptest::collection::vec(pattern.prop_map(|pattern| pattern.replace("a**", "[a]**")), 1..5)
    }

    #[test]
    fn random_patterns_leave_out_what_git_ignores() {
        let top = tempfile::tempdir().unwrap();
        for folder in ["", "a", "a/a", "a/a/b", "a/.d", "b", "b/a", "ba", ".d", ".d/b"]
            .map(|name| top.path().join(name))
        {
            fs::create_dir_all(&folder).unwrap();
            for name in [".env", "p.env", "m.pyc", "m.py", "ab", "x*", "x-1", "c", "ü b"] {
                fs::write(folder.join(name), "").unwrap();
            }
        }
        let sent = |exclusions: &Exclusions| -> BTreeSet<String> {
            let is_out = |path: &Path, is_folder| {
                path == Path::new(".git") || exclusions.excludes(&["."], path, is_folder)
            };
            archive::list(top.path(), is_out)
                .unwrap()
                .iter()
                .map(|entry| entry.path.display().to_string())
                .collect()
        };
        let git = || {
            let mut git = Command::new("git");
            git.env_clear()
                .env("PATH", std::env::var_os("PATH").unwrap())
                .current_dir(top.path())
                .args(["-c", "core.quotePath=false"]);
            git
        };
        assert!(git().arg("init").output().unwrap().status.success());
        let all = sent(&Exclusions::default());
        let compare = |patterns: Vec<String>| {
            fs::write(top.path().join(".git/info/exclude"), patterns.join("\n")).unwrap();
            let ignored = git().args(["check-ignore", "--no-index"]).args(&all).output().unwrap().stdout;
            let mut exclusions = Exclusions::default();
            patterns.iter().for_each(|pattern| exclusions.add(pattern).unwrap());
            let left_out: String =
                all.difference(&sent(&exclusions)).map(|path| format!("{path}\n")).collect();
            prop_assert_eq!(left_out, String::from_utf8(ignored).unwrap());
            Ok(())
        };
        TestRunner::default().run(&patterns(), compare).unwrap();
    }
}
