//! Commands as a user types them beside a cluster.

use std::path::Path;
use std::process::Stdio;

use crate::process::{ProcessOutput, without_settings};

/// A bash in which `u` is the command line.
#[derive(Debug)]
pub struct Bash<'a> {
    /// The program that `u` runs.
    pub program: &'a Path,
    /// The nodes that it asks, as `--server` takes them.
    pub server: String,
    /// The current folder.
    pub folder: &'a Path,
}

impl Bash<'_> {
    /// Runs a script up to its first command that fails.
    #[must_use]
    pub fn run(&self, script: &str) -> ProcessOutput {
        let mut bash = without_settings("bash");
        bash.args(["-ec", &format!("u() {{ \"$U\" \"$@\"; }}; {script}")]).current_dir(self.folder);
        bash.env("U", self.program).env("UNDERSTUDY_SERVER", &self.server).env("LC_ALL", "C");
        let ran = bash.stdin(Stdio::null()).output().expect("bash runs");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        ProcessOutput { status: ran.status, out: text(ran.stdout), err: text(ran.stderr) }
    }

    /// Runs a script that must succeed, and returns its output.
    pub fn printed(&self, script: &str) -> String {
        let ended = self.run(script);
        assert!(ended.status.success(), "{script}: {ended:?}");
        ended.out
    }
}
