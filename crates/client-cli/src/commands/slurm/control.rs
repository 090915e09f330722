//! `scancel` and `scontrol`.

use std::env;
use std::io::Write as _;

use api_types::{ChangedJobs, Job, ProblemKind};
use http_service::ApiRequest;
use jiff::ZonedDateTime;
use slurm::options::Options;
use slurm::record::{Details, Record};
use slurm::selection::{Id, Selection};
use slurm::{Refusal, scontrol};
use tokio::signal::unix::{SignalKind, signal};

use super::queue::{NAMED_JOBS, find, named, open_jobs};
use super::runner::Running;
use super::{about, ask, details, print, user};
use crate::requests::client::{self, ApiClient, Client, PATIENCE, block_on, new_key};
use crate::terminal::exit::{Exit, Failure, Outcome};

pub(super) async fn scancel(client: &Client, options: &Options) -> Outcome {
    change(client, "cancel", &find(client, &Selection::to_cancel(options, &user())?).await?).await
}

/// Cancels, holds or releases jobs. The newest go first, so that none starts in the place of a cancelled one.
async fn change(client: &Client, verb: &str, records: &[Record]) -> Outcome {
    for records in records.rchunks(NAMED_JOBS) {
        let ids: Vec<&str> = records.iter().map(|record| &*record.job.id).collect();
        let changed: ChangedJobs = client.post(&format!("/api/v1/jobs/{verb}?id={}", ids.join(","))).await?;
        // A bulk call passes over the jobs of others in silence. A single one says why.
        for id in ids.into_iter().filter(|id| !changed.ids.iter().any(|changed| changed == id)) {
            if let Err(error) = client.write::<Job>(&format!("/api/v1/jobs/{id}/{verb}"), None).await
                && !matches!(error.kind(), Some(ProblemKind::Ended | ProblemKind::Running))
            {
                return Err(error.into());
            }
        }
    }
    Ok(Exit::Ok)
}

pub(super) fn scontrol(options: &Options) -> Outcome {
    let words: Vec<String> = options.operands.iter().map(|word| word.to_lowercase()).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["show", "config"] => print(&scontrol::config()),
        ["show", "hostname" | "hostnames", ..] => {
            let list = options
                .operands
                .get(2)
                .cloned()
                .or_else(|| env::var("SLURM_JOB_NODELIST").ok())
                .unwrap_or_default();
            print(
                &scontrol::hostnames(&list)
                    .ok_or_else(|| Failure::error(format!("{list:?} is no list of hosts.")))?,
            )
        }
        ["show", "job" | "jobs" | "jobid", ..] => show(&Id::read_all(&words[2..])?, options.has("oneliner")),
        [verb @ ("hold" | "uhold" | "release"), ..] => ask(async |client| {
            change(
                client,
                verb.trim_start_matches('u'),
                &open_jobs(client, &Id::read_all(&words[1..])?).await?,
            )
            .await
        }),
        ["requeue", ..] => requeue(&Id::read_all(&words[1..])?),
        // Names of nodes and partitions keep their case.
        ["update", ..] => super::update::run(&options.operands[1..]),
        [] => Err(Failure::error("No command is given; see scontrol --help.")),
        _ => Err(Refusal::unsupported(&options.operands.join(" ")).into()),
    }
}

fn show(ids: &[Id], is_one_line: bool) -> Outcome {
    let now = ZonedDateTime::now();
    let show = |records: &[Record]| {
        print(&records.iter().map(|record| scontrol::job(record, is_one_line, &now)).collect::<String>())
    };
    match OwnJob::named(ids)? {
        Some(own) => block_on(async {
            show(
                Record::of(own.api.json(ApiRequest::get(&own.path).with_patience(PATIENCE)).await?)
                    .as_slice(),
            )
        }),
        None => ask(async |client| {
            let mut records = if ids.is_empty() {
                find(client, &slurm::squeue::selection(&Options::default(), "", &now)?).await?
            } else {
                named(client, ids).await?
            };
            details::add(client, &mut records, Details { limits: true, reasons: true }).await?;
            show(&records)
        }),
    }
}

fn requeue(ids: &[Id]) -> Outcome {
    if let Some(own) = OwnJob::named(ids)? {
        return block_on(own.requeue());
    }
    ask(async |client| {
        for record in open_jobs(client, ids).await?.iter().filter(|record| record.job.state == "running") {
            client.post::<Job>(&format!("/api/v1/jobs/{}/requeue", record.job.id)).await?;
        }
        Ok(Exit::Ok)
    })
}

/// The job that this process is a part of, reached with its credential. In a sandbox there is no login.
struct OwnJob {
    api: ApiClient,
    path: String,
    _authority: Option<tempfile::NamedTempFile>,
}

impl OwnJob {
    /// `None` if the ids mean anything else.
    fn named(ids: &[Id]) -> Result<Option<Self>, Failure> {
        let credential = ["", "_SERVER", "_TOKEN"].map(|name| env::var(format!("UNDERSTUDY_JOB{name}")));
        let ([id], Some(Running { allocation, folder, .. }), [Ok(job), Ok(server), Ok(token)]) =
            (ids, Running::around_this_process(), credential)
        else {
            return Ok(None);
        };
        let is_own = match &id.tasks {
            Some(tasks) => {
                allocation.task.is_some_and(|own| own.array == id.number && tasks.iter().eq([&own.index]))
            }
            None => id.number == allocation.number,
        };
        if !is_own {
            return Ok(None);
        }
        let save = |text: String| {
            let mut file = tempfile::NamedTempFile::new_in(&folder)?;
            file.write_all(text.as_bytes()).map(|()| file)
        };
        let authority = env::var("UNDERSTUDY_JOB_CA").ok().map(save).transpose().map_err(about(&folder))?;
        client::trust(authority.as_ref().map(|file| file.path().into()));
        let bearer = format!("Bearer {token}").parse().map_err(about("UNDERSTUDY_JOB_TOKEN"))?;
        let api = client::without_token(vec![server])?.with_authorization(Some(bearer));
        Ok(Some(Self { api, path: format!("/api/v1/jobs/{job}"), _authority: authority }))
    }

    /// The request ends the attempt, whose TERM may come before the answer. submitit would take a death by it for a failure.
    async fn requeue(&self) -> Outcome {
        let mut term = signal(SignalKind::terminate()).map_err(about("SIGTERM"))?;
        let (path, key) = (format!("{}/requeue", self.path), new_key()?);
        match self.api.send(ApiRequest::post(&path, &key).with_patience(PATIENCE)).await {
            // If an answer was lost, the repeated request finds the credential used up.
            Err(error) if error.kind() == Some(ProblemKind::Unauthorized) => {
                tokio::time::timeout(PATIENCE, term.recv()).await.map(|_| Exit::Ok).map_err(|_| error.into())
            }
            answer => Ok(answer.map(|_| Exit::Ok)?),
        }
    }
}
