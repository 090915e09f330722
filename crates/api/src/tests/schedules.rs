//! Schedules over HTTP, from their definition to their jobs.

use axum::http::StatusCode;
use protocol::workdir_id::{FileSystem, Holder, SeenFolder, WorkdirId};
use protocol::{Command, FailureReason, Fire, Outcome};
use serde_json::{Value, json};

use super::{JSON, call, get};
use crate::tests::fake_node::{start, start_at_level, start_with_history};

fn backup() -> Value {
    json!({"name": "backup", "cron": "30 2 * * *", "timezone": "Europe/Prague", "job": {"class": "echo", "payload": "x"}})
}

#[tokio::test]
async fn a_schedule_is_made_changed_and_removed() {
    let (app, _node) = start();
    let made = call(&app, "POST /api/v1/schedules", &[JSON], backup().to_string()).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text());
    assert_eq!(made.header("location"), "/api/v1/schedules/backup");
    let shown = made.json();
    assert_eq!(
        (&shown["overlap"], &shown["catch_up"], &shown["paused"]),
        (&json!("skip"), &json!("last"), &json!(false))
    );
    assert_eq!(shown["next"].as_array().unwrap().len(), 5);
    assert!(shown["next"][0]["local"].as_str().unwrap().contains(" 02:30 "), "{shown}");

    let taken = call(&app, "POST /api/v1/schedules", &[JSON], backup().to_string()).await;
    assert_eq!(taken.problem(), (409, "name-taken".into()));
    let paused = call(&app, "POST /api/v1/schedules/backup/pause", &[], "").await.json();
    assert_eq!(paused["paused"], true);
    let mut changed = backup();
    changed["cron"] = json!("@hourly");
    let put = call(&app, "PUT /api/v1/schedules/backup", &[JSON], changed.to_string()).await;
    assert_eq!((put.status, &put.json()["cron"]), (StatusCode::OK, &json!("@hourly")));

    let run = call(&app, "POST /api/v1/schedules/backup/run", &[], "").await;
    assert_eq!((run.status, &run.json()["labels"]["schedule"]), (StatusCode::CREATED, &json!("backup")));
    let recent = &get(&app, "/api/v1/schedules/backup").await.json()["recent"];
    assert_eq!((&recent[0]["job"], &recent[0]["reason"]), (&run.json()["id"], &json!("by-hand")));

    let list = get(&app, "/api/v1/schedules").await.json();
    assert_eq!((list["items"].as_array().unwrap().len(), &list["next"]), (1, &Value::Null));
    let removed = call(&app, "DELETE /api/v1/schedules/backup", &[], "").await;
    assert_eq!(removed.status, StatusCode::OK);
    assert_eq!(get(&app, "/api/v1/schedules/backup").await.problem(), (404, "not-found".into()));
}

#[tokio::test]
async fn a_dry_run_checks_a_schedule_and_stores_nothing() {
    let (app, node) = start();
    let (route, mut schedule) = ("PUT /api/v1/schedules/backup?dry_run=1", backup());
    let checked = call(&app, route, &[JSON], schedule.to_string()).await;
    assert_eq!((checked.status, &checked.json()["cron"]), (StatusCode::OK, &schedule["cron"]));
    assert!(node.view().ledger.schedule("backup").is_none());
    schedule["cron"] = json!("61 * * * *");
    assert_eq!(call(&app, route, &[JSON], schedule.to_string()).await.problem(), (422, "invalid".into()));
}

#[tokio::test]
async fn a_slot_is_shown_with_its_job() {
    let (app, node) = start();
    let every_second = json!({"name": "often", "cron": "* * * * * *", "job": {"class": "echo"}});
    call(&app, "POST /api/v1/schedules", &[JSON], every_second.to_string()).await;
    let ledger = node.view().ledger;
    let schedule = ledger.schedule("often").unwrap();
    let (change, after_ms) = (schedule.change, schedule.settled_ms);
    let slots = vec![after_ms + 1];
    let fire = Fire { name: "often".into(), change, after_ms, upto_ms: after_ms + 1, slots, missed: 2 };
    node.apply(vec![Command::Fire(fire)]);
    let shown = get(&app, "/api/v1/schedules/often").await.json();
    assert_eq!((&shown["last_job"]["state"], &shown["missed"]), (&json!("queued"), &json!(2)), "{shown}");
    let job = get(&app, &format!("/api/v1/jobs/{}", shown["last_job"]["id"].as_str().unwrap())).await.json();
    assert_eq!(job["labels"], json!({"schedule": "often"}), "nobody has started it");
}

