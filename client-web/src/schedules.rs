//! Pages of schedules: how their last runs ended, what runs next, and the buttons and forms for them.

mod definition;
mod placement;
mod preview;
mod runs;

use api_types::{Job, Page, ProblemKind, Schedule, ScheduleCounts, ScheduleRuns, ScheduleRunsPage};
use askama::Template;
use axum::extract::{Path, Query, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use form_urlencoded::byte_serialize;
use logdb::record::now_ms;
use serde::Deserialize;
use serde_json::json;

use crate::api::Api;
use crate::form::{self, Button};
use crate::frame::{self, ConfirmPage, Frame, PageError, Shown, redirect, rendered};
use crate::limits::SCHEDULE_ROWS;
use crate::text;
use crate::warnings::Warnings;
use definition::{FieldErrors, ScheduleForm};
use preview::Preview;
pub(crate) use preview::part as preview;
use runs::{RunRow, ScheduleRow};

/// What is said before a schedule is removed.
const REMOVAL: &str = "It will create no more jobs. Existing jobs are kept.";
/// The newest jobs of a schedule that are asked for their results: those of the last times, and as many retries.
const RESULT_JOBS: usize = 2 * protocol::limits::RECENT_SLOTS;

/// The query of the address of the list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SchedulesAddress {
    /// `failed` or `paused`.
    only: String,
    /// The name after which the page begins.
    after: String,
}

/// The form of a schedule, with what the API has said about its values.
#[derive(Default)]
struct FormPart {
    values: ScheduleForm,
    errors: FieldErrors,
    preview: Preview,
    /// The form then has only the times.
    is_pipeline: bool,
    /// Where the stored schedule runs. Empty for a new one.
    places: Vec<String>,
}

#[derive(Template)]
#[template(path = "schedules.html")]
struct SchedulesPage {
    frame: Frame,
    address: SchedulesAddress,
    /// `None` from a node that does not count them.
    counts: Option<ScheduleCounts>,
    rows: Vec<ScheduleRow>,
    /// Address of the next page, if there is one.
    next_page: Option<String>,
    form: FormPart,
}

#[derive(Template)]
#[template(path = "schedule-new.html")]
struct NewSchedulePage {
    frame: Frame,
    form: FormPart,
}

#[derive(Template)]
#[template(path = "schedule.html")]
struct SchedulePage {
    frame: Frame,
    row: ScheduleRow,
    runs: Vec<RunRow>,
    steps: Vec<[String; 3]>,
    /// The fields of its job that the form does not show: name and value.
    kept: Vec<(String, String)>,
    /// A payload that the form cannot show, as HTML.
    payload: Option<String>,
    form: FormPart,
}

impl SchedulePage {
    fn warnings(&self) -> Warnings {
        Warnings::new(&self.row.schedule.warnings, self.row.schedule.warning.as_deref())
    }
}

impl SchedulesAddress {
    fn link(&self, after: &str) -> String {
        let pairs = [("only", self.only.as_str()), ("after", after)];
        let pairs = pairs
            .iter()
            .filter(|pair| !pair.1.is_empty())
            .map(|(name, value)| format!("{name}={}", encoded(value)));
        format!("/schedules?{}", pairs.collect::<Vec<_>>().join("&")).trim_end_matches('?').to_string()
    }
}

impl FormPart {
    async fn load(api: &Api, values: ScheduleForm, mut errors: FieldErrors) -> Self {
        let preview = Preview::load(api, &values.cron, &values.timezone, &mut errors).await;
        Self { values, errors, preview, ..Self::default() }
    }
}

pub(crate) async fn list(State(api): State<Api>, Query(address): Query<SchedulesAddress>) -> Shown {
    let frame = Frame::load(&api, "schedules").await;
    let query = format!("limit={SCHEDULE_ROWS}&after={}", encoded(&address.after));
    let path = format!("/api/v1/schedule-runs?{query}&only={}", encoded(&address.only));
    let (items, next, counts) = match api.get::<ScheduleRunsPage>(&path).await {
        Ok(page) => (page.items, page.next, Some(page.counts)),
        // Nodes before 0.3.0 have only the plain list.
        Err(error) if error.0.kind() == Some(ProblemKind::NotFound) => {
            let page: Page<Schedule> = api.get(&format!("/api/v1/schedules?{query}")).await?;
            let items =
                page.items.into_iter().map(|schedule| ScheduleRuns { schedule, next_day: Vec::new() });
            (items.collect(), page.next, None)
        }
        Err(error) => return Err(error),
    };
    let now_ms = now_ms();
    let page = SchedulesPage {
        next_page: next.map(|name| address.link(&name)),
        rows: items.into_iter().map(|item| ScheduleRow::new(item.schedule, &item.next_day, now_ms)).collect(),
        form: FormPart { values: ScheduleForm::new(), ..FormPart::default() },
        counts,
        address,
        frame,
    };
    Ok(rendered(&page))
}

