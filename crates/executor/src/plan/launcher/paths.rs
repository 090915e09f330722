//! Which paths of the node an isolated program sees.

use std::path::{Component, Path, PathBuf};

use protocol::JobSpec;
use protocol::submit::is_file_name;
use serde::{Deserialize, Serialize};

use super::{IsolationSettings, SettingError, path_of};

/// What every program sees read-only, unless it has an image.
pub(super) const SYSTEM: [&str; 8] = ["/usr", "/etc", "/sys", "/bin", "/sbin", "/lib", "/lib32", "/lib64"];
/// What a sandbox has of its own. The node's `/proc` would lead to all its files.
const PRIVATE: [&str; 3] = ["/proc", "/dev", "/understudy"];
const SUBMITTER: &str = "{submitter}";
/// Most paths in each list.
const MAX_PATHS: usize = 100;

/// A path of the node in a sandbox.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Mount {
    /// Where the program finds it.
    pub(super) inside: PathBuf,
    pub(super) is_writable: bool,
    /// Its path on the node, without links.
    pub(super) real: PathBuf,
}

/// The absolute path without links, as far as it exists.
pub(crate) fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let through = |above: &Path| {
        Some(above.canonicalize().ok()?.iter().chain(path.strip_prefix(above).ok()?).collect::<PathBuf>())
    };
    path.ancestors().find_map(through).unwrap_or(path)
}

fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn leads_up(path: &Path) -> bool {
    path.components().any(|part| part == Component::ParentDir)
}

/// Whether the name can stand for [`SUBMITTER`] without leading to another folder.
fn is_plain(submitter: &str) -> bool {
    is_file_name(submitter) && !submitter.contains('/') && !submitter.starts_with('.')
}

/// Whether `path` can lie below `folder` for some submitters.
fn may_be_below(path: &Path, folder: &Path) -> bool {
    let is_any = |part: &std::ffi::OsStr| part.to_string_lossy().contains(SUBMITTER);
    path.iter().count() > folder.iter().count()
        && path.iter().zip(folder).all(|(one, other)| one == other || is_any(one) || is_any(other))
}

/// The folder that must be covered to hide a path in a system folder. Covering only a file would not do: when an editor replaces it,
/// running programs see the new one.
pub(super) fn cover_of(hidden: &Path) -> Option<&Path> {
    let is_visible = SYSTEM.iter().any(|folder| hidden.starts_with(folder));
    if hidden.is_file() { hidden.parent() } else { Some(hidden) }.filter(|_| is_visible)
}

/// Finds a job's `workdir` in the shared paths.
pub(super) fn workdir(shared: &[Mount], folder: &Path) -> Option<Mount> {
    let real = Some(resolved(folder)).filter(|real| !leads_up(real))?;
    shared.iter().rev().find_map(|mount| {
        let inside = mount.inside.iter().chain(real.strip_prefix(&mount.real).ok()?).collect();
        Some(Mount { inside, is_writable: mount.is_writable, real: real.clone() })
    })
}

impl IsolationSettings {
    /// The hidden paths without links. For one that is a link, also its own place: a file may replace it.
    pub(super) fn real_hidden(&self) -> Vec<PathBuf> {
        let place =
            |path: &Path| Some(resolved(std::path::absolute(path).ok()?.parent()?).join(path.file_name()?));
        let mut all: Vec<_> =
            self.hidden.iter().flat_map(|path| [Some(resolved(path)), place(path)]).flatten().collect();
        all.dedup();
        all
    }

    /// The paths for the programs of a submitter, outer ones first. They need not exist.
    pub(super) fn shared_with(&self, submitter: &str, hidden: &[PathBuf]) -> Vec<Mount> {
        let mount = |listed: &String, is_writable| {
            let inside = PathBuf::from(listed.replace(SUBMITTER, submitter));
            let real = resolved(&inside);
            if listed.contains(SUBMITTER) {
                if !is_plain(submitter) {
                    return None;
                }
                // From the name on, a link could be the submitter's own work.
                let expected = resolved(Path::new(listed)).to_str()?.replace(SUBMITTER, submitter);
                if real != Path::new(&expected) {
                    return None;
                }
            }
            forbidden(&real, hidden).is_none().then_some(Mount { inside, is_writable, real })
        };
        let read = self.read.iter().filter_map(|listed| mount(listed, false));
        let mut all: Vec<Mount> =
            read.chain(self.write.iter().filter_map(|listed| mount(listed, true))).collect();
        all.sort();
        all
    }

    /// The paths of these settings that the job's sandbox is made of. Does not look at the file system.
    pub(crate) fn needed_paths(&self, spec: &JobSpec) -> Vec<String> {
        let has_image = spec.extensions.image.is_some();
        let mut paths = Vec::new();
        if self.enabled || has_image {
            for listed in self.read.iter().chain(&self.write) {
                if !listed.contains(SUBMITTER) || is_plain(&spec.submitter) {
                    paths.push(listed.replace(SUBMITTER, &spec.submitter));
                }
            }
        }
        if let Some(images) = self.images.as_ref().filter(|_| has_image) {
            paths.push(images.to_string_lossy().into_owned());
        }
        paths
    }

