//! `demo`: stops the leader while jobs run, and shows from the replicated record that none of them was lost.
//!
//! It uses the public API alone, so it tells the truth about any cluster that it is pointed at.

mod receipt;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use api_types::{DEMO_DONE_BEFORE_STOP, DEMO_JOBS as JOBS, Job, LogLine, NodeChange, Page, Receipt, Status};
use clap::Args;
use client_cli::client::{self, Client, new_key};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use client_cli::terminal::{meter, question};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_service::{ApiClient, ApiRequest, PATIENCE};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use crate::commands::up::{self, UpFlags};

/// Interval between two jobs.
const JOB_INTERVAL: Duration = Duration::from_millis(100);
/// What each job does.
const JOB_SECONDS: &str = "0.5";
/// Time limit for the jobs, and for the record to be complete on all nodes.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster of the demo.
#[derive(Debug, Args)]
pub(crate) struct DemoFlags {
    /// First port of the new cluster [default: 3001, 13001 or 23001]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Do not ask before the leader of a running cluster is stopped
    #[arg(short, long)]
    yes: bool,
}

/// Runs the demo in a new cluster, or in that of `servers`.
pub(crate) async fn run(
    flags: &DemoFlags,
    servers: Option<Vec<String>>,
    token_file: Option<PathBuf>,
    json: bool,
) -> Outcome {
    if let Some(servers) = servers {
        let demo = Demo::of(servers, token_file, json)?;
        demo.confirm(flags.yes).await?;
        return demo.run().await;
    }
    up::with_cluster(&UpFlags::for_demo(flags.port), async |cluster| {
        cluster.wait_until_ready().await?;
        Demo::of(cluster.urls(), None, json)?.run().await
    })
    .await
}

struct Demo {
    /// All nodes: whichever answers.
    client: Client,
    /// Each node alone.
    nodes: Vec<ApiClient>,
    /// Distinguishes the jobs of this demo.
    run: String,
}

impl Demo {
    fn of(servers: Vec<String>, token_file: Option<PathBuf>, json: bool) -> Result<Self, Failure> {
        let create = |servers| client::create(servers, token_file.as_deref());
        let nodes = servers.iter().map(|server| create(vec![server.clone()])).collect::<Result<_, _>>()?;
        Ok(Self { client: Client::new(servers, token_file, json)?, nodes, run: new_key()? })
    }

    fn say(&self, text: &str) -> Result<(), Failure> {
        if self.client.json { Ok(()) } else { output::line(text) }
    }

    /// Names a cluster that the demo has not started, and asks on a terminal: a forgotten variable may have chosen it.
    async fn confirm(&self, is_agreed: bool) -> Result<(), Failure> {
        let status = self.status().await?;
        output::print_notice(&output::safe(&format!(
            "The demo crashes {}, the leader of the running cluster {} at {}. \
             Without --server and UNDERSTUDY_SERVER it starts a cluster of its own.",
            output::cell(status.leader.as_ref()),
            status.cluster,
            self.client.api.server()
        )));
        if is_agreed || !question::can_ask() || question::agrees("Crash that leader?").await {
            return Ok(());
        }
        Err(Failure::error("nothing was done"))
    }

    async fn run(&self) -> Outcome {
        let status = self.status().await?;
        let leader = output::cell(status.leader.as_ref());
        let earlier = self.last_fact().await?;
        let nodes = status.nodes.len();
        self.say(&format!(
            "{nodes} nodes are up, the leader is {leader}. Submitting {JOBS} jobs, ten a second."
        ))?;
        let accepted = self.run_jobs(&leader).await;
        // Also after an error, the cluster is left as it was.
        self.switch(&leader, "resume").await?;
        let accepted = accepted?;
        let (record, names) = self.record(earlier).await?;
        let silent_ms = self.status().await?.leaders.first().and_then(|leader| leader.silent_ms);
        let receipt = Receipt::of(&accepted, &record, silent_ms);
        if self.client.json {
            output::json(&receipt)?;
        } else {
            output::line(&format!("Result, from the records of {}:", names.join(", ")))?;
            output::line(&format!("  {}", receipt::text(&receipt)))?;
        }
        match receipt::fault(&receipt) {
            Some(fault) => Err(Failure::error(fault)),
            None => {
                self.say("To try it yourself: understudy up, then stop a node on the page Cluster.")?;
                Ok(Exit::Ok)
            }
        }
    }

