//! The key `packages` of a pipeline's file and of its steps: the path of a file, a list of requirements, or the field of the API.

use std::collections::BTreeMap;

use api_types::to_json;
use each::json_bytes;
use protocol::limits::JSON_BODY_BYTES;
use protocol::packages::{FIELD, SHORTER};
use protocol::{WarningCode, submit};
use serde_json::{Value, json};

use super::super::step::Fields;
use super::{FieldWarning, PipelineFile, with_home};
use crate::pipeline::yaml::{Content, Entry};
use crate::submission::packages::{self, ignored};

/// The field of a step, and the variables that go with it.
#[derive(Clone, Debug)]
pub(super) struct StepPackages {
    field: Value,
    env: BTreeMap<String, String>,
}

impl PipelineFile {
    /// The field for the key in this map. `None` if it has none, or a wrong one.
    pub(super) fn read_packages(&mut self, field: &str, map: &[Entry]) -> Option<StepPackages> {
        let node = &map.iter().find(|entry| entry.key == FIELD && !entry.value.is_null())?.value;
        let read = match &node.content {
            Content::Scalar { text, .. } => packages::read(&self.folder().join(with_home(text)))
                .map(|file| StepPackages { field: to_json(&file.packages), env: file.env }),
            _ => Ok(StepPackages { field: self.value(node, field, FIELD), env: BTreeMap::new() }),
        };
        // Checked here, so that the packages of the file are not refused in each step.
        match read.and_then(checked) {
            Ok(value) => Some(value),
            Err(errors) => {
                self.add_error(field, errors.join("; "));
                None
            }
        }
    }

    /// Gives a step its own packages, or those of the file. With an empty key it gets none.
    pub(super) fn add_packages(&mut self, at: &str, step: &[Entry], fields: &mut Fields) {
        let has_own = step.iter().any(|entry| entry.key == FIELD);
        let packages = if has_own {
            self.read_packages(&format!("{at}.{FIELD}"), step)
        } else {
            self.packages.clone().filter(|_| fields["class"] == "sh" || fields["class"] == "python")
        };
        if let Some(packages) = packages {
            fields.insert(FIELD.into(), packages.field);
            for (name, value) in packages.env {
                if let Value::Object(env) = fields.entry("env").or_insert(json!({})) {
                    env.entry(name).or_insert(json!(value));
                }
            }
            return;
        }
        let commands = fields.get("payload").and_then(Value::as_str).filter(|_| fields["class"] == "sh");
        let workdir = fields.get("workdir").and_then(Value::as_str).unwrap_or_default();
        let folder = if workdir.is_empty() { self.folder().to_path_buf() } else { workdir.into() };
        if let Some(name) = commands.and_then(|commands| ignored::in_shell_script(commands, &folder)) {
            let detail = format!("{}; add `packages: {name}`", ignored::cause(name));
            self.warnings.push(FieldWarning {
                code: WarningCode::PackagesIgnored,
                field: format!("{at}.run"),
                detail,
            });
        }
    }

    /// The request has a copy for each step.
    pub(super) fn check_packages_size(&mut self) {
        let bytes: usize = self.steps.iter().filter_map(|step| step.fields.get(FIELD)).map(json_bytes).sum();
        if bytes > JSON_BODY_BYTES {
            let detail = format!(
                "their packages have {bytes} bytes together, the limit is {JSON_BODY_BYTES}; {SHORTER}"
            );
            self.add_error("steps", detail);
        }
    }
}

/// The value, if a node would take it.
fn checked(packages: StepPackages) -> Result<StepPackages, Vec<String>> {
    let mut job =
        Fields::from_iter([("class".to_string(), json!("sh")), (FIELD.to_string(), packages.field)]);
    if let Err(errors) = submit::parse(&job, 0) {
        let text = |error: submit::FieldError| match error.field.split_once('.') {
            Some((_, member)) => format!("{member} {}", error.detail),
            None => error.detail,
        };
        return Err(errors.into_iter().map(text).collect());
    }
    Ok(StepPackages { field: job[FIELD].take(), env: packages.env })
}
