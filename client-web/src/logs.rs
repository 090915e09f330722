//! Search in the log lines of all processes.

mod address;
mod histogram;
mod rows;

use api_types::{LogGap, LogLine, Logs, ProblemKind};
use askama::Template;
use axum::extract::{Query, State};
use logdb::record::now_ms;
use tokio::time::{sleep, timeout};

use crate::api::Api;
use crate::frame::{Frame, PageError, Shown, rendered};
use crate::limits::{LOG_NAMED_NODES, LOG_NODE_LINKS, LOG_PAGE_LINES, LOG_PATIENCE, LOG_SEARCH_PATIENCE};
use address::{LogAddress, TIMES};
use histogram::Histogram;
use rows::{LogRow, LogRows};

#[derive(Template)]
#[template(path = "logs.html")]
struct LogsPage {
    frame: Frame,
    address: LogAddress,
    rows: LogRows,
    /// Lines that the store will get later, by process.
    behind: Vec<LogGap>,
    /// Nodes that did not answer.
    unanswered: Vec<String>,
    /// Why the lines come from the nodes, and not from a log store.
    without_store: Option<String>,
    /// `None` if counting takes too long.
    histogram: Option<Histogram>,
    /// The call that tells the script whether there are new lines. `None` on a page that gets none.
    poll: Option<String>,
    error: Option<PageError>,
}

impl LogsPage {
    /// Whether the store is at fault, and not the search, and the nodes cannot be searched either.
    fn is_store_away(&self) -> bool {
        self.error.as_ref().is_some_and(|error| !error.0.is_invalid_request())
    }

    /// The nodes that did not answer, in words.
    fn unanswered_text(&self) -> String {
        let named = self.unanswered.len().min(LOG_NAMED_NODES);
        let names = self.unanswered[..named].join(", ");
        match self.unanswered.len() - named {
            0 => names,
            more => format!("{names} and {more} more"),
        }
    }
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<LogAddress>) -> Shown {
    let now_ms = now_ms();
    let (frame, found) = tokio::join!(Frame::load(&api, "logs"), search(&api, &address, now_ms));
    let (Found { mut logs, near, without_store }, error) = match found {
        Ok(found) => (found, None),
        Err(error) => (Found::default(), Some(error)),
    };
    let is_of_store = error.is_none() && without_store.is_none();
    let histogram = if is_of_store { Histogram::load(&api, &address, now_ms).await } else { None };
    let poll = (is_of_store && address.is_newest()).then(|| {
        format!("/api/v1/logs?{}&limit=1&after={}", address.api_query(now_ms), logs.prev.unwrap_or(0))
    });
    let behind = std::mem::take(&mut logs.behind);
    let unanswered = std::mem::take(&mut logs.unanswered);
    let rows = match without_store {
        Some(_) => LogRows::of_nodes(logs.items, &address, now_ms),
        None => LogRows::new(logs, near, &address),
    };
    Ok(rendered(&LogsPage {
        frame,
        address,
        rows,
        behind,
        unanswered,
        without_store,
        histogram,
        poll,
        error,
    }))
}

/// The result of a search.
#[derive(Default)]
struct Found {
    logs: Logs,
    /// The neighbours of the chosen line.
    near: Vec<LogLine>,
    /// Why the lines come from the nodes.
    without_store: Option<String>,
}

/// Searches the store, and the nodes if it gives no answer.
async fn search(api: &Api, address: &LogAddress, now_ms: u64) -> Result<Found, PageError> {
    let error = match while_store_answers(api, lines(api, address, now_ms)).await {
        Ok((logs, near)) => return Ok(Found { logs, near: near.items, without_store: None }),
        Err(error) if error.0.is_invalid_request() => return Err(error),
        Err(error) => error,
    };
    let limit = address.skip() + LOG_PAGE_LINES;
    let path = format!("/api/v1/logs/recent?{}&limit={limit}", address.api_query(now_ms));
    let logs = match timeout(LOG_SEARCH_PATIENCE, api.get(&path)).await {
        Ok(Ok(logs)) => logs,
        Ok(Err(invalid)) if invalid.0.is_invalid_request() => return Err(invalid),
        _ => return Err(error),
    };
    let cause = match error.0.kind() {
        // A new leader does not know that a silent node has one.
        Some(ProblemKind::NotFound) => "No log store answers.".to_string(),
        _ => error.sentence(),
    };
    Ok(Found { logs, near: Vec::new(), without_store: Some(cause) })
}

/// The lines that match, and those around the chosen one whether they match or not.
async fn lines(api: &Api, address: &LogAddress, now_ms: u64) -> Result<(Logs, Logs), PageError> {
    let place = match (address.around(), address.before.parse::<u64>()) {
        (Some(n), _) => format!("&around={n}"),
        (None, Ok(n)) => format!("&before={n}"),
        (None, Err(_)) => String::new(),
    };
    let found = format!("/api/v1/logs?{}{place}&limit={LOG_PAGE_LINES}", address.api_query(now_ms));
    let near = async {
        match address.around().filter(|_| address.near() > 0) {
            Some(n) => api.get(&format!("/api/v1/logs?around={n}&limit={}", 2 * address.near() + 1)).await,
            None => Ok(Logs::default()),
        }
    };
    tokio::try_join!(api.get(&found), near)
}

/// Waits for a search. One that takes long may go on if the store answers a simple question in time.
async fn while_store_answers<T>(
    api: &Api,
    search: impl Future<Output = Result<T, PageError>>,
) -> Result<T, PageError> {
    let give_up = async {
        let question = async {
            sleep(LOG_PATIENCE / 4).await;
            api.get::<Logs>("/api/v1/logs?limit=1").await
        };
        if timeout(LOG_PATIENCE, question).await.is_err() {
            return format!("the log store has not answered within {} s", LOG_PATIENCE.as_secs());
        }
        sleep(LOG_SEARCH_PATIENCE).await;
        "the log store has not finished this search: choose a shorter time".to_string()
    };
    tokio::select! {
        found = search => found,
        detail = give_up => Err(PageError::new(503, "", &detail)),
    }
}