    /// Submits all jobs, stops the leader in between, and waits for the end of the jobs. Returns the ids that were acknowledged.
    async fn run_jobs(&self, leader: &str) -> Result<Vec<String>, Failure> {
        let deadline = Instant::now() + END_TIMEOUT;
        let mut interval = tokio::time::interval(JOB_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut submitted, mut accepted, mut has_stopped, mut successor) = (0, Vec::new(), false, None);
        let mut submissions = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(id) = submissions.next() => accepted.push(id?),
                _ = interval.tick() => {
                    if submitted < JOBS {
                        submitted += 1;
                        submissions.push(self.submit(submitted));
                    }
                    let done = self.show_progress().await?;
                    if done >= DEMO_DONE_BEFORE_STOP && !has_stopped {
                        has_stopped = true;
                        self.end_progress();
                        self.say(&format!("{done} of {JOBS} done. Now {leader} is stopped, which simulates a crash."))?;
                        self.switch(leader, "stop").await?;
                    }
                    if has_stopped && successor.is_none() {
                        successor = self.successor(leader).await;
                        if let Some(text) = &successor {
                            self.end_progress();
                            self.say(text)?;
                        }
                    }
                    if done == JOBS && accepted.len() == JOBS && successor.is_some() {
                        self.end_progress();
                        self.say(&format!("{done} of {JOBS} done."))?;
                        return Ok(accepted);
                    }
                    if Instant::now() >= deadline {
                        self.end_progress();
                        let seconds = END_TIMEOUT.as_secs();
                        return Err(Failure { exit: Exit::TimeOver, message: format!("after {seconds} s only {done} of {JOBS} jobs are done") });
                    }
                }
            }
        }
    }

    async fn submit(&self, number: usize) -> Result<String, Failure> {
        let labels = json!({"demo": self.run, "name": format!("demo {number}")});
        let body = json!({"class": "sleep", "payload": JOB_SECONDS, "labels": labels});
        let key = new_key()?;
        let request = ApiRequest::post("/api/v1/jobs", &key).body(&body).with_patience(PATIENCE);
        Ok(self.client.api.json::<Job>(request).await?.id)
    }

    /// Draws a tile for each job if a person is looking. Returns how many have succeeded.
    async fn show_progress(&self) -> Result<usize, Failure> {
        let path = format!("/api/v1/jobs?label=demo={}&limit={JOBS}", self.run);
        let Page::<Job> { items: jobs, .. } =
            self.client.api.json(ApiRequest::get(&path).with_patience(PATIENCE)).await?;
        let count = |state: &str| jobs.iter().filter(|job| job.state == state).count();
        let (done, running) = (count("succeeded"), count("running"));
        if std::io::stderr().is_terminal() && !self.client.json {
            let queued = jobs.len() - done - running;
            let tiles =
                ["■".repeat(done), "▪".repeat(running), "□".repeat(queued), "·".repeat(JOBS - jobs.len())];
            meter::redraw(&format!("  {}  {done} of {JOBS}", tiles.concat()));
        }
        Ok(done)
    }

    fn end_progress(&self) {
        if std::io::stderr().is_terminal() && !self.client.json {
            output::print_notice("");
        }
    }

    async fn status(&self) -> Result<Status, Failure> {
        Ok(self.client.api.json(ApiRequest::get("/api/v1/status").with_patience(PATIENCE)).await?)
    }

    /// Who leads after `former`, in words. `None`: nobody yet.
    async fn successor(&self, former: &str) -> Option<String> {
        let status = self.status().await.ok()?;
        let leader = status.leaders.first().filter(|leader| leader.name != former)?;
        let name = output::safe(&leader.name);
        Some(match leader.silent_ms {
            Some(silent_ms) => format!("{name} is the leader after {}.", receipt::seconds(silent_ms)),
            None => format!("{name} is the leader."),
        })
    }

    /// Stops or resumes a node.
    async fn switch(&self, node: &str, verb: &str) -> Result<(), Failure> {
        self.client.post::<NodeChange>(&format!("/api/v1/nodes/{node}/{verb}")).await.map(drop)
    }

    /// Number of the newest fact that any node knows.
    async fn last_fact(&self) -> Result<u64, Failure> {
        let mut last = 0;
        for node in &self.nodes {
            last = last.max(receipt::read(node, u64::MAX - 1).await?.0);
        }
        Ok(last)
    }

    /// The facts after this number, which all nodes must have alike. Also the names of the nodes.
    async fn record(&self, after: u64) -> Result<(Vec<LogLine>, Vec<String>), Failure> {
        let last = self.last_fact().await?;
        let deadline = Instant::now() + END_TIMEOUT;
        let (mut common, mut names): (Option<Vec<LogLine>>, Vec<String>) = (None, Vec::new());
        for node in &self.nodes {
            let facts = loop {
                match receipt::read_all(node, after, last).await {
                    Ok(facts) => break facts,
                    Err(Failure { message, .. }) if Instant::now() >= deadline => {
                        return Err(Failure::error(format!(
                            "reading the record on {}: {message}",
                            node.server()
                        )));
                    }
                    _ => tokio::time::sleep(JOB_INTERVAL).await,
                }
            };
            let status: Status = node.json(ApiRequest::get("/api/v1/status").with_patience(PATIENCE)).await?;
            names.push(output::safe(&status.node));
            if common.get_or_insert_with(|| facts.clone()) != &facts {
                return Err(Failure::error(format!(
                    "the record on {} differs from that on {}",
                    names[names.len() - 1],
                    names[0]
                )));
            }
        }
        Ok((common.unwrap_or_default(), names))
    }
}
