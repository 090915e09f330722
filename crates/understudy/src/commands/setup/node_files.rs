//! The files of a node that `init` or `join` sets up, and its start. Until then a failure removes all that was written.

mod again;

use std::fs;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use client_cli::commands::people::typed::PORT;
use client_cli::exit::{Failure, Outcome};
use client_cli::logins::Login;
use client_cli::{client, output};
use http_service::Authority;
use node::lifecycle::restart::memory_keys;
use node::own_address::Guess;
use node::settings::Settings;
use system::folders::{keep_private, write_private};

pub(super) use self::again::Typed;
use super::first_start::SetUp;
use super::machine::{self, role_of};
use super::{accounts, founding, gpu_count, service};
use crate::settings::{self, HEADER, NodeFlags, Role, SET_UP_FLAG, SettingsFile, host_and_port, host_name};

/// The ports beside HTTP, with their defaults. Other nodes need the first three.
const PORTS: [(&str, u16); 5] = [
    ("node.broker_port", 9990),
    ("node.link_port", 9991),
    ("node.pub_port", 9997),
    ("node.clients_port", 9998),
    ("node.workers_port", 9999),
];
/// The number of ports that other nodes need, with that of HTTP.
pub(super) const PEER_PORTS: usize = 4;
/// Settings that would undo what these commands set up.
const RESERVED: [&str; 9] = [
    "cluster.join",
    "cluster.expect",
    "cluster.key_file",
    "http.insecure",
    "http.tls_cert",
    "http.tls_key",
    "http.tls_auto",
    "http.tls_ca_key",
    "http.tls_optional",
];
/// The files with secrets.
const KEY_FILES: [&str; 5] = ["cluster.key", "secrets.key", "token", "ca.pem", "ca.key"];
/// An empty file that exists while a node is being set up. The keys beside it are those of a command that was killed.
const UNFINISHED: &str = "setup.part";
/// What the settings file says about an address that was guessed.
const GUESS_NOTE: &str = "# Until you change node.advertise, the node follows this machine to a new address: understudy config show\n";

/// What `init` and `join` both take.
#[derive(Debug, Args)]
pub(crate) struct SetupFlags {
    /// Folder for settings, keys and data [default: ~/.local/state/understudy/HOST]
    #[arg(long, value_name = "DIR", conflicts_with = "service")]
    dir: Option<PathBuf>,
    /// Run the node as a systemd service with settings in /etc/understudy, or update it; needs root
    #[arg(long)]
    service: bool,
    #[command(flatten)]
    node: NodeFlags,
}

/// The secrets of a cluster, as the texts of their files.
pub(super) struct Secrets {
    pub(super) cluster_key: String,
    pub(super) secrets_key: Option<String>,
    pub(super) token: String,
    pub(super) authority: String,
    pub(super) authority_key: Option<String>,
}

/// A node that is being set up.
pub(super) struct NodeFiles {
    pub(super) settings: SettingsFile,
    /// Set if the operator has not given `node.advertise`.
    pub(super) guess: Option<Guess>,
    /// The name that flags or variables give the node.
    given_name: Option<String>,
    folder: PathBuf,
    is_service: bool,
    is_temporary: bool,
    has_leash: bool,
    /// What a failure removes, in reverse order.
    made: Vec<PathBuf>,
    /// A file that a failure puts back, with the name that it had.
    set_aside: Option<(PathBuf, PathBuf)>,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::error(format!("writing {}: {error}", path.display()))
}

fn entries_of(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| !path.ends_with("lost+found")).collect()
}

