//! Tells the program which commit it is built from, or that it is a development build, for `--version`. Also chooses how the C++
//! library is linked.

use std::path::{Path, PathBuf};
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
    if let Some(folder) = folder_with_static_cpp_library() {
        println!("cargo::rustc-link-search=native={}", folder.display());
    }
}

/// libzmq needs the C++ library, and loading the shared one would add most of a millisecond to every command. The linker takes the
/// static one if it finds that first, in a folder without the other. `None` leaves the choice to the system.
fn folder_with_static_cpp_library() -> Option<PathBuf> {
    const ARCHIVE: &str = "libstdc++.a";
    // The archive of the usual compiler may not fit what another one makes of libzmq.
    let has_own_compiler = std::env::vars_os().any(|(name, _)| name.to_string_lossy().contains("CXX"));
    if has_own_compiler || std::env::var_os("HOST") != std::env::var_os("TARGET") {
        return None;
    }
    let archive = PathBuf::from(output_of("c++", &[&format!("-print-file-name={ARCHIVE}")])?);
    // For a file that it lacks, the compiler prints the bare name.
    if !archive.is_absolute() {
        return None;
    }
    let folder = PathBuf::from(std::env::var_os("OUT_DIR")?);
    let link = folder.join(ARCHIVE);
    let _ = std::fs::remove_file(&link);
    std::os::unix::fs::symlink(archive, link).ok()?;
    Some(folder)
}

/// The commit of this checkout. `None` without git, or in a copy of the files alone.
fn commit() -> Option<String> {
    let log = output_of("git", &["rev-parse", "--git-path", "logs/HEAD"])?;
    // Each commit, checkout and merge adds a line to this file.
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    output_of("git", &["rev-parse", "--short=7", "HEAD"])
}

fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_string()).filter(|text| !text.is_empty())
}
