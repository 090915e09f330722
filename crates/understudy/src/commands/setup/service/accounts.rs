//! `--accounts` for a service: the starter's units, its group, and the guest's account.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use client_cli::exit::Failure;
use client_cli::output::{print_notice, quoted};
use executor::starter::{NoMember, group_number};
use protocol::accounts::GUEST;

use super::files::{PACKAGED, replace};
use super::{DEFAULTS, USER, call, default_of, property, set_default};

/// The variable that the starter's unit reads.
const GROUP_VARIABLE: &str = "ACCOUNTS";
/// Below `/etc/systemd/system`. They are replaced at each update, so changes belong in further drop-in files.
const UNITS: [(&str, &str); 3] = [
    ("understudy-starter.socket", include_str!("../../../../../../packaging/node/understudy-starter.socket")),
    (
        "understudy-starter@.service",
        include_str!("../../../../../../packaging/node/understudy-starter@.service"),
    ),
    ("understudy.service.d/accounts.conf", include_str!("../../../../../../packaging/node/accounts.conf")),
];
/// The options of `useradd` for the guest.
const GUEST_ACCOUNT: [&str; 6] =
    ["--system", "--user-group", "--shell", "/usr/sbin/nologin", "--home-dir", "/nonexistent"];

/// Checks that this machine could run the jobs of the group's members. Changes nothing.
pub(in crate::commands::setup) fn check(group: &str) -> Result<(), Failure> {
    if call(Command::new("/usr/bin/timeout").args(["5", "setpriv", "--version"])).is_err() {
        return Err(Failure::error(
            "accounts need the programs setpriv and timeout, from util-linux and coreutils",
        ));
    }
    let word = quoted(group);
    match group_number(group) {
        Ok(_) => Ok(()),
        Err(lacks @ NoMember::NoAnswer(_)) => Err(Failure::error(format!("this machine lacks {lacks}"))),
        Err(_) => Err(Failure::usage(format!(
            "this machine has no group {group}, whose members are to run jobs; make it with `sudo groupadd {word}`, \
             and add people with `sudo usermod -aG {word} NAME`"
        ))),
    }
}

/// Lets the node of the service run jobs as the members of this group.
pub(in crate::commands::setup) fn install(group: &str) -> Result<(), Failure> {
    if call(Command::new("id").arg(GUEST)).is_err() {
        call(Command::new("useradd").args(GUEST_ACCOUNT).arg(GUEST))?;
    }
    set_default(GROUP_VARIABLE, &for_systemd(group))?;
    // `join` has this name from the inviting node.
    print_notice(&format!(
        "the cluster can now run jobs on this machine as any member of the group {group} ({GROUP_VARIABLE} in {DEFAULTS})"
    ));
    write_units()?;
    // systemd makes this folder only when it starts the service, and a node that runs is restarted in place.
    let folder = Path::new(http_service::account_login::LOGIN_SOCKET).with_file_name("");
    call(Command::new("install").args(["-d", "-m", "755", "-o", USER, "-g", USER]).arg(folder))?;
    call(Command::new("systemctl").args(["enable", "--now", UNITS[0].0]))?;
    if removes_shared_memory() {
        print_notice(
            "warning: when people log out of this machine, systemd deletes their files in /dev/shm, which breaks their running \
             jobs that use Python's multiprocessing or PyTorch; set RemoveIPC=no in /etc/systemd/logind.conf, \
             and run `sudo systemctl restart systemd-logind`",
        );
    }
    Ok(())
}

/// A group as a value in an `EnvironmentFile`.
fn for_systemd(group: &str) -> String {
    if group.contains([' ', '\\']) { format!("\"{}\"", group.replace('\\', "\\\\")) } else { group.into() }
}

/// Brings the units to this version, if the machine has accounts. The group stays: the node could have changed its own settings.
pub(super) fn refresh() -> Result<(), Failure> {
    if default_of(GROUP_VARIABLE).is_some() { write_units() } else { Ok(()) }
}

fn write_units() -> Result<(), Failure> {
    let start = property("ExecStart")?;
    let program = super::files::program_of(&start).unwrap_or(PACKAGED);
    // The node's unit may have been edited. Root must not execute what another account can replace.
    if let Some(open) = replaceable_part(Path::new(program)) {
        return Err(Failure::error(format!(
            "the starter of accounts would run {program} as root, but another account can change {open}; \
             give that to root, without the right to write for others"
        )));
    }
    for (name, text) in UNITS {
        replace(&format!("/etc/systemd/system/{name}"), text.replace(PACKAGED, program).as_bytes(), 0o644)?;
    }
    call(Command::new("systemctl").arg("daemon-reload")).map(drop)
}

fn replaceable_part(program: &Path) -> Option<String> {
    let is_protected = |found: Metadata| {
        let others_write = if found.gid() == 0 { 0o002 } else { 0o022 };
        found.uid() == 0 && found.mode() & others_write == 0
    };
    let real = program.canonicalize().unwrap_or_default();
    let mut parts = program.ancestors().chain(real.ancestors());
    parts.find(|part| !part.metadata().is_ok_and(is_protected)).map(|part| part.display().to_string())
}

fn removes_shared_memory() -> bool {
    let settings = call(Command::new("systemd-analyze").args(["cat-config", "systemd/logind.conf"]));
    let settings = settings.unwrap_or_default();
    let last = settings
        .lines()
        .rev()
        .find_map(|line| line.trim().strip_prefix("RemoveIPC")?.trim().strip_prefix('='));
    !last.is_some_and(|value| {
        matches!(value.trim().to_lowercase().as_str(), "no" | "n" | "false" | "f" | "off" | "0")
    })
}
