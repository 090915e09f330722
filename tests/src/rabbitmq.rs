//! A RabbitMQ from Debian's packages on loopback, in a folder of its own. Dropping it removes everything.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use lapin::options::{BasicGetOptions, BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions};
use lapin::types::FieldTable;
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::ports::Ports;
use crate::wait::until;

const SERVER: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
const CONTROL: &str = "/usr/lib/rabbitmq/bin/rabbitmqctl";
/// Time limit for the start, long enough for a busy machine.
const START: Duration = Duration::from_secs(180);

/// A RabbitMQ server. Its queues survive [`RabbitMq::kill`].
#[derive(Debug)]
pub struct RabbitMq {
    ports: Ports,
    folder: TempDir,
    server: Option<Child>,
    names: Child,
}

impl RabbitMq {
    /// Starts a server.
    ///
    /// # Panics
    /// If the package is not installed or the server does not start.
    pub async fn start() -> Self {
        Self::start_with("").await
    }

    /// Starts a server with these Erlang terms as settings of the application `rabbit`.
    ///
    /// # Panics
    /// If the package is not installed or the server does not start.
    pub async fn start_with(terms: &str) -> Self {
        assert!(
            Path::new(SERVER).exists(),
            "rabbitmq-server is not installed: `scripts/test rabbitmq` installs it"
        );
        let ports = Ports::take();
        let folder = TempDir::with_prefix("understudy-rabbit-").expect("a temporary folder");
        let cookie = folder.path().join(".erlang.cookie");
        fs::write(&cookie, "UNDERSTUDYTESTS").expect("a cookie");
        fs::set_permissions(&cookie, fs::Permissions::from_mode(0o400)).expect("a mode");
        fs::write(folder.path().join("plugins"), "[].").expect("a file");
        fs::write(folder.path().join("rabbit.conf"), "log.console = true\n").expect("a file");
        // Erlang's name server, on a port of its own so that it does not collide with others.
        let mut names = quiet("epmd", folder.path());
        names.args(["-address", "127.0.0.1", "-port", &ports.http(2).to_string()]);
        let names = names.spawn().expect("epmd comes with rabbitmq-server");
        let mut rabbit = Self { ports, folder, server: None, names };
        rabbit.set(terms);
        rabbit.start_again().await;
        rabbit
    }

    /// Replaces the settings for the next start.
    ///
    /// # Panics
    /// If the folder cannot be written.
    pub fn set(&self, terms: &str) {
        let text = format!("[{{rabbit, [{terms}]}}].\n");
        fs::write(self.folder.path().join("advanced.config"), text).expect("a file");
    }

    /// The server's folder, for files that its settings name.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A free port for further listeners in the settings.
    #[must_use]
    pub fn second_port(&self) -> u16 {
        self.ports.http(4)
    }

    /// Starts the server again on its disk.
    ///
    /// # Panics
    /// If the server does not start.
    pub async fn start_again(&mut self) {
        let log = self.folder.path().join("log");
        let mut command = self.command(SERVER);
        command.env("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1");
        command.env("RABBITMQ_NODE_PORT", self.ports.http(1).to_string());
        command.env("RABBITMQ_DIST_PORT", self.ports.http(3).to_string());
        command.stdout(File::create(&log).expect("a log file"));
        self.server = Some(command.spawn().expect("rabbitmq-server starts"));
        let port = self.ports.http(1);
        until("RabbitMQ listens", START, async || {
            let up = fs::read_to_string(&log).is_ok_and(|text| text.contains("Server startup complete"));
            (up && TcpStream::connect(("127.0.0.1", port)).is_ok()).then_some(())
        })
        .await;
    }

    fn command(&self, program: &str) -> Command {
        let home = self.folder.path();
        let at = |name: &str| home.join(name).into_os_string();
        let mut command = quiet(program, home);
        command.env("RABBITMQ_NODENAME", format!("test{}@localhost", self.ports.http(1)));
        command.env("RABBITMQ_MNESIA_BASE", at("data")).env("RABBITMQ_LOG_BASE", at("logs"));
        command.env("RABBITMQ_LOGS", "-").env("RABBITMQ_ENABLED_PLUGINS_FILE", at("plugins"));
        command.env("RABBITMQ_CONFIG_FILE", at("rabbit")).env("RABBITMQ_PID_FILE", at("pid"));
        command.env("RABBITMQ_ADVANCED_CONFIG_FILE", at("advanced.config"));
        command.env("ERL_EPMD_ADDRESS", "127.0.0.1").env("ERL_EPMD_PORT", self.ports.http(2).to_string());
        command
    }

