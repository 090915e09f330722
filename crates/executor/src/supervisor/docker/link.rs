//! This program under the name `docker`. It replaces itself by the real one, which so gets the job's signals and streams.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Result, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use super::arguments::{AttachedRun, Subcommand, mount_real_program};
use super::client::DockerClient;
use super::job::SupervisedJob;
use super::records::{self, RECORD_LABEL, Record};
use super::{DOCKER, LINK_ARGUMENT, NODE_DOCKER, is_link, is_link_folder};
use crate::os::search::{OWN_PROGRAM, is_program};

/// Docker refuses a lower limit.
const MIN_MEMORY_BYTES: u64 = 6 << 20;
/// Docker's exit code if it cannot start a container.
const NOT_STARTED: u8 = 125;
/// A shell's exit code for a program that is missing.
const NOT_FOUND: u8 = 127;
/// With this argument, the program prints how often its job's containers have run out of memory. The runner of `sbatch` asks so.
const COUNT_ARGUMENT: &str = "docker-oom-kills";

/// Runs as the link, if this program was called by one. Then it returns only after a failure.
#[must_use]
pub fn run_if_called() -> Option<ExitCode> {
    let mut words = env::args_os().peekable();
    let mut link = PathBuf::from(words.next()?);
    if link.ends_with(DOCKER) || link.ends_with(NODE_DOCKER) {
        // It is a symbolic link.
    } else if words.next_if(|word| word == LINK_ARGUMENT).is_some() {
        link = words.next()?.into();
    } else {
        return words.next_if(|word| word == COUNT_ARGUMENT).map(|_| print_oom_kills());
    }
    let mut args: Vec<OsString> = words.collect();
    let job = SupervisedJob::around_this_process();
    let folders: Vec<PathBuf> = env::var_os("PATH").iter().flat_map(env::split_paths).collect();
    let searched = if link.ends_with(NODE_DOCKER) { &[] } else { &folders[..] };
    let Some(program) = real_program(searched, job.as_ref()) else {
        return Some(fail(NOT_FOUND, "docker is not in PATH"));
    };
    let mut command = Command::new(&program);
    // A script that stands in for `docker` must not find the link again.
    let search_path = env::join_paths(folders.iter().filter(|folder| !is_link_folder(folder))).ok();
    let search_path = search_path.filter(|path| !path.is_empty());
    match &search_path {
        Some(path) => command.env("PATH", path),
        None => command.env_remove("PATH"),
    };
    mount_real_program(&mut args, &program.to_string_lossy());
    if let Some(Subcommand { name: "commit", options_at, .. }) = Subcommand::find(&args) {
        // All containers of the image would inherit the label, and end with the job.
        args.insert(options_at, format!("--change=LABEL {RECORD_LABEL}=\"\"").into());
    }
    if let Some(job) = &job
        && let Some(run) = AttachedRun::parse(&args)
    {
        let client = DockerClient::like_this_call(&program, &args[..run.global_count], search_path);
        let added = match register(job, &run, client) {
            Ok(added) => added,
            Err(error) => {
                return Some(fail(NOT_STARTED, &format!("cannot record the job's container: {error}")));
            }
        };
        args.splice(run.options_at..run.options_at, added.into_iter().map(OsString::from));
    }
    let error = command.args(args).exec();
    Some(fail(NOT_FOUND, &format!("cannot start {}: {error}", program.display())))
}

fn print_oom_kills() -> ExitCode {
    let kills = SupervisedJob::around_this_process().map_or(0, |job| records::count_oom_kills(&job));
    let _ = write!(io::stdout(), "{kills}");
    ExitCode::SUCCESS
}

fn fail(code: u8, message: &str) -> ExitCode {
    let _ = writeln!(io::stderr(), "understudy: {message}");
    ExitCode::from(code)
}

/// The `docker` that the caller would have found without the link, or else the node's. One that comes before the link is the caller.
fn real_program(folders: &[PathBuf], job: Option<&SupervisedJob>) -> Option<PathBuf> {
    let of_node = job.map(|found| found.job.program.clone());
    let later = match folders.iter().position(is_link_folder) {
        Some(link) => &folders[link..],
        None if of_node.is_some() => return of_node,
        None => folders,
    };
    for folder in later.iter().filter(|folder| !is_link_folder(folder)) {
        let Ok(path) = std::path::absolute(folder.join(DOCKER)) else { continue };
        if path.to_str().is_some_and(is_program) && !leads_to_link(&path) {
            return Some(path);
        }
    }
    of_node
}

fn leads_to_link(path: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(path) == identity(Path::new(OWN_PROGRAM)) || path.canonicalize().is_ok_and(is_link)
}

/// Records the container before it exists. Returns the options to add.
fn register(supervised: &SupervisedJob, run: &AttachedRun, client: DockerClient) -> Result<Vec<String>> {
    let job = &supervised.job;
    let bytes = job.memory_bytes.max(MIN_MEMORY_BYTES);
    let has_job_limit = job.memory_bytes > 0 && run.accepts_limit(bytes);
    let record = Record::new(supervised, client, run.is_temporary, has_job_limit)?;
    record.write(&supervised.records())?;
    let mut options = vec![
        format!("--label=understudy.cluster={}", job.cluster),
        format!("--label=understudy.job={}", job.attempt.job),
        format!("--label=understudy.attempt={}", job.attempt.attempt),
        format!("--label={}", record.label()),
    ];
    if has_job_limit {
        options.push(format!("--memory={bytes}"));
        if run.memory_swap.is_none() {
            // No swap, as in the job's own cgroup.
            options.push(format!("--memory-swap={bytes}"));
        }
    }
    Ok(options)
}
