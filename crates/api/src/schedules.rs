//! `/schedules`: jobs that the cluster makes at the times of a cron expression. This node reads cron text and time zone; the leader
//! decides.

mod definition;
pub(super) mod outcomes;
pub(super) mod preview;
pub(super) mod problems;
mod replaced;
pub(super) mod runnable;
pub(super) mod runs;
mod schedule_json;
mod sent_back;

use std::sync::Arc;

use api_types::{PAGE_SCHEDULES, Page, RemovedSchedule, Warning};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use calendar::{TimeError, Zone, parse_typed_time};
use http_service::{Caller, Problem, ProblemKind};
use node::NodeView;
use node_services::{admission, problem};
use protocol::schedule::{PAUSE_END_LEVEL, STARTED_BY_LEVEL};
use protocol::submit::fingerprint;
use protocol::{JobId, Refusal, Request, Schedule, ScheduleOrder, ScheduleSpec, limits};
use serde_json::{Map, Value, json};
use system::clock::wall_ms;

use super::limits::{APPLY_PATIENCE, CONFIRM_PATIENCE};
use super::submit::{self, ReplyMode};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::lists::list_view;
use crate::http::response::Reply;
use crate::http::{body, owners, response};
use crate::submit::webhooks;

/// The level of the cluster from which on it knows schedules ([`protocol::level`]).
const LEVEL: u16 = 1;

