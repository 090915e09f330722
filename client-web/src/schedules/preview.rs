//! The next times of what is typed into the form of a schedule.

use api_types::SchedulePreview;
use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use logdb::record::now_ms;

use super::definition::{FieldErrors, ScheduleForm};
use super::{FormPart, encoded};
use crate::api::Api;
use crate::frame::rendered;
use crate::text::When;

/// What the times of a form mean. Empty while they are missing or wrong.
#[derive(Default)]
pub(super) struct Preview {
    pub(super) times: SchedulePreview,
    /// How far the first of them is.
    pub(super) first: Option<When>,
}

/// The fields for the times with their errors and their preview.
#[derive(Template)]
#[template(path = "schedule-times.html")]
struct TimesPart {
    form: FormPart,
}

impl Preview {
    /// Adds what is wrong with the times to `errors`.
    pub(super) async fn load(api: &Api, cron: &str, zone: &str, errors: &mut FieldErrors) -> Self {
        if cron.trim().is_empty() {
            return Self::default();
        }
        let path = format!("/api/v1/schedule-preview?cron={}&timezone={}", encoded(cron), encoded(zone));
        match api.get::<SchedulePreview>(&path).await {
            Ok(times) => {
                Self { first: times.next.first().and_then(|next| When::new(&next.time, now_ms())), times }
            }
            Err(error) => {
                error.0.errors.iter().for_each(|error| errors.add(&error.field, &error.detail));
                Self::default()
            }
        }
    }
}

/// `GET /schedule-preview`: the part of the form that the script replaces while the user types.
pub(crate) async fn part(State(api): State<Api>, Query(values): Query<Vec<(String, String)>>) -> Response {
    let value =
        |name: &str| values.iter().find(|pair| pair.0 == name).map(|pair| pair.1.clone()).unwrap_or_default();
    let values = ScheduleForm { cron: value("cron"), timezone: value("timezone"), ..ScheduleForm::default() };
    rendered(&TimesPart { form: FormPart::load(&api, values, FieldErrors::default()).await })
}
