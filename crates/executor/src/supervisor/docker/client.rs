//! Asks the daemon that a job has used, and never waits for it beyond a deadline.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::io::{Error, ErrorKind, Read as _, Result, Seek as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use system::child::wait_until;

/// The variables that choose the daemon. Others are not written to disk, because they may be secrets.
const VARIABLES: [&str; 11] = [
    "CONTAINER_HOST",
    "DOCKER_API_VERSION",
    "DOCKER_CERT_PATH",
    "DOCKER_CONFIG",
    "DOCKER_CONTEXT",
    "DOCKER_HOST",
    "DOCKER_TLS",
    "DOCKER_TLS_VERIFY",
    "HOME",
    "SSH_AUTH_SOCK",
    "XDG_RUNTIME_DIR",
];
/// Most bytes read of an answer.
const ANSWER_BYTES: u64 = 1 << 20;
/// Longest wait for a killed `docker`.
const KILL_TIMEOUT: Duration = Duration::from_millis(200);

/// How a job has called `docker`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DockerClient {
    program: OsString,
    /// Those before the subcommand.
    options: Vec<OsString>,
    env: BTreeMap<String, OsString>,
    /// The current folder, if options or variables may have paths relative to it.
    folder: Option<OsString>,
}

impl DockerClient {
    pub(super) fn like_this_call(
        program: &Path,
        options: &[OsString],
        search_path: Option<OsString>,
    ) -> Self {
        let mut variables = BTreeMap::new();
        for name in VARIABLES {
            variables.extend(env::var_os(name).map(|value| (name.to_owned(), value)));
        }
        variables.extend(search_path.map(|path| ("PATH".to_owned(), path)));
        let has_paths = !options.is_empty() || variables.keys().any(|name| name.starts_with("DOCKER_"));
        let folder = env::current_dir().ok().filter(|_| has_paths).map(PathBuf::into_os_string);
        Self { program: program.into(), options: options.to_vec(), env: variables, folder }
    }

    /// Runs a subcommand, and returns its output. Fails with `TimedOut` at the deadline, and with `PermissionDenied` if this user
    /// may not use Docker.
    pub(super) fn call(&self, args: &[&str], deadline: Instant) -> Result<String> {
        if Instant::now() >= deadline {
            return Err(ErrorKind::TimedOut.into());
        }
        let stdout = system::memory_file("stdout")?;
        let stderr = system::memory_file("stderr")?;
        let folder = self.folder.as_ref().map(Path::new).filter(|folder| folder.is_dir());
        let mut command = Command::new(&self.program);
        command.args(&self.options).args(args).env_clear().envs(&self.env);
        command.current_dir(folder.unwrap_or(Path::new("/"))).process_group(0);
        command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        let mut child = command.spawn()?;
        let Some(status) = wait_until(&mut child, deadline)? else {
            let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
            wait_until(&mut child, Instant::now() + KILL_TIMEOUT)?;
            return Err(ErrorKind::TimedOut.into());
        };
        if status.success() {
            return read(stdout);
        }
        let said = read(stderr)?;
        let kind =
            if said.contains("permission denied") { ErrorKind::PermissionDenied } else { ErrorKind::Other };
        Err(Error::new(kind, said.lines().next().unwrap_or("docker has failed")))
    }
}

fn read(mut file: File) -> Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(ANSWER_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
