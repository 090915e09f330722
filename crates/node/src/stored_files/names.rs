//! Which stored files are named, and by whom: open jobs, schedules, and ended jobs until the retention of their files or,
//! for lasting files, their own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use file_policy::FileOwner;
use master::{Ledger, Retention};
use protocol::{FileSum, Job, JobSpec};
use storage::History;
use tokio::task::spawn_blocking;

/// How long the job history may take to write what the ledger has applied.
const HISTORY_PATIENCE: Duration = Duration::from_secs(20);
/// Most owners in an answer.
const OWNERS: usize = 20;
/// Most ended jobs that are read for it: those with the most bytes.
const OWNING_JOBS: usize = 20_000;

/// The files that the ledger itself names, with their sizes.
async fn of_ledger(ledger: Ledger) -> Option<BTreeMap<FileSum, u64>> {
    let search = move || {
        let of_schedules = ledger.schedules_with_files().flat_map(|(_, job)| &job.extensions.stored_files);
        let mut files: BTreeMap<FileSum, u64> = of_schedules.map(|file| (file.sum, file.bytes)).collect();
        for job in ledger.jobs_with_files() {
            files.extend(ledger.kept_files(&job).map(|file| (file.sum, file.bytes)));
        }
        files
    };
    spawn_blocking(search).await.ok()
}

/// Those of `sums` that are named. `None` if the history lacks jobs, which might name more.
pub(super) async fn named(ledger: Ledger, history: &History, mut sums: Vec<FileSum>) -> Option<Vec<FileSum>> {
    if !history.wait_until_written(ledger.last_fact(), HISTORY_PATIENCE).await || !history.is_complete() {
        return None;
    }
    let of_history: BTreeSet<FileSum> =
        history.named_files(&sums, ledger.files_floor()).await.ok()?.into_iter().collect();
    let of_ledger = of_ledger(ledger).await?;
    sums.retain(|sum| of_ledger.contains_key(sum) || of_history.contains(sum));
    Some(sums)
}

/// All named files with their sizes, as far as the history has the jobs. `None` if it cannot be read.
pub async fn kept_files(ledger: Ledger, history: &History) -> Option<BTreeMap<FileSum, u64>> {
    history.wait_until_written(ledger.last_fact(), HISTORY_PATIENCE).await.then_some(())?;
    let of_history = history.kept_files(ledger.files_floor()).await.ok()?;
    let mut files = of_ledger(ledger).await?;
    files.extend(of_history.into_iter().map(|(sum, file)| (sum, file.bytes)));
    Some(files)
}

/// Sums up the files by batch, or else by name or schedule, and submitter.
#[derive(Default)]
struct Owners {
    counted: BTreeSet<FileSum>,
    by_name: BTreeMap<(String, String), FileOwner>,
}

impl Owners {
    fn add(
        &mut self,
        what: String,
        job: &JobSpec,
        files: impl Iterator<Item = (FileSum, u64)>,
        until_ms: Option<u64>,
    ) {
        let who = job.turn().to_string();
        let new = || FileOwner { what: what.clone(), who: who.clone(), until_ms, ..FileOwner::default() };
        for (_, bytes) in files.filter(|(sum, _)| self.counted.insert(*sum)) {
            let owner = self.by_name.entry((what.clone(), who.clone())).or_insert_with(new);
            (owner.files, owner.bytes) = (owner.files + 1, owner.bytes + bytes);
            owner.until_ms = owner.until_ms.zip(until_ms).map(|(one, other)| one.max(other));
        }
    }

    fn add_job(&mut self, job: &Job, files: impl Iterator<Item = (FileSum, u64)>, retention: Retention) {
        let what = match (job.spec.extensions.batch, job.spec.labels.get("name"), job.spec.schedule()) {
            (Some(_), Some(name), _) => format!("batch {name}"),
            (Some(batch), None, _) => format!("batch {batch}"),
            (None, _, Some(schedule)) => format!("jobs of schedule {schedule}"),
            (None, Some(name), None) => format!("job {name}"),
            (None, None, None) => format!("job {}", job.id),
        };
        let lasting: BTreeSet<FileSum> = job.lasting_files().map(|file| file.sum).collect();
        for (sum, bytes) in files {
            let mut keep_ms = retention.keep_ms;
            if !lasting.contains(&sum) {
                keep_ms = keep_ms.min(retention.keep_files_ms);
            }
            let until_ms = job.finished_wall_ms.map(|at_ms| at_ms.saturating_add(keep_ms));
            self.add(what.clone(), &job.spec, std::iter::once((sum, bytes)), until_ms);
        }
    }
}

/// Who keeps most, first.
pub(super) async fn owners(
    ledger: Ledger,
    history: &History,
    retention: Retention,
) -> Option<Vec<FileOwner>> {
    let floor = ledger.files_floor();
    let search = move || {
        let mut owners = Owners::default();
        for (name, job) in ledger.schedules_with_files() {
            owners.add(
                format!("schedule {name}"),
                job,
                job.extensions.stored_files.iter().map(|file| (file.sum, file.bytes)),
                None,
            );
        }
        let mut jobs: Vec<_> = ledger.jobs_with_files().collect();
        jobs.sort_by_key(|job| Reverse(job.ending.map_or(u64::MAX, |ending| ending.number)));
        for job in jobs {
            owners.add_job(&job, ledger.kept_files(&job).map(|file| (file.sum, file.bytes)), retention);
        }
        owners
    };
    let mut owners = spawn_blocking(search).await.ok()?;
    let mut by_job: BTreeMap<u64, Vec<(FileSum, u64)>> = BTreeMap::new();
    for (sum, file) in history.kept_files(floor).await.ok()? {
        if !owners.counted.contains(&sum) {
            by_job.entry(file.order).or_default().push((sum, file.bytes));
        }
    }
    let mut by_job: Vec<_> = by_job.into_iter().collect();
    by_job.sort_by_cached_key(|(_, files)| Reverse(files.iter().map(|(_, bytes)| bytes).sum::<u64>()));
    for (order, files) in by_job.into_iter().take(OWNING_JOBS) {
        if let Some(job) = history.listed_job(order).await.ok()? {
            owners.add_job(&job, files.into_iter(), retention);
        }
    }
    let mut owners: Vec<FileOwner> = owners.by_name.into_values().collect();
    owners.sort_by_key(|owner| Reverse(owner.bytes));
    owners.truncate(OWNERS);
    Some(owners)
}
