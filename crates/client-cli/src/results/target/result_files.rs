//! The files of one result, and how they are fetched.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use api_types::{Job, ProblemKind, ResultFile};
use file_store::archive::{self, EntryKind};
use file_store::{CancelFlag, Hasher, metadata};
use http_service::ApiRequest;
use protocol::stored_file::TOP_FOLDER;
use protocol::submit::is_file_name;
use protocol::{FileMetadata, FileSum};
use tempfile::TempDir;

use super::unwritten;
use crate::requests::client::Client;
use crate::results::download::{DownloadError, download, path_of, remove_if_full, small_file};
use crate::submission::files::version::Version;
use crate::terminal::exit::Failure;
use crate::terminal::output::safe;

/// The folder for the entries of an archive. It lies within the private one, so that it can get its mode before it is moved.
const CONTENT: &str = "content";

/// The files of one result, each with its path below the folder.
#[derive(Default)]
pub(crate) struct ResultFiles {
    pub(super) small: Vec<(PathBuf, Version, Vec<u8>)>,
    pub(super) stored: Vec<(PathBuf, Version, ResultFile)>,
}

impl ResultFiles {
    /// Reads the small files. The paths begin with `folder`.
    pub(crate) async fn of(client: &Client, job: &Job, folder: &str) -> Result<Self, Failure> {
        let mut files = Self::default();
        for file in job.result.iter().flat_map(|result| result.files.iter().flatten()) {
            let is_top = file.archive && file.name == TOP_FOLDER;
            let sum = file.file.as_deref().map(str::parse).transpose();
            // Names come from a node, and must not lead out of the folder.
            let Some(sum) = sum.ok().filter(|_| is_top || is_file_name(&file.name)) else {
                return Err(Failure::error(format!(
                    "reading the answer: {} is not a valid file name",
                    safe(&file.name)
                )));
            };
            let path = Path::new(folder).join(if is_top { "" } else { &file.name });
            let metadata =
                file.metadata.as_ref().and_then(|given| FileMetadata::parse(&given.mode, &given.mtime));
            let kind = if file.archive {
                EntryKind::Folder
            } else {
                EntryKind::File { is_executable: file.executable }
            };
            match sum {
                Some(sum) => files.stored.push((
                    path,
                    Version { kind, sum, bytes: file.bytes, metadata },
                    file.clone(),
                )),
                None => files.add_small(path, small_file(client, &job.id, &file.name).await?, metadata),
            }
        }
        Ok(files)
    }

    pub(crate) fn add_small(&mut self, path: PathBuf, content: Vec<u8>, metadata: Option<FileMetadata>) {
        let kind = EntryKind::File { is_executable: metadata.is_some_and(FileMetadata::is_executable) };
        let version = Version { kind, sum: Hasher::digest(&content), bytes: content.len() as u64, metadata };
        self.small.push((path, version, content));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.small.is_empty() && self.stored.is_empty()
    }
}

/// An archive that is unpacked in a private folder, which is removed when this is dropped.
pub(super) struct Unpacked {
    private: TempDir,
    /// Sorted, so that each folder is followed by all that is in it.
    pub(super) entries: Vec<UnpackedEntry>,
}

pub(super) struct UnpackedEntry {
    pub(super) name: PathBuf,
    pub(super) version: Version,
    /// The mode that the archive has given it.
    pub(super) mode: u32,
}

impl Unpacked {
    /// `list` is the file with the modes and times of the entries.
    pub(super) fn new(
        private: TempDir,
        archive: &Path,
        list: Option<&Path>,
        cancel: &CancelFlag,
    ) -> io::Result<Self> {
        archive::unpack(File::open(archive)?, private.path(), CONTENT, &[], cancel)?;
        let listed = match list {
            Some(list) => metadata::read_list(File::open(list)?)?,
            None => HashMap::new(),
        };
        let sums: HashMap<_, _> = archive::sums(File::open(archive)?)?.into_iter().collect();
        let mut entries = Vec::new();
        for entry in archive::list(&private.path().join(CONTENT), |_, _| false)? {
            // The archive of further files lacks the folders above them.
            let sum = sums.get(&entry.path).copied().unwrap_or_else(|| Hasher::digest(&[]));
            let version =
                Version { metadata: listed.get(&entry.path).copied(), ..Version::of_entry(&entry, sum) };
            entries.push(UnpackedEntry { name: entry.path, version, mode: entry.metadata.mode });
        }
        Ok(Self { private, entries })
    }

    /// Where the entries are.
    pub(super) fn folder(&self) -> PathBuf {
        self.private.path().join(CONTENT)
    }
}

/// Fetches one stored file or folder of a job into a folder.
pub(super) struct Fetch<'a> {
    pub(super) client: &'a Client,
    pub(super) job: &'a str,
    pub(super) file: &'a ResultFile,
    pub(super) folder: PathBuf,
}

impl Fetch<'_> {
    /// Where content is downloaded to. The next command finds it again.
    pub(super) fn draft_path(&self, sum: FileSum) -> PathBuf {
        self.folder.join(format!(".understudy-{:016x}.part", sum.short()))
    }

    pub(super) async fn draft(&self, sum: FileSum, bytes: u64) -> Result<PathBuf, Failure> {
        let Self { client, job, file, folder } = self;
        let draft = self.draft_path(sum);
        let create = |()| OpenOptions::new().append(true).create(true).mode(0o600).open(&draft);
        fs::create_dir_all(folder).and_then(create).map_err(unwritten(folder))?;
        match download(client, (sum, bytes), Some(job), &draft, &file.name).await {
            Ok(_) => Ok(draft),
            Err(DownloadError::Other(failure)) => Err(failure),
            // The job knows whether its retention is over.
            Err(DownloadError::Missing(failure)) => {
                match client.api.send(ApiRequest::get(&path_of(job, &file.name))).await {
                    Err(error) if error.kind() == Some(ProblemKind::Forgotten) => Err(error.into()),
                    _ => Err(failure),
                }
            }
        }
    }

    /// Unpacks an archive into a private folder.
    pub(super) async fn unpacked(&self, sum: FileSum) -> Result<Unpacked, Failure> {
        let (archive, failed) =
            (self.draft(sum, self.file.bytes).await?, unwritten(Path::new(&self.file.name)));
        let list = self
            .file
            .metadata
            .as_ref()
            .and_then(|given| Some((given.entries.as_ref()?.parse().ok()?, given.entries_bytes)));
        let list = match list {
            Some((sum, bytes)) => Some(self.draft(sum, bytes).await?),
            None => None,
        };
        let drafts: Vec<PathBuf> = list.iter().chain([&archive]).cloned().collect();
        let failed = |cause: io::Error| {
            for draft in &drafts {
                remove_if_full(draft, &cause);
            }
            failed(cause)
        };
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let top = tempfile::Builder::new()
            .prefix(".understudy-")
            .permissions(private)
            .tempdir_in(&self.folder)
            .map_err(failed)?;
        let unpack = move |cancel: &CancelFlag| {
            let unpacked = Unpacked::new(top, &archive, list.as_deref(), cancel)?;
            list.iter().chain([&archive]).try_for_each(fs::remove_file)?;
            Ok(unpacked)
        };
        CancelFlag::run(unpack).await.map_err(failed)
    }
}
