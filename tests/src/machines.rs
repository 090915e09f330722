//! Machines as an operator has them, made of namespaces: each has its own address, host name, `/etc/hosts`, disk, settings and
//! secrets. Nodes run as a user without rights, commands as root. Their network is connected to no other one.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::loop_disk::{self, LoopDisk};
use crate::process::{Node, ProcessOutput, program, wait_for_exit, without_settings};
use crate::wait::{PATIENCE, eventually};

/// User and group of the nodes.
pub const USER: u32 = 65_534;
const DISK_MIB: u64 = 256;
const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
const TOKEN: &str = "a-token-of-the-tests-that-is-long-enough";
/// The settings of docs/install.md, without the paths.
const SETTINGS: &str = "[node]\nlisten = \"0.0.0.0:3002\"\n[cluster]\n\
                        join = [\"a.example:3002\", \"b.example:3002\", \"c.example:3002\"]\nexpect = 3\n";

/// Returns true if machines can be made. Otherwise prints that the test was not run.
#[must_use]
pub fn can_run() -> bool {
    if !loop_disk::can_run() {
        return false;
    }
    let script = "ip link add switch type bridge && ip link add one type veth peer name two && command -v nsenter setpriv curl tc";
    let tried = Command::new("unshare").args(["--net", "--mount", "--uts", "sh", "-c", script]).output();
    let works = tried.is_ok_and(|tried| tried.status.success());
    if !works {
        crate::needs::not_run(
            "no network namespaces, or one of unshare, nsenter, setpriv, ip, tc, curl is missing",
        );
    }
    works
}

/// Namespaces that last as long as a process that reads from this one.
#[derive(Debug)]
struct Namespaces(Child);

