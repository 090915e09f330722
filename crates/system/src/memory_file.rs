//! Files that exist only in memory.

use std::fs::File;
use std::io;

use nix::errno::Errno;
use nix::libc;
use nix::sys::memfd::{MFdFlags, memfd_create};

/// Creates an empty file in memory. `name` shows in `/proc`.
///
/// # Errors
/// When the system refuses.
pub fn memory_file(name: &str) -> io::Result<File> {
    // Some systems allow such files only if they cannot be executed (vm.memfd_noexec = 2).
    // Kernels before 6.3 do not know this flag.
    let flags = MFdFlags::MFD_CLOEXEC | MFdFlags::from_bits_retain(libc::MFD_NOEXEC_SEAL);
    let created = memfd_create(name, flags).or_else(|error| match error {
        Errno::EINVAL => memfd_create(name, MFdFlags::MFD_CLOEXEC),
        error => Err(error),
    });
    Ok(File::from(created?))
}
