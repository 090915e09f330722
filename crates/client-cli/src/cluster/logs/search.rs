//! Searches the log store and prints what it finds, oldest first.

use std::time::Duration;

use api_types::{Answer, LogLine, Logs, ProblemKind};
use http_service::ApiError;

use super::LogsFlags;
use crate::client::{Client, with_query};
use crate::exit::Failure;
use crate::output::{self, cell, safe};

/// Pause between two questions for new lines.
const PAUSE: Duration = Duration::from_millis(500);
/// Lines that are asked for at once while following.
const FOLLOW_LINES: u32 = 1_000;

/// Prints the lines that match. Returns false if there is no log store and the node's own lines can be shown instead.
pub(super) async fn run(client: &Client, flags: &LogsFlags) -> Result<bool, Failure> {
    let mut page: Logs<Answer<LogLine>> = match client.get(&path(flags, flags.limit, None)).await {
        Ok(page) => page,
        Err(error) if is_away(&error) && flags.from.is_none() && flags.to.is_none() => {
            output::print_notice(&format!(
                "the log store does not answer: showing the lines of one node that contain this text, among its newest {}",
                flags.limit
            ));
            return Ok(false);
        }
        Err(error) => return Err(error.into()),
    };
    print(client, &page)?;
    print_missing(&page);
    if !flags.follow {
        return Ok(true);
    }
    let mut is_away_told = false;
    loop {
        let is_behind = page.items.len() >= FOLLOW_LINES as usize;
        if !is_behind {
            tokio::time::sleep(PAUSE).await;
        }
        let next = path(flags, FOLLOW_LINES, page.prev.or(Some(0)));
        match client.get(&next).await {
            Ok(news) => {
                print(client, &news)?;
                (page, is_away_told) = (news, false);
            }
            Err(error) if is_away(&error) => {
                if !std::mem::replace(&mut is_away_told, true) {
                    output::print_notice("the log store does not answer: waiting for it");
                }
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns true if the request is good and no log store has answered it.
fn is_away(error: &ApiError) -> bool {
    match error {
        ApiError::Refused(problem) => {
            matches!(problem.kind(), Some(ProblemKind::LogStoreUnavailable | ProblemKind::NotFound))
        }
        ApiError::NoAnswer { .. } | ApiError::BadAnswer { .. } => true,
    }
}

fn path(flags: &LogsFlags, limit: u32, after: Option<u64>) -> String {
    let (limit, after) = (limit.to_string(), after.map(|after| after.to_string()));
    let parameters = [
        ("q", flags.query.as_deref()),
        ("node", flags.node.as_deref()),
        ("from", flags.from.as_deref()),
        ("to", flags.to.as_deref()),
        ("limit", Some(&*limit)),
        ("after", after.as_deref()),
    ];
    with_query("/api/v1/logs", parameters)
}

fn print(client: &Client, page: &Logs<Answer<LogLine>>) -> Result<(), Failure> {
    let text = |line: &Answer<LogLine>| match client.json {
        true => format!("{}\n", line.json),
        false => {
            safe(&format!("{} {} {} {} {}", cell(line.n), line.time, line.level, line.node, line.message))
                + "\n"
        }
    };
    output::bytes(page.items.iter().rev().map(text).collect::<String>().as_bytes())
}

/// Tells what the page lacks.
fn print_missing<T>(page: &Logs<T>) {
    for gap in page.lost.iter().rev() {
        output::print_notice(&safe(&format!(
            "{} lines of {} before {} are lost",
            gap.missing, gap.source, gap.time
        )));
    }
    for gap in &page.behind {
        output::print_notice(&safe(&format!(
            "still waiting for {} of {}",
            text::counted(gap.missing, "line"),
            gap.source
        )));
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Logs {
        #[command(flatten)]
        flags: LogsFlags,
    }

    #[test]
    fn text_and_times_are_sent_as_they_are_typed() {
        let flags = Logs::parse_from(["logs", "\"a&b\" node:w1", "--from", "-15m", "--node", "w 2"]).flags;
        let path = path(&flags, 7, Some(3));
        assert_eq!(path, "/api/v1/logs?q=%22a%26b%22+node%3Aw1&node=w+2&from=-15m&limit=7&after=3");
    }
}
