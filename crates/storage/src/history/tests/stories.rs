//! Facts in blocks: each is returned once and in order, and all facts about one job are found.

use protocol::{FactKind, LossCause};

use super::*;

/// The facts about one job according to the model.
fn expected_facts(model: &Model, job: JobId) -> Vec<Fact> {
    model.facts.iter().filter(|fact| fact.kind.job() == Some(job)).map(|fact| Fact::clone(fact)).collect()
}

async fn assert_job_facts(model: &Model, history: &History, jobs: &[JobId]) {
    for job in model.all().into_iter().filter(|job| jobs.contains(&job.id)) {
        let facts = history.facts_of(job.id, Some(&job), usize::MAX).await.unwrap();
        assert_eq!(facts, expected_facts(model, job.id), "{job:?}");
        let newest = history.facts_of(job.id, Some(&job), 2).await.unwrap();
        assert_eq!(newest, facts[facts.len().saturating_sub(2)..], "the newest ones");
    }
}

/// Number of blocks, and number of facts in them.
async fn blocks(history: &History) -> (i64, i64) {
    let sql = "SELECT count(*), coalesce(sum(last - first + 1), 0) FROM fact_blocks";
    sqlx::query_as(sql).fetch_one(&history.0.pool).await.unwrap()
}

fn submit_all(model: &mut Model, ids: std::ops::RangeInclusive<u128>) {
    let submits = ids.map(|id| {
        model.number += 1;
        let origin = ForwardId { gateway: ME, boot: Boot(1), number: model.number, floor: model.number };
        let spec = Arc::new(labelled("echo", &[]));
        Command::Submit { job: JobId(id), spec, key: None, fingerprint: [0; 32], origin }
    });
    let submits = submits.collect();
    model.entry(submits);
}

#[tokio::test]
async fn the_story_of_a_job_is_whole_whatever_happened_to_it() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    // A thousand jobs with the same wall time fill several blocks.
    submit_all(&mut model, 1..=1_000);
    let assign = |job, attempt| Command::Assign { job, attempt, node: ME, boot: Boot(1) };
    let lost = |job, attempt| Command::Requeue { job, attempt, cause: LossCause::Silent };
    let finish = |job, attempt| {
        let outcome = Arc::new(Outcome::success(Bytes::from_static(b"out")));
        Command::Finish { job, attempt, node: ME, outcome }
    };
    let [lucky, often, late, never] = [3, 300, 700, 999].map(JobId);
    model.entry([lucky, often, late].map(|job| assign(job, 1)).into());
    model.entry(vec![finish(lucky, 1), lost(often, 1), Command::Cancel { job: late }]);
    model.entry(vec![assign(often, 2), Command::Expire { job: never, reason: FailureReason::Expired }]);
    model.entry(vec![finish(late, 1)]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let some = [lucky, often, late, never, JobId(1), JobId(500), JobId(1_000)];
    assert_job_facts(&model, &history, &some).await;
    model.entry(vec![finish(often, 2)]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let counts = [often, late].map(|job| expected_facts(&model, job).len());
    assert_eq!(counts, [5, 4], "lost and run again; cancelled, and a result after that");
    assert_job_facts(&model, &history, &some).await;
    history.close().await;
}

#[tokio::test]
async fn facts_are_few_blocks_and_told_in_pages_without_a_hole() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    submit_all(&mut model, 1..=700);
    (701..=900).for_each(|id| model.run(id, labelled("echo", &[])));
    let last = model.ledger.last_fact();
    let mut whole =
        HistoryBatch { applied: model.ledger.applied(), last_fact: last, ..HistoryBatch::default() };
    model.facts.iter().for_each(|fact| whole.add_fact(fact, None));
    whole.last_end = model.ledger.last_end();
    model.ended.values().for_each(|job| whole.put(Arc::clone(job)));
    history.push(whole);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(blocks(&history).await, (last.div_ceil(limits::BLOCK_FACTS as u64) as i64, last as i64));
    let (mut after, mut pages) = (0, Vec::new());
    while let found = history.facts_after(after, 97).await.unwrap().facts
        && !found.is_empty()
    {
        assert!(found.len() <= 97);
        after += found.len() as u64;
        pages.extend(found);
    }
    assert!(pages.iter().eq(model.facts.iter().map(|fact| &**fact)));
    history.close().await;
}

