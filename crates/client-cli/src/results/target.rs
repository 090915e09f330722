//! A folder to which result files are written. A file gets its name only when it is whole, and one that is there already is left alone.

mod attributes;
mod disk;
mod folders;
mod result_files;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use api_types::Job;
use file_store::archive::EntryKind;
use file_store::metadata;
use protocol::WarningCode;
use protocol::stored_file::TOP_FOLDER;

use crate::requests::client::Client;
use crate::results::download::remove_if_full;
use crate::submission::files::version::{SentFiles, Version};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, safe, size};
use crate::terminal::{notes, warnings};
use attributes::{Attributes, Change};
pub(crate) use folders::chunk_files::ChunkFiles;
use result_files::Fetch;
pub(crate) use result_files::ResultFiles;

/// Of more files, `run` names only the first and the last.
const NAMED_FILES: usize = 3;

/// A file among the results.
pub(crate) struct MadeFile<'a> {
    pub(crate) path: &'a Path,
    pub(crate) is_input: bool,
}

/// The folder that is written to.
pub(crate) struct Target {
    path: PathBuf,
    overwrite: bool,
    /// For `run`: when the job was submitted. Files that it names are then written as a program would write them, through links.
    submitted_at: Option<SystemTime>,
    sent: Arc<SentFiles>,
    attributes: Attributes,
    /// The first job that had each file.
    owners: BTreeMap<PathBuf, String>,
    /// Those of them that were not there before, with their sizes.
    written: BTreeMap<PathBuf, u64>,
    /// Links whose target is not in the same archive, and so may not have come.
    single_links: Vec<PathBuf>,
}

impl Target {
    /// The folder of `output --files`.
    pub(crate) fn collection(path: &Path, overwrite: bool) -> Self {
        Self {
            path: path.to_path_buf(),
            overwrite,
            submitted_at: None,
            sent: Arc::default(),
            attributes: Attributes::new(),
            owners: BTreeMap::new(),
            written: BTreeMap::new(),
            single_links: Vec::new(),
        }
    }

    /// The current folder, for a job that `run` has just submitted.
    pub(crate) fn current_folder(sent: Arc<SentFiles>) -> Self {
        Self { submitted_at: Some(SystemTime::now()), sent, ..Self::collection(Path::new(""), true) }
    }

    /// Writes the files of a job.
    pub(crate) async fn add(
        &mut self,
        client: &Client,
        job: &Job,
        files: ResultFiles,
    ) -> Result<(), Failure> {
        let added = self.add_content(client, &job.id, files).await;
        // The clock by which files get their times.
        let now = nix::time::ClockId::CLOCK_REALTIME_COARSE.now().ok().filter(|_| job.answered_by.is_some());
        self.attributes.apply(now.map(|now| nix::sys::time::TimeValLike::num_nanoseconds(&now)));
        if let Some(link) = self.single_links.drain(..).find(|link| added.is_ok() && !link.exists()) {
            warnings::warn(
                WarningCode::ResultMissing,
                format!("{} is a link to a file that no --output has kept", link.display()),
            );
        }
        added
    }

    async fn add_content(&mut self, client: &Client, job: &str, files: ResultFiles) -> Result<(), Failure> {
        let is_run = self.submitted_at.is_some();
        for (name, version, bytes) in files.small {
            if let Some((path, mode)) = self.make_way(&self.path.join(name), job, version, is_run).await? {
                let write = if is_run { disk::write_in_place } else { disk::replace };
                write(&path, &bytes, mode).map_err(unwritten(&path))?;
            }
        }
        let mut folders = Vec::new();
        for (name, version, file) in files.stored {
            let (path, fetch) = (
                self.path.join(name),
                Fetch { client, job, file: &file, folder: Path::new(".").join(&self.path) },
            );
            if file.archive {
                self.add_archive(&fetch, &path, version).await?;
                folders.extend((file.name != TOP_FOLDER).then_some(path));
                continue;
            }
            // The download comes first, because the user may edit the file meanwhile.
            let is_same = version.is_at(&disk::behind_links(&path)).await.map_err(unwritten(&path))?;
            let is_needed =
                !self.is_as_sent(&path, &version) && is_same.is_none_or(|is_same| !is_same && self.overwrite);
            if is_needed {
                fetch.draft(version.sum, version.bytes).await?;
            }
            let follows_links = is_run && !folders.iter().any(|folder| path.starts_with(folder));
            match self.make_way(&path, job, version, follows_links).await {
                Ok(Some((path, mode))) => {
                    let draft = if is_needed {
                        fetch.draft_path(version.sum)
                    } else {
                        fetch.draft(version.sum, version.bytes).await?
                    };
                    let moved = disk::move_in(&draft, &path, mode);
                    moved.inspect_err(|cause| remove_if_full(&draft, cause)).map_err(unwritten(&path))?;
                }
                unneeded => {
                    let _ = is_needed.then(|| fs::remove_file(fetch.draft_path(version.sum)));
                    unneeded?;
                }
            }
        }
        Ok(())
    }

    fn as_sent(&self, path: &Path) -> Option<Version> {
        self.sent.get(path).copied().filter(|sent| !sent.is_excluded())
    }

