//! The files that make the node a service: its program, its unit, and the exception for needrestart.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use client_cli::exit::Failure;
use client_cli::output::{print_notice, quoted};
use http_service::secret::hash_text;

use super::{call, property};

const UNIT: &str = include_str!("../../../../../../packaging/node/understudy.service");
/// The SHA-256 of each unit that `--service` has written in some release. Any other was edited.
const UNEDITED_UNITS: [&str; 2] = [
    // From 0.4.0 on.
    "2f395e8ce706a5119f3820ebdd2553c3b911d759cc231533405b5aea2bef89d0",
    // From 0.7.0 on.
    "6de3570b9ab3afb11ff8a12f11cce74dde34b267794fb3f802b5a56c9846a35a",
];
const NEEDRESTART: &str = include_str!("../../../../../../packaging/node/needrestart.conf");
/// The further lines are for the starter.
const NEEDRESTART_LINES_OF_NODE: usize = 2;
const NEEDRESTART_FILE: &str = "/etc/needrestart/conf.d/understudy.conf";
/// Where the package has the program and the unit.
pub(super) const PACKAGED: &str = "/usr/bin/understudy";
const PACKAGED_UNIT: &str = "/lib/systemd/system/understudy.service";
/// Where they go without the package. The service could not read a program in a home folder.
const LOCAL: &str = "/usr/local/bin/understudy";
const LOCAL_UNIT: &str = "/etc/systemd/system/understudy.service";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Writes the files of a new service.
pub(super) fn install() -> Result<(), Failure> {
    exempt_from_needrestart()?;
    let program = own_program()?;
    if program == Path::new(PACKAGED) && Path::new(PACKAGED_UNIT).exists() {
        return Ok(());
    }
    if program != Path::new(LOCAL) {
        replace(LOCAL, &read(&program)?, 0o755)?;
    }
    if let Some(edited) = fs::read(LOCAL_UNIT).ok().filter(|unit| is_edited(unit)) {
        let earlier = format!("{LOCAL_UNIT}.before-setup");
        replace(&earlier, &edited, 0o600)?;
        print_notice(&format!("the earlier unit is now in {earlier}"));
    }
    replace(LOCAL_UNIT, local_unit().as_bytes(), 0o644)
}

/// Brings the files of an existing service to this version. Returns the path that the service starts, if this program is there now.
pub(super) fn refresh(node: &str) -> Result<Option<PathBuf>, Failure> {
    exempt_from_needrestart()?;
    call(Command::new("systemctl").arg("daemon-reload"))?;
    let start = property("ExecStart")?;
    // A missing or masked unit has no command, and its start reports that.
    let Some(installed) = program_of(&start) else { return Ok(None) };
    let program = read(&own_program()?)?;
    if !fs::read(installed).is_ok_and(|found| found == program) {
        if let Some(why) = reason_to_keep(installed)? {
            print_notice(&format!("warning: the service is not updated, and keeps {installed}: {why}"));
            return Ok(None);
        }
        replace(LOCAL, &program, 0o755)?;
        print_notice(&format!("installed version {VERSION} as {LOCAL}"));
    }
    refresh_unit(node, installed)?;
    Ok(Some(installed.into()))
}

/// The path in systemd's property `ExecStart`.
pub(super) fn program_of(start: &str) -> Option<&str> {
    Some(start.trim_start_matches("{ path=").split_once(" ; ")?.0)
}

/// Why this program must not replace the one that the service starts.
fn reason_to_keep(installed: &str) -> Result<Option<String>, Failure> {
    if installed == PACKAGED && Path::new(PACKAGED_UNIT).exists() {
        return Ok(Some("that file belongs to the package, so install a new package".into()));
    }
    if installed != LOCAL {
        return Ok(Some(format!(
            "the unit {} was changed to start that file, so replace the program yourself and run `systemctl reload understudy`",
            property("FragmentPath")?
        )));
    }
    // A program that is missing or broken has no version, and is replaced.
    let shown = call(Command::new(LOCAL).arg("--version")).unwrap_or_default();
    Ok(version_conflict(shown.split(' ').nth(1).unwrap_or_default(), VERSION))
}

fn version_conflict(installed: &str, own: &str) -> Option<String> {
    let old = version_numbers(installed)?;
    let new = version_numbers(own)?;
    if old > new {
        return Some(format!("its version {installed} is newer than this program's {own}"));
    }
    if old[0] == new[0] && new[1] - old[1] > 1 {
        return Some(format!(
            "it has version {installed}, and an upgrade to {own} must not skip the versions between"
        ));
    }
    None
}

