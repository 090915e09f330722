//! Runs the programs of `examples/lab` and the helpers of `tests/lab` as processes, and reads their journal.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::source::root;
use crate::wait::{PATIENCE, eventually};

/// A Python with ZeroMQ: `$UNDERSTUDY_LAB_PYTHON`, otherwise the one that `scripts/lib/lab-python` installs.
fn python() -> &'static Path {
    static PYTHON: OnceLock<PathBuf> = OnceLock::new();
    PYTHON.get_or_init(|| {
        if let Some(given) = std::env::var_os("UNDERSTUDY_LAB_PYTHON") {
            return PathBuf::from(given);
        }
        let me = std::env::current_exe().expect("a test knows its own file");
        let target = me.ancestors().nth(3).expect("TARGET/PROFILE/deps/test");
        let output = Command::new(root().join("scripts/lib/lab-python"))
            .env("CARGO_TARGET_DIR", target)
            .stderr(Stdio::inherit())
            .output()
            .expect("scripts/lib/lab-python runs");
        assert!(output.status.success(), "scripts/lib/lab-python: {}", output.status);
        PathBuf::from(String::from_utf8_lossy(&output.stdout).trim())
    })
}

/// The processes of one test and a folder for their files.
#[derive(Debug)]
pub struct Lab {
    folder: TempDir,
    started: AtomicUsize,
}

impl Default for Lab {
    fn default() -> Self {
        Self::new()
    }
}

impl Lab {
    /// Creates an empty folder.
    #[must_use]
    pub fn new() -> Self {
        let folder = TempDir::with_prefix("understudy-lab-").expect("a temporary folder");
        Self { folder, started: AtomicUsize::new(0) }
    }

    /// The folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a program of `examples/lab`.
    pub fn example(&self, name: &str, words: &[&str]) -> Program {
        self.start(&root().join("examples/lab").join(name), words)
    }

    /// Starts a program of `tests/lab`.
    pub fn helper(&self, name: &str, words: &[&str]) -> Program {
        self.start(&root().join("tests/lab").join(name), words)
    }

    /// Starts a worker that replies with the request and logs its actions in the journal.
    pub fn worker(&self, url: &str, class: &str, identity: &str, work_ms: u64) -> Program {
        let (journal, work) = (self.journal_path(), work_ms.to_string());
        let words = [url, class, "--identity", identity, "--work-ms", &work, "--reply", "{}"];
        self.example("worker.py", &[&words[..], &["--journal", &journal]].concat())
    }

    /// Starts a client that sends `IDENTITY-1`, `IDENTITY-2` and so on, and logs its actions in the journal.
    pub fn client(&self, url: &str, class: &str, identity: &str, requests: usize) -> Program {
        let (journal, count, message) =
            (self.journal_path(), requests.to_string(), format!("{identity}-{{}}"));
        let words = [url, class, "--identity", identity, "--requests", &count, "--message", &message];
        self.example("client.py", &[&words[..], &["--journal", &journal]].concat())
    }

    fn journal_path(&self) -> String {
        self.folder().join("journal").to_string_lossy().into_owned()
    }

    /// The journal of workers and clients, in order of time.
    #[must_use]
    pub fn journal(&self) -> Vec<Entry> {
        let text = fs::read_to_string(self.journal_path()).unwrap_or_default();
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let mut entries: Vec<Entry> = whole.lines().map(Entry::read).collect();
        entries.sort_by(|a, b| a.at_s.total_cmp(&b.at_s));
        entries
    }

    /// How often a worker began the job with this text.
    #[must_use]
    pub fn executions(&self, text: &str) -> usize {
        self.journal().iter().filter(|entry| entry.what == "began" && entry.text == text).count()
    }

    /// Waits until the journal has an entry with this action, identity and text.
    pub async fn wait_for_entry(&self, what: &str, who: &str, text: &str) {
        let found = |entry: &Entry| entry.what == what && entry.who == who && entry.text == text;
        let ask = async || self.journal().iter().any(found).then_some(());
        eventually(&format!("{who} {what} {text}"), ask).await;
    }

    fn start(&self, script: &Path, words: &[&str]) -> Program {
        let name = script.file_stem().expect("a script's name").to_string_lossy().into_owned();
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let file = |ending: &str| self.folder().join(format!("{name}-{number}.{ending}"));
        let (out, err) = (file("out"), file("err"));
        // `setpriv` makes the kernel kill the program when this test ends. It then becomes the program, with the same process id.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(python())
            .arg(script)
            .args(words)
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::null())
            .stdout(File::create(&out).expect("a file for its output"))
            .stderr(File::create(&err).expect("a file for its errors"))
            .spawn()
            .expect("setpriv of util-linux runs");
        Program { name: format!("{name} {}", words.join(" ")), child, out, err }
    }
}

