//! Styles and scripts of the pages. The basic style and the icon come with the access rules.

use axum::Router;
use axum::http::HeaderMap;
use axum::routing::get;
use http_service::{asset, source_file};

use crate::api::Api;

macro_rules! routes {
    ($($name:literal,)*) => {
        Router::new()$(.route(
            concat!("/assets/", $name),
            get(async |request: HeaderMap| asset(&request, $name, source_file!($name))),
        ))*
    };
}

pub(crate) fn routes() -> Router<Api> {
    routes![
        "components.css",
        "live.js",
        "understudy.js",
        // The list of jobs and the form
        "job-form.js",
        "jobs.css",
        "jobs.js",
        // The start page
        "chart.css",
        "chart.js",
        "overview.css",
        "overview.js",
        // One job, and batches
        "batch.css",
        "job.css",
        "job.js",
        "pictures.css",
        "plot.css",
        // All others
        "cluster.css",
        "docs.css",
        "logs.css",
        "logs.js",
        "schedules.css",
        "schedules.js",
    ]
}
