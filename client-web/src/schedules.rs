//! Pages of schedules: what runs next, what became of the last times, and the buttons for both.

use api_types::{Job, JobFields, Page, RecentSlot, Schedule, ScheduleFields};
use askama::Template;
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use form_urlencoded::byte_serialize;
use logdb::record::now_ms;
use serde::Deserialize;
use serde_json::json;

use crate::api::Api;
use crate::form;
use crate::frame::{ConfirmPage, Frame, PageError, Shown, redirect, rendered};
use crate::text::{self, When};

/// The form for a new schedule.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ScheduleForm {
    key: String,
    name: String,
    cron: String,
    timezone: String,
    overlap: String,
    class: String,
    payload: String,
}

#[derive(Template)]
#[template(path = "schedules.html")]
struct SchedulesPage {
    frame: Frame,
    rows: Vec<ScheduleRow>,
    /// The page begins after some name.
    is_later: bool,
    /// Address of the next page, if there is one.
    next_page: Option<String>,
    form: ScheduleForm,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "schedule.html")]
struct SchedulePage {
    frame: Frame,
    row: ScheduleRow,
    recent: Vec<RecentSlot>,
    /// What it runs.
    job: Vec<(String, String)>,
}

/// A schedule in words.
struct ScheduleRow {
    schedule: Schedule,
    next: Option<When>,
    last: Option<When>,
}

impl ScheduleRow {
    fn new(schedule: Schedule, now_ms: u64) -> Self {
        let next = schedule.next.first().and_then(|next| When::new(&next.time, now_ms));
        let ended = schedule.last_job.as_ref().and_then(|job| job.finished_at.clone());
        Self { next, last: ended.and_then(|ended| When::new(&ended, now_ms)), schedule }
    }
}

pub(crate) async fn list(State(api): State<Api>, RawQuery(query): RawQuery) -> Shown {
    let query = query.unwrap_or_default();
    let after = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "after");
    let after = after.map(|(_, value)| value).unwrap_or_default();
    let form = ScheduleForm { class: "sh".to_string(), ..ScheduleForm::default() };
    Ok(show(&api, StatusCode::OK, &after, form, None).await)
}

async fn show(
    api: &Api,
    code: StatusCode,
    after: &str,
    form: ScheduleForm,
    error: Option<String>,
) -> Response {
    let frame = Frame::load(api, "schedules").await;
    let query = if after.is_empty() { String::new() } else { format!("?after={}", encoded(after)) };
    let schedules: Page<Schedule> = api.get_or_default(&format!("/api/v1/schedules{query}")).await;
    let now_ms = now_ms();
    let page = SchedulesPage {
        is_later: !after.is_empty(),
        next_page: schedules.next.map(|name| format!("/schedules?after={}", encoded(&name))),
        rows: schedules.items.into_iter().map(|schedule| ScheduleRow::new(schedule, now_ms)).collect(),
        form: ScheduleForm { key: form::new_key(), ..form },
        error,
        frame,
    };
    (code, rendered(&page)).into_response()
}

/// `POST /schedules`: makes a schedule, or shows the page again with the error and the entered values.
pub(crate) async fn create(State(api): State<Api>, request: Request) -> Shown {
    let refuse =
        async |form, error: PageError| Ok(show(&api, error.status(), "", form, Some(error.sentence())).await);
    let form: ScheduleForm = match form::read(request).await {
        Ok(form) => form,
        Err(error) => return refuse(ScheduleForm::default(), error).await,
    };
    let given = |text: &str| Some(text.trim().to_string()).filter(|text| !text.is_empty());
    let schedule = ScheduleFields {
        name: Some(form.name.clone()),
        cron: form.cron.clone(),
        job: JobFields::new(&form.class, form.payload.replace("\r\n", "\n")),
        timezone: given(&form.timezone),
        overlap: given(&form.overlap),
        catch_up: None,
    };
    match api.post::<Schedule>("/api/v1/schedules", form::key(&form.key), &schedule).await {
        Ok(made) => redirect(&format!("/schedules/{}", encoded(&made.name))),
        Err(error) => refuse(form, error).await,
    }
}

pub(crate) async fn one(State(api): State<Api>, Path(name): Path<String>) -> Shown {
    let schedule: Schedule = api.get(&path_of(&name)).await?;
    let frame = Frame::load(&api, "schedules").await;
    let job = schedule.job.iter().flatten().map(|(name, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_string);
        (name.replace('_', " "), crate::screen::html(&text::cut(&text, crate::limits::PAYLOAD_CHARS)))
    });
    let page = SchedulePage {
        job: job.collect(),
        recent: schedule.recent.clone().unwrap_or_default(),
        row: ScheduleRow::new(schedule, now_ms()),
        frame,
    };
    Ok(rendered(&page))
}

/// What is said before a schedule is removed.
const REMOVAL: &str = "It makes no more jobs. Jobs that it has made stay.";

/// `GET /schedules/{name}/remove`: asks once more.
pub(crate) async fn confirm(State(api): State<Api>, Path((name, action)): Path<(String, String)>) -> Shown {
    if action != "remove" {
        return Err(unknown());
    }
    let frame = Frame::load(&api, "schedules").await;
    let page = ConfirmPage {
        title: format!("Remove {name}?"),
        text: REMOVAL.into(),
        back: "/schedules".into(),
        frame,
    };
    Ok(rendered(&page))
}

/// Handles a button: `run` leads to the new job, `remove` to the list, the others back to the schedule.
pub(crate) async fn act(State(api): State<Api>, Path((name, action)): Path<(String, String)>) -> Shown {
    let path = path_of(&name);
    match action.as_str() {
        "run" => redirect(&format!(
            "/jobs/{}",
            api.post::<Job>(&format!("{path}/run"), None, &json!({})).await?.id
        )),
        "pause" | "resume" => {
            api.change(Method::POST, &format!("{path}/{action}")).await?;
            redirect(&format!("/schedules/{}", encoded(&name)))
        }
        "remove" => api.change(Method::DELETE, &path).await.and(redirect("/schedules")),
        _ => Err(unknown()),
    }
}

fn unknown() -> PageError {
    PageError::new(404, "There is no such page", "A schedule can be run, paused, resumed and removed.")
}

fn path_of(name: &str) -> String {
    format!("/api/v1/schedules/{}", encoded(name))
}

/// Encodes a name for a path, in which a plus stands for itself.
pub(crate) fn encoded(name: &str) -> String {
    byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}
