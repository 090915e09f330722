//! Gives steps the environment of Python that is active where the pipeline is submitted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use file_store::{Hasher, metadata};
use serde_json::{Value, json};

use super::step::Fields;

/// `client_env` does not count for the cache, so a step with `cache` also gets this variable.
const VARIABLE: &str = "STEP_ENVIRONMENT";
/// Most files and folders that are looked at in the project of an editable package.
const PROJECT_ENTRIES: usize = 20_000;

/// The variables of an active environment, and a text that changes with its path and its packages.
pub(super) struct Environment {
    variables: BTreeMap<String, String>,
    checksum: String,
}

impl Environment {
    /// `None` if there are no such variables.
    pub(super) fn of(variables: BTreeMap<String, String>) -> Option<Self> {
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
        let checksum = Hasher::digest(text.as_bytes()).to_string();
        (!variables.is_empty()).then_some(Self { variables, checksum })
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
            env.insert(VARIABLE.into(), json!(self.checksum));
        }
    }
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
    fn another_environment_or_a_changed_package_changes_a_cached_step() {
        let top = tempfile::tempdir().unwrap();
        let step_in = |name: &str| {
            let folder = top.path().join(name).display().to_string();
            let mut step = json!({"class": "sh", "cache": true}).as_object().unwrap().clone();
            Environment::of([("VIRTUAL_ENV".to_string(), folder)].into()).unwrap().add_to(&mut step);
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
