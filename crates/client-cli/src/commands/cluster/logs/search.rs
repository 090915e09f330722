//! Searches the log store, or the nodes while there is none, and prints what is found, oldest first.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use api_types::{Answer, LogLine, Logs, ProblemKind};
use http_service::ApiError;

use super::LogsFlags;
use crate::requests::client::{Client, with_query};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, safe};

/// Pause between two questions for new lines.
const PAUSE: Duration = Duration::from_millis(500);
/// Lines that the store is asked for at once while following.
const FOLLOW_LINES: u32 = 1_000;
/// The same where the answer has the newest lines, so that a further question would not get the rest.
const MOST_LINES: u32 = 10_000;
/// Most sources of which printed lines are remembered.
const SOURCES: usize = 10_000;
const STORE: &str = "/api/v1/logs";
const NODES: &str = "/api/v1/logs/recent";

type Page = Logs<Answer<LogLine>>;

/// Prints the lines that match. Returns false if nobody can search, and the node's own lines can be shown instead.
pub(super) async fn run(client: &Client, flags: &LogsFlags) -> Result<bool, Failure> {
    let mut search = Search { flags: flags.clone(), position: Position::default(), notices: Vec::new() };
    let page = match search.ask(client, Some(flags.limit)).await {
        Ok(page) => page,
        // Nodes up to 0.4.0 search only through a store.
        Err(error) if is_away(&error) && flags.from.is_none() && flags.to.is_none() => {
            output::print_notice(&format!(
                "the log store does not answer: showing the lines of one node that contain this text, among its newest {}",
                flags.limit
            ));
            return Ok(false);
        }
        Err(error) => return Err(error.into()),
    };
    search.print(client, &page)?;
    print_lost(&page);
    print_behind(&page);
    if !flags.follow {
        return Ok(true);
    }
    if page.items.len() >= flags.limit as usize {
        search.position.oldest = page.items.last().map(|line| line.time.clone());
    }
    let mut is_behind = false;
    loop {
        if !is_behind {
            tokio::time::sleep(PAUSE).await;
        }
        is_behind = false;
        match search.ask(client, None).await {
            Ok(news) => {
                search.print(client, &news)?;
                if news.cursor.is_some() {
                    print_lost(&news);
                }
                is_behind = news.items.len() >= FOLLOW_LINES as usize;
            }
            Err(error) if is_away(&error) => {
                search.notify(vec!["the log store does not answer: waiting for it".to_string()]);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// A search that may change between the store and the nodes while it is followed.
struct Search {
    flags: LogsFlags,
    position: Position,
    /// What was said about the last answer.
    notices: Vec<String>,
}

/// What was printed so far.
#[derive(Default)]
struct Position {
    /// The parameter `after` of the store.
    after: Option<u64>,
    /// The parameter `cursor` of the nodes.
    cursor: Option<String>,
    /// Time of the first line, if `--limit` has left out older ones.
    oldest: Option<String>,
    /// By source: the highest number that came from the store.
    of_store: BTreeMap<String, u64>,
    /// By source: the numbers that came from the nodes.
    of_nodes: BTreeMap<String, RangeInclusive<u64>>,
}

impl Position {
    /// Returns the lines that were not printed yet, oldest first, and moves on.
    fn advance<'a>(&mut self, page: &'a Page) -> Vec<&'a Answer<LogLine>> {
        let is_of_nodes = page.cursor.is_some();
        let mut news = Vec::new();
        for line in page.items.iter().rev() {
            let came_from_nodes =
                self.of_nodes.get(&line.source).is_some_and(|seqs| seqs.contains(&line.seq));
            let came_from_store = self.of_store.get(&line.source).is_some_and(|last| line.seq <= *last);
            // Each way by itself gives a line once, and the store may give it late.
            let is_repeated = if is_of_nodes { came_from_store } else { came_from_nodes };
            if !is_repeated {
                news.push(line);
            }
        }
        if self.of_store.len() + self.of_nodes.len() > SOURCES {
            self.of_store.clear();
            self.of_nodes.clear();
        }
        for line in &news {
            if is_of_nodes {
                let seqs = self.of_nodes.entry(line.source.clone()).or_insert(line.seq..=line.seq);
                *seqs = line.seq.min(*seqs.start())..=line.seq.max(*seqs.end());
            } else {
                let last = self.of_store.entry(line.source.clone()).or_default();
                *last = line.seq.max(*last);
            }
        }
        if is_of_nodes {
            self.cursor.clone_from(&page.cursor);
        } else {
            self.after = Some(page.prev.unwrap_or(0));
        }
        news
    }
}

impl Search {
    /// Asks the store, and the nodes if it is away. Without a `limit`, it asks for what is new.
    async fn ask(&mut self, client: &Client, limit: Option<u32>) -> Result<Page, ApiError> {
        let Position { after, cursor, oldest, .. } = &self.position;
        let since_oldest =
            LogsFlags { from: oldest.clone().or(self.flags.from.clone()), ..self.flags.clone() };
        let of_store = match after {
            Some(after) => path(STORE, &self.flags, FOLLOW_LINES, ("after", Some(&after.to_string()))),
            None => path(STORE, &since_oldest, limit.unwrap_or(MOST_LINES), ("after", None)),
        };
        let of_nodes = path(NODES, &since_oldest, limit.unwrap_or(MOST_LINES), ("cursor", cursor.as_deref()));
        let mut notices = Vec::new();
        let page: Page = match client.get(&of_store).await {
            Ok(page) => page,
            Err(error) if is_away(&error) => {
                let cause = cause_of(&error);
                notices
                    .push(format!("{cause}: showing what the nodes have in memory; older lines are missing"));
                client.get(&of_nodes).await.map_err(|second| if is_away(&second) { error } else { second })?
            }
            Err(error) => return Err(error),
        };
        if !page.unanswered.is_empty() {
            notices.push(format!(
                "no answer from {}: lines from there may be missing",
                page.unanswered.join(", ")
            ));
        }
        self.notify(notices);
        Ok(page)
    }

    /// Prints the notices that are new.
    fn notify(&mut self, notices: Vec<String>) {
        for notice in notices.iter().filter(|notice| !self.notices.contains(notice)) {
            output::print_notice(&safe(notice));
        }
        self.notices = notices;
    }

    fn print(&mut self, client: &Client, page: &Page) -> Result<(), Failure> {
        let mut text = String::new();
        for line in self.position.advance(page) {
            if client.json {
                text.push_str(&line.json.to_string());
            } else {
                let number = line.n.unwrap_or(line.seq);
                text.push_str(&safe(&format!(
                    "{number} {} {} {} {}",
                    line.time, line.level, line.node, line.message
                )));
            }
            text.push('\n');
        }
        output::bytes(text.as_bytes())
    }
}

/// Says why the store has given no lines.
fn cause_of(error: &ApiError) -> &str {
    match error {
        ApiError::Refused(problem) if problem.kind() == Some(ProblemKind::NotFound) => "no log store answers",
        ApiError::Refused(problem) => &problem.detail,
        _ => "the log store does not answer",
    }
}

/// Returns true if the request is good and no log store has answered it.
fn is_away(error: &ApiError) -> bool {
    match error {
        ApiError::Refused(problem) => {
            matches!(problem.kind(), Some(ProblemKind::LogStoreUnavailable | ProblemKind::NotFound))
        }
        _ => true,
    }
}

/// `place` is the parameter that says where to go on.
fn path(route: &str, flags: &LogsFlags, limit: u32, place: (&str, Option<&str>)) -> String {
    let limit = limit.to_string();
    let parameters = [
        ("q", flags.query.as_deref()),
        ("node", flags.node.as_deref()),
        ("from", flags.from.as_deref()),
        ("to", flags.to.as_deref()),
        ("limit", Some(&*limit)),
        place,
    ];
    with_query(route, parameters)
}

fn print_lost(page: &Page) {
    for gap in page.lost.iter().rev() {
        output::print_notice(&safe(&format!(
            "{} lines of {} before {} are lost",
            gap.missing, gap.source, gap.time
        )));
    }
}

fn print_behind(page: &Page) {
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
        let path = path(STORE, &flags, 7, ("after", Some("3")));
        assert_eq!(path, "/api/v1/logs?q=%22a%26b%22+node%3Aw1&node=w+2&from=-15m&limit=7&after=3");
    }

    #[test]
    fn each_line_is_printed_once_while_the_store_goes_and_comes() {
        let mut position = Position::default();
        let mut printed = |cursor: Option<&str>, seqs: &[u64]| {
            let items: Vec<_> =
                seqs.iter().map(|seq| serde_json::json!({"source": "a/1", "seq": seq})).collect();
            let page: Page =
                serde_json::from_value(serde_json::json!({"items": items, "cursor": cursor})).unwrap();
            position.advance(&page).iter().map(|line| line.seq).collect::<Vec<u64>>()
        };
        assert_eq!(printed(None, &[3, 1]), [1, 3]);
        assert_eq!(printed(None, &[2]), [2], "the store has fetched it late");
        assert_eq!(printed(Some("c"), &[5, 4, 3, 2, 1]), [4, 5]);
        assert_eq!(printed(None, &[6, 5, 4]), [6]);
        assert_eq!(printed(Some("c"), &[7, 6]), [7]);
    }
}
