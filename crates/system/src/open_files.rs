//! The limit of open files of this process, and its shares.
//!
//! A usual shell allows 1,024, which waiting clients alone can use up. So the node raises its own limit. Programs of jobs get the
//! limit that the node was started with. Connections must not use all descriptors: the disk, the links to other nodes and started
//! programs need some too.

use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Descriptors reserved for other uses than connections. With a small limit, half of it.
const RESERVED: u64 = 256;

/// Descriptors of a connection through a guard: its own, and both ends of the one to libzmq.
const GUARD_FILES: u64 = 3;

/// The limit that the process was started with. Limits belong to the process, so this is global.
static AT_START: OnceLock<u64> = OnceLock::new();

/// Raises the limit as far as this user may. If the system refuses, the old limit stays. `at_start` is the limit before an
/// earlier program in this process raised it.
pub fn raise_limit(at_start: Option<u64>) {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    AT_START.get_or_init(|| at_start.unwrap_or(soft));
    if soft < hard {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}

/// Returns the limit that the process was started with, or `None` if [`raise_limit`] has not recorded it.
#[must_use]
pub fn limit_at_start() -> Option<u64> {
    AT_START.get().copied()
}

/// Maximum number of connections of an HTTP port: `max`, or fewer if the limit of open files is low.
#[must_use]
pub fn http_connections(max: usize) -> usize {
    share(allowed(), 50, 1).min(max as u64) as usize
}

/// Maximum number of connections of a port with a guard, which may use `percent` of the descriptors.
#[must_use]
pub fn guard_connections(max: usize, percent: u64) -> usize {
    share(allowed(), percent, GUARD_FILES).min(max as u64) as usize
}

fn allowed() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft)
}

fn share(allowed: u64, percent: u64, files: u64) -> u64 {
    let left = allowed - RESERVED.min(allowed / 2);
    (left / 100 * percent / files).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usual_limit_leaves_files_for_the_rest_and_a_high_one_does_not_matter() {
        assert_eq!([share(1_024, 50, 1), share(1_024, 10, 3), share(100, 50, 1)], [350, 23, 1]);
        assert!(share(1 << 20, 10, 3) > 30_000);
        assert_eq!((http_connections(7), guard_connections(1, 100)), (7, 1));
    }
}
