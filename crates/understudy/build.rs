//! Tells the program which commit it is built from, or that it is a development build, for `--version`.

use std::path::Path;
use std::process::Command;

fn main() {
    // A build for tests changes with the code alone, so that a commit compiles nothing anew.
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let version = std::env::var("CARGO_PKG_VERSION").unwrap_or_default();
    // The scripts that make packages and images look for these words.
    let origin = if is_release { commit() } else { Some("development build".to_string()) };
    let shown = match origin {
        Some(origin) => format!("{version} ({origin})"),
        None => version,
    };
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={shown}");
    println!("cargo::rerun-if-changed=build.rs");
}

/// The commit of this checkout. `None` without git, or in a copy of the files alone.
fn commit() -> Option<String> {
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    // Each commit, checkout and merge adds a line to this file.
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_string()).filter(|text| !text.is_empty())
}
