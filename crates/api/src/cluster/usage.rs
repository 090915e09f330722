//! `GET /usage`: what each submitter has used in a month.

use std::cmp::Reverse;

use api_types::{SubmitterUsage, UsageReport};
use http_service::{Problem, ProblemKind};
use master::UsageSums;
use system::clock::wall_ms;
use text::{month_of, parse_month, text_of_month};

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply, with_age};
use crate::limits::CONFIRM_PATIENCE;

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    let month = call.get("month").map_or_else(|| Some(month_of(wall_ms())), parse_month);
    let month = month.ok_or_else(|| Problem::invalid("month", "must be a month such as 2027-03"))?;
    let view = context.newest_view(CONFIRM_PATIENCE).await?;
    if view.ledger.level() < protocol::quota::LEVEL {
        return Err(Problem::new(ProblemKind::Starting, "usage is counted only after all nodes are updated"));
    }
    let usage = view.ledger.usage().get(&month).cloned().unwrap_or_default();
    let rows = usage.named.iter().map(|(name, sums)| (Some(&**name), sums)).chain([(None, &usage.others)]);
    let rows = rows.filter(|(name, _)| call.caller().scope().is_none_or(|own| *name == Some(own)));
    let mut items: Vec<_> = rows.filter(|(_, sums)| sums.attempts > 0).map(row).collect();
    items.sort_by_key(|row| Reverse(row.slot_ms));
    let months = view.ledger.usage().keys().rev().copied().map(text_of_month).collect();
    let response = response::json(&UsageReport { month: text_of_month(month), months, items });
    Ok(with_age(response, Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

fn row((name, sums): (Option<&str>, &UsageSums)) -> SubmitterUsage {
    let UsageSums { attempts, lost: lost_attempts, cpu_ms, slot_ms, core_ms, gpu_ms } = *sums;
    SubmitterUsage {
        submitter: name.map(String::from),
        attempts,
        lost_attempts,
        cpu_ms,
        slot_ms,
        core_ms,
        gpu_ms,
    }
}
