//! Many routine lines about jobs in one line of the log files. Under load these are most lines, and they are rarely read, so only
//! their parts are written, and the texts once.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use protocol::JobId;
use serde::{Deserialize, Serialize};

use crate::line::{Line, LineKind};
use crate::record::{Level, Record};

/// Stands for the job in a text.
const JOB: &str = "{job}";

/// Consecutive lines of one run. Source and number come first, as in a [`Record`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PackedSteps {
    pub(super) source: Arc<str>,
    /// Number of the first line.
    pub(super) seq: u64,
    /// Number of lines.
    pub(super) count: u64,
    /// Time of the first line.
    time_ms: u64,
    node: Arc<str>,
    /// Event and text of each kind of line.
    texts: Vec<(Cow<'static, str>, String)>,
    /// Indexes of the texts that only repeat a fact.
    #[serde(default)]
    redundant: Vec<usize>,
    /// For each line its job if it has one, the index of its text, and its time after the first line, such as `01…5FAV,0,12`.
    steps: String,
}

/// Collects consecutive lines.
pub(super) struct StepPack {
    packed: PackedSteps,
    /// The index of each kind's text.
    kinds: HashMap<Arc<LineKind>, usize>,
}

impl StepPack {
    /// Creates an empty pack for lines of this container.
    pub(super) fn new(source: Arc<str>, node: Arc<str>) -> Self {
        let packed = PackedSteps {
            source,
            seq: 0,
            count: 0,
            time_ms: 0,
            node,
            texts: Vec::new(),
            redundant: Vec::new(),
            steps: String::new(),
        };
        Self { packed, kinds: HashMap::new() }
    }

    /// Adds the line after the last one. Returns false if it needs a line of its own.
    pub(super) fn add(&mut self, line: &Line) -> bool {
        let packed = &mut self.packed;
        if packed.count > 0 && line.seq != packed.seq + packed.count {
            return false;
        }
        let Some(text) = self.kinds.get(&line.kind).copied().or_else(|| {
            let kind = &line.kind;
            let is_routine = line.is_common() && kind.level == Level::Info && kind.node == packed.node;
            // Names that users have chosen can contain anything.
            if !is_routine || kind.message(None::<JobId>).contains(JOB) {
                return None;
            }
            let text = packed.texts.len();
            packed.texts.push((kind.event.clone(), kind.message(Some(JOB))));
            packed.redundant.extend(kind.is_redundant.then_some(text));
            self.kinds.insert(Arc::clone(kind), text);
            Some(text)
        }) else {
            return false;
        };
        if packed.count == 0 {
            (packed.seq, packed.time_ms) = (line.seq, line.time_ms);
        }
        packed.count += 1;
        let after_ms = line.time_ms.wrapping_sub(packed.time_ms).cast_signed();
        // Writing to a `String` cannot fail.
        let _ = match line.job {
            Some(job) => write!(packed.steps, "{job},{text},{after_ms} "),
            None => write!(packed.steps, ",{text},{after_ms} "),
        };
        true
    }

    /// Returns the collected lines as one line, and begins anew.
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        if self.packed.count == 0 {
            return None;
        }
        let line = serde_json::to_vec(&self.packed).ok();
        self.packed.count = 0;
        self.packed.steps.clear();
        self.packed.texts.clear();
        self.packed.redundant.clear();
        self.kinds.clear();
        line
    }
}

impl PackedSteps {
    /// Returns the lines. Damaged ones are left out.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        (self.seq..).zip(self.steps.split_terminator(' ')).filter_map(|(seq, step)| {
            let mut parts = step.split(',');
            let id = parts.next()?;
            let job: Option<JobId> = if id.is_empty() { None } else { Some(id.parse().ok()?) };
            let index: usize = parts.next()?.parse().ok()?;
            let (event, text) = self.texts.get(index)?;
            let time_ms = self.time_ms.saturating_add_signed(parts.next()?.parse().ok()?);
            let (source, message) = (Arc::clone(&self.source), text.replace(JOB, id));
            let record =
                Record::new(source, seq, time_ms, Level::Info, event.clone(), job, &self.node, &message);
            Some(Record { is_redundant: self.redundant.contains(&index), ..record })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::LAB_EVENT;

    fn of_lab(text: &str) -> Arc<LineKind> {
        Arc::new(LineKind::of_text(Level::Info, LAB_EVENT.into(), Arc::from("n"), None, text.into()))
    }

    #[test]
    fn packed_lines_are_read_as_they_would_have_been_written() {
        let (source, node): (Arc<str>, Arc<str>) = (Arc::from("n/1"), Arc::from("n"));
        let kinds = [
            of_lab("QUEUEING Worker W_1"),
            Arc::new(LineKind::step("sent", "n", "Sent payload: ", " to port: 3002")),
            Arc::new(LineKind::step("received", "n", "Received payload: ", "").redundant()),
        ];
        let step = |seq: u64| Line {
            seq,
            time_ms: 1_000 - seq % 4,
            job: (!seq.is_multiple_of(3)).then_some(JobId(u128::from(seq) << 90)),
            kind: Arc::clone(&kinds[seq as usize % 3]),
        };
        let steps: Vec<Line> = (5..90).map(step).collect();
        let mut pack = StepPack::new(Arc::clone(&source), node);
        for steps in [&steps[..40], &steps[40..]] {
            assert!(steps.iter().all(|step| pack.add(step)));
            let line = pack.take().unwrap();
            assert!(line.len() < 50 * steps.len() + 400, "{} bytes", line.len());
            let packed: PackedSteps = serde_json::from_slice(&line).unwrap();
            let written: Vec<Record> = steps.iter().map(|step| step.record(&source)).collect();
            assert_eq!(packed.records().collect::<Vec<_>>(), written);
            assert_eq!((packed.seq, packed.count), (steps[0].seq, steps.len() as u64));
        }
        assert!(pack.take().is_none());
    }

    #[test]
    fn a_line_that_would_be_read_as_another_is_not_packed() {
        let mut pack = StepPack::new(Arc::from("n/1"), Arc::from("n"));
        let line = |seq, text| Line { seq, time_ms: 0, job: Some(JobId(7)), kind: of_lab(text) };
        assert!(!pack.add(&line(1, "FROM Client {job}")));
        assert!(pack.add(&line(2, "FROM Client C_1")));
        assert!(!pack.add(&line(9, "FROM Client C_1")), "lines between have left memory unwritten");
    }
}
