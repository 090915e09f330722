//! The output of a chunk: a record for each attempt of an item.
//!
//! ```text
//! ::item 17
//! standard output, and one more line break
//! ::stderr
//! standard error, and one more line break
//! ::end {"number":17,"end":"failed","reason":"exit","exit_code":3}
//! ```
//!
//! A printed line that begins with `::` gets a third colon, so no output can pass for a record. Lengths would not do: the node masks
//! secrets and removes lines of progress after the runner has written them.

use std::collections::BTreeMap;

use protocol::{FailureReason, Outcome, Warning};
use serde::{Deserialize, Serialize};

use crate::{OVERFLOW, Plan, RESULTS};

const MARK: &[u8] = b"::";
const ESCAPED: &[u8] = b":::";
pub(crate) const BEGIN: &str = "::item ";
const STDERR: &[u8] = b"::stderr\n";
pub(crate) const END: &[u8] = b"::end ";

/// How an attempt of an item has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ItemEnd {
    /// With exit code 0, and all its result files.
    Succeeded,
    /// By itself, without success.
    Failed,
    /// With its chunk, so the job tells why.
    #[default]
    Stopped,
}

/// The result of one attempt of an item. Fields without a comment are those of a job's [`protocol::Outcome`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the outcome of a job describes them")]
pub struct Record {
    /// That of the item.
    pub number: u32,
    pub end: ItemEnd,
    #[serde(skip_serializing_if = "is_default")]
    pub reason: Option<FailureReason>,
    #[serde(skip_serializing_if = "is_default")]
    pub exit_code: Option<i32>,
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<String>,
    /// How long it ran.
    #[serde(skip_serializing_if = "is_default")]
    pub ms: u64,
    /// The size of the whole output, if its middle is missing.
    #[serde(skip_serializing_if = "is_default")]
    pub truncated_from: Option<u64>,
    /// Whether it has a folder in [`crate::RESULTS`].
    #[serde(skip_serializing_if = "is_default")]
    pub has_files: bool,
    /// The folders there that are results. The others only lead to results.
    #[serde(skip_serializing_if = "is_default")]
    pub folders: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub left_behind: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub warnings: Vec<Warning>,
    /// Whether this only stands for a record in [`crate::OVERFLOW`].
    #[serde(skip_serializing_if = "is_default")]
    pub is_moved: bool,
    /// The attempt of the job in which it ran. `None` for the first, and below [`protocol::chunk_rounds::LEVEL`].
    #[serde(skip_serializing_if = "is_default")]
    pub attempt: Option<u32>,
    /// Whether it has failed, and was left to the next attempt of the job.
    #[serde(skip_serializing_if = "is_default")]
    pub is_open: bool,
    #[serde(skip)]
    pub stdout: Vec<u8>,
    #[serde(skip)]
    pub stderr: Vec<u8>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What the result of a chunk's job has beside its output.
#[derive(Clone, Copy, Debug)]
pub struct JobEnd {
    /// Whether the job has succeeded.
    pub has_succeeded: bool,
    /// Whether it has kept [`crate::OVERFLOW`].
    pub has_overflow: bool,
    /// Whether it has kept [`crate::RESULTS`].
    pub has_results: bool,
}

impl JobEnd {
    /// That of a job with this result.
    #[must_use]
    pub fn of(result: &Outcome, has_succeeded: bool) -> Self {
        let has_file = |name: &str| {
            result.files.contains_key(name) || result.stored_files.iter().any(|file| file.name == name)
        };
        Self { has_succeeded, has_overflow: has_file(OVERFLOW), has_results: has_file(RESULTS) }
    }
}

impl Record {
    /// The record as the runner prints it.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = format!("{BEGIN}{}\n", self.number).into_bytes();
        push_escaped(&mut bytes, &self.stdout);
        if !self.stderr.is_empty() {
            bytes.extend_from_slice(STDERR);
            push_escaped(&mut bytes, &self.stderr);
        }
        bytes.extend_from_slice(END);
        // Texts and numbers always have a form in JSON.
        bytes.extend(serde_json::to_vec(self).unwrap_or_default());
        bytes.push(b'\n');
        bytes
    }

    /// What the job's output has in place of a record that is moved. Its size does not depend on the item.
    #[must_use]
    pub fn stand_in(&self) -> Self {
        let Self { number, end, has_files, attempt, is_open, .. } = *self;
        Self { number, end, has_files, attempt, is_open, is_moved: true, ..Self::default() }
    }

    /// The last complete record of each item.
    #[must_use]
    pub fn parse_all(bytes: &[u8]) -> BTreeMap<u32, Self> {
        let mut records = BTreeMap::new();
        let mut open: Option<OpenRecord> = None;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if let Some(number) = line.strip_prefix(BEGIN.as_bytes()) {
                open = OpenRecord::new(number);
            } else if let Some(json) = line.strip_prefix(END) {
                let record = open.take().and_then(|open| open.close(json));
                records.extend(record.map(|record| (record.number, record)));
            } else if let Some(open) = &mut open {
                open.push(line);
            }
        }
        records
    }

    /// The records that count, in the output of a chunk that has ended. An item without one has no result.
    #[must_use]
    pub fn of_job(plan: &Plan, output: &[u8], job: JobEnd) -> BTreeMap<u32, Self> {
        let mut records = Self::parse_all(output);
        // A job that is stopped may not get to store its files.
        records.retain(|_, record| {
            (job.has_overflow || !record.is_moved) && (job.has_results || !record.has_files)
        });
        let has_succeeded =
            |number| records.get(&number).is_some_and(|record| record.end == ItemEnd::Succeeded);
        // The job was stopped at the last moment. Its items must not all have succeeded, since its batch has not.
        if !job.has_succeeded
            && plan.items.iter().all(|item| has_succeeded(item.number))
            && let Some(last) = plan.items.last().and_then(|item| records.get_mut(&item.number))
        {
            last.end = ItemEnd::Stopped;
        }
        records
    }
}

