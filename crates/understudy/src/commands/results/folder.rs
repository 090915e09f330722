//! `output --files`: writes the result files of jobs to a folder. No file replaces a different one of another job.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api_types::Job;
use futures_util::{StreamExt as _, stream};
use protocol::JobId;
use protocol::limits::BATCH_JOBS;
use protocol::submit::is_file_name;

use super::{CONCURRENCY, ResultFlags, Run, counted, whole};
use crate::client::Client;
use crate::commands::files;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{self, safe};

/// Names below the folder, with their content.
type Files = Vec<(String, Vec<u8>)>;

/// Writes the files of all jobs that have succeeded. Fails afterwards if others are among them.
pub(super) async fn write(
    client: &Client,
    runs: Vec<Run>,
    path: &Path,
    flags: &ResultFlags,
    follow: bool,
) -> Outcome {
    let names = names(&runs);
    let read = async |(run, name): (Run, String)| {
        let job = whole(client, run.job, follow).await?;
        let files = files_of(client, &job, &name, flags.by_job).await?;
        Ok::<_, Failure>((job, files))
    };
    let mut jobs = stream::iter(runs.into_iter().zip(names)).map(read).buffered(CONCURRENCY);
    let mut folder = Folder { path, overwrite: flags.overwrite, owners: BTreeMap::new(), written: 0 };
    let (mut open, mut failed, mut left_behind) = (0, Vec::new(), None);
    while let Some((job, files)) = jobs.next().await.transpose()? {
        files.iter().try_for_each(|(name, bytes)| folder.put(&job.id, name, bytes))?;
        left_behind = left_behind.or_else(|| job.result.as_ref()?.left_behind.first().cloned());
        if !job.has_ended() {
            open += 1;
        } else if !job.has_succeeded() {
            failed.push(job.id);
        }
    }
    folder.print_summary(client.json)?;
    if let Some(name) = left_behind.as_deref().map(safe) {
        output::print_notice(&format!(
            "warning: {name} was not kept: submit the job with --output {}",
            output::quoted(&name)
        ));
    }
    match failed.first() {
        _ if open > 0 => {
            Err(Failure::error(format!("no files yet of {}; --follow waits", counted(open, "job"))))
        }
        Some(first) => {
            let (jobs, first) = (counted(failed.len(), "job"), safe(first));
            let message = format!("no files of {jobs} that did not succeed; see understudy job {first}");
            Err(Failure { exit: Exit::JobFailed, message })
        }
        None => Ok(Exit::Ok),
    }
}

/// A name for each job: its place if all are of one batch, otherwise its id. The place is the same whichever jobs are selected.
fn names(runs: &[Run]) -> Vec<String> {
    let batch = runs.first().and_then(|run| run.job.batch.as_ref());
    let batch = batch.filter(|batch| runs.iter().all(|run| run.job.batch.as_ref() == Some(batch)));
    let batch = batch.and_then(|batch| batch.parse::<JobId>().ok());
    let name = |run: &Run| {
        // The ids of the jobs follow that of their batch, the final job's last.
        let place =
            batch.zip(run.first_id.parse::<JobId>().ok()).map(|(batch, id)| id.0.wrapping_sub(batch.0));
        let place = place.filter(|place| *place <= BATCH_JOBS as u128 + 1);
        place.map_or_else(|| run.job.id.clone(), |place| format!("{place:04}"))
    };
    runs.iter().map(name).collect()
}

/// The files of a job that has succeeded. One without files gives its output.
async fn files_of(client: &Client, job: &Job, job_name: &str, by_job: bool) -> Result<Files, Failure> {
    let Some(result) = job.result.as_ref().filter(|_| job.has_succeeded()) else { return Ok(Vec::new()) };
    let mut all = Vec::new();
    for file in result.files.iter().flatten() {
        let name = if by_job { format!("{job_name}/{}", file.name) } else { file.name.clone() };
        all.push((name, files::download(client, &job.id, &file.name).await?));
    }
    if all.is_empty() {
        let name = if by_job { format!("{job_name}/stdout") } else { format!("{job_name}.out") };
        if result.truncated {
            let bytes = result.output_bytes;
            output::print_notice(&format!(
                "warning: {}: the middle of {bytes} bytes of output is missing",
                safe(&name)
            ));
        }
        all.push((
            name,
            result.bytes().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?,
        ));
    }
    Ok(all)
}

/// The folder that is written to.
struct Folder<'a> {
    path: &'a Path,
    overwrite: bool,
    /// The first job that had each file.
    owners: BTreeMap<PathBuf, String>,
    /// How many of these files were not there before.
    written: usize,
}

impl Folder<'_> {
    fn put(&mut self, job: &str, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.path.join(name);
        let shown = safe(&path.display().to_string());
        // Names come from a node, and must not lead out of the folder.
        if !name.split('/').all(is_file_name) {
            return Err(Failure::error(format!("reading the answer: {} is no name of a file", safe(name))));
        }
        let failure = |cause: io::Error| Failure::error(format!("writing {shown}: {cause}"));
        match (is_same(&path, bytes).map_err(failure)?, self.owners.get(&path)) {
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
                replace(&path, bytes).map_err(failure)?;
                self.written += 1;
            }
        }
        self.owners.entry(path).or_insert_with(|| job.to_string());
        Ok(())
    }

    fn print_summary(&self, json: bool) -> Result<(), Failure> {
        if json {
            return output::json(&self.owners.keys().map(|path| path.to_string_lossy()).collect::<Vec<_>>());
        }
        let Some(first) = self.owners.keys().next() else { return Ok(()) };
        let more = match self.owners.len() - 1 {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let first = safe(&first.display().to_string());
        crate::notes::print(&match self.owners.len() - self.written {
            0 => format!("wrote {first}{more}"),
            same => format!("{first}{more}: {} written, {same} there already", self.written),
        });
        Ok(())
    }
}

/// Whether a file has this content. `None` if there is no such file.
fn is_same(path: &Path, bytes: &[u8]) -> io::Result<Option<bool>> {
    match fs::metadata(path) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(cause),
        Ok(file) => Ok(Some(file.is_file() && file.len() == bytes.len() as u64 && fs::read(path)? == bytes)),
    }
}

/// Writes a file under another name first, so that an interruption leaves no part that the next call would take for a different file.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder)?;
    let mut file =
        tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o666)).tempfile_in(folder)?;
    file.write_all(bytes)?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leads_out_of_the_folder() {
        let outer = tempfile::tempdir().unwrap();
        let (path, outside) = (outer.path().join("out"), outer.path().join("x"));
        let mut folder = Folder { path: &path, overwrite: true, owners: BTreeMap::new(), written: 0 };
        for name in ["../x", "a/../../x", outside.to_str().unwrap()] {
            assert!(folder.put("A", name, b"1").unwrap_err().message.contains("is no name of a file"));
        }
        assert!(!outside.exists());
    }
}
