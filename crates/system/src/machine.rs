//! What tells this machine from others.

use sha2::{Digest, Sha256};

/// The host name. Empty if the system gives none.
#[must_use]
pub fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// A text that is the same for all processes of this machine. Host names such as `ubuntu` repeat, and clones of a disk share their
/// machine id, so both count. machine-id(5) forbids showing that id, hence the digest.
#[must_use]
pub fn identity() -> String {
    digest_with(&host_name())
}

/// As [`identity`], but the same after the machine is renamed, as DHCP may do.
#[must_use]
pub fn installation() -> String {
    digest_with("")
}

fn digest_with(host_name: &str) -> String {
    let machine_id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let digest = Sha256::digest(format!("understudy {} {host_name}", machine_id.trim()));
    digest[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}