/// `GET /schedules`: sorted by name, in pages.
pub(super) async fn list(context: ApiContext, call: Call) -> Reply {
    let limit = call.number("limit")?.unwrap_or(PAGE_SCHEDULES) as usize;
    let has_definitions = call.flag("definitions")?;
    let view = list_view(&context, &call).await?;
    let after = call.get("after").unwrap_or_default();
    let rest = view.ledger.schedules().into_iter().filter(|schedule| schedule.spec.name.as_str() > after);
    let rest = rest.filter(|schedule| context.sees_schedule(schedule));
    let mut page: Vec<Arc<Schedule>> = rest.take(limit + 1).cloned().collect();
    let next = if page.len() > limit { page.pop().and(page.last()) } else { None };
    let next = next.map(|schedule| schedule.spec.name.clone());
    let mut items = Vec::with_capacity(page.len());
    for schedule in &page {
        let mut shown = schedule_json::listed(&context, &view, schedule).await;
        if has_definitions {
            schedule_json::add_definition(&mut shown, call.caller(), schedule);
        }
        items.push(shown);
    }
    let page = response::sorted_json(&Page { items, next, rev: view.ledger.rev().to_string() });
    Ok(response::with_age(page, Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

/// `POST /schedules`: makes a schedule, whose name must be free.
pub(super) async fn create(context: ApiContext, call: Call, body: Body) -> Reply {
    let key = call.key().map_err(Problem::not_accepted)?;
    let mut fields = read(call.headers(), body).await.map_err(Problem::not_accepted)?;
    definition::jobs(&mut fields).iter_mut().try_for_each(|job| owners::sign(call.caller(), job))?;
    let schedule = parse(&context, &fields, None).await.map_err(Problem::not_accepted)?;
    definition::jobs(&mut fields).iter_mut().for_each(protocol::submit::remove_client_fields);
    let (name, request) = (schedule.name.clone(), key.map(|key| fingerprint(&key, &Value::Object(fields))));
    let warnings =
        send(&context, ScheduleOrder::Put { schedule: Arc::new(schedule), is_new: true, request }).await?;
    let response = shown(&context, call.caller(), &name, warnings).await?;
    Ok(created(response, &name))
}

/// `PUT /schedules/{name}`: makes a schedule, or changes it. Also takes what `GET` gives.
pub(super) async fn put(context: ApiContext, call: Call, body: Body) -> Reply {
    let name = call.name().to_string();
    let mut fields = read(call.headers(), body).await.map_err(Problem::not_accepted)?;
    // An address that was just changed through another node must not come back.
    let view = context.newest_view(APPLY_PATIENCE).await?;
    let stored = view.ledger.schedule(&name).cloned();
    let pause = sent_back::take_state(&mut fields, &name, wall_ms()).map_err(Problem::not_accepted)?;
    stored
        .iter()
        .try_for_each(|stored| sent_back::complete_all_addresses(&mut fields, &stored.spec))
        .map_err(Problem::not_accepted)?;
    let caller = call.caller();
    // Without tokens nobody owns anything, and `submitter` is a field like any other.
    let security = &context.node.settings.security;
    let owned = stored.as_ref().filter(|_| security.tokens.is_some());
    for job in definition::jobs(&mut fields) {
        match (job, owned) {
            // A change by an admin leaves the schedule with its owner.
            (Value::Object(job), Some(stored)) if job.get("submitter").is_none_or(Value::is_null) => {
                job.insert("submitter".to_string(), json!(stored.spec.job.submitter));
            }
            (job, _) => owners::sign(caller, job)?,
        }
    }
    stored
        .iter()
        .try_for_each(|stored| caller.check_owner("the schedule belongs to", &stored.spec.job.submitter))?;
    // Somebody else may take the name meanwhile.
    let is_new = stored.is_none() && caller.only_submitter().is_some();
    let mut schedule = parse(&context, &fields, Some(&name)).await.map_err(Problem::not_accepted)?;
    if let Some(stored) = owned.filter(|_| security.has_role_own(&schedule.job.submitter)) {
        sent_back::complete_limit_keys(&mut schedule, &stored.spec);
    }
    if let Some(stored) = &stored {
        sent_back::keep_unbound(&mut schedule, &stored.spec);
    }
    if matches!(pause, Some(ScheduleOrder::PauseUntil { .. })) {
        check_pause_end(&context, "paused_until").await?;
    }
    if call.flag("dry_run").map_err(Problem::not_accepted)? {
        context.confine(schedule.jobs_mut()).await?;
        return shown_unstored(&context, caller, schedule).await;
    }
    let has_new_job = stored.as_ref().is_some_and(|stored| stored.spec.job != schedule.job);
    let of_owner = owned.and_then(|stored| problems::of_other_owner(caller, &stored.spec, &schedule));
    let mut warnings =
        send(&context, ScheduleOrder::Put { schedule: Arc::new(schedule), is_new, request: None }).await?;
    warnings.extend(of_owner);
    if let Some(stored) = stored.as_ref().filter(|_| has_new_job) {
        warnings.extend(problems::after_edit(&context, &view, stored));
    }
    if let Some(order) = pause {
        let sent = send(&context, order).await;
        sent.map_err(|problem| problem.in_part("the definition is stored; repeat the request for `paused`"))?;
    }
    let response = shown(&context, call.caller(), &name, warnings).await?;
    Ok(if stored.is_some() { response } else { created(response, &name) })
}

/// `GET /schedules/{name}`.
pub(super) async fn get(context: ApiContext, call: Call) -> Reply {
    let name = call.name().to_string();
    // A schedule that was just made through another node is there already.
    let view = context.newest_view(APPLY_PATIENCE).await?;
    let schedule = view.ledger.schedule(&name).ok_or_else(|| unknown(&context, &view.ledger, &name))?;
    Ok(response::json(&schedule_json::whole(&context, call.caller(), &view, schedule).await))
}

/// `DELETE /schedules/{name}`: its jobs stay.
pub(super) async fn remove(context: ApiContext, call: Call) -> Reply {
    let name = call.name().to_string();
    send(&context, ScheduleOrder::Remove { name: name.clone() }).await?;
    Ok(response::json(&RemovedSchedule { removed: true, schedule: name }))
}

/// `POST /schedules/{name}/pause` and `/resume`. A repetition has the same effect.
pub(super) async fn set_paused(context: ApiContext, call: Call) -> Reply {
    let paused = call.operation() == api_types::Operation::PauseSchedule;
    call.key()?;
    let name = call.name().to_string();
    let order = match call.get("until") {
        Some(text) => {
            let view = context.newest_view(APPLY_PATIENCE).await?;
            let zone =
                view.ledger.schedule(&name).map_or_else(Zone::utc, |stored| schedule_json::zone_of(stored));
            let until_ms = pause_end(text, &zone, wall_ms())?;
            check_pause_end(&context, "until").await?;
            ScheduleOrder::PauseUntil { name, until_ms }
        }
        None if paused => ScheduleOrder::Pause { name },
        None => ScheduleOrder::Resume { name },
    };
    send(&context, order).await?;
    shown(&context, call.caller(), call.name(), Vec::new()).await
}

/// Reads the parameter `until`: a time that is still to come, or a duration. Rounds up to a second, as times are shown.
fn pause_end(text: &str, zone: &Zone, now_ms: u64) -> Result<u64, Problem> {
    let after = text::parse_ms(text).ok().map(|duration_ms| now_ms.saturating_add(duration_ms));
    let typed = |text: &str| match parse_typed_time(text, zone, now_ms) {
        Err(TimeError::Over) => Some(now_ms),
        slot => slot.ok().map(|slot| slot.at_ms),
    };
    // A day alone means its beginning.
    let day = || typed(&format!("{text} 00:00")).filter(|_| !text.trim().is_empty());
    match after.or_else(|| typed(text)).or_else(day) {
        Some(until_ms) if until_ms > now_ms => Ok(until_ms.next_multiple_of(1_000)),
        Some(_) => Err(Problem::invalid("until", "is over: it must be in the future")),
        None => Err(Problem::invalid(
            "until",
            "must be a time such as 18:00, tomorrow, mon 08:00 or 2027-03-01T02:30:00Z, or a duration such as 2h",
        )),
    }
}

/// Refuses the end of a pause while some node may not know it.
async fn check_pause_end(context: &ApiContext, field: &str) -> Result<(), Problem> {
    if context.allows(PAUSE_END_LEVEL).await {
        return Ok(());
    }
    Err(Problem::invalid(field, "works only after all nodes are updated").not_accepted())
}

/// `POST /schedules/{name}/run`: makes a job now. The answer is that of a submission.
pub(super) async fn run(context: ApiContext, call: Call) -> Reply {
    let name = call.name().to_string();
    let mode = ReplyMode::of(&call)?;
    let key = call.key()?;
    let started_by = started_by(&call)?;
    let view = context.newest_view(CONFIRM_PATIENCE).await?;
    check_level(&view)?;
    let schedule = view.ledger.schedule(&name).ok_or_else(|| unknown(&context, &view.ledger, &name))?;
    // The schedule may have a pipeline when the order arrives.
    let batch = context.generate_ids(protocol::pipeline::RUN_IDS)?;
    let run = schedule.spec.pipeline().map(|pipeline| pipeline.run(batch));
    if run.is_some() && matches!(mode, ReplyMode::End(_)) {
        return Err(Problem::invalid(
            "wait",
            "cannot be given for a pipeline; wait for the batch that the answer names",
        )
        .not_accepted());
    }
    let first = run.as_ref().map_or(&schedule.spec.job, |run| &run.jobs.specs[0]);
    let job = JobId(batch.0.wrapping_add(1));
    let mut spec = schedule.spec.for_slot(first, wall_ms());
    let fingerprint = fingerprint("schedule", &json!(name));
    let order = if view.ledger.level() >= STARTED_BY_LEVEL {
        spec.set_started_by(&started_by);
        ScheduleOrder::RunBy { name: name.clone(), job, key, fingerprint, started_by }
    } else {
        ScheduleOrder::Run { name: name.clone(), job, key, fingerprint }
    };
    let accepted = submit::accept(&context, Request::Schedule(order), job, mode).await;
    let mut accepted = accepted.map_err(|problem| about_schedule(&context, problem, &view, &name))?;
    // The answer shows only the first job of a pipeline.
    if let Some(run) = &run {
        accepted.warnings.extend(admission::feasibility::of_batch(&context, &run.jobs.specs).await);
    }
    if let Some(open) = view.ledger.open_job_of(schedule).filter(|open| *open != accepted.id) {
        let text = format!(
            "job {open} of this schedule has not ended, and runs beside the new one; cancel one of them"
        );
        accepted.warnings.push(protocol::WarningCode::ScheduleOverlap.with(text).into());
    }
    submit::reply(&context, accepted, Arc::new(spec), mode).await
}

/// Who starts a run by hand. The jobs keep the submitter and the user of the schedule, which may be those of somebody else.
fn started_by(call: &Call) -> Result<String, Problem> {
    let user = call.get("user").unwrap_or_default();
    if user.len() > limits::SUBMITTER_BYTES {
        let detail = format!("must be a name of at most {} bytes", limits::SUBMITTER_BYTES);
        return Err(Problem::invalid("user", detail).not_accepted());
    }
    Ok(call.caller().name().unwrap_or(user).to_string())
}

/// Reads the fields of a body.
async fn read(headers: &HeaderMap, body: Body) -> Result<Map<String, Value>, Problem> {
    let bytes = body::read(headers, body, "body", limits::JSON_BODY_BYTES).await?;
    match body::json(&bytes)? {
        Value::Object(fields) => Ok(fields),
        _ => Err(Problem::invalid("body", "must be a JSON object")),
    }
}

/// Parses a definition. `name` is that of the path, if it has one.
async fn parse(
    context: &ApiContext,
    fields: &Map<String, Value>,
    name: Option<&str>,
) -> Result<ScheduleSpec, Problem> {
    let mut fields = fields.clone();
    if let Some(Value::String(given)) = fields.get_mut("name").filter(|given| given.as_str() != name) {
        *given = context.prefixed(given);
    }
    let schedule = definition::parse(&fields, name, wall_ms()).map_err(problem::submission)?;
    match schedule.pipeline() {
        Some(pipeline) => submit::pipeline::check(context, &pipeline, "pipeline.").await?,
        None => webhooks::check(
            context,
            std::iter::once(("job.".to_string(), &*schedule.job.extensions.webhooks)),
        )?,
    }
    Ok(schedule)
}

/// Sends a change to the leader. Returns the warnings of admission.
async fn send(context: &ApiContext, order: ScheduleOrder) -> Result<Vec<Warning>, Problem> {
    let view = context.view().await?;
    check_level(&view)?;
    let name = order.name().to_string();
    let sent = admission::submit(context, Request::Schedule(order), false).await;
    sent.map(|admitted| admitted.warnings.all)
        .map_err(|problem| about_schedule(context, problem, &view, &name))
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
fn about_schedule(context: &ApiContext, problem: Problem, view: &NodeView, name: &str) -> Problem {
    match problem.kind {
        ProblemKind::NotFound => unknown(context, &view.ledger, name),
        ProblemKind::NameTaken => {
            let detail = format!("there is a schedule {name:?} already; PUT /schedules/{name} changes it");
            Problem::new(ProblemKind::NameTaken, detail)
        }
        _ => problem,
    }
}

pub(crate) fn unknown(context: &ApiContext, ledger: &master::Ledger, name: &str) -> Problem {
    let seen = ledger.schedules().into_iter().filter(|known| context.sees_schedule(known));
    let meant = protocol::submit::suggestion(name, seen.map(|known| known.spec.name.as_str()));
    let name: String = name.chars().take(limits::SCHEDULE_NAME_BYTES).collect();
    Problem::new(ProblemKind::NotFound, format!("no schedule has the name {name:?}{meant}"))
}

/// The schedule after a change that the leader has confirmed, with the warnings of that change.
async fn shown(context: &ApiContext, caller: &Caller, name: &str, mut warnings: Vec<Warning>) -> Reply {
    let view = context.confirmed_view(APPLY_PATIENCE).await.ok_or_else(|| problem::outcome_unknown(None))?;
    let schedule = view.ledger.schedule(name).ok_or_else(|| unknown(context, &view.ledger, name))?;
    let mut shown = schedule_json::whole(context, caller, &view, schedule).await;
    // An older node refuses a schedule that is sent back with warnings.
    if view.ledger.level() >= protocol::warning::LEVEL {
        // The warning of an edit says more about the waiting job than the usual ones.
        if warnings.iter().any(|new| new.schedule.is_some()) {
            shown.warnings.retain(|usual| usual.code != protocol::WarningCode::ScheduleWaits.name());
        }
        warnings.retain(|new| shown.warnings.iter().all(|stored| stored.code != new.code));
        shown.warnings.extend(warnings);
    }
    Ok(response::json(&shown))
}

/// Answers with a definition as a new schedule would be shown.
async fn shown_unstored(context: &ApiContext, caller: &Caller, spec: ScheduleSpec) -> Reply {
    let schedule = Schedule {
        spec: Arc::new(spec),
        request: None,
        change: 0,
        paused: false,
        settled_ms: wall_ms(),
        waiting: Vec::new(),
        last_job: None,
        missed: 0,
        recent: Vec::new(),
        paused_until_ms: None,
    };
    let view = context.view().await?;
    Ok(response::json(&schedule_json::whole(context, caller, &view, &schedule).await))
}

/// Sets the status 201 and the schedule's location.
fn created(response: Response, name: &str) -> Response {
    let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    response::created(response::located(response, format!("/api/v1/schedules/{name}")), false)
}
