//! The runners of one account share its environments, and none knows what another one uses or builds. So only a runner that is alone
//! removes any. Each holds a shared lock, which `fcntl` can make exclusive without releasing it.

use std::fs::File;
use std::path::Path;

use rustix::fs::{FlockOperation, fcntl_lock};

#[derive(Debug)]
pub(super) enum RunnersLock {
    /// The environments are those of a node.
    NotShared,
    Held(File),
    /// The runner cannot tell whether it is alone.
    Failed,
}

/// While it lives, no other runner of the account starts.
pub(super) struct Exclusive<'a>(Option<&'a File>);

impl RunnersLock {
    /// Blocks while another runner removes environments.
    pub(super) fn join(environments: &Path) -> Self {
        let path = environments.with_extension("lock");
        match File::options().read(true).append(true).create(true).open(path) {
            Ok(file) if fcntl_lock(&file, FlockOperation::LockShared).is_ok() => Self::Held(file),
            _ => Self::Failed,
        }
    }

    pub(super) fn try_exclusive(&self) -> Option<Exclusive<'_>> {
        match self {
            Self::NotShared => Some(Exclusive(None)),
            Self::Held(file) => {
                fcntl_lock(file, FlockOperation::NonBlockingLockExclusive).ok()?;
                Some(Exclusive(Some(file)))
            }
            Self::Failed => None,
        }
    }
}

impl Drop for Exclusive<'_> {
    fn drop(&mut self) {
        if let Some(file) = self.0 {
            // No other process can be in the way.
            let _ = fcntl_lock(file, FlockOperation::LockShared);
        }
    }
}
