//! Starts the process of a job or an item, in the current folder. The caller must have only one thread.

use std::collections::BTreeMap;
use std::ffi::{CString, OsStr};
use std::io::Result;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawn};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::Pid;

use super::attempt_cgroup::AttemptCgroup;

/// A process to start. It inherits its other limits from the caller.
#[derive(Clone)]
pub(crate) struct NewProcess<'a> {
    pub(crate) env: BTreeMap<&'a OsStr, &'a OsStr>,
    /// Standard input, output and error.
    pub(crate) streams: [BorrowedFd<'a>; 3],
    /// 0 gives it a process group of its own.
    pub(crate) group: i32,
    /// Added to the caller's nice value.
    pub(crate) nice: u8,
    pub(crate) cgroup: Option<&'a AttemptCgroup>,
    /// A fork copies the caller's page tables, which takes longer than a short program. Only with it do `nice` and `cgroup` apply,
    /// is a name looked up in `PATH`, and does a shell run a script without a `#!` line.
    pub(crate) forks: bool,
}

impl NewProcess<'_> {
    /// `words` begin with the program's name. The signals that the caller has blocked reach the program.
    pub(crate) fn spawn(&self, path: &OsStr, words: &[&OsStr]) -> Result<Pid> {
        if self.forks {
            return self.fork(path, words);
        }
        let mut args = Vec::new();
        for word in words {
            args.push(CString::new(word.as_bytes())?);
        }
        let mut env = Vec::new();
        for (name, value) in &self.env {
            env.push(CString::new([name.as_bytes(), value.as_bytes()].join(&b'='))?);
        }
        let mut actions = PosixSpawnFileActions::init()?;
        for (stream, number) in self.streams.iter().zip(0..) {
            actions.add_dup2(stream.as_raw_fd(), number)?;
        }
        let mut attributes = PosixSpawnAttr::init()?;
        attributes.set_pgroup(Pid::from_raw(self.group))?;
        attributes.set_sigmask(&SigSet::empty())?;
        // Rust programs ignore this signal.
        attributes.set_sigdefault(&Signal::SIGPIPE.into())?;
        let signals = PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK | PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF;
        attributes.set_flags(signals | PosixSpawnFlags::POSIX_SPAWN_SETPGROUP)?;
        Ok(posix_spawn(path, &actions, &attributes, &args, &env)?)
    }

    #[expect(unsafe_code, reason = "a child can join a cgroup before its exec only in `pre_exec`")]
    fn fork(&self, path: &OsStr, words: &[&OsStr]) -> Result<Pid> {
        let [stdin, stdout, stderr] = self.streams.map(|stream| stream.try_clone_to_owned());
        let mut command = Command::new(path);
        command.arg0(words[0]).args(&words[1..]).env_clear().envs(&self.env);
        command.stdin(stdin?).stdout(stdout?).stderr(stderr?).process_group(self.group);
        let (nice, procs_file) = (self.nice, self.cgroup.map(AttemptCgroup::procs_file));
        let prepare = move || {
            SigSet::empty().thread_set_mask()?;
            // The caller could not raise its own priority again.
            rustix::process::nice(nice.into())?;
            procs_file.as_ref().map_or(Ok(()), |file| std::fs::write(file, "0"))
        };
        // SAFETY: `prepare` runs in the forked child before its exec. The caller has one thread, so no other thread can hold a lock at
        // the fork. The closure makes plain system calls and touches no state of the parent.
        unsafe { command.pre_exec(prepare) };
        Ok(Pid::from_raw(command.spawn()?.id().cast_signed()))
    }
}
