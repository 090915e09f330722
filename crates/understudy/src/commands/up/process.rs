//! One child process of `up`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use client_cli::exit::Failure;
use client_cli::output::{print_notice, quoted, safe};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{ChildStdin, Command};

use super::POLL_INTERVAL;
use super::console::{self, CONSOLE_BYTES};
use super::plan::NodePlan;

/// How much of an ended process's console output is shown, in bytes.
const CONSOLE_TAIL_BYTES: usize = 2_000;

/// A child process. Dropping it kills the process.
pub(super) struct Child {
    name: String,
    program: PathBuf,
    restart_args: Vec<String>,
    console: PathBuf,
    process: tokio::process::Child,
    /// The write end of the child's standard input. Nothing is written to it:
    /// when this process ends, the pipe closes and the child ends too.
    _stop_guard: Option<ChildStdin>,
    reported: bool,
}

impl Child {
    /// Starts the process.
    pub(super) fn start(program: &Path, node: &NodePlan) -> Result<Self, Failure> {
        let start_error = |cause: std::io::Error| Failure::error(format!("starting {}: {cause}", node.name));
        fs::create_dir_all(&node.folder).map_err(start_error)?;
        system::folders::keep_private(&node.folder).map_err(start_error)?;
        // An error shows when the file is opened, or it does not exist yet.
        let _ = console::rotate(&node.console(), CONSOLE_BYTES);
        let console = File::options().create(true).append(true).open(node.console()).map_err(start_error)?;
        let mut command = Command::new(program);
        command.args(&node.args).arg("--leash");
        // Variables of this shell's environment are not meant for these nodes.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("UNDERSTUDY_"))
        {
            command.env_remove(name);
        }
        command
            .stdin(Stdio::piped())
            .stdout(console.try_clone().map_err(start_error)?)
            .stderr(console)
            // Keeps Ctrl-C away from the nodes, so that `up` can stop them in order.
            .process_group(0)
            .kill_on_drop(true);
        let mut process = command.spawn().map_err(start_error)?;
        Ok(Self {
            name: node.name.clone(),
            program: program.to_path_buf(),
            restart_args: [&node.args[..], &node.restart_args].concat(),
            console: node.console(),
            _stop_guard: process.stdin.take(),
            process,
            reported: false,
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// How the process ended. Returns `None` while it runs, and after the end was reported once.
    pub(super) fn exit_status(&mut self) -> Result<Option<String>, Failure> {
        if self.reported {
            return Ok(None);
        }
        let status = self.process.try_wait();
        let status = status.map_err(|cause| Failure::error(format!("looking at {}: {cause}", self.name)))?;
        self.reported = status.is_some();
        Ok(status.map(|status| status.to_string()))
    }

    /// The command that starts the process again, quoted for a shell.
    pub(super) fn command_line(&self) -> String {
        let args = std::iter::once(self.program.to_string_lossy().into_owned())
            .chain(self.restart_args.iter().cloned());
        args.map(|word| quoted(&word)).collect::<Vec<_>>().join(" ")
    }

    /// Keeps its console file within the limit.
    pub(super) fn limit_console(&self) {
        // The cluster goes on without this file, and the next call tries again.
        let _ = console::rotate(&self.console, CONSOLE_BYTES);
    }

    /// The end of its console output.
    pub(super) fn console_tail(&self) -> String {
        let text = fs::read(&self.console).unwrap_or_default();
        let tail = &text[text.len().saturating_sub(CONSOLE_TAIL_BYTES)..];
        format!("{}\n(from {})", String::from_utf8_lossy(tail).trim_end(), self.console.display())
    }

    fn signal(&self, signal: Signal) {
        let pid = self.process.id().and_then(|pid| i32::try_from(pid).ok());
        if let Some(pid) = pid {
            // An error means that the process has just ended.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }
}

/// Where the warning of a node about its running jobs would appear. Nobody sees the node's own output.
struct AwaitedWarning {
    node: String,
    console: PathBuf,
    offset: u64,
}

impl AwaitedWarning {
    fn of(child: &Child) -> Self {
        let offset = fs::metadata(&child.console).map_or(0, |file| file.len());
        Self { node: child.name.clone(), console: child.console.clone(), offset }
    }
}

/// Prints the warnings that have appeared, and awaits them no longer.
fn pass_on(awaited: &mut Vec<AwaitedWarning>) {
    awaited.retain(|warning| {
        let Some(line) = console::find_line(&warning.console, warning.offset, node::STOP_WARNING) else {
            return true;
        };
        print_notice(&safe(&format!("{}: {line}", warning.node)));
        false
    });
}

/// Stops all processes. Sends SIGTERM, which lets jobs end, then SIGKILL to those that still run after `timeout` or when
/// `kill_now` completes. All are reaped.
pub(super) async fn end(mut children: Vec<Child>, timeout: Duration, kill_now: impl Future<Output = ()>) {
    let mut warnings: Vec<AwaitedWarning> = children.iter().map(AwaitedWarning::of).collect();
    for child in &children {
        child.signal(Signal::SIGTERM);
        // A paused process handles SIGTERM only after it continues.
        child.signal(Signal::SIGCONT);
    }
    let all = futures_util::future::join_all(children.iter_mut().map(|child| child.process.wait()));
    let watch = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            pass_on(&mut warnings);
        }
    };
    let ended_in_time = tokio::select! {
        ended = tokio::time::timeout(timeout, all) => ended.is_ok(),
        () = kill_now => false,
        () = watch => false,
    };
    pass_on(&mut warnings);
    if !ended_in_time {
        for child in &mut children {
            // An error means that the process has ended.
            let _ = child.process.kill().await;
        }
    }
}
