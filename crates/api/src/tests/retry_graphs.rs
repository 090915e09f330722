//! Retries by id, by filter and by batch, on random graphs of jobs.

use std::collections::BTreeMap;

use http_service::GuardedService;
use protocol::{Command, FailureReason, Job, JobId, JobState, Outcome, ParentsVerdict};
use serde_json::{Value, json};

use super::fake_node::{FakeNode, start_with_history};
use super::{Answer, JSON, call, get};

const SEEDS: u64 = 4;
/// Jobs before the batch, in it, and after it.
const JOBS_PER_PART: usize = 5;
const RETRY_CALLS: usize = 10;
const SMALL_LEDGER: u64 = 20;

/// The same numbers for the same seed.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}

/// What the test knows of a job, from the moment of its acceptance.
struct Run {
    id: JobId,
    retry_of: Option<JobId>,
    has_parents: bool,
    state: JobState,
    /// A second retry of one job always succeeds. Else a filter could select two runs of one job, which are retried in any order.
    must_succeed: bool,
}

/// A node with a graph of jobs. A first run has a name such as `j3`, and the retries of that are `j3.1` and `j3.2`.
struct Scenario {
    app: GuardedService,
    node: FakeNode,
    random: Random,
    batch: String,
    runs: BTreeMap<String, Run>,
    /// The names, in the order of acceptance.
    accepted: Vec<String>,
    other_jobs: u128,
    /// The calls, and what they have made.
    lines: Vec<String>,
}

fn id(value: &Value) -> JobId {
    value.as_str().unwrap().parse().unwrap()
}

impl Scenario {
    fn name(&self, id: JobId) -> String {
        let found = self.runs.iter().find(|(_, run)| run.id == id);
        found.map_or("batch".to_string(), |(name, _)| name.clone())
    }

    fn add(&mut self, name: String, job: &Job, must_succeed: bool) {
        let fields = &job.spec.extensions;
        let has_parents = !fields.after.is_empty();
        let run = Run { id: job.id, retry_of: fields.retry_of, has_parents, state: job.state, must_succeed };
        self.runs.insert(name.clone(), run);
        self.accepted.push(name);
    }

    /// A job that waits for up to two of these.
    fn random_job(&mut self, earlier: &[String]) -> Value {
        let mut after = BTreeMap::new();
        for _ in 0..self.random.below(3).min(earlier.len()) {
            let parent = &earlier[self.random.below(earlier.len())];
            let on = if self.random.below(6) == 0 { "ended" } else { "succeeded" };
            after.insert(parent, json!({"job": parent, "on": on}));
        }
        let after: Vec<Value> = after.into_values().collect();
        let labels = json!({"group": self.random.below(2).to_string()});
        json!({"class": "echo", "max_attempts": 1, "labels": labels, "after": after})
    }

    async fn post(&self, path: &str, body: &Value) -> Value {
        let answer = call(&self.app, &format!("POST /api/v1{path}"), &[JSON], body.to_string()).await;
        assert!(answer.status.is_success(), "{path}: {}", answer.text());
        answer.json()
    }

    async fn submit_graph(&mut self) {
        let mut ids: Vec<String> = Vec::new();
        self.submit_single_jobs(&mut ids).await;
        let (mut earlier, mut jobs) = (ids.clone(), Vec::new());
        for number in 0..JOBS_PER_PART {
            let mut job = self.random_job(&earlier);
            job["ref"] = json!(format!("r{number}"));
            earlier.push(format!("#r{number}"));
            jobs.push(job);
        }
        let made = self.post("/jobs/batch", &json!({"jobs": jobs})).await;
        self.batch = id(&made["batch"]).to_string();
        ids.extend(made["ids"].as_array().unwrap().iter().map(|job| id(job).to_string()));
        self.submit_single_jobs(&mut ids).await;
        for (number, job) in ids.iter().enumerate() {
            let job = self.node.view().ledger.job(job.parse().unwrap()).unwrap();
            self.add(format!("j{number}"), &job, false);
        }
    }