    /// Whether the programs of this submitter can have the path as their `workdir`, if it exists.
    #[must_use]
    pub fn shares(&self, submitter: &str, path: &Path) -> bool {
        !self.enabled || workdir(&self.shared_with(submitter, &self.real_hidden()), path).is_some()
    }

    /// Says so if a job lacks this folder because it has no submitter. Does not look at the file system.
    #[must_use]
    pub fn lack_of_name(&self, submitter: &str, folder: &Path) -> Option<String> {
        if !submitter.is_empty() {
            return None;
        }
        let inside = folder.join("file");
        let mut personal = self.read.iter().chain(&self.write).filter(|listed| listed.contains(SUBMITTER));
        let listed = personal.find(|listed| may_be_below(&inside, Path::new(listed)))?;
        Some(format!(
            "{listed} matches nothing, because the job has no submitter, and the login that `init` saves has no name: \
             add --submitter NAME, or log in with a name after `understudy invite --user NAME --role admin`"
        ))
    }

    /// Whether the programs of this submitter see the path.
    #[must_use]
    pub fn shows(&self, submitter: &str, path: &Path) -> bool {
        self.shares(submitter, path) || SYSTEM.iter().any(|folder| resolved(path).starts_with(folder))
    }

    /// Whether they cannot find this file. In their own folders, such as `/tmp`, they may make it themselves.
    #[must_use]
    pub fn hides(&self, submitter: &str, file: &Path) -> bool {
        if self.shares(submitter, file) {
            return false;
        }
        let real = resolved(file);
        if self.real_hidden().iter().any(|hidden| real.starts_with(cover_of(hidden).unwrap_or(hidden))) {
            return true;
        }
        let is_own = file.starts_with("/tmp") || PRIVATE.iter().any(|folder| file.starts_with(folder));
        !is_own && !self.shows(submitter, file)
    }

    /// Checks that the paths can be shared and hidden as the settings say.
    ///
    /// # Errors
    /// The first one that cannot.
    pub fn check_paths(&self) -> Result<(), SettingError> {
        if !self.enabled && self.images.is_none() {
            return Ok(());
        }
        let hidden = self.real_hidden();
        for (key, list) in [("isolation.read", &self.read), ("isolation.write", &self.write)] {
            if list.len() > MAX_PATHS {
                return Err((key, format!("has {} paths, the limit is {MAX_PATHS}", list.len())));
            }
            list.iter()
                .try_for_each(|listed| self.check_shared(listed, &hidden))
                .map_err(|why| (key, why))?;
        }
        let images = self.images.iter().flat_map(|folder| [folder.join("NAME"), path_of("apptainer")]);
        for trusted in images.chain([path_of("bwrap")]).chain(std::env::current_exe()) {
            self.check_fixed(&trusted).map_err(|why| ("isolation.write", why))?;
        }
        let is_system = |cover: &Path| SYSTEM.iter().any(|folder| cover == Path::new(folder));
        match hidden.iter().find(|path| self.enabled && cover_of(path).is_some_and(is_system)) {
            Some(path) => Err((
                "isolation.enabled",
                format!(
                    "{} cannot be hidden from jobs; move it into a folder such as /etc/understudy",
                    path.display()
                ),
            )),
            None => Ok(()),
        }
    }

    fn check_shared(&self, listed: &str, hidden: &[PathBuf]) -> Result<(), String> {
        let path = Path::new(listed);
        if !path.is_absolute() || leads_up(path) || listed.contains(char::is_control) {
            return Err(format!("{listed:?} must be a whole path, from / on and without .."));
        }
        if listed.replace(SUBMITTER, "").contains('{') {
            return Err(format!("{listed}: the only placeholder is {SUBMITTER}"));
        }
        match forbidden(&resolved(path), hidden) {
            Some(secret) => {
                Err(format!("{listed} would show {} to jobs; share a folder beside it", secret.display()))
            }
            None => self.check_fixed(path),
        }
    }

    /// Fails if a job could put a link or a file of its own in the place of `path`.
    fn check_fixed(&self, path: &Path) -> Result<(), String> {
        let steps =
            path.ancestors().filter_map(|step| Some(resolved(step.parent()?).join(step.file_name()?)));
        let steps: Vec<PathBuf> = steps.chain([resolved(path)]).collect();
        let contains =
            |folder: &&String| steps.iter().any(|step| may_be_below(step, &resolved(Path::new(folder))));
        match self.write.iter().find(contains) {
            Some(folder) => {
                Err(format!("jobs could replace {}, because they can write to {folder}", path.display()))
            }
            None => Ok(()),
        }
    }
}

/// What sharing this path would show of the node.
pub(super) fn forbidden<'a>(real: &Path, hidden: &'a [PathBuf]) -> Option<&'a Path> {
    hidden.iter().map(PathBuf::as_path).chain(PRIVATE.map(Path::new)).find(|path| overlap(real, path))
}
