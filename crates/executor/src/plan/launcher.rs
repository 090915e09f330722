//! Isolates programs by starting them through a *launcher*: bubblewrap, or Apptainer for a job with an image.
//!
//! ```text
//! IsolationSettings ──▶ Launchers ──for each job──▶ Sandbox ──in the supervisor──▶ command line, descriptors
//! ```
//! This package only builds their arguments. It has no code for namespaces.

mod apptainer;
mod bubblewrap;
mod gpus;
mod images;
mod paths;
mod probe;
mod sandbox;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use protocol::JobSpec;
use serde::{Deserialize, Serialize};

use self::bubblewrap::Bubblewrap;
pub(crate) use self::paths::resolved;
use self::sandbox::Tool;
pub(crate) use self::sandbox::{ENVIRONMENT_INSIDE, Launch, Sandbox, private_folders};
use crate::os::search::find_program;
use crate::plan::gpu_settings::GpuSettings;

/// What isolated programs may use.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct IsolationSettings {
    /// Whether all programs are isolated, and not only those with an image.
    pub enabled: bool,
    /// Paths that programs can read. They may contain `{submitter}`.
    pub read: Vec<String>,
    /// Paths that they can also change.
    pub write: Vec<String>,
    /// Whether they share the node's network.
    pub network: bool,
    /// The folder with the images.
    pub images: Option<PathBuf>,
    /// The node's data, settings, tokens and keys.
    pub hidden: Vec<PathBuf>,
}

/// The key of a setting, and what is wrong with it.
pub type SettingError = (&'static str, String);

/// Why a job gets no sandbox here.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The node lacks this protection. Another one may have it.
    Lacks(String),
    /// The fault of the job. The text is its error.
    Invalid(String),
}

/// The settings, with what was looked up on this machine.
#[derive(Debug)]
pub(crate) struct Launchers {
    settings: IsolationSettings,
    hidden: Vec<PathBuf>,
    bubblewrap: Option<Bubblewrap>,
    apptainer: PathBuf,
}

impl Launchers {
    pub(crate) fn new(settings: &IsolationSettings) -> Self {
        let hidden = settings.real_hidden();
        let bubblewrap = settings.enabled.then(|| Bubblewrap::new(path_of("bwrap"), &hidden));
        Self { settings: settings.clone(), hidden, bubblewrap, apptainer: path_of("apptainer") }
    }

    /// Returns `None` for a program that runs directly on this node. `units` are the variables that name its resources.
    pub(crate) fn sandbox(
        &self,
        spec: &JobSpec,
        units: &BTreeMap<String, String>,
        of_node: &GpuSettings,
    ) -> Result<Option<Sandbox>, Refusal> {
        // The leader may still have the offer from before a restart.
        if spec.extensions.isolated && !self.settings.enabled {
            return Err(Refusal::Lacks("isolation".into()));
        }
        let sandbox =
            self.plain(spec.extensions.image.as_deref(), &spec.submitter).map_err(Refusal::Lacks)?;
        let Some(mut sandbox) = sandbox else { return Ok(None) };
        sandbox.gpus = units.get(sandbox::GPUS).cloned();
        if let (Some(assigned), Tool::Bubblewrap(_)) = (&mut sandbox.gpus, &sandbox.tool) {
            let of_node = of_node.visible_devices.as_deref().unwrap_or_default();
            *assigned = gpus::devices(assigned, of_node, Path::new("/dev")).map_err(Refusal::Invalid)?;
        }
        if let Some(folder) = &spec.extensions.workdir {
            let found = paths::workdir(&sandbox.shared, Path::new(folder));
            sandbox.workdir = Some(found.ok_or_else(|| {
                let cause = self.settings.lack_of_name(&spec.submitter, Path::new(folder));
                let advice = cause.as_deref().unwrap_or("use such a folder, or send the files with --input");
                Refusal::Invalid(format!(
                    "its workdir {folder} is not below a path that the setting isolation.read or isolation.write of its node shares with it; \
                     {advice}"
                ))
            })?);
        }
        Ok(Some(sandbox))
    }

    /// Lets a sandbox read a file or folder of the node, and returns its path inside. `None` if it is missing or hidden.
    pub(crate) fn lend(&self, sandbox: &mut Sandbox, path: &str, name: &str) -> Option<String> {
        let real = Path::new(path).canonicalize().ok()?;
        let is_covered = self
            .hidden
            .iter()
            .filter_map(|hidden| paths::cover_of(hidden))
            .any(|cover| real.starts_with(cover));
        if is_covered || paths::forbidden(&real, &self.hidden).is_some() {
            return None;
        }
        if !sandbox.has_image() && sandbox.shows(Path::new(path)) && sandbox.shows(&real) {
            return Some(path.to_owned());
        }
        let inside = format!("/understudy/node/{name}");
        sandbox.mount(real, &inside, false);
        Some(inside)
    }

    /// The sandbox of a program without GPUs in its own folder. The error is what the node lacks.
    fn plain(&self, image: Option<&str>, submitter: &str) -> Result<Option<Sandbox>, String> {
        let tool = match (image, &self.bubblewrap) {
            (Some(name), _) => Tool::Apptainer(apptainer::Apptainer {
                program: self.apptainer.clone(),
                image: self.settings.find_images().remove(name).ok_or_else(|| format!("the image {name}"))?,
            }),
            (None, Some(bubblewrap)) => Tool::Bubblewrap(bubblewrap.clone()),
            (None, None) => return Ok(None),
        };
        let shared = self.settings.shared_with(submitter, &self.hidden);
        Ok(Some(Sandbox { tool, shared, network: self.settings.network, workdir: None, gpus: None }))
    }
}

/// The absolute path of a launcher. A missing one gets its usual path, so that its start fails.
fn path_of(name: &str) -> PathBuf {
    let found = find_program(name).and_then(|path| std::path::absolute(path).ok());
    found.unwrap_or_else(|| Path::new("/usr/bin").join(name))
}
