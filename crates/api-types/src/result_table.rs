//! The results of jobs as CSV: a row for each job, with its parameters and its result.

use text::{parse_time, plain_text};

use crate::{Cell, ITEM_LABEL, Job, PARAMETER_PREFIX, VALUE_PREFIX, Values, cells_of, csv};

/// The columns behind the parameters.
const RESULT_COLUMNS: [&str; 6] = ["output", "state", "exit_code", "seconds", "error", "id"];
/// Longest output in a cell. Spreadsheets take 32,767 characters.
pub const CELL_CHARS: usize = 32_000;
/// Most different names of values in a table, and of the arguments of Python calls.
pub const VALUE_COLUMNS: usize = 1_000;
const JSON_MINUS_INFINITY: &str = "-Infinity";
const PYTHON_MINUS_INFINITY: &str = "-inf";

/// The columns of a table. They are collected from all jobs before the first row is written.
#[derive(Debug, Default)]
pub struct ResultTable {
    separator: char,
    parameters: Vec<String>,
    /// The item is the last column, because scripts rely on the positions of the others.
    has_items: bool,
    /// Columns that follow on request: the calls of Python functions, the names of values, and those of the calls' arguments.
    has_calls: bool,
    values: Vec<String>,
    arguments: Vec<String>,
}

impl ResultTable {
    #[must_use]
    pub fn new(separator: char) -> Self {
        Self { separator, ..Self::default() }
    }

    /// Adds the columns that a job needs, and returns the number of all parameters.
    pub fn add_columns(&mut self, job: &Job) -> usize {
        self.has_items |= job.labels.contains_key(ITEM_LABEL) && cells_of(&job.labels).is_none();
        for (name, _) in parameters(job) {
            if !self.parameters.contains(&name) {
                self.parameters.push(name);
            }
        }
        self.parameters.len()
    }

    /// Adds the columns that the values of a job need.
    ///
    /// # Errors
    /// There are too many.
    pub fn add_values(&mut self, values: &Values) -> Result<(), String> {
        self.has_calls |= values.call.is_some();
        for cell in &values.members {
            if !self.values.contains(&cell.name) {
                self.values.push(cell.name.clone());
            }
        }
        for cell in &values.arguments {
            if self.arguments.len() < VALUE_COLUMNS && !self.arguments.contains(&cell.name) {
                self.arguments.push(cell.name.clone());
            }
        }
        if self.values.len() > VALUE_COLUMNS {
            return Err(format!("the values of the jobs have more than {VALUE_COLUMNS} different names"));
        }
        Ok(())
    }

    /// The cells of those columns, which continue the [row](Self::row) of a job.
    #[must_use]
    pub fn value_cells(&self, values: &Values) -> String {
        let mut cells = vec![String::new()];
        if self.has_calls {
            cells.push(self.harmless(values.call.as_deref().unwrap_or_default()));
            cells.push(self.value(values.returned.as_deref().unwrap_or_default(), PYTHON_MINUS_INFINITY));
        }
        cells.extend(
            self.values.iter().map(|name| self.value(text_of(&values.members, name), JSON_MINUS_INFINITY)),
        );
        for name in &self.arguments {
            cells.push(self.value(text_of(&values.arguments, name), PYTHON_MINUS_INFINITY));
        }
        csv::row(cells, self.separator)
    }

    /// The first line. Parameters keep their names, so a column of the result may need another one.
    #[must_use]
    pub fn header(&self) -> String {
        let mut names = self.parameters.clone();
        let mut others = RESULT_COLUMNS.map(String::from).to_vec();
        if self.has_items {
            others.push(ITEM_LABEL.into());
        }
        if self.has_calls {
            others.extend(["call".into(), "value".into()]);
        }
        others.extend(self.values.iter().map(|name| format!("{VALUE_PREFIX}{name}")));
        others.extend(self.arguments.iter().map(|name| format!("{PARAMETER_PREFIX}{name}")));
        for mut name in others {
            while names.contains(&name) {
                name.insert_str(0, "job_");
            }
            names.push(name);
        }
        self.line(names.into_iter())
    }

