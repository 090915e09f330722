//! Web pages for jobs and nodes, and `client-web`, the container that serves them and forwards API requests to the nodes.
//!
//! ```text
//!   browser ──GET /──────▶ page ──GET /api/v1/status, /jobs──▶ the HTTP API, called within the process
//!           ──POST /submit▶ form ──POST /api/v1/jobs─────────▶ (a node's own, or the proxy's)
//!           ──GET /api/v1/events (one stream for all tabs) ──▶ straight to the API
//!
//!   client-web = access rules ( pages + ApiProxy + /logging + /readyz + /metrics )     ApiProxy ──▶ a node that answers
//! ```
//!
//! - The pages use only the public HTTP API, so `curl` can do all that they can.
//! - The server renders plain HTML, which works without scripts. A script loads the page again when there is news, and changes
//!   only what differs, so there is one place that says how things look.
//! - Entry points: [`router`] mounts the pages beside an API, and [`app`] is all of client-web without a port.

mod address;
mod api;
mod assets;
mod batches;
mod bulk;
mod causes;
mod chart;
mod cluster;
mod container;
mod curves;
mod demo;
mod docs;
mod example_payload;
mod form;
mod frame;
mod hidden_characters;
mod home;
mod job;
mod jobs;
mod limits;
mod logs;
mod nodes;
mod pictures;
mod plot;
mod proxy;
mod rows;
mod schedules;
mod screen;
mod submit;
mod text;
mod usage;
mod visit;
mod warnings;

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{from_fn, map_response_with_state};
use axum::response::Response;
use axum::routing::{get, post};
use tower::Service;

use api::Api;
use bulk::BulkAction;

pub use container::{ClientWeb, app};
pub use proxy::ApiProxy;

/// Creates the routes of the pages. `api` answers `/api/v1/…` and can be an axum router. The style, the security headers and the
/// refusal of forms from other sites come with the access rules.
pub fn router<A>(api: A) -> Router
where
    A: Service<Request<Body>, Response = Response, Error = Infallible> + Clone + Send + Sync + 'static,
    A::Future: Send + 'static,
{
    let api = Api::new(api);
    Router::new()
        .route("/", get(home::page).layer(from_fn(address::lead_to_list)))
        .route("/failures/retry", post(causes::retry))
        .route("/theme", post(visit::choose_theme))
        .route("/jobs", get(jobs::page))
        .route("/jobs/new", get(submit::page))
        .route("/jobs/rows", get(rows::held))
        .route("/submit", post(submit::submit))
        .route("/jobs/retry", BulkAction::Retry.route())
        .route("/jobs/cancel", BulkAction::Cancel.route())
        .route("/jobs/hold", BulkAction::Hold.route())
        .route("/jobs/release", BulkAction::Release.route())
        .route("/jobs/{id}", get(job::page))
        .route("/jobs/{id}/{action}", get(job::confirm).post(job::act))
        .route("/batches", get(batches::list))
        .route("/batches/{id}", get(batches::one))
        .route("/batches/{id}/{action}", get(batches::confirm).post(batches::act))
        .route("/schedules", get(schedules::list).post(schedules::create))
        .route("/schedules/{name}", get(schedules::one).post(schedules::edit))
        .route("/schedule-preview", get(schedules::preview))
        .route("/schedules/{name}/{action}", get(schedules::confirm).post(schedules::act))
        .route("/demo", get(demo::page).post(demo::begin))
        .route("/logs", get(logs::page))
        .route("/usage", get(usage::page))
        .route("/cluster", get(cluster::page))
        .route("/nodes/{name}/{action}", get(nodes::confirm).post(nodes::submit))
        .merge(assets::routes())
        .route("/openapi.json", get(docs::description))
        .route("/docs", get(docs::page))
        .route("/docs/{operation}", get(docs::send))
        .layer(map_response_with_state(api.clone(), frame::show_errors))
        .layer(from_fn(visit::note_visit))
        .with_state(api)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod warning_tests;
#[cfg(test)]
mod weight_tests;
