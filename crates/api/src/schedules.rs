//! `/schedules`: jobs that the cluster makes at the times of a cron text. This node reads cron text and time zone; the leader
//! decides.

mod definition;
mod schedule_json;

use std::sync::Arc;

use api_types::{PAGE_SCHEDULES, Page, RemovedSchedule};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use http_service::{Problem, ProblemKind};
use node::NodeView;
use protocol::submit::fingerprint;
use protocol::{Refusal, Request, Schedule, ScheduleOrder, ScheduleSpec, limits};
use serde_json::{Value, json};
use system::clock::wall_ms;

use super::limits::APPLY_PATIENCE;
use super::submit::{self, ReplyMode};
use super::{body, problem, response, webhooks};
use crate::call::Call;
use crate::context::ApiContext;
use crate::response::Reply;

/// The level of the cluster from which on it knows schedules ([`protocol::level`]).
const LEVEL: u16 = 1;

/// `GET /schedules`: sorted by name, in pages.
pub(super) async fn list(context: ApiContext, call: Call) -> Reply {
    let limit = call.number("limit")?.unwrap_or(PAGE_SCHEDULES) as usize;
    let view = context.view().await?;
    let after = call.get("after").unwrap_or_default();
    let rest = view.ledger.schedules().into_iter().filter(|schedule| schedule.spec.name.as_str() > after);
    let mut page: Vec<Arc<Schedule>> = rest.take(limit + 1).cloned().collect();
    let next = if page.len() > limit { page.pop().and(page.last()) } else { None };
    let next = next.map(|schedule| schedule.spec.name.clone());
    let mut items = Vec::with_capacity(page.len());
    for schedule in &page {
        items.push(schedule_json::listed(&context, &view, schedule).await);
    }
    Ok(response::sorted_json(&Page { items, next, rev: view.ledger.rev().to_string() }))
}

/// `POST /schedules`: makes a schedule, whose name must be free.
pub(super) async fn create(context: ApiContext, call: Call, body: Body) -> Reply {
    let key = call.key().map_err(Problem::not_accepted)?;
    let (schedule, mut value) =
        read(&context, call.headers(), body, None).await.map_err(Problem::not_accepted)?;
    let name = schedule.name.clone();
    value.get_mut("job").into_iter().for_each(protocol::submit::remove_client_fields);
    let request = key.map(|key| fingerprint(&key, &value));
    send(&context, ScheduleOrder::Put { schedule: Arc::new(schedule), is_new: true, request }).await?;
    let response = shown(&context, &name).await?;
    Ok(created(response, &name))
}

/// `PUT /schedules/{name}`: makes a schedule, or changes it.
pub(super) async fn put(context: ApiContext, call: Call, body: Body) -> Reply {
    let name = call.name().to_string();
    let read = read(&context, call.headers(), body, Some(&name)).await;
    let (schedule, _) = read.map_err(Problem::not_accepted)?;
    let is_known = context.view().await?.ledger.schedule(&name).is_some();
    send(&context, ScheduleOrder::Put { schedule: Arc::new(schedule), is_new: false, request: None }).await?;
    let response = shown(&context, &name).await?;
    Ok(if is_known { response } else { created(response, &name) })
}

/// `GET /schedules/{name}`.
pub(super) async fn get(context: ApiContext, call: Call) -> Reply {
    let name = call.name().to_string();
    // A schedule that was just made through another node is there already.
    let view = context.newest_view(APPLY_PATIENCE).await?;
    let schedule = view.ledger.schedule(&name).ok_or_else(|| unknown(&view, &name))?;
    Ok(response::json(&schedule_json::whole(&context, &view, schedule).await))
}

/// `DELETE /schedules/{name}`: its jobs stay.
pub(super) async fn remove(context: ApiContext, call: Call) -> Reply {
    let name = call.name().to_string();
    send(&context, ScheduleOrder::Remove { name: name.clone() }).await?;
    Ok(response::json(&RemovedSchedule { removed: true, schedule: name }))
}

