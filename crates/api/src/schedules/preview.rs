//! `GET /schedule-preview`: what a cron text and a time zone mean, before a schedule is made of them.

use api_types::SchedulePreview;
use node_services::problem;
use serde_json::{Map, json};
use system::clock::wall_ms;

use super::{definition, schedule_json};
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;

/// Number of times that are listed unless `limit` says otherwise.
const TIMES: u64 = 5;
/// Times that are looked through for a change of the clocks: those of a year, if there is one each day.
const SEARCHED_TIMES: usize = 366;

pub(crate) async fn get(call: Call) -> Reply {
    let limit = call.number("limit")?.unwrap_or(TIMES) as usize;
    let given =
        |name: &str| Some((name.to_string(), json!(call.get(name).filter(|text| !text.trim().is_empty())?)));
    let fields: Map<_, _> = ["cron", "timezone"].into_iter().filter_map(given).collect();
    let (cron, zone) = definition::times(&fields).map_err(problem::submission)?;
    let slots = || cron.slots(&zone, wall_ms());
    let shown = |slot| schedule_json::next_slot(slot, &zone);
    Ok(response::json(&SchedulePreview {
        cron: cron.as_str().to_string(),
        timezone: zone.name().to_string(),
        description: cron.words(),
        next: slots().take(limit).map(shown).collect(),
        clock_change: slots().take(SEARCHED_TIMES).find(|slot| slot.note.is_some()).map(shown),
    }))
}