    fn is_as_sent(&self, path: &Path, result: &Version) -> bool {
        self.as_sent(path).is_some_and(|sent| sent.has_content_of(result))
    }

    /// Decides about a file or link of a result. Returns where to write it and with which mode, unless it is not to be written.
    async fn make_way(
        &mut self,
        name: &Path,
        job: &str,
        result: Version,
        follows_links: bool,
    ) -> Result<Option<(PathBuf, u32)>, Failure> {
        let (sent, failed) = (self.as_sent(name), unwritten(name));
        let is_link = result.kind == EntryKind::Link || sent.is_some_and(|sent| sent.kind == EntryKind::Link);
        let seen = if is_link { name.to_path_buf() } else { disk::behind_links(name) };
        let is_same = result.is_at(&seen).await.map_err(&failed)?;
        if is_same != Some(true) && self.is_as_sent(name, &result) {
            return Ok(None);
        }
        let is_written = self.claim(name, job, is_same, result.bytes)?;
        let is_excluded =
            name.ancestors().any(|above| self.sent.get(above).is_some_and(Version::is_excluded));
        let has_conflict = is_same == Some(false)
            && (is_excluded || self.has_changed(&seen, sent).await.map_err(&failed)?);
        let path = if follows_links { seen } else { name.to_path_buf() };
        let local_mode =
            path.symlink_metadata().ok().filter(fs::Metadata::is_file).map(|found| metadata::of(&found).mode);
        if has_conflict {
            let aside = disk::set_aside(&path).map_err(&failed)?;
            let why = if is_excluded {
                "was excluded, and the job made its own"
            } else {
                "was changed both here and by the job"
            };
            let text = format!("{} {why}; your version is now {}", name.display(), aside.display());
            warnings::warn(WarningCode::LocalFileKept, text);
        }
        let change = Change {
            path: path.clone(),
            result,
            sent: sent.and_then(|sent| sent.metadata),
            local_mode,
            is_written,
        };
        let mode = self.attributes.mode_of(&change);
        self.attributes.push(change);
        Ok(is_written.then_some((path, mode)))
    }

    /// Whether a local file has changed while `run` waited for the job.
    async fn has_changed(&self, path: &Path, sent: Option<Version>) -> io::Result<bool> {
        Ok(match (sent, self.submitted_at, path.symlink_metadata()?) {
            (Some(sent), ..) => sent.is_at(path).await? == Some(false),
            (None, Some(since), found) => {
                found.is_file() && (since..SystemTime::now()).contains(&found.modified()?)
            }
            (None, None, _) => false,
        })
    }

    /// Notes that a job has this file, and returns true if it is to be written. `is_same` is `None` if there is none yet.
    fn claim(&mut self, path: &Path, job: &str, is_same: Option<bool>, bytes: u64) -> Result<bool, Failure> {
        let shown = safe(&path.display().to_string());
        match (is_same, self.owners.get(path)) {
            (Some(true), _) => {}
            (Some(false), Some(other)) => {
                let command = if self.submitted_at.is_some() {
                    "give them different names; `understudy output` with "
                } else {
                    ""
                };
                return Err(Failure::error(format!(
                    "{shown} differs between the jobs {} and {}: {command}--by-job writes a folder for each job",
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

    /// Notes a file that nothing was in the way of.
    fn note_written(&mut self, path: &Path, job: &str, bytes: u64) {
        self.written.insert(path.to_path_buf(), bytes);
        self.owners.entry(path.to_path_buf()).or_insert_with(|| job.to_string());
    }

    /// What `output --files` says at its end.
    pub(crate) fn print_summary(&self, json: bool) -> Result<(), Failure> {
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

    /// Names inputs that have changed here, and not in the job. The results are newer, so `make` would not notice.
    fn warn_of_edits(&self) {
        let is_edited = |(path, sent): &(&PathBuf, &Version)| {
            let now = || path.metadata().ok().map(|found| metadata::of(&found).mtime_ns);
            // An empty file may be where the output of this command goes.
            sent.bytes > 0
                && !self.owners.contains_key(*path)
                && now() != sent.metadata.map(|sent| sent.mtime_ns)
        };
        let edited: Vec<&PathBuf> = self.sent.iter().filter(is_edited).map(|(path, _)| path).collect();
        if let Some(first) = edited.iter().min().map(|path| path.display()) {
            let more =
                if edited.len() > 1 { format!(" and {} more", edited.len() - 1) } else { String::new() };
            warnings::warn(
                WarningCode::InputChanged,
                format!(
                    "{first}{more} changed here while the job ran; your changes are kept, but the results were made without them"
                ),
            );
        }
    }

    /// The files of all jobs so far.
    pub(crate) fn made_files(&self) -> Vec<MadeFile<'_>> {
        self.owners.keys().map(|path| MadeFile { path, is_input: self.sent.contains_key(path) }).collect()
    }

    /// What `run` says at its end.
    pub(crate) fn print_written(&self) {
        let shown = |path: &PathBuf| safe(&path.display().to_string());
        self.warn_of_edits();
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
