//! `init` and `join` on a machine that is set up already.

use std::io;
use std::net::TcpListener;
use std::path::PathBuf;

use client_cli::exit::{Failure, Outcome};
use client_cli::output;

use super::{KEY_FILES, NodeFiles, UNFINISHED};
use crate::commands::setup::first_start::SetUp;
use crate::commands::setup::machine::{self, role_of};
use crate::commands::setup::{accounts, founding, moved_folder, new_address, service};
use crate::settings::{self, SettingsFile};

/// The command that starts the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::commands::setup) enum Typed<'a> {
    Init,
    /// With the address of a node, if one was given.
    Join(Option<&'a str>),
}

impl NodeFiles {
    /// Saves the address that `join` was given. Returns it if it is new.
    fn save_address<'a>(&self, typed: Typed<'a>) -> Result<Option<&'a str>, Failure> {
        let Typed::Join(Some(address)) = typed else { return Ok(None) };
        let file = self.file("node.toml");
        let data = PathBuf::from(SettingsFile::read(&file)?.text("node.data").unwrap_or_default());
        match machine::add_to_join(&file, address) {
            Ok(is_new) => Ok(is_new.then_some(address)),
            Err(failure) if storage::has_no_node(&data) => Err(failure),
            // A member may find its cluster without the address.
            Err(Failure { message, .. }) => {
                output::print_notice(&format!("warning: {address} is not used: {message}"));
                Ok(None)
            }
        }
    }

    /// Writes what flags may change on a node that was set up before: its address, and its name while it has no data. Returns true if
    /// the address has changed.
    fn apply_flags(&self) -> Result<bool, Failure> {
        let file = self.file("node.toml");
        let data = PathBuf::from(SettingsFile::read(&file)?.text("node.data").unwrap_or_default());
        let name = self.given_name.clone().filter(|_| !data.join("identity").exists());
        let host = self.settings.text("node.advertise");
        let has_flags =
            std::env::args_os().any(|word| word != "--service" && word.as_encoded_bytes().starts_with(b"--"));
        let group = self.settings.text(accounts::GROUP_KEY);
        let mut used = Vec::new();
        for (flag, value) in [("--name", name.as_deref()), ("--advertise", host), ("--accounts", group)] {
            used.extend(value.map(|_| flag));
        }
        if group.is_some() && self.settings.get(accounts::ROLE_KEY).is_some() {
            used.push("--accounts-role");
        }
        let ignored = match &used[..] {
            [] if has_flags => ", so flags are ignored".into(),
            [] => String::new(),
            used => format!(", so flags other than {} are ignored", used.join(" and ")),
        };
        output::print_notice(&format!(
            "this machine is set up already{ignored}; its settings are in {}",
            file.display()
        ));
        if let Some(name) = name {
            machine::change_setting(&file, "node", "name", settings::name(name)?.into())?;
        }
        host.map_or(Ok(false), |host| new_address::set(&file, host))
    }

    /// Starts a node that was set up before.
    pub(in crate::commands::setup) fn start_again(self, typed: Typed<'_>) -> Outcome {
        let file = self.file("node.toml");
        moved_folder::follow(&file)?;
        let has_new_accounts = accounts::convert(&file, &self.settings, self.is_service)?;
        let new_peer = self.save_address(typed)?;
        let has_new_address = self.apply_flags()?;
        let role = role_of(&SettingsFile::read(&file)?);
        let settings = settings::read_file(&file, role)?;
        let address = format!("{}:{}", settings.listen_host, settings.http_port);
        let is_running =
            TcpListener::bind(&address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
        let mut set_up = SetUp::Again;
        let was_killed = self.file(UNFINISHED).exists();
        if typed == Typed::Init && !is_running {
            let found = || founding::found_again(&file, &settings);
            // A command that was killed may not have made the service's user.
            let is_of_user = self.is_service && !was_killed;
            let is_new = if is_of_user { service::as_user(&settings.data, found)? } else { found()? };
            if is_new {
                set_up = SetUp::FoundedAgain;
            }
        }
        if !is_running {
            founding::require_data_or_address(&file, &settings)?;
        }
        if was_killed && self.is_service {
            let mut written = KEY_FILES.map(|name| self.file(name)).to_vec();
            written.retain(|key| key.exists());
            written.push(file.clone());
            service::install(role, &self.folder, &written, &settings, service::DataPath::Saved)?;
        }
        self.log_in(&settings, was_killed);
        if was_killed {
            self.end_writing()?;
        }
        let runs_earlier_program = self.is_service && service::refresh(&settings)?;
        if is_running && has_new_address {
            return new_address::restart(&settings, &format!("with the address {}", settings.advertise));
        }
        if is_running && let Some(peer) = new_peer {
            return new_address::restart(&settings, &format!("and looks for its cluster at {peer}"));
        }
        if is_running && has_new_accounts && !self.is_service {
            return new_address::restart(&settings, "with accounts");
        }
        if is_running && (runs_earlier_program || has_new_accounts) {
            service::restart_in_place(&settings)?;
        }
        if self.is_service {
            return service::start().and_then(|_| service::wait_for_start(&settings, set_up));
        }
        if is_running {
            return Err(Failure::error(format!(
                "its node runs already, or another program listens on {address}; `understudy status` shows the cluster, \
                 and `understudy invite` prints a line for further machines"
            )));
        }
        self.execute(role, set_up)
    }
}
