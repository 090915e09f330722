//! The lines that `top` shows, fitted to the size of the window.

use std::time::Duration;

use api_types::{Answer, Job, Node};
use jiff::Timestamp;
use text::{plain_text, text_of_bytes};

use super::source::{Snapshot, WAITING_STATES, count};
use crate::commands::cluster::{nodes, status};
use crate::selection::lookup::short_name;
use crate::terminal::output::{self, cell, row, safe};
use crate::terminal::table::{self, cut};

/// The states in the line of counts. Open ones come first, so that a narrow window keeps them.
const STATES: [&str; 7] = ["running", "queued", "blocked", "scheduled", "succeeded", "failed", "cancelled"];
/// Width of the bar of used slots in characters.
const BAR_CHARS: u64 = 10;
/// Longest name or command of a job without a window, in characters.
const JOB_CHARS: usize = 60;
/// Least width of a window in which the usage of a job leaves room for its progress.
const WIDE_COLUMNS: usize = 110;
/// Lines of a table beside its rows: an empty one, and its header.
const HEADER_LINES: usize = 2;

/// The size of a window in characters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) columns: usize,
    pub(super) rows: usize,
}

/// How a line looks on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Heading,
    Problem,
}

/// A line without control characters.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) style: Style,
}

impl Line {
    fn new(style: Style, text: &str) -> Self {
        Self { text: safe(text), style }
    }
}

/// Nodes or jobs. The first cell of the header is the title.
struct Table {
    header: Vec<String>,
    rows: Vec<(Style, Vec<String>)>,
    /// How many there are, also beyond the rows.
    total: u64,
}

impl Table {
    /// The header and the first rows, after an empty line.
    fn lines(self, rows: usize) -> Vec<Line> {
        let Self { mut header, rows: all, total } = self;
        if (rows as u64) < total {
            header[0] = format!("{} {rows}/{total}", header[0]);
        }
        let shown = [(Style::Heading, header)].into_iter().chain(all.into_iter().take(rows));
        let (styles, cells): (Vec<Style>, Vec<Vec<String>>) = shown.unzip();
        let lines = styles.into_iter().zip(aligned(&cells)).map(|(style, text)| Line::new(style, &text));
        [Line::new(Style::Plain, "")].into_iter().chain(lines).collect()
    }
}

/// All that a frame shows.
pub(super) struct View<'a> {
    pub(super) snapshot: &'a Snapshot,
    /// Jobs a second, if that is measured.
    pub(super) rate: Option<String>,
    /// Why the snapshot is out of date.
    pub(super) trouble: Option<String>,
    pub(super) now: Timestamp,
}

