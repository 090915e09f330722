//! Records of containers, and how these are ended.
//!
//! A record stands for all containers that one attempt has started in the same way, and they have its name as a label. So a node never
//! ends those of another node that uses the same daemon. The record is removed when none of them runs.

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Read as _, Result};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::client::DockerClient;
use super::job::SupervisedJob;

/// Longest time for which a job's own processes try to end its containers. It is less than the node waits for their report.
pub(crate) const END_TIMEOUT: Duration = Duration::from_secs(4);
/// Name of the label.
pub(super) const RECORD_LABEL: &str = "understudy.record";
/// Most records of one folder that are read at once.
pub(super) const MAX_RECORDS: usize = 1_024;
/// Most bytes read of a record.
const RECORD_BYTES: u64 = 1 << 20;
/// So long after a call, the daemon may create the container although its client was killed. A later one stays, but never starts.
const CREATE_TIME: Duration = Duration::from_secs(2);
/// Pause between two lists of containers that are being removed or created.
const LIST_PAUSE: Duration = Duration::from_millis(100);

/// Later releases read it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    name: String,
    client: DockerClient,
    /// The containers have `--rm`.
    is_temporary: bool,
    /// They have the memory limit of their job.
    has_job_limit: bool,
}

impl Record {
    pub(super) fn new(
        job: &SupervisedJob,
        client: DockerClient,
        is_temporary: bool,
        has_job_limit: bool,
    ) -> Result<Self> {
        let mut record = Self { name: String::new(), client, is_temporary, has_job_limit };
        let sum = Sha256::digest(postcard::to_allocvec(&(job, &record)).map_err(Error::other)?);
        record.name = sum[..16].iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(record)
    }

    pub(super) fn label(&self) -> String {
        format!("{RECORD_LABEL}={}", self.name)
    }

    /// Writes it anew at each call, so that the file has the time of the last.
    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        let bytes = postcard::to_allocvec(self).map_err(Error::other)?;
        system::folders::write_private(&folder.join(&self.name), &bytes)
    }

    /// Returns `None` for the draft of a link that was killed, and so has started nothing.
    fn read(path: &Path) -> Result<Option<Self>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(RECORD_BYTES).read_to_end(&mut bytes)?;
        Ok(postcard::from_bytes(&bytes).ok())
    }

    /// Returns once none of the containers runs, but not before `settled_at`.
    fn end_containers(&self, settled_at: Instant, deadline: Instant) -> Result<()> {
        let filter = format!("label={}", self.label());
        let list = ["ps", "--all", "--filter", &filter, "--format", "{{.ID}} {{.State}}"];
        loop {
            let is_settled = Instant::now() >= settled_at;
            let listed = self.client.call(&list, deadline)?;
            let mut to_kill = Vec::new();
            let mut to_remove = Vec::new();
            for (id, state) in listed.lines().filter_map(|line| line.split_once(' ')) {
                // Without `--rm`, the user wants to keep the files and the log of a container that has run.
                if self.is_temporary || state == "created" {
                    to_remove.push(id);
                } else if !matches!(state, "exited" | "dead" | "removing") {
                    to_kill.push(id);
                }
            }
            if to_kill.is_empty() && to_remove.is_empty() && is_settled {
                return Ok(());
            }
            // These fail for a container that has just ended. The next list decides.
            for (command, ids) in [(&["kill"][..], to_kill), (&["rm", "--force", "--volumes"], to_remove)] {
                if !ids.is_empty() {
                    let _ = self.client.call(&[command, &ids].concat(), deadline);
                }
            }
            std::thread::sleep(LIST_PAUSE);
        }
    }

    /// Asks for events, because a container with `--rm` is gone.
    fn oom_kills(&self, since: SystemTime, deadline: Instant) -> usize {
        let since = timestamp(since);
        let until = timestamp(SystemTime::now());
        let label = format!("label={}", self.label());
        let events =
            ["events", "--since", &since, "--until", &until, "--filter", &label, "--filter", "event=oom"];
        self.client.call(&events, deadline).map_or(0, |listed| listed.lines().count())
    }
}

/// A time before all events of an attempt. No other has had its labels.
pub(crate) fn before_any_attempt() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1)
}

