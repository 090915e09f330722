//! Folders that do not answer on a node, such as a network share whose server is gone: a header that no setting can give.

use alloc::vec::Vec;

use crate::{EXEC_SCRIPT, JobSpec, Offer};

/// The level from which on nodes report the header.
pub const LEVEL: u16 = 5;
/// Its values are absolute paths. Each stands for everything below it too.
pub const HEADER: &str = "understudy.hung-folders";
/// Variables that name the folder of an active environment of Python.
pub const ENVIRONMENTS: [&str; 2] = ["VIRTUAL_ENV", "CONDA_PREFIX"];

/// The absolute paths that the start of a job looks at on its node: its `workdir`, its program or interpreter, its environment of
/// Python, and the folders of its own `PATH`.
#[must_use]
pub fn named_paths(spec: &JobSpec) -> Vec<&str> {
    let job = &spec.extensions;
    let mut paths = Vec::from_iter(job.workdir.as_deref());
    // The other paths are those inside the image.
    if job.image.is_some() {
        return paths;
    }
    paths.extend(program(spec));
    for name in ENVIRONMENTS {
        paths.extend(variable(spec, name));
    }
    if let Some(folders) = variable(spec, "PATH") {
        paths.extend(folders.split(':'));
    }
    paths.retain(|path| path.starts_with('/'));
    paths
}

/// The program of a typed command, or the one that a script names after `#!`.
fn program(spec: &JobSpec) -> Option<&str> {
    if spec.payload == EXEC_SCRIPT {
        return spec.args.first().map(AsRef::as_ref);
    }
    let line = spec.payload.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    str::from_utf8(line).ok()?.split_whitespace().next()
}

/// The value that the job gives a variable, by itself or from the environment of its user.
#[must_use]
pub fn variable<'a>(spec: &'a JobSpec, name: &str) -> Option<&'a str> {
    if let Some(value) = spec.env.get(name).or(spec.extensions.client_env.get(name)) {
        return Some(value);
    }
    let (_, value) = spec.extensions.private_env.as_ref()?.variables().find(|(own, _)| *own == name)?;
    Some(value)
}

/// Whether `path` is `folder` or lies below it, judged by their names alone.
#[must_use]
pub fn is_within(path: &str, folder: &str) -> bool {
    let is_name = |part: &&str| !matches!(*part, "" | ".");
    let mut parts = path.split('/').filter(is_name);
    folder.split('/').filter(is_name).all(|part| parts.next() == Some(part))
}

/// The first of the job's [`named_paths`] that cannot be used while `hung` does not answer.
#[must_use]
pub fn needed_path<'a>(spec: &'a JobSpec, hung: &str) -> Option<&'a str> {
    for path in named_paths(spec) {
        if is_within(path, hung) {
            return Some(path);
        }
        // The interpreter of an environment is a link, which may lead to a share.
        if is_within(hung, path) && ENVIRONMENTS.iter().any(|name| variable(spec, name) == Some(path)) {
            return Some(path);
        }
    }
    None
}

impl Offer {
    /// One of the job's [`named_paths`] that the node has reported as not answering.
    #[must_use]
    pub fn hung_folder<'a>(&self, spec: &'a JobSpec) -> Option<&'a str> {
        let hung = self.lacks_for(spec, HEADER)?;
        hung.iter().find_map(|folder| needed_path(spec, folder))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_hung_folder_stops_the_jobs_that_name_a_path_in_it() {
        let mut offer = Offer::default();
        offer.headers.insert("understudy.hung-folders".into(), ["/mnt/share".into()].into());
        let cases: [(Value, Option<&str>); 10] = [
            (json!({"workdir": "/mnt/share"}), Some("/mnt/share")),
            (json!({"workdir": "/mnt//share/7/"}), Some("/mnt//share/7/")),
            (json!({"workdir": "/mnt/shared"}), None),
            (json!({"workdir": "/mnt"}), None),
            (json!({"args": ["/mnt/share/tool"]}), Some("/mnt/share/tool")),
            (json!({"args": ["mnt/share/tool"]}), None),
            (json!({"payload": "#! /mnt/share/python -u\n"}), Some("/mnt/share/python")),
            (json!({"env": {"PATH": "/bin:/mnt/share/bin"}}), Some("/mnt/share/bin")),
            (json!({"client_env": {"VIRTUAL_ENV": "/mnt/share/venv"}}), Some("/mnt/share/venv")),
            (json!({"client_env": {"VIRTUAL_ENV": "/mnt"}}), Some("/mnt")),
        ];
        for (fields, expected) in cases {
            let mut fields = fields.as_object().unwrap().clone();
            fields.insert("class".into(), "sh".into());
            fields.entry("payload").or_insert(EXEC_SCRIPT.into());
            let spec = crate::submit::parse(&fields, 0).unwrap();
            assert_eq!(offer.hung_folder(&spec), expected, "{fields:?}");
            assert_eq!(Offer::default().hung_folder(&spec), None);
        }
    }
}
