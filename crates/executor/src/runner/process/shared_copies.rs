//! The runner of an account cannot read the node's file store, so it keeps one copy of each input that Python calls share.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use file_store::FileStore;
use parking_lot::Mutex;
use protocol::{FileLack, FileSum};
use tokio::sync::OnceCell;

use crate::runner::store::NodeStore;

/// The copies of one runner.
#[derive(Debug)]
pub(crate) struct SharedCopies {
    folder: PathBuf,
    copies: Mutex<BTreeMap<FileSum, Arc<SharedCopy>>>,
    next_draft: AtomicU64,
}

/// It is in use while an attempt has this pointer.
#[derive(Debug, Default)]
struct SharedCopy {
    path: OnceCell<PathBuf>,
    was_used: AtomicBool,
}

/// The copies that one attempt uses.
#[derive(Debug)]
pub(crate) struct HeldCopies {
    all: Arc<SharedCopies>,
    held: Mutex<Vec<Arc<SharedCopy>>>,
}

impl SharedCopies {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, copies: Mutex::default(), next_draft: AtomicU64::new(0) }
    }

    pub(crate) fn for_attempt(self: &Arc<Self>) -> HeldCopies {
        HeldCopies { all: Arc::clone(self), held: Mutex::default() }
    }

    /// Removes the copies that no attempt has used since the last call.
    pub(crate) fn remove_unused(&self) {
        self.copies.lock().retain(|_, copy| {
            let is_kept = copy.was_used.swap(false, Ordering::Relaxed) || Arc::strong_count(copy) > 1;
            if let Some(path) = copy.path.get().filter(|_| !is_kept) {
                // What cannot be removed is left for the next runner.
                let _ = fs::remove_file(path);
            }
            is_kept
        });
    }
}

impl NodeStore {
    /// The path of a copy that stays until the attempt has ended.
    pub(crate) async fn shared_copy(&self, sum: FileSum) -> Result<PathBuf, FileLack> {
        let all = &self.copies.all;
        let copy = Arc::clone(all.copies.lock().entry(sum).or_default());
        copy.was_used.store(true, Ordering::Relaxed);
        self.copies.held.lock().push(Arc::clone(&copy));
        let make = async || {
            let content = self.obtain(sum, |_| {}).await?;
            // The copy of a cancelled attempt may still be written.
            let draft = all.folder.join(format!("draft-{}", all.next_draft.fetch_add(1, Ordering::Relaxed)));
            let path = all.folder.join(sum.to_string().replace(':', "-"));
            let made = async {
                FileStore::private_copy(content, draft.clone(), false).await?;
                fs::set_permissions(&draft, Permissions::from_mode(0o400))?;
                fs::rename(&draft, &path)
            };
            if made.await.is_err() {
                let _ = fs::remove_file(&draft);
                return Err(FileLack::NoRoom);
            }
            Ok(path)
        };
        copy.path.get_or_try_init(make).await.cloned()
    }
}
