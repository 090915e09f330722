//! What a node offers to jobs that are `isolated`, or have an `image` or `packages`. It travels in headers that no setting can give.

use alloc::collections::BTreeSet;
use alloc::string::String;

use crate::{BUILT_IN_CLASSES, JobSpec, Offer};

/// The level from which on nodes report these headers.
pub const LEVEL: u16 = 3;
const ISOLATES: &str = "understudy.isolates";
const IMAGES: &str = "understudy.images";
/// Only from [`crate::packages::LEVEL`] on.
const UV: &str = "understudy.uv";
/// The names of the headers.
pub const HEADERS: [&str; 3] = [ISOLATES, IMAGES, UV];

/// Why a node cannot protect a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unprotected<'a> {
    /// It does not isolate its programs.
    Isolation,
    /// It does not have this image.
    Image(&'a str),
    /// It cannot install packages.
    Uv,
    /// Only attached workers could run the job there.
    Attached,
    /// The same for a job that needs only packages.
    AttachedWithPackages,
}

impl JobSpec {
    /// Whether the job must run in a sandbox or an environment of a node, and so never on an attached worker.
    #[must_use]
    pub fn needs_protection(&self) -> bool {
        self.extensions.isolated || self.extensions.image.is_some() || self.extensions.packages.is_some()
    }

    /// Whether the job starts a program, and lets that run on a node without isolation.
    #[must_use]
    pub fn lacks_isolation(&self) -> bool {
        !self.extensions.isolated && !BUILT_IN_CLASSES.contains(&self.class.as_str())
    }

    /// Sets `isolated` if the job starts a program.
    pub fn isolate(&mut self) {
        if !self.lacks_isolation() {
            return;
        }
        self.extensions.isolated = true;
        self.update_cache_key();
    }
}

impl Offer {
    /// Whether the node isolates all its programs.
    #[must_use]
    pub fn isolates(&self) -> bool {
        self.headers.contains_key(ISOLATES)
    }

    /// The names of the node's images.
    pub fn images(&self) -> impl Iterator<Item = &String> {
        self.headers.get(IMAGES).into_iter().flatten()
    }

    /// Sets whether the node isolates, and its images.
    pub fn set_protection(&mut self, isolates: bool, images: BTreeSet<String>) {
        self.headers.retain(|name, _| name != ISOLATES && name != IMAGES);
        self.headers.extend(isolates.then(|| (ISOLATES.into(), ["on".into()].into())));
        self.headers.extend((!images.is_empty()).then(|| (IMAGES.into(), images)));
    }

    /// Whether the node has the program uv, which builds the environments of `packages`.
    #[must_use]
    pub fn has_uv(&self) -> bool {
        self.headers.contains_key(UV)
    }

    /// Sets whether the node has uv.
    pub fn set_uv(&mut self, has_uv: bool) {
        self.headers.remove(UV);
        self.headers.extend(has_uv.then(|| (UV.into(), ["on".into()].into())));
    }

    /// Returns `None` if the job would run here with all protection that it asks for.
    #[must_use]
    pub fn unprotected<'a>(&self, spec: &'a JobSpec) -> Option<Unprotected<'a>> {
        let is_own = || self.slots > 0 && self.runs_itself(&spec.class);
        match &spec.extensions.image {
            _ if !spec.needs_protection() => None,
            _ if spec.extensions.isolated && !self.isolates() => Some(Unprotected::Isolation),
            Some(image) if !self.images().any(|name| name == image) => Some(Unprotected::Image(image)),
            _ if spec.extensions.packages.is_some() && !self.has_uv() => Some(Unprotected::Uv),
            _ if self.workers_for(&spec.class) == 0 || is_own() => None,
            None if !spec.extensions.isolated => Some(Unprotected::AttachedWithPackages),
            _ => Some(Unprotected::Attached),
        }
    }
}
