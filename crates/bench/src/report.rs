//! Results: one JSON line per measurement, and a table of all.

use std::io::{ErrorKind, Write as _};
use std::path::Path;

use serde::Serialize;

use crate::{Result, StepError, machine};

/// What Understudy guarantees when it confirms a job.
pub(crate) const DURABILITY: &str = "fdatasync on a majority";

/// The measured system, its durability and the machine. Figures are meaningless without them.
#[derive(Debug, Serialize)]
struct Setting {
    /// Name of the system.
    system: String,
    /// What is guaranteed when a job is confirmed.
    durability: &'static str,
    /// Number of nodes, all on this machine.
    nodes: usize,
    /// Cores, memory and kernel version.
    machine: String,
    /// Syncs of 4 KiB per second on the disk of the scratch folder, measured before the load.
    syncs_per_second: u64,
}

/// Result of a measurement.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Row {
    /// Name of the workload.
    pub(crate) work: &'static str,
    /// Size of a payload in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) bytes: usize,
    /// Number of open requests.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) outstanding: usize,
    /// Version of HTTP, if several are measured.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) http: &'static str,
    /// Unit of the figures.
    pub(crate) unit: &'static str,
    /// Median of the runs.
    pub(crate) median: u64,
    /// Result of each run.
    pub(crate) runs: Vec<u64>,
    /// Median duration of a request in the median run, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) p50_us: Option<u64>,
    /// 99th percentile of the duration in the median run, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) p99_us: Option<u64>,
    /// Largest loss of processor time to other virtual machines in these runs, in thousandths.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) lost_permille: u64,
    /// Number of all completed jobs, including the warm-up.
    #[serde(skip)]
    pub(crate) jobs: u64,
    /// Additional information.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) note: String,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

impl Row {
    /// Creates a row from the results of the runs.
    pub(crate) fn of(work: &'static str, unit: &'static str, runs: Vec<u64>) -> Self {
        let median = median(&runs);
        Self { work, unit, median, runs, ..Self::default() }
    }
}

/// Returns the median, or the upper of the two middle values.
pub(crate) fn median(figures: &[u64]) -> u64 {
    let mut sorted = figures.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied().unwrap_or(0)
}

#[derive(Serialize)]
struct Printed<'a> {
    bench: &'static str,
    #[serde(flatten)]
    setting: &'a Setting,
    #[serde(flatten)]
    row: &'a Row,
}

/// Collects and prints the results.
#[derive(Debug)]
pub(crate) struct Report {
    setting: Setting,
    rows: Vec<Row>,
}

impl Report {
    /// Creates an empty report. Measures the disk of `scratch`.
    pub(crate) fn new(system: &str, durability: &'static str, nodes: usize, scratch: &Path) -> Result<Self> {
        let (machine, syncs_per_second) = (machine::describe(), machine::syncs_per_second(scratch)?);
        Ok(Self {
            setting: Setting { system: system.to_owned(), durability, nodes, machine, syncs_per_second },
            rows: Vec::new(),
        })
    }

    /// Prints a result as JSON and keeps it for the table.
    pub(crate) fn add(&mut self, row: Row) {
        let printed = Printed { bench: "http", setting: &self.setting, row: &row };
        if let Ok(line) = serde_json::to_string(&printed) {
            // A closed standard output is ignored, because the results also go into the table.
            let _ = writeln!(std::io::stdout().lock(), "{line}");
        }
        self.rows.push(row);
    }

    /// Prints all results as a table.
    pub(crate) fn print_table(&self) -> Result<()> {
        let header = ["work", "bytes", "outstanding", "http", "median", "unit", "p50 us", "p99 us", "note"];
        let mut table = vec![header.map(String::from)];
        let number = |number: usize| if number == 0 { String::new() } else { number.to_string() };
        let time = |time: Option<u64>| time.map_or_else(String::new, |us| us.to_string());
        table.extend(self.rows.iter().map(|row| {
            [
                row.work.to_owned(),
                number(row.bytes),
                number(row.outstanding),
                row.http.to_owned(),
                row.median.to_string(),
                row.unit.to_owned(),
                time(row.p50_us),
                time(row.p99_us),
                row.note.clone(),
            ]
        }));
        print_table(&table)
    }
}

/// Prints rows in aligned columns. The first row is the header.
pub(crate) fn print_table<const N: usize>(rows: &[[String; N]]) -> Result<()> {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    rows.iter().try_for_each(|row| {
        let cells = row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}  ", width(column)));
        print(cells.collect::<String>().trim_end())
    })
}

/// Prints a line. If the reader of standard output has closed it (`| head`), the process ends without an error.
pub(crate) fn print(line: &str) -> Result<()> {
    match writeln!(std::io::stdout().lock(), "{line}") {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(0),
        written => written.map_err(|error| StepError::new("writing to standard output", error)),
    }
}