impl View<'_> {
    /// For a window one line for each of its rows, none of them too long. Without one, all lines, with whole ids for programs.
    pub(super) fn lines(&self, window: Option<Size>) -> Vec<Line> {
        let mut lines = self.summary();
        let tables = [self.nodes(), self.running(window), self.waiting(window), self.failed(window)];
        let room = window.map_or(usize::MAX, |size| size.rows.saturating_sub(lines.len() + 1));
        let shares = share(tables.each_ref().map(|table| table.rows.len()), room);
        for (table, rows) in tables.into_iter().zip(shares).filter(|(_, rows)| *rows > 0) {
            lines.extend(table.lines(rows));
        }
        let Some(Size { columns, rows }) = window else { return lines };
        lines.resize(rows, Line::new(Style::Plain, ""));
        if let [_, .., last] = lines.as_mut_slice() {
            let status = &self.snapshot.status;
            let text = format!("q: quit   answered by {}, cluster {}", status.node, status.cluster);
            *last = Line::new(Style::Plain, &text);
        }
        lines.into_iter().map(|line| Line { text: cut(&line.text, columns), ..line }).collect()
    }

    /// Leader, problems, counts and rate.
    fn summary(&self) -> Vec<Line> {
        let status = &self.snapshot.status;
        let mut lines: Vec<Line> = self.trouble.iter().map(|why| Line::new(Style::Problem, why)).collect();
        // The first line of `status` names the cluster, and the second its leader. All others are about problems.
        lines.extend(status::lines(status).iter().skip(1).enumerate().map(|(at, text)| {
            let is_good = at == 0 && status::has_leader(status);
            Line::new(if is_good { Style::Heading } else { Style::Problem }, text)
        }));
        // The table shows the nodes that are down, and a line for each would push it off the screen.
        for warning in
            status.warnings.iter().filter(|warning| !crate::terminal::warnings::is_silenced(&warning.code))
        {
            lines.push(Line::new(Style::Problem, &format!("warning: {} [{}]", warning.text, warning.code)));
        }
        let counts = STATES.iter().map(|state| (state, count(status, &[state])));
        let counts = counts.filter(|(state, jobs)| *jobs > 0 || matches!(**state, "running" | "queued"));
        let counts: Vec<String> = counts.map(|(state, jobs)| format!("{jobs} {state}")).collect();
        lines.push(Line::new(Style::Plain, &format!("jobs: {}", counts.join(", "))));
        lines.extend(self.rate.iter().map(|rate| Line::new(Style::Plain, &format!("per second: {rate}"))));
        lines
    }

    fn nodes(&self) -> Table {
        let row_of = |node: &Node| {
            let state = nodes::state(node);
            let style = if state == "alive" { Style::Plain } else { Style::Problem };
            // What a node that does not answer last reported is not its load now.
            let now = |text: String| cell(node.answers().then_some(text));
            let slots = now(format!("{} {}/{}", bar(node.running, node.slots), node.running, node.slots));
            let cpu = now(node.cpu_percent.to_string());
            let memory =
                now(format!("{}/{} MiB", node.memory_used_bytes >> 20, node.memory_total_bytes >> 20));
            (style, row![node.name, node.role, slots, cpu, memory, state])
        };
        let mut rows: Vec<_> = self.snapshot.status.nodes.iter().map(row_of).collect();
        // A small window keeps the nodes that need attention.
        rows.sort_by_key(|(style, _)| *style != Style::Problem);
        let header = row!["NODES", "ROLE", "SLOTS", "CPU %", "MEMORY", "STATE"];
        Table { header, total: rows.len() as u64, rows }
    }

    fn running(&self, window: Option<Size>) -> Table {
        // A long progress must not push the usage out of a window that has room for both. In a pipe, new columns go last.
        let ordered = |first: Vec<String>, usage: Vec<String>, progress: Vec<String>| match window {
            Some(size) if size.columns >= WIDE_COLUMNS => [first, usage, progress].concat(),
            _ => [first, progress, usage].concat(),
        };
        let header = ordered(
            row!["RUNNING", "JOB", "NODE", "DURATION"],
            row!["CORES", "MEMORY", "PEAK"],
            row!["PROGRESS"],
        );
        self.jobs(header, &self.snapshot.running, &["running"], window, |job| {
            let began = job.attempts.last().map(|attempt| &attempt.started_at);
            let usage = job.usage.as_ref().map_or(row!["-", "-", "-"], |now| {
                row![
                    format!("{:.2}", now.cpu),
                    text_of_bytes(now.memory_bytes),
                    text_of_bytes(now.memory_peak_bytes)
                ]
            });
            ordered(row![node_of(job), self.since(began)], usage, row![cell(job.progress.text.as_ref())])
        })
    }

    fn waiting(&self, window: Option<Size>) -> Table {
        let header = row!["WAITING", "JOB", "STATE", "AGE", "WHY"];
        self.jobs(header, &self.snapshot.waiting, &WAITING_STATES, window, |job| {
            row![job.state, self.since(Some(&job.submitted_at)), cell(job.text.as_ref())]
        })
    }

    fn failed(&self, window: Option<Size>) -> Table {
        let header = row!["FAILED", "JOB", "NODE", "AGO", "ERROR"];
        self.jobs(header, &self.snapshot.failed, &["failed"], window, |job| {
            row![node_of(job), self.since(job.finished_at.as_ref()), error_of(job)]
        })
    }

    /// A table of jobs: id, name or command, and then the cells of `rest`.
    fn jobs(
        &self,
        header: Vec<String>,
        jobs: &[Answer<Job>],
        states: &[&str],
        window: Option<Size>,
        rest: impl Fn(&Job) -> Vec<String>,
    ) -> Table {
        let job_chars = window.map_or(JOB_CHARS, |size| size.columns * 3 / 10);
        let rows = jobs.iter().map(|job| {
            let id = if window.is_some() { short_name(job) } else { job.id.clone() };
            let title = if window.is_some() { job.title() } else { job.labels.get("name").cloned() };
            let name = title.as_ref().or(job.command.as_ref()).unwrap_or(&job.class);
            (Style::Plain, [row![id, cut(&safe(name), job_chars)], rest(job)].concat())
        });
        Table { header, rows: rows.collect(), total: count(&self.snapshot.status, states) }
    }

    /// The time since a moment of an answer, or `-`.
    fn since(&self, time: Option<&String>) -> String {
        let time = time.and_then(|text| text.parse::<Timestamp>().ok());
        // The clock of a node may be ahead of this one.
        cell(time.map(|time| seconds(self.now.duration_since(time.min(self.now)).unsigned_abs())))
    }
}

