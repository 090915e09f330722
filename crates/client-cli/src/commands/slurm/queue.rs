//! Finds the jobs of a selection; `squeue` and `sacct`.

use std::collections::BTreeMap;

use api_types::{EndedJobs, Job, Page};
use http_service::ApiRequest;
use jiff::ZonedDateTime;
use serde_json::json;
use slurm::options::Options;
use slurm::record::Record;
use slurm::selection::{Id, Selection};

use super::{about, details, print, user};
use crate::requests::client::{Client, PAGE_ITEMS, with_query};
use crate::terminal::exit::{Failure, Outcome};

/// Most jobs of a selection. More are an error, because tools take a job that is not listed for one that has ended.
const MAX_JOBS: usize = 200_000;
/// Numbers or ids in one request.
pub(super) const NAMED_JOBS: usize = 200;
/// How often a selection is read if nodes fail meanwhile.
const READINGS: usize = 4;
/// Slurm's words, which tools look for.
const UNKNOWN_JOB: &str = "Invalid job id specified";

/// The selected jobs, by number.
pub(super) async fn find(client: &Client, selection: &Selection) -> Result<Vec<Record>, Failure> {
    Ok(read(client, selection).await?.records.into_values().collect())
}

/// The jobs with these ids, each of which must exist.
pub(super) async fn named(client: &Client, ids: &[Id]) -> Result<Vec<Record>, Failure> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let records = find(client, &Selection::of_ids(ids.to_vec())).await?;
    match ids.iter().find(|id| !records.iter().any(|record| id.means(record))) {
        Some(id) => Err(Failure::error(format!("{UNKNOWN_JOB}: {}", id.number))),
        None => Ok(records),
    }
}

/// The jobs with these ids that have not ended. There must be one.
pub(super) async fn open_jobs(client: &Client, ids: &[Id]) -> Result<Vec<Record>, Failure> {
    let mut records = named(client, ids).await?;
    let why = records.first().map_or("No job id is given.".into(), |record| {
        format!("Job {} has ended; `understudy retry %{}` runs it as a new job.", record.id(), record.number)
    });
    records.retain(|record| !record.job.has_ended());
    if records.is_empty() { Err(Failure::error(why)) } else { Ok(records) }
}

async fn read<'a>(client: &'a Client, selection: &'a Selection) -> Result<Reading<'a>, Failure> {
    let mut failure = Failure::error("the nodes that were asked have failed; try again");
    for _ in 0..READINGS {
        // Lists come from a node's own copy. A wait for no job ends when a majority has confirmed that the copy is current.
        client.write::<EndedJobs>("/api/v1/jobs/wait", Some(&json!({"ids": []}))).await?;
        let confirmed = client.api.server();
        let mut reading =
            Reading { client, selection, records: BTreeMap::new(), known: 0, lacks_history: false };
        match reading.fill().await {
            Ok(()) if client.api.server() == confirmed => return reading.checked(),
            Ok(()) => {}
            Err(why) => failure = why,
        }
    }
    Err(failure)
}

struct Reading<'a> {
    client: &'a Client,
    selection: &'a Selection,
    records: BTreeMap<u64, Record>,
    /// How many of the named numbers exist.
    known: usize,
    lacks_history: bool,
}

impl Reading<'_> {
    async fn fill(&mut self) -> Result<(), Failure> {
        let (numbers, mut known) = (self.selection.numbers(), 0);
        let mut scopes = if numbers.is_empty() { vec![(None, self.selection.queries())] } else { Vec::new() };
        let selection = self.selection;
        for numbers in numbers.chunks(NAMED_JOBS) {
            let numbers = numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
            let note_array = |record: &Record| {
                known += 1;
                if record.task.is_some_and(|task| task.array == record.number) {
                    scopes.push((record.job.batch.clone(), selection.queries_in(record.number)));
                }
            };
            self.add(&format!("/api/v1/jobs?number={numbers}"), note_array).await?;
        }
        self.known = known;
        for (batch, queries) in scopes {
            for query in queries {
                let query = query
                    .iter()
                    .map(|(name, value)| (*name, Some(&**value)))
                    .chain([("batch", batch.as_deref())]);
                self.add(&with_query("/api/v1/jobs", query), |_| ()).await?;
            }
        }
        Ok(())
    }

    /// Keeps the selected jobs of a list, and shows all of them to `see`.
    async fn add(&mut self, path: &str, mut see: impl FnMut(&Record)) -> Result<(), Failure> {
        let (limit, mut after) = (PAGE_ITEMS.to_string(), None);
        loop {
            let path = with_query(path, [("limit", Some(&*limit)), ("after", after.as_deref())]);
            let response = self.client.api.send(ApiRequest::get(&path)).await?;
            self.lacks_history |= response.headers().contains_key("x-understudy-history");
            let page: Page<Job> = response.json().await.map_err(about("the list of jobs"))?;
            let selected = page
                .items
                .into_iter()
                .filter_map(Record::of)
                .inspect(&mut see)
                .filter(|record| self.selection.has(record));
            self.records.extend(selected.map(|record| (record.number, record)));
            after = page.next;
            if after.is_none() || self.records.len() > MAX_JOBS {
                return Ok(());
            }
        }
    }

    fn checked(self) -> Result<Self, Failure> {
        if self.records.len() > MAX_JOBS {
            return Err(Failure::error(format!("More than {MAX_JOBS} jobs match; select fewer.")));
        }
        if self.lacks_history && self.known < self.selection.numbers().len() {
            return Err(Failure::error("The node is still fetching older jobs; try again."));
        }
        Ok(self)
    }
}

pub(super) async fn squeue(client: &Client, options: &Options) -> Outcome {
    let selection = slurm::squeue::selection(options, &user(), &ZonedDateTime::now())?;
    let reading = read(client, &selection).await?;
    if selection.numbers().len() == 1 && reading.known == 0 {
        return Err(Failure::error(UNKNOWN_JOB));
    }
    let mut records: Vec<Record> = reading.records.into_values().collect();
    details::add(client, &mut records, slurm::squeue::details(options)?).await?;
    print(&slurm::squeue::text(options, records, &ZonedDateTime::now())?)
}

pub(super) async fn sacct(client: &Client, options: &Options) -> Outcome {
    let mut records =
        find(client, &slurm::sacct::selection(options, &user(), &ZonedDateTime::now())?).await?;
    details::add(client, &mut records, slurm::sacct::details(options)).await?;
    print(&slurm::sacct::text(options, &records, &ZonedDateTime::now())?)
}
