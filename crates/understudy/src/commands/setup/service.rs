//! `--service`: runs the node under systemd, with the unit, the user and the folders of the Debian package.

pub(super) mod accounts;
mod files;

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output::{print_notice, quoted, safe};
use nix::unistd::{setegid, seteuid, setgroups};
use node::settings::Settings;

use super::first_start::{self, SetUp};
use crate::commands::maintenance::restart;
use crate::settings::Role;

pub(super) const SETTINGS: &str = "/etc/understudy";
pub(super) const DATA: &str = "/var/lib/understudy";
const USER: &str = "understudy";
/// The options of `useradd` for it. A system account gets no home folder made.
const ACCOUNT: [&str; 6] = ["--system", "--user-group", "--shell", "/usr/sbin/nologin", "--home-dir", DATA];
/// The units read the role and the group of accounts here.
const DEFAULTS: &str = "/etc/default/understudy";
/// As long as `restart` waits.
const RESTART_TIMEOUT: Duration = Duration::from_secs(80);
/// The variable that tests set to install the program that they have built.
const ALLOW_DEVELOPMENT_BUILD: &str = "ALLOW_DEVELOPMENT_BUILD";

/// Checks that a service can be installed.
pub(super) fn check() -> Result<(), Failure> {
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Failure::error("--service needs systemd, which does not run on this machine"));
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::error("--service needs root: run the command with sudo"));
    }
    if cfg!(debug_assertions) && std::env::var_os(ALLOW_DEVELOPMENT_BUILD).is_none() {
        return Err(Failure::error(
            "--service would install this development build, which is slow; \
             use the program from a release or from `cargo install`",
        ));
    }
    Ok(())
}

/// Returns the output of a command that must succeed.
fn call(command: &mut Command) -> Result<String, Failure> {
    let name = command.get_program().to_string_lossy().into_owned();
    match command.output() {
        Ok(ended) if ended.status.success() => Ok(String::from_utf8_lossy(&ended.stdout).trim().into()),
        Ok(ended) => {
            Err(Failure::error(format!("{name} failed: {}", String::from_utf8_lossy(&ended.stderr).trim())))
        }
        Err(error) => Err(Failure::error(format!("running {name}: {error}"))),
    }
}

fn property(name: &str) -> Result<String, Failure> {
    let line = call(Command::new("systemctl").args(["show", "--property", name, "understudy.service"]))?;
    Ok(line.split_once('=').unwrap_or_default().1.into())
}

fn main_pid() -> Result<Option<u32>, Failure> {
    Ok(property("MainPID")?.parse().ok().filter(|pid| *pid != 0))
}

/// The command that makes the service's account on another machine, with the uid that it has here.
pub(super) fn account_command() -> Result<String, Failure> {
    let uid = call(Command::new("id").args(["-u", USER]))?;
    Ok(format!("sudo useradd --uid {uid} {} {USER}", ACCOUNT.join(" ")))
}

/// How to set the service up when these keys and data of a node without `init` or `join` are in the way.
pub(super) fn advice_to_replace(paths: &[PathBuf], data: &Path) -> String {
    let old = format!("{DATA}.old");
    let words: Vec<String> = paths.iter().map(|path| quoted(&path.to_string_lossy())).collect();
    let mut advice = format!(
        "to update a node that was set up by hand, replace its program and run `systemctl reload understudy`.\n\
         To set the machine up anew, stop that node, which kills its running jobs, and move its files away:\n  sudo systemctl stop understudy\n  \
         sudo mkdir -m 700 {old} && sudo mv {} {old}\nThen run `init`, or `join` with an invitation",
        words.join(" ")
    );
    if paths.iter().any(|path| path == data) {
        let moved = Path::new(&old).join(data.file_name().unwrap_or_default());
        let moved = quoted(&moved.to_string_lossy());
        advice += &format!(
            ". If the node was alone in its cluster, this keeps its jobs:\n  sudo understudy init --service --from {moved}"
        );
    }
    advice
}

/// Makes the service's user the owner of these files and folders.
fn give_to_user<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Result<(), Failure> {
    call(Command::new("chown").args(["-R", &format!("{USER}:{USER}"), "--"]).args(paths)).map(drop)
}

/// Gives the data folder that `node.toml` names to the service's user. The node can write that file, so only [`DATA`] is changed.
fn give_saved_data(data: &Path) -> Result<(), Failure> {
    if data.starts_with(DATA) {
        return give_to_user([&DATA.into()]);
    }
    let folder = safe(&quoted(&data.to_string_lossy()));
    print_notice(&format!(
        "warning: the data folder in node.toml lies outside {DATA}, so its owner is not changed; \
         if you have chosen that folder, run: sudo chown -R {USER}:{USER} {folder}"
    ));
    Ok(())
}

