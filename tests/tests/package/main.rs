//! The Debian packages: their contents, and the effects of their installation.

mod development_build;
mod licences;
mod node;
mod recodex;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::process::program;

/// Runs a command that must succeed. Returns its standard output.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{command:?}: {}{}", text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

/// Builds a package of the tested program with `scripts/package-deb` and these arguments.
fn package(words: &[&str], folder: &Path) -> PathBuf {
    let mut command = tests::process::package_deb();
    PathBuf::from(output(command.args(words).arg(program()).arg(folder)).trim())
}

/// The value of a setting in the systemd unit.
fn of_unit<'a>(unit: &'a str, key: &str) -> &'a str {
    let line = unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    line.unwrap_or_else(|| panic!("{key} is not in the unit"))
}

/// Checks what both packages need so that a node stays up and can call addresses with `https://`.
fn check_service(unit: &str, control: &str) {
    let (head, service) = unit.split_once("[Service]").expect("a service");
    // systemd ignores this key in `[Service]`.
    assert_eq!(of_unit(head, "StartLimitIntervalSec"), "0");
    assert_eq!((of_unit(service, "Delegate"), of_unit(service, "RestartPreventExitStatus")), ("yes", "2"));
    let recommended = control.lines().find_map(|line| line.strip_prefix("Recommends: "));
    assert_eq!(recommended, Some("ca-certificates, bubblewrap"), "{control}");
}

/// Creates a root folder without packages and users for dpkg.
fn bare_system(folder: &Path) -> PathBuf {
    let system = folder.join("system");
    for path in ["etc", "var/lib/dpkg/info", "var/lib/dpkg/updates", "var/lib/dpkg/triggers"] {
        fs::create_dir_all(system.join(path)).expect("a folder");
    }
    for path in ["etc/passwd", "etc/group", "etc/shadow", "etc/gshadow", "var/lib/dpkg/status"] {
        fs::write(system.join(path), "").expect("a file");
    }
    system
}
