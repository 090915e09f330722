//! A folder to which result files are written. A file gets its name only when it is whole, and one that is there already is left alone.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api_types::{Job, ProblemKind, ResultFile};
use file_store::CancelFlag;
use file_store::archive::{self, EntryKind};
use http_service::ApiRequest;
use protocol::FileSum;
use protocol::stored_file::TOP_FOLDER;
use protocol::submit::is_file_name;

use crate::client::Client;
use crate::commands::files::download::{DownloadError, download, path_of, small_file};
use crate::commands::files::inputs::stays_inside;
use crate::commands::files::sums;
use crate::exit::Failure;
use crate::notes;
use crate::output::{self, safe, size};

/// Of more files, `run` names only the first and the last.
const NAMED_FILES: usize = 3;

/// The files of one result, each with its path below the folder.
#[derive(Default)]
pub(crate) struct ResultFiles {
    pub(super) small: Vec<(PathBuf, Vec<u8>)>,
    stored: Vec<(PathBuf, FileSum, ResultFile)>,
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
                    "reading the answer: {} is no name of a file",
                    safe(&file.name)
                )));
            };
            let path = Path::new(folder).join(if is_top { "" } else { &file.name });
            match sum {
                Some(sum) => files.stored.push((path, sum, file.clone())),
                None => files.small.push((path, small_file(client, &job.id, &file.name).await?)),
            }
        }
        Ok(files)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.small.is_empty() && self.stored.is_empty()
    }
}

/// The folder that is written to.
pub(crate) struct Target {
    path: PathBuf,
    overwrite: bool,
    /// Small files are written as a program would write them: through links, and with the mode that they have.
    is_in_place: bool,
    /// The first job that had each file.
    owners: BTreeMap<PathBuf, String>,
    /// Those of them that were not there before, with their sizes.
    written: BTreeMap<PathBuf, u64>,
}

impl Target {
    /// The folder of `output --files`.
    pub(super) fn collection(path: &Path, overwrite: bool) -> Self {
        Self {
            path: path.to_path_buf(),
            overwrite,
            is_in_place: false,
            owners: BTreeMap::new(),
            written: BTreeMap::new(),
        }
    }

    /// The current folder, for `run`.
    pub(crate) fn current_folder() -> Self {
        Self { is_in_place: true, ..Self::collection(Path::new(""), true) }
    }

    /// Writes the files of a job.
    pub(crate) async fn add(
        &mut self,
        client: &Client,
        job: &str,
        files: ResultFiles,
    ) -> Result<(), Failure> {
        for (name, bytes) in files.small {
            let path = self.path.join(name);
            let is_same = compare(&path, bytes.len() as u64, async || Ok(fs::read(&path)? == bytes)).await?;
            if self.claim(&path, job, is_same, bytes.len() as u64)? {
                let written =
                    if self.is_in_place { fs::write(&path, &bytes) } else { replace(&path, &bytes) };
                written.map_err(unwritten(&path))?;
            }
        }
        for (name, sum, file) in files.stored {
            let path = self.path.join(name);
            if file.archive {
                let draft = self.fetch(client, job, sum, &file).await?;
                self.add_folder(job, &draft, &path).await?;
                fs::remove_file(&draft).map_err(unwritten(&draft))?;
            } else if self.claim(&path, job, has_sum(&path, sum, file.bytes).await?, file.bytes)? {
                let draft = self.fetch(client, job, sum, &file).await?;
                move_in(&draft, &path, file.executable).map_err(unwritten(&path))?;
            }
        }
        Ok(())
    }

    fn folder(&self) -> PathBuf {
        Path::new(".").join(&self.path)
    }

