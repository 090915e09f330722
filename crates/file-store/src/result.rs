//! Keeps a file that a program has made. It waits for room and for other nodes as long as it takes, because it may have cost hours.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use file_policy::{CopyState, Holders, Purpose};
use protocol::FileSum;
use tokio::time::sleep;

use crate::content::{CancelFlag, sum_of};
use crate::folder::FileFolder;
use crate::limits::RETRY_PAUSE;
use crate::pacing::Writeback;
use crate::place::PlaceError;
use crate::store::FileStore;

/// A file that no process writes any more.
#[derive(Debug)]
pub struct ResultFile {
    /// The file, open for reading.
    pub file: File,
    /// Its path, if it may be moved into the store.
    pub movable: Option<PathBuf>,
}

/// Lets other nodes read a file while it exists.
struct Offer<'a>(&'a FileStore, Arc<File>);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.0.offered.lock().retain(|(_, file)| !Arc::ptr_eq(file, &self.1));
    }
}

impl FileStore {
    /// Returns sum and size when enough nodes have the file. `on_wait` is told whether room is lacking, and what the nodes say. A node
    /// without room of its own passes the file on from where it lies.
    ///
    /// # Errors
    /// The file cannot be read, or has changed.
    pub async fn keep(
        &self,
        result: ResultFile,
        on_wait: &(dyn Fn(bool, String) + Sync),
    ) -> io::Result<(FileSum, u64)> {
        let file = Arc::new(result.file);
        let found = metadata(&file).await?;
        let folder = &self.0.folder.settings.folder;
        let device = folder.ancestors().find_map(|folder| folder.metadata().ok()).map(|folder| folder.dev());
        // Through a second name, a program could change the store.
        let movable = result.movable.filter(|_| found.nlink() == 1 && device == Some(found.dev()));
        let (own, is_synced) = (Arc::clone(&file), movable.is_some());
        let (sum, bytes) = CancelFlag::run(move |cancel| {
            let mut writeback = Writeback::default();
            sum_of(&own, |done| {
                cancel.check().and_then(|()| if is_synced { writeback.advance(&own, done) } else { Ok(()) })
            })
        })
        .await?;
        if let Some(path) = movable
            && !matches!(self.have(sum).await, CopyState::Synced { .. })
        {
            let own = Arc::clone(&file);
            // Without that, it is copied like any other file.
            self.with_folder(move |folder| drop(move_in(folder, &path, &own, sum, bytes))).await;
        }
        self.0.offered.lock().push((sum, Arc::clone(&file)));
        let _offer = Offer(self, Arc::clone(&file));
        let on_copying = |states| on_wait(false, states);
        loop {
            match self.place_from(sum, Some(bytes), Purpose::Accepted, Holders::Any, &on_copying).await {
                Ok(_) => return Ok((sum, bytes)),
                Err(error) => {
                    if version(&metadata(&file).await?) != version(&found) {
                        return Err(io::Error::other("it has changed while it was copied"));
                    }
                    on_wait(matches!(error, PlaceError::TooFew { lacks_room: true, .. }), error.to_string())
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Not on a thread of the runtime, because a file that has found no room here may lie on a share.
async fn metadata(file: &Arc<File>) -> io::Result<Metadata> {
    let file = Arc::clone(file);
    CancelFlag::run(move |_| file.metadata()).await
}

fn version(file: &Metadata) -> (u64, i64, i64) {
    (file.len(), file.mtime(), file.mtime_nsec())
}

fn move_in(
    folder: &FileFolder,
    path: &std::path::Path,
    file: &File,
    sum: FileSum,
    bytes: u64,
) -> io::Result<()> {
    if folder.room(Purpose::Accepted, bytes).left_bytes < bytes {
        return Ok(());
    }
    folder.create()?;
    file.sync_data()?;
    folder.adopt(path, file, sum, bytes)
}
