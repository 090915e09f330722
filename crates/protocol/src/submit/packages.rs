//! Reads and writes the field `packages`.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::FieldError;
use super::reader::FieldReader;
use crate::job::{BUILT_IN_CLASSES, JobSpec};
use crate::limits::{BATCH_PACKAGES_BYTES, PACKAGES_BYTES};
use crate::packages::{FIELD, Packages, SHORTER, requirements, without_credentials};

const MEMBERS: [&str; 3] = ["requirements", "python", "preferred_python"];
/// Most lines that are refused by name.
const NAMED_LINES: usize = 5;
/// Longest range of versions of Python.
const VERSION_BYTES: usize = 100;

impl FieldReader<'_> {
    /// Reads the field of a job, or takes that of its batch.
    pub(super) fn packages(&mut self, job: &mut JobSpec) {
        let shared = self.shared_unless(&[FIELD]).and_then(|shared| shared.packages.clone());
        job.extensions.shares_packages = shared.is_some();
        job.extensions.packages = shared.or_else(|| self.own_packages());
        self.errors.extend(check_class(job).err());
    }

    /// Reads requirements, or an object with them and versions of Python.
    pub(super) fn own_packages(&mut self) -> Option<Arc<Packages>> {
        let value = self.get(FIELD)?;
        let Some(members) = value.as_object() else {
            return Some(Arc::new(Packages {
                requirements: self.requirements(value),
                ..Packages::default()
            }));
        };
        for name in members.keys().filter(|name| !MEMBERS.contains(&name.as_str())) {
            self.add_error(&format!("{FIELD}.{name}"), format!("is not one of {}", MEMBERS.join(", ")), None);
        }
        let mut packages = Packages::default();
        if !value["requirements"].is_null() {
            packages.requirements = self.requirements(&value["requirements"]);
        }
        packages.python = self.python_versions(value, "python");
        packages.preferred_python = self.python_versions(value, "preferred_python");
        Some(Arc::new(packages))
    }

    fn requirements(&mut self, value: &Value) -> String {
        let file = if let Some(file) = value.as_str() {
            file.to_string()
        } else if let Ok(lines) = Vec::<String>::deserialize(value) {
            lines.join("\n")
        } else {
            self.add_error(
                FIELD,
                "must be the text of a requirements file, or a list of its lines".into(),
                None,
            );
            return String::new();
        };
        if file.len() > PACKAGES_BYTES {
            let detail = format!("has {} bytes, the limit is {PACKAGES_BYTES}; {SHORTER}", file.len());
            self.add_error(FIELD, detail, Some(PACKAGES_BYTES as u64));
            return String::new();
        }
        requirements::read(&file).unwrap_or_else(|errors| {
            for error in errors.into_iter().take(NAMED_LINES) {
                self.add_error(FIELD, error, None);
            }
            String::new()
        })
    }

    /// uv would also take the path of a program for a version.
    fn python_versions(&mut self, packages: &Value, name: &str) -> Option<String> {
        if packages[name].is_null() {
            return None;
        }
        let versions = packages[name].as_str().unwrap_or_default().replace(' ', "");
        let is_version = |part: &str| {
            let version = part.trim_start_matches(['<', '>', '=', '!', '~']);
            version.starts_with(|c: char| c.is_ascii_digit())
                && version.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '*')
        };
        if versions.len() > VERSION_BYTES || !versions.split(',').all(is_version) {
            let detail = r#"must be a text with a version of Python, such as "3.12" or ">=3.11""#;
            self.add_error(&format!("{FIELD}.{name}"), detail.into(), None);
            return None;
        }
        Some(versions)
    }
}

/// Refuses packages for a class that starts no program.
pub(super) fn check_class(job: &JobSpec) -> Result<(), FieldError> {
    if job.extensions.packages.is_none() || !BUILT_IN_CLASSES.contains(&job.class.as_str()) {
        return Ok(());
    }
    Err(FieldError::new(FIELD, format!("cannot be used by the class {}, which starts no program", job.class)))
}

/// Refuses packages of this size for all jobs of a request together. The job history has a copy for each.
///
/// # Errors
/// If they are too large.
pub fn check_packages_bytes(bytes: usize) -> Result<(), FieldError> {
    if bytes <= BATCH_PACKAGES_BYTES {
        return Ok(());
    }
    let detail = format!(
        "have {bytes} bytes for all jobs together, the limit is {BATCH_PACKAGES_BYTES}; {SHORTER}, or make fewer, larger jobs"
    );
    Err(FieldError::new(FIELD, detail).over(BATCH_PACKAGES_BYTES))
}

/// The field as people see it: without passwords.
pub(super) fn shown(job: &JobSpec) -> Value {
    let Some(packages) = &job.extensions.packages else { return Value::Null };
    let lines: Vec<String> = packages.lines().map(without_credentials).collect();
    let mut field = json!({"requirements": lines});
    for (name, versions) in [("python", &packages.python), ("preferred_python", &packages.preferred_python)] {
        if let Some(versions) = versions {
            field[name] = json!(versions);
        }
    }
    field
}