    /// Downloads a stored file under a name that the next command finds again.
    async fn fetch(
        &self,
        client: &Client,
        job: &str,
        sum: FileSum,
        file: &ResultFile,
    ) -> Result<PathBuf, Failure> {
        fs::create_dir_all(self.folder()).map_err(unwritten(&self.path))?;
        let draft = self.folder().join(format!(".understudy-{:016x}.part", sum.short()));
        match download(client, (sum, file.bytes), &draft, &file.name).await {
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

    /// Unpacks an archive beside its place, and moves in what is new.
    async fn add_folder(&mut self, job: &str, archive: &Path, to: &Path) -> Result<(), Failure> {
        let failed = unwritten(to);
        let unpacked =
            tempfile::Builder::new().prefix(".understudy-").tempdir_in(self.folder()).map_err(&failed)?;
        let (file, top) = (File::open(archive).map_err(&failed)?, unpacked.path().to_path_buf());
        let unpack = move |cancel: &CancelFlag| {
            archive::unpack(file, &top, TOP_FOLDER, cancel).and_then(|()| archive::list(&top, |_| false))
        };
        let entries = CancelFlag::run(unpack).await.map_err(&failed)?;
        fs::create_dir_all(Path::new(".").join(to)).map_err(&failed)?;
        for entry in entries {
            let (from, path) = (unpacked.path().join(&entry.path), to.join(&entry.path));
            let is_same = match entry.kind {
                EntryKind::Folder => {
                    fs::create_dir_all(&path).map_err(unwritten(&path))?;
                    continue;
                }
                EntryKind::Link => {
                    let target = fs::read_link(&from).map_err(&failed)?;
                    // Later files would be written through it.
                    if !stays_inside(&entry.path, &target) {
                        let text = format!(
                            "warning: the link {} to {} is left out: it leads out of its folder",
                            path.display(),
                            target.display()
                        );
                        output::print_notice(&safe(&text));
                        continue;
                    }
                    fs::symlink_metadata(&path)
                        .ok()
                        .map(|_| fs::read_link(&path).is_ok_and(|found| found == target))
                }
                _ => {
                    compare(&path, entry.bytes, async || Ok(sum_at(&path).await? == sum_at(&from).await?))
                        .await?
                }
            };
            if self.claim(&path, job, is_same, entry.bytes)? {
                move_in(&from, &path, false).map_err(unwritten(&path))?;
            }
        }
        Ok(())
    }

    /// Notes that a job has this file, and returns true if it is to be written. `is_same` is `None` if there is none yet.
    fn claim(&mut self, path: &Path, job: &str, is_same: Option<bool>, bytes: u64) -> Result<bool, Failure> {
        let shown = safe(&path.display().to_string());
        match (is_same, self.owners.get(path)) {
            (Some(true), _) => {}
            (Some(false), Some(other)) => {
                return Err(Failure::error(format!(
                    "{shown} differs between the jobs {} and {}: --by-job writes a folder for each job",
                    safe(other),
                    safe(job)
                )));
            }
            (Some(false), None) if !self.overwrite => {
                return Err(Failure::error(format!(
                    "{shown} exists and differs from that of job {}: choose another folder, or --overwrite replaces it",
                    safe(job)
                )));
            }
            _ => {
                path.parent().map_or(Ok(()), fs::create_dir_all).map_err(unwritten(path))?;
                self.written.insert(path.to_path_buf(), bytes);
            }
        }
        self.owners.entry(path.to_path_buf()).or_insert_with(|| job.to_string());
        Ok(is_same != Some(true))
    }

    /// What `output --files` says at its end.
    pub(super) fn print_summary(&self, json: bool) -> Result<(), Failure> {
        if json {
            return output::json(&self.owners.keys().map(|path| path.to_string_lossy()).collect::<Vec<_>>());
        }
        let Some(first) = self.owners.keys().next() else { return Ok(()) };
        let more = match self.owners.len() - 1 {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let first = safe(&first.display().to_string());
        notes::print(&match self.owners.len() - self.written.len() {
            0 => format!("wrote {first}{more}"),
            same => format!("{first}{more}: {} written, {same} there already", self.written.len()),
        });
        Ok(())
    }

    /// What `run` says at its end.
    pub(crate) fn print_written(&self) {
        let shown = |path: &PathBuf| safe(&path.display().to_string());
        let (count, mut paths) = (self.written.len(), self.written.keys().map(shown));
        match paths.next().zip(paths.next_back()).filter(|_| count > NAMED_FILES) {
            Some((first, last)) => notes::print(&format!(
                "wrote {first} … {last}: {count} files, {}",
                size(self.written.values().sum())
            )),
            None => self
                .written
                .iter()
                .for_each(|(path, bytes)| notes::print(&format!("wrote {}, {bytes} bytes", shown(path)))),
        }
        match self
            .owners
            .keys()
            .find(|path| !self.written.contains_key(*path))
            .map(shown)
            .zip(Some(self.owners.len() - count))
        {
            Some((first, 1)) => notes::print(&format!("{first} is there already")),
            Some((first, same)) => notes::print(&format!("{first} and {} more are there already", same - 1)),
            None => {}
        }
    }
}

fn unwritten(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |cause| Failure::error(format!("writing {}: {cause}", safe(&path.display().to_string())))
}

/// Whether a file has this size, and `is_same` says so too. `None` if there is no such file.
async fn compare(
    path: &Path,
    bytes: u64,
    is_same: impl AsyncFnOnce() -> io::Result<bool>,
) -> Result<Option<bool>, Failure> {
    match fs::metadata(path) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(None),
        Ok(file) if file.is_file() && file.len() == bytes => is_same().await.map(Some),
        found => found.map(|_| Some(false)),
    }
    .map_err(unwritten(path))
}

async fn has_sum(path: &Path, sum: FileSum, bytes: u64) -> Result<Option<bool>, Failure> {
    compare(path, bytes, async || Ok(sum_at(path).await? == sum)).await
}

async fn sum_at(path: &Path) -> io::Result<FileSum> {
    Ok(sums::of(&File::open(path)?, &path.to_string_lossy()).await?.0)
}

/// Writes a file under another name first, so that an interruption leaves no part that the next call would take for a different file.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = draft_beside(path)?;
    file.write_all(bytes)?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

fn draft_beside(path: &Path) -> io::Result<tempfile::NamedTempFile> {
    let folder = Path::new(".").join(path.parent().unwrap_or(path));
    tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o666)).tempfile_in(folder)
}

/// Gives a file its name, also in a folder on another disk.
fn move_in(from: &Path, to: &Path, makes_executable: bool) -> io::Result<()> {
    if makes_executable {
        // For all who may read it, as the user's mask has decided.
        let mode = fs::metadata(from)?.permissions().mode();
        fs::set_permissions(from, fs::Permissions::from_mode(mode | (mode & 0o444) >> 2))?;
    }
    match fs::rename(from, to) {
        Err(cause) if cause.kind() == ErrorKind::CrossesDevices => {
            let draft = draft_beside(to)?;
            fs::copy(from, draft.path())?;
            draft.persist(to).map_err(|error| error.error)?;
            fs::remove_file(from)
        }
        moved => moved,
    }
}
