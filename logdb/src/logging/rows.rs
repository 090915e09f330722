//! Log lines as HTML, for the page and for its live stream. Each row is one line of markup.
//!
//! The text of a row is exactly that of the plain form. Names stand in attributes and are shown by the style, so they are not copied
//! with it.

use std::fmt::Write as _;

use http_service::escape_html;

use super::filter::Filter;
use crate::peers::{LeaderChange, Peer};
use crate::record::{Record, time_text};
use crate::store::input::StoredLine;

/// Number of colours that the style has for processes.
const COLOURS: u32 = 6;
/// What stands before a port in the lines of a job's way.
const BEFORE_PORT: &str = " to port: ";

/// Collects rows.
pub(crate) struct Rows<'a> {
    filter: &'a Filter,
    peers: &'a [Peer],
    pub(crate) html: String,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(filter: &'a Filter, peers: &'a [Peer]) -> Self {
        Self { filter, peers, html: String::new() }
    }

    /// Adds a line of the process's own log, as [`Record::text`] writes it.
    pub(crate) fn add_own(&mut self, record: &Record) {
        let (seq, level) = (record.seq, record.level.word());
        let time = time_html(record.time_ms);
        let peer = self.peers.iter().find(|peer| peer.name.as_deref() == Some(&*record.node));
        let class = colour_class(peer.and_then(|peer| peer.number));
        let (address, node) = (self.node_address(&record.node), escape_html(&record.node));
        let message = self.message(record);
        let _ = writeln!(
            self.html,
            "<li data-seq=\"{seq}\" data-level=\"{level}\"><span class=\"about\">{seq} {time} {level} \
             <a class=\"node{class}\" href=\"{address}\">{node}</a> </span><span class=\"what\">{message}</span></li>"
        );
    }

    /// Adds a line of the log store, as `?order=time` writes it.
    pub(crate) fn add_stored(&mut self, line: &StoredLine) {
        let StoredLine { n, record, .. } = line;
        let (level, time) = (record.level.word(), time_html(record.time_ms));
        // The script needs these two to put a late line where it belongs.
        let job = record.job.map(|job| format!(" data-job=\"{job}\"")).unwrap_or_default();
        let is_of_client = record.event == "forwarded" || record.message.starts_with("Created payload");
        let client = if is_of_client { " data-client" } else { "" };
        let (container, message) = (self.container(line), self.message(record));
        let _ = writeln!(
            self.html,
            "<li data-seq=\"{n}\" data-level=\"{level}\"{job}{client}><span class=\"about\">{time} &lt;Log {n}, {container}: </span>\
             <span class=\"what\">{message}<span class=\"end\">&gt;</span></span></li>"
        );
    }

    /// Adds the mark of a new leader.
    pub(crate) fn add_leader(&mut self, change: &LeaderChange) {
        let (time, name) = (time_html(change.time_ms), escape_html(&change.name));
        let _ = writeln!(
            self.html,
            "<li class=\"leader\" id=\"leader-{}\">{time} <b>{name}</b> is the leader now</li>",
            change.time_ms
        );
    }

    /// `Container 2`, with its name if that is known.
    fn container(&self, line: &StoredLine) -> String {
        let number = line.container.map_or_else(|| "-".to_string(), |number| number.to_string());
        let text = format!("Container {number}");
        match self.container_name(line) {
            Some(name) => self.named(&text, name, line.container),
            None => text,
        }
    }

    /// The line itself knows the name where it can, because the process may be gone.
    fn container_name<'l>(&'l self, line: &'l StoredLine) -> Option<&'l str> {
        let record = &line.record;
        if let Some((name, _)) = record.source.split_once('/') {
            return Some(name);
        }
        let number = line.container?;
        // The node of a fact about a job is the leader. That of another fact is the node concerned.
        if record.job.is_some() && !record.node.is_empty() {
            return Some(&record.node);
        }
        self.peers.iter().find(|peer| peer.number == Some(number))?.name.as_deref()
    }

    fn message(&self, record: &Record) -> String {
        let Some(job) = record.job.map(|job| job.to_string()) else { return escape_html(&record.message) };
        let Some((before, after)) = record.message.split_once(&job) else {
            return escape_html(&record.message);
        };
        let (before, after) = (escape_html(before), self.with_port_name(after));
        format!("{before}<a class=\"job\" href=\"/logging?job={job}\">{job}</a>{after}")
    }

    /// Names the port at the end of a text. A port that several processes have stays as it is.
    fn with_port_name(&self, text: &str) -> String {
        let Some((before, port)) = text.rsplit_once(BEFORE_PORT) else { return escape_html(text) };
        let Ok(number) = port.parse::<u16>() else { return escape_html(text) };
        let mut owners = self.peers.iter().filter(|peer| peer.port() == Some(number));
        let (Some(Peer { name: Some(name), number, .. }), None) = (owners.next(), owners.next()) else {
            return escape_html(text);
        };
        format!("{}{BEFORE_PORT}{}", escape_html(before), self.named(&escape_html(port), name, *number))
    }

    /// A link to the lines of a node, which shows its name beside `html`.
    fn named(&self, html: &str, name: &str, number: Option<u32>) -> String {
        let (address, class) = (self.node_address(name), colour_class(number));
        format!("<a class=\"named{class}\" href=\"{address}\" data-name=\"{}\">{html}</a>", escape_html(name))
    }

    fn node_address(&self, name: &str) -> String {
        let filter = Filter { node: name.to_string(), ..self.filter.clone() };
        escape_html(&filter.address(None))
    }
}

/// The class that gives a process its colour, with a space before it.
pub(super) fn colour_class(number: Option<u32>) -> String {
    number.map(|number| format!(" c{}", number % COLOURS)).unwrap_or_default()
}

/// The day has an element of its own, because narrow screens leave it out.
fn time_html(time_ms: u64) -> String {
    let text = time_text(time_ms);
    let (day, clock) = text.split_at(text.find('T').map_or(0, |at| at + 1));
    format!("<time datetime=\"{text}\"><span class=\"day\">{day}</span>{clock}</time>")
}
