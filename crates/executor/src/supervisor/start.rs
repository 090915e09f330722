//! Starts the program of an attempt: its files, its standard input, and its limits.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File, OpenOptions};
use std::io::{Error, ErrorKind, Result, Seek, Write};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bytes::Bytes;
use nix::libc;
use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use protocol::submit::is_file_name;

use super::connection::ProgramStart;
use super::direct;
use super::folder::AttemptFolder;
use super::fork_server::ForkServer;
use crate::os::attempt_cgroup::AttemptCgroup;
use crate::os::search::find_program_in;
use crate::plan::control::{STDIN, StartRequest, WORK};
use crate::plan::launcher::Launch;
use crate::runner::no_outcome::lacking;

/// Starts a program. Returns its pid, which also is its process group. The program joins `cgroup` if there is one. A script that
/// was not needed is removed from the request. The pid of an isolated program is that of its launcher.
pub(super) fn start(
    start: &mut ProgramStart,
    folder: &AttemptFolder,
    cgroup: Option<&AttemptCgroup>,
    server: (&mut ForkServer, BorrowedFd<'_>),
) -> Result<(Pid, Option<Launch>)> {
    let (request, options, work) = (&start.request, &start.options, folder.work());
    let prepared_input =
        options.prepared.as_deref().map(|prepared| take_over(prepared, work)).transpose()?.flatten();
    write_inputs(work, &request.files, &options.executables)?;
    let input = match prepared_input {
        Some(file) => Some(file),
        None => request.stdin.as_deref().filter(|bytes| !bytes.is_empty()).map(stdin).transpose()?,
    };
    let streams = Streams { input, outputs: start.outputs.take() };
    if let Some(sandbox) = &options.sandbox {
        env::set_current_dir(folder.path())?;
        let (mut command, launch) = sandbox.command(request, options, folder.path())?;
        connect(&mut command, streams);
        if cgroup.is_some() || options.nice > 0 {
            start_by_fork(&mut command, cgroup.map(AttemptCgroup::procs_file), options.nice);
        }
        // The launch removes its own script.
        start.request.script = None;
        return Ok((spawn(&mut command)?, Some(launch)));
    }
    env::set_current_dir(options.workdir.as_deref().unwrap_or(work))?;
    let pid = start_here(start, folder, cgroup, streams, server);
    // A folder that the supervisor stayed in could not be unmounted.
    env::set_current_dir(folder.path())?;
    Ok((pid?, None))
}

/// Standard input, output and error of a program.
pub(super) struct Streams {
    pub(super) input: Option<File>,
    pub(super) outputs: Option<(OwnedFd, OwnedFd)>,
}

impl Streams {
    pub(super) fn try_clone(&self) -> Result<Self> {
        let outputs = match &self.outputs {
            Some((stdout, stderr)) => Some((stdout.try_clone()?, stderr.try_clone()?)),
            None => None,
        };
        Ok(Self { input: self.input.as_ref().map(File::try_clone).transpose()?, outputs })
    }
}

/// Starts a program in the current folder.
fn start_here(
    start: &mut ProgramStart,
    folder: &AttemptFolder,
    cgroup: Option<&AttemptCgroup>,
    streams: Streams,
    (server, node): (&mut ForkServer, BorrowedFd<'_>),
) -> Result<Pid> {
    let (request, options) = (&start.request, &start.options);
    let needs_fork = cgroup.is_some() || options.nice > 0;
    // After a fork, the C library treats a file that is no program in another way than a shell. After any error, the shell gives
    // its own message and exit code.
    if !needs_fork
        && options.activation.is_none()
        && let Some(path) = direct::program(request)
        && let Ok(child) =
            streams.try_clone().and_then(|streams| start_without_shell(&path, request, folder, streams))
    {
        start.request.script = None;
        return Ok(child);
    }
    let mut command = match &options.activation {
        Some(activation) => activation.command(&request.program),
        None => command(&request.program, request.env.get("PATH")),
    };
    if let Some(script) = &request.script {
        let path = folder.script();
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(script)?;
        command.args(&options.interpreter_arg).arg(path);
    }
    if let Some(pid) = server.fork(start, (folder, cgroup), &streams, node) {
        return Ok(pid);
    }
    configure(command.args(&request.args), request, folder, streams)?;
    if needs_fork {
        start_by_fork(&mut command, cgroup.map(AttemptCgroup::procs_file), options.nice);
    }
    match spawn(&mut command) {
        Err(error) if error.raw_os_error() == Some(libc::ENOEXEC) => {
            // Most C libraries run a script without a `#!` line by a shell, but not in `posix_spawn`.
            start_by_fork(&mut command, None, 0);
            spawn(&mut command)
        }
        child => child,
    }
}

/// Starts the program at `path` as `exec "$@"` would.
fn start_without_shell(
    path: &str,
    request: &StartRequest,
    folder: &AttemptFolder,
    streams: Streams,
) -> Result<Pid> {
    let (name, args) = request.args.split_first().ok_or(ErrorKind::InvalidInput)?;
    let mut command = Command::new(path);
    configure(command.arg0(name).args(args), request, folder, streams)?;
    spawn(command.env("PWD", env::current_dir()?))
}

/// Gives a command its environment, its streams and its process group.
pub(super) fn configure(
    command: &mut Command,
    request: &StartRequest,
    folder: &AttemptFolder,
    streams: Streams,
) -> Result<()> {
    command.env_clear().env("HOME", folder.work()).envs(&request.env).env("UNDERSTUDY_DIR", folder.work());
    if !request.env.contains_key("TMPDIR") {
        command.env("TMPDIR", folder.create_temporary()?);
    }
    connect(command, streams);
    Ok(())
}

fn connect(command: &mut Command, streams: Streams) {
    if let Some((stdout, stderr)) = streams.outputs {
        command.stdout(stdout).stderr(stderr);
    }
    command.stdin(streams.input.map_or_else(Stdio::null, Stdio::from));
    // A separate process group, so that killing it does not kill the supervisor.
    command.process_group(0);
}

/// Returns the command for a program. Looks its name up, because the standard library does that only in a forked child.
fn command(program: &str, search_path: Option<&String>) -> Command {
    let found =
        search_path.filter(|_| !program.contains('/')).and_then(|path| find_program_in(path, program));
    let mut command = Command::new(found.as_deref().unwrap_or(program));
    command.arg0(program);
    command
}

/// Starts a command in the current folder. It inherits limits and priority from the supervisor ([`super::inherited`]), so that the
/// standard library can use `posix_spawn`. A fork would copy the supervisor's page tables, which takes longer than a short program.
pub(super) fn spawn(command: &mut Command) -> Result<Pid> {
    // Signals that the supervisor reads from a file are blocked. The program inherits this mask.
    let blocked = SigSet::thread_get_mask()?;
    SigSet::empty().thread_set_mask()?;
    let child = command.spawn();
    blocked.thread_set_mask()?;
    Ok(Pid::from_raw(i32::try_from(child?.id()).map_err(Error::other)?))
}

/// Makes the standard library start this command by a fork. Before it begins, the program joins the cgroup of `procs_file`
/// and lowers its priority by `nice`. The supervisor cannot do that for it, because it could not raise its own again.
#[expect(unsafe_code, reason = "a child can join a cgroup before its exec only in `pre_exec`")]
fn start_by_fork(command: &mut Command, procs_file: Option<PathBuf>, nice: u8) {
    let join = move || {
        rustix::process::nice(nice.into())?;
        procs_file.as_ref().map_or(Ok(()), |file| fs::write(file, "0"))
    };
    // SAFETY: `join` runs in the forked child before its exec. The supervisor has one thread, so no other thread can hold a lock at
    // the fork. The closure makes plain system calls and touches no state of the parent.
    unsafe { command.pre_exec(join) };
}

/// Puts a prepared folder in the place of the program's empty one. Returns the standard input, if that is prepared too.
fn take_over(prepared: &Path, work: &Path) -> Result<Option<File>> {
    fs::rename(prepared.join(WORK), work)?;
    match File::open(prepared.join(STDIN)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Writes the job's files into the program's folder, which is still empty.
pub(crate) fn write_inputs(
    work: &Path,
    files: &BTreeMap<String, Bytes>,
    executables: &[String],
) -> Result<()> {
    let named = |name: &str, error: Error| match lacking(&error) {
        Some(_) => error,
        None => Error::new(error.kind(), format!("laying its file {name:?}: {error}")),
    };
    for (name, bytes) in files {
        if !is_file_name(name) {
            return Err(named(name, Error::from(ErrorKind::InvalidInput)));
        }
        let path = work.join(name);
        let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| {
            // A file with a `#!` line is meant to be executed.
            let is_program = bytes.starts_with(b"#!") || executables.contains(name);
            let mode = if is_program { 0o700 } else { 0o600 };
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
            file.write_all(bytes)
        });
        written.map_err(|error| named(name, error))?;
    }
    Ok(())
}

/// Returns standard input as a file in memory. The program can read any part of it, and no thread has to write to a pipe.
fn stdin(bytes: &[u8]) -> Result<File> {
    let mut file = system::memory_file("stdin")?;
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}
