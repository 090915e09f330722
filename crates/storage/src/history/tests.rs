//! Compares the job history with a simple model in memory. After a crash at any moment, a replay must restore the same content,
//! and each page must equal a part of the list of all jobs.

mod answers;
mod batches;
mod corrected;
mod ends;
mod filling;
mod printed;
mod released;
mod stored_files;
mod stories;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use master::LedgerLimits;
use proptest::prelude::*;
use protocol::{
    Boot, ClusterChange, Command, CommandBatch, Fact, FailureReason, ForwardId, Job, JobId, JobSpec,
    JobState, Member, NodeId, Outcome, submit,
};
use tempfile::TempDir;

use super::*;
use crate::history::search::list_jobs;
use filter::JobFilter;

const ME: NodeId = NodeId(1);
const CLUSTER: ClusterId = ClusterId(7);
/// Ended jobs that the ledger of these tests holds.
const LEDGER_JOBS: u64 = 3;

/// The model: a ledger, all results of its log entries, and all jobs in their final state.
struct Model {
    ledger: Ledger,
    number: u64,
    batches: Vec<HistoryBatch>,
    ended: BTreeMap<u64, Arc<Job>>,
    facts: Vec<Arc<Fact>>,
    /// A fixed wall time for new entries, if set.
    stopped_ms: Option<u64>,
}

impl Model {
    fn new() -> Self {
        let limits = LedgerLimits { ended_jobs: LEDGER_JOBS, facts: 1, ..LedgerLimits::default() };
        let mut model = Self {
            ledger: Ledger::with_limits(limits),
            number: 0,
            batches: Vec::new(),
            ended: BTreeMap::new(),
            facts: Vec::new(),
            stopped_ms: None,
        };
        let at = |port: u16| format!("127.0.0.1:{port}");
        let me = Member {
            id: ME,
            number: 0,
            boot: Boot(1),
            name: "n1".into(),
            http: at(1),
            link: at(2),
            broker: at(3),
        };
        model.entry(vec![
            Command::Configure(ClusterChange::Member(me)),
            Command::Configure(ClusterChange::Open),
        ]);
        model
    }

    fn entry(&mut self, commands: Vec<Command>) {
        let index = self.ledger.applied() + 1;
        let wall_ms = self.stopped_ms.unwrap_or(index * 1_000);
        let entry = CommandBatch { clock_ms: index * 1_000, wall_ms, term: 1, commands };
        let mut batch = HistoryBatch { applied: index, ..HistoryBatch::default() };
        for effect in self.ledger.apply(index, &entry) {
            let master::Effect::Fact(fact) = effect else { continue };
            let job = fact.kind.job().and_then(|id| self.ledger.job(id));
            batch.add_fact(&fact, job.as_ref());
            if let Some(job) = job.filter(|job| job.state.is_terminal()) {
                self.ended.insert(job.order, job);
            }
            if let protocol::FactKind::Forgotten { upto } = fact.kind {
                self.ended.retain(|_, job| job.ending.is_some_and(|ending| ending.number > upto));
            }
            self.facts.push(fact);
        }
        (batch.last_end, batch.last_fact) = (self.ledger.last_end(), self.ledger.last_fact());
        self.batches.push(batch);
    }

    fn submit(&mut self, id: u128, spec: JobSpec) -> JobId {
        self.number += 1;
        let origin = ForwardId { gateway: ME, boot: Boot(1), number: self.number, floor: self.number };
        let job = JobId(id);
        self.entry(vec![Command::Submit {
            job,
            spec: Arc::new(spec),
            key: None,
            fingerprint: [0; 32],
            origin,
        }]);
        job
    }

    fn assign(&mut self, job: JobId) {
        self.entry(vec![Command::Assign { job, attempt: 1, node: ME, boot: Boot(1) }]);
    }

    fn finish(&mut self, job: JobId, outcome: Outcome) {
        self.entry(vec![Command::Finish { job, attempt: 1, node: ME, outcome: Arc::new(outcome) }]);
    }

    /// Runs a job that succeeds.
    fn run(&mut self, id: u128, spec: JobSpec) {
        let job = self.submit(id, spec);
        self.assign(job);
        self.finish(job, Outcome::success(Bytes::from(format!("out {id}"))));
    }

    /// All jobs, newest first: open ones from the ledger, ended ones from the model.
    fn all(&self) -> Vec<Arc<Job>> {
        let open = self.ledger.newest(None).filter(|job| !job.state.is_terminal());
        let mut all: BTreeMap<u64, Arc<Job>> = open.map(|job| (job.order, job)).collect();
        all.extend(self.ended.clone());
        all.into_values().rev().collect()
    }
}