/// A duration in whole seconds or larger units.
pub(super) fn seconds(time: Duration) -> String {
    if time.as_secs() == 0 { "0s".to_string() } else { output::duration(time) }
}

fn node_of(job: &Job) -> String {
    cell(job.attempts.last().map(|attempt| &attempt.node))
}

/// The error of a failed job, and the last line of its standard error.
fn error_of(job: &Job) -> String {
    let result = job.result.as_ref();
    let error = cell(result.and_then(|result| result.error.as_ref()).or(job.reason.as_ref()));
    let printed = plain_text(result.and_then(|result| result.stderr_tail.as_deref()).unwrap_or_default());
    match printed.trim_end().lines().next_back() {
        Some(last) => format!("{error}: {}", last.trim()),
        None => error,
    }
}

fn bar(used: u32, all: u32) -> String {
    let full = (u64::from(used) * BAR_CHARS).div_ceil(u64::from(all.max(1))).min(BAR_CHARS);
    format!("[{}{}]", "#".repeat(full as usize), ".".repeat((BAR_CHARS - full) as usize))
}

/// Divides lines among tables that have so many rows: a row for each in turn. The first row of a table also takes its header.
fn share<const N: usize>(rows: [usize; N], mut lines: usize) -> [usize; N] {
    let mut shares = [0; N];
    for round in 0..rows.into_iter().max().unwrap_or(0) {
        let needed = if round == 0 { 1 + HEADER_LINES } else { 1 };
        for (share, rows) in shares.iter_mut().zip(rows) {
            if *share == round && round < rows && needed <= lines {
                *share += 1;
                lines -= needed;
            }
        }
    }
    shares
}

