//! Makes the first call on a path in a child process. A call that a FUSE server has accepted survives even KILL, and a process with such
//! a thread can neither end nor execute another program. The thread that waits for the child can be killed.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use nix::libc;
use nix::sched::{CloneFlags, clone};
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::stat::{lstat, stat};
use nix::sys::statfs::statfs;
use nix::sys::wait::{WaitPidFlag, waitpid};

const STACK_BYTES: usize = 64 << 10;
/// Paths in these folders lie on no FUSE share, and need no child.
const SYSTEM_FOLDERS: [&str; 2] = ["/usr", "/bin"];

/// Returns when these paths and their file systems have answered. `statfs` reaches the server even while the kernel has a path in its
/// cache.
pub(super) fn touch<P: AsRef<Path>>(paths: &[P]) {
    let names: Vec<CString> = paths.iter().filter_map(|path| c_string(path.as_ref())).collect();
    let ask_all = || {
        let mut asked_device = None;
        for name in &names {
            let Ok(found) = stat(name.as_c_str()) else { continue };
            if asked_device.replace(found.st_dev) != Some(found.st_dev) {
                let _ = statfs(name.as_c_str());
            }
        }
    };
    let is_of_system = |path: &P| SYSTEM_FOLDERS.iter().any(|folder| path.as_ref().starts_with(folder));
    if paths.iter().all(is_of_system) { ask_all() } else { in_child(&ask_all) }
}

/// Returns when the entry has answered. Follows no link.
pub(super) fn touch_entry(path: &Path) {
    if let Some(name) = c_string(path) {
        in_child(&|| _ = lstat(name.as_c_str()));
    }
}

fn c_string(path: &Path) -> Option<CString> {
    CString::new(path.as_os_str().as_bytes()).ok()
}

/// Runs `calls` in a child that shares the memory, as `vfork` does, or here if there is no room for a process. `calls` may only make
/// system calls without descriptors, and must not allocate.
#[expect(unsafe_code, reason = "a fork would copy the node's page tables for each job")]
fn in_child(calls: &dyn Fn()) {
    // A handler of the node must not run in the child.
    let Ok(mask) = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK) else { return calls() };
    let child = Box::new(|| {
        // SAFETY: the call closes only the child's copies of the descriptors, so that it keeps no port open after the node's end.
        unsafe { libc::syscall(libc::SYS_close_range, 0_u32, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
        let _ = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
        calls();
        0
    });
    let mut stack = vec![0; STACK_BYTES];
    let flags = CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK | CloneFlags::CLONE_FILES;
    // SAFETY: this thread is suspended until the child has ended, so the stack and all that the closure borrows stay valid. The child
    // takes no lock, and its few calls need far less than the stack.
    let started = unsafe { clone(child, &mut stack, flags, None) };
    if let Ok(pid) = started {
        let _ = waitpid(pid, Some(WaitPidFlag::__WCLONE));
    }
    let _ = mask.thread_set_mask();
    if started.is_err() {
        calls();
    }
}
