//! Changes the fields of a job that is submitted again. The changes are a JSON merge patch (RFC 7396) of its
//! [fields](super::fields_of), and the result is checked like any submission.

pub(super) mod update;

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde_json::{Map, Value};

use super::reader::FieldReader;
use super::{FieldChange, FieldError, defaults, fields_of, fields_with, parse, replaced_by};
use crate::JobExtensions;
use crate::job::JobSpec;
use crate::packages::{self, Packages};
use crate::stored_file::{FileKind, is_within, overlap};

/// Fields that the worker of an evaluation gets as they came.
const FIXED_OF_EVALUATION: [&str; 3] = ["class", "payload", "payload_base64"];
/// Fields with a member for each input.
const FILE_FIELDS: [&str; 2] = ["files", crate::file_metadata::FIELD];

/// Changes of the fields of jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobChanges {
    fields: Map<String, Value>,
    /// New packages, which replace the old ones as a whole. They are read once, and all changed jobs share them.
    packages: Option<Arc<Packages>>,
}

impl JobChanges {
    /// Checks changes as far as that is possible without the job. `now_ms` is the time since 1970.
    ///
    /// # Errors
    /// All errors found, each with its field.
    pub fn parse(fields: Map<String, Value>, now_ms: u64) -> Result<Self, Vec<FieldError>> {
        let mut reader = FieldReader { fields: &fields, now_ms, batch: None, errors: Vec::new() };
        let packages = reader.own_packages();
        if !reader.errors.is_empty() {
            return Err(reader.errors);
        }
        let mut changes = Self { fields, packages };
        // The patch only removes the old packages.
        if let Some(field) = changes.fields.get_mut(packages::FIELD) {
            *field = Value::Null;
        }
        changes.refuse(fields_with(FieldChange::Fixed), "cannot be changed; submit a new job")?;
        // Members of `limits` may rely on the key that the job has.
        let mut alone = changes.clone();
        alone.fields.remove("limits");
        alone.packages = None;
        alone.apply(&defaults("echo"), now_ms)?;
        Ok(changes)
    }

    /// Returns true if nothing changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// The fields that change, as they were given.
    #[must_use]
    pub fn fields(&self) -> &Map<String, Value> {
        &self.fields
    }

    /// These changes with other values for some of their fields.
    #[must_use]
    pub fn with_fields(&self, fields: Map<String, Value>) -> Self {
        let mut changes = self.clone();
        changes.fields.extend(fields);
        changes
    }

    /// Only the changes that replace inputs of this job, or parts of them.
    #[must_use]
    pub fn of_inputs(&self, job: &JobSpec) -> Self {
        let shared: Vec<&str> = self
            .new_inputs()
            .filter(|new| job.extensions.input_names().any(|old| overlap(old, new)))
            .collect();
        let part = |field: &str| {
            let mut files = self.fields.get(field)?.as_object()?.clone();
            // The large files of a folder have entries of their own.
            files.retain(|name, _| shared.iter().any(|input| is_within(name, input)));
            (!files.is_empty()).then(|| (field.into(), files.into()))
        };
        Self { fields: FILE_FIELDS.into_iter().filter_map(part).collect(), packages: None }
    }

    /// The names of the inputs that get new content.
    fn new_inputs(&self) -> impl Iterator<Item = &str> {
        let has_content = |file: &Value| {
            file.is_string() || ["base64", "file", "archive"].iter().any(|member| file.get(member).is_some())
        };
        let files = self.fields.get("files").and_then(Value::as_object).into_iter().flatten();
        files.filter(move |(_, file)| has_content(file)).map(|(name, _)| name.as_str())
    }

