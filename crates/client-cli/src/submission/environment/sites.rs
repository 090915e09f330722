//! Finds the folders from which the Python of an environment imports installed packages.

use std::path::{Path, PathBuf};

use super::packages::{paths_in, read};

/// Where an interpreter has packages, also as Debian and Fedora build it. `VERSION` stands for a name such as `python3.11`.
const OF_BASE: [&str; 7] = [
    "lib/VERSION/site-packages",
    "lib64/VERSION/site-packages",
    "local/lib/VERSION/site-packages",
    "local/lib64/VERSION/site-packages",
    "lib/VERSION/dist-packages",
    "local/lib/VERSION/dist-packages",
    "lib/python3/dist-packages",
];

/// The folder into which `pip install --user` installs.
pub(super) fn user_base() -> Option<PathBuf> {
    let named = std::env::var_os("PYTHONUSERBASE").filter(|folder| !folder.is_empty());
    named.map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".local")))
}

/// The folders without links, each once. The environment's own come first.
pub(super) fn of(prefix: &Path, user_base: Option<&Path>) -> Vec<PathBuf> {
    let mut versions = paths_in(&prefix.join("lib"));
    versions.retain(|folder| folder.join("site-packages").is_dir());
    let mut folders: Vec<PathBuf> = versions.iter().map(|folder| folder.join("site-packages")).collect();
    let bases = shared_bases(prefix);
    // The Python of conda always looks at the user's packages.
    let user_base = user_base.filter(|_| !bases.is_empty() || prefix.join("conda-meta").is_dir());
    for version in versions.iter().filter_map(|folder| folder.file_name()?.to_str()) {
        folders.extend(user_base.map(|base| base.join("lib").join(version).join("site-packages")));
        for base in &bases {
            folders.extend(OF_BASE.map(|name| base.join(name.replace("VERSION", version))));
        }
    }
    // Conda has links such as `python3.1`.
    let mut sites = Vec::new();
    for site in folders.iter().flat_map(|folder| folder.canonicalize()) {
        if !sites.contains(&site) {
            sites.push(site);
        }
    }
    sites
}

/// Where the interpreter of a virtual environment may be installed. Empty unless the environment includes its packages.
fn shared_bases(prefix: &Path) -> Vec<PathBuf> {
    let settings = String::from_utf8_lossy(&read(&prefix.join("pyvenv.cfg"))).into_owned();
    let value = |name: &str| {
        let mut pairs = settings.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    };
    if !value("include-system-site-packages").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Vec::new();
    }
    let mut bases = Vec::new();
    if let Some(Ok(home)) = value("home").map(|home| Path::new(home).canonicalize()) {
        bases.extend(home.parent().map(PathBuf::from));
    }
    // `home` may only have a link to the interpreter.
    if let Ok(program) = prefix.join("bin/python").canonicalize() {
        bases.extend(program.ancestors().nth(2).map(PathBuf::from));
    }
    bases
}
