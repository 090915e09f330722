//! Runs filled scripts in the shells of this machine: whatever a line holds, nothing of it runs.

use std::path::Path;
use std::process::{Command, Output};

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// A program that leaves a file behind if it runs.
const CANARY: &str = "canary";

fn filled(script: &str, line: &str) -> Result<String, Message> {
    let placeholders = Placeholders::default();
    fill("sh", script, &placeholders, &placeholders.values(&[line], 1))
}

struct Desk(tempfile::TempDir);

impl Desk {
    fn new() -> Self {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join(CANARY);
        std::fs::write(&program, format!("#!/bin/sh\necho ran > '{}/ran'\n", folder.path().display()))
            .unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        Self(folder)
    }

    fn run(&self, shell: &str, script: &str) -> Output {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap());
        let work = self.0.path().join("work");
        std::fs::create_dir_all(&work).unwrap();
        let mut command = Command::new("timeout");
        command.args(["10", shell, "-c", script]).env("PATH", path).current_dir(work);
        command.stdin(std::process::Stdio::null()).output().unwrap()
    }

    fn has_run(&self) -> bool {
        Path::new(&self.0.path().join("ran")).exists()
    }
}

/// Shells that are here. Debian has both.
fn shells() -> Vec<&'static str> {
    ["dash", "bash"]
        .into_iter()
        .filter(|shell| Command::new(shell).args(["-c", ":"]).output().is_ok())
        .collect()
}

#[test]
fn a_line_is_one_word_wherever_it_stands() {
    let desk = Desk::new();
    for line in [
        "pic 0.ppm",
        "it's",
        r#"a 'b' "c" $HOME `canary` $(canary) \ ; & * #"#,
        "Straße.txt",
        "-n x",
        "a;canary",
    ] {
        for (script, before, after) in [
            ("printf %s {}", "", ""),
            ("printf %s '{}'", "", ""),
            ("printf %s \"<{}>\"", "<", ">"),
            ("printf %s pre{}.png", "pre", ".png"),
            ("printf %s '<'{}'>'", "<", ">"),
            ("printf %s 'a {} b'", "a ", " b"),
            ("printf %s \"$(printf %s {})\"", "", ""),
            ("printf %s \"`printf %s {}`\"", "", ""),
            ("# it's a comment with {}\nprintf %s {}", "", ""),
            ("cat <<END\n<{}>\nEND", "<", ">\n"),
            ("cat <<-END\n\t\"{}\"\n\tEND", "\"", "\"\n"),
            ("f() { printf %s \"$1\"; }; f {}", "", ""),
            ("case {} in x) printf x;; *) printf %s {};; esac", "", ""),
            ("x=$(case y in y) printf %s {};; esac); printf %s \"$x\"", "", ""),
            ("if true; then printf %s {}; fi # it's done", "", ""),
            ("x={}; printf %s \"${x:-{}}\"", "", ""),
            ("#!/bin/sh\nprintf %s {}", "", ""),
            ("printf %s {} | sh -c 'cat'", "", ""),
            ("printf %s {} | sed -n p | awk '{printf \"%s\", $0}'", "", ""),
            ("printf %s {} 2>/dev/null", "", ""),
        ] {
            let text =
                filled(script, line).unwrap_or_else(|failure| panic!("{script}: {}", failure.with_flags));
            for shell in shells() {
                let ran = desk.run(shell, &text);
                let printed = String::from_utf8_lossy(&ran.stdout).into_owned();
                // A newline at the end of the input is `sed`'s.
                assert_eq!(
                    printed.trim_end_matches('\n'),
                    format!("{before}{line}{after}").trim_end_matches('\n'),
                    "{shell}: {text}"
                );
            }
        }
    }
    assert!(!desk.has_run());
}

#[test]
fn a_line_that_means_nothing_to_a_shell_stands_in_the_script_as_it_is() {
    for script in
        ["convert {} {}.png", "sh -c 'echo {}'", "echo $(({} * 2))", "cat <<'END'\n{}\nEND", "awk '{}' x"]
    {
        assert_eq!(filled(script, "a-1.gif").unwrap(), script.replace("{}", "a-1.gif"));
    }
}