/// `POST /schedules`: makes a schedule, or shows the form with its preview, its errors and the entered values.
pub(crate) async fn create(State(api): State<Api>, request: Request) -> Shown {
    let values: ScheduleForm = form::read(request).await?;
    let errors = match values.act.as_str() {
        "preview" => FieldErrors::default(),
        _ => match values.create(&api).await {
            Ok(made) => return redirect(&page_of(&made.name)),
            Err(errors) => errors,
        },
    };
    let status = errors.status;
    let form = FormPart::load(&api, values, errors).await;
    Ok((status, rendered(&NewSchedulePage { frame: Frame::load(&api, "schedules").await, form }))
        .into_response())
}

pub(crate) async fn one(State(api): State<Api>, Path(name): Path<String>) -> Shown {
    let schedule: Schedule = api.get(&path_of(&name)).await?;
    let values = ScheduleForm::of(&schedule);
    Ok(show(&api, schedule, values, FieldErrors::default()).await)
}

/// `POST /schedules/{name}`: saves a change or pauses until a time. A preview and errors are shown with the entered values.
pub(crate) async fn edit(State(api): State<Api>, Path(name): Path<String>, request: Request) -> Shown {
    let typed: ScheduleForm = form::read(request).await?;
    let schedule: Schedule = api.get(&path_of(&name)).await?;
    let (done, values) = match typed.act.as_str() {
        "preview" => (Err(FieldErrors::default()), typed),
        "pause" => {
            let path = format!("{}/pause?until={}", path_of(&name), encoded(typed.until.trim()));
            let paused = api.change(Method::POST, &path).await.map(drop).map_err(FieldErrors::from);
            (paused, ScheduleForm { until: typed.until, ..ScheduleForm::of(&schedule) })
        }
        _ => (typed.save(&api, &schedule).await, typed),
    };
    match done {
        Ok(()) => redirect(&page_of(&name)),
        Err(errors) => Ok(show(&api, schedule, values, errors).await),
    }
}

async fn show(api: &Api, schedule: Schedule, values: ScheduleForm, errors: FieldErrors) -> Response {
    let status: StatusCode = errors.status;
    let path = format!("/api/v1/jobs?label=schedule%3D{}&limit={RESULT_JOBS}", encoded(&schedule.name));
    let (frame, jobs, form): (_, Page<Job>, _) = tokio::join!(
        Frame::load(api, "schedules"),
        api.get_or_default(&path),
        FormPart::load(api, values, errors)
    );
    let now_ms = now_ms();
    let payload = schedule.job.as_ref().and_then(|job| job.get("payload")?.as_str());
    let places = placement::sentences(&schedule, &frame.status.nodes);
    let page = SchedulePage {
        runs: schedule.recent.iter().flatten().map(|slot| RunRow::new(slot, &jobs.items, now_ms)).collect(),
        kept: definition::kept_fields(&schedule),
        payload: payload
            .filter(|_| form.values.payload.is_none())
            .map(|payload| crate::screen::html(&text::cut(payload, definition::PAYLOAD_CHARS))),
        steps: definition::steps(&schedule),
        form: FormPart { is_pipeline: schedule.pipeline.is_some(), places, ..form },
        row: ScheduleRow::new(schedule, &[], now_ms),
        frame,
    };
    (status, rendered(&page)).into_response()
}

/// `GET /schedules/{name}/remove`: asks once more.
pub(crate) async fn confirm(State(api): State<Api>, Path((name, action)): Path<(String, String)>) -> Shown {
    if action != "remove" {
        return Err(unknown());
    }
    let frame = Frame::load(&api, "schedules").await;
    let page =
        ConfirmPage { title: format!("Remove {name}?"), text: REMOVAL.into(), back: page_of(&name), frame };
    Ok(rendered(&page))
}

/// Handles a button: `run` leads to the new job or batch, `remove` to the list, the others back to where the button was.
pub(crate) async fn act(
    State(api): State<Api>,
    Path((name, action)): Path<(String, String)>,
    request: Request,
) -> Shown {
    let path = path_of(&name);
    let Button { back, .. } = form::read(request).await.unwrap_or_default();
    match action.as_str() {
        "run" => {
            let job: Job = api.post(&format!("{path}/run"), None, &json!({})).await?;
            frame::accepted(&api, &job, &page_of_run(&job.id, job.batch.as_deref())).await
        }
        "pause" | "resume" => {
            api.change(Method::POST, &format!("{path}/{action}")).await?;
            redirect(&if back == "list" { "/schedules".to_string() } else { page_of(&name) })
        }
        "remove" => api.change(Method::DELETE, &path).await.and(redirect("/schedules")),
        _ => Err(unknown()),
    }
}

fn unknown() -> PageError {
    PageError::new(404, "There is no such page", "A schedule can be run, paused, resumed and removed.")
}

/// The page of a run: that of its batch if it is a pipeline.
fn page_of_run(job: &str, batch: Option<&str>) -> String {
    batch.map_or_else(|| format!("/jobs/{job}"), |batch| format!("/batches/{batch}"))
}

fn page_of(name: &str) -> String {
    format!("/schedules/{}", encoded(name))
}

fn path_of(name: &str) -> String {
    format!("/api/v1{}", page_of(name))
}

/// Encodes a name for a path, in which a plus stands for itself.
pub(crate) fn encoded(name: &str) -> String {
    byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}