/// The replies in the output of a lab client.
#[must_use]
pub fn replies(lines: &[String]) -> Vec<&str> {
    lines.iter().filter_map(|line| line.strip_prefix("resp: ")).collect()
}

/// The replies that a client of [`Lab::client`] must get from workers of [`Lab::worker`].
#[must_use]
pub fn echoes(identity: &str, requests: usize) -> Vec<String> {
    (1..=requests).map(|number| format!("{identity}-{number}")).collect()
}

/// An entry of the journal.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Seconds of the machine's monotonic clock, which all processes share.
    pub at_s: f64,
    /// The action: `registered`, `began` or `ended` for workers, `asked` or `answered` for clients.
    pub what: String,
    /// The identity of the worker or client.
    pub who: String,
    /// The text of the request. Empty if the entry belongs to none.
    pub text: String,
}

impl Entry {
    fn read(line: &str) -> Self {
        let mut words = line.splitn(4, ' ').map(ToString::to_string);
        let mut next = || words.next().unwrap_or_default();
        let at_s = next().parse().unwrap_or_else(|_| panic!("no journal line: {line}"));
        Self { at_s, what: next(), who: next(), text: next() }
    }
}

/// The exit code and the output of a program.
#[derive(Debug)]
pub struct ProgramOutput {
    /// The exit code. `None` if a signal ended the program.
    pub code: Option<i32>,
    /// The lines of standard output.
    pub lines: Vec<String>,
    /// The text of standard error.
    pub err: String,
}

/// A running program. Dropping it kills the process.
#[derive(Debug)]
pub struct Program {
    name: String,
    child: Child,
    out: PathBuf,
    err: PathBuf,
}

impl Program {
    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns true if the process runs. A paused one counts as running.
    #[must_use]
    pub fn runs(&mut self) -> bool {
        self.child.try_wait().expect("a child can be asked").is_none()
    }

    /// The complete lines of its output so far.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let text = String::from_utf8_lossy(&fs::read(&self.out).unwrap_or_default()).into_owned();
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        whole.lines().map(ToString::to_string).collect()
    }

    /// Waits for an output line with this beginning. Returns the rest of the line.
    pub async fn wait_for_line(&mut self, start: &str) -> String {
        let what = format!("{} says {start}", self.name);
        let deadline = Instant::now() + PATIENCE;
        loop {
            // Checked before the output is read, so that the last lines of an ended program are seen too.
            let runs = self.runs();
            if let Some(rest) = self.lines().iter().find_map(|line| line.strip_prefix(start)) {
                return rest.to_string();
            }
            assert!(runs, "{what}: it has ended; {}", self.describe_output());
            assert!(
                Instant::now() < deadline,
                "waited {PATIENCE:?} in vain until {what}; {}",
                self.describe_output()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the program has ended by itself.
    pub async fn ends(&mut self) -> ProgramOutput {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().expect("a child can be asked") {
                let err = String::from_utf8_lossy(&fs::read(&self.err).unwrap_or_default()).into_owned();
                return ProgramOutput { code: status.code(), lines: self.lines(), err };
            }
            assert!(
                Instant::now() < deadline,
                "{} still runs after {PATIENCE:?}; {}",
                self.name,
                self.describe_output()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the program has ended with exit code 0. Returns its output.
    pub async fn succeeds(&mut self) -> Vec<String> {
        let output = self.ends().await;
        assert_eq!(output.code, Some(0), "{}: {:?} {}", self.name, output.lines, output.err);
        output.lines
    }

    fn describe_output(&self) -> String {
        let err = String::from_utf8_lossy(&fs::read(&self.err).unwrap_or_default()).into_owned();
        format!("it printed {:?} and complained: {err}", self.lines())
    }

    /// Pauses the process with SIGSTOP. Its connections stay open.
    pub fn pause(&self) {
        self.signal(Signal::SIGSTOP);
    }

    /// Continues the process with SIGCONT.
    pub fn unpause(&self) {
        self.signal(Signal::SIGCONT);
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a process number"));
        kill(pid, signal).expect("one may signal a child");
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}