impl Namespaces {
    fn new(script: &str) -> Self {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--uts", "sh", "-ec", &format!("{script}\necho ready\nexec cat")]);
        let mut made =
            Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("unshare runs"));
        let mut line = String::new();
        BufReader::new(made.0.stdout.as_mut().expect("a pipe")).read_line(&mut line).expect("a line");
        assert_eq!(line, "ready\n", "{script}");
        made
    }

    /// Arguments of `nsenter`.
    fn entry(&self) -> Vec<String> {
        vec![format!("--target={}", self.0.id()), "--net".into(), "--mount".into(), "--uts".into()]
    }

    fn shell(&self, script: &str) -> ProcessOutput {
        let mut command = without_settings("nsenter");
        command.args(self.entry()).args(["sh", "-ec", script]).stdin(Stdio::null());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("nsenter runs");
        wait_for_exit(child, PATIENCE, script)
    }

    fn must(&self, script: &str) {
        let ended = self.shell(script);
        assert!(ended.status.success(), "{script}: {ended:?}");
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// One machine. Its node has the machine's host name.
#[derive(Debug)]
pub struct Machine {
    /// Its node, which is not started at first.
    pub node: Node,
    namespaces: Namespaces,
    /// The disk that is mounted at the data folder.
    pub disk: LoopDisk,
    /// Folder of the program, the settings, the secrets and `hosts`.
    etc: PathBuf,
    /// User and group of [`Machine::as_user`] and [`Machine::set_up`], and their home folder.
    account: u32,
    home: PathBuf,
}

impl Machine {
    fn new(folder: &Path, name: &str, hosts: &str) -> Self {
        let (etc, data) = (folder.join(format!("{name}.etc")), folder.join(name));
        let disk = LoopDisk::new(&folder.join(format!("{name}.img")), &data, DISK_MIB);
        fs::create_dir(&etc).expect("a folder");
        let at = etc.display();
        let settings = format!("{SETTINGS}key_file = \"{at}/key\"\n[http]\ntoken_file = \"{at}/token\"\n");
        let files = [("node.toml", &*settings), ("key", KEY), ("token", TOKEN), ("hosts", hosts)];
        for (file, text) in files.into_iter().chain([("nsswitch.conf", "hosts: files\n"), ("understudy", "")])
        {
            fs::write(etc.join(file), text).expect("a file");
            chown(etc.join(file), Some(USER), Some(USER)).expect("root may");
        }
        [&etc, &data].into_iter().for_each(|path| chown(path, Some(USER), Some(USER)).expect("root may"));
        let namespaces = Namespaces::new(&format!(
            "echo {name} > /proc/sys/kernel/hostname\nip link set lo up\nmount --bind '{}' {at}/understudy\n\
             mount --bind {at}/hosts /etc/hosts\nmount --bind {at}/nsswitch.conf /etc/nsswitch.conf",
            program().display()
        ));
        let role = if name == "a.example" { "master" } else { "worker" };
        let own = format!(
            "setpriv --reuid={USER} --regid={USER} --clear-groups {at}/understudy {role} --config={at}/node.toml"
        );
        let words = namespaces.entry().into_iter().chain(own.split(' ').map(String::from)).collect();
        let mut node = Node::new(name, &format!("{name}:3002"), folder, words);
        node.program = "nsenter".into();
        Self { node, namespaces, disk, account: USER, home: etc.clone(), etc }
    }

    /// Runs commands as root. `understudy` has the token, and `$DATA` is the data folder.
    #[must_use]
    pub fn shell(&self, script: &str) -> ProcessOutput {
        let (etc, data) = (self.etc.display(), self.node.data.display());
        self.namespaces.shell(&format!(
            "export PATH={etc}:$PATH UNDERSTUDY_TOKEN_FILE={etc}/token DATA={data}\n{script}"
        ))
    }

    /// As [`Machine::shell`], for commands that must succeed. Returns their standard output.
    pub fn must(&self, script: &str) -> String {
        let ended = self.shell(script);
        assert!(ended.status.success(), "{} on {}: {ended:?}", script, self.node.name);
        ended.out
    }

    /// The words before a command of the user without rights, who has a home folder and no settings.
    fn user(&self) -> String {
        let (etc, home, id) = (self.etc.display(), self.home.display(), self.account);
        format!(
            "setpriv --reuid={id} --regid={id} --clear-groups env -i HOME={home} PATH={etc}:/usr/bin:/bin"
        )
    }

    /// Gives that user an empty home folder that no other machine sees. Its path is the same on all machines that have one.
    pub fn give_own_home(&mut self) {
        self.home = self.etc.with_file_name("home");
        let (home, id) = (self.home.display(), self.account);
        self.namespaces
            .must(&format!("mkdir -p {home}\nmount -t tmpfs -o uid={id},gid={id},mode=750 home {home}"));
    }

    /// Makes that user another account, with a home folder of its own.
    pub fn set_account(&mut self, id: u32) {
        self.account = id;
        self.give_own_home();
    }

    /// Replaces the machine's address in 192.0.2.0/24, as DHCP may. No `/etc/hosts` changes.
    pub fn set_address(&self, address: &str) {
        self.namespaces.must(&format!("ip address flush dev eth0\nip address add {address}/24 dev eth0"));
    }

    /// Runs commands as that user.
    #[must_use]
    pub fn as_user(&self, script: &str) -> ProcessOutput {
        self.namespaces.shell(&format!("cd /; {} sh -ec '{}'", self.user(), script.replace('\'', r"'\''")))
    }

    /// Runs a line with `init` or `join` as that user, and waits until the node says that it is ready.
    pub async fn set_up(&mut self, line: &str) {
        let own = format!("{} {line}", self.user());
        self.node.words =
            self.namespaces.entry().into_iter().chain(own.split_whitespace().map(String::from)).collect();
        self.node.start();
        eventually("the node is ready", async || {
            assert!(self.node.runs(), "{}", self.node.last_lines(10));
            self.node.printed().contains("may run scripts").then_some(())
        })
        .await;
    }

    /// The status, as the node of this machine has it. Null if it gives none.
    #[must_use]
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.shell("understudy status --json").out).unwrap_or_default()
    }

    /// The value of a metric with its labels, without the prefix `understudy_`.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<u64> {
        let text = self.get("/metrics");
        text.lines().find_map(|line| line.strip_prefix(&format!("understudy_{name} "))?.parse().ok())
    }

    /// The body of the node's answer to a GET request.
    #[must_use]
    pub fn get(&self, path: &str) -> String {
        self.shell(&format!(
            "curl -s --noproxy '*' -H 'Authorization: Bearer {TOKEN}' 'http://127.0.0.1:3002{path}'"
        ))
        .out
    }

    /// Adds tables to the settings.
    pub fn configure(&self, toml: &str) {
        let file = self.etc.join("node.toml");
        fs::write(&file, fs::read_to_string(&file).expect("its settings") + toml).expect("its settings");
    }

    /// Replaces the installed program. A node that runs keeps its own.
    pub fn install(&self, program: &Path) {
        self.namespaces.must(&format!(
            "mount --bind '{}' {}/understudy",
            program.display(),
            self.etc.display()
        ));
    }

    /// Removes a name from `/etc/hosts` of this machine.
    pub fn remove_host(&self, name: &str) {
        let hosts = fs::read_to_string(self.etc.join("hosts")).expect("its hosts");
        let others = hosts.lines().filter(|line| !line.ends_with(name)).map(|line| format!("{line}\n"));
        fs::write(self.etc.join("hosts"), others.collect::<String>()).expect("its hosts");
    }

    /// Stops the node in order.
    pub fn stop(&mut self) {
        self.node.signal(Signal::SIGTERM);
        assert!(self.node.wait_end(PATIENCE).success(), "{}", self.node.last_lines(10));
    }

    /// Cuts the power: the machine answers nothing any more, and does not even refuse connections.
    pub fn power_off(&mut self) {
        self.namespaces.must("ip link set eth0 down");
        self.node.kill();
    }

    /// Waits as docs/upgrade.md says after a restart.
    pub async fn up_to_date(&self) {
        let check = "understudy health && understudy status --verify";
        let what = format!("{} is up to date", self.node.name);
        eventually(&what, async || self.shell(check).status.success().then_some(())).await;
    }
}

