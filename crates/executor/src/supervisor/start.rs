//! Starts the program of an attempt: its files, its standard input, and its limits.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File, OpenOptions};
use std::io::{Error, ErrorKind, Result, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use protocol::submit::is_file_name;

use super::connection::ProgramStart;
use super::folder::AttemptFolder;
use crate::attempt_cgroup::AttemptCgroup;
use crate::control::{STDIN, WORK};
use crate::executor::find_program_in;
use crate::lacks::lacking;

/// Starts a program. Returns its pid, which also is its process group. The program joins `cgroup` if there is one.
pub(super) fn start(
    start: &mut ProgramStart,
    folder: &AttemptFolder,
    cgroup: Option<&AttemptCgroup>,
) -> Result<Pid> {
    let (request, options, work) = (&start.request, &start.options, folder.work());
    let mut command = command(&request.program, request.env.get("PATH"));
    if let Some(script) = &request.script {
        let path = folder.script();
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(script)?;
        command.args(&options.interpreter_arg).arg(path);
    }
    let prepared_input =
        options.prepared.as_deref().map(|prepared| take_over(prepared, work)).transpose()?.flatten();
    write_inputs(work, &request.files, &options.executables)?;
    let runs_in = options.workdir.as_deref().unwrap_or(work);
    command.args(&request.args).env_clear().env("HOME", work);
    command.envs(&request.env).env("UNDERSTUDY_DIR", work);
    if !request.env.contains_key("TMPDIR") {
        command.env("TMPDIR", folder.create_temporary()?);
    }
    if let Some((stdout, stderr)) = start.outputs.take() {
        command.stdout(stdout).stderr(stderr);
    }
    let input = request.stdin.as_ref().filter(|bytes| !bytes.is_empty());
    command.stdin(match prepared_input {
        Some(file) => file.into(),
        None => input.map_or(Ok(Stdio::null()), |bytes| stdin(bytes))?,
    });
    // A separate process group, so that killing it does not kill the supervisor.
    command.process_group(0);
    if cgroup.is_some() || options.nice > 0 {
        start_by_fork(&mut command, cgroup.map(AttemptCgroup::procs_file), options.nice);
    }
    env::set_current_dir(runs_in)?;
    let child = spawn(&mut command);
    // A folder that the supervisor stayed in could not be unmounted.
    env::set_current_dir(folder.path())?;
    Ok(Pid::from_raw(i32::try_from(child?.id()).map_err(Error::other)?))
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
fn spawn(command: &mut Command) -> Result<Child> {
    // Signals that the supervisor reads from a file are blocked. The program inherits this mask.
    let blocked = SigSet::thread_get_mask()?;
    SigSet::empty().thread_set_mask()?;
    let mut child = command.spawn();
    if child.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::ENOEXEC)) {
        // Most C libraries run a script without a `#!` line by a shell, but not in `posix_spawn`.
        start_by_fork(command, None, 0);
        child = command.spawn();
    }
    blocked.thread_set_mask()?;
    child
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
fn stdin(bytes: &[u8]) -> Result<Stdio> {
    // Some systems allow such files only if they cannot be executed (vm.memfd_noexec = 2).
    // Kernels before 6.3 do not know this flag.
    let flags = MFdFlags::MFD_CLOEXEC | MFdFlags::from_bits_retain(libc::MFD_NOEXEC_SEAL);
    let created = memfd_create("stdin", flags).or_else(|error| match error {
        Errno::EINVAL => memfd_create("stdin", MFdFlags::MFD_CLOEXEC),
        error => Err(error),
    });
    let mut file = File::from(created?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(Stdio::from(file))
}
