//! `people remove`: removes a person, and counts or ends the work that they leave behind.

use api_types::{Identity, JobSummary, Person, PersonAccount, ProblemKind, Secrets};
use http_service::{ApiRequest, Role};
use serde::Serialize;
use text::counted;

use crate::commands::change::{BATCH_JOBS, change_in_pages};
use crate::commands::schedule;
use crate::requests::client::{Client, PATIENCE, encoded};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, quoted, safe};

pub(super) const PATH: &str = "/api/v1/people";
const OPEN_STATES: &str = "scheduled,blocked,queued,running";
/// Most attempts to end the work. Pipelines make jobs meanwhile, and other nodes accept a removed token for about a second.
const ROUNDS: usize = 5;

/// Numbers of the things that one submitter has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct Work {
    /// Those that have not ended.
    jobs: u64,
    schedules: u64,
    secrets: u64,
}

impl Work {
    fn is_empty(self) -> bool {
        self == Self::default()
    }

    fn text(self) -> String {
        let jobs = counted(self.jobs, "open job");
        format!("{jobs}, {} and {}", counted(self.schedules, "schedule"), counted(self.secrets, "secret"))
    }
}

/// What `--json` prints.
#[derive(Serialize)]
struct Removal {
    #[serde(flatten)]
    person: Person,
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<Work>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<Work>,
}

/// Runs `people remove`.
pub(super) async fn run(client: &Client, typed: &str, ends_work: bool) -> Outcome {
    // An empty name would select the work of everybody who has none.
    let name =
        http_service::parse_name(typed).map_err(|why| Failure::usage(format!("NAME is invalid: {why}")))?;
    let name: &str = &name;
    let handle_work = async || if ends_work { end(client, name).await } else { count(client, name).await };
    // The tokens go first, so that no new work comes. But admins who remove themselves can do nothing afterwards.
    let early = if is_own_admin(client, name).await { Some(handle_work().await?) } else { None };
    let path = format!("{PATH}/{}", encoded(name));
    let removed = match client.api.json::<Person>(ApiRequest::delete(&path).with_patience(PATIENCE)).await {
        Err(error) if error.kind() != Some(ProblemKind::NotFound) => return Err(error.into()),
        removed => removed,
    };
    if let Ok(person) = &removed
        && !client.json
    {
        let tokens = counted(u64::from(person.tokens), "token");
        output::line(&format!("{} is removed, with {tokens}", safe(&person.name)))?;
    }
    let has_only_account = warn_of_account(client, name).await;
    let work = match early {
        Some(work) => Ok(work),
        None => handle_work().await,
    };
    let work = match work {
        Ok(work) => Some(work),
        Err(failure) if ends_work => {
            let message =
                format!("{}\nnot all work of {name} has ended: repeat this command", failure.message);
            return Err(Failure { message, ..failure });
        }
        Err(failure) => {
            output::print_notice(&format!(
                "the work of {name} goes on, and was not counted: {}",
                failure.message
            ));
            None
        }
    };
    let found = work.filter(|work| !work.is_empty());
    if let Some(work) = found.filter(|_| !ends_work) {
        let command = format!("understudy people remove {} --end-work", quoted(name));
        output::print_notice(&format!("{name} still has {}; to end them: {command}", work.text()));
    }
    let person = match removed {
        Ok(person) => person,
        Err(_) if ends_work && (found.is_some() || has_only_account) => {
            Person { name: name.to_string(), ..Person::default() }
        }
        Err(error) => return Err(error.into()),
    };
    let (left, ended) = if ends_work { (None, work) } else { (work, None) };
    if client.json {
        output::json(&Removal { person, left, ended })?;
    } else if let Some(ended) = ended {
        output::line(&format!("ended {} of {name}", ended.text()))?;
    }
    Ok(Exit::Ok)
}

/// Warns if the name can still log in by its account. Returns true if it has an account, and no line in the token file.
async fn warn_of_account(client: &Client, name: &str) -> bool {
    let Some(group) = client.accounts_group().await else { return false };
    // The node may be older, or get no answer from its directory service.
    let account = client.get::<PersonAccount>(&format!("{PATH}/{}/account", encoded(name))).await.ok();
    if account.as_ref().is_none_or(|account| account.is_member) {
        output::print_notice(&format!(
            "warning: as a member of the Unix group {group}, {name} can still log in, with the default role; \
             to prevent that, run `sudo gpasswd -d {} {}` on each machine, or change your directory service",
            quoted(name),
            quoted(&group)
        ));
    }
    account.is_some_and(|account| account.exists && !account.is_in_token_file)
}

/// Returns true if the token of this command is that of an admin with this name.
async fn is_own_admin(client: &Client, name: &str) -> bool {
    let Ok(me) = client.get::<Identity>("/api/v1/self").await else { return false };
    me.name.as_deref() == Some(name) && me.role == Role::Admin.word()
}

async fn secrets_of(client: &Client, name: &str) -> Result<Secrets, Failure> {
    Ok(client.get(&format!("/api/v1/secrets?submitter={}", encoded(name))).await?)
}

async fn count(client: &Client, name: &str) -> Result<Work, Failure> {
    // This read goes first, because it waits until the node has the newest state.
    let secrets = secrets_of(client, name).await?.items.len() as u64;
    let schedules = schedule::read_all(client, Some(name)).await?.len() as u64;
    let path = format!("/api/v1/jobs/summary?submitter={}&state={OPEN_STATES}&limit=1", encoded(name));
    let jobs = client.get::<JobSummary>(&path).await?.total;
    Ok(Work { jobs, schedules, secrets })
}

/// Ends all work of a submitter. Returns what was ended.
async fn end(client: &Client, name: &str) -> Result<Work, Failure> {
    let owner = encoded(name);
    let mut ended = Work::default();
    for _ in 0..ROUNDS {
        // Schedules make jobs, and jobs use secrets.
        for schedule in schedule::read_all(client, Some(name)).await? {
            ended.schedules +=
                delete(client, &format!("/api/v1/schedules/{}", encoded(&schedule.name))).await?;
        }
        let path = format!("/api/v1/jobs/cancel?submitter={owner}&limit={BATCH_JOBS}");
        ended.jobs += change_in_pages(client, &path, None, false).await?.ids.len() as u64;
        for secret in secrets_of(client, name).await?.items {
            ended.secrets +=
                delete(client, &format!("/api/v1/secrets/{}?submitter={owner}", secret.name)).await?;
        }
        if count(client, name).await?.is_empty() {
            return Ok(ended);
        }
    }
    Err(Failure::error("new work keeps coming"))
}

/// Returns 1 if it has deleted the thing, and 0 if that was gone already.
async fn delete(client: &Client, path: &str) -> Result<u64, Failure> {
    match client.api.send(ApiRequest::delete(path).with_patience(PATIENCE)).await {
        Ok(_) => Ok(1),
        Err(error) if error.kind() == Some(ProblemKind::NotFound) => Ok(0),
        Err(error) => Err(error.into()),
    }
}