async fn open(folder: &Path) -> History {
    History::open(folder, CLUSTER).await.unwrap()
}

/// Waits until everything up to this log entry is in the tables.
async fn wait_written(history: &History, applied: u64) {
    let mut progress = history.progress();
    let arrived = progress.wait_for(|progress| progress.applied >= applied);
    let arrived = tokio::time::timeout(Duration::from_secs(30), arrived).await;
    arrived.unwrap_or_else(|_| panic!("not written: {:?}", history.last_error())).unwrap();
}

fn push_all(model: &mut Model, history: &History) {
    model.batches.drain(..).for_each(|batch| assert!(!history.push(batch), "it is not full"));
}

async fn list(
    model: &Model,
    history: &History,
    filter: &JobFilter,
    below: Option<u64>,
    limit: usize,
) -> crate::history::search::JobPage {
    list_jobs(model.ledger.clone(), Some(history.clone()), filter.clone(), below, limit).await.unwrap()
}

/// Reads all pages of a list.
async fn pages(model: &Model, history: &History, filter: &JobFilter, limit: usize) -> Vec<Arc<Job>> {
    let (mut found, mut below) = (Vec::new(), None);
    loop {
        let page = list(model, history, filter, below, limit).await;
        assert!(page.jobs.len() <= limit);
        found.extend(page.jobs.into_iter().map(|listed| listed.job));
        below = page.next;
        if below.is_none() {
            return found;
        }
    }
}

/// Compares jobs and facts with the model, by list, id and number.
async fn assert_same(model: &Model, history: &History) {
    // Lists cut long data, so only these fields are compared.
    let sketch = |job: &Arc<Job>| (job.order, job.id, job.state, job.rev, job.ending);
    let listed = pages(model, history, &JobFilter::default(), 7).await;
    assert!(listed.iter().map(sketch).eq(model.all().iter().map(sketch)), "each once, the newest first");
    for job in model.ended.values() {
        let found = history.job(job.id).await.unwrap();
        assert!(found.as_ref() == Some(job), "{} is as it ended", job.id);
    }
    let facts = history.facts_after(0, usize::MAX).await.unwrap();
    assert!(facts.facts.iter().eq(model.facts.iter().map(|fact| &**fact)), "facts without a hole");
    assert_eq!(history.progress().borrow().missing, []);
}

fn labelled(class: &str, labels: &[(&str, &str)]) -> JobSpec {
    let mut spec = submit::defaults(class);
    spec.labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    spec
}

#[tokio::test]
async fn what_has_left_the_ledger_is_found_by_id_and_in_lists() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let waits = model.submit(1, labelled("waits", &[]));
    for id in 2..=30 {
        model.run(id, labelled("echo", &[("n", "x")]));
    }
    push_all(&mut model, &history);
    assert!(!model.ledger.holds(JobId(2)) && model.ledger.holds(waits));
    // Also before anything is written, when the data is only in the backlog.
    assert_same(&model, &history).await;
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(history.backlog_bytes(), 0);
    assert_same(&model, &history).await;
    assert_eq!(history.job(JobId(99)).await.unwrap(), None);
    let facts = history.facts_of(JobId(2), history.job(JobId(2)).await.unwrap().as_deref(), 9).await.unwrap();
    assert_eq!(facts.len(), 3, "accepted, assigned, finished: {facts:?}");
    history.close().await;
}