impl NodeFiles {
    /// Plans the node. Nothing is written yet. `is_ephemeral` adds to the flags.
    pub(super) fn plan(flags: &SetupFlags, is_ephemeral: bool) -> Result<Self, Failure> {
        let mut settings = SettingsFile::of_flags(&flags.node)?;
        if let Some(key) = RESERVED.iter().find(|key| settings.get(key).is_some()) {
            return Err(settings::invalid(
                key,
                "cannot be given here; change it in the settings file afterwards",
            ));
        }
        let given_name = settings.text("node.name").map(String::from);
        if is_ephemeral {
            settings.set("node.ephemeral", true);
        }
        let is_temporary = settings.is_on("node.ephemeral") && flags.dir.is_none() && !flags.service;
        let folder = match &flags.dir {
            Some(dir) => std::path::absolute(dir).map_err(failed(dir))?,
            None if flags.service => service::check().map(|()| service::SETTINGS.into())?,
            None if is_temporary => {
                let number = system::random_u64().map_err(|error| Failure::error(error.to_string()))?;
                // Several may run on one machine.
                settings.set_default("node.name", format!("{}-{:04x}", host_name()?, number as u16));
                std::env::temp_dir().join(format!("understudy-{number:016x}"))
            }
            None => machine::default_folder()?,
        };
        let data = if flags.service { service::DATA.into() } else { folder.join("data") };
        settings.set_default("node.data", &*data.to_string_lossy());
        settings.set_default("node.name", host_name()?);
        Ok(Self {
            settings,
            guess: None,
            given_name,
            folder,
            is_service: flags.service,
            is_temporary,
            has_leash: flags.node.leash(),
            made: Vec::new(),
            set_aside: None,
        })
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    fn data(&self) -> PathBuf {
        self.settings.text("node.data").unwrap_or_default().into()
    }

    /// Returns true if one of these commands has set this machine up before. Fails if something else is in the way.
    pub(super) fn is_set_up(&self) -> Result<bool, Failure> {
        let file = self.file("node.toml");
        if file.exists() && SettingsFile::read(&file)?.is_on("http.tls_auto") {
            return Ok(true);
        }
        let was_killed = self.file(UNFINISHED).exists();
        let mut in_the_way =
            if was_killed { Vec::new() } else { KEY_FILES.map(|name| self.file(name)).to_vec() };
        in_the_way.retain(|file| file.exists());
        if self.data().join("identity").exists() {
            in_the_way.push(self.data());
        }
        let Some(first) = in_the_way.first() else { return Ok(false) };
        let advice = if self.is_service {
            service::advice_to_replace(&in_the_way, &self.data())
        } else {
            "move it away, or name another folder with --dir. `understudy init --from FOLDER` keeps the jobs of a data folder".into()
        };
        Err(Failure::error(format!(
            "{} exists and belongs to another node, so nothing was done; {advice}",
            first.display()
        )))
    }

    /// Opens all ports of the node, HTTP first. An ephemeral node takes free ones for those that no setting names.
    pub(super) fn listen(&mut self) -> Result<Vec<TcpListener>, Failure> {
        let usual = |port| if self.is_temporary { 0 } else { port };
        let given = self.settings.text("node.listen").map(host_and_port).transpose();
        let given = given.map_err(|why| settings::invalid("node.listen", why))?;
        let (host, http) = given.unwrap_or(("0.0.0.0".into(), usual(PORT)));
        let port_of = |(key, default): (&'static str, u16)| {
            (
                key,
                self.settings
                    .get(key)
                    .and_then(|port| port.as_integer()?.try_into().ok())
                    .unwrap_or(usual(default)),
            )
        };
        let mut listeners = Vec::new();
        for (key, port) in [("node.listen", http)].into_iter().chain(PORTS.map(port_of)) {
            let opened = TcpListener::bind(format!("{host}:{port}"))
                .and_then(|open| Ok((open.local_addr()?.port(), open)));
            let flag = key.trim_start_matches("node.").replace('_', "-");
            let (open_port, listener) = opened.map_err(|error| {
                Failure::error(format!("cannot listen on {host}:{port}: {error}; end the program that has the port, such as `understudy up`, or name another with --{flag}"))
            })?;
            match key {
                "node.listen" => self.settings.set(key, format!("{host}:{open_port}")),
                _ if port == 0 => self.settings.set(key, i64::from(open_port)),
                _ => {}
            }
            listeners.push(listener);
        }
        Ok(listeners)
    }

    /// The host that flags tell other nodes to use.
    pub(super) fn given_host(&self) -> Option<String> {
        let is_any =
            |host: &String| host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let listening =
            || Some(host_and_port(self.settings.text("node.listen")?).ok()?.0).filter(|host| !is_any(host));
        self.settings.text("node.advertise").map(String::from).or_else(listening)
    }

    /// Makes a folder with those above it. One that is new is private.
    fn make_folder(&mut self, folder: &Path) -> Result<(), Failure> {
        let Some(outermost) = folder.ancestors().take_while(|folder| !folder.exists()).last() else {
            return Ok(());
        };
        // Other nodes may be set up in the folders above at the same time.
        self.made
            .push(if folder.starts_with(&self.folder) { outermost.max(&self.folder) } else { folder }.into());
        fs::create_dir_all(folder).and_then(|()| keep_private(folder)).map_err(failed(folder))
    }

    /// Makes the data folder, which must be empty, and has `fill` put the data of a cluster into it.
    pub(super) fn fill_data(
        &mut self,
        fill: impl FnOnce(&Path) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let data = self.data();
        self.make_folder(&data)?;
        if !entries_of(&data).is_empty() {
            return Err(Failure::error(format!("the data folder {} is not empty", data.display())));
        }
        let filled = fill(&data);
        self.made.extend(entries_of(&data));
        filled
    }

    fn found_cluster(&mut self) -> Result<(), Failure> {
        let data = self.data();
        let before = entries_of(&data);
        let founded = founding::found(&data);
        self.made.extend(entries_of(&data).into_iter().filter(|path| !before.contains(path)));
        founded
    }

    fn write_file(&mut self, name: &str, text: &str) -> Result<String, Failure> {
        let file = self.file(name);
        write_private(&file, text.as_bytes()).map_err(failed(&file))?;
        self.made.push(file.clone());
        Ok(file.to_string_lossy().into_owned())
    }

    /// Marks the folder as unfinished. If it is so already, removes the keys in it, with the drafts of `write_private`.
    fn begin_writing(&mut self) -> Result<(), Failure> {
        let mark = self.file(UNFINISHED);
        if mark.exists() {
            for entry in fs::read_dir(&self.folder).map_err(failed(&self.folder))?.flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let draft = name.rsplit_once('.').filter(|(_, number)| number.len() == 16);
                if KEY_FILES.contains(&draft.map_or(name.as_str(), |(file, _)| file)) {
                    fs::remove_file(entry.path()).map_err(failed(&entry.path()))?;
                }
            }
        }
        fs::write(&mark, "").map_err(failed(&mark))?;
        self.made.push(mark);
        Ok(())
    }

