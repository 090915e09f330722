//! The loss of a leader, for people to watch: 40 jobs run, the leader is stopped, and a receipt comes from the replicated record.

use api_types::{
    AcceptedBatch, Batch, DEMO_DONE_BEFORE_STOP, DEMO_JOBS, Job, Logs, Nodes, Page, Receipt, Status,
};
use askama::Template;
use axum::extract::{Query, State};
use form_urlencoded::Serializer;
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::Api;
use crate::frame::{Frame, PageError, Shown, redirect, rendered};

/// What each job does.
const JOB_SECONDS: &str = "1.5";
/// Log lines of a job that are looked through for its facts.
const JOB_LINES: usize = 100;

/// The query of the address: which demo is shown.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct DemoAddress {
    /// The jobs.
    batch: String,
    /// Who led when it began.
    leader: String,
}

#[derive(Template)]
#[template(path = "demo.html")]
struct DemoPage {
    frame: Frame,
    /// Why no demo can begin here.
    refusal: Option<&'static str>,
    run: Option<DemoRun>,
}

/// A demo that has begun.
struct DemoRun {
    address: DemoAddress,
    jobs: Vec<Job>,
    done: usize,
    /// Who leads now and for how many milliseconds nobody did, if that has changed.
    successor: Option<(String, Option<u64>)>,
    /// What to do with the first leader now: `stop` or `resume`.
    next: Option<&'static str>,
    receipt: Option<Receipt>,
}

impl DemoPage {
    fn is_running(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.receipt.is_none() || run.next.is_some())
    }
}

impl DemoRun {
    async fn load(api: &Api, status: &Status, address: DemoAddress) -> Option<Self> {
        let id: protocol::JobId = address.batch.parse().ok()?;
        let batch: Batch = api.get(&format!("/api/v1/batches/{id}")).await.ok()?;
        let jobs: Page<Job> = api.get(&format!("/api/v1/jobs?batch={id}&limit={DEMO_JOBS}")).await.ok()?;
        let nodes: Nodes = api.get_or_default("/api/v1/nodes").await;
        let first = status.node_named(&address.leader)?;
        let done = jobs.items.iter().filter(|job| job.has_succeeded()).count();
        let has_ended = batch.finished_at.is_some();
        let successor = nodes.leaders.first().filter(|leader| leader.name != address.leader);
        let next = match (successor.is_some(), first.stopped || !first.alive || first.unconfirmed) {
            (false, false) if done >= DEMO_DONE_BEFORE_STOP && !has_ended => Some("stop"),
            (true, true) if has_ended => Some("resume"),
            _ => None,
        };
        let receipt = if has_ended { Some(receipt(api, &jobs.items).await) } else { None };
        let successor = successor.map(|leader| (leader.name.clone(), leader.silent_ms));
        Some(Self { address, jobs: jobs.items, done, successor, next, receipt })
    }

    /// The address of this page, to come back to.
    fn back(&self) -> String {
        address(&self.address.batch, &self.address.leader)
    }
}

/// Looks up the facts of each job.
async fn receipt(api: &Api, jobs: &[Job]) -> Receipt {
    let ids: Vec<String> = jobs.iter().map(|job| job.id.clone()).collect();
    let lines = async |id| {
        api.get_or_default::<Logs>(&format!("/api/v1/jobs/{id}/logs?limit={JOB_LINES}")).await.items
    };
    Receipt::of(&ids, &join_all(ids.iter().map(lines)).await.concat(), None)
}

fn address(batch: &str, leader: &str) -> String {
    let query =
        Serializer::new(String::new()).append_pair("batch", batch).append_pair("leader", leader).finish();
    format!("/demo?{query}")
}

/// Why the leader of this cluster cannot be stopped for show.
pub(crate) fn refusal(status: &Status) -> Option<&'static str> {
    let leader = status.nodes.iter().find(|node| Some(&node.name) == status.leader.as_ref());
    let (answering, voters) = status.voters_alive();
    match leader {
        _ if !crate::visit::is_admin() => Some("Stopping the leader needs the role admin."),
        None => Some("There is no leader now."),
        Some(_) if status.losses_survived == 0 => {
            Some("A cluster needs three voters to survive the loss of one.")
        }
        Some(leader) if !leader.chaos => {
            Some("Nodes can only be stopped here if they were started with --chaos.")
        }
        Some(_) if answering <= voters / 2 + 1 => {
            Some("A voter is missing, so the cluster would not survive the loss of another.")
        }
        Some(_) => None,
    }
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<DemoAddress>) -> Shown {
    let frame = Frame::load(&api, "cluster").await;
    let run = DemoRun::load(&api, &frame.status, address).await;
    let page = DemoPage { refusal: refusal(&frame.status), run, frame };
    Ok(rendered(&page))
}

/// `POST /demo`: submits the jobs.
pub(crate) async fn begin(State(api): State<Api>) -> Shown {
    let status: Status = api.get_or_default("/api/v1/status").await;
    if let Some(why) = refusal(&status) {
        return Err(PageError::new(409, "This cannot be shown here", why));
    }
    let job = |number| json!({"class": "sleep", "payload": JOB_SECONDS, "labels": {"name": format!("demo {number}")}});
    let jobs: Vec<Value> = (1..=DEMO_JOBS).map(job).collect();
    let accepted: AcceptedBatch =
        api.post("/api/v1/jobs/batch", None, &json!({"name": "demo", "jobs": jobs})).await?;
    redirect(&address(&accepted.batch.unwrap_or_default(), &status.leader.unwrap_or_default()))
}
