//! Warns of entries of a folder that the job will not find as they are here, or that should not leave this machine. The Python
//! client has the same guards, and `tests/input-warnings.json` tests both.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Component, Path};
use std::sync::OnceLock;

use file_store::archive::{Entry, EntryKind};
use protocol::{Warning, WarningCode};

use crate::terminal::output::quoted;
use crate::terminal::warnings;

/// Names of files that hold passwords or private keys.
const SECRET_NAMES: [&str; 9] = [
    ".env",
    ".pgpass",
    ".netrc",
    "id_rsa",
    "id_dsa",
    "id_ecdsa",
    "id_ed25519",
    "id_ecdsa_sk",
    "id_ed25519_sk",
];
/// Endings of a `.env.…` that only shows the form.
const EXAMPLE_ENDINGS: [&str; 4] = [".example", ".sample", ".template", ".dist"];
/// So much of a file is searched for a private key.
const KEY_BYTES: u64 = 64 << 10;

/// The first link that this command has sent and that leads out of its folder.
static LINK_OUTSIDE: OnceLock<String> = OnceLock::new();

/// At most one warning of each kind.
pub(super) fn of_folder(folder: &Path, entries: &[Entry]) -> Vec<Warning> {
    let first = |is_it: &dyn Fn(&Entry, &Path) -> bool| {
        let mut paths = entries.iter().map(|entry| (entry, folder.join(&entry.path)));
        paths.find(|(entry, path)| is_it(entry, path)).map(|(_, path)| path)
    };
    let mut found = Vec::new();
    if let Some(path) = first(&|entry, _| entry.kind == EntryKind::Special) {
        let text = format!("sockets, pipes and devices are not sent, such as {}", path.display());
        found.push(WarningCode::SpecialFile.with(text));
    }
    if let Some(path) = first(&leads_out) {
        let text = format!("links are sent as links, and {} leads out of its folder", path.display());
        found.push(WarningCode::LinkOutside.with(text));
        LINK_OUTSIDE.get_or_init(|| path.display().to_string());
    }
    if let Some(path) = first(&is_secret) {
        let name = quoted(&path.file_name().unwrap_or_default().to_string_lossy());
        let text = format!(
            "{} is sent, and others who can read the job can download its passwords or keys; --exclude {name} keeps it here",
            path.display()
        );
        found.push(WarningCode::SecretFile.with(text));
    }
    found
}

pub(super) fn warn(found: &[Warning]) {
    warnings::print(&found.iter().cloned().map(Into::into).collect::<Vec<_>>());
}

/// To be called when an earlier result has answered a job of this command.
pub(crate) fn warn_of_cached_link() {
    if let Some(link) = LINK_OUTSIDE.get() {
        let text = format!(
            "an earlier result is used, and the target of the link {link} was not compared; --cache=0s runs the job again"
        );
        warnings::warn(WarningCode::CacheLink, text);
    }
}

fn leads_out(entry: &Entry, path: &Path) -> bool {
    entry.kind == EntryKind::Link
        && fs::read_link(path).is_ok_and(|target| !stays_inside(&entry.path, &target))
}

fn is_secret(entry: &Entry, path: &Path) -> bool {
    if !matches!(entry.kind, EntryKind::File { .. }) || entry.bytes == 0 {
        return false;
    }
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
    if name.ends_with(".pem") || name.ends_with(".key") {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(KEY_BYTES).read_to_end(&mut bytes));
        return read.is_ok() && String::from_utf8_lossy(&bytes).contains("PRIVATE KEY");
    }
    let is_example = EXAMPLE_ENDINGS.iter().any(|ending| name.ends_with(ending));
    SECRET_NAMES.contains(&&*name) || (name.starts_with(".env.") && !is_example)
}

/// Whether a link at `path` below a folder leads to a place in that folder, whatever other links it passes.
pub(crate) fn stays_inside(path: &Path, target: &Path) -> bool {
    let parts: Vec<Component<'_>> = target.components().filter(|part| *part != Component::CurDir).collect();
    let up = parts.iter().take_while(|part| **part == Component::ParentDir).count();
    up < path.components().count() && parts[up..].iter().all(|part| matches!(part, Component::Normal(_)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Case {
        name: String,
        files: BTreeMap<String, String>,
        links: BTreeMap<String, String>,
        pipes: Vec<String>,
        input: String,
        exclude: Vec<String>,
        warnings: BTreeMap<String, String>,
    }

    #[test]
    fn the_cases_of_both_clients_get_their_warnings() {
        let cases: Vec<Case> =
            serde_json::from_str(include_str!("../../../../../tests/input-warnings.json")).unwrap();
        for case in cases {
            let top = tempfile::tempdir().unwrap();
            let place = |name: &String| {
                let path = top.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                path
            };
            case.files.iter().for_each(|(name, text)| fs::write(place(name), text).unwrap());
            case.links
                .iter()
                .for_each(|(name, target)| std::os::unix::fs::symlink(target, place(name)).unwrap());
            case.pipes
                .iter()
                .for_each(|name| nix::unistd::mkfifo(&place(name), nix::sys::stat::Mode::S_IRWXU).unwrap());
            let input = top.path().join(&case.input);
            let exclusions = crate::submission::files::inputs::exclusions(&case.exclude).unwrap();
            let is_excluded = |path: &Path, is_folder| exclusions.excludes(&[&case.input], path, is_folder);
            let entries = if input.is_dir() {
                file_store::archive::list(input.as_path(), is_excluded).unwrap()
            } else {
                Vec::new()
            };
            let found = of_folder(&input, &entries);
            assert_eq!(found.len(), case.warnings.len(), "{}: {found:?}", case.name);
            for warning in found {
                assert!(warning.text.contains(&case.warnings[&warning.code]), "{}: {warning:?}", case.name);
            }
        }
    }
}
