//! Log files: a limited number of files with JSON lines; the oldest is deleted. They are never synced, so a power failure may
//! lose lines.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;

use super::packed::{PackedSteps, StepPack};
use crate::limits;
use crate::line::Line;
use crate::log::EarlierRun;
use crate::record::Record;
use crate::rotating_file::{RotatingFile, RotationLimits};

/// Names the files `log.jsonl`, `log.1.jsonl` and so on.
fn rotation(folder: &Path) -> RotationLimits {
    let (max_bytes, rotations) = (limits::FILE_BYTES, limits::FILES - 1);
    RotationLimits { stem: folder.join("log"), suffix: "jsonl", max_bytes, rotations }
}

/// Creates the folder and checks that a file can be written in it.
pub(crate) fn check(folder: &Path) -> io::Result<()> {
    rotation(folder).check()
}

/// Appends lines and starts a new file when the current one is full.
pub(crate) struct TextFiles {
    file: RotatingFile,
    steps: StepPack,
}

impl TextFiles {
    /// Opens the files for lines of this source and container.
    pub(crate) fn open(folder: &Path, source: &Arc<str>, name: &Arc<str>) -> io::Result<Self> {
        let steps = StepPack::new(Arc::clone(source), Arc::clone(name));
        Ok(Self { file: RotatingFile::open(&rotation(folder))?, steps })
    }

    /// Writes a routine line together with those before and after it. Returns false if it is none.
    pub(crate) fn pack(&mut self, line: &Line) -> bool {
        self.steps.add(line)
    }

    fn write_packed(&mut self) -> io::Result<()> {
        self.steps.take().map_or(Ok(()), |line| self.file.write(line))
    }

    pub(crate) fn write(&mut self, record: &Record) -> io::Result<()> {
        self.write_packed()?;
        self.file.write(record.json())
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.write_packed()?;
        self.file.flush()
    }
}

/// Source and number of a line, without the cost of reading the rest.
#[derive(Deserialize)]
struct LineName<'a> {
    #[serde(borrow)]
    source: Cow<'a, str>,
    seq: u64,
    /// How many lines it stands for.
    #[serde(default = "one")]
    count: u64,
}

fn one() -> u64 {
    1
}

impl LineName<'_> {
    /// Number of the last line that it stands for.
    fn last(&self) -> u64 {
        self.seq.saturating_add(self.count.saturating_sub(1))
    }
}

fn name_of(line: &[u8]) -> Option<LineName<'_>> {
    serde_json::from_slice(line).ok()
}

/// Reads the lines of one source, oldest first, and skips unreadable ones. The size of the files limits the result.
pub(crate) fn read(folder: &Path, source: &str) -> Vec<Arc<Record>> {
    read_after(folder, source, 0, usize::MAX)
}

/// Reads the oldest `limit` lines of one source with numbers above `seq`.
pub(crate) fn read_after(folder: &Path, source: &str, mut seq: u64, limit: usize) -> Vec<Arc<Record>> {
    let mut files = open_all(folder);
    // A file that begins with a line up to the wanted one makes all older files useless.
    let is_enough = |(_, first): &(BufReader<File>, Vec<u8>)| {
        name_of(first).is_some_and(|line| line.source == source && line.seq <= seq.saturating_add(1))
    };
    let begin = files.iter().rposition(is_enough).unwrap_or(0);
    let mut lines = Vec::new();
    for (file, first) in files.drain(..).skip(begin) {
        for line in std::iter::once(first).chain(file.split(b'\n').map_while(Result::ok)) {
            if lines.len() >= limit {
                return lines;
            }
            // A file that is put aside meanwhile may be read twice.
            let is_wanted = name_of(&line).is_some_and(|line| line.source == source && line.last() > seq);
            if is_wanted {
                let found = records(&line).into_iter().filter(|record| record.seq > seq);
                lines.extend(found.take(limit - lines.len()).map(Arc::new));
                seq = lines.last().map_or(seq, |line| line.seq);
            }
        }
    }
    lines
}

fn records(line: &[u8]) -> Vec<Record> {
    match serde_json::from_slice::<Record>(line) {
        Ok(record) => vec![record],
        Err(_) => serde_json::from_slice::<PackedSteps>(line)
            .map_or_else(|_| Vec::new(), |steps| steps.records().collect()),
    }
}

