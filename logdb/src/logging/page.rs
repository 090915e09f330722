//! The live HTML page of a log. It needs no other process, and its filter and links need no script.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::Response;
use axum::routing::get;
use http_service::escape_html;

use super::filter::Filter;
use super::query::LogQuery;
use super::rows::colour_class;
use super::with_safe_headers;
use crate::limits;
use crate::peers::Peer;

/// The page's script. It is a separate file because the content security policy forbids inline code.
const LIVE_JS: &str = include_str!("live.js");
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

/// Whose log a page shows.
pub(crate) enum Owner {
    Node,
    ClientWeb,
    /// The store has no other pages. `pages` is the address of a process that has them.
    Store {
        pages: Option<String>,
    },
}

/// The lines of a page.
#[derive(Default)]
pub(crate) struct PageLines {
    /// The result of [`super::rows::Rows`].
    pub(crate) html: String,
    pub(crate) count: usize,
    /// The number after which the script asks for new lines.
    pub(crate) last: u64,
    /// The nodes that the filter offers.
    pub(crate) nodes: BTreeSet<String>,
}

/// A page of a log. All texts are escaped here.
pub(crate) struct LogPage<'a> {
    pub(crate) name: &'a str,
    pub(crate) incarnation: &'a str,
    pub(crate) owner: Owner,
    pub(crate) query: &'a LogQuery,
    pub(crate) peers: &'a [Peer],
}

