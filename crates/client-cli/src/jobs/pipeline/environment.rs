//! Gives steps the environment of Python that is active where the pipeline is submitted.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use super::old_results;
use super::step::Fields;
use crate::submission::environment;

/// `client_env` does not count for the cache, so a step with `cache` also gets this variable.
const VARIABLE: &str = "STEP_ENVIRONMENT";

/// The variables of an active environment, and a text that changes with its path and its packages.
pub(super) struct Environment<'a> {
    variables: BTreeMap<String, String>,
    /// The pipeline's file.
    pipeline: &'a Path,
    /// Only steps with `cache` need it.
    checksum: OnceCell<String>,
}

impl<'a> Environment<'a> {
    /// `None` if there are no such variables.
    pub(super) fn of(variables: BTreeMap<String, String>, pipeline: &'a Path) -> Option<Self> {
        (!variables.is_empty()).then_some(Self { variables, pipeline, checksum: OnceCell::new() })
    }

    /// Adds it to a step, unless that chooses its programs in another way.
    pub(super) fn add_to(&self, step: &mut Fields) {
        let is_script = step.get("class").is_some_and(|class| class == "sh" || class == "python");
        if !is_script || step.contains_key("image") || step.contains_key("client_env") {
            return;
        }
        step.insert("client_env".into(), json!(self.variables));
        if step.get("cache").is_some_and(|cache| cache != false)
            && let Value::Object(env) = step.entry("env").or_insert(json!({}))
        {
            // The pipeline may write its results into the source of an editable package.
            let compute = || environment::checksum(&self.variables, &old_results::unedited(self.pipeline));
            env.insert(VARIABLE.into(), json!(self.checksum.get_or_init(compute)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn another_environment_or_a_changed_package_changes_a_cached_step() {
        let top = tempfile::tempdir().unwrap();
        let step_in = |name: &str| {
            let variables = [("VIRTUAL_ENV".to_string(), top.path().join(name).display().to_string())];
            let mut step = json!({"class": "sh", "cache": true}).as_object().unwrap().clone();
            Environment::of(variables.into(), &top.path().join("p.yaml")).unwrap().add_to(&mut step);
            protocol::submit::parse(&step, 0).unwrap().cache_key()
        };
        let packages = top.path().join("a/lib/python3.11/site-packages");
        fs::create_dir_all(packages.join("numpy-2.0.dist-info")).unwrap();
        let first = step_in("a");
        fs::create_dir(packages.join("__pycache__")).unwrap();
        assert_eq!(step_in("a"), first);
        assert_ne!(step_in("b"), first);
        fs::rename(packages.join("numpy-2.0.dist-info"), packages.join("numpy-2.1.dist-info")).unwrap();
        assert_ne!(step_in("a"), first);
    }
}
