//! From `--dependency` to the field `after`.

use std::collections::{BTreeMap, BTreeSet};

use protocol::limits::PARENTS;
use serde_json::{Value, json};

use crate::options::Options;
use crate::record::Record;
use crate::selection::Id;
use crate::{Refusal, Result};

const SUCCEEDED: &str = "succeeded";
const ENDED: &str = "ended";

/// What `--dependency` asks for.
#[derive(Debug, Default)]
pub struct Dependencies {
    named: Vec<Named>,
    /// Whether the job waits for the user's open jobs of the same name.
    pub is_singleton: bool,
}

#[derive(Debug)]
struct Named {
    id: Id,
    on: &'static str,
    /// `aftercorr`: a task waits for the task with its index.
    is_by_task: bool,
}

impl Dependencies {
    /// Reads the option.
    pub fn of(options: &Options) -> Result<Self> {
        let mut all = Self::default();
        let mut kind = "afterany";
        for word in options.text("dependency").into_iter().flat_map(|text| text.split([',', ':'])) {
            match word {
                "afterok" | "afterany" | "afternotok" | "aftercorr" => kind = word,
                "singleton" => all.is_singleton = true,
                _ if word.contains('?') => {
                    return Err(Refusal(
                        "--dependency: ? is not supported; a job waits for all of its dependencies.".into(),
                    ));
                }
                _ if word.starts_with(char::is_alphabetic) => {
                    let kinds = "afterok, afterany, afternotok, aftercorr or singleton";
                    return Err(Refusal(format!("--dependency: A dependency must be {kinds}.")));
                }
                _ => {
                    let id = Id::read(word).map_err(|why| Refusal(format!("--dependency: {}", why.0)))?;
                    let on = match kind {
                        "afterany" => ENDED,
                        "afternotok" => "unsuccessful",
                        _ => SUCCEEDED,
                    };
                    all.named.push(Named { id, on, is_by_task: kind == "aftercorr" });
                }
            }
        }
        if let Some(text) = options.text("dependency")
            && all.named.is_empty()
            && !all.is_singleton
        {
            return Err(Refusal(format!("--dependency cannot be {text:?}: it names no job.")));
        }
        Ok(all)
    }

    /// The jobs that it names.
    #[must_use]
    pub fn ids(&self) -> Vec<Id> {
        self.named.iter().map(|named| named.id.clone()).collect()
    }

    /// `records` are the jobs of [`Self::ids`], and `same_name` those that a singleton waits for.
    pub fn parents(&self, records: &[Record], same_name: &[Record]) -> Result<Parents> {
        let mut parents = Parents { is_singleton: self.is_singleton, ..Parents::default() };
        for Named { id, on, is_by_task } in &self.named {
            let mut group = Group { on, whole: BTreeSet::new(), by_task: BTreeMap::new() };
            for record in records.iter().filter(|record| id.means(record)) {
                let is_array = id.tasks.is_none() && record.task.is_some_and(|task| task.array == id.number);
                group.whole.insert(if is_array { record.batch_or_id() } else { &record.job.id }.to_string());
                if let Some(task) = record.task.filter(|_| *is_by_task) {
                    group.by_task.insert(task.index, record.job.id.clone());
                }
            }
            parents.groups.push(group);
        }
        let whole: BTreeSet<String> = same_name.iter().map(|record| record.batch_or_id().into()).collect();
        if whole.len() > PARENTS {
            return Err(Refusal(format!(
                "--dependency: singleton can wait for {PARENTS} jobs or arrays, and {} of this name have not ended.",
                whole.len()
            )));
        }
        parents.groups.push(Group { on: ENDED, whole, by_task: BTreeMap::new() });
        Ok(parents)
    }
}

/// The jobs and batches that a submission waits for.
#[derive(Debug, Default)]
pub struct Parents {
    groups: Vec<Group>,
    pub(crate) is_singleton: bool,
}

#[derive(Debug)]
struct Group {
    on: &'static str,
    /// As in Slurm, a task without a counterpart waits for the whole array.
    whole: BTreeSet<String>,
    by_task: BTreeMap<u32, String>,
}

impl Parents {
    /// Whether the tasks of an array have different parents.
    pub(crate) fn differ_by_task(&self) -> bool {
        self.groups.iter().any(|group| !group.by_task.is_empty())
    }

    /// The field `after` of a job, or of the task with this index.
    pub(crate) fn after(&self, task: Option<u32>) -> Value {
        let mut parents = BTreeSet::new();
        for group in &self.groups {
            match task.and_then(|index| group.by_task.get(&index)) {
                Some(job) => parents.extend([(job, group.on)]),
                None => parents.extend(group.whole.iter().map(|job| (job, group.on))),
            }
        }
        parents.into_iter().map(|(job, on)| json!({"job": job, "on": on})).collect()
    }
}