    /// Returns the job with these changes.
    ///
    /// # Errors
    /// All errors found, each with its field: the changes do not fit this job.
    pub fn apply(&self, old: &JobSpec, now_ms: u64) -> Result<JobSpec, Vec<FieldError>> {
        if old.extensions.recodex.is_some() {
            self.refuse(FIXED_OF_EVALUATION.into_iter(), "cannot be changed in an evaluation of ReCodEx")?;
        }
        // Packages may be large, so they are not written and read again for each job.
        let mut bare = old.clone();
        bare.extensions.packages = None;
        let mut fields = fields_of(&bare);
        fields.extend(
            old.extensions.private_env.iter().map(|env| ("private_env".into(), env.variables().collect())),
        );
        for name in fields_with(FieldChange::Fixed).chain(replaced_by(&self.fields)) {
            fields.remove(name);
        }
        if self.fields.get("at_most_once") == Some(&Value::Bool(true)) {
            fields.retain(|name, _| !["max_attempts", "max_lost", "cache"].contains(&name.as_str()));
        }
        // A file is replaced as a whole: the members of the old one may not fit the new one.
        // In a pipeline a folder also replaces the inputs in it, which would hide its new files.
        let (is_step, inputs) = (old.extensions.step.is_some(), self.new_inputs().collect::<Vec<_>>());
        for field in FILE_FIELDS {
            if let Some(Value::Object(old)) = fields.get_mut(field) {
                old.retain(|name, _| {
                    !inputs.iter().any(|new| name == new || (is_step && is_within(name, new)))
                });
            }
        }
        merge(&mut fields, &self.fields);
        let mut new = parse(&fields, now_ms)?;
        self.add_packages(old, &mut new).map_err(|error| alloc::vec![error])?;
        // No submission has these as the job has them.
        let (kept, extensions) = (&old.extensions, &mut new.extensions);
        (extensions.retry_of, extensions.batch) = (kept.retry_of, kept.batch);
        extensions.original_number = kept.original_number;
        extensions.overlays = overlays(&kept.overlays, &inputs, extensions);
        extensions.shares_payload = kept.shares_payload && !new.payload.is_empty();
        extensions.shares_private_env = kept.shares_private_env && extensions.private_env.is_some();
        extensions.after.clone_from(&kept.after);
        extensions.input_from.clone_from(&kept.input_from);
        extensions.step.clone_from(&kept.step);
        extensions.items.clone_from(&kept.items);
        extensions.create_folders = kept.create_folders;
        let has_needs =
            kept.step.as_ref().is_some_and(|step| step.item_source().is_some() || !step.needs.is_empty());
        if extensions.workdir.is_some() && (has_needs || !kept.input_from.is_empty()) {
            return Err(alloc::vec![FieldError::new(
                "workdir",
                "cannot be given for a job that gets files from other jobs"
            )]);
        }
        extensions.webhooks.clone_from(&kept.webhooks);
        extensions.recodex.clone_from(&kept.recodex);
        Ok(new)
    }

    /// Gives a job that was just read its new packages, or the old ones.
    fn add_packages(&self, old: &JobSpec, new: &mut JobSpec) -> Result<(), FieldError> {
        if self.fields.contains_key(packages::FIELD) {
            new.extensions.packages.clone_from(&self.packages);
            new.extensions.shares_packages = self.packages.is_some();
        } else {
            new.extensions.packages.clone_from(&old.extensions.packages);
            new.extensions.shares_packages = old.extensions.shares_packages;
        }
        if new.extensions.packages.is_some() {
            new.update_cache_key();
        }
        super::packages::check_class(new)
    }

    fn refuse(&self, names: impl Iterator<Item = &'static str>, detail: &str) -> Result<(), Vec<FieldError>> {
        let named = names.filter(|name| self.fields.contains_key(*name));
        let errors: Vec<FieldError> = named.map(|name| FieldError::new(name, detail)).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }
}

/// The [overlays](JobExtensions::overlays) of a job after its `new` inputs. Without them, an older archive would overwrite those.
fn overlays(earlier: &[String], new: &[&str], job: &JobExtensions) -> Vec<String> {
    let archives = job.stored_files.iter().filter(|file| file.kind == FileKind::Archive);
    let older: Vec<&str> =
        archives.map(|file| file.name.as_str()).filter(|name| !new.contains(name)).collect();
    let stays = |name: &&str| {
        job.input_names().any(|input| input == *name) && !new.iter().any(|input| is_within(name, input))
    };
    let added = new.iter().copied().filter(|name| older.iter().any(|archive| overlap(name, archive)));
    earlier.iter().map(String::as_str).filter(stays).chain(added).map(String::from).collect()
}

