//! Reads the data folder of a killed node of a released version: identity, snapshot, log and history.

use fixtures::{Release, V0_1_0, V0_3_0};
use protocol::submit::fields_of;
use protocol::{Adjustment, Fact, FactKind, Job, JobId, JobState, ScheduleChange, ScheduleOrder};
use serde_json::{Value, json};

use super::*;
use crate::history::History;

/// The items of a list. A release that did not know them has none.
fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn id_in(value: &Value) -> JobId {
    value.as_str().expect("an id").parse().expect("an id")
}

/// Applies the log after the snapshot. Checks that the ledger has the released version's digest on the way.
fn replayed(data_dir: &mut DataDir, expected: &Value) -> (Identity, Ledger) {
    let (identity, _, recovered) = data_dir.inspect().unwrap().unwrap();
    let (base, mut ledger) = data_dir.take_snapshot().expect("a snapshot");
    assert!(base.index > 1 && recovered.entries.iter().any(|entry| entry.index > base.index));
    let digest = &expected["digest"];
    let mut seen = None;
    for logged in recovered.entries.iter().filter(|entry| entry.index > base.index) {
        if logged.kind == Kind::Normal && !logged.data.is_empty() {
            apply(&mut ledger, logged.index, &codec::decode(&logged.data).unwrap());
        }
        if Some(logged.index) == digest["index"].as_u64() {
            seen = Some(format!("{:016x}", ledger.digest()));
        }
    }
    assert_eq!(seen.as_deref(), digest["digest"].as_str(), "the digest of the ledger");
    (identity, ledger)
}

fn check_job(job: &Job, expected: &Value) {
    let (shown, name) = (&expected["job"], expected["name"].as_str());
    let text = |bytes: &[u8]| Value::from(String::from_utf8_lossy(bytes));
    assert_eq!(job.state.name(), shown["state"], "{name:?}");
    assert_eq!(job.reason.map(protocol::FailureReason::name), shown["reason"].as_str(), "{name:?}");
    assert_eq!(job.rev.to_string(), shown["rev"], "{name:?}");
    assert_eq!(job.spec.submitter, shown["submitter"], "{name:?}");
    assert_eq!(serde_json::to_value(&job.spec.labels).unwrap(), shown["labels"], "{name:?}");
    assert_eq!(text(&job.spec.payload), expected["payload"], "{name:?}");
    assert_eq!(job.spec.extensions.held, shown["held"] == true, "{name:?}");
    let fields = fields_of(&job.spec);
    let recorded = expected["fields"].as_object().into_iter().flatten();
    let lost: Vec<_> = recorded.filter(|(field, value)| fields.get(*field) != Some(value)).collect();
    assert!(lost.is_empty(), "{name:?} has no {lost:?}, but {fields:?}");
    let attempts: Vec<&str> = job.attempts.iter().map(|attempt| attempt.state.name()).collect();
    let shown_attempts = shown["attempts"].as_array().unwrap().iter();
    assert_eq!(
        attempts,
        shown_attempts.map(|attempt| attempt["state"].as_str().unwrap()).collect::<Vec<_>>()
    );
    let Some(result) = &job.result else { return };
    if let Some(output) = shown["result"]["output"].as_str() {
        assert_eq!(result.output, output.as_bytes(), "{name:?}");
    }
    assert_eq!(result.output_bytes, shown["result"]["output_bytes"], "{name:?}");
    assert_eq!(
        result.exit_code.map(Value::from).unwrap_or_default(),
        shown["result"]["exit_code"],
        "{name:?}"
    );
    assert_eq!(text(&result.stderr), expected["stderr"], "{name:?}");
    let files = result.result_files().map(|(name, bytes)| (name.to_owned(), text(bytes)));
    assert_eq!(Value::Object(files.collect()), expected["files"], "{name:?}");
    let stored: Vec<String> = result.stored_files.iter().map(|file| file.sum.to_string()).collect();
    let shown_sums = items(&shown["result"]["files"]).iter().filter_map(|file| file["file"].as_str());
    assert_eq!(stored, shown_sums.collect::<Vec<_>>(), "{name:?}");
    assert_eq!(!result.stderr_runs.is_empty(), expected["streams"]["ordered"] == true, "{name:?}");
    assert_eq!(json!(result.left_behind()), json!(items(&shown["result"]["left_behind"])), "{name:?}");
}