fn aligned(rows: &[Vec<String>]) -> Vec<String> {
    table::aligned(rows).lines().map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn snapshot() -> Snapshot {
        let node = |name: &str, role: &str, alive: bool, running: u32| {
            json!({"name": name, "role": role, "alive": alive, "voter": true, "slots": 4, "running": running,
                "cpu_percent": 12, "memory_used_bytes": 1 << 30, "memory_total_bytes": 4_u64 << 30})
        };
        let status = json!({"cluster": "c1", "node": "a", "leader": "a", "term": 2, "quorum": true, "open": true,
            "nodes": [node("a", "leader", true, 0), node("b", "worker", true, 1), node("c", "worker", false, 0)],
            "jobs": {"running": 1, "queued": 400, "succeeded": 7, "failed": 1, "cancelled": 0}});
        let (at, id) = ("2026-12-22T14:58:55Z", "01MAF0VFY5VSTZSYG6Q3GE9ZV5");
        let attempts = json!([{"node": "b", "started_at": at}]);
        let running = json!({"id": id, "labels": {"name": "Übung\u{1b}[2J\n1"}, "attempts": attempts,
            "progress": {"text": "2 of 5\u{9b}"}, "usage": {"cpu": 1.5, "memory_bytes": 1 << 30, "memory_peak_bytes": 3 << 29}});
        let waiting = json!({"id": id, "command": "./render --scene hall --frame 17", "state": "queued", "submitted_at": at});
        let failed = json!({"id": id, "class": "sh", "attempts": attempts, "finished_at": "2026-12-22T15:00:09Z",
            "result": {"error": "exit code 3", "stderr_tail": "first\n\u{1b}[31mno such table\u{1b}[0m\n"}});
        let jobs = |job: Value, copies| vec![serde_json::from_value(job).unwrap(); copies];
        let status = serde_json::from_value(status).unwrap();
        Snapshot { status, running: jobs(running, 1), waiting: jobs(waiting, 100), failed: jobs(failed, 1) }
    }

    fn lines(snapshot: &Snapshot, window: Option<Size>) -> Vec<String> {
        let view = View { snapshot, rate: None, trouble: None, now: "2026-12-22T15:00:00Z".parse().unwrap() };
        view.lines(window).into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn a_long_queue_leaves_room_for_nodes_and_failures() {
        insta::assert_snapshot!(lines(&snapshot(), Some(Size { columns: 72, rows: 19 })).join("\n"), @r"
        leader a in term 2, 2 of 3 voters alive
        jobs: 1 running, 400 queued, 7 succeeded, 1 failed

        NODES  ROLE    SLOTS             CPU %  MEMORY         STATE
        c      worker  -                 -      -              silent
        a      leader  [..........] 0/4  12     1024/4096 MiB  alive
        b      worker  [###.......] 1/4  12     1024/4096 MiB  alive

        RUNNING   JOB                NODE  DURATION  PROGRESS      CORES  MEMOR…
        Q3GE9ZV5  Übung\u{1b}[2J\n1  b     1m 5s     2 of 5\u{9b}  1.50   1 GiB…

        WAITING 3/400  JOB                    STATE   AGE    WHY
        Q3GE9ZV5       ./render --scene hal…  queued  1m 5s  -
        Q3GE9ZV5       ./render --scene hal…  queued  1m 5s  -
        Q3GE9ZV5       ./render --scene hal…  queued  1m 5s  -

        FAILED    JOB  NODE  AGO  ERROR
        Q3GE9ZV5  sh   b     0s   exit code 3: no such table
        q: quit   answered by a, cluster c1
        ");
    }

    #[test]
    fn a_node_that_the_new_leader_has_not_heard_is_not_counted_and_has_no_figures() {
        let mut snapshot = snapshot();
        snapshot.status.value.nodes[1].unconfirmed = true;
        let lines = lines(&snapshot, None);
        assert_eq!(lines[0], "leader a in term 2, 1 of 3 voters alive (1 not heard from since the election)");
        assert_eq!(
            Vec::from_iter(lines[4].split_whitespace()),
            ["b", "worker", "-", "-", "-", "unconfirmed"]
        );
    }

    #[test]
    fn warnings_of_the_status_follow_the_leader() {
        let mut snapshot = snapshot();
        snapshot.status.value.warnings.push(protocol::WarningCode::ScheduleSkipped.with("stuck").into());
        assert_eq!(lines(&snapshot, None)[1], "warning: stuck [schedule-skipped]");
    }

    #[test]
    fn a_frame_fits_any_window_and_has_no_control_characters() {
        let snapshot = snapshot();
        for (columns, rows) in
            [1, 2, 9, 80, 300].into_iter().flat_map(|columns| (1..30).map(move |rows| (columns, rows)))
        {
            let lines = lines(&snapshot, Some(Size { columns, rows }));
            assert_eq!(lines.len(), rows);
            assert!(lines.iter().all(|line| line.chars().count() <= columns), "{lines:?}");
            assert!(!lines.concat().contains(char::is_control), "{lines:?}");
        }
    }
}
