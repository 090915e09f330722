//! Log lines as they are kept and sent. Every job causes several lines that are rarely read, so lines of one kind share their
//! text, and a line is formatted only when it is read.

use std::borrow::Cow;
use std::sync::Arc;

use protocol::JobId;
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::record::{Level, Record, escaped, safe_name};

/// The event of lines with the texts of the lab's original broker.
pub const LAB_EVENT: &str = "lab";

/// Most bytes of the words that end a truncated text.
const TRUNCATION_BYTES: usize = 40;

/// What lines have in common that differ only in number, time and job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LineKind {
    pub(crate) level: Level,
    pub(crate) event: Cow<'static, str>,
    pub(crate) node: Arc<str>,
    /// The text up to the id of the job.
    pub(crate) before_job: String,
    /// The text after it. `None`: the text does not name the job.
    pub(crate) after_job: Option<String>,
    /// Number of the container that did it, if that is not the one that sends the line.
    pub(crate) container: Option<u32>,
    pub(crate) is_redundant: bool,
}

impl LineKind {
    /// A routine line of `node` whose text has the id of its job between these two parts.
    #[must_use]
    pub fn step(event: &'static str, node: &str, before_job: &str, after_job: &str) -> Self {
        let kind = Self::of_text(Level::Info, event.into(), Arc::from(node), None, before_job.into());
        Self { after_job: Some(after_job.to_string()), ..kind }.escaped()
    }

    /// The kind of a line with this text. `node` is escaped already.
    pub(crate) fn of_text(
        level: Level,
        event: Cow<'static, str>,
        node: Arc<str>,
        job: Option<JobId>,
        text: Cow<'_, str>,
    ) -> Self {
        let text = escaped(text, limits::MESSAGE_BYTES).into_owned();
        Self::of_escaped(level, escaped(event, limits::NAME_BYTES), node, job, text)
    }

    fn of_escaped(
        level: Level,
        event: Cow<'static, str>,
        node: Arc<str>,
        job: Option<JobId>,
        text: String,
    ) -> Self {
        let mut before_job = text;
        let job = job.map(|job| job.to_string());
        let after_job = job.and_then(|job| {
            let at = before_job.find(&job)?;
            Some(before_job.split_off(at).split_off(job.len()))
        });
        Self { level, event, node, before_job, after_job, container: None, is_redundant: false }
    }

    /// Marks lines that say nothing but what a fact or another node says. A log store that fetches those leaves them out.
    #[must_use]
    pub fn redundant(self) -> Self {
        Self { is_redundant: true, ..self }
    }

    /// Sets the number of the container that did what the lines say.
    #[must_use]
    pub fn of_container(self, container: Option<u32>) -> Self {
        Self { container, ..self }
    }

    /// Escapes and truncates all texts.
    pub(crate) fn escaped(self) -> Self {
        // A text that was truncated has room for saying so.
        let text = |text: String| escaped(text.into(), limits::MESSAGE_BYTES + TRUNCATION_BYTES).into_owned();
        Self {
            event: escaped(self.event, limits::NAME_BYTES),
            node: safe_name(&self.node),
            before_job: text(self.before_job),
            after_job: self.after_job.map(text),
            ..self
        }
    }

    /// Formats the text of a line about this job.
    pub(crate) fn message(&self, job: Option<impl std::fmt::Display>) -> String {
        match (&self.after_job, job) {
            (Some(after), Some(job)) => format!("{}{job}{after}", self.before_job),
            (after, _) => [&self.before_job, after.as_deref().unwrap_or_default()].concat(),
        }
    }

    /// Bytes of all texts.
    pub(crate) fn text_bytes(&self) -> usize {
        let after_job = self.after_job.as_ref().map_or(0, String::len);
        self.event.len() + self.node.len() + self.before_job.len() + after_job
    }
}

/// A line of some source, not formatted yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Number within the source, from 1.
    pub seq: u64,
    /// Wall time in milliseconds since 1970.
    pub time_ms: u64,
    /// The job that the line is about.
    pub job: Option<JobId>,
    /// Everything else.
    pub kind: Arc<LineKind>,
}

impl Line {
    /// The line of a record, whose texts are escaped again. `container` did what it says, if that is not its source.
    #[must_use]
    pub fn of_record(record: Record, container: Option<u32>) -> Self {
        let Record { seq, time_ms, level, event, job, node, message, is_redundant, .. } = record;
        let kind = LineKind::of_text(level, event, safe_name(&node), job, message.into());
        Self { seq, time_ms, job, kind: Arc::new(LineKind { container, is_redundant, ..kind }) }
    }

    /// The line of a record whose texts are escaped already. They stay as they are: a text that was truncated would be so again.
    pub(crate) fn of_stored(record: Record) -> Self {
        let Record { seq, time_ms, level, event, job, node, message, is_redundant, .. } = record;
        let kind = LineKind::of_escaped(level, event, node, job, message);
        Self { seq, time_ms, job, kind: Arc::new(LineKind { is_redundant, ..kind }) }
    }

    /// Formats the line as one of this source.
    #[must_use]
    pub fn record(&self, source: &Arc<str>) -> Record {
        let Self { seq, time_ms, job, ref kind } = *self;
        Record {
            source: Arc::clone(source),
            seq,
            time_ms,
            level: kind.level,
            event: kind.event.clone(),
            job,
            node: Arc::clone(&kind.node),
            message: self.message(),
            is_redundant: kind.is_redundant,
        }
    }

    pub(crate) fn message(&self) -> String {
        self.kind.message(self.job)
    }

    /// Returns true for lines of which every job can cause some. There can be very many of them.
    pub(crate) fn is_common(&self) -> bool {
        self.kind.level < Level::Warn && (self.job.is_some() || self.kind.event == LAB_EVENT)
    }

    /// Approximate memory usage if no other line shares its kind.
    pub(crate) fn weight_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<LineKind>() + self.kind.text_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_stays_the_same_wherever_its_text_names_the_job() {
        let (job, other) = (JobId(7), JobId(8));
        for text in
            [format!("Sent {job} on"), format!("{job}"), format!("{job} as {job}"), format!("{other}")]
        {
            for job in [Some(job), None] {
                let record = Record::new("n/1", 3, 9, Level::Warn, "sent", job, "n", &text);
                assert_eq!(Line::of_record(record.clone(), None).record(&record.source), record);
            }
        }
    }

    #[test]
    fn lines_that_differ_only_in_their_job_are_of_one_kind() {
        let line = |job: JobId| {
            let text = format!("Sent {job} on");
            Line::of_record(Record::new("n/1", 3, 9, Level::Info, "sent", Some(job), "n", &text), None)
        };
        assert_eq!(line(JobId(7)).kind, line(JobId(8)).kind);
        assert_eq!(*line(JobId(7)).kind, LineKind::step("sent", "n", "Sent ", " on"));
    }
}
