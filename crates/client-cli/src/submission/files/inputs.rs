//! `--input`: small files go into the submission itself. Larger ones and folders are sent to the cluster first, and named by their sums.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::{Component, Path, PathBuf};

use api_types::{InputFile, JobFields, StandardInput};
use base64::Engine as _;
use file_store::archive::{self, Entry, EntryKind};
use file_store::exclude::Exclusions;
use file_store::{CancelFlag, Hasher, metadata};
use protocol::WarningCode;
use protocol::limits::{BATCH_BODY_BYTES, JOB_FILES, PAYLOAD_BYTES, STORED_FILES};
use protocol::stored_file::TOP_FOLDER;

use super::guards;
use super::upload::{self, Source};
use super::version::{SentFiles, Version};
use crate::requests::client::Client;
use crate::terminal::exit::Failure;
use crate::terminal::output::{quoted, safe, size};
use crate::terminal::{notes, warnings};

/// About what the name, sum and metadata of a stored file take in a submission.
const NAME_BYTES: usize = 300;
/// Most files of a job's folders that travel by themselves. Each is open until it is sent.
const LARGE_FILES: usize = 200;
/// Of the inputs of many jobs, so many are sent together. Each is open until then.
const OPEN_FILES: usize = 200;
/// Of a folder of this size, the largest parts are named. It takes about 2 s in a local network.
const LARGE_FOLDER_BYTES: u64 = 100 << 20;

/// One `--input`.
pub(crate) struct Input {
    path: String,
    /// Its name in the job's folder.
    pub(crate) name: String,
    found: fs::Metadata,
}

impl Input {
    pub(crate) fn of(path: &str) -> Result<Self, Failure> {
        Self::below(Path::new(""), path)
    }

    /// An input whose path is relative to this folder.
    pub(crate) fn below(folder: &Path, path: &str) -> Result<Self, Failure> {
        let whole =
            if path.is_empty() { String::new() } else { folder.join(path).to_string_lossy().into_owned() };
        let found = fs::metadata(&whole).map_err(|cause| unusable(&whole, &cause))?;
        let plain = path.trim_end_matches('/');
        let name = match found.is_dir() {
            true if Path::new(path).components().all(|part| part == Component::CurDir) => TOP_FOLDER,
            true => super::name_in_folder(plain.strip_suffix("/.").unwrap_or(plain))?,
            false => super::name_in_folder(path)?,
        };
        Ok(Self { path: whole, name: name.to_string(), found })
    }

    fn is_executable(&self) -> bool {
        metadata::of(&self.found).is_executable()
    }

    /// Whether a result with its name would replace it.
    fn is_in_place(&self) -> bool {
        fs::canonicalize(&self.name)
            .is_ok_and(|named| fs::canonicalize(&self.path).is_ok_and(|path| path == named))
    }

    /// The content for the submission itself.
    fn read(&self) -> Result<Vec<u8>, Failure> {
        // The size of a pipe is not known before.
        let mut bytes = Vec::new();
        let read = File::open(&self.path).and_then(|file| {
            io::Read::read_to_end(&mut io::Read::take(file, PAYLOAD_BYTES as u64 + 1), &mut bytes)
        });
        if read.map_err(|cause| unusable(&self.path, &cause))? > PAYLOAD_BYTES {
            return Err(unusable(
                &self.path,
                &io::Error::other("is not a regular file and is larger than 1 MiB; save it to a file first"),
            ));
        }
        Ok(bytes)
    }

    fn inline(&self, bytes: &[u8]) -> InputFile {
        let text = base64::engine::general_purpose::STANDARD.encode(bytes);
        // Servers of the first release only accept text. On these, a file that begins with `#!` becomes executable by itself.
        let is_program = !bytes.starts_with(b"#!") && self.is_executable();
        if is_program {
            InputFile::WithMode { base64: text, executable: true }
        } else {
            InputFile::Plain(text)
        }
    }
}

fn unusable(path: &str, cause: &io::Error) -> Failure {
    Failure::usage(format!("--input {}: {cause}", safe(path)))
}

pub(crate) fn exclusions(excluded: &[String]) -> Result<Exclusions, Failure> {
    let mut exclusions = Exclusions::default();
    for pattern in excluded {
        exclusions
            .add(pattern)
            .map_err(|cause| Failure::usage(safe(&format!("--exclude {pattern}: {cause}"))))?;
    }
    Ok(exclusions)
}

