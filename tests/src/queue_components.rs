//! The two components of `examples/queue`, built and started by their own
//! control scripts. Dropping them removes containers, network and images.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::containers::{docker, image, missing, succeeds};
use crate::ports::Ports;
use crate::process::wait_for_exit;
use crate::source::root;
use crate::wait::{eventually, until};

/// Time limit for the start of RabbitMQ, long enough for a busy machine.
const START: Duration = Duration::from_secs(240);

/// The queue's image, built by `scripts/stages/container-tests`.
pub const QUEUE_IMAGE: &str = "understudy-queue:test";

/// What these tests lack to run. Returns `None` if nothing is missing.
#[must_use]
pub fn lacking() -> Option<&'static str> {
    missing().or_else(|| {
        if !succeeds("docker", &["image", "inspect", QUEUE_IMAGE]) {
            return Some("no image of the queue (scripts/stages/container-tests builds it)");
        }
        (!succeeds("amqp-publish", &["--help"])).then_some("no amqp-publish (package amqp-tools)")
    })
}

/// A copy of the components with a network and a port of this machine.
#[derive(Debug)]
pub struct Components {
    folder: TempDir,
    ports: Ports,
    network: String,
    scripts: Vec<RunningScript>,
}

/// A running `run_local.sh`.
#[derive(Debug)]
struct RunningScript {
    name: String,
    child: Option<Child>,
    log: PathBuf,
}

/// Runs a control script of `examples/queue/components` to its end.
///
/// # Panics
/// If the script cannot be started.
#[must_use]
pub fn control(folder: &Path, script: &str, words: &[&str]) -> Output {
    let output = Command::new(folder.join(script)).args(words).env("BASE", image()).output();
    output.unwrap_or_else(|error| panic!("{script}: {error}"))
}

/// The folder with the components.
#[must_use]
pub fn components() -> PathBuf {
    root().join("examples/queue/components")
}

impl Components {
    /// Prepares the components without starting anything. Returns `None` and prints the reason if containers cannot run.
    ///
    /// # Panics
    /// If the components cannot be copied.
    #[must_use]
    pub fn laid_out() -> Option<Self> {
        if let Some(what) = lacking() {
            crate::needs::not_run(what);
            return None;
        }
        let folder = TempDir::with_prefix("understudy-queue-").expect("a temporary folder");
        let copied = Command::new("cp").arg("-R").arg(components()).arg(folder.path()).status();
        assert!(copied.expect("cp runs").success(), "copying the components");
        let ports = Ports::take();
        let network = format!("understudyqueue{}", ports.base());
        Some(Self { folder, ports, network, scripts: Vec::new() })
    }

    /// The folder with the copy.
    #[must_use]
    pub fn folder(&self) -> PathBuf {
        self.folder.path().join("components")
    }

    /// The name of the network that all containers share.
    #[must_use]
    pub fn network(&self) -> &str {
        &self.network
    }

    /// The tag of the worker's image.
    #[must_use]
    pub fn worker_tag(&self) -> String {
        format!("{}-worker:v1", self.network)
    }