#[tokio::test]
async fn a_late_result_changes_the_row_of_its_job() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let job = model.submit(1, labelled("echo", &[]));
    model.assign(job);
    model.entry(vec![Command::Cancel { job }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    model.finish(job, Outcome::failure(FailureReason::Exit, "late".into()));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let found = history.job(job).await.unwrap().unwrap();
    assert_eq!((found.state, found.attempts[0].reason), (JobState::Cancelled, Some(FailureReason::Exit)));
    assert_same(&model, &history).await;
    history.close().await;
}

#[tokio::test]
async fn what_is_forgotten_is_gone_with_its_labels_and_facts() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    for id in 1..=20 {
        model.run(id, labelled("echo", &[("n", "x")]));
    }
    model.entry(vec![Command::Forget { after: 0, upto: 15 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let by_label = JobFilter { labels: vec![("n".into(), "x".into())], ..JobFilter::default() };
    assert_eq!(pages(&model, &history, &by_label, 4).await.len(), 5);
    assert_eq!(history.job(JobId(15)).await.unwrap(), None);
    let labels: i64 =
        sqlx::query_scalar("SELECT count(*) FROM labels").fetch_one(&history.0.pool).await.unwrap();
    assert_eq!((labels, history.first_fact().await.unwrap()), (5, Some(2 + 15 * 3 + 1)));
    let page = history.facts_after(0, 1).await.unwrap();
    assert_eq!(
        (page.start, page.facts[0].number),
        (48, 48),
        "a reader from before goes on with what is kept"
    );
    history.close().await;
}

#[tokio::test]
async fn a_replay_after_a_cut_at_any_moment_makes_the_same_rows() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    for id in 1..=400 {
        model.run(id, labelled(if id % 3 == 0 { "hash" } else { "echo" }, &[("n", "x")]));
        if id == 200 {
            model.entry(vec![Command::Forget { after: 0, upto: 50 }]);
        }
    }
    // Copies of the files taken during writing are like those that remain after a kill.
    let mut copies = Vec::new();
    for (n, batch) in model.batches.iter().enumerate() {
        history.push(batch.clone());
        if n % 150 == 149 {
            let copy = TempDir::new().unwrap();
            std::fs::create_dir(copy.path().join("archive")).unwrap();
            // SQLite's log is copied before its database file. The copies are not of the same moment, and a file that is newer
            // than its log would be unusable.
            for name in ["archive/history.sqlite-wal", "archive/history.sqlite"] {
                std::fs::copy(folder.path().join(name), copy.path().join(name)).unwrap();
            }
            copies.push(copy);
            tokio::task::yield_now().await;
        }
    }
    history.close().await;
    let ends: Vec<u64> = model.ended.keys().copied().collect();
    for copy in copies {
        let history = open(copy.path()).await;
        let applied = history.progress().borrow().applied;
        for batch in &model.batches {
            assert!(!history.push(batch.clone()));
        }
        wait_written(&history, model.ledger.applied()).await;
        let found = pages(&model, &history, &JobFilter::default(), 100).await;
        assert_eq!(found, model.all(), "cut at entry {applied}");
        assert_eq!(history.progress().borrow().missing, [], "cut at entry {applied}");
        history.close().await;
    }
    assert_eq!(ends.len(), 350);
}

#[tokio::test]
async fn what_is_told_to_be_durable_is_in_the_file_itself() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    (1..=50).for_each(|id| model.run(id, labelled("echo", &[])));
    push_all(&mut model, &history);
    let applied = model.ledger.applied();
    assert!(history.progress().borrow().durable < applied, "nothing is safe before it is synced");
    let mut progress = history.progress();
    let durable = progress.wait_for(|progress| progress.durable >= applied);
    tokio::time::timeout(Duration::from_secs(30), durable).await.unwrap().unwrap();
    // After a power failure SQLite's log may be missing. Durable data does not need it.
    let copy = TempDir::new().unwrap();
    std::fs::create_dir(copy.path().join("archive")).unwrap();
    std::fs::copy(folder.path().join(DATABASE_FILE), copy.path().join(DATABASE_FILE)).unwrap();
    let after = open(copy.path()).await;
    assert_eq!(after.progress().borrow().applied, applied);
    assert_same(&model, &after).await;
    after.close().await;
    history.close().await;
}

#[tokio::test]
async fn what_a_snapshot_jumped_over_is_known_to_be_missing() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    (1..=10).for_each(|id| model.run(id, labelled("echo", &[])));
    push_all(&mut model, &history);
    (11..=30).for_each(|id| model.run(id, labelled("echo", &[])));
    model.batches.clear();
    history.restored(&model.ledger);
    model.run(31, labelled("echo", &[]));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let missing = history.progress().borrow().missing.clone();
    let ends: Vec<(u64, u64)> = missing
        .iter()
        .filter(|h| h.kind == crate::history::missing_ranges::SequenceKind::Ends)
        .map(|h| (h.first, h.last))
        .collect();
    // The ledger removes old jobs when an entry begins, so that it still holds one more.
    assert_eq!(ends, [(11, 30 - LEDGER_JOBS - 1)]);
    assert_eq!(history.job(JobId(30)).await.unwrap().map(|job| job.id), Some(JobId(30)));
    history.close().await;
    let again = open(folder.path()).await;
    assert_eq!(again.progress().borrow().missing, missing, "that outlives a restart");
    again.close().await;
}

#[tokio::test]
async fn another_clusters_archive_is_refused_by_name() {
    let folder = TempDir::new().unwrap();
    open(folder.path()).await.close().await;
    let other = History::open(folder.path(), ClusterId(8)).await;
    let text = other.unwrap_err().to_string();
    assert!(text.contains("history.sqlite") && text.contains("another cluster"), "{text}");
}