#[tokio::test]
async fn what_is_told_twice_is_written_once() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    (1..=20).for_each(|id| model.run(id, labelled("echo", &[])));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let before = blocks(&history).await;
    history.restored(&model.ledger);
    model.run(21, labelled("echo", &[]));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(blocks(&history).await.1, before.1 + 3);
    assert_same(&model, &history).await;
    history.close().await;
}

#[tokio::test]
async fn rows_of_an_earlier_version_are_told_with_the_blocks() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    (1..=10).for_each(|id| model.run(id, labelled("echo", &[])));
    let half_run = model.submit(11, labelled("echo", &[]));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let (first, kept) = (history.first_fact().await.unwrap(), model.facts.len());
    history.close().await;
    // Converts the table to the format used before blocks existed.
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(folder.path().join(DATABASE_FILE));
    let earlier = SqlitePool::connect_with(options).await.unwrap();
    sqlx::query("DELETE FROM fact_blocks").execute(&earlier).await.unwrap();
    for fact in &model.facts {
        sqlx::query("INSERT INTO facts (number, job, fact) VALUES (?, ?, ?)")
            .bind(fact.number as i64)
            .bind(fact.kind.job().map(tables::key))
            .bind(protocol::codec::encode(&**fact))
            .execute(&earlier)
            .await
            .unwrap();
    }
    earlier.close().await;
    let history = open(folder.path()).await;
    model.assign(half_run);
    model.finish(half_run, Outcome::success(Bytes::from_static(b"out")));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!((blocks(&history).await.1, model.facts.len()), (2, kept + 2));
    assert_eq!(history.first_fact().await.unwrap(), first);
    assert_same(&model, &history).await;
    assert_job_facts(&model, &history, &(1..=11).map(JobId).collect::<Vec<_>>()).await;
    model.entry(vec![Command::Forget { after: 0, upto: 5 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(history.first_fact().await.unwrap(), Some(2 + 5 * 3 + 1));
    history.close().await;
}

/// Opens a second connection that can write to the tables.
async fn other_writer(folder: &Path) -> sqlx::SqliteConnection {
    use sqlx::ConnectOptions as _;
    sqlx::sqlite::SqliteConnectOptions::new().filename(folder.join(DATABASE_FILE)).connect().await.unwrap()
}

#[tokio::test]
async fn where_time_stands_still_a_story_is_found_by_its_marks() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    model.run(1, labelled("echo", &[]));
    // The clock of a leader was far ahead.
    model.stopped_ms = Some(1_000_000_000);
    (2..=60).for_each(|id| model.run(id, labelled("echo", &[])));
    model.stopped_ms = None;
    let mut write = other_writer(folder.path()).await;
    for fact in &model.facts {
        facts::put(&mut write, &[fact]).await.unwrap();
    }
    let marks: i64 =
        sqlx::query_scalar("SELECT count(*) FROM fact_marks").fetch_one(&mut write).await.unwrap();
    assert_eq!(marks, 59 * 3 - limits::MOMENT_BLOCKS as i64, "those after the first blocks of that time");
    let jobs: Vec<JobId> = (1..=60).map(JobId).collect();
    assert_job_facts(&model, &history, &jobs).await;
    history.close().await;
}

#[tokio::test]
async fn a_write_of_an_earlier_start_that_comes_late_doubles_nothing() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join(DATABASE_FILE);
    let mut model = Model::new();
    (1..=20).for_each(|id| model.run(id, labelled("echo", &[])));
    let (mut late, _) = tables::open(&path, CLUSTER).await.unwrap();
    let (mut present, pool) = tables::open(&path, CLUSTER).await.unwrap();
    let batches: Vec<Arc<HistoryBatch>> = model.batches.iter().cloned().map(Arc::new).collect();
    let (some, all) = (&batches[..30], &batches[..]);
    let applied = |batches: &[Arc<HistoryBatch>]| batches.last().unwrap().applied;
    late.write(some, applied(some)).await.unwrap();
    present.write(all, applied(all)).await.unwrap();
    late.write(some, applied(some)).await.unwrap();
    let sql = "SELECT sum(last - first + 1) FROM fact_blocks";
    let written: i64 = sqlx::query_scalar(sql).fetch_one(&pool).await.unwrap();
    assert_eq!((written, present.missing()), (model.facts.len() as i64, &[][..]));
    late.close().await;
    present.close().await;
}