fn check_names(inputs: &[Input]) -> Result<(), Failure> {
    let mut paths = BTreeMap::new();
    for input in inputs {
        let same = |other: &&str| fs::canonicalize(other).ok() == fs::canonicalize(&input.path).ok();
        if let Some(other) =
            paths.insert(input.name.as_str(), input.path.as_str()).filter(|other| !same(other))
        {
            let text = format!(
                "--input {other} and --input {} would both be {} in the job's folder",
                input.path, input.name
            );
            return Err(Failure::usage(safe(&text)));
        }
    }
    Ok(())
}

/// Warns if the job names an input by the path that it has here, while the job's folder has it under its last part.
fn warn_of_renamed(inputs: &[Input], job: &JobFields) {
    for Input { path, name, .. } in inputs {
        let is_renamed = (path.starts_with('/') || path.starts_with("../")) && name != TOP_FOLDER;
        if is_renamed && job.args.iter().chain(&job.payload).any(|text| text.contains(path.as_str())) {
            let text =
                format!("--input {path} is {name} in the job's folder, but the job names it as {path}");
            return warnings::warn(WarningCode::InputRenamed, text);
        }
    }
}

/// Whether the inputs go into a submission itself, which stands for so many jobs and has its payload and standard input.
pub(super) async fn fit(client: &Client, inputs: &[Input], job: &JobFields, jobs: usize) -> bool {
    let bytes: u64 = inputs.iter().map(|input| input.found.len()).sum();
    let fits = inputs.len() <= JOB_FILES
        && !inputs.iter().any(|input| input.found.is_dir())
        && bytes + inline_bytes(job) <= PAYLOAD_BYTES as u64;
    // Each job of a batch would have its own copy, in the request and in the ledger.
    let is_small = bytes.saturating_mul(jobs as u64) <= (BATCH_BODY_BYTES / 2) as u64;
    fits && (is_small || !upload::is_supported(client).await)
}

/// The stored files that submissions name, until they are sent.
pub(crate) struct Uploads<'a> {
    /// `None` in a dry run, which sends nothing.
    client: Option<&'a Client>,
    sources: Vec<Source>,
    /// Modes and times of the entries of each folder.
    lists: Vec<Source>,
    sent: SentFiles,
}

impl<'a> Uploads<'a> {
    pub(crate) fn new(client: Option<&'a Client>) -> Self {
        Self { client, sources: Vec::new(), lists: Vec::new(), sent: SentFiles::new() }
    }

    /// Names the inputs in a job, all as stored files.
    pub(crate) async fn add(
        &mut self,
        inputs: Vec<Input>,
        excluded: &[String],
        job: &mut JobFields,
    ) -> Result<(), Failure> {
        self.add_for(1, false, inputs, excluded, job).await
    }

    /// Adds the inputs to a submission that stands for so many jobs.
    pub(super) async fn add_for(
        &mut self,
        jobs: usize,
        is_inline: bool,
        inputs: Vec<Input>,
        excluded: &[String],
        job: &mut JobFields,
    ) -> Result<(), Failure> {
        let exclusions = exclusions(excluded)?;
        check_names(&inputs)?;
        warn_of_renamed(&inputs, job);
        let free_names = (BATCH_BODY_BYTES / 2 / NAME_BYTES / jobs.max(1))
            .min(STORED_FILES)
            .saturating_sub(inputs.len())
            .min(LARGE_FILES);
        let Self { sources, lists, sent, .. } = self;
        let mut added = Added { job, free_names, sources, lists, sent };
        for input in inputs {
            match input.found.is_dir() {
                true => added.folder(&input, &exclusions).await?,
                false => added.file(&input, is_inline).await?,
            }
        }
        if jobs > 1
            && !job.file_metadata.is_empty()
            && api_types::to_json(&*job).to_string().len() * jobs > BATCH_BODY_BYTES / 4 * 3
        {
            warnings::warn(
                WarningCode::FileMetadata,
                "the batch is too large to keep the modes and times of its inputs; put them into one folder",
            );
            job.file_metadata.clear();
        }
        Ok(())
    }

    /// Adds the items of a pipeline's step, which may be more than can be open at once.
    pub(crate) async fn add_items(
        &mut self,
        items: Vec<Input>,
        excluded: &[String],
        job: &mut JobFields,
    ) -> Result<(), Failure> {
        let exclusions = exclusions(excluded)?;
        let mut free_names = STORED_FILES.saturating_sub(job.files.len() + items.len()).min(LARGE_FILES);
        for item in items {
            let Self { sources, lists, sent, .. } = self;
            let mut added = Added { job, free_names, sources, lists, sent };
            match item.found.is_dir() {
                true => added.folder(&item, &exclusions).await?,
                false => added.file(&item, false).await?,
            }
            free_names = added.free_names;
            self.send_if_many().await?;
        }
        Ok(())
    }

