//! What each submitter has used in a month.

use api_types::{SubmitterUsage, UsageReport};
use askama::Template;
use axum::extract::{Query, State};
use serde::Deserialize;

use crate::api::Api;
use crate::frame::{Frame, Shown, rendered};
use crate::limits::USAGE_ROWS;

#[derive(Template)]
#[template(path = "usage.html")]
struct UsagePage {
    frame: Frame,
    /// With the total as the last row, and with its own month among the months.
    report: UsageReport,
    /// Number of submitters that are not listed.
    left_out: usize,
}

#[derive(Deserialize)]
pub(crate) struct Address {
    month: Option<String>,
}

/// `GET /usage`
pub(crate) async fn page(State(api): State<Api>, Query(address): Query<Address>) -> Shown {
    let month = address.month.map(|month| ("month", month));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(month).finish();
    let mut report: UsageReport = api.get(&format!("/api/v1/usage?{query}")).await?;
    let total = (report.items.len() > 1).then(|| report.total());
    let left_out = report.items.len().saturating_sub(USAGE_ROWS);
    report.items.truncate(USAGE_ROWS);
    report.items.extend(total);
    if let Err(at) = report.months.binary_search_by(|month| report.month.cmp(month)) {
        report.months.insert(at, report.month.clone());
    }
    Ok(rendered(&UsagePage { frame: Frame::load(&api, "cluster").await, report, left_out }))
}
