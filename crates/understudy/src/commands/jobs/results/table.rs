//! `output --csv`: a row for each job, with its parameters and its result.

use api_types::Job;
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use text::counted;
use text::plain_text;

use super::{CONCURRENCY, Run, whole};
use crate::client::Client;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;
use crate::submission::{csv, each};

/// The columns behind the parameters.
const RESULT_COLUMNS: [&str; 6] = ["output", "state", "exit_code", "seconds", "error", "id"];
/// Longest output in a cell. Spreadsheets take 32,767 characters.
const OUTPUT_CHARS: usize = 32_000;

/// Prints the table.
pub(super) async fn print(client: &Client, runs: Vec<Run>, separator: char, follow: bool) -> Outcome {
    let mut names: Vec<String> = Vec::new();
    for (name, _) in runs.iter().flat_map(|run| parameters(&run.job)) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    print_row(&header(&names), separator)?;
    let with_output =
        async |Run { job, .. }| match job.result.as_ref().is_some_and(|result| result.text().is_some()) {
            true => Ok(job),
            false => whole(client, job, follow).await,
        };
    let mut jobs = stream::iter(runs).map(with_output).buffered(CONCURRENCY);
    let (mut open, mut cut) = (0, 0);
    while let Some(job) = jobs.next().await.transpose()? {
        let parameters = parameters(&job);
        let cell = |name| parameters.iter().find(|(own, _)| own == name).map(|(_, cell)| cell.clone());
        let (text, is_cut) = output_cell(&job)?;
        let cells = names.iter().map(|name| cell(name).unwrap_or_default()).chain(result_cells(&job, text));
        print_row(&cells.collect::<Vec<_>>(), separator)?;
        open += usize::from(!job.has_ended());
        cut += usize::from(is_cut);
    }
    if cut > 0 {
        output::print_notice(&format!(
            "warning: of {} the table has only the last {OUTPUT_CHARS} characters; understudy output ID prints more",
            counted(cut as u64, "output")
        ));
    }
    if open > 0 {
        output::print_notice(&format!(
            "warning: no result yet of {}; --follow waits",
            counted(open as u64, "job")
        ));
    }
    Ok(Exit::Ok)
}

/// The row that a job was made of. For another job its labels and its command.
fn parameters(job: &Job) -> Vec<(String, String)> {
    each::cells_of(&job.labels).unwrap_or_else(|| {
        let command = job.command.clone().map(|command| ("command".to_string(), command));
        job.labels.clone().into_iter().chain(command).collect()
    })
}

/// The names of all columns. Parameters keep theirs, so a column of the result may need another one.
fn header(parameters: &[String]) -> Vec<String> {
    let mut names = parameters.to_vec();
    for name in RESULT_COLUMNS {
        let mut name = name.to_string();
        while names.contains(&name) {
            name.insert_str(0, "job_");
        }
        names.push(name);
    }
    names
}

/// What a job printed, and whether the beginning is missing.
fn output_cell(job: &Job) -> Result<(String, bool), Failure> {
    let bytes = job.output().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
    let text = plain_text(&String::from_utf8_lossy(&bytes));
    let text = text.trim_end();
    let begin = text.char_indices().nth_back(OUTPUT_CHARS - 1).map_or(0, |(at, _)| at);
    Ok((text[begin..].to_string(), begin > 0))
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
    let ms = |time: &str| time.parse::<Timestamp>().ok().map(Timestamp::as_millisecond);
    let ms = (ms(attempt.finished_at.as_ref()?)? - ms(&attempt.started_at)?).max(0);
    Some(format!("{}.{:02}", ms / 1_000, ms % 1_000 / 10))
}

/// Prints cells so that neither a spreadsheet nor a terminal acts on them.
fn print_row(cells: &[String], separator: char) -> Result<(), Failure> {
    let visible = |c: char| if "\n\t".contains(c) { c.to_string() } else { output::safe(&c.to_string()) };
    let text =
        |cell: &String| csv::without_formula(&cell.chars().map(visible).collect::<String>(), separator);
    output::line(&csv::row(cells.iter().map(text), separator))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_parameter_keeps_its_name_beside_the_result() {
        let names = header(&["id".to_string(), "output".to_string()]).join(",");
        assert_eq!(names, "id,output,job_output,state,exit_code,seconds,error,job_id");
    }

    #[test]
    fn a_cell_has_the_end_of_a_long_output_without_colours() {
        let cell =
            |text: String| output_cell(&serde_json::from_value(json!({"result": {"output": text}})).unwrap());
        assert_eq!(cell("\u{1b}[31ma\u{1b}[0m\nb\n".into()), Ok(("a\nb".into(), false)));
        let full = "ä".repeat(OUTPUT_CHARS);
        assert_eq!(cell(full.clone()), Ok((full.clone(), false)));
        assert_eq!(cell(format!("x{full}")), Ok((full, true)));
    }
}
