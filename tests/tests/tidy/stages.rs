//! `scripts/test` itself, with a mock of cargo.

use std::os::unix::fs::PermissionsExt;

use tests::process::without_settings;
use tests::source::root;

/// Fails if an argument is among the words of `$FAILING`.
const CARGO: &str = r#"#!/bin/sh
for word in $FAILING; do
  case " $* " in *" $word "*) echo "        FAIL [   0.010s] (1/3) a_test_of_$word"; exit 1 ;; esac
done
echo "test result: ok. 3 passed; cargo has the seed $PROPTEST_RNG_SEED"
echo "cargo $*" >&2
"#;

/// As on a machine that has libzmq.
const GCC: &str = "#!/bin/sh\necho /usr/lib/libzmq.so.5\n";

/// Returns what the script prints, and its exit code as the last line.
fn run(stages: &str, failing: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, script) in [("cargo", CARGO), ("gcc", GCC)] {
        let file = folder.path().join(name);
        std::fs::write(&file, script).expect("a program");
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).expect("its mode");
    }
    let mut bash = without_settings("bash");
    bash.arg("-c").arg(format!("PATH=$0:$PATH scripts/test {stages} 2>&1; echo exit $?")).arg(folder.path());
    bash.current_dir(root()).env("FAILING", failing).env_remove("PROPTEST_RNG_SEED").env_remove("LIBZMQ");
    String::from_utf8(bash.output().expect("bash runs").stdout).expect("text")
}

#[test]
fn the_run_continues_after_a_failed_stage_and_lists_all_failures_at_its_end() {
    let printed = run("tidy short-simulation format", "tidy histories");
    let (_, end) = printed.rsplit_once("== format").expect(&printed);
    for text in ["FAILED: tidy", "a_test_of_tidy", "FAILED: short-simulation", "a_test_of_histories"] {
        assert!(end.contains(text), "{text}: {printed}");
    }
    assert!(end.contains("PROPTEST_RNG_SEED=1 scripts/test tidy short-simulation\n"), "{printed}");
    assert!(end.ends_with("exit 1\n"), "{printed}");
}

#[test]
fn no_test_runs_after_a_failed_build() {
    let printed = run("build tidy", "build");
    assert!(!printed.contains("== tidy") && printed.ends_with("exit 1\n"), "{printed}");
}

#[test]
fn tests_get_a_fixed_seed() {
    let printed = run("tidy", "");
    assert!(printed.contains("cargo has the seed 1\n") && printed.ends_with("exit 0\n"), "{printed}");
}

#[test]
fn only_a_run_of_short_stages_links_an_installed_libzmq() {
    for (stages, is_installed) in [("build tidy", true), ("build tidy lint", false)] {
        let printed = run(stages, "");
        let builds: Vec<&str> = printed.lines().filter(|line| line.contains("--workspace")).collect();
        assert!(builds.len() >= 2, "{printed}");
        for build in builds {
            assert_eq!(build.contains("libzmq.so.5"), is_installed, "{printed}");
        }
    }
}

#[test]
fn a_failed_stage_is_repeated_with_the_same_libzmq() {
    let printed = run("lint tidy", "tidy");
    assert!(
        printed.contains("to repeat: LIBZMQ=bundled PROPTEST_RNG_SEED=1 scripts/test tidy\n"),
        "{printed}"
    );
}

#[test]
fn a_stage_that_runs_ahead_fails_in_its_own_turn() {
    // Only the Python tests ask cargo for the program and its load generator.
    let printed = run("short-unit format short-python", "understudy-bench");
    let (before, own) = printed.split_once("== short-python\n").expect(&printed);
    assert!(!before.contains("FAIL"), "{printed}");
    assert!(own.contains("a_test_of_understudy-bench"), "{printed}");
    assert!(own.ends_with("scripts/test short-python\nexit 1\n"), "{printed}");
}