    /// Adds a program to the worker's folder `scripts`.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn script(&self, name: &str, text: &str) {
        let path = self.folder().join("worker/scripts").join(name);
        fs::write(&path, text).expect("a script");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a mode");
    }

    /// Runs `worker/build.sh -t`.
    ///
    /// # Panics
    /// If the build fails.
    pub fn build_worker(&self) {
        let output = control(&self.folder(), "worker/build.sh", &["-t", &self.worker_tag()]);
        assert!(output.status.success(), "build.sh: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Starts the queue's `run_local.sh` and waits until the queue accepts messages.
    pub async fn run_queue(&mut self) {
        let port = self.ports.base().to_string();
        self.run("queue", "queue/run_local.sh", &["-t", QUEUE_IMAGE, "-p", &port]);
        until("the queue is up", START, async || {
            self.output("queue").contains("Server startup complete").then_some(())
        })
        .await;
    }

    /// Starts the worker's `run_local.sh` with further arguments and waits until it consumes this queue.
    pub async fn run_worker(&mut self, name: &str, queue: &str, words: &[&str]) {
        let tag = self.worker_tag();
        self.run(name, "worker/run_local.sh", &[&["-t", &tag, "-q", queue], words].concat());
        self.wait_for_output(name, &format!("takes messages from {queue}")).await;
    }

    /// Starts a script of the components in the background. `name` identifies its output.
    ///
    /// # Panics
    /// If the script cannot be started.
    fn run(&mut self, name: &str, script: &str, words: &[&str]) {
        let log = self.folder.path().join(format!("{name}.log"));
        let file = File::create(&log).expect("a log file");
        let mut command = Command::new(self.folder().join(script));
        command.args(words).env("QUEUE_NETWORK", &self.network).stdin(Stdio::null());
        command.stdout(file.try_clone().expect("a log file")).stderr(file);
        let child = Some(command.spawn().expect("a control script starts"));
        self.scripts.push(RunningScript { name: name.to_string(), child, log });
    }

    /// The output of a script so far.
    ///
    /// # Panics
    /// If no script has this name.
    #[must_use]
    pub fn output(&self, name: &str) -> String {
        let one = self.scripts.iter().find(|one| one.name == name).expect("it was started");
        fs::read_to_string(&one.log).unwrap_or_default()
    }

    /// Waits until the output of a script contains this text.
    pub async fn wait_for_output(&self, name: &str, words: &str) {
        let ask = async || self.output(name).contains(words).then_some(());
        eventually(&format!("{name} says {words:?}"), ask).await;
    }

    /// Sends SIGTERM to a script and waits until it has ended successfully.
    ///
    /// # Panics
    /// If the script does not end, or ends with an error.
    pub fn end(&mut self, name: &str) {
        let one = self.scripts.iter_mut().find(|one| one.name == name).expect("it was started");
        let child = one.child.take().expect("it is ended once");
        let pid = i32::try_from(child.id()).expect("a process number");
        kill(Pid::from_raw(pid), Signal::SIGTERM).expect("one may signal a child");
        let status = wait_for_exit(child, Duration::from_secs(60), name).status;
        assert!(status.success(), "{name} ended with {status}: {}", self.output(name));
    }

    /// Address of the queue on this machine.
    #[must_use]
    pub fn url(&self) -> String {
        format!("amqp://127.0.0.1:{}", self.ports.base())
    }

    /// Publishes a message with `amqp-publish`.
    pub fn publish(&self, queue: &str, body: &str) {
        publish(&self.url(), queue, body);
    }

    /// Runs a shell command in every container of the network. Returns the
    /// joined output. Containers that cannot run the command are skipped.
    #[must_use]
    pub fn everywhere(&self, line: &str) -> String {
        let filter = format!("network={}", self.network);
        let ids = docker(&["ps", "-q", "--filter", &filter]);
        let output = |id: &str| Command::new("docker").args(["exec", id, "sh", "-c", line]).output();
        let printed = |id: &str| output(id).map_or_else(|_| Vec::new(), |output| output.stdout);
        ids.split_whitespace().map(|id| String::from_utf8_lossy(&printed(id)).into_owned()).collect()
    }
}

/// Publishes one persistent message with `amqp-publish`.
///
/// # Panics
/// If the command fails.
pub fn publish(url: &str, queue: &str, body: &str) {
    let output = Command::new("amqp-publish").args(["-u", url, "-r", queue, "-p", "-b", body]).output();
    let output = output.expect("amqp-publish runs");
    assert!(output.status.success(), "amqp-publish: {}", String::from_utf8_lossy(&output.stderr));
}

impl Drop for Components {
    fn drop(&mut self) {
        for one in &self.scripts {
            if std::thread::panicking() {
                eprintln!("--- {} said\n{}", one.name, self.output(&one.name));
            }
        }
        let network = format!("network={}", self.network);
        let ids = docker(&["ps", "-aq", "--filter", &network]);
        let _ = Command::new("docker").args(["rm", "-f", "-v"]).args(ids.split_whitespace()).output();
        for mut child in self.scripts.drain(..).filter_map(|one| one.child) {
            // An error means that the process ended with its container.
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = Command::new("docker").args(["network", "rm", &self.network]).output();
        let _ = Command::new("docker").args(["rmi", &self.worker_tag()]).output();
    }
}
