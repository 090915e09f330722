//! A person's account on a machine: a home folder in which commands keep logins, and `init` and `join` their nodes.

use std::path::PathBuf;
use std::process::Stdio;

use tempfile::TempDir;

use crate::ports::Ports;
use crate::process::{Node, ProcessOutput, understudy, wait_for_exit};
use crate::wait::{PATIENCE, eventually};

/// A home folder.
#[derive(Debug)]
pub struct Account(TempDir);

impl Default for Account {
    fn default() -> Self {
        Self(TempDir::with_prefix("understudy-test-").expect("a temporary folder"))
    }
}

impl Account {
    /// A path in the home folder.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The text of a file in the home folder, without the end of its last line.
    #[must_use]
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).expect(name).trim_end().to_string()
    }

    /// Returns true if nothing was written to the home folder, which is also the temporary one.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        self.0.path().read_dir().expect("the home folder").next().is_none()
    }

    fn environment(&self) -> Vec<(String, String)> {
        let variables =
            [("HOME", ""), ("TMPDIR", ""), ("XDG_CONFIG_HOME", "config"), ("XDG_STATE_HOME", "state")];
        variables.map(|(name, folder)| (name.to_string(), self.path(folder).display().to_string())).into()
    }

    /// Runs `understudy` in the home folder. The words are separated by spaces, and may begin with the program's name.
    #[must_use]
    pub fn run(&self, line: &str) -> ProcessOutput {
        let mut command = understudy();
        command.args(words(line)).envs(self.environment()).current_dir(self.0.path()).stdin(Stdio::null());
        let child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
        wait_for_exit(child, PATIENCE, line)
    }

    /// The same for a command that must succeed. Returns its output.
    pub fn must(&self, line: &str) -> String {
        let ended = self.run(line);
        assert!(ended.status.success(), "{line}: {ended:?}");
        ended.out.trim_end().to_string()
    }

    /// The same for one that must fail with this text.
    pub fn must_fail(&self, line: &str, text: &str) {
        let ended = self.run(line);
        assert!(!ended.status.success() && ended.err.contains(text), "{line} must say {text:?}: {ended:?}");
    }

    /// Starts `init` or `join` as the node `nK` in the folder `node`, and waits until it says that it is ready.
    pub async fn start(&self, line: &str, ports: &Ports, k: usize) -> Node {
        self.start_with(line, ports, k, &[]).await
    }

    /// The same with further variables.
    pub async fn start_with(&self, line: &str, ports: &Ports, k: usize, variables: &[(&str, &str)]) -> Node {
        let line = format!("{line} --dir={} {}", self.path("node").display(), flags(ports, k));
        let mut node =
            Node::new(&format!("n{k}"), &format!("127.0.0.1:{}", ports.http(k)), self.0.path(), words(&line));
        node.environment = self.environment();
        node.environment.extend(variables.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        let before = node.printed().len();
        node.start();
        eventually("the node is ready", async || {
            assert!(node.runs(), "{}", node.last_lines(10));
            node.printed()[before..].contains("may run scripts").then_some(())
        })
        .await;
        node
    }
}

/// The flags that make `init` or `join` set up the node `nK` on loopback.
#[must_use]
pub fn flags(ports: &Ports, k: usize) -> String {
    format!("--name=n{k} --listen=127.0.0.1:{} {}", ports.http(k), ports.flags(k).join(" "))
}

/// The line for further machines that `init` has printed.
#[must_use]
pub fn join_line(first: &Node) -> String {
    let printed = first.printed();
    printed
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with("understudy join "))
        .expect("a line")
        .to_string()
}

fn words(line: &str) -> Vec<String> {
    line.trim_start_matches("understudy ").split_whitespace().map(String::from).collect()
}