#[tokio::test]
async fn a_damaged_row_keeps_facts_longer_and_nothing_else_waits() {
    let folder = TempDir::new().unwrap();
    let log = logdb::diagnostics::shared_log();
    let history = History::open(folder.path(), CLUSTER).await.unwrap();
    let mut model = Model::new();
    (1..=20).for_each(|id| model.run(id, labelled("echo", &[])));
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let mut write = other_writer(folder.path()).await;
    sqlx::query("UPDATE jobs SET head = x'00' WHERE ended = 5").execute(&mut write).await.unwrap();
    model.entry(vec![Command::Forget { after: 0, upto: 5 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!((history.job(JobId(5)).await.unwrap(), history.first_fact().await.unwrap()), (None, Some(1)));
    let is_logged = log.after(0, usize::MAX).iter().any(|line| line.message.contains("is damaged"));
    assert!(is_logged, "{:?}", log.newest(9));
    model.entry(vec![Command::Forget { after: 5, upto: 6 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(history.first_fact().await.unwrap(), Some(2 + 6 * 3 + 1), "the next time they go");
    history.close().await;
}

#[tokio::test]
async fn marks_of_forgotten_jobs_are_gone_and_of_others_not() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    for id in 1..=4 {
        let job = model.submit(id, labelled("echo", &[]));
        model.assign(job);
        model.entry(vec![Command::Requeue { job, attempt: 1, cause: LossCause::Silent }]);
        model.entry(vec![Command::Cancel { job }]);
    }
    model.entry(vec![Command::Forget { after: 0, upto: 3 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    let marks: Vec<Vec<u8>> =
        sqlx::query_scalar("SELECT job FROM fact_marks").fetch_all(&history.0.pool).await.unwrap();
    assert_eq!(marks, [tables::key(JobId(4))]);
    let fourth = history.job(JobId(4)).await.unwrap().unwrap();
    let facts = history.facts_of(fourth.id, Some(&fourth), 9).await.unwrap();
    assert_eq!(facts, expected_facts(&model, JobId(4)));
    assert!(matches!(facts[2].kind, FactKind::Requeued { .. }));
    history.close().await;
}

/// More rows than one statement takes, twice: the statement for a full chunk is prepared once and reused.
#[tokio::test]
async fn many_jobs_that_end_at_once_are_all_there_each_with_its_own_result() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    for ids in [1..=1_234, 2_001..=3_100] {
        submit_all(&mut model, ids.clone());
        let assign = |id| Command::Assign { job: JobId(id), attempt: 1, node: ME, boot: Boot(1) };
        model.entry(ids.clone().map(assign).collect());
        let finish = |id: u128| {
            // Every hundredth output is long, so that its row has a body.
            let output = format!("{id} ").repeat(if id.is_multiple_of(100) { 2_000 } else { 1 });
            let outcome = Arc::new(Outcome::success(Bytes::from(output)));
            Command::Finish { job: JobId(id), attempt: 1, node: ME, outcome }
        };
        model.entry(ids.map(finish).collect());
        push_all(&mut model, &history);
        wait_written(&history, model.ledger.applied()).await;
    }
    assert_eq!(model.ended.len(), 2_334);
    assert_same(&model, &history).await;
    history.close().await;
}
