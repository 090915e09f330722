//! Reaps child processes and adds up what they used.

use std::mem::MaybeUninit;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use nix::errno::Errno;
use nix::libc;
use nix::unistd::Pid;

/// Processor time and memory of reaped processes, each with the descendants that it had reaped itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProcessUsage {
    pub(crate) cpu_us: u64,
    /// Resident memory of the largest process.
    pub(crate) memory_peak_bytes: u64,
}

impl ProcessUsage {
    pub(crate) fn cpu_ms(self) -> u64 {
        self.cpu_us / 1_000
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.cpu_us = self.cpu_us.saturating_add(other.cpu_us);
        self.memory_peak_bytes = self.memory_peak_bytes.max(other.memory_peak_bytes);
    }
}

/// Result of [`reap`].
#[derive(Debug)]
pub(crate) enum Reaped {
    /// This process had exited.
    Process(Pid, ExitStatus, ProcessUsage),
    /// No process has exited, but some are running.
    NoneExited,
    /// There is no such child process.
    NoneLeft,
}

/// Reaps one exited child process: this one, or any if `pid` is `None`.
#[expect(unsafe_code, reason = "only `wait4` reports what a single process used, and no library offers it")]
pub(crate) fn reap(pid: Option<Pid>) -> Reaped {
    let wanted = pid.map_or(-1, Pid::as_raw);
    loop {
        let (mut status, mut usage) = (0, MaybeUninit::<libc::rusage>::zeroed());
        // SAFETY: both pointers are valid for writes during the call. Zeros are a valid `rusage` if the kernel writes none.
        let (reaped, usage) = unsafe {
            let reaped = libc::wait4(wanted, &raw mut status, libc::WNOHANG, usage.as_mut_ptr());
            (reaped, usage.assume_init())
        };
        match Errno::result(reaped) {
            Ok(0) => return Reaped::NoneExited,
            Ok(pid) => {
                return Reaped::Process(
                    Pid::from_raw(pid),
                    ExitStatus::from_raw(status),
                    process_usage(&usage),
                );
            }
            Err(Errno::EINTR) => {}
            Err(_) => return Reaped::NoneLeft,
        }
    }
}

fn process_usage(usage: &libc::rusage) -> ProcessUsage {
    let microseconds = |time: libc::timeval| {
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        seconds.saturating_mul(1_000_000).saturating_add(u64::try_from(time.tv_usec).unwrap_or(0))
    };
    ProcessUsage {
        cpu_us: microseconds(usage.ru_utime).saturating_add(microseconds(usage.ru_stime)),
        memory_peak_bytes: u64::try_from(usage.ru_maxrss).unwrap_or(0).saturating_mul(1_024),
    }
}