fn timestamp(time: SystemTime) -> String {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{}.{:09}", since_epoch.as_secs(), since_epoch.subsec_nanos())
}

/// The records in a folder.
pub(super) fn list(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.take(MAX_RECORDS).map(|entry| entry.path()).collect()
}

/// Time since a record was written.
pub(super) fn age(path: &Path) -> Duration {
    let modified = fs::metadata(path).and_then(|file| file.modified());
    modified.map_or(Duration::MAX, |time| time.elapsed().unwrap_or_default())
}

/// Ends the containers of a record, and removes it. `was_interrupted` is true if a `docker` may have been killed.
pub(super) fn end(path: &Path, was_interrupted: bool, deadline: Instant) -> Result<()> {
    if let Some(record) = Record::read(path)? {
        let wait = if was_interrupted { CREATE_TIME.saturating_sub(age(path)) } else { Duration::ZERO };
        match record.end_containers(Instant::now() + wait, deadline) {
            // Then the job could not start any.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            ended => ended?,
        }
    }
    fs::remove_file(path)
}

/// How often the containers of a running job have reached its memory limit.
pub(super) fn count_oom_kills(job: &SupervisedJob) -> usize {
    let deadline = Instant::now() + END_TIMEOUT;
    let mut kills = 0;
    for path in list(&job.records()) {
        if let Ok(Some(record)) = Record::read(&path)
            && record.has_job_limit
        {
            kills += record.oom_kills(before_any_attempt(), deadline);
        }
    }
    kills
}

/// How a job, or an item of a chunk, has ended. All its processes are gone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProgramEnd {
    pub(crate) began: SystemTime,
    /// It has failed by itself.
    pub(crate) has_failed: bool,
    /// Some of its processes were killed.
    pub(crate) was_interrupted: bool,
}

/// What has become of its containers.
#[derive(Debug, Default)]
pub(crate) struct ContainersEnd {
    /// Some may still run. Their records remain.
    pub(crate) are_left: bool,
    /// The program has failed, and the kernel has killed a process in a container at the job's memory limit.
    pub(crate) has_reached_limit: bool,
}

/// Ends the containers of a program. If it has started none, this costs one system call.
pub(crate) fn end_all(job: &SupervisedJob, program: ProgramEnd, timeout: Duration) -> ContainersEnd {
    let mut ended = ContainersEnd::default();
    let folder = job.records();
    let paths = list(&folder);
    if paths.is_empty() {
        return ended;
    }
    let deadline = Instant::now() + timeout;
    let mut limited = Vec::new();
    for path in paths {
        let record = Record::read(&path).ok().flatten();
        if end(&path, program.was_interrupted, deadline).is_ok() {
            limited.extend(record.filter(|record| record.has_job_limit));
        }
    }
    ended.are_left = fs::remove_dir(&folder).is_err();
    if program.has_failed {
        ended.has_reached_limit = limited.iter().any(|record| record.oom_kills(program.began, deadline) > 0);
    }
    ended
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_record_of_a_released_version_is_read_with_its_daemon_and_its_label() {
        let client = json!({
            "program": OsStr::new("/usr/bin/docker"), "options": [OsStr::new("--tls")],
            "env": {"DOCKER_HOST": OsStr::new("tcp://node.example:2376")}, "folder": OsStr::new("/srv/dílna"),
        });
        let client = serde_json::from_value(client).unwrap();
        let record = Record { name: "a5".repeat(16), client, is_temporary: true, has_job_limit: false };
        let folder = tempfile::tempdir().unwrap();
        record.write(folder.path()).unwrap();
        let path = folder.path().join(&record.name);
        let written = fs::read(&path).unwrap();
        for release in fixtures::V0_6_0.and_later() {
            let recorded = release.message("record of containers", &record, &written);
            assert_eq!(written, recorded, "a node may go back to {release:?}");
            fs::write(&path, recorded).unwrap();
            let read = Record::read(&path).unwrap().expect("a record");
            assert_eq!(json!(read), json!(record));
            assert_eq!(read.label(), format!("understudy.record={}", record.name));
        }
    }
}