    async fn submit_single_jobs(&mut self, ids: &mut Vec<String>) {
        for _ in 0..JOBS_PER_PART {
            let job = self.random_job(ids);
            ids.push(id(&self.post("/jobs", &job).await["id"]).to_string());
        }
    }

    /// Ends all jobs, and then so many others that a small ledger has forgotten them.
    fn end_all(&mut self) {
        while self.runs.values().any(|run| !run.state.is_terminal()) {
            for run in self.runs.values_mut().filter(|run| !run.state.is_terminal()) {
                let failure = Outcome::failure(FailureReason::Exit, "exit code 1".to_string());
                match self.node.view().ledger.state(run.id).unwrap() {
                    JobState::Blocked => drop(self.node.apply(vec![Command::Ready { job: run.id }])),
                    JobState::Queued => match if run.must_succeed { 0 } else { self.random.below(8) } {
                        0..=3 => self.node.run(run.id, b""),
                        4 => drop(self.node.apply(vec![Command::Cancel { job: run.id }])),
                        _ => {
                            self.node.assign(run.id);
                            self.node.finish(run.id, failure);
                        }
                    },
                    _ => {}
                }
                run.state = self.node.view().ledger.state(run.id).unwrap();
            }
        }
        for _ in 0..SMALL_LEDGER {
            self.other_jobs += 1;
            let job = self.node.accept(self.other_jobs, "sleep", b"");
            self.node.run(job, b"");
        }
    }

    fn retries_of(&self, id: JobId) -> Vec<JobId> {
        let runs = self.accepted.iter().map(|name| &self.runs[name]);
        runs.filter(|run| run.retry_of == Some(id)).map(|run| run.id).collect()
    }

    /// A retry, as its path and as it reads with names.
    fn random_call(&mut self) -> Option<(String, String)> {
        let verb = ["retry", "retry", "resubmit", "resubmit?dependents=0"][self.random.below(4)];
        match self.random.below(4) {
            0 => {
                let verb = verb.split('?').next().unwrap();
                Some((format!("/batches/{}/{verb}", self.batch), format!("batch {verb}")))
            }
            1 => {
                let filter =
                    ["state=failed", "class=echo", "label=group=0", "label=group=1"][self.random.below(4)];
                let path = format!("/jobs/{verb}{}{filter}", if verb.contains('?') { '&' } else { '?' });
                Some((path.clone(), path))
            }
            _ => {
                let mut names = Vec::new();
                for (name, run) in self.runs.iter().filter(|(_, run)| run.state != JobState::Succeeded) {
                    let is_first_without_parents = run.retry_of.is_none() && !run.has_parents;
                    if is_first_without_parents || self.retries_of(run.id).is_empty() {
                        names.push(name);
                    }
                }
                let name = *names.get(self.random.below(names.len().max(1)))?;
                Some((format!("/jobs/{}/{verb}", self.runs[name].id), format!("{name} {verb}")))
            }
        }
    }

    /// Makes one call, and notes the new jobs with their parents.
    async fn retry(&mut self) {
        let Some((path, text)) = self.random_call() else { return };
        let (line, before) = (format!("POST /api/v1{path}"), self.node.view().ledger.last_order());
        let key = format!("call {}", self.lines.len());
        let headers = [JSON, ("idempotency-key", &key)];
        let answer = self.call_with_leader(&line, &headers).await;
        assert!(matches!(answer.status.as_u16(), 200 | 201 | 409), "{text}: {}", answer.text());
        let ledger = self.node.view().ledger;
        let made: Vec<_> = ledger.newest(None).take_while(|job| job.order > before).collect();
        assert_eq!(made.len() as u64, ledger.last_order() - before);
        for job in made.iter().rev() {
            let old = job.spec.extensions.retry_of.unwrap();
            let number = self.retries_of(old).len() + 1;
            assert!(
                number == 1 || path.contains(&old.to_string()),
                "{text} repeats {} again",
                self.name(old)
            );
            assert_ne!(self.runs[&self.name(old)].state, JobState::Succeeded, "{text}");
            self.add(format!("{}.{number}", self.name(old)), job, number > 1);
        }
        let mut described: Vec<String> = made.iter().map(|job| self.describe(job)).collect();
        described.sort();
        self.lines.push(format!("{text}: {} {described:?}", answer.status.as_u16()));
        self.call_with_leader(&line, &headers).await;
        assert_eq!(self.node.view().ledger.last_order(), ledger.last_order(), "{text} was repeated");
    }

