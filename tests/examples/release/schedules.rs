//! Schedules in the node's data folder.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{answer, id};
use tests::eventually;

use crate::jobs::NOBODY;
use crate::node::Writer;

/// Time to make schedules before they are due.
const LEAD: Duration = Duration::from_secs(5);

/// A cron text for two consecutive seconds of each year. The next ones come soon.
fn two_seconds() -> String {
    let mut first = Timestamp::now() + LEAD;
    // Both belong to the same minute.
    if first.as_second() % 60 == 59 {
        first += Duration::from_secs(1);
    }
    let time = TimeZone::UTC.to_datetime(first);
    let (second, minute, hour) = (time.second(), time.minute(), time.hour());
    format!("{second},{} {minute} {hour} {} {} *", second + 1, time.day(), time.month())
}

impl Writer {
    /// One schedule for each kind of overlap. Its first job is still open when it is due again.
    pub async fn make_due_schedules(&mut self, name: &str) {
        let cron = two_seconds();
        let open = json!({"class": NOBODY, "priority": 9, "labels": {"štítek": "žlutý"}});
        let kinds = [("skip", "none", "overlap"), ("queue", "last", "waits"), ("replace", "all", "")];
        for (overlap, catch_up, _) in kinds {
            self.make_schedule(json!({
                "name": format!("{name}-{overlap}"), "cron": cron, "overlap": overlap, "catch_up": catch_up, "job": open,
            }))
            .await;
        }
        for (overlap, _, reason) in kinds {
            let name = format!("{name}-{overlap}");
            let reason = Some(reason).filter(|reason| !reason.is_empty());
            let found = eventually(&format!("{name} has used both times"), async || {
                let found = self.schedule(&name).await;
                let slots = found["recent"].as_array().expect("a list");
                (slots.len() == 2 && slots[0]["reason"] == json!(reason)).then_some(found)
            })
            .await;
            self.note_slots(&found);
        }
    }

    /// One schedule that is paused, and one that is due every night.
    pub async fn make_other_schedules(&mut self) {
        let shown = json!({"class": "sh", "payload": "echo $UNDERSTUDY_TIME"});
        self.make_schedule(json!({"name": "ručně", "cron": "@yearly", "job": shown})).await;
        self.change_schedule("ručně", "pause").await;
        let made = self.change_schedule("ručně", "run").await;
        self.cluster().client(1).ended(id(&made)).await;
        let paused = self.schedule("ručně").await;
        self.note_slots(&paused);
        let nightly =
            json!({"name": "noční", "cron": "30 2 * * *", "timezone": "Europe/Prague", "job": shown});
        self.make_schedule(nightly).await;
    }

    /// One schedule of `job` whose pause ends in 100 days, and one whose pause has ended by itself.
    pub async fn pause_schedules(&mut self, name: &str, job: &Value) {
        let (paused, resumed) = (format!("{name}-paused"), format!("{name}-resumed"));
        self.make_schedule(json!({"name": paused, "cron": "@monthly", "job": job})).await;
        self.change_schedule(&paused, "pause?until=100d").await;
        self.make_schedule(json!({"name": resumed, "cron": "@yearly", "job": {"class": "echo"}})).await;
        self.change_schedule(&resumed, "pause?until=2s").await;
        self.schedules.last_mut().expect("a schedule").0 = None;
        eventually("the pause ends", async || {
            (self.schedule(&resumed).await["paused"] == false).then_some(())
        })
        .await;
    }

    /// A schedule whose last job is a retry.
    pub async fn retry_schedule(&mut self, name: &str) {
        let name = format!("{name}-retried");
        self.make_schedule(json!({"name": name, "cron": "@yearly", "job": {"class": NOBODY}})).await;
        let made = self.change_schedule(&name, "run").await;
        self.post(&format!("/jobs/{}/cancel", id(&made)), &json!({})).await;
        let retry = self.post(&format!("/jobs/{}/retry", id(&made)), &json!({})).await;
        self.note("repeats the job of a schedule", None, json!(null), id(&retry));
        assert_eq!(self.schedule(&name).await["last_job"]["id"], retry["id"]);
    }

    pub async fn make_schedule(&mut self, schedule: Value) {
        let key = format!("schedule {}", self.schedules.len());
        let post =
            self.cluster().request(Method::POST, 1, "/api/v1/schedules").header("Idempotency-Key", &key);
        let (status, made) = answer(post.json(&schedule)).await.expect("an answer");
        assert_eq!(status, 201, "{made}");
        self.schedules.push((Some(key), schedule));
    }

    async fn change_schedule(&self, name: &str, change: &str) -> Value {
        self.post(&format!("/schedules/{name}/{change}"), &json!({})).await
    }

    async fn schedule(&self, name: &str) -> Value {
        let (status, found) =
            self.cluster().get(1, &format!("/api/v1/schedules/{name}")).await.expect("an answer");
        assert!(status.is_success(), "{found}");
        found
    }

    fn note_slots(&mut self, schedule: &Value) {
        let slots = schedule["recent"].as_array().expect("a list").iter();
        let jobs = slots.filter_map(|slot| slot["job"].as_str());
        jobs.for_each(|job| self.note("made by a schedule", None, json!(null), job));
    }

    /// The schedules as every later version must show them.
    pub async fn expected_schedules(&self) -> Vec<Value> {
        let mut all = Vec::new();
        for (key, request) in &self.schedules {
            let mut found = self.schedule(request["name"].as_str().expect("a name")).await;
            // These depend on the present.
            found.as_object_mut().expect("a schedule").remove("next");
            all.push(json!({"key": key, "request": request, "schedule": found}));
        }
        all
    }
}
