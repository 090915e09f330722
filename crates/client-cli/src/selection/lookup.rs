//! Finds the job or batch that a user names by a part of its id, its number, its name, or as `latest`.

pub(crate) mod batch;
pub(crate) mod names;

use std::str::FromStr;

use api_types::Job;
use protocol::schedule::STARTED_BY_LABEL;
use protocol::{JobId, WarningCode};
use slurm::record::Record;

use crate::requests::client::{Client, MAX_ITEMS, with_query};
use crate::requests::routes::JOBS;
use crate::selection::person::Person;
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

/// Length of an id in characters.
const ID_CHARS: usize = 26;

/// A reference to a job, as users type it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JobRef {
    /// What this user submitted last: a job or a batch.
    Latest,
    /// An id, or the beginning or end of one.
    Part(String),
    /// The number of a job: `%42`.
    Number(u64),
}

impl FromStr for JobRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("latest") {
            return Ok(Self::Latest);
        }
        if let Some(number) = protocol::numbering::parse(text) {
            return Ok(Self::Number(number));
        }
        let is_part = text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        match text.len() {
            1..=ID_CHARS if is_part => Ok(Self::Part(text.to_ascii_uppercase())),
            _ => Err(format!(
                "must be the id of a job, {ID_CHARS} letters and digits, a part of one, a number such as %42, or `latest`"
            )),
        }
    }
}

impl JobRef {
    /// Finds the job or batch. Asks the cluster unless the id is typed in full.
    pub(crate) async fn resolve(&self, client: &Client) -> Result<JobId, Failure> {
        let part = match self {
            Self::Latest => {
                let job = latest(client).await?;
                return parse_id(job.batch.as_ref().unwrap_or(&job.id));
            }
            Self::Number(number) => return parse_id(&find_number(client, *number).await?.id),
            Self::Part(text) => match text.parse() {
                Ok(id) => return Ok(id),
                Err(_) => text,
            },
        };
        let mut matching = find_ids(client, part).await?;
        if matching.is_empty() {
            matching = batch::find_ids(client, part).await.unwrap_or_default();
        }
        // `sbatch` prints a number without `%`, and another job's id may end with its digits.
        if let Ok(number) = part.parse()
            && !part.starts_with('0')
            && find_number(client, number).await.is_ok_and(|job| matching != [job.id])
        {
            let advice = format!("the job with that number is %{part}");
            return Err(match matching.first() {
                Some(id) => {
                    Failure::usage(format!("{part} is ambiguous: it is a part of the id {id}, and {advice}"))
                }
                None => Failure::error(format!("no id begins or ends with {part}; {advice}")),
            });
        }
        match matching.as_slice() {
            [id] => parse_id(id),
            [] => Err(Failure::error(format!("no job or batch has an id that begins or ends with {part}"))),
            [first, second, ..] => Err(Failure::usage(format!(
                "several ids begin or end with {part}, such as {first} and {second}: type more of it"
            ))),
        }
    }
}

/// Returns the job that was submitted or started last under the token's name. If there is none, or no name, that of this user or of
/// somebody without a name.
async fn latest(client: &Client) -> Result<Job, Failure> {
    let mut me = Person::of(client).await?;
    if let Some(name) = &me.name {
        let own = latest_of(client, &me, [("submitter", Some(name.as_str()))]).await?;
        // A run of another's schedule has that one as its submitter. Only those after the own job matter.
        let label = format!("{STARTED_BY_LABEL}={name}");
        let since = own.as_ref().map(|job| job.submitted_at.as_str());
        let started = latest_of(client, &me, [("label", Some(label.as_str())), ("from", since)]).await?;
        if let Some(job) = started.into_iter().chain(own).max_by_key(|job| job.number) {
            return Ok(job);
        }
    }
    me.name = None;
    latest_of(client, &me, []).await?.ok_or_else(|| Failure::error("there is no job of yours yet"))
}

async fn latest_of<const N: usize>(
    client: &Client,
    me: &Person,
    filters: [(&str, Option<&str>); N],
) -> Result<Option<Job>, Failure> {
    // Usually the first job is the one.
    for most in [1, MAX_ITEMS] {
        let mut list = client.list(&with_query(JOBS, filters), most);
        let found = list.find(1, |job| me.has_typed(job)).await?.pop();
        if found.is_some() || !list.has_more {
            return Ok(found);
        }
    }
    Err(Failure::error(format!("none of the latest {MAX_ITEMS} jobs is yours: type its id")))
}

async fn find_number(client: &Client, number: u64) -> Result<Job, Failure> {
    let found = client.first_job(&format!("{JOBS}?number={number}")).await?;
    found.ok_or_else(|| Failure::error(format!("no job has the number %{number}")))
}

/// `sbatch --array` prints the number of the first task, and Slurm's commands take that for all tasks.
pub(crate) async fn warn_of_arrays(client: &Client, named: &[JobRef]) {
    for job in named {
        // Whoever also names the next job means single tasks.
        if let JobRef::Number(number) = job
            && !named.contains(&JobRef::Number(number.saturating_add(1)))
        {
            warn_of_array(client, *number).await;
        }
    }
}

async fn warn_of_array(client: &Client, number: u64) {
    let Some(record) = find_number(client, number).await.ok().and_then(Record::of) else { return };
    if record.task.is_none_or(|task| task.array != record.number) {
        return;
    }
    let id = record.batch_or_id();
    if let Ok(total @ 2..) = client.batch(id).await.map(|batch| batch.total) {
        let text = format!(
            "%{number} is only the first of {total} tasks; the whole array is --batch %{number}, or as an id {id}"
        );
        warnings::warn(WarningCode::ArrayTask, text);
    }
}

/// Returns up to two ids that begin or end with `part`.
async fn find_ids(client: &Client, part: &str) -> Result<Vec<String>, Failure> {
    let mut list = client.list::<Job>(&with_query(JOBS, [("q", Some(part))]), MAX_ITEMS);
    // The text may also stand in labels, so a page can hold many jobs and none that is meant.
    let jobs = list.find(2, |job| job.id.starts_with(part) || job.id.ends_with(part)).await?;
    if jobs.len() < 2 && list.has_more {
        return Err(Failure::usage(format!("{part} is in more than {MAX_ITEMS} jobs: type the whole id")));
    }
    Ok(jobs.into_iter().map(|job| job.id).collect())
}

/// Reads the id in an answer.
pub fn parse_id(id: &str) -> Result<JobId, Failure> {
    id.parse().map_err(|_| Failure::error("reading the answer: it names no job id"))
}

/// What a terminal shows of a job, for people to type: its number, or else the end of its id.
pub(crate) fn short_name(job: &Job) -> String {
    job.number.map_or_else(|| short_id(&job.id).to_string(), |number| format!("%{number}"))
}

/// The last eight characters of an id, which differ between jobs submitted at the same time.
pub(crate) fn short_id(id: &str) -> &str {
    id.get(id.len().saturating_sub(8)..).unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_named_by_a_part_of_its_id_or_as_the_latest() {
        assert_eq!("latest".parse(), Ok(JobRef::Latest));
        assert_eq!("01ma".parse(), Ok(JobRef::Part("01MA".to_string())));
        for bad in ["", "not-an-id", "01ARZ3NDEKTSV4RRFFQ69G5FAVX", "ä"] {
            assert!(bad.parse::<JobRef>().is_err(), "{bad}");
        }
    }
}