#[tokio::test]
async fn a_run_by_hand_names_who_started_it_once_all_nodes_know_that() {
    for (level, started_by) in [(4, Value::Null), (5, json!("bert"))] {
        let (app, _node) = start_at_level(level);
        let mut schedule = backup();
        schedule["job"]["user"] = json!("anna");
        call(&app, "POST /api/v1/schedules", &[JSON], schedule.to_string()).await;
        let run = call(&app, "POST /api/v1/schedules/backup/run?user=bert", &[], "").await.json();
        let listed = get(&app, "/api/v1/jobs").await.json();
        for job in [&run, &listed["items"][0]] {
            assert_eq!(
                (&job["labels"]["understudy.started_by"], &job["user"]),
                (&started_by, &json!("anna"))
            );
        }
    }
}

#[tokio::test]
async fn every_fault_of_a_definition_is_named() {
    let (app, _node) = start();
    let wrong = json!({"name": "", "cron": "61 * * * *", "timezone": "Europe/Prag", "overlap": "no", "job": {"clas": "x"}});
    let answer = call(&app, "POST /api/v1/schedules", &[JSON], wrong.to_string()).await;
    assert_eq!(answer.problem(), (422, "invalid".into()));
    let errors = answer.json()["errors"].clone();
    let fields: Vec<&str> =
        errors.as_array().unwrap().iter().filter_map(|error| error["field"].as_str()).collect();
    for field in ["name", "cron", "timezone", "overlap", "job.clas"] {
        assert!(fields.contains(&field), "{field}: {errors}");
    }
}

#[tokio::test]
async fn the_runs_of_all_schedules_come_in_one_call_also_from_the_history() {
    let folder = tempfile::tempdir().unwrap();
    let (app, node) = start_with_history(folder.path(), 1).await;
    for (name, ends) in [("good", [false, true]), ("bad", [true, false]), ("other", [true, true])] {
        let schedule =
            json!({"name": name, "cron": "*/5 * * * *", "job": {"class": "echo", "max_attempts": 1}});
        call(&app, "POST /api/v1/schedules", &[JSON], schedule.to_string()).await;
        for succeeds in ends {
            let run = call(&app, &format!("POST /api/v1/schedules/{name}/run"), &[], "").await.json();
            let job = run["id"].as_str().unwrap().parse().unwrap();
            node.assign(job);
            let failure = Outcome::failure(FailureReason::Exit, "exit code 1".to_string());
            node.finish(job, if succeeds { Outcome::success(Default::default()) } else { failure });
        }
    }
    call(&app, "POST /api/v1/schedules/other/pause", &[], "").await;
    let page = get(&app, "/api/v1/schedule-runs?limit=2").await.json();
    assert_eq!(
        (&page["counts"], &page["next"]),
        (&json!({"all": 3, "failed": 1, "paused": 1}), &json!("good"))
    );
    let (bad, day) = (&page["items"][0]["schedule"], page["items"][0]["next_day"].as_array().unwrap());
    assert_eq!(
        (&bad["recent"][0]["state"], &bad["recent"][1]["state"]),
        (&json!("failed"), &json!("succeeded"))
    );
    assert!(bad["recent"][0]["finished_at"].is_string() && bad["job"].is_null(), "{bad}");
    assert!((48..=49).contains(&day.len()), "one for each half hour: {day:?}");
    for (only, name, has_times) in [("failed", "bad", true), ("paused", "other", false)] {
        let items = get(&app, &format!("/api/v1/schedule-runs?only={only}")).await.json()["items"].take();
        assert_eq!((items.as_array().unwrap().len(), &items[0]["schedule"]["name"]), (1, &json!(name)));
        assert_eq!(items[0]["next_day"] != json!([]), has_times);
    }
    assert_eq!(get(&app, "/api/v1/schedule-runs?only=late").await.problem(), (422, "invalid".into()));
}

