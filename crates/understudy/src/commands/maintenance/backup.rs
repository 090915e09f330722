//! `backup`: writes a backup of the running cluster to a file, into a folder or to standard output, and checks it on the way.

mod drafts;
mod shared_files;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api_types::ProblemKind;
use clap::Args;
use client_cli::client::{Client, PATIENCE, with_query};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::{notes, output};
use http_service::{ApiError, ApiRequest};
use protocol::FileSum;
use storage::{BackupReader, BackupSummary};
use tempfile::NamedTempFile;
use text::counted;
use tokio::time::timeout;

use super::restore::{describe, missing_key, print_json};

/// How often a backup to a file is begun, if its transfer breaks off.
const TRIES: u32 = 3;
/// A node that sends nothing for so long counts as lost.
const SILENCE: Duration = Duration::from_secs(90);
/// Backups in a folder are named `understudy-TIME-CLUSTER.backup`.
const NAME_PREFIX: &str = "understudy-";
const NAME_TIME: &str = "%Y-%m-%dT%H%M%S%.3fZ";
/// Characters of the cluster's id in such a name.
const NAME_CLUSTER_CHARS: usize = 8;

/// The folder with the stored files of all backups in one folder.
pub(crate) const FILES_FOLDER: &str = "understudy-files";

/// What a backup holds, and the stored files that it names.
type Transferred = (BackupSummary, BTreeMap<FileSum, u64>);

/// Where the backup goes.
#[derive(Debug, Args)]
pub(crate) struct BackupFlags {
    /// File to write, a folder for a file that is named by the time, or - for standard output
    #[arg(value_name = "FILE")]
    target: PathBuf,
    /// FILE is a folder: keep the newest N backups of this cluster there, and delete older ones
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Leave out the content of stored files: inputs and results over 1 MiB
    #[arg(long)]
    no_files: bool,
    /// Make the backup although no node has all finished jobs, or some stored file
    #[arg(long)]
    partial: bool,
}

/// Why a transfer has failed.
enum TransferError {
    /// Another try may succeed.
    Broken(String),
    Final(Failure),
}

impl From<TransferError> for Failure {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Broken(why) => Self::error(format!("the backup is not whole: {why}")),
            TransferError::Final(failure) => failure,
        }
    }
}

pub(crate) async fn run(client: &Client, flags: &BackupFlags) -> Outcome {
    let target = flags.target.as_path();
    let is_stdout = target == Path::new("-");
    // A device or a pipe is written to, and never replaced.
    let is_stream = is_stdout || (target.exists() && !target.is_file() && !target.is_dir());
    if flags.keep.is_some() && (is_stream || target.is_file()) {
        return Err(Failure::usage(format!("--keep needs a folder, and {} is none", target.display())));
    }
    if is_stdout && (client.json || io::stdout().is_terminal()) {
        let why = if client.json {
            "--json would be mixed into the backup"
        } else {
            "a backup is not for a terminal"
        };
        return Err(Failure::usage(format!("{why}; name a file: understudy backup FILE")));
    }
    let (file, mut summary) = if is_stdout {
        (target.to_path_buf(), transfer(client, flags, !flags.no_files, &mut io::stdout()).await?.0)
    } else if is_stream {
        let mut stream = File::options().write(true).open(target).map_err(unwritten(target))?;
        (target.to_path_buf(), transfer(client, flags, !flags.no_files, &mut stream).await?.0)
    } else {
        to_disk(client, flags).await?
    };
    if summary.totals.missing_jobs > 0 {
        output::print_notice(&format!("the backup lacks {} finished jobs", summary.totals.missing_jobs));
    }
    // Older nodes do not count the secrets. The backup is good without that number.
    if summary.head.level < protocol::LEVEL
        && summary.head.secrets == 0
        && let Ok(secrets) = client.get::<api_types::Secrets>("/api/v1/secrets").await
    {
        summary.head.secrets = secrets.items.len() as u64;
    }
    if client.json {
        print_json(&summary, "file", &file)?;
    } else {
        notes::print(&format!("wrote {}: {}", file.display(), describe(&summary)));
    }
    // No warning, because cron would mail it every night, also to those who have a copy.
    missing_key(&summary).inspect(|text| notes::print(text));
    if summary.totals.missing_files > 0 && !flags.no_files && !flags.partial {
        let missing = counted(summary.totals.missing_files, "stored file");
        return Err(Failure::error(format!(
            "the backup is written, but lacks {missing} that no node has sent; --partial accepts that"
        )));
    }
    Ok(Exit::Ok)
}