    /// Number of messages in a queue, including delivered but unacknowledged ones.
    ///
    /// # Panics
    /// If the queue's state cannot be read.
    #[must_use]
    pub fn size(&self, queue: &str) -> u32 {
        let mut tool = self.command(CONTROL);
        tool.args(["--quiet", "list_queues", "--no-table-headers", "name", "messages"])
            .stdout(Stdio::piped());
        let output = tool.output().expect("rabbitmqctl runs");
        let lines = String::from_utf8_lossy(&output.stdout).into_owned();
        let of = lines.lines().find_map(|line| line.strip_prefix(queue)?.strip_prefix('\t'));
        of.and_then(|count| count.trim().parse().ok())
            .unwrap_or_else(|| panic!("{queue} is not in {lines:?}"))
    }

    /// Ends the server in order, so that everything it knows is on disk.
    ///
    /// # Panics
    /// If the server cannot be told to end.
    pub fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let told = self.command(CONTROL).args(["--quiet", "stop"]).status().expect("rabbitmqctl runs");
            assert!(told.success(), "the server is told to end");
            server.wait().expect("a child");
        }
    }

    /// Kills all processes of the server with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            end(&mut server);
        }
    }

    /// Address of the server.
    #[must_use]
    pub fn url(&self) -> String {
        format!("amqp://guest:guest@127.0.0.1:{}/%2f", self.ports.http(1))
    }

    /// Opens a connection and a channel with publisher confirms.
    ///
    /// # Panics
    /// If the server does not answer.
    pub async fn channel(&self) -> (Connection, Channel) {
        let connection = Connection::connect(&self.url(), ConnectionProperties::default()).await;
        let connection = connection.expect("RabbitMQ answers");
        let channel = connection.create_channel().await.expect("a channel");
        channel.confirm_select(ConfirmSelectOptions::default()).await.expect("confirms");
        (connection, channel)
    }

    /// Publishes one message for each line with `amqp-publish`.
    ///
    /// # Panics
    /// If the command fails.
    pub fn publish_lines(&self, queue: &str, lines: &[String]) {
        let mut tool = Command::new("amqp-publish");
        tool.args(["-u", &self.url(), "-r", queue, "-p", "-l"]).stdin(Stdio::piped());
        let mut tool = tool.spawn().expect("amqp-publish runs: `scripts/test rabbitmq` installs it");
        let mut input = tool.stdin.take().expect("its input");
        for line in lines {
            writeln!(input, "{line}").expect("it reads");
        }
        drop(input);
        assert!(tool.wait().expect("it ends").success(), "amqp-publish failed");
    }

    /// Number of waiting messages in a queue, without delivered ones.
    ///
    /// # Panics
    /// If the queue's state cannot be read.
    pub async fn waiting(&self, queue: &str) -> u32 {
        let (_connection, channel) = self.channel().await;
        let look = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        let queue = channel.queue_declare(queue.into(), look, FieldTable::default()).await;
        queue.expect("the queue is there").message_count()
    }

    /// Takes all waiting messages from a queue. Returns their bodies and headers.
    ///
    /// # Panics
    /// If the queue cannot be read.
    pub async fn take_all(&self, queue: &str) -> Vec<(String, FieldTable)> {
        let (_connection, channel) = self.channel().await;
        let mut all = Vec::new();
        let options = BasicGetOptions { no_ack: true };
        while let Some(message) = channel.basic_get(queue.into(), options).await.expect("a message") {
            let headers = message.properties.headers().clone().unwrap_or_default();
            all.push((String::from_utf8_lossy(&message.data).into_owned(), headers));
        }
        all
    }
}

impl Drop for RabbitMq {
    fn drop(&mut self) {
        self.kill();
        end(&mut self.names);
    }
}

/// Publishes one persistent message. Returns when the server has confirmed that the message is on its disk.
///
/// # Panics
/// If the server does not confirm the message.
pub async fn publish(channel: &Channel, queue: &str, body: &[u8], properties: BasicProperties) {
    let options = BasicPublishOptions::default();
    let sent =
        channel.basic_publish("".into(), queue.into(), options, body, properties.with_delivery_mode(2));
    let confirmed = sent.await.expect("a message leaves").await.expect("the server answers");
    assert!(confirmed.is_ack(), "the server keeps the message");
}

/// A command without input and output that leads its own process group and is killed when this test ends.
fn quiet(program: &str, home: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", program]).env("HOME", home).current_dir(home);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    command
}

fn end(child: &mut Child) {
    let group = Pid::from_raw(i32::try_from(child.id()).expect("a process number"));
    // An error means that the processes have ended already.
    let _ = killpg(group, Signal::SIGKILL);
    let _ = child.wait();
}

/// Writes an executable shell script into this folder.
///
/// # Panics
/// If the folder cannot be written.
#[must_use]
pub fn script(folder: &Path, name: &str, lines: &str) -> PathBuf {
    let path = folder.join(name);
    fs::write(&path, format!("#!/bin/sh\n{lines}\n")).expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a mode");
    path
}