#[tokio::test]
async fn a_damaged_file_is_refused_with_advice() {
    let folder = TempDir::new().unwrap();
    std::fs::create_dir(folder.path().join("archive")).unwrap();
    std::fs::write(folder.path().join(DATABASE_FILE), vec![b'x'; 10_000]).unwrap();
    let text = History::open(folder.path(), CLUSTER).await.unwrap_err().to_string();
    assert!(text.contains("history.sqlite") && text.contains("move it away"), "{text}");
}

/// A step of a generated history.
#[derive(Clone, Debug)]
enum Step {
    Submit { class: u8, submitter: u8, label: u8 },
    Run(u8),
    Cancel(u8),
    Fail(u8),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let submit = (0_u8..3, 0_u8..3, 0_u8..4);
    let step = prop_oneof![
        4 => submit.prop_map(|(class, submitter, label)| Step::Submit { class, submitter, label }),
        2 => any::<u8>().prop_map(Step::Run),
        1 => any::<u8>().prop_map(Step::Cancel),
        1 => any::<u8>().prop_map(Step::Fail),
    ];
    prop::collection::vec(step, 1..120)
}

fn filters() -> impl Strategy<Value = JobFilter> {
    let states = prop::collection::vec(prop::sample::select(JobState::ALL.to_vec()), 0..3);
    let word = |words: &'static [&'static str]| prop::option::of(prop::sample::select(words));
    let text = word(&["", "class-1", "anna", "k=2", "Ü", "\n", "nowhere"]);
    let time = || prop::option::weighted(0.2, 0..250_000_u64);
    let names = (word(&["anna", ""]), word(&["bert", ""]));
    let words = (word(&["Class-0", "Class-1"]), names, word(&["1", "2"]), text);
    (states, words, time(), time()).prop_map(|(states, (class, names, label, text), from_ms, to_ms)| {
        let (submitter, user) = names;
        JobFilter {
            states,
            class: class.map(str::to_string),
            labels: label.map(|value| ("k".to_string(), value.to_string())).into_iter().collect(),
            submitter: submitter.map(str::to_string),
            user: user.map(str::to_string),
            texts: text.map(str::to_lowercase).into_iter().collect(),
            from_ms,
            to_ms,
            ..JobFilter::default()
        }
    })
}

fn apply_steps(model: &mut Model, steps: &[Step]) {
    let mut open: Vec<JobId> = Vec::new();
    let take =
        |open: &mut Vec<JobId>, n: u8| (!open.is_empty()).then(|| open.remove(n as usize % open.len()));
    for (id, step) in steps.iter().enumerate() {
        match step {
            Step::Submit { class, submitter, label } => {
                let mut spec = labelled(&format!("Class-{class}"), &[]);
                spec.submitter = ["", "anna", "Ünal"][*submitter as usize].to_string();
                spec.extensions.user = ["", "bert"][(submitter + class) as usize % 2].to_string();
                spec.max_attempts = 1;
                if *label > 0 {
                    spec.labels.insert("k".into(), label.to_string());
                }
                open.push(model.submit(1_000 - id as u128, spec));
            }
            Step::Run(n) => {
                if let Some(job) = take(&mut open, *n) {
                    model.assign(job);
                    model.finish(job, Outcome::success(Bytes::from_static(b"out")));
                }
            }
            Step::Fail(n) => {
                if let Some(job) = take(&mut open, *n) {
                    model.assign(job);
                    model.finish(job, Outcome::failure(FailureReason::Exit, "no".into()));
                }
            }
            Step::Cancel(n) => {
                if let Some(job) = take(&mut open, *n) {
                    model.entry(vec![Command::Cancel { job }]);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    /// For any page size and filter, all pages together equal the filtered list of all jobs, without repetition. Part of the
    /// jobs is written, part is in the backlog, and part is only in the ledger.
    #[test]
    fn paging_is_a_walk_over_all_jobs(
        steps in steps(), filters in prop::collection::vec(filters(), 1..4), limit in 1_usize..9, cut in 0_usize..100,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let folder = TempDir::new().unwrap();
            let (mut model, history) = (Model::new(), open(folder.path()).await);
            apply_steps(&mut model, &steps);
            let written_first = model.batches.len() * cut / 100;
            let rest = model.batches.split_off(written_first);
            let index = model.batches.last().map_or(0, |batch| batch.applied);
            push_all(&mut model, &history);
            if model.facts.iter().any(|fact| fact.rev.index <= index) {
                wait_written(&history, index).await;
            }
            model.batches = rest;
            push_all(&mut model, &history);
            for filter in &filters {
                let expected: Vec<Arc<Job>> = model.all().into_iter().filter(|job| filter.matches(job)).collect();
                let found = pages(&model, &history, filter, limit).await;
                assert_eq!(found, expected, "{filter:?}");
            }
            history.close().await;
        });
    }
}