impl LogPage<'_> {
    /// Answers with the lines, or with what is wrong with the filter.
    pub(crate) fn response(&self, lines: Result<PageLines, String>) -> Response {
        let status = if lines.is_ok() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
        let (nodes, main) = match lines {
            Ok(lines) => (lines.nodes.clone(), self.list(&lines)),
            Err(error) => {
                let error = escape_html(&http_service::sentence(&error));
                (BTreeSet::new(), format!("<p class=\"note error\" role=\"alert\">{error}</p>"))
            }
        };
        let name = escape_html(self.name);
        let (links, logs, form, job) = (self.links(), self.logs(), self.form(nodes), self.job_note());
        let body = format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
             <title>Log of {name}</title><link rel=\"stylesheet\" href=\"/logging/live.css\">\
             <link rel=\"icon\" href=\"/assets/icon.svg\" type=\"image/svg+xml\">\
             <script src=\"/logging/live.js\" defer></script></head>\n<body>\
             <header><div class=\"top\"><h1>Log of {name}</h1> <span id=\"conn\" role=\"status\">not live</span>{links}</div>\n\
             {logs}{form}{job}</header>\n<main>{main}</main></body></html>\n"
        );
        with_safe_headers((status, [(header::CONTENT_TYPE, "text/html; charset=utf-8")], body))
    }

    fn filter(&self) -> &Filter {
        &self.query.filter
    }

    /// A link to another page of the product, if a process is known that has it.
    fn page_link(&self, path: &str, text: &str) -> String {
        let base = match &self.owner {
            Owner::Node | Owner::ClientWeb => "",
            Owner::Store { pages: Some(base) } => base,
            Owner::Store { pages: None } => return String::new(),
        };
        format!("<a href=\"{}\">{text}</a> ", escape_html(&format!("{base}{path}")))
    }

    fn links(&self) -> String {
        let overview = self.page_link("/", "Overview");
        let text = escape_html(&self.filter().address(Some(("format", "text"))));
        let json = escape_html(&self.filter().address(Some(("format", "jsonl"))));
        let cluster = match self.owner {
            Owner::Node => " <a href=\"/logging?source=cluster&amp;format=text\">cluster</a>",
            Owner::ClientWeb | Owner::Store { .. } => "",
        };
        format!(
            "<nav aria-label=\"Other pages and formats\">{overview}<a href=\"{text}\">plain text</a> \
             <a href=\"{json}\">JSON lines</a>{cluster}</nav>"
        )
    }

    /// Links to the other logs. They keep the filter, so that a job can be followed from one to the next.
    fn logs(&self) -> String {
        let is_this = |peer: &Peer| peer.name.as_deref() == Some(self.name);
        if self.peers.iter().all(is_this) {
            return String::new();
        }
        let address = Filter { node: String::new(), ..self.filter().clone() }.address(None);
        let shown = &self.peers[..self.peers.len().min(limits::PAGE_LOG_LINKS)];
        let this = |class: &str| {
            let (address, name) = (escape_html(&address), escape_html(self.name));
            format!("<a class=\"tab{class}\" href=\"{address}\" aria-current=\"page\">{name}</a> ")
        };
        let mut html = String::from("<nav id=\"logs\" aria-label=\"Logs of the processes\">");
        if !shown.iter().any(is_this) {
            html.push_str(&this(""));
        }
        for peer in shown {
            let class = colour_class(peer.number);
            if is_this(peer) {
                html.push_str(&this(&class));
                continue;
            }
            let host = peer.url.rsplit('/').next().unwrap_or_default();
            let name = escape_html(peer.name.as_deref().unwrap_or(host));
            let link = escape_html(&format!("{}{address}", peer.url));
            let _ = write!(html, "<a class=\"tab{class}\" href=\"{link}\">{name}</a> ");
        }
        if self.peers.len() > shown.len() {
            html.push_str(&self.page_link("/cluster", &format!("{} more", self.peers.len() - shown.len())));
        }
        html + "</nav>\n"
    }

    fn form(&self, mut nodes: BTreeSet<String>) -> String {
        let Filter { text, node, level, job } = self.filter();
        nodes.insert(node.clone());
        let mut node_options = option("", "All nodes", node);
        for name in nodes.iter().filter(|name| !name.is_empty()) {
            node_options.push_str(&option(name, name, node));
        }
        let mut level_options = String::new();
        for (value, label) in
            [("", "All levels"), ("info", "No debug"), ("warn", "Warnings and errors"), ("error", "Errors")]
        {
            level_options.push_str(&option(value, label, level));
        }
        let (text, job) = (escape_html(text), escape_html(job));
        format!(
            "<form id=\"filter\" action=\"/logging\" role=\"search\">\
             <input type=\"search\" name=\"q\" value=\"{text}\" placeholder=\"Search\" aria-label=\"Text\" \
             maxlength=\"1000\" spellcheck=\"false\" autocapitalize=\"off\"> \
             <select name=\"node\" aria-label=\"Node\">{node_options}</select> \
             <select name=\"level\" aria-label=\"Level\">{level_options}</select>\
             <input type=\"hidden\" name=\"job\" value=\"{job}\"> <button>Filter</button></form>\n"
        )
    }

    /// Says that only one job is shown, and where more about it is.
    fn job_note(&self) -> String {
        let Ok(job) = self.filter().job.parse::<protocol::JobId>() else { return String::new() };
        let without = escape_html(&Filter { job: String::new(), ..self.filter().clone() }.address(None));
        let mut links = self.page_link(&format!("/jobs/{job}"), "Open the job");
        if !matches!(self.owner, Owner::Store { .. }) {
            links.push_str(&self.page_link(&format!("/logs?q={job}"), "Search all logs for it"));
        }
        format!(
            "<p id=\"job\"><span>Only job <code>{job}</code></span> {links}<a href=\"{without}\">Show all jobs</a></p>\n"
        )
    }

    fn list(&self, lines: &PageLines) -> String {
        let mut html = String::new();
        if lines.count >= self.query.limit && self.query.after.is_none() {
            let _ = write!(html, "<p class=\"note\">These are the newest {} lines.", lines.count);
            if lines.count < limits::PAGE_LINES_MOST {
                let most = limits::PAGE_LINES_MOST.to_string();
                let address = escape_html(&self.filter().address(Some(("limit", &most))));
                let _ = write!(html, " <a href=\"{address}\">Show older ones too</a>");
            }
            html.push_str("</p>");
        }
        if lines.count == 0 && !self.filter().is_empty() {
            html.push_str("<p class=\"note\" id=\"empty\">No line matches yet.");
            if !self.filter().text.is_empty() {
                html.push_str(" Words must match whole; <code>begin*</code> finds beginnings.");
            }
            if !matches!(self.owner, Owner::Store { .. }) {
                html.push_str(" This log has only the newest lines of this process.");
            }
            html.push_str(" <a href=\"/logging\">Show all lines</a></p>");
        }
        let order = if matches!(self.owner, Owner::Store { .. }) { "time" } else { "number" };
        let _ = write!(
            html,
            "<ol id=\"log\" data-last=\"{}\" data-incarnation=\"{}\" data-order=\"{order}\">\n{}</ol>",
            lines.last,
            escape_html(self.incarnation),
            lines.html
        );
        html
    }
}

fn option(value: &str, label: &str, chosen: &str) -> String {
    let selected = if value == chosen { " selected" } else { "" };
    format!("<option value=\"{}\"{selected}>{}</option>", escape_html(value), escape_html(label))
}