/// Applies a merge patch. The depth of the patch is limited where it is read.
fn merge(fields: &mut Map<String, Value>, patch: &Map<String, Value>) {
    for (name, change) in patch {
        let value = match (fields.remove(name), change) {
            (_, Value::Null) => continue,
            (old, Value::Object(change)) => {
                let mut members = if let Some(Value::Object(members)) = old { members } else { Map::new() };
                merge(&mut members, change);
                Value::Object(members)
            }
            (_, change) => change.clone(),
        };
        fields.insert(name.clone(), value);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ids::JobId;

    fn job(fields: Value) -> JobSpec {
        parse(fields.as_object().unwrap(), 0).unwrap()
    }

    fn changed(old: &JobSpec, changes: Value) -> Result<JobSpec, Vec<String>> {
        let changes = JobChanges::parse(changes.as_object().unwrap().clone(), 0);
        let new = changes.and_then(|changes| changes.apply(old, 0));
        new.map_err(|errors| errors.into_iter().map(|error| error.field).collect())
    }

    #[test]
    fn what_is_named_changes_and_all_else_stays() {
        let mut fields = json!({"class": "sh", "payload_base64": "//4=", "args": ["a b"], "timeout": "1s", "quiet_limit": "1m",
            "env": {"A": "a", "B": "b"}, "files": {"in": "aGk="}, "limits": {"key": "k", "concurrency": 1},
            "webhook": "https://example.org/secret", "after": ["01ARZ3NDEKTSV4RRFFQ69G5FAV"]});
        let mut old = job(fields.clone());
        (old.extensions.retry_of, old.extensions.batch) = (Some(JobId(1)), Some(JobId(2)));
        assert_eq!(changed(&old, json!({})), Ok(old.clone()));
        let changes = json!({"payload": "ls", "timeout": "10m", "quiet_limit": null, "env": {"A": null, "C": "é"},
            "limits": {"concurrency": 2}});
        let new = changed(&old, changes).unwrap();
        let wanted = json!({"payload": "ls", "payload_base64": null, "timeout": "10m", "quiet_limit": null,
            "env": {"B": "b", "C": "é"}, "limits": {"key": "k", "concurrency": 2}});
        fields.as_object_mut().unwrap().extend(wanted.as_object().unwrap().clone());
        let mut wanted = job(fields);
        (wanted.extensions.retry_of, wanted.extensions.batch) = (Some(JobId(1)), Some(JobId(2)));
        assert_eq!(new, wanted);
    }

    #[test]
    fn another_program_has_another_key_in_the_cache() {
        let old = job(json!({"class": "sh", "payload": "ls", "cache": true}));
        let key = |job: JobSpec| job.extensions.cache.unwrap().key;
        let other = job(json!({"class": "sh", "payload": "pwd", "cache": true}));
        assert_eq!(key(changed(&old, json!({"payload": "pwd"})).unwrap()), key(other));
    }

    #[test]
    fn a_change_that_does_not_fit_names_its_field() {
        let old = job(json!({"class": "sh", "files": {"in": "aGk="}, "max_attempts": 5}));
        for (changes, field) in [
            (json!({"timeout": "soon"}), "timeout"),
            (json!({"timout": "1s"}), "timout"),
            (json!({"webhook": "https://example.org"}), "webhook"),
            (json!({"class": null}), "class"),
            (json!({"workdir": "/srv"}), "workdir"),
        ] {
            assert_eq!(changed(&old, changes), Err([field.into()].into()));
        }
        assert!(changed(&old, json!({"workdir": "/srv", "files": null, "at_most_once": true})).is_ok());
    }

    #[test]
    fn packages_stay_with_their_password_or_are_replaced_as_a_whole() {
        let with = |packages: Value| job(json!({"class": "sh", "cache": true, "packages": packages}));
        let old = with(json!({"requirements": ["-i https://ann:s3cret@host", "a"], "python": "3.12"}));
        let kept = changed(&old, json!({"timeout": "1s"})).unwrap();
        assert_eq!(kept.extensions, old.extensions);
        let mut replaced = with(json!(["b"]));
        replaced.extensions.shares_packages = true;
        assert_eq!(changed(&old, json!({"packages": {"requirements": "b"}})), Ok(replaced));
        assert_eq!(changed(&old, json!({"packages": null})), Ok(with(Value::Null)));
        for changes in [json!({"class": "echo"}), json!({"packages": "-e ."})] {
            assert_eq!(changed(&old, changes), Err(["packages".into()].into()));
        }
    }
}