/// Does work in the data folder that `node.toml` names with the rights of the service's user. Root would follow the node's links.
pub(super) fn as_user<T>(data: &Path, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    if data.starts_with(DATA) {
        call(Command::new("install").args(["-d", "-m", "700", "-o", USER, "-g", USER, DATA]))?;
    }
    let number = |flag| {
        let printed = call(Command::new("id").args([flag, USER]))?;
        printed.parse::<u32>().map_err(|_| Failure::error(format!("id has printed {printed:?} for {USER}")))
    };
    let become_account = |uid: u32, gid: u32| {
        let changed = setegid(gid.into()).and_then(|()| seteuid(uid.into()));
        changed.map_err(|error| Failure::error(format!("changing the account: {error}")))
    };
    setgroups(&[]).map_err(|error| Failure::error(format!("leaving the groups of root: {error}")))?;
    become_account(number("-u")?, number("-g")?)?;
    let outcome = work();
    become_account(0, 0)?;
    outcome
}

/// Where the path of the data folder comes from.
#[derive(Clone, Copy)]
pub(super) enum DataPath {
    Typed,
    Saved,
}

/// Gives the files that were `made` in `folder` to the service's user, and starts the service.
pub(super) fn install(
    role: Role,
    folder: &Path,
    made: &[PathBuf],
    settings: &Settings,
    data: DataPath,
) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::error(format!("installing the service: {error}"));
    if call(Command::new("id").arg(USER)).is_err() {
        print_notice(&format!(
            "note: making the account {USER} with a free uid; machines that share folders over NFS need the same uid for it, \
             and docs/service.md says how to choose or change it"
        ));
        call(Command::new("useradd").args(ACCOUNT).arg(USER))?;
    }
    give_to_user(made.iter().filter(|path| path.parent() == Some(folder)))?;
    match data {
        DataPath::Typed => give_to_user([&settings.data])?,
        DataPath::Saved => give_saved_data(&settings.data)?,
    }
    fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).map_err(failed)?;
    files::install()?;
    set_default("ROLE", role.word())?;
    call(Command::new("systemctl").arg("daemon-reload"))?;
    if let Some(group) = &settings.accounts_group {
        accounts::install(group)?;
    }
    start().map(drop)
}

/// The value of a variable that the units read.
fn default_of(name: &str) -> Option<String> {
    let defaults = fs::read_to_string(DEFAULTS).ok()?;
    defaults.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).map(String::from)
}

fn set_default(name: &str, value: &str) -> Result<(), Failure> {
    let (earlier, start) = (fs::read_to_string(DEFAULTS).unwrap_or_default(), format!("{name}="));
    let others: String = earlier.split_inclusive('\n').filter(|line| !line.starts_with(&start)).collect();
    let text = format!("{}\n{start}{value}\n", others.trim_end());
    let written = fs::create_dir_all("/etc/default").and_then(|()| fs::write(DEFAULTS, text.trim_start()));
    written.map_err(|error| Failure::error(format!("installing the service: {error}")))
}

/// Gives an existing service this program and its unit. Returns true if its node still runs an earlier file.
pub(super) fn refresh(settings: &Settings) -> Result<bool, Failure> {
    let Some(program) = files::refresh(&settings.name)? else { return Ok(false) };
    accounts::refresh()?;
    let Some(pid) = main_pid()? else { return Ok(false) };
    // In a container, root may not be allowed to look. A needless restart does no harm.
    let (Ok(running), Ok(installed)) = (fs::metadata(format!("/proc/{pid}/exe")), fs::metadata(program))
    else {
        return Ok(true);
    };
    Ok(running.ino() != installed.ino())
}

/// Has the node of the service execute the installed program. Its jobs continue.
pub(super) fn restart_in_place(settings: &Settings) -> Result<(), Failure> {
    let Some(pid) = main_pid()? else { return Ok(()) };
    client_cli::block_on(restart::restart_within(pid, RESTART_TIMEOUT))?;
    let version = env!("CARGO_PKG_VERSION");
    print_notice(&format!("{} restarted with version {version}, and its jobs continue", settings.name));
    Ok(())
}

/// The role in which the unit starts the node.
pub(super) fn role() -> Role {
    if default_of("ROLE").is_some_and(|role| role.contains(Role::Worker.word())) {
        Role::Worker
    } else {
        Role::Master
    }
}

/// Starts the service now and at each boot.
pub(super) fn start() -> Outcome {
    call(Command::new("systemctl").args(["enable", "--now", "understudy.service"])).map(|_| Exit::Ok)
}

/// Waits until the node of the service is ready, and says how to go on.
pub(super) fn wait_for_start(settings: &Settings, set_up: SetUp) -> Outcome {
    let file = Path::new(SETTINGS).join("node.toml");
    let told = client_cli::block_on(first_start::tell(settings, &file, set_up, Some(USER)));
    told.map_err(|failure| {
        Failure::error(format!("{}; `journalctl -u understudy` says why", failure.message))
    })
}
