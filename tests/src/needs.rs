//! Tests that need more than every machine has, such as root or Docker.

use std::fs::File;
use std::io::Write as _;
use std::process::Command;

/// Reports that this test is left out, and why. `scripts/test` counts the lines of the file that `TESTS_NOT_RUN` names, because test
/// runners hide the output of a test that passes.
///
/// # Panics
/// If that file cannot be written.
pub fn not_run(why: &str) {
    println!("not run: {why}");
    let Some(path) = std::env::var_os("TESTS_NOT_RUN") else { return };
    let line = format!("{}\t{why}\n", std::thread::current().name().unwrap_or_default());
    let file = File::options().append(true).create(true).open(path);
    file.and_then(|mut file| file.write_all(line.as_bytes())).expect("TESTS_NOT_RUN names a writable file");
}

/// Returns true if the test runs as root. Otherwise reports that it is left out.
#[must_use]
pub fn root() -> bool {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        not_run("no root");
    }
    is_root
}

/// Returns true if this program is installed. Otherwise reports that the test is left out.
#[must_use]
pub fn installed(program: &str) -> bool {
    let starts = Command::new(program).arg("--version").output().is_ok();
    if !starts {
        not_run(&format!("no {program}"));
    }
    starts
}

/// Returns true if Docker's daemon answers. Otherwise reports that the test is left out.
#[must_use]
pub fn docker() -> bool {
    let answers = Command::new("docker").arg("info").output().is_ok_and(|ended| ended.status.success());
    if !answers {
        not_run("no Docker");
    }
    answers
}

/// Returns true if bubblewrap can isolate programs here. Otherwise reports that the test is left out.
#[must_use]
pub fn bubblewrap() -> bool {
    let tried = Command::new("bwrap")
        .args("--unshare-user --unshare-pid --ro-bind / / --proc /proc true".split(' '))
        .output();
    let works = tried.is_ok_and(|ended| ended.status.success());
    if !works {
        not_run("no working bubblewrap");
    }
    works
}