#[test]
fn where_a_line_could_run_the_placeholder_is_refused_and_an_argument_is_named() {
    for script in [
        "sh -c 'cp {} x'",
        "bash -ec \"cp {} x\"",
        "sudo -u me sh -c \"{}\"",
        "eval echo {}",
        "find . -exec sh -c 'echo {}' \\;",
        "ssh host cat {}",
        "echo {} | sh",
        "echo \"cp {} x\" | bash -s 2>/dev/null",
        "bash <<< \"{}\"",
        "sh <<END\ncp {} x\nEND",
        "cat <<END | sh\ncp {} x\nEND",
        "cat <<'END'\n{}\nEND",
        "echo $(({} + 1))",
        "python3 -c 'print({})'",
        "perl -e 'print \"{}\"'",
        "awk 'BEGIN { print \"{}\" }'",
        "sed -e 's/x/{}/' file",
        "trap '{}' EXIT",
        "[[ {} -eq 1 ]]",
        "(( {} > 1 ))",
        "#!/usr/bin/perl\nprint {}",
    ] {
        let failure = filled(script, "a b").expect_err(script);
        assert!(
            failure.with_flags.contains("$1") || failure.with_flags.contains("argv[1]"),
            "{script}: {}",
            failure.with_flags
        );
    }
    for script in [
        "bash convert.sh {}",
        "awk '{ print $1 }' {}",
        "sed s/a/b/ {}",
        "python3 count.py {}",
        "rsync -e ssh {} host:",
        "ssh {} uptime",
        "grep -c x {}",
        "awk -v n={} '{ print n }' x",
        "[[ -f {} ]]",
        "export X={}",
    ] {
        filled(script, "a b").unwrap_or_else(|failure| panic!("{script}: {}", failure.with_flags));
    }
}

/// Pieces of scripts with placeholders in every place that the grammar of a shell has.
fn script() -> impl Strategy<Value = String> {
    let word = prop_oneof![
        Just("{}".to_string()),
        Just("'{}'".to_string()),
        Just("\"{}\"".to_string()),
        Just("$'{}'".to_string()),
        Just("a{}b".to_string()),
        Just("\\{}".to_string()),
        Just("it\\'s".to_string()),
        Just("\"it's {}\"".to_string()),
        Just("${x:-{}}".to_string()),
        Just("\"${x#{}}\"".to_string()),
        Just("$#".to_string()),
        Just("~".to_string()),
    ];
    let command = prop_oneof![
        Just("printf %s".to_string()),
        Just("printf %s x".to_string()),
        Just("sh -c".to_string()),
        Just("eval".to_string()),
        Just("cat <<E\n{} \"{}\" '{}' $(printf {})\nE\n:".to_string()),
        Just("cat <<-'E'\n{}\n\tE\n:".to_string()),
        Just("# it's {}\n:".to_string()),
        Just("x=".to_string()),
        Just("echo $((1 + {}))".to_string()),
        Just("case {} in {}) : ;; esac;:".to_string()),
        Just("for x in {}; do : {}; done;:".to_string()),
        Just("[ -n {} ] && :".to_string()),
        Just("> {} :".to_string()),
        Just("{}".to_string()),
    ];
    let simple =
        (command, vec(word, 0..3)).prop_map(|(command, words)| format!("{command} {}", words.join(" ")));
    simple.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|inner| format!("printf %s \"$({inner}\n)\"")),
            inner.clone().prop_map(|inner| format!("printf %s `{inner}\n`")),
            inner.clone().prop_map(|inner| format!("( {inner}\n)")),
            inner.clone().prop_map(|inner| format!("f() {{ {inner}\n}}; f {{}}")),
            inner.clone().prop_map(|inner| format!("{inner}\n # don't {{}}\n")),
            (inner.clone(), inner.clone()).prop_map(|(one, other)| format!("{one}\n{other}")),
            (inner.clone(), inner).prop_map(|(one, other)| format!("{one} | {other}")),
        ]
    })
}

/// Lines that try to get out of every kind of quotes, among arbitrary text.
fn line() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        Just(";canary;".to_string()),
        Just("$(canary)".to_string()),
        Just("`canary`".to_string()),
        Just("'".to_string()),
        Just("\"".to_string()),
        Just("\\".to_string()),
        Just("}".to_string()),
        Just(")".to_string()),
        Just("&canary&".to_string()),
        Just("|canary".to_string()),
        Just("a[$(canary)]".to_string()),
        Just("\ncanary\n".to_string()),
        Just(" #".to_string()),
        "[^\0]{0,6}",
    ];
    vec(piece, 1..6).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn no_line_runs_in_any_place_of_a_script(script in script(), line in line()) {
        // A name of a program is allowed to be a line: then that program runs.
        prop_assume!(line != CANARY);
        if let Ok(text) = filled(&script, &line) {
            for shell in shells() {
                let desk = Desk::new();
                desk.run(shell, &text);
                prop_assert!(!desk.has_run(), "{shell} ran the line {line:?} in {script:?}: {text}");
            }
        }
    }
}
