//! `usage`: what each submitter has used in a month.

use std::iter::once;

use api_types::{SubmitterUsage, UsageReport, csv};
use clap::Args;

use crate::requests::client::{self, Client, with_query};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output::{self, safe};

/// What `usage` shows.
#[derive(Debug, Args)]
pub struct UsageFlags {
    /// Month in UTC, such as 2027-03 [default: the current one]
    #[arg(long, value_name = "MONTH")]
    month: Option<String>,
    /// Print CSV for a spreadsheet
    #[arg(long)]
    csv: bool,
}

pub(crate) async fn run(client: &Client, flags: &UsageFlags) -> Outcome {
    if flags.csv && client.json {
        return Err(Failure::usage("--csv and --json are two formats: leave one out"));
    }
    let report = client.get(&with_query("/api/v1/usage", [("month", flags.month.as_deref())])).await;
    client.print(&report.map_err(client::of_newer_route)?, if flags.csv { print_csv } else { print_table })
}

fn print_table(report: &UsageReport) -> Result<(), Failure> {
    if report.items.is_empty() {
        let others = if report.months.is_empty() { "" } else { "; months with usage: " };
        return output::line(&safe(&format!(
            "no attempt ended in {}{others}{}",
            report.month,
            report.months.join(", ")
        )));
    }
    output::line(&safe(&format!("attempts that ended in {} (UTC)", report.month)))?;
    let mut rows = vec![once("Submitter").chain(SubmitterUsage::COLUMNS).map(str::to_uppercase).collect()];
    let total = (report.items.len() > 1).then(|| report.total());
    rows.extend(
        report.items.iter().chain(&total).map(|row| once(safe(row.name())).chain(row.numbers(2)).collect()),
    );
    output::table(&rows)
}

fn print_csv(report: &UsageReport) -> Result<(), Failure> {
    output::line("month,submitter,attempts,lost_attempts,cpu_hours,slot_hours,core_hours,gpu_hours")?;
    report.items.iter().try_for_each(|row| {
        let texts = [&report.month, row.name()].map(|text| csv::without_formula(&safe(text), ','));
        output::line(&csv::row(texts.into_iter().chain(row.numbers(6)), ','))
    })
}
