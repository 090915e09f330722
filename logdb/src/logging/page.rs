//! The live HTML page of a container's log. The server renders the existing lines, and a small script adds new ones as text.

use std::fmt::Write as _;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use http_service::escape_html;

use super::with_safe_headers;
use crate::record::{Level, time_text};

/// The page's script. It is a separate file because the content security policy forbids inline code.
pub(crate) const LIVE_JS: &str = include_str!("live.js");
/// The page's style, separate for the same reason.
const LIVE_CSS: &str = include_str!("live.css");

/// Routes `/logging/live.js` and `/logging/live.css`.
pub(crate) fn assets() -> Router {
    let script = ([(header::CONTENT_TYPE, "text/javascript; charset=utf-8")], LIVE_JS);
    let style = ([(header::CONTENT_TYPE, "text/css; charset=utf-8")], LIVE_CSS);
    Router::new()
        .route("/logging/live.js", get(async move || with_safe_headers(script)))
        .route("/logging/live.css", get(async move || with_safe_headers(style)))
}

/// A line of the page.
pub(crate) struct PageLine {
    /// Number of the line.
    pub(crate) seq: u64,
    pub(crate) level: Level,
    /// The time, if the text does not have it.
    pub(crate) time_ms: Option<u64>,
    /// The formatted line, not escaped yet.
    pub(crate) text: String,
}

/// Renders the page and escapes all texts. `has_ledger` adds a link to the facts of the ledger.
pub(crate) fn page(name: &str, incarnation: &str, lines: &[PageLine], has_ledger: bool) -> String {
    let name = escape_html(name);
    let last = lines.iter().map(|line| line.seq).max().unwrap_or(0);
    let cluster =
        if has_ledger { " · <a href=\"/logging?source=cluster&amp;format=text\">cluster</a>" } else { "" };
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>Log of {name}</title><link rel=\"stylesheet\" href=\"/logging/live.css\">\
         <link rel=\"icon\" href=\"/assets/icon.svg\" type=\"image/svg+xml\">\
         <script src=\"/logging/live.js\" defer></script></head>\n<body>\
         <header><h1>Log of {name}</h1><p><span id=\"conn\" role=\"status\">not live</span> · \
         <a href=\"/logging?format=text\">plain text</a> · \
         <a href=\"/logging?format=jsonl\">JSON lines</a>{cluster}</p></header>\n<main>\
         <ol id=\"log\" data-last=\"{last}\" data-incarnation=\"{}\">\n",
        escape_html(incarnation)
    );
    for PageLine { seq, level, time_ms, text } in lines {
        let level = level.word();
        let time = time_ms.map(|time_ms| format!("<time>{}</time> ", time_text(time_ms))).unwrap_or_default();
        let _ =
            writeln!(page, "<li data-seq=\"{seq}\" data-level=\"{level}\">{time}{}</li>", escape_html(text));
    }
    page.push_str("</ol></main></body></html>\n");
    page
}
