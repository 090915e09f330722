//! What all programs get of the account that runs them. It is read once, so that a share that hangs later in `PATH` or as `HOME`
//! stops none of them.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::unistd::{AccessFlags, access, geteuid};
use protocol::hung_folders::is_within;

use super::{Variables, own_variables};
use crate::os::folder_access::name_in;
use crate::os::search::{find_program, is_program, search_path};

/// The home folder of the user that the package creates. It is meant for the data of nodes alone.
const SERVICE_HOME: &str = "/var/lib/understudy";

/// The account of this process.
#[derive(Debug, Default)]
pub(crate) struct Account {
    variables: Variables,
    tmpdir: Option<String>,
    /// Without links. Remembered once it exists.
    real_home: OnceLock<PathBuf>,
    /// Where each was found first. The search takes longer than the start of a program.
    shell: OnceLock<String>,
    python: OnceLock<String>,
}

impl Account {
    /// `inherited` are the patterns of the setting `inherit_env`.
    pub(crate) fn read(inherited: &[String], runs_scripts: bool) -> Self {
        let mut variables = inherited_variables(inherited);
        let user = user_name();
        // The shell is that of cron: the user of a service has `nologin`.
        let of_login = [("USER", user.as_str()), ("LOGNAME", &user), ("SHELL", "/bin/sh")];
        for (name, value) in of_login.into_iter().chain([("LANG", "C.UTF-8"), ("PYTHONUNBUFFERED", "1")]) {
            variables.entry(name.into()).or_insert_with(|| value.into());
        }
        let account = Self { variables, tmpdir: std::env::var("TMPDIR").ok(), ..Self::default() };
        account.real_home();
        if runs_scripts {
            account.interpreter("sh");
            // A shell script with packages needs Python too.
            account.interpreter("python3");
        }
        account
    }

    /// If the node has no folder for `TMPDIR`, the supervisor creates one. That is the last choice, because its path may be too long
    /// for a Unix socket, and it shares the disk with the node's data.
    pub(crate) fn variables(&self) -> Variables {
        let mut env = self.variables.clone();
        let mut folders = self.tmpdir.clone().into_iter().chain(["/tmp".to_string()]);
        if let Some(folder) = folders.find(|folder| is_writable_folder(folder)) {
            env.entry("TMPDIR".into()).or_insert(folder);
        }
        env
    }

    /// Any other `TMPDIR` may be on a share, which makes [`Self::variables`] block while it hangs.
    pub(crate) fn has_system_tmpdir(&self) -> bool {
        self.tmpdir.as_ref().is_none_or(|folder| is_within(folder, "/tmp"))
    }

    /// Where `sh` or `python3` was found first. Touches no file.
    pub(crate) fn known(&self, name: &str) -> &OnceLock<String> {
        if name == "sh" { &self.shell } else { &self.python }
    }

    /// Where it is now.
    pub(crate) fn interpreter(&self, name: &str) -> Option<String> {
        if let Some(known) = self.known(name).get().filter(|path| is_program(path)) {
            return Some(known.clone());
        }
        let path = find_program(name)?;
        let _ = self.known(name).set(path.clone());
        Some(path)
    }

    /// `None` if the account has no real home folder. `data` is the node's data folder.
    pub(crate) fn home(&self, data: &Path) -> Option<String> {
        if !is_real_home(self.real_home()?, &data.canonicalize().ok()?) {
            return None;
        }
        std::env::home_dir()?.into_os_string().into_string().ok()
    }

    fn real_home(&self) -> Option<&PathBuf> {
        if self.real_home.get().is_none() {
            let _ = self.real_home.set(std::env::home_dir()?.canonicalize().ok()?);
        }
        self.real_home.get()
    }
}

fn inherited_variables(inherited: &[String]) -> Variables {
    let mut variables = own_variables();
    variables.retain(|name, _| is_inherited(name) || inherited.iter().any(|pattern| is_named(pattern, name)));
    variables.insert("PATH".into(), search_path());
    variables
}

/// The variables of this process that [`Account::read`] needs in the runner of another account.
pub(crate) fn variables_for_other_account(inherited: &[String]) -> Variables {
    let mut variables = inherited_variables(inherited);
    variables.retain(|name, _| !matches!(name.as_str(), "HOME" | "USER" | "LOGNAME"));
    variables.extend(std::env::var("TMPDIR").ok().map(|folder| ("TMPDIR".into(), folder)));
    variables
}

/// Not from `getpwuid`, whose modules a static program cannot load, and which may wait for a network.
fn user_name() -> String {
    let (uid, passwd) = (geteuid().to_string(), std::fs::read("/etc/passwd").unwrap_or_default());
    let variable = |name| std::env::var(name).ok().filter(|user| !user.is_empty());
    name_in(&String::from_utf8_lossy(&passwd), &uid)
        .or_else(|| ["USER", "LOGNAME"].into_iter().find_map(variable))
        .unwrap_or(uid)
}

fn is_writable_folder(path: &str) -> bool {
    path.starts_with('/') && access(format!("{path}/.").as_str(), AccessFlags::W_OK).is_ok()
}

/// Whether programs may have this folder as `HOME`. The data folder may lie below it, as after `init`, but programs should not
/// write among the node's own files.
pub(crate) fn is_real_home(home: &Path, data: &Path) -> bool {
    let is_for_data = home == Path::new("/") || home == Path::new(SERVICE_HOME);
    !(home.starts_with(data) || (is_for_data && data.starts_with(home)))
}

/// Returns true for variables of language, time zone and proxies. Without them, programs print wrong times or reach no network.
fn is_inherited(name: &str) -> bool {
    matches!(name, "LANG" | "LANGUAGE" | "TZ")
        || name.starts_with("LC_")
        || ["http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy"]
            .contains(&name.to_lowercase().as_str())
}

/// Matches a variable's name. The pattern `HOME` matches only itself, `CONDA_*` matches all names with that prefix.
fn is_named(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}
