//! Says why the jobs of a step have failed, and what usually helps.

use std::path::Path;

use protocol::JobId;
use protocol::stored_file::overlap;
use protocol::submit::is_file_name;
use serde_json::{Map, Value};

use crate::requests::client::Client;
use crate::results::ends;
use crate::selection::filter::Filter;
use crate::selection::runs;
use crate::submission::client_fields;
use crate::terminal::exit::Failure;
use crate::terminal::interrupt;
use crate::terminal::output::{self, quoted, safe};

/// Failed jobs of a step that are shown, and lines of the standard error of each.
const SHOWN_FAILURES: usize = 3;
const SHOWN_LINES: usize = 10;
/// How a shell reports a command that SIGPIPE has ended.
const BROKEN_PIPE_CODE: i32 = 141;
const BROKEN_PIPE_ADVICE: &str = "a command was cut off by the next one in its pipe, such as `head`; if that is meant, write `{ COMMAND || true; } | head`";
/// How programs say that a file is not there.
const MISSING: [&str; 4] = ["No such file", "Directory nonexistent", "not found", "cannot open"];

/// Says why jobs of a step have failed. Returns true if one could not get its inputs.
pub(super) async fn print(client: &Client, run: JobId, step: &str, folder: &Path) -> Result<bool, Failure> {
    let mut failed = runs::newest_jobs(client, &Filter::of_step(run, step)).await?;
    failed.retain(|job| job.state == "failed");
    for listed in failed.iter().take(SHOWN_FAILURES) {
        if listed.reason.as_deref() == Some("dependency") {
            output::print_notice(&safe(&format!(
                "step {step} did not start, because a step before it did not succeed"
            )));
            return Ok(false);
        }
        let job = client.job(&listed.id).await?;
        let item =
            job.labels.get(protocol::item::LABEL).map(|item| format!(" for {item}")).unwrap_or_default();
        let result = job.result.unwrap_or_default();
        let error = result.error.or(job.text).or(job.reason).unwrap_or_default();
        output::print_notice(&safe(&format!("step {step} failed{item}: {error} (job {})", job.id)));
        let tail = text::plain_text(result.stderr_tail.as_deref().unwrap_or_default());
        let advice = match job.suggested_memory_bytes {
            Some(bytes) => Some(format!("retry with {}", ends::memory_flag(bytes))),
            None if result.exit_code == Some(BROKEN_PIPE_CODE) => Some(BROKEN_PIPE_ADVICE.to_string()),
            None => {
                let fields = client.fields(&job.id).await;
                advice(&fields.unwrap_or_default(), &tail, folder)
            }
        };
        let lines = tail.lines().skip(tail.lines().count().saturating_sub(SHOWN_LINES));
        lines.chain(advice.as_deref()).for_each(|line| output::print_notice(&format!("  {}", safe(line))));
    }
    if failed.len() > SHOWN_FAILURES {
        let (more, connection) = (failed.len() - SHOWN_FAILURES, interrupt::connection_flags());
        output::print_notice(&format!(
            "and {more} more: understudy jobs --batch {run} --state failed{connection}"
        ));
    }
    Ok(failed.iter().any(|job| job.reason.as_deref() == Some("input")))
}

/// What a job with these fields probably lacks, by its standard error. `folder` is that of the pipeline's file.
fn advice(job: &Value, printed: &str, folder: &Path) -> Option<String> {
    let is_missing = |name: &str| {
        let mut lines = printed.lines().filter(|line| MISSING.iter().any(|words| line.contains(words)));
        lines.any(|line| line.contains(name))
    };
    for output in job["outputs"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if let Some((above, _)) =
            output.rsplit_once('/').filter(|(above, _)| is_missing(&format!("{above}/")))
        {
            return Some(format!(
                "if the folder {above} is missing, begin the step with `mkdir -p {}`",
                quoted(above)
            ));
        }
    }
    let sent = || job["files"].as_object().into_iter().flat_map(Map::keys);
    for word in job["payload"].as_str().unwrap_or_default().split_whitespace() {
        let name = word.trim_matches(['"', '\'', ';']).trim_start_matches("./");
        let is_local = is_file_name(name) && job["workdir"].is_null() && folder.join(name).exists();
        if is_local && is_missing(name) && !sent().any(|input| overlap(input, name)) {
            return Some(format!("the job does not have your file {name}; add it to the step's inputs"));
        }
    }
    let ignores_environment = job["client_env"].is_null() && !client_fields::environment().is_empty();
    (ignores_environment && printed.contains("ModuleNotFoundError"))
        .then(|| "steps use your virtual environment only in a file with `shell: bash`".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_folder_of_an_output_and_a_forgotten_input_are_named() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("fit.py"), "").unwrap();
        let job =
            serde_json::json!({"payload": "python3 ./fit.py absent.csv", "outputs": ["log", "stats/a.tsv"]});
        for (printed, part) in [
            ("script: 1: cannot create stats/a.tsv: Directory nonexistent", "`mkdir -p stats`"),
            ("FileNotFoundError: [Errno 2] No such file or directory: 'stats/a.tsv'", "`mkdir -p stats`"),
            ("python3: can't open file '/w/fit.py': [Errno 2] No such file or directory", "your file fit.py"),
            ("cat: absent.csv: No such file or directory", ""),
            ("fit.py: stats/a.tsv has no rows", ""),
        ] {
            let said = advice(&job, printed, folder.path()).unwrap_or_default();
            assert!(said.contains(part) && said.is_empty() == part.is_empty(), "{printed}: {said}");
        }
    }
}