    pub(crate) async fn send_if_many(&mut self) -> Result<(), Failure> {
        if self.sources.len() + self.lists.len() < OPEN_FILES { Ok(()) } else { self.send().await }
    }

    /// Returns when the cluster has all files.
    pub(crate) async fn finish(mut self) -> Result<SentFiles, Failure> {
        self.send().await.map(|()| self.sent)
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let (sources, lists) = (std::mem::take(&mut self.sources), std::mem::take(&mut self.lists));
        let Some(client) = self.client else { return Ok(()) };
        upload::send_all(client, &sources).await?;
        upload::send_quietly(client, &lists).await
    }
}

/// Size of payload and standard input in a submission.
pub(crate) fn inline_bytes(job: &JobFields) -> u64 {
    let stdin = if let Some(StandardInput::Text(text)) = &job.stdin { text.len() } else { 0 };
    let encoded = [&job.payload_base64, &job.stdin_base64]
        .into_iter()
        .flatten()
        .map(|text| text.trim_end_matches('=').len() * 3 / 4);
    (job.payload.as_ref().map_or(0, String::len) + stdin + encoded.sum::<usize>()) as u64
}

/// Sends a standard input that does not fit into a submission.
pub(crate) async fn add_stdin(client: &Client, file: File, job: &mut JobFields) -> Result<(), Failure> {
    let source = Source::of(file, "standard input", "")
        .await
        .map_err(|cause| Failure::error(format!("reading standard input: {cause}")))?;
    job.stdin = Some(StandardInput::Stored { file: source.sum.to_string(), bytes: None });
    upload::send_all(client, &[source]).await
}

/// The inputs that a submission has so far.
struct Added<'a> {
    job: &'a mut JobFields,
    /// How many more files of folders can travel by themselves.
    free_names: usize,
    sources: &'a mut Vec<Source>,
    lists: &'a mut Vec<Source>,
    sent: &'a mut SentFiles,
}