    fn end_writing(&self) -> Result<(), Failure> {
        let mark = self.file(UNFINISHED);
        fs::remove_file(&mark).map_err(failed(&mark))
    }

    /// Returns the path of a key or token. A node that is killed leaves its temporary folder behind, so that gets none.
    fn keep_secret(&mut self, name: &str, text: &str) -> Result<String, Failure> {
        if !self.is_temporary {
            return self.write_file(name, text);
        }
        let path = memory_keys::store(text)
            .map_err(|error| Failure::error(format!("keeping {name} in memory: {error}")))?;
        Ok(path.to_string_lossy().into_owned())
    }

    /// Records whether the address was guessed. Data that was copied may have the record of another node.
    fn write_guess(&mut self) -> Result<(), Failure> {
        let data = self.data();
        let Some(guess) = &self.guess else { return Guess::remove(&data).map(drop).map_err(failed(&data)) };
        guess.write(&data).map_err(failed(&data))?;
        self.made.push(data.join(storage::ADDRESS_FILE));
        Ok(())
    }

    /// Writes secrets and settings, checks them, and starts the node.
    pub(super) fn finish(mut self, secrets: &Secrets, set_up: SetUp) -> Outcome {
        if let Some(group) = self.settings.text(accounts::GROUP_KEY).filter(|_| self.is_service) {
            settings::check_accounts(group, None)?;
            service::accounts::check(group)?;
        }
        if let Some(advice) = machine::advice_after_rename(&self.folder) {
            output::print_notice(&format!("note: setting up a new node; {advice}"));
        }
        if self.is_service {
            // The node's own warning would go to the journal, and with root_squash the next steps fail.
            crate::local_disk::warn_if_remote("the data folder", &self.data());
        }
        gpu_count::add_to(&mut self.settings);
        self.make_folder(&self.folder.clone())?;
        self.make_folder(&self.data())?;
        self.begin_writing()?;
        let files = [
            ("cluster.key_file", "cluster.key", Some(format!("{}\n", secrets.cluster_key))),
            ("http.token_file", "token", Some(format!("{}\n", secrets.token))),
            ("http.tls_ca", "ca.pem", Some(secrets.authority.clone())),
            ("secrets.key_file", "secrets.key", secrets.secrets_key.clone()),
            ("http.tls_ca_key", "ca.key", secrets.authority_key.clone()),
        ];
        for (key, name, text) in files.into_iter().filter_map(|(key, name, text)| Some((key, name, text?))) {
            let is_public = name == "ca.pem";
            let file = if is_public { self.write_file(name, &text)? } else { self.keep_secret(name, &text)? };
            self.settings.set(key, file);
        }
        self.settings.set("http.tls_auto", true);
        self.settings.set_default("worker.allow", vec!["sh", "python"]);
        self.settings.set_default("queue.lost_after", "auto");
        let (file, earlier) = (self.file("node.toml"), self.file("node.toml.before-setup"));
        if file.exists() {
            fs::rename(&file, &earlier).map_err(failed(&earlier))?;
            output::print_notice(&format!("the earlier settings are now in {}", earlier.display()));
            self.set_aside = Some((earlier, file.clone()));
        }
        self.write_guess()?;
        // One from an earlier node must not count.
        let _ = fs::remove_file(self.file(settings::CUDA_FILE));
        if let Some(text) = settings::take_cuda(&mut self.settings) {
            self.write_file(settings::CUDA_FILE, &text)?;
        }
        let note = if self.guess.is_some() { GUESS_NOTE } else { "" };
        self.write_file("node.toml", &format!("{HEADER}{note}\n{}", self.settings.to_toml()))?;
        let settings = settings::read_file(&file, role_of(&self.settings))?;
        settings::probe_isolation(&settings)?;
        if set_up == SetUp::Founded && storage::has_no_node(&settings.data) {
            self.found_cluster()?;
        }
        if self.is_service {
            let role = role_of(&self.settings);
            service::install(role, &self.folder, &self.made, &settings, service::DataPath::Typed)?;
        }
        self.log_in(&settings, true);
        self.end_writing()?;
        (self.made, self.set_aside) = (Vec::new(), None);
        match self.is_service {
            true => service::wait_for_start(&settings, set_up),
            false => self
                .execute(role_of(&self.settings), if self.is_temporary { SetUp::Temporary } else { set_up }),
        }
    }