/// Machines `a.example`, `b.example` and so on in one network. They are indexed from 0.
#[derive(Debug)]
pub struct Machines {
    machines: Vec<Machine>,
    switch: Namespaces,
    folder: TempDir,
}

impl Machines {
    /// Makes so many machines, without starting their nodes. Check [`can_run`] first.
    #[must_use]
    pub fn new(count: usize) -> Self {
        let folder = TempDir::with_prefix("understudy-test-").expect("a temporary folder");
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).expect("its mode");
        let names: Vec<String> = ('a'..='z').take(count).map(|letter| format!("{letter}.example")).collect();
        let address = |k: usize| format!("192.0.2.{}", k + 1);
        let hosts: String =
            names.iter().enumerate().map(|(k, name)| format!("{} {name}\n", address(k))).collect();
        let switch = Namespaces::new("ip link add switch type bridge\nip link set switch up");
        let machines: Vec<Machine> =
            names.iter().map(|name| Machine::new(folder.path(), name, &hosts)).collect();
        for (k, machine) in machines.iter().enumerate() {
            let pid = machine.namespaces.0.id();
            switch.must(&format!("ip link add port{k} type veth peer name eth0 netns {pid}\nip link set port{k} master switch up"));
            machine
                .namespaces
                .must(&format!("ip address add {}/24 dev eth0\nip link set eth0 up", address(k)));
        }
        Self { machines, switch, folder }
    }

    /// Starts the nodes of the first `count` machines that do not run yet, and waits until all of them are in the cluster.
    pub async fn start(&mut self, count: usize) {
        for machine in &mut self.machines[..count] {
            if !machine.node.runs() {
                machine.node.start();
            }
        }
        for machine in &self.machines[..count] {
            eventually("all nodes are alive", async || {
                let status = machine.status();
                let alive = status["nodes"].as_array()?.iter().filter(|node| node["alive"] == true).count();
                (alive == count && status["open"] == true).then_some(())
            })
            .await;
            machine.up_to_date().await;
        }
    }

    /// Limits the link of a machine in both directions.
    pub fn set_link_mbit(&self, k: usize, mbit: u32) {
        let limit = format!("root tbf rate {mbit}mbit burst 32kb latency 50ms");
        self.switch.must(&format!("tc qdisc replace dev port{k} {limit}"));
        self.machines[k].namespaces.must(&format!("tc qdisc replace dev eth0 {limit}"));
    }

    /// The bytes that a machine has sent so far.
    #[must_use]
    pub fn sent_bytes(&self, k: usize) -> u64 {
        let printed = self.machines[k].must("ip -json -stats link show eth0");
        let links: Value = serde_json::from_str(&printed).expect("JSON");
        links[0]["stats64"]["tx"]["bytes"].as_u64().expect("a count")
    }

    /// A folder that all machines see.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl std::ops::Deref for Machines {
    type Target = [Machine];

    fn deref(&self) -> &[Machine] {
        &self.machines
    }
}

impl std::ops::DerefMut for Machines {
    fn deref_mut(&mut self) -> &mut [Machine] {
        &mut self.machines
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for Machine { node, .. } in &self.machines {
                eprintln!("--- the end of {}'s log\n{}", node.name, node.last_lines(25));
            }
        }
    }
}
