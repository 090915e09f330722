//! `--service`: runs the node under systemd, with the unit, the user and the folders of the Debian package.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use client_cli::exit::{Exit, Failure, Outcome};
use node::settings::Settings;

use super::first_start::{self, SetUp};
use crate::settings::Role;

pub(super) const SETTINGS: &str = "/etc/understudy";
pub(super) const DATA: &str = "/var/lib/understudy";
const USER: &str = "understudy";
const UNIT: &str = include_str!("../../../../../packaging/node/understudy.service");
/// Where the package has the program and the unit.
const PACKAGED: &str = "/usr/bin/understudy";
const PACKAGED_UNIT: &str = "/lib/systemd/system/understudy.service";
/// Where they go without the package.
const LOCAL: &str = "/usr/local/bin/understudy";
const LOCAL_UNIT: &str = "/etc/systemd/system/understudy.service";
/// The unit reads the role here.
const DEFAULTS: &str = "/etc/default/understudy";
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

fn call(command: &mut Command) -> Result<(), Failure> {
    let name = command.get_program().to_string_lossy().into_owned();
    match command.output() {
        Ok(ended) if ended.status.success() => Ok(()),
        Ok(ended) => {
            Err(Failure::error(format!("{name} failed: {}", String::from_utf8_lossy(&ended.stderr).trim())))
        }
        Err(error) => Err(Failure::error(format!("running {name}: {error}"))),
    }
}

/// Makes the service's user the owner of these files and folders.
pub(super) fn give_to_user<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Result<(), Failure> {
    call(Command::new("chown").args(["-R", &format!("{USER}:{USER}"), "--"]).args(paths))
}

/// Gives the files that were `made` in `folder` to the service's user, and starts the service.
pub(super) fn install(
    role: Role,
    folder: &Path,
    made: &[PathBuf],
    settings: &Settings,
) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::error(format!("installing the service: {error}"));
    if call(Command::new("id").arg(USER)).is_err() {
        let account =
            ["--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin", "--home-dir"];
        call(Command::new("useradd").args(account).args([DATA, USER]))?;
    }
    let files = made.iter().filter(|path| path.parent() == Some(folder));
    give_to_user(files.chain([&settings.data]))?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).map_err(failed)?;
    let program = std::env::current_exe().map_err(failed)?;
    if program != Path::new(PACKAGED) || !Path::new(PACKAGED_UNIT).exists() {
        // The service cannot read a program in a home folder.
        if program != Path::new(LOCAL) {
            call(Command::new("install").args(["-D", "-m", "755", "--"]).arg(program).arg(LOCAL))?;
        }
        fs::write(LOCAL_UNIT, UNIT.replace(PACKAGED, LOCAL)).map_err(failed)?;
    }
    let earlier = fs::read_to_string(DEFAULTS).unwrap_or_default();
    let others: String = earlier.split_inclusive('\n').filter(|line| !line.starts_with("ROLE=")).collect();
    let text = format!("{}\nROLE={}\n", others.trim_end(), role.word());
    fs::create_dir_all("/etc/default")
        .and_then(|()| fs::write(DEFAULTS, text.trim_start()))
        .map_err(failed)?;
    call(Command::new("systemctl").arg("daemon-reload"))?;
    start().map(drop)
}

/// The role in which the unit starts the node.
pub(super) fn role() -> Role {
    let defaults = fs::read_to_string(DEFAULTS).unwrap_or_default();
    let last = defaults.lines().rfind(|line| line.starts_with("ROLE="));
    if last.is_some_and(|line| line.contains(Role::Worker.word())) { Role::Worker } else { Role::Master }
}

/// Starts the service now and at each boot.
pub(super) fn start() -> Outcome {
    call(Command::new("systemctl").args(["enable", "--now", "understudy.service"])).map(|()| Exit::Ok)
}

/// Waits until the node of the service is ready, and says how to go on.
pub(super) fn wait_for_start(settings: &Settings, set_up: SetUp) -> Outcome {
    let file = Path::new(SETTINGS).join("node.toml");
    let told = client_cli::block_on(first_start::tell(settings, &file, set_up, Some(USER)));
    told.map_err(|failure| {
        Failure::error(format!("{}; `journalctl -u understudy` says why", failure.message))
    })
}
