//! The YAML file of a pipeline as fields of the API.

mod environment;
pub(crate) mod file;
mod local_items;
mod mistakes;
pub(crate) mod old_results;
pub(crate) mod step;
pub mod yaml;

/// The file that the help of `pipeline run` shows.
pub const EXAMPLE_FILE: &str = "\
steps:
  count:
    run: seq 3 > numbers.txt
    outputs: numbers.txt
  report:
    needs: count
    run: sort -r numbers.txt > report.txt
    outputs: report.txt";
