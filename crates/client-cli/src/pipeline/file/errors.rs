//! Turns errors about the fields of a pipeline into errors about the lines of its file.

use std::path::Path;

use api_types::AcceptedBatch;
use http_service::{ApiError, ApiRequest};
use serde_json::Value;

use super::PipelineFile;
use crate::pipeline::yaml::SyntaxError;
use crate::requests::client::{self, Client};
use crate::submission::client_fields;
use crate::terminal::exit::Failure;
use crate::terminal::output::safe;

/// Most errors in one message.
const SHOWN_ERRORS: usize = 20;

impl PipelineFile {
    /// Asks whether the cluster would accept the steps. A node before 0.5.0 cannot tell, and then nothing is found.
    pub(crate) async fn check(&self, client: &Client) -> Result<AcceptedBatch, Failure> {
        let (key, body) = (client::new_key()?, Value::from(self.submission()));
        let request = ApiRequest::post("/api/v1/pipelines?dry_run=1", &key);
        match client_fields::send_as(client, request, body).await {
            Err(error) => self.in_lines(&error).map_or(Ok(AcceptedBatch::default()), Err),
            Ok(answer) => Ok(answer),
        }
    }

    /// The refusal of a node, with the lines of the fields that it is about.
    pub(crate) async fn refusal(&self, client: &Client, error: ApiError) -> Failure {
        if let Some(failure) = self.in_lines(&error) {
            return failure;
        }
        // The leader refuses a job above a limit without naming its step.
        if matches!(&error, ApiError::Refused(problem) if problem.errors.is_empty())
            && let Err(failure) = self.check(client).await
        {
            return failure;
        }
        client::of_newer_route(error)
    }

    /// `None` if the error names no field of this file.
    fn in_lines(&self, error: &ApiError) -> Option<Failure> {
        let ApiError::Refused(problem) = error else { return None };
        let mut errors = Vec::new();
        for error in &problem.errors {
            let field = error.field.trim_start_matches("pipeline.").to_string();
            errors.push((field, error.detail.clone()));
        }
        if self.is_new_form && errors.iter().any(|(field, _)| is_too_new(field)) {
            return Some(Failure::usage(safe(&format!(
                "{}: a file with shell, or with each over local files or a list, works only after all nodes are updated to 0.5.0",
                self.path.display()
            ))));
        }
        errors.iter().any(|(field, _)| self.line(field).is_some()).then(|| self.failure(errors.into_iter()))
    }

    pub(crate) fn error(&self, field: &str, detail: &str) -> Failure {
        self.failure([(field.to_string(), detail.to_string())].into_iter())
    }

    /// A line for each error, in the order of the file: `report.yaml:5: steps.fit.memory: must be a size`.
    pub(super) fn failure(&self, errors: impl Iterator<Item = (String, String)>) -> Failure {
        let mut errors: Vec<_> = errors.map(|(field, detail)| (self.place(&field), detail)).collect();
        errors.sort_by(|(one, _), (other, _)| one.cmp(other));
        errors.dedup_by(|(one, _), (other, _)| one == other);
        let lines = errors.iter().take(SHOWN_ERRORS).map(|((line, key), detail)| {
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            safe(&format!("{}{line}: {key}: {detail}", self.path.display()))
        });
        let count = (errors.len() > 1).then(|| format!("{} errors", errors.len()));
        Failure::usage(count.into_iter().chain(lines).collect::<Vec<_>>().join("\n"))
    }

    /// The line of a field, and its key as the file has it.
    fn place(&self, field: &str) -> (Option<usize>, String) {
        let in_step = field.strip_prefix("steps[").and_then(|rest| rest.split_once(']'));
        let in_step = in_step
            .and_then(|(index, rest)| Some((index, self.steps.get(index.parse::<usize>().ok()?)?, rest)));
        let Some((index, step, rest)) = in_step else { return (self.line(field), field.to_string()) };
        let rest = match rest {
            _ if self.lines.contains_key(field) => rest,
            ".name" => "",
            ".payload" => ".run",
            _ if rest.starts_with(".file") => ".inputs",
            _ => rest,
        };
        (self.line(&format!("steps[{index}]{rest}")), format!("steps.{}{rest}", step.name))
    }

    /// The line of a field, or else of the nearest one around it.
    fn line(&self, field: &str) -> Option<usize> {
        self.lines.get(field).copied().or_else(|| self.line(&field[..field.rfind(['.', '['])?]))
    }
}

/// Whether a node has refused a field because it, or another one, is older than 0.5.0. The file itself was found valid.
fn is_too_new(field: &str) -> bool {
    field.ends_with(".create_folders") || field.ends_with(".each")
}

/// The error with its line, and the usual cause if the line shows one.
pub(super) fn syntax_failure(path: &Path, text: &str, SyntaxError { line, detail }: &SyntaxError) -> Failure {
    let is_tabbed = |written: &str| written.trim_start_matches(' ').starts_with('\t');
    let mut rest = text.lines().zip(1..).skip(line.saturating_sub(1));
    // For a tab, the parser may name the line of the value before it.
    let tabbed = rest.clone().find(|(written, _)| detail.contains("tab") && is_tabbed(written));
    let (written, line) = tabbed.or(rest.next()).unwrap_or(("", *line));
    let hint = match written {
        _ if is_tabbed(written) => "; indent with spaces, not tabs",
        _ if written.contains('\u{a0}') => "; replace the no-break space by a plain one",
        _ if written.contains(['“', '”', '‘', '’']) => "; write plain quotes, not typographic ones",
        _ if ["{}", "{.}", "{/", "${", "*", "@"].iter().any(|part| written.contains(part))
            || detail.contains("mapping values") =>
        {
            "; put a value in quotes if it has braces or `: `, or begins with * or @"
        }
        _ => "",
    };
    let message = safe(&format!("{}:{line}: {detail}{hint}", path.display()));
    Failure::usage(
        format!("{message}\n  {}", crate::terminal::table::cut(&safe(written.trim()), 200)).trim_end(),
    )
}
