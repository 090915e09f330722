//! Finds jobs that took their values from one file of a shared folder at the same time. A submission cannot tell this if the output is a
//! folder or a pattern.

use api_types::{Item, ValueSource};

/// Most runs that are compared.
const COMPARED_RUNS: usize = 1_000;

/// The runs of succeeded items in a `workdir`.
#[derive(Default)]
pub(super) struct SharedFiles(Vec<Run>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    file: Place,
    started: jiff::Timestamp,
    finished: jiff::Timestamp,
    /// The items of a chunk all have its start, but run one after another.
    job: String,
}

/// A path counts as the same on all nodes, as with `--here`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    folder: String,
    name: String,
}

impl Run {
    fn overlaps(&self, next: &Self) -> bool {
        self.file == next.file && self.job != next.job && next.started < self.finished
    }

    fn of(item: &Item, source: &ValueSource) -> Option<Self> {
        let folder = item.job.workdir.clone()?;
        let attempt = item.job.attempts.last()?;
        Some(Self {
            file: Place { folder, name: source.name_of(item)? },
            started: attempt.started_at.parse().ok()?,
            finished: attempt.finished_at.as_ref()?.parse().ok()?,
            job: item.job.id.clone(),
        })
    }
}

impl SharedFiles {
    pub(super) fn add(&mut self, item: &Item, source: &ValueSource) {
        if self.0.len() < COMPARED_RUNS {
            self.0.extend(Run::of(item, source));
        }
    }

    /// The warning about the first such file.
    pub(super) fn text(mut self) -> Option<String> {
        self.0.sort();
        let [run, _] = self.0.array_windows().find(|[one, next]| one.overlaps(next))?;
        Some(format!(
            "jobs that ran at the same time share {} in {}, so a row may have the values of another job; give each job its own file",
            run.file.name, run.file.folder
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_runs_that_overlap_in_one_file_count() {
        for (name, second_start, is_shared) in
            [("out/m.json", 4, true), ("out/m.json", 5, false), ("{n}.json", 4, false)]
        {
            let mut shared = SharedFiles::default();
            for (start, end) in [(second_start, 9), (0, 5)] {
                let [start, end] = [start, end].map(|second| format!("2027-01-01T00:00:0{second}Z"));
                let job = json!({
                    "id": start, "state": "succeeded", "workdir": "/srv", "labels": {"columns": "n", "n": start},
                    "attempts": [{"started_at": start, "finished_at": end}],
                });
                shared.add(
                    &Item::of_job(serde_json::from_value(job).unwrap(), 1),
                    &ValueSource::File(name.into()),
                );
            }
            assert_eq!(shared.text().is_some(), is_shared, "{name} {second_start}");
        }
    }
}