/// Returns the runs of a container that have lines in the files.
pub(crate) fn runs(folder: &Path, name: &str) -> Vec<EarlierRun> {
    let mut runs: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for (file, first) in open_all(folder) {
        for line in std::iter::once(first).chain(file.split(b'\n').map_while(Result::ok)) {
            let Some(line) = name_of(&line) else { continue };
            let incarnation = line.source.strip_prefix(name).and_then(|rest| rest.strip_prefix('/'));
            let Some(incarnation) = incarnation else { continue };
            match runs.get_mut(incarnation) {
                Some((_, last)) => *last = line.last().max(*last),
                None => drop(runs.insert(incarnation.to_string(), (line.seq, line.last()))),
            }
        }
    }
    runs.into_iter().map(|(incarnation, (first, last))| EarlierRun { incarnation, first, last }).collect()
}

/// Opens the files, oldest first, each with its first line.
fn open_all(folder: &Path) -> Vec<(BufReader<File>, Vec<u8>)> {
    let rotation = rotation(folder);
    // Beginning with the newest: a file that is put aside meanwhile is opened twice instead of never.
    let files = (0..limits::FILES).filter_map(|age| File::open(rotation.path(age)).ok());
    let mut files: Vec<_> = files
        .map(|file| {
            let (mut file, mut first) = (BufReader::new(file), Vec::new());
            // An unreadable file is like an empty one.
            let _ = file.read_until(b'\n', &mut first);
            (file, first)
        })
        .collect();
    files.reverse();
    files
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::record::Level;

    fn open(folder: &Path) -> TextFiles {
        TextFiles::open(folder, &Arc::from("n/1"), &Arc::from("n")).unwrap()
    }

    fn record(seq: u64, message: &str) -> Record {
        Record::new("n/1", seq, 0, Level::Info, "test", None, "n", message)
    }

    #[test]
    fn files_are_bounded_and_keep_the_newest_lines() {
        let folder = tempfile::tempdir().unwrap();
        check(folder.path()).unwrap();
        let mut files = open(folder.path());
        let long = "x".repeat(limits::MESSAGE_BYTES);
        for seq in 1..=10_000 {
            files.write(&record(seq, &long)).unwrap();
        }
        files.flush().unwrap();
        let sizes: u64 =
            fs::read_dir(folder.path()).unwrap().map(|e| e.unwrap().metadata().unwrap().len()).sum();
        assert!(sizes < limits::FILES as u64 * (limits::FILE_BYTES + 16_000), "{sizes}");
        let kept = read_after(folder.path(), "n/1", 9_900, usize::MAX);
        assert_eq!(
            kept.iter().map(|line| line.seq).collect::<Vec<_>>(),
            (9_901..=10_000).collect::<Vec<_>>()
        );
    }

    #[test]
    fn pages_of_a_run_are_read_across_files_and_runs_are_known_by_their_ends() {
        let folder = tempfile::tempdir().unwrap();
        let mut files = open(folder.path());
        let long = "x".repeat(limits::MESSAGE_BYTES);
        for (source, last) in [("n/1", 700), ("n/2", 1_200), ("other/1", 3)] {
            for seq in 1..=last {
                files.write(&Record::new(source, seq, 0, Level::Info, "test", None, "n", &long)).unwrap();
            }
        }
        files.flush().unwrap();
        assert!(rotation(folder.path()).path(2).exists(), "there are several files");
        for (source, last) in [("n/1", 700), ("n/2", 1_200)] {
            let mut after = 0;
            while after < last {
                let page = read_after(folder.path(), source, after, 97);
                let seqs: Vec<u64> = page.iter().map(|line| line.seq).collect();
                assert_eq!(seqs, (after + 1..=last.min(after + 97)).collect::<Vec<_>>());
                after += 97;
            }
        }
        let run =
            |incarnation: &str, last| EarlierRun { incarnation: incarnation.to_string(), first: 1, last };
        assert_eq!(runs(folder.path(), "n"), [run("1", 700), run("2", 1_200)]);
    }

    #[test]
    fn a_cut_line_hurts_no_other_line() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(rotation(folder.path()).path(0), "{\"source\":\"n/1\",\"se").unwrap();
        let mut files = open(folder.path());
        files.write(&record(1, "whole")).unwrap();
        files.flush().unwrap();
        assert_eq!(read(folder.path(), "n/1").len(), 1);
        assert!(read(folder.path(), "n/2").is_empty());
    }
}