/// Writes the backup under another name, and gives it its own when it is whole and synced.
async fn to_disk(client: &Client, flags: &BackupFlags) -> Result<(PathBuf, BackupSummary), Failure> {
    // A link is followed, not replaced.
    let is_link = flags.target.is_symlink();
    let target = flags.target.canonicalize().ok().filter(|_| is_link).unwrap_or_else(|| flags.target.clone());
    let is_folder =
        target.is_dir() || flags.keep.is_some() || target.as_os_str().as_encoded_bytes().ends_with(b"/");
    if is_folder && !target.is_dir() {
        fs::create_dir(&target).map_err(unwritten(&target))?;
    }
    let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let folder = if is_folder { &target } else { parent };
    if !folder.is_dir() {
        let (target, folder) = (target.display(), folder.display());
        return Err(Failure::error(format!("writing {target}: there is no folder {folder}")));
    }
    let _lock = if is_folder { shared_files::lock(folder).await } else { None };
    drafts::delete_abandoned(folder);
    let (draft, (mut summary, files)) = draft(client, flags, folder, !flags.no_files && !is_folder).await?;
    let file = if is_folder { folder.join(name_of(&summary)) } else { target.clone() };
    if is_folder && !flags.no_files {
        summary.totals.missing_files = shared_files::add(client, &file, &files).await?;
        shared_files::delete_drafts(folder);
    }
    draft.as_file().sync_all().map_err(unwritten(&file))?;
    draft.persist(&file).map_err(|error| unwritten(&file)(error.error))?;
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(unwritten(folder))?;
    // An older backup may have the files that this one lacks.
    let is_whole = summary.totals.missing_files == 0 || flags.no_files || flags.partial;
    if let Some(keep) = flags.keep.filter(|_| is_whole) {
        delete_older(folder, &summary, keep as usize)
            .and_then(|deleted| shared_files::delete_unused(folder, &deleted))
            .map_err(|error| {
                Failure::error(format!("{} is written, but deleting older backups: {error}", file.display()))
            })?;
    }
    Ok((file, summary))
}

/// Fetches a backup into a temporary file, which only its owner may read. Begins again if the node is lost.
async fn draft(
    client: &Client,
    flags: &BackupFlags,
    folder: &Path,
    has_files: bool,
) -> Result<(NamedTempFile, Transferred), Failure> {
    let mut tries = 0;
    loop {
        let draft = drafts::create(folder).map_err(|error| unwritten(&flags.target)(error.kind().into()))?;
        tries += 1;
        let transferred = transfer(client, flags, has_files, &mut draft.as_file()).await;
        match transferred {
            Ok(summary) => return Ok((draft, summary)),
            Err(TransferError::Broken(why)) if tries < TRIES => {
                notes::print(&format!("the backup begins again: {why}"));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn transfer(
    client: &Client,
    flags: &BackupFlags,
    has_files: bool,
    out: &mut impl Write,
) -> Result<Transferred, TransferError> {
    let path = &with_query(
        "/api/v1/backup",
        [("partial", flags.partial.then_some("1")), ("files", (!has_files).then_some("0"))],
    );
    let silent = |_| TransferError::Broken(format!("the node sent nothing for {} s", SILENCE.as_secs()));
    let request = ApiRequest::get(path).without_timeout();
    let mut answer = match timeout(SILENCE, client.api.send(request)).await.map_err(silent)? {
        // The cluster is there, and may be electing a leader.
        Err(ApiError::Refused(problem)) if problem.is_temporary() => {
            let request = ApiRequest::get(path).without_timeout().with_patience(PATIENCE);
            timeout(SILENCE, client.api.send(request)).await.map_err(silent)?
        }
        answer => answer,
    }
    .map_err(|error| TransferError::Final(refused(error)))?;
    let server = answer.url().origin().ascii_serialization();
    let broken = |why: String| TransferError::Broken(format!("what {server} sent: {why}"));
    let failed = |error| TransferError::Final(unwritten(&flags.target)(error));
    let mut reader = BackupReader::default();
    // After a broken connection the reader says where the backup ends.
    while let Ok(Some(chunk)) = timeout(SILENCE, answer.chunk()).await.map_err(silent)? {
        reader.check(&chunk).map_err(|error| broken(error.to_string()))?;
        out.write_all(&chunk).map_err(failed)?;
    }
    out.flush().map_err(failed)?;
    let files = reader.files().clone();
    Ok((reader.finish().map_err(|error| broken(error.to_string()))?, files))
}

fn refused(error: ApiError) -> Failure {
    match error.kind() {
        Some(ProblemKind::NotFound) => Failure::error(
            "the node that was asked is older than 0.3.0 and makes no backups. Update one node, and name it with --server",
        ),
        _ => error.into(),
    }
}

fn unwritten(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::error(format!("writing {}: {error}", path.display()))
}

/// The end of the names of one cluster's backups.
fn name_suffix(summary: &BackupSummary) -> String {
    let digits = summary.head.cluster.chars().filter(char::is_ascii_hexdigit);
    format!("-{}.backup", digits.take(NAME_CLUSTER_CHARS).collect::<String>())
}

fn name_of(summary: &BackupSummary) -> String {
    let made =
        i64::try_from(summary.head.made_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    format!("{NAME_PREFIX}{}{}", made.unwrap_or_default().strftime(NAME_TIME), name_suffix(summary))
}

/// The end of a name that [`name_of`] has made, after the time. `None` for any other name.
fn generated_suffix(name: &str) -> Option<&str> {
    let rest = name.strip_prefix(NAME_PREFIX)?;
    let (time, suffix) = rest.split_at(rest.rfind('-')?);
    jiff::civil::DateTime::strptime(NAME_TIME, time).is_ok().then_some(suffix)
}

/// Deletes all but the newest backups. Those of other clusters stay, so that a cluster that began empty does not displace those of
/// the lost one. So does the new one, whatever the clocks say. Returns the deleted names.
fn delete_older(folder: &Path, newest: &BackupSummary, keep: usize) -> io::Result<Vec<String>> {
    let (own, suffix) = (name_of(newest), name_suffix(newest));
    let is_older = |name: &String| *name != own && generated_suffix(name) == Some(&suffix);
    let names = fs::read_dir(folder)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut older: Vec<String> = names.filter(is_older).collect();
    older.sort_unstable();
    older.truncate(older.len().saturating_sub(keep - 1));
    older.iter().try_for_each(|name| fs::remove_file(folder.join(name)))?;
    Ok(older)
}