fn version_numbers(version: &str) -> Option<[u32; 3]> {
    let mut numbers = version.split(['.', '-', '+']).map_while(|part| part.parse().ok());
    Some([numbers.next()?, numbers.next()?, numbers.next()?])
}

fn refresh_unit(node: &str, program: &str) -> Result<(), Failure> {
    // Without this file, the service has the unit of the package.
    let Ok(found) = fs::read(LOCAL_UNIT) else { return Ok(()) };
    let unit = local_unit();
    if found == unit.as_bytes() {
        return Ok(());
    }
    if is_edited(&found) {
        let beside = format!("{LOCAL_UNIT}.new");
        // An edited copy of the package's unit starts the package's program.
        replace(&beside, UNIT.replace(PACKAGED, program).as_bytes(), 0o644)?;
        print_notice(&format!(
            "warning: {LOCAL_UNIT} was edited, so it is left alone; compare it with this version's unit, {beside}. \
             Changes need `systemctl daemon-reload`, a drain and `systemctl restart understudy`"
        ));
        return Ok(());
    }
    replace(LOCAL_UNIT, unit.as_bytes(), 0o644)?;
    call(Command::new("systemctl").arg("daemon-reload"))?;
    print_notice(&format!("updated {LOCAL_UNIT}"));
    if super::main_pid()?.is_some() {
        let node = quoted(node);
        print_notice(&format!(
            "jobs keep the earlier unit's restrictions until systemd restarts the service. That kills running jobs, so drain the node:\n  \
             sudo understudy drain {node} --wait && sudo systemctl restart understudy\n  \
             sudo sh -c 'until understudy health 2>/dev/null; do sleep 1; done' && sudo understudy undrain {node}"
        ));
    }
    Ok(())
}

/// The file is written without needrestart too, which may be installed later.
fn exempt_from_needrestart() -> Result<(), Failure> {
    let Ok(found) = fs::read(NEEDRESTART_FILE) else {
        return replace(NEEDRESTART_FILE, NEEDRESTART.as_bytes(), 0o644);
    };
    if String::from_utf8_lossy(&found).contains("understudy-starter") {
        return Ok(());
    }
    // The file is from 0.7.0, and may have been edited.
    let mut text = found.trim_ascii_end().to_vec();
    for line in NEEDRESTART.lines().skip(NEEDRESTART_LINES_OF_NODE) {
        text.extend(format!("\n{line}").bytes());
    }
    text.push(b'\n');
    replace(NEEDRESTART_FILE, &text, 0o644)
}

fn is_edited(unit: &[u8]) -> bool {
    !UNEDITED_UNITS.contains(&hash_text(unit).as_str())
}

fn local_unit() -> String {
    UNIT.replace(PACKAGED, LOCAL)
}

fn own_program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| Failure::error(format!("finding this program: {error}")))
}

fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(file).map_err(|error| Failure::error(format!("reading {}: {error}", file.display())))
}

/// Replaces a file in one step, so that neither a full disk nor a power cut leaves half a program.
pub(super) fn replace(file: &str, content: &[u8], mode: u32) -> Result<(), Failure> {
    let folder = Path::new(file).parent().unwrap_or(Path::new("/"));
    if !folder.exists() {
        // Unlike `mkdir`, this ignores root's umask.
        call(Command::new("install").arg("-d").arg(folder))?;
    }
    let failed = |error: io::Error| Failure::error(format!("writing {file}: {error}"));
    let draft = tempfile::NamedTempFile::new_in(folder).map_err(failed)?;
    fs::write(&draft, content).map_err(failed)?;
    fs::set_permissions(&draft, fs::Permissions::from_mode(mode)).map_err(failed)?;
    draft.as_file().sync_all().map_err(failed)?;
    // A program cannot be executed while it is open for writing.
    draft.into_temp_path().persist(file).map_err(|refused| failed(refused.error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_versions_know_this_unit_as_unedited() {
        let checksum = hash_text(local_unit().as_bytes());
        assert!(UNEDITED_UNITS.contains(&checksum.as_str()), "add {checksum}, and keep those of releases");
    }

    #[test]
    fn a_program_replaces_only_its_own_version_and_the_one_before() {
        for (installed, own) in
            [("0.6.3", "0.7.0"), ("0.7.0", "0.7.0"), ("0.9.0", "0.10.0"), ("0.9.0", "1.0.0"), ("", "0.7.0")]
        {
            assert_eq!(version_conflict(installed, own), None, "{installed}");
        }
        for (installed, word) in
            [("0.7.1", "newer"), ("0.10.0", "newer"), ("1.0.0-rc1", "newer"), ("0.5.0", "skip")]
        {
            assert!(version_conflict(installed, "0.7.0").unwrap().contains(word), "{installed}");
        }
    }
}
