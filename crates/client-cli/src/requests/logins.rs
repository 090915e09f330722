//! Saved logins: which cluster commands ask, and with which token. The Python client reads the same files.
//!
//! ```text
//!   $XDG_CONFIG_HOME/understudy/default-login                       a name
//!   $XDG_CONFIG_HOME/understudy/logins/NAME/{servers,token,ca.pem}
//! ```

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use api_types::Nodes;
use system::folders::{keep_private, write_private};

pub use crate::requests::account_login::require;
use crate::requests::client::{Client, ClientFlags, USES_LOGIN};
use crate::terminal::exit::Failure;
use crate::terminal::output::safe;

/// Most nodes that a login remembers, beside the address that was typed.
const SERVERS: usize = 8;
/// Age of that list from which on a command asks for the present nodes.
const REFRESH_AFTER: Duration = Duration::from_secs(600);
const REFRESH_PATIENCE: Duration = Duration::from_secs(1);
/// Size limit of a file.
const FILE_BYTES: u64 = 64 << 10;

/// The folder in an XDG variable, or else this one below the home folder, with `understudy` added.
pub fn xdg_folder(variable: &str, below_home: &str) -> Option<PathBuf> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(absolute(variable).or_else(|| Some(absolute("HOME")?.join(below_home)))?.join("understudy"))
}

/// The folder with all logins.
pub fn root() -> Option<PathBuf> {
    xdg_folder("XDG_CONFIG_HOME", ".config")
}

/// One login, which need not be saved yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub name: String,
    root: PathBuf,
}