    /// The row of a job, and whether it lacks the beginning of the output.
    #[must_use]
    pub fn row(&self, job: &Job, output: &[u8]) -> (String, bool) {
        let parameters = parameters(job);
        let cell = |name| parameters.iter().find(|(own, _)| own == name).map(|(_, cell)| cell.clone());
        let (output, is_cut) = output_cell(output);
        let item = self.has_items.then(|| job.labels.get(ITEM_LABEL).cloned().unwrap_or_default());
        let cells = self.parameters.iter().map(|name| cell(name).unwrap_or_default());
        (self.line(cells.chain(result_cells(job, output)).chain(item)), is_cut)
    }

    fn line(&self, cells: impl Iterator<Item = String>) -> String {
        csv::row(cells.map(|cell| self.harmless(&cell)), self.separator)
    }

    /// Minus infinity is the only number that looks like a formula. With an apostrophe, pandas and R take its column for text.
    fn value(&self, cell: &str, minus_infinity: &str) -> String {
        if cell == minus_infinity { cell.to_string() } else { self.harmless(cell) }
    }

    /// Writes a cell so that neither a spreadsheet nor a terminal acts on it.
    fn harmless(&self, cell: &str) -> String {
        let mut visible = String::with_capacity(cell.len());
        for c in cell.chars() {
            match c.is_control() && !"\n\t".contains(c) {
                true => visible.extend(c.escape_default()),
                false => visible.push(c),
            }
        }
        csv::without_formula(&visible, self.separator)
    }
}

fn text_of<'a>(cells: &'a [Cell], name: &str) -> &'a str {
    cells.iter().find(|cell| cell.name == name).map_or("", |cell| &cell.text)
}

/// The row that a job was made of. For another job its labels and its command.
fn parameters(job: &Job) -> Vec<(String, String)> {
    cells_of(&job.labels).unwrap_or_else(|| {
        let command = job.command.clone().map(|command| ("command".to_string(), command));
        job.labels.clone().into_iter().filter(|(name, _)| name != ITEM_LABEL).chain(command).collect()
    })
}

/// What a job printed, and whether the beginning is missing.
fn output_cell(output: &[u8]) -> (String, bool) {
    let text = plain_text(&String::from_utf8_lossy(output));
    let text = text.trim_end();
    let begin = text.char_indices().nth_back(CELL_CHARS - 1).map_or(0, |(at, _)| at);
    (text[begin..].to_string(), begin > 0)
}

/// The cells of [`RESULT_COLUMNS`].
fn result_cells(job: &Job, output: String) -> [String; 6] {
    let result = job.result.as_ref();
    let exit_code = result.and_then(|result| result.exit_code).map(|code| code.to_string());
    let error = result.and_then(|result| result.error.clone());
    let [exit_code, seconds, error] = [exit_code, seconds(job), error].map(Option::unwrap_or_default);
    [output, job.state.clone(), exit_code, seconds, error, job.id.clone()]
}

/// How long the last attempt ran. Two decimals, because spreadsheets in some languages read three as thousands.
fn seconds(job: &Job) -> Option<String> {
    let attempt = job.attempts.last()?;
    let ms = parse_time(attempt.finished_at.as_ref()?)?.saturating_sub(parse_time(&attempt.started_at)?);
    Some(format!("{}.{:02}", ms / 1_000, ms % 1_000 / 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_keeps_its_name_beside_the_result_and_the_item_comes_last() {
        let labels = ["id", "item", "output"].map(|name| (name.to_string(), format!("={name}"))).into();
        let (job, mut table) = (Job { labels, ..Job::default() }, ResultTable::new(','));
        table.add_columns(&job);
        assert_eq!(table.header(), "id,output,job_output,state,exit_code,seconds,error,job_id,item");
        assert_eq!(table.row(&job, b"7").0, "'=id,'=output,7,,,,,,'=item");
    }

    #[test]
    fn a_cell_has_the_end_of_a_long_output_without_colours() {
        assert_eq!(output_cell(b"\x1b[31ma\x1b[0m\nb\n"), ("a\nb".into(), false));
        let full = "ä".repeat(CELL_CHARS);
        assert_eq!(output_cell(full.as_bytes()), (full.clone(), false));
        assert_eq!(output_cell(format!("x{full}").as_bytes()), (full, true));
    }
}
