//! The result files of a chunk. They are fetched together into a private folder, and moved from there to their places item by item.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api_types::chunk::{RESULTS, item_folder};
use api_types::{Item, Job, Outcome, ResultFile};
use file_store::Hasher;
use file_store::archive::{self, Entry, EntryKind};
use protocol::{FileSum, WarningCode};

use crate::requests::client::Client;
use crate::results::target::{ResultFiles, Target, disk, unwritten};
use crate::submission::files::guards::stays_inside;
use crate::submission::files::sums;
use crate::submission::files::version::Version;
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

const PRIVATE_MODE: u32 = 0o700;

/// The private folder, which is removed when this is dropped.
pub(crate) struct ChunkFiles {
    folder: PathBuf,
    /// The large files, if they could not be fetched, and why. They are deleted before the others.
    missing: Vec<String>,
    failure: Option<Failure>,
}

impl Drop for ChunkFiles {
    fn drop(&mut self) {
        let _ = system::folders::remove(&self.folder);
    }
}

impl Target {
    /// Fetches the result files of all items of a chunk.
    pub(crate) async fn fetch_chunk(&self, client: &Client, job: &Job) -> Result<ChunkFiles, Failure> {
        let mut files = job.result.as_ref().and_then(|result| result.files.clone()).unwrap_or_default();
        files.retain(|file| Path::new(&file.name).starts_with(RESULTS));
        let (archives, large): (Vec<_>, Vec<_>) = files.iter().cloned().partition(|file| file.archive);
        match self.fetch_privately(client, &job.id, files).await {
            Err(failure) if !large.is_empty() => {
                let mut fetched = self.fetch_privately(client, &job.id, archives).await?;
                fetched.missing = large.into_iter().map(|file| file.name).collect();
                fetched.failure = Some(failure);
                Ok(fetched)
            }
            fetched => fetched,
        }
    }

    async fn fetch_privately(
        &self,
        client: &Client,
        job: &str,
        files: Vec<ResultFile>,
    ) -> Result<ChunkFiles, Failure> {
        let (top, failed) = (Path::new(".").join(&self.path), unwritten(&self.path));
        fs::create_dir_all(&top).map_err(&failed)?;
        let private = tempfile::Builder::new()
            .prefix(".understudy-")
            .permissions(Permissions::from_mode(PRIVATE_MODE))
            .tempdir_in(&top);
        let fetched =
            ChunkFiles { folder: private.map_err(&failed)?.keep(), missing: Vec::new(), failure: None };
        let result = Some(Outcome { files: Some(files), ..Outcome::default() });
        let job = Job { id: job.to_string(), result, ..Job::default() };
        let files = ResultFiles::of(client, &job, "").await?;
        Self::collection(&fetched.folder, false).add(client, &job, files).await?;
        Ok(fetched)
    }

    /// Moves the files of an item to `folder`, which lies below this one.
    pub(crate) async fn add_item(
        &mut self,
        client: &Client,
        files: &ChunkFiles,
        item: &Item,
        folder: &str,
    ) -> Result<(), Failure> {
        let from = files.folder.join(RESULTS).join(item_folder(item.number));
        let is_own =
            |name: &String| item.files_in.as_ref().is_some_and(|own| Path::new(name).starts_with(own));
        if let Some(failure) = files.failure.as_ref().filter(|_| files.missing.iter().any(is_own)) {
            return Err(Failure { exit: failure.exit, message: failure.message.clone() });
        }
        let added = self.move_entries(&from, &self.path.join(folder), item).await;
        // This gives them their modes and times.
        self.add(client, &item.job, ResultFiles::default()).await.and(added)
    }

    async fn move_entries(&mut self, from: &Path, to: &Path, item: &Item) -> Result<(), Failure> {
        let entries = match archive::list(from, |_, _| false) {
            // The chunk was stopped while it tried a failed item again.
            Err(cause) if cause.kind() == io::ErrorKind::NotFound && !item.job.has_succeeded() => Vec::new(),
            listed => listed.map_err(unwritten(to))?,
        };
        for entry in entries {
            let (source, path) = (from.join(&entry.path), to.join(&entry.path));
            let failed = unwritten(&path);
            let version = Version::of_entry(&entry, sum_of(&source, &entry).await.map_err(&failed)?);
            if entry.kind == EntryKind::Folder {
                fs::set_permissions(&source, Permissions::from_mode(PRIVATE_MODE)).map_err(&failed)?;
                let name = PathBuf::from(&*entry.path.to_string_lossy());
                if item.folders.iter().any(|result| name.starts_with(result)) {
                    self.add_folder(&path, version).await.map_err(&failed)?;
                }
                continue;
            }
            if entry.kind == EntryKind::Link
                && !self.accepts_link(&source, to, &entry.path).map_err(&failed)?
            {
                continue;
            }
            if let Some((path, mode)) = self.make_way(&path, &item.name(), version, false).await? {
                disk::move_in(&source, &path, mode).map_err(&failed)?;
            }
        }
        Ok(())
    }

    /// Refuses a link that leads out of the results, because later files would be written through it.
    fn accepts_link(&mut self, source: &Path, to: &Path, name: &Path) -> io::Result<bool> {
        let (target, path) = (fs::read_link(source)?, to.join(name));
        // Behind a local link, `..` does not lead back to the other results.
        let is_local_link = |above: &&Path| !above.as_os_str().is_empty() && to.join(above).is_symlink();
        let moved_top = name.ancestors().skip(1).find(is_local_link);
        let below_top = moved_top.and_then(|top| name.strip_prefix(top).ok()).unwrap_or(name);
        if !stays_inside(below_top, &target) {
            let (path, target) = (path.display(), target.display());
            let text = format!("the link {path} to {target} is left out: it leads out of its folder");
            warnings::warn(WarningCode::LinkOutside, text);
            return Ok(false);
        }
        if name.parent() == Some(Path::new("")) {
            self.single_links.push(path);
        }
        Ok(true)
    }
}

async fn sum_of(path: &Path, entry: &Entry) -> io::Result<FileSum> {
    Ok(match entry.kind {
        EntryKind::Link => Hasher::digest(fs::read_link(path)?.as_os_str().as_encoded_bytes()),
        EntryKind::File { .. } => sums::of(&File::open(path)?, &entry.path.to_string_lossy()).await?.0,
        _ => Hasher::digest(&[]),
    })
}
