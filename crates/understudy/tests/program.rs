//! Tests of the program as called from a shell: arguments, output and exit codes.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::process::{Command, Output};

fn understudy(args: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_understudy"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("UNDERSTUDY_")) {
        command.env_remove(name);
    }
    command.args(args).envs(environment.iter().copied()).output().unwrap()
}

fn setting(args: &[&str], environment: &[(&str, &str)], pointer: &str) -> serde_json::Value {
    let output = understudy(&[&["--json", "config", "show"], args].concat(), environment);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let table: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    table.pointer(pointer).cloned().unwrap_or_default()
}

#[test]
fn flag_beats_environment_beats_file_beats_default() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("understudy.toml");
    std::fs::write(&file, "[node]\nname = \"file\"\n").unwrap();
    let file = file.to_str().unwrap();
    let variable = [("UNDERSTUDY_NAME", "variable"), ("UNDERSTUDY_CHAOS", "yes")];
    assert_eq!(setting(&["-c", file, "--name", "flag"], &variable, "/node/name"), "flag");
    assert_eq!(setting(&["-c", file], &variable, "/node/name"), "variable");
    assert_eq!(setting(&["-c", file], &[], "/node/name"), "file");
    assert_eq!(setting(&[], &[("UNDERSTUDY_CONFIG", file)], "/node/name"), "file");
    assert_eq!(
        setting(&["master"], &[], "/node/name"),
        serde_json::Value::Null,
        "the host name is filled in later"
    );
    assert_eq!(setting(&[], &variable, "/chaos/enabled"), true);
    assert_eq!(setting(&["worker"], &[], "/node/listen"), "127.0.0.1:3004");
}

#[test]
fn usage_is_2_and_an_error_is_1_with_words_on_standard_error_only() {
    for (args, code, part) in [
        (&["frobnicate"][..], 2, "frobnicate"),
        (&["config", "check", "--voters", "2"], 2, "cluster.voters"),
        (&["config", "check", "-c", "/nowhere/x.toml"], 2, "/nowhere/x.toml"),
        (&["keeper-like"], 2, "keeper-like"),
        (&["--server", "http://127.0.0.1:9", "status"], 1, "no node answered"),
        (&["--server", "http://127.0.0.1:9", "health"], 1, "not ready"),
        (&["--server", "nonsense://x", "status"], 2, "--server"),
    ] {
        let output = understudy(args, &[]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {stderr}");
        assert!(stderr.contains(part) && output.stdout.is_empty(), "{args:?}: {stderr}");
    }
    let misspelled = understudy(&["config", "check"], &[("UNDERSTUDY_NAEM", "x")]);
    assert!(String::from_utf8_lossy(&misspelled.stderr).contains("did you mean UNDERSTUDY_NAME?"));
}

#[test]
fn a_development_build_says_so_in_its_version_and_before_a_benchmark() {
    let version = String::from_utf8(understudy(&["--version"], &[]).stdout).unwrap();
    assert_eq!(version.contains("(development build)"), cfg!(debug_assertions), "{version}");
    let bench = understudy(&["bench", "http", "--scratch", "/dev/null/x"], &[]);
    let said = String::from_utf8(bench.stderr).unwrap();
    assert_eq!(said.starts_with("warning: this is a development build"), cfg!(debug_assertions), "{said}");
}

#[test]
fn completions_and_manual_are_made_from_the_words() {
    for args in [&["completions", "bash"][..], &["man"]] {
        let output = understudy(args, &[]);
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains("understudy"), "{args:?}");
        assert!(!text.contains("keeper") || args[0] == "completions", "keeper is not for people");
    }
}

#[test]
fn every_command_gets_a_manual_page_of_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let pages = folder.path().join("share/man1");
    let output = understudy(&["man", "--folder", pages.to_str().unwrap()], &[]);
    assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap_or_default();
    let listed = String::from_utf8(understudy(&["--help"], &[]).stdout).unwrap();
    // The commands stand in groups before the flags.
    let commands = listed.split_once("\nConnection:\n").unwrap().0;
    let indented =
        commands.lines().filter_map(|line| line.strip_prefix("  ").filter(|l| !l.starts_with(' ')));
    let names: Vec<&str> = indented.filter_map(|line| line.split(' ').next()).collect();
    assert!(names.len() > 30, "{names:?}");
    for name in names.into_iter().filter(|name| *name != "help") {
        assert!(page(&format!("understudy-{name}.1")).contains(".SH SYNOPSIS"), "{name}");
    }
    assert!(page("understudy-run.1").contains("\\-\\-max\\-attempts"), "with its flags");
    assert!(page("understudy.1").contains("understudy\\-run(1)"), "the first page names the others");
    assert!(page("understudy-keeper.1").is_empty(), "keeper is not for people");
    let refused = understudy(&["man", "--folder", "/dev/null/x"], &[]);
    assert_eq!(refused.status.code(), Some(1));
}