    /// Saves a login with the admin token. Unless the node `is_new`, only if the account has none.
    fn log_in(&self, settings: &Settings, is_new: bool) {
        if settings.ephemeral {
            return;
        }
        let local = format!("{}:{}", settings.local_host(), settings.http_port);
        let save = || {
            if !is_new && !Login::all().is_empty() {
                return self.prefer_in_logins(&local);
            }
            let own = format!("{}:{}", settings.advertise, settings.http_port);
            let token = client::token("the admin token", &self.file("token"))?;
            let authority = fs::read_to_string(self.file("ca.pem"))
                .map_err(|error| Failure::error(format!("ca.pem: {error}")))?;
            let login = Login::named(&Login::name_for("admin", &own))?;
            login.save(&[vec![local.clone(), own], settings.join.clone()].concat(), token.text(), &authority)
        };
        if let Err(Failure { message, .. }) = save() {
            output::print_notice(&format!("warning: commands on this machine are not logged in: {message}"));
        }
    }

    /// Has the logins of this cluster try this address first. Those that they know may be gone.
    fn prefer_in_logins(&self, address: &str) -> Result<(), Failure> {
        let authority = Authority::fingerprint_in(&self.file("ca.pem"));
        for login in Login::all() {
            if Authority::fingerprint_in(&login.file("ca.pem")) == authority {
                login.prefer(address)?;
            }
        }
        Ok(())
    }

    /// Returns only with an error.
    fn execute(&self, role: Role, set_up: SetUp) -> Outcome {
        let mut node =
            Command::new(std::env::current_exe().map_err(|error| Failure::error(error.to_string()))?);
        // `restart` finds the installed program by this name.
        node.arg0(std::env::args_os().next().unwrap_or_default());
        node.args([role.word(), "--config"]).arg(self.file("node.toml"));
        node.arg(format!("--{SET_UP_FLAG}={}", set_up.word()));
        node.args(self.has_leash.then_some("--leash"));
        // Settings are in the file now. The others belong to a client, or hold the invitation.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"UNDERSTUDY_"))
        {
            node.env_remove(name);
        }
        memory_keys::hand_over().map_err(|error| Failure::error(format!("starting the node: {error}")))?;
        Err(Failure::error(format!("starting the node: {}", node.exec())))
    }
}

impl Drop for NodeFiles {
    /// The failure that has led here is the one to report, so errors are ignored.
    fn drop(&mut self) {
        for path in self.made.iter().rev() {
            let _ = fs::remove_file(path).or_else(|_| system::folders::remove(path));
        }
        if let Some((earlier, file)) = &self.set_aside {
            let _ = fs::rename(earlier, file);
        }
    }
}