    /// Meanwhile fails the jobs whose parents have failed, as a leader does. A retry waits for that.
    async fn call_with_leader(&self, line: &str, headers: &[(&str, &str)]) -> Answer {
        let mut events = self.node.handle.events.subscribe();
        let mut answer = std::pin::pin!(call(&self.app, line, headers, "{}"));
        loop {
            let ledger = self.node.view().ledger;
            for job in ledger.blocked() {
                if ledger.parents_verdict(ledger.spec(job).unwrap()) == ParentsVerdict::Broken {
                    self.node.apply(vec![Command::Ready { job }]);
                }
            }
            tokio::select! {
                answer = &mut answer => return answer,
                _ = events.recv() => {}
            }
        }
    }

    fn describe(&self, job: &Job) -> String {
        let fields = &job.spec.extensions;
        let mut parents: Vec<String> = fields.after.iter().map(|parent| self.name(parent.job)).collect();
        parents.sort();
        let warning = if fields.warnings.is_empty() { "" } else { " with a warning" };
        format!("{} after {}{warning}", self.name(job.id), parents.join("+"))
    }

    /// Checks what the views say about the runs of each job.
    async fn check_views(&self) {
        let ids: Vec<String> = self.runs.values().map(|run| run.id.to_string()).collect();
        let waited = self.post("/jobs/wait", &json!({"ids": ids})).await;
        let list = get(&self.app, "/api/v1/jobs?class=echo&limit=500").await.json();
        let summary = get(&self.app, "/api/v1/jobs/summary?class=echo&limit=500").await.json();
        let summarized = summary["groups"].as_array().unwrap().last().unwrap();
        for (name, run) in &self.runs {
            let retries: Vec<String> = self.retries_of(run.id).iter().rev().map(JobId::to_string).collect();
            let listed = get(&self.app, &format!("/api/v1/jobs/{}/retries", run.id)).await.json();
            assert_eq!(listed["ids"], json!(retries), "{name}");
            let first = name.split_once('.').map(|(first, _)| self.runs[first].id.to_string());
            let alone = get(&self.app, &format!("/api/v1/jobs/{}", run.id)).await.json();
            let among = |page: &Value| {
                let mut jobs = page["items"].as_array().unwrap().iter();
                jobs.find(|job| id(&job["id"]) == run.id).unwrap().clone()
            };
            for job in [alone, among(&waited), among(&list), among(summarized)] {
                assert_eq!(
                    json!([job["first_run"], job["retried_as"]]),
                    json!([first, retries.first()]),
                    "{name}"
                );
            }
        }
    }
}

async fn play(seed: u64, ended_jobs: u64) -> Scenario {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), ended_jobs).await;
    let mut scenario = Scenario {
        app,
        node,
        random: Random(seed),
        batch: String::new(),
        runs: BTreeMap::new(),
        accepted: Vec::new(),
        other_jobs: 0,
        lines: Vec::new(),
    };
    scenario.submit_graph().await;
    scenario.end_all();
    for _ in 0..RETRY_CALLS {
        scenario.retry().await;
        scenario.end_all();
    }
    scenario.check_views().await;
    scenario.node.handle.history.now().unwrap().close().await;
    scenario
}

#[tokio::test]
async fn random_retries_make_the_same_jobs_however_few_the_ledger_keeps() {
    for seed in 0..SEEDS {
        let (large, small) = (play(seed, 10_000).await, play(seed, SMALL_LEDGER).await);
        assert_eq!(small.lines, large.lines, "seed {seed}");
    }
}