impl Login {
    pub fn named(name: &str) -> Result<Self, Failure> {
        if name.is_empty()
            || name.starts_with('.')
            || name.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control())
        {
            return Err(Failure::usage(format!("{name:?} cannot be the name of a login")));
        }
        let root =
            root().ok_or_else(|| Failure::error("logins need a home folder: set HOME or XDG_CONFIG_HOME"))?;
        Ok(Self { name: name.into(), root })
    }

    /// The usual name for this person at this `HOST:PORT`.
    pub fn name_for(person: &str, address: &str) -> String {
        format!("{person}@{}", address.trim_end_matches(":3002"))
    }

    /// The saved login with this name.
    pub(crate) fn saved(name: &str) -> Result<Self, Failure> {
        let missing =
            || Failure::usage(format!("there is no login {}; `understudy login` lists them", safe(name)));
        Some(Self::named(name)?).filter(|login| login.file("servers").exists()).ok_or_else(missing)
    }

    /// The login that commands use unless they name another.
    #[expect(clippy::should_implement_trait, reason = "there may be none")]
    pub fn default() -> Option<Self> {
        Self::saved(http_service::read_text(&root()?.join("default-login"), FILE_BYTES).ok()?.trim()).ok()
    }

    /// All saved logins, by name.
    pub fn all() -> Vec<Self> {
        let entries =
            root().into_iter().flat_map(|root| fs::read_dir(root.join("logins"))).flatten().flatten();
        let mut all: Vec<Self> =
            entries.filter_map(|entry| Self::saved(entry.file_name().to_str()?).ok()).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    fn folder(&self) -> PathBuf {
        self.root.join("logins").join(&self.name)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    pub fn servers(&self) -> Vec<String> {
        let text = http_service::read_text(&self.file("servers"), FILE_BYTES).unwrap_or_default();
        text.split_whitespace().map(String::from).collect()
    }

    fn failed(&self, error: io::Error) -> Failure {
        Failure::error(format!("writing the logins in {}: {error}", self.root.display()))
    }

    /// Makes the folder of all logins. An invitation must not be used up if its login cannot be saved.
    pub fn prepare(&self) -> Result<(), Failure> {
        let all = self.root.join("logins");
        let made = fs::create_dir_all(&all)
            .and_then(|()| keep_private(&all))
            .and_then(|()| tempfile::tempfile_in(&all));
        made.map(drop).map_err(|error| self.failed(error))
    }

    /// Saves it, and makes it the default. `addresses` are `HOST:PORT`.
    pub fn save(&self, addresses: &[String], token: &str, authority: &str) -> Result<(), Failure> {
        self.prepare()?;
        let write = || {
            fs::create_dir_all(self.folder())?;
            write_private(&self.file("token"), format!("{token}\n").as_bytes())?;
            write_private(&self.file("ca.pem"), authority.as_bytes())?;
            self.write_servers(addresses.iter().map(|address| format!("https://{address}")))
        };
        write().map_err(|error| self.failed(error))?;
        self.make_default()
    }

    /// Makes `HOST:PORT` the first address that commands try.
    pub fn prefer(&self, address: &str) -> Result<(), Failure> {
        let url = format!("https://{address}");
        let known = self.servers();
        if known.first() == Some(&url) {
            return Ok(());
        }
        self.write_servers([url].into_iter().chain(known)).map_err(|error| self.failed(error))
    }

    fn write_servers(&self, urls: impl Iterator<Item = String>) -> io::Result<()> {
        let mut lines = Vec::new();
        for line in urls.map(|url| url + "\n") {
            if !lines.contains(&line) && lines.len() <= SERVERS {
                lines.push(line);
            }
        }
        write_private(&self.file("servers"), lines.concat().as_bytes())
    }

    pub(crate) fn make_default(&self) -> Result<(), Failure> {
        write_private(&self.root.join("default-login"), format!("{}\n", self.name).as_bytes())
            .map_err(|error| self.failed(error))
    }

    pub fn remove(&self) -> Result<(), Failure> {
        if Self::default().as_ref() == Some(self) {
            fs::remove_file(self.root.join("default-login")).map_err(|error| self.failed(error))?;
        }
        fs::remove_dir_all(self.folder()).map_err(|error| self.failed(error))
    }

    /// Remembers the present replicas, so that the login outlasts the machines that it was made with. The one that has answered
    /// comes first, because a machine that is gone costs each command a timeout.
    pub(crate) async fn refresh(&self, client: &Client, is_forced: bool) {
        let (known, answering) = (self.servers(), client.api.server().origin().ascii_serialization());
        let age = fs::metadata(self.file("servers"))
            .and_then(|file| file.modified())
            .ok()
            .and_then(|at| at.elapsed().ok());
        if !is_forced && known.first() == Some(&answering) && age.is_some_and(|age| age < REFRESH_AFTER) {
            return;
        }
        let asked = tokio::time::timeout(REFRESH_PATIENCE, client.get::<Nodes>("/api/v1/nodes")).await;
        let Ok(Ok(Nodes { items, .. })) = asked else { return };
        let replicas =
            items.into_iter().filter(|node| node.alive && node.replica != Some(false)).map(|node| node.url);
        // The earlier list still works, so a folder that cannot be written is no error.
        let _ = self.write_servers([answering].into_iter().chain(replicas).chain(known));
    }
}

/// Fills in what flags and variables leave open. A login's token goes only to its own servers, unless `--login` names it.
pub fn apply(flags: &mut ClientFlags) -> Result<(), Failure> {
    let is_asked = |login: &Login| flags.asks_only(&login.servers());
    let login = match flags.login.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => Some(Login::saved(name)?),
        None if flags.server_is_given => Login::default().into_iter().chain(Login::all()).find(is_asked),
        None => Login::default(),
    };
    let Some(login) = login else {
        if flags.token_file.is_none() {
            crate::requests::account_login::apply(flags);
        }
        return Ok(());
    };
    if flags.token_file.is_none() {
        USES_LOGIN.get_or_init(|| flags.token_file = Some(login.file("token")));
    }
    flags.ca_file.get_or_insert_with(|| login.file("ca.pem"));
    if !flags.server_is_given {
        (flags.server, flags.servers_of) = (login.servers(), Some(login));
    }
    Ok(())
}
