//! Gives steps the environment of Python that is active where the pipeline is submitted.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use file_store::{Hasher, metadata};
use protocol::submit::PACKAGES_VARIABLE;
use serde_json::{Value, json};

use super::old_results;
use super::step::Fields;
use crate::submission::environment;

/// A step with `cache` gets this variable, which gives each environment its own results. It is in the fingerprint of a `--key`, so
/// its value must stay as in 0.5.0. [`PACKAGES_VARIABLE`] covers the changes that it misses.
const VARIABLE: &str = "STEP_ENVIRONMENT";
/// Most files and folders that are looked at in the project of an editable package.
const PROJECT_ENTRIES: usize = 20_000;

/// The variables of an active environment. Its checksums are computed only for steps with `cache`.
pub(super) struct Environment<'a> {
    variables: BTreeMap<String, String>,
    /// The pipeline's file.
    pipeline: &'a Path,
    of_names: OnceCell<String>,
    of_packages: OnceCell<String>,
}

impl<'a> Environment<'a> {
    /// `None` if there are no such variables.
    pub(super) fn of(variables: BTreeMap<String, String>, pipeline: &'a Path) -> Option<Self> {
        let (of_names, of_packages) = (OnceCell::new(), OnceCell::new());
        (!variables.is_empty()).then_some(Self { variables, pipeline, of_names, of_packages })
    }

    /// Adds it to a step, unless that chooses its programs in another way.
    pub(super) fn add_to(&self, step: &mut Fields) {
        let is_script = step.get("class").is_some_and(|class| class == "sh" || class == "python");
        if !is_script || ["image", "packages", "client_env"].iter().any(|key| step.contains_key(*key)) {
            return;
        }
        let mut variables = self.variables.clone();
        if step.get("cache").is_some_and(|cache| cache != false)
            && let Value::Object(env) = step.entry("env").or_insert(json!({}))
        {
            env.insert(VARIABLE.into(), json!(self.of_names.get_or_init(|| checksum_of_names(&variables))));
            // The pipeline may write its results into the source of an editable package.
            let compute = || environment::checksum(&self.variables, &old_results::unedited(self.pipeline));
            variables.insert(PACKAGES_VARIABLE.into(), self.of_packages.get_or_init(compute).clone());
        }
        step.insert("client_env".into(), json!(variables));
    }
}

/// The value of [`VARIABLE`].
fn checksum_of_names(variables: &BTreeMap<String, String>) -> String {
    let mut files = BTreeSet::new();
    for folder in variables.values().map(Path::new) {
        files.insert(folder.to_path_buf());
        files.extend(entries(&folder.join("conda-meta")));
        // The names of `.dist-info` folders have the versions of the packages.
        for package in entries(&folder.join("lib")).flat_map(|lib| entries(&lib.join("site-packages"))) {
            files.extend(editable_project(&package).map_or_else(Vec::new, sources));
            files.insert(package);
        }
    }
    files.retain(|path| !path.ends_with("__pycache__"));
    let mut text = String::new();
    for path in files {
        let modified =
            path.metadata().ok().filter(fs::Metadata::is_file).map(|found| metadata::of(&found).mtime_ns);
        text.push_str(&format!("{path:?} {modified:?}\n"));
    }
    Hasher::digest(text.as_bytes()).to_string()
}

/// The folder of a package that was installed with `pip install -e`, by its `.dist-info` folder (PEP 610).
fn editable_project(package: &Path) -> Option<PathBuf> {
    package.extension().filter(|ending| *ending == "dist-info")?;
    let origin: Value = serde_json::from_slice(&fs::read(package.join("direct_url.json")).ok()?).ok()?;
    let url = origin["url"].as_str().filter(|_| origin["dir_info"]["editable"] == true)?;
    reqwest::Url::parse(url).ok()?.to_file_path().ok()
}

/// The Python files of a project, without hidden folders and environments. Those near the top come first.
fn sources(project: PathBuf) -> Vec<PathBuf> {
    let (mut folders, mut found, mut seen) = (VecDeque::from([project]), Vec::new(), 0);
    while let Some(folder) = folders.pop_front().filter(|_| seen < PROJECT_ENTRIES) {
        for path in entries(&folder).collect::<BTreeSet<_>>() {
            seen += 1;
            let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
            if path.extension().is_some_and(|ending| ending == "py") {
                found.push(path);
            } else if !is_hidden && !path.is_symlink() && path.is_dir() && !path.join("pyvenv.cfg").exists() {
                folders.push_back(path);
            }
        }
    }
    found
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_package_count_outside_the_fingerprint_of_a_key() {
        let top = tempfile::tempdir().unwrap();
        let package = top.path().join("lib/python3.11/site-packages/lab");
        fs::create_dir_all(&package).unwrap();
        let [first, second] = ["1", "2"].map(|code| {
            fs::write(package.join("__init__.py"), code).unwrap();
            let variables = [("VIRTUAL_ENV".to_string(), top.path().display().to_string())];
            let mut step = json!({"class": "sh", "cache": true}).as_object().unwrap().clone();
            Environment::of(variables.into(), &top.path().join("p.yaml")).unwrap().add_to(&mut step);
            Value::Object(step)
        });
        assert_ne!(first["client_env"][PACKAGES_VARIABLE], second["client_env"][PACKAGES_VARIABLE]);
        let of_0_5_0 = Hasher::digest(format!("{:?} None\n{package:?} None\n", top.path()).as_bytes());
        for mut step in [first, second] {
            protocol::submit::remove_client_fields(&mut step);
            assert_eq!(step, json!({"class": "sh", "cache": true, "env": {VARIABLE: of_0_5_0.to_string()}}));
        }
    }

    #[test]
    fn another_environment_or_a_changed_package_changes_a_cached_step() {
        let top = tempfile::tempdir().unwrap();
        let step_in = |name: &str| {
            let folder = top.path().join(name).display().to_string();
            let mut step = json!({"class": "sh", "cache": true}).as_object().unwrap().clone();
            Environment::of([("VIRTUAL_ENV".to_string(), folder)].into(), &top.path().join("p.yaml"))
                .unwrap()
                .add_to(&mut step);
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

        let origin = json!({"url": format!("file://{}/my%20lab", top.path().display()), "dir_info": {"editable": true}});
        fs::write(packages.join("numpy-2.1.dist-info/direct_url.json"), origin.to_string()).unwrap();
        fs::create_dir_all(top.path().join("my lab/src")).unwrap();
        for source in [top.path().join("my lab/src/fit.py"), packages.join("single.py")] {
            let file = fs::File::create(source).unwrap();
            let before = step_in("a");
            fs::write(top.path().join("my lab/result.csv"), "").unwrap();
            assert_eq!(step_in("a"), before);
            file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
            assert_ne!(step_in("a"), before);
        }
    }
}