/// `POST /schedules/{name}/pause` and `/resume`. A repetition has the same effect.
pub(super) async fn set_paused(context: ApiContext, call: Call, paused: bool) -> Reply {
    call.key()?;
    let name = call.name().to_string();
    send(&context, if paused { ScheduleOrder::Pause { name } } else { ScheduleOrder::Resume { name } })
        .await?;
    shown(&context, call.name()).await
}

/// `POST /schedules/{name}/run`: makes a job now. The answer is that of a submission.
pub(super) async fn run(context: ApiContext, call: Call) -> Reply {
    let name = call.name().to_string();
    let mode = ReplyMode::of(&call)?;
    let key = call.key()?;
    let view = context.view().await?;
    check_level(&view)?;
    let schedule = view.ledger.schedule(&name).ok_or_else(|| unknown(&view, &name))?;
    let (job, spec) = (context.generate_id()?, Arc::new(schedule.spec.job_at(wall_ms())));
    let fingerprint = fingerprint("schedule", &json!(name));
    let order = ScheduleOrder::Run { name: name.clone(), job, key, fingerprint };
    let reply = submit::request_job(&context, Request::Schedule(order), (job, spec), mode).await;
    reply.map_err(|problem| about_schedule(problem, &view, &name))
}

/// Reads a definition. `name` is that of the path, if it has one.
async fn read(
    context: &ApiContext,
    headers: &HeaderMap,
    body: Body,
    name: Option<&str>,
) -> Result<(ScheduleSpec, Value), Problem> {
    let bytes = body::read(headers, body, "body", limits::JSON_BODY_BYTES).await?;
    let value = body::json(&bytes)?;
    let Value::Object(fields) = &value else {
        return Err(Problem::invalid("body", "must be a JSON object"));
    };
    let schedule = definition::parse(fields, name, wall_ms()).map_err(problem::submission)?;
    webhooks::check(context, std::iter::once(("job.".to_string(), &*schedule.job.extensions.webhooks)))?;
    Ok((schedule, value))
}

/// Sends a change to the leader.
async fn send(context: &ApiContext, order: ScheduleOrder) -> Result<(), Problem> {
    let view = context.view().await?;
    check_level(&view)?;
    let name = order.name().to_string();
    let sent = context.request(Request::Schedule(order)).await;
    sent.map(|_| ()).map_err(|problem| about_schedule(problem, &view, &name))
}

/// Refuses schedules while some node may run a program that does not know them.
fn check_level(view: &NodeView) -> Result<(), Problem> {
    if view.ledger.level() >= LEVEL {
        return Ok(());
    }
    Err(problem::refused(
        Refusal::NotNow("schedules work only after all nodes are updated".to_string()),
        None,
    ))
}

/// Says of the schedule what a refusal says of jobs and nodes.
fn about_schedule(problem: Problem, view: &NodeView, name: &str) -> Problem {
    match problem.kind {
        ProblemKind::NotFound => unknown(view, name),
        ProblemKind::NameTaken => {
            let detail = format!("there is a schedule {name:?} already; PUT /schedules/{name} changes it");
            Problem::new(ProblemKind::NameTaken, detail)
        }
        _ => problem,
    }
}

fn unknown(view: &NodeView, name: &str) -> Problem {
    let schedules = view.ledger.schedules();
    let meant = protocol::submit::suggestion(name, schedules.iter().map(|known| known.spec.name.as_str()));
    let name: String = name.chars().take(limits::SCHEDULE_NAME_BYTES).collect();
    Problem::new(ProblemKind::NotFound, format!("no schedule has the name {name:?}{meant}"))
}

/// The schedule after a change that the leader has confirmed.
async fn shown(context: &ApiContext, name: &str) -> Reply {
    let view = context.confirmed_view(APPLY_PATIENCE).await.ok_or_else(|| problem::outcome_unknown(None))?;
    let schedule = view.ledger.schedule(name).ok_or_else(|| unknown(&view, name))?;
    Ok(response::json(&schedule_json::whole(context, &view, schedule).await))
}

/// Sets the status 201 and the schedule's location.
fn created(response: Response, name: &str) -> Response {
    let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    response::created(response::located(response, format!("/api/v1/schedules/{name}")), false)
}