/// Checks what only the ledger has.
fn check_ledger(ledger: &Ledger, expected: &Value) {
    // Evaluations were frozen, and the front end had not accepted the callbacks of the two that had ended.
    assert_eq!((ledger.is_frozen(), ledger.pending_calls().len()), (true, 2));
    assert_eq!(u64::from(ledger.level()), expected["level"].as_u64().unwrap_or(0));
    for expected in items(&expected["batches"]) {
        let (shown, request) = (&expected["batch"], &expected["request"]);
        let batch = ledger.batch(id_in(&shown["id"])).expect("the ledger has the batch");
        assert_eq!((json!(batch.name), json!(batch.round)), (shown["name"].clone(), shown["round"].clone()));
        assert_eq!(batch.end().unwrap_or(JobState::Running).name(), shown["state"], "{shown}");
        let counts = [batch.counts.succeeded, batch.counts.failed, batch.counts.cancelled];
        let names = ["succeeded", "failed", "cancelled"];
        assert_eq!(counts.map(Value::from), names.map(|name| shown["counts"][name].clone()), "{shown}");
        let urls: Vec<Value> = batch.webhooks.iter().map(|webhook| json!(webhook.url)).collect();
        assert_eq!(urls, Vec::from_iter(request.get("webhook").cloned()));
    }
    for expected in items(&expected["schedules"]) {
        let shown = &expected["schedule"];
        let schedule = ledger.schedule(shown["name"].as_str().unwrap()).expect("the ledger has the schedule");
        assert_eq!(
            (json!(schedule.spec.cron), json!(schedule.paused)),
            (shown["cron"].clone(), shown["paused"].clone())
        );
        assert_eq!(schedule.paused_until_ms.is_some(), shown["paused_until"].is_string(), "{shown}");
        let slots = schedule.recent.iter().rev();
        let jobs: Vec<Value> =
            slots.map(|slot| json!(slot.outcome.job().map(|job| job.to_string()))).collect();
        let shown_jobs: Vec<Value> = items(&shown["recent"]).iter().map(|slot| slot["job"].clone()).collect();
        assert_eq!(jobs, shown_jobs, "{shown}");
    }
    let calls = ledger.owed_calls(0).map(|call| (call.about.id(), call.webhook.url.as_str()));
    let owed = &expected["owed_calls"];
    let expected = items(&owed["about"]).iter().map(|id| (id_in(id), owed["url"].as_str().unwrap()));
    assert_eq!(calls.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn the_folder_of_a_released_version_holds_every_job_and_fact() {
    for release in V0_1_0.and_later() {
        check_folder(release).await;
    }
}

async fn check_folder(release: Release) {
    let (data, expected) = (release.unpack("node"), release.expected("node"));
    let (identity, ledger) = replayed(&mut lock(data.path()).unwrap(), &expected);
    assert_eq!(identity.cluster.to_string(), expected["cluster"], "{release:?}");
    check_ledger(&ledger, &expected);
    let history = History::open(data.path(), identity.cluster).await.unwrap();
    for expected in items(&expected["jobs"]) {
        let id = id_in(&expected["job"]["id"]);
        check_job(&ledger.job(id).expect("the ledger has it"), expected);
        match history.job(id).await.unwrap() {
            Some(job) => check_job(&job, expected),
            None => assert!(expected["job"]["result"].is_null(), "the history lacks {expected}"),
        }
    }
    let facts = history.facts_after(0, usize::MAX).await.unwrap().facts;
    // The newest facts may be only in the log.
    let first = facts.first().expect("facts").number - 1;
    let replayed: Vec<Fact> =
        ledger.facts_after(first).take(facts.len()).map(|fact| Fact::clone(fact)).collect();
    assert!(facts.len() > 100 && facts == replayed, "{facts:?}, {replayed:?}");
    history.close().await;
}

#[tokio::test]
async fn snapshot_and_history_of_a_released_version_have_what_level_2_added() {
    for release in V0_3_0.and_later() {
        let data = release.unpack("node");
        let mut data_dir = lock(data.path()).unwrap();
        let (identity, ..) = data_dir.inspect().unwrap().unwrap();
        let (base, ledger) = data_dir.take_snapshot().expect("a snapshot");
        let (worker, base) = (json!(ledger.member_named("worker2").expect("a member").id.0), json!(base));
        let peers = [items(&base["voters"]), items(&base["learners"])].concat();
        assert!(peers.len() == 2 && !peers.contains(&worker), "{base}");
        assert!(ledger.files_floor() > ledger.retention_floor().upto);
        assert!(ledger.schedule("brzy-paused").unwrap().paused_until_ms > Some(ledger.wall_ms()));
        let retry = ledger.job(ledger.schedule("brzy-retried").unwrap().last_job.unwrap()).unwrap();
        assert!(retry.spec.extensions.retry_of.is_some());
        // The snapshot has the right time, which has not caught up with the wrong clock.
        assert!(retry.submitted_wall_ms + retry.spec.extensions.clock_lead_ms > ledger.wall_ms());
        assert!(ledger.jobs_with_files().any(|job| job.spec.extensions.held));
        assert_eq!(ledger.schedules_with_files().count(), 1);

        let history = History::open(data.path(), identity.cluster).await.unwrap();
        let kept = history.kept_files(ledger.files_floor()).await.unwrap();
        let ended = ledger.jobs_with_files().find(|job| job.ending.is_some()).expect("a job with files");
        assert!(ended.stored_files().all(|file| kept[&file.sum].0 == file.bytes), "{kept:?}");
        let facts = history.facts_after(0, usize::MAX).await.unwrap().facts;
        let has = |is_it: fn(&FactKind) -> bool| facts.iter().any(|fact| is_it(&fact.kind));
        assert!(has(|kind| matches!(kind, FactKind::TimeCorrected { .. })));
        assert!(has(|kind| matches!(
            kind,
            FactKind::ScheduleChanged { change: ScheduleChange::Corrected, .. }
        )));
        assert!(has(|kind| matches!(kind, FactKind::Adjusted { adjustment: Adjustment::Priority(8), .. })));
        history.close().await;
    }
}

/// So the digest of the ledger shows that these commands still have the same effect.
#[test]
fn the_log_of_a_released_version_has_commands_of_level_2_behind_the_snapshot() {
    for release in V0_3_0.and_later() {
        let data = release.unpack("node");
        let mut data_dir = lock(data.path()).unwrap();
        let (_, _, recovered) = data_dir.inspect().unwrap().unwrap();
        let (base, _) = data_dir.take_snapshot().expect("a snapshot");
        let entries = recovered.entries.iter().filter(|entry| entry.index > base.index);
        let entries = entries.filter(|entry| entry.kind == Kind::Normal && !entry.data.is_empty());
        let commands: Vec<Command> =
            entries.flat_map(|entry| codec::decode::<CommandBatch>(&entry.data).unwrap().commands).collect();
        let has = |is_it: fn(&Command) -> bool| commands.iter().any(is_it);
        assert!(has(|command| matches!(command, Command::FinishFinal { .. })));
        assert!(has(|command| matches!(command, Command::CorrectTime { .. })));
        assert!(has(|command| matches!(command, Command::Adjust { .. })));
        assert!(has(|command| matches!(
            command,
            Command::Schedule { order: ScheduleOrder::PauseUntil { .. }, .. }
        )));
        assert!(has(|command| matches!(command, Command::Fire(fire) if fire.name == "pozdě-resumed")));
    }
}
