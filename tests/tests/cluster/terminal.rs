//! A shell on a pseudo-terminal, which `script` of util-linux provides.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tests::eventually;
use tests::process::{program, without_settings};

/// A terminal of 100 columns and 30 rows. Dropping it closes the terminal.
pub(crate) struct Terminal {
    script: Child,
    folder: TempDir,
}

impl Terminal {
    /// Runs these commands of `bash`, in which `understudy` is the tested program. It asks `server`.
    pub(crate) fn open(server: &str, commands: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        std::os::unix::fs::symlink(program(), folder.path().join("understudy")).expect("a link");
        let mut script = without_settings("script");
        // The shell goes on after Ctrl-C, as one that a person types into.
        let commands = format!("trap : INT; PATH=$PWD:$PATH; tty > tty; stty cols 100 rows 30; {commands}");
        script.args(["--quiet", "--flush", "--command", &commands, "/dev/null"]).current_dir(folder.path());
        script.envs([("SHELL", "/bin/bash"), ("TERM", "xterm"), ("UNDERSTUDY_SERVER", server)]);
        let shown = File::create(folder.path().join("shown")).expect("a file");
        Self { script: script.stdin(Stdio::piped()).stdout(shown).spawn().expect("script runs"), folder }
    }

    /// All that was written to the terminal.
    pub(crate) fn shown(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.folder.path().join("shown")).expect("its file"))
            .replace('\r', "")
    }

    /// Waits until this text was written. Returns all that was.
    pub(crate) async fn shows(&self, text: &str) -> String {
        let what = format!("the terminal shows {text:?}");
        eventually(&what, async || Some(self.shown()).filter(|shown| shown.contains(text))).await
    }

    pub(crate) fn press(&mut self, keys: &str) {
        self.script.stdin.as_mut().expect("a pipe").write_all(keys.as_bytes()).expect("it takes keys");
    }

    pub(crate) fn resize(&self, columns: usize, rows: usize) {
        let device = fs::read_to_string(self.folder.path().join("tty")).expect("the terminal's name");
        let size = ["cols".to_string(), columns.to_string(), "rows".to_string(), rows.to_string()];
        assert!(
            Command::new("stty")
                .args(["-F", device.trim()])
                .args(size)
                .status()
                .expect("stty runs")
                .success()
        );
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
        if std::thread::panicking() {
            let shown = self.shown();
            let end: String = shown.chars().skip(shown.chars().count().saturating_sub(4_000)).collect();
            eprintln!("--- the end of the terminal\n{}", end.replace('\u{1b}', "^["));
        }
    }
}