#[tokio::test]
async fn a_preview_has_words_times_and_the_next_change_of_the_clocks() {
    let (app, _node) = start();
    let shown =
        get(&app, "/api/v1/schedule-preview?cron=30+2+*+*+*&timezone=europe/prague&limit=3").await.json();
    assert_eq!(
        (&shown["description"], &shown["timezone"]),
        (&json!("Every day at 02:30"), &json!("Europe/Prague"))
    );
    assert_eq!(shown["next"].as_array().unwrap().len(), 3);
    assert!(shown["clock_change"]["note"].as_str().unwrap().starts_with("clocks s"), "{shown}");
    let refused = get(&app, "/api/v1/schedule-preview?cron=2:30&timezone=Prague").await;
    let errors = refused.json()["errors"].take();
    assert_eq!(
        (refused.status.as_u16(), &errors[0]["field"], &errors[1]["field"]),
        (422, &json!("cron"), &json!("timezone"))
    );
}

#[tokio::test]
async fn a_pause_ends_at_a_time_in_the_zone_of_the_schedule() {
    let (app, _node) = start();
    let schedule = json!({"cron": "@daily", "timezone": "Asia/Tokyo", "job": {"class": "echo"}});
    call(&app, "PUT /api/v1/schedules/a", &[JSON], schedule.to_string()).await;
    for (until, utc) in [("2100-03-01+18:00", "2100-03-01T09:00:00Z"), ("2100-03-01", "2100-02-28T15:00:00Z")]
    {
        let paused =
            call(&app, &format!("POST /api/v1/schedules/a/pause?until={until}"), &[], "").await.json();
        assert_eq!(paused["paused_until"], utc, "{paused}");
    }
    for until in ["", "soon", "today", "2020-01-01"] {
        let refused = call(&app, &format!("POST /api/v1/schedules/a/pause?until={until}"), &[], "").await;
        assert_eq!(refused.problem(), (422, "invalid".into()), "{until}");
    }
}

#[tokio::test]
async fn forgetting_a_node_names_the_schedules_that_have_no_other() {
    let (app, node) = start();
    let folder =
        SeenFolder { machine: "m".into(), file_system: FileSystem::Local, inode: 1, kernel_stamp: 1 };
    let mut id = WorkdirId::new("/nowhere", "db".into(), folder);
    id.holders.push(Holder { node: "n2".into(), is_local: true });
    let steps =
        json!([{"name": "free", "class": "echo"}, {"name": "dump", "class": "echo", "nodes": ["n2"]}]);
    for mut schedule in [
        json!({"name": "free", "job": {"class": "echo"}}),
        json!({"name": "both", "job": {"class": "echo", "nodes": ["n1", "n2"]}}),
        json!({"name": "other", "job": {"class": "echo", "nodes": ["gone"]}}),
        json!({"name": "folder", "job": {"class": "echo", "workdir": "/nowhere", "workdir_id": id.text()}}),
        json!({"name": "night&day", "job": {"class": "echo", "nodes": ["gone", "n2"]}}),
        json!({"name": "steps", "pipeline": {"steps": steps}}),
    ] {
        schedule["cron"] = json!("@daily");
        let made = call(&app, "POST /api/v1/schedules", &[JSON], schedule.to_string()).await;
        assert_eq!(made.status, StatusCode::CREATED, "{}", made.text());
    }
    // A new leader has no report of a dead node.
    node.change_other(|other| {
        other.alive = false;
        other.offer = protocol::Offer::default();
    });
    let answer = call(&app, "DELETE /api/v1/nodes/n2", &[], "").await.json();
    let warnings = answer["warnings"].as_array().unwrap();
    let remedies = ["edit folder --node NODE", "edit 'night&day' --node NODE", "its step dump"];
    assert_eq!(warnings.len(), remedies.len(), "{answer}");
    for (warning, remedy) in warnings.iter().zip(remedies) {
        assert_eq!(warning["code"], "unsatisfiable");
        assert!(warning["text"].as_str().unwrap().contains(remedy), "{warning}");
    }
}
