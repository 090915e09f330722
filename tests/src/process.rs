//! A node as a process with its folder and log.
//!
//! Tests use processes, not threads, because the important faults happen to processes: kill, pause and restart on the same disk.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::source::root;

/// The tested program: `$UNDERSTUDY_BIN`, otherwise built once in the target folder of this test.
///
/// # Panics
/// If the program cannot be built.
#[must_use]
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        if let Some(given) = std::env::var_os("UNDERSTUDY_BIN") {
            return PathBuf::from(given);
        }
        let me = std::env::current_exe().expect("a test knows its own file");
        let profile = me.parent().and_then(Path::parent).expect("TARGET/PROFILE/deps/test");
        let target = profile.parent().expect("TARGET/PROFILE");
        let built =
            without_settings(root().join("scripts/lib/program")).env("CARGO_TARGET_DIR", target).output();
        let built = built.expect("bash runs");
        assert!(built.status.success(), "building it: {}", String::from_utf8_lossy(&built.stderr));
        PathBuf::from(String::from_utf8_lossy(&built.stdout).trim())
    })
}

/// The tested program without `UNDERSTUDY_*` variables in its environment.
#[must_use]
pub fn understudy() -> Command {
    without_settings(program())
}

/// `scripts/package-deb`, allowed to package the development build that tests use.
#[must_use]
pub fn package_deb() -> Command {
    let mut command = Command::new(root().join("scripts/package-deb"));
    command.env("ALLOW_DEVELOPMENT_BUILD", "1");
    command
}

/// Any program without `UNDERSTUDY_*` variables in its environment. Understudy refuses unknown ones.
///
/// The variables by which cargo describes this package are left out too. The build script of `ring` watches them, so a cargo that
/// inherits them compiles `ring` again, and everything that depends on it.
#[must_use]
pub fn without_settings(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if ["UNDERSTUDY_", "CARGO_PKG_", "CARGO_MANIFEST_"]
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start))
        {
            command.env_remove(name);
        }
    }
    command
}

/// The exit status and the output of an ended program.
#[derive(Debug)]
pub struct ProcessOutput {
    /// The exit status.
    pub status: ExitStatus,
    /// The text of standard output.
    pub out: String,
    /// The text of standard error.
    pub err: String,
}

/// A node or another service, with its arguments and its process if it runs. Dropping it kills the process.
#[derive(Debug)]
pub struct Node {
    /// The name of the node.
    pub name: String,
    /// `HOST:PORT` of its HTTP server.
    pub address: String,
    /// The data folder. Only nodes use it.
    pub data: PathBuf,
    /// The file with the output of all starts.
    pub log: PathBuf,
    /// The arguments of the process.
    pub words: Vec<String>,
    /// Environment variables in addition to the test's own.
    pub environment: Vec<(String, String)>,
    /// The program of the next start: [`program`], unless a test changes it.
    pub program: PathBuf,
    is_service: bool,
    child: Option<Child>,
}

impl Node {
    /// A node that is not started yet.
    #[must_use]
    pub fn new(name: &str, address: &str, folder: &Path, words: Vec<String>) -> Self {
        Self {
            name: name.to_string(),
            address: address.to_string(),
            data: folder.join(name),
            log: folder.join(format!("{name}.log")),
            words,
            environment: Vec::new(),
            program: program().to_path_buf(),
            is_service: false,
            child: None,
        }
    }

    /// Another service, such as client-web or logdb, that is not started yet. Gets no `--data` flag.
    #[must_use]
    pub fn service(name: &str, address: &str, folder: &Path, words: Vec<String>) -> Self {
        let own = [name.to_string(), format!("--name={name}"), format!("--listen={address}")];
        let words = own.into_iter().chain(words).collect();
        let mut one = Self::new(name, address, folder, words);
        one.is_service = true;
        one
    }

    /// The HTTP address.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts the process.
    ///
    /// # Panics
    /// If the process runs already.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = File::options().create(true).append(true).open(&self.log).expect("a log file");
        let child = self
            .command()
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the program starts");
        self.child = Some(child);
    }

    fn command(&self) -> Command {
        let mut command = without_settings(&self.program);
        // With `--leash`, the node ends when this test ends.
        command.args(&self.words).arg("--leash").stdin(Stdio::piped());
        if !self.is_service {
            command.arg("--data").arg(&self.data);
        }
        command.envs(self.environment.iter().map(|(k, v)| (k, v)));
        command
    }

    /// Starts a process that should end by itself, and waits for that.
    ///
    /// # Panics
    /// If the process still runs after 30 seconds.
    #[must_use]
    pub fn start_and_end(&self) -> ProcessOutput {
        let child = self.command().stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        wait_for_exit(child.expect("the program starts"), Duration::from_secs(30), &self.name)
    }

    /// Returns true if the process runs. A paused one counts as running.
    #[must_use]
    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|c| c.try_wait().expect("a child can be asked").is_none())
    }

    /// The process id.
    ///
    /// # Panics
    /// If there is no process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap_or_else(|| panic!("{} has no process", self.name)).id()
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a process number"));
        kill(pid, signal).expect("one may signal a child");
    }

    /// Waits until the process has ended by itself.
    ///
    /// # Panics
    /// If the process still runs after `patience`.
    pub fn wait_end(&mut self, patience: Duration) -> ExitStatus {
        let deadline = Instant::now() + patience;
        let mut child = self.child.take().unwrap_or_else(|| panic!("{} has no process", self.name));
        loop {
            if let Some(status) = child.try_wait().expect("a child can be asked") {
                return status;
            }
            if Instant::now() > deadline {
                self.child = Some(child);
                panic!("{} still runs after {patience:?}", self.name);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// The output of all starts.
    #[must_use]
    pub fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines of the output.
    #[must_use]
    pub fn last_lines(&self, count: usize) -> String {
        let text = self.printed();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Waits for a program to end by itself and returns its output.
///
/// # Panics
/// If the program still runs after `patience`. It is killed then.
#[must_use]
pub fn wait_for_exit(mut child: Child, patience: Duration, what: &str) -> ProcessOutput {
    let deadline = Instant::now() + patience;
    while child.try_wait().expect("a child can be asked").is_none() {
        if Instant::now() > deadline {
            let _ = child.kill();
            let output = child.wait_with_output().expect("its output");
            let err = String::from_utf8_lossy(&output.stderr).into_owned();
            panic!("{what} did not end within {patience:?}; it said: {err}");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let output = child.wait_with_output().expect("its output");
    ProcessOutput {
        status: output.status,
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