fn push_escaped(bytes: &mut Vec<u8>, stream: &[u8]) {
    if stream.is_empty() {
        return;
    }
    for line in stream.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(MARK) {
            bytes.push(b':');
        }
        bytes.extend_from_slice(line);
    }
    bytes.push(b'\n');
}

/// A record whose end has not been read yet.
struct OpenRecord {
    number: u32,
    stdout: Vec<u8>,
    stderr: Option<Vec<u8>>,
}

impl OpenRecord {
    fn new(number: &[u8]) -> Option<Self> {
        let number = str::from_utf8(number).ok()?.trim_end().parse().ok()?;
        Some(Self { number, stdout: Vec::new(), stderr: None })
    }

    fn push(&mut self, line: &[u8]) {
        if line == STDERR {
            self.stderr = Some(Vec::new());
            return;
        }
        let stream = self.stderr.as_mut().unwrap_or(&mut self.stdout);
        stream.extend_from_slice(if line.starts_with(ESCAPED) { &line[1..] } else { line });
    }

    fn close(self, json: &[u8]) -> Option<Record> {
        let record: Record = serde_json::from_slice(json).ok()?;
        let (mut stdout, mut stderr) = (self.stdout, self.stderr.unwrap_or_default());
        stdout.pop();
        stderr.pop();
        (record.number == self.number).then_some(Record { stdout, stderr, ..record })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::limits::OUTPUT_TAIL_BYTES;

    use super::*;
    use crate::{Item, MAX_ITEMS};

    fn succeeded(number: u32) -> Record {
        Record { number, end: ItemEnd::Succeeded, ..Record::default() }
    }

    fn stream() -> impl Strategy<Value = Vec<u8>> {
        let forged = [succeeded(1).to_bytes(), STDERR.to_vec(), b"\n".to_vec(), b":".to_vec(), END.to_vec()];
        let piece =
            prop_oneof![prop::sample::select(forged.to_vec()), prop::collection::vec(any::<u8>(), 0..4)];
        prop::collection::vec(piece, 0..6).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn any_output_is_read_as_it_was_printed_wherever_the_chunk_stops(
            streams in prop::collection::vec((stream(), stream()), 1..4),
            cut in any::<prop::sample::Index>(),
        ) {
            let (mut bytes, mut records) = (Vec::new(), BTreeMap::new());
            for ((stdout, stderr), number) in streams.into_iter().zip(1..) {
                let record = Record { number, end: ItemEnd::Failed, stdout, stderr, ..Record::default() };
                bytes.extend(record.to_bytes());
                records.insert(number, record);
            }
            prop_assert_eq!(&Record::parse_all(&bytes), &records);
            for (number, record) in Record::parse_all(&bytes[..cut.index(bytes.len())]) {
                prop_assert_eq!(&record, &records[&number]);
            }
        }
    }

    #[test]
    fn a_released_record_is_read_and_written_alike() {
        let released = concat!(
            "::item 17\na\n:::end\n\n::stderr\nb\n",
            r#"::end {"number":17,"end":"failed","reason":"exit","exit_code":3,"error":"exit code 3","ms":5,"#,
            r#""truncated_from":9,"has_files":true,"folders":["d"],"left_behind":["x"],"#,
            r#""warnings":[{"code":"c","text":"t"}]}"#,
            "\n"
        );
        let record = &Record::parse_all(released.as_bytes())[&17];
        assert_eq!([&record.stdout[..], &record.stderr[..]], [&b"a\n::end\n"[..], b"b"]);
        assert_eq!(record.to_bytes(), released.as_bytes());
    }

    #[test]
    fn the_stand_ins_of_a_full_chunk_fit_behind_the_records() {
        let last = Record { has_files: true, attempt: Some(9_999), ..succeeded(u32::MAX) }.stand_in();
        let earlier = Record { is_open: true, ..last.clone() };
        assert!((earlier.to_bytes().len() + last.to_bytes().len()) * MAX_ITEMS <= OUTPUT_TAIL_BYTES);
    }

    #[test]
    fn a_success_counts_only_with_what_the_job_has_kept_of_it() {
        let items = [1, 2, 3].map(|number| Item { number, ..Item::default() });
        let plan = Plan { items: items.into(), ..Plan::default() };
        let records = [succeeded(1).stand_in(), Record { has_files: true, ..succeeded(2) }, succeeded(3)];
        let output = records.map(|record| record.to_bytes()).concat();
        let successes = |has_succeeded, has_overflow, has_results| -> Vec<u32> {
            let mut records =
                Record::of_job(&plan, &output, JobEnd { has_succeeded, has_overflow, has_results });
            records.retain(|_, record| record.end == ItemEnd::Succeeded);
            records.into_keys().collect()
        };
        assert_eq!(successes(true, true, true), [1, 2, 3]);
        assert_eq!(successes(false, true, true), [1, 2]);
        assert_eq!(successes(false, false, true), [2, 3]);
        assert_eq!(successes(false, true, false), [1, 3]);
    }
}
