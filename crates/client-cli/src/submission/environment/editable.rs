//! Finds the source of packages that were installed with `pip install -e`. Each build tool names it in its own way.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::packages::{has_ending, read};

/// How the modules begin in which setuptools and hatchling map packages to their source.
const FINDERS: [&str; 2] = ["__editable__", "_editable_impl_"];

/// Paths without links.
#[derive(Default)]
pub(super) struct Sources {
    /// Packages and modules.
    pub(super) packages: BTreeSet<PathBuf>,
    /// Folders that have packages and modules among other things.
    pub(super) folders: BTreeSet<PathBuf>,
    /// Folders such as `src`, which a project keeps for its packages.
    pub(super) package_folders: BTreeSet<PathBuf>,
}

/// The sources that the entries of a folder `site-packages` name.
pub(super) fn sources(site: &Path, installed: &[PathBuf]) -> Sources {
    let mut sources = Sources::default();
    let mut projects = Vec::new();
    for path in installed {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if has_ending(path, "pth") || has_ending(path, "egg-link") {
            // Comments and lines with `import` name nothing that exists.
            for line in String::from_utf8_lossy(&read(path)).lines() {
                sources.folders.extend(site.join(line.trim_end()).canonicalize());
            }
        } else if has_ending(path, "py") && FINDERS.iter().any(|start| name.starts_with(start)) {
            sources.packages.extend(mapped(&String::from_utf8_lossy(&read(path))));
        } else if has_ending(path, "dist-info") {
            projects.extend(project(path));
        }
    }
    sources.folders.retain(|folder| !folder.starts_with(site));
    for folder in &sources.folders {
        let is_in_project = projects.iter().any(|project| folder != project && folder.starts_with(project));
        if !projects.contains(folder) && (is_in_project || folder.ends_with("src")) {
            sources.package_folders.insert(folder.clone());
        }
    }
    for project in projects {
        // The other scripts of a project cannot be imported.
        if !sources.packages.iter().chain(&sources.folders).any(|source| source.starts_with(&project)) {
            sources.package_folders.insert(project.join("src"));
            sources.folders.insert(project);
        }
    }
    sources
}

/// The paths among the strings of a finder module.
fn mapped(code: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for line in code.lines().filter(|line| line.starts_with("MAPPING") || line.contains(".map_module(")) {
        for text in line.split(['\'', '"']).filter(|text| text.starts_with('/')) {
            // A module is named without its ending, and a package may be named by its first file.
            let text = text.trim_end_matches("/__init__.py");
            paths.extend(Path::new(text).canonicalize());
            paths.extend(Path::new(&format!("{text}.py")).canonicalize());
        }
    }
    paths
}

/// The folder of an editable package, by its `.dist-info` folder (PEP 610).
fn project(folder: &Path) -> Option<PathBuf> {
    let origin: Value = serde_json::from_slice(&read(&folder.join("direct_url.json"))).ok()?;
    let url = origin["url"].as_str().filter(|_| origin["dir_info"]["editable"] == true)?;
    reqwest::Url::parse(url).ok()?.to_file_path().ok()?.canonicalize().ok()
}
