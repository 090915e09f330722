//! What a job is told about a build that has failed, and what it must not be told.

use std::collections::{BTreeMap, BTreeSet};

use protocol::JobSpec;
use protocol::packages::{Packages, credentials, without_credentials};

use super::recipe::{expanded, references};

/// Most of uv's message in the error of a job, which is one line.
const ERROR_BYTES: usize = 600;
/// How the names of uv's variables with passwords end.
pub(super) const PASSWORD_ENDS: [&str; 2] = ["_PASSWORD", "_TOKEN"];
/// How uv says that it has not reached a server.
const NO_CONNECTION: &str = "error sending request";
/// How uv says that its sources have no versions that fit.
const NO_SOLUTION: &str = "No solution found";
/// How the system says that a disk is full.
const FULL_DISK: [&str; 2] = ["No space left on device", "Disk quota exceeded"];

/// Why the packages of a job could not be installed.
#[derive(Clone, Debug)]
pub(crate) struct UvMessage {
    /// The error of the job.
    pub(crate) error: String,
    /// All that uv has printed, if the error has only its beginning.
    pub(crate) whole: Option<String>,
}

impl UvMessage {
    /// `printed` has its passwords masked already.
    pub(crate) fn new(printed: &str, has_network: bool) -> Self {
        let printed = without_credentials(&text::plain_text(printed));
        let lines: Vec<&str> = printed.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let line = lines.join(" ");
        let line = line.strip_prefix("error: ").unwrap_or(&line);
        let shown = text::truncated(line, ERROR_BYTES);
        let is_cut = shown.len() < line.len();
        let mut error = String::from("its packages could not be installed");
        if !has_network {
            error.push_str(" without a network (isolation.network is off on its node)");
        }
        error.extend([": ", shown]);
        if is_cut {
            error.push_str("… (standard error has the rest)");
        }
        if line.contains(NO_CONNECTION) {
            error.push_str(
                "; a line with --index-url or --find-links in the requirements names another source",
            );
        }
        Self { error, whole: is_cut.then(|| format!("{}\n", printed.trim_end())) }
    }

    pub(crate) fn tells_of_no_solution(&self) -> bool {
        self.error.contains(NO_SOLUTION)
    }

    pub(crate) fn tells_of_full_disk(&self) -> bool {
        let text = self.whole.as_ref().unwrap_or(&self.error);
        FULL_DISK.iter().any(|words| text.contains(words))
    }
}

/// The texts to mask in what a build prints. `env` has its variables.
pub(super) fn passwords(spec: &JobSpec, packages: &Packages, env: &BTreeMap<String, String>) -> Vec<String> {
    let mut found = BTreeSet::new();
    for (name, value) in env {
        if spec.extensions.secrets.contains(name) || PASSWORD_ENDS.iter().any(|end| name.ends_with(end)) {
            found.insert(value.clone());
        }
    }
    // A variable in an address may be a token, wherever it stands.
    for line in packages.lines().filter(|line| line.contains("://")) {
        found.extend(references(line).filter_map(|name| env.get(name)).cloned());
    }
    let lines = packages.lines().map(|line| expanded(line, env));
    for text in lines.chain(env.values().cloned()) {
        for login in credentials(&text) {
            let password = login.split_once(':').map_or(login, |(_, password)| password);
            let decoded = percent_encoding::percent_decode_str(password).decode_utf8_lossy();
            found.extend([login.to_owned(), password.to_owned(), decoded.into_owned()]);
        }
    }
    found.into_iter().collect()
}