impl Added<'_> {
    async fn file(&mut self, input: &Input, is_inline: bool) -> Result<(), Failure> {
        let (is_executable, failed) =
            (input.is_executable(), |cause: io::Error| unusable(&input.path, &cause));
        let (file, sum, bytes) = if is_inline || !input.found.is_file() {
            let content = input.read()?;
            (input.inline(&content), Hasher::digest(&content), content.len() as u64)
        } else {
            let source = Source::of(File::open(&input.path).map_err(failed)?, &input.path, "--input ");
            let source = source.await.map_err(failed)?;
            let (sum, bytes) = (source.sum, source.bytes);
            self.sources.push(source);
            (InputFile::Stored { file: sum.to_string(), executable: is_executable, bytes: None }, sum, bytes)
        };
        self.job.files.insert(input.name.clone(), file);
        if input.found.is_file() {
            let metadata = metadata::of(&input.found);
            self.job.file_metadata.insert(input.name.clone(), metadata.into());
            let version =
                Version { kind: EntryKind::File { is_executable }, sum, bytes, metadata: Some(metadata) };
            self.sent.extend(input.is_in_place().then(|| (input.name.clone().into(), version)));
        }
        Ok(())
    }

    /// Adds the archive of a folder, and its large files.
    async fn folder(&mut self, input: &Input, exclusions: &Exclusions) -> Result<(), Failure> {
        let (folder, failed) = (Path::new(&input.path), |cause: io::Error| unusable(&input.path, &cause));
        let absolute: PathBuf =
            super::current_folder::path().unwrap_or_default().join(folder).components().collect();
        let names = [&*input.name, &*input.path, &*absolute.to_string_lossy()];
        let excluded = RefCell::new(Vec::new());
        let is_excluded = |path: &Path, is_folder| {
            let is_excluded = exclusions.excludes(&names, path, is_folder);
            excluded.borrow_mut().extend(is_excluded.then(|| path.to_path_buf()));
            is_excluded
        };
        let mut entries = archive::list(folder, is_excluded).map_err(failed)?;
        let excluded = excluded.into_inner();
        guards::warn(&guards::of_folder(folder, &entries));
        describe(&input.path, &entries);
        entries.retain(|entry| entry.kind != EntryKind::Special);
        let large = archive::take_large(&mut entries, &input.name, self.free_names);
        self.free_names -= large.len();
        let (own, may_return) = (folder.to_path_buf(), !self.job.outputs.is_empty() && input.is_in_place());
        let top = Path::new(if input.name == TOP_FOLDER { "" } else { &input.name }).to_path_buf();
        for path in excluded.into_iter().filter(|_| may_return).map(|path| top.join(path)) {
            if is_within_output(&path, &self.job.outputs) {
                self.sent.insert(path, Version::EXCLUDED);
            }
        }
        let pack = move |cancel: &CancelFlag| {
            let (mut file, list) = (tempfile::tempfile()?, tempfile::tempfile()?);
            archive::pack(&own, &entries, &file, cancel).map_err(explain_full)?;
            metadata::write_list(&entries, &list).map_err(explain_full)?;
            file.rewind()?;
            let sums = if may_return { archive::sums(&file)? } else { Vec::new() };
            let sent = entries
                .iter()
                .zip(sums)
                .map(|(entry, (path, sum))| (top.join(path), Version::of_entry(entry, sum)));
            Ok((file, (!entries.is_empty()).then_some(list), sent.collect::<Vec<_>>()))
        };
        let (archive, list, sent) = CancelFlag::run(pack).await.map_err(failed)?;
        self.sent.extend(sent);
        let archive = Source::of(archive, &input.path, "--input ").await.map_err(failed)?;
        self.job
            .files
            .insert(input.name.clone(), InputFile::Archive { archive: archive.sum.to_string(), bytes: None });
        self.sources.push(archive);
        let mut metadata = api_types::FileMetadata::from(metadata::of(&input.found));
        if let Some(list) = list {
            let list = Source::of(list, &input.path, "--input ").await.map_err(failed)?;
            metadata.entries = Some(list.sum.to_string());
            self.lists.push(list);
        }
        self.job.file_metadata.insert(input.name.clone(), metadata);
        for (name, entry) in large {
            let path = folder.join(&entry.path).to_string_lossy().into_owned();
            let found = fs::metadata(&path).map_err(|cause| unusable(&path, &cause))?;
            self.file(&Input { path, name, found }, false).await?;
        }
        Ok(())
    }
}

/// Whether a path lies in a folder that is an output. What an output names itself is meant to be replaced.
fn is_within_output(path: &Path, outputs: &[String]) -> bool {
    let is_named = outputs.iter().any(|output| Path::new(output).starts_with(path));
    !is_named && outputs.iter().any(|output| output == TOP_FOLDER || path.starts_with(output))
}

fn explain_full(cause: io::Error) -> io::Error {
    match cause.kind() {
        io::ErrorKind::StorageFull => io::Error::other(format!(
            "not enough disk space for its archive in {}; TMPDIR names another folder",
            std::env::temp_dir().display()
        )),
        _ => cause,
    }
}

/// Names the largest parts of a large folder.
fn describe(folder: &str, entries: &[Entry]) {
    let mut parts = BTreeMap::new();
    entries.iter().for_each(|entry| {
        *parts.entry(entry.path.iter().next().unwrap_or_default()).or_insert(0) += entry.bytes
    });
    let mut parts: Vec<(u64, String)> =
        parts.into_iter().map(|(name, bytes)| (bytes, name.to_string_lossy().into_owned())).collect();
    parts.sort_by(|one, other| other.cmp(one));
    let bytes: u64 = parts.iter().map(|(bytes, _)| bytes).sum();
    if let Some((_, largest)) = parts.first().filter(|_| bytes >= LARGE_FOLDER_BYTES) {
        let named: Vec<String> =
            parts.iter().take(3).map(|(bytes, name)| format!("{name} {}", size(*bytes))).collect();
        notes::print(&safe(&format!(
            "{folder} has {}: {}; --exclude {} leaves it out",
            size(bytes),
            named.join(", "),
            quoted(largest)
        )));
    }
}

#[cfg(test)]
mod tests {
    use super::guards::stays_inside;
    use super::*;

    #[test]
    fn a_link_may_go_up_only_as_far_as_its_folder() {
        for (path, target, stays) in [
            ("a", "b", true),
            ("a/b", "../c", true),
            ("a", "../b", false),
            ("a", "/etc", false),
            ("a/b", "c/../..", false),
        ] {
            assert_eq!(stays_inside(Path::new(path), Path::new(target)), stays, "{path} {target}");
        }
    }
}
