//! `output --csv --values`: the header needs the values of all jobs, so the rows wait in a temporary file.

use std::fs::File;
use std::io::{BufReader, BufWriter, Seek as _};
use std::path::Path;

use api_types::{
    DiscardedFiles, Item, MissingValues, ResultFile, ResultTable, VALUES_FILE_BYTES, ValueSource, Values,
    ValuesOfRow,
};
use protocol::WarningCode;
use protocol::stored_file::TOP_FOLDER;

use super::shared_file::SharedFiles;
use crate::requests::client::Client;
use crate::results::download;
use crate::terminal::exit::Failure;
use crate::terminal::{output, warnings};

/// Reads the values of an item that the node has listed without them. Its job has all of its result.
pub(super) async fn read(client: &Client, source: &ValueSource, item: &Item) -> Result<Values, Failure> {
    let printed =
        item.job.output().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
    let file = match source.path_of(item) {
        Some(path) => read_file(client, item, &path).await?,
        None => None,
    };
    Ok(source.values(item, &printed, file.as_deref()))
}

async fn read_file(client: &Client, item: &Item, path: &str) -> Result<Option<Vec<u8>>, Failure> {
    // The node would answer with an input of this name.
    let may_hold = |file: &ResultFile| file.name == TOP_FOLDER || Path::new(path).starts_with(&file.name);
    let files = item.job.result.as_ref().and_then(|result| result.files.as_deref()).unwrap_or_default();
    if item.files_in.is_none() && !files.iter().any(may_hold) {
        return Ok(None);
    }
    download::beginning(client, &item.job.id, path, VALUES_FILE_BYTES).await
}

/// Rows that lack the cells of their values.
pub(super) struct PendingRows {
    source: ValueSource,
    file: BufWriter<File>,
    has_success: bool,
    has_values: bool,
    missing: MissingValues,
    discarded: DiscardedFiles,
    shared: SharedFiles,
}

fn file_error(cause: impl std::fmt::Display) -> Failure {
    Failure::error(format!("keeping the rows in {}: {cause}", std::env::temp_dir().display()))
}

impl PendingRows {
    pub(super) fn new(source: ValueSource) -> Result<Self, Failure> {
        let file = BufWriter::new(tempfile::tempfile().map_err(file_error)?);
        Ok(Self {
            source,
            file,
            has_success: false,
            has_values: false,
            missing: MissingValues::default(),
            discarded: DiscardedFiles::default(),
            shared: SharedFiles::default(),
        })
    }

    pub(super) fn add(&mut self, table: &mut ResultTable, item: &Item, row: &str) -> Result<(), Failure> {
        let values = item.values.clone().unwrap_or_default();
        table.add_values(&values).map_err(Failure::error)?;
        self.has_success |= item.job.has_succeeded();
        self.has_values |= !values.members.is_empty();
        self.has_values |= values.returned.is_some() && self.source == ValueSource::Output;
        let job = &item.job;
        let is_final = job.after.iter().any(|parent| Some(&parent.job) == job.batch.as_ref());
        if job.has_succeeded() && !is_final {
            let of_row = ValuesOfRow {
                step: job.step().map_or("", String::as_str),
                has_members: !values.members.is_empty(),
                problem: values.problem.as_deref(),
            };
            self.missing.add(&of_row, &self.source, || format!("job {}", item.name()));
        }
        self.discarded.add(item);
        if !values.members.is_empty() {
            self.shared.add(item, &self.source);
        }
        serde_json::to_writer(&mut self.file, &(row, values)).map_err(file_error)
    }

    /// Prints the whole table.
    pub(super) fn print(self, table: &ResultTable) -> Result<(), Failure> {
        let mut file = self.file.into_inner().map_err(file_error)?;
        file.rewind().map_err(file_error)?;
        output::line(&table.header())?;
        for pending in serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter() {
            let (row, values): (String, Values) = pending.map_err(file_error)?;
            output::line(&(row + &table.value_cells(&values)))?;
        }
        if let Some(warning) = DiscardedFiles::warning(&self.discarded.names()) {
            warnings::print(&[warning.into()]);
        }
        if let Some(text) = self.shared.text() {
            warnings::warn(WarningCode::SameOutput, output::safe(&text));
        }
        let warning = match (self.missing.text(), self.source) {
            (Some(text), _) => text,
            _ if self.has_values || !self.has_success => return Ok(()),
            (None, ValueSource::File(name)) => format!("no job has values in a result file {name}"),
            (None, ValueSource::Output) => {
                r#"no job ends with a line such as {"loss": 0.3}; --values=FILE reads a result file"#.into()
            }
        };
        warnings::warn(WarningCode::ResultMissing, output::safe(&warning));
        Ok(())
    }
}
