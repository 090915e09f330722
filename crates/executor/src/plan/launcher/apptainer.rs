//! The arguments of Apptainer.
//!
//! Apptainer never sees the job's variables, since it gives some names a meaning of its own. The shell of the image reads them from
//! an inherited file in memory, and empties that file to show that the setup has succeeded.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::paths::Mount;
use super::sandbox::{ENVIRONMENT_INSIDE, Inside, OWN_FOLDER, Sandbox, inherited_file, launcher};
use crate::plan::{StartPlan, is_shell_name};

/// Without what `apptainer.conf` would add. Its `/sys` is writable, and with it the node's cgroups.
const ALWAYS: &str =
    "--silent exec --containall --no-eval --no-privs --no-mount home,cwd,hostfs,tmp,sys,bind-paths";
/// What programs can read of the node: host names, the time zone and the hardware.
const OF_NODE: [&str; 6] =
    ["/etc/hosts", "/etc/localtime", "/sys/devices", "/sys/bus", "/sys/class", "/sys/module"];
const RUN: &str = r#"exec "$@""#;
/// A container ends with its first program. After TERM, the others must get the job's own grace period too.
const RUN_WITH_GRACE: &str = r#"_ending=; trap _ending=1 TERM; (exec "$@"); set -- $?
while [ "$_ending" ] && kill -0 -1 2>/dev/null; do sleep 1; done; exit $1"#;

/// Apptainer with an image.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Apptainer {
    pub(super) program: PathBuf,
    pub(super) image: PathBuf,
}

impl Apptainer {
    /// Returns the command up to the program's name, and the file with the variables.
    pub(super) fn command(
        &self,
        sandbox: &Sandbox,
        inside: &Inside<'_>,
        plan: &StartPlan,
        folder: &Path,
    ) -> Result<(Command, File)> {
        let mut command = launcher(&self.program);
        // The home folder of a service may be missing.
        command.envs(
            ["APPTAINER_CONFIGDIR", "APPTAINER_CACHEDIR", "APPTAINER_TMPDIR"].map(|name| (name, folder)),
        );
        command
            .args(ALWAYS.split(' '))
            .args(["--pwd", OWN_FOLDER])
            .args(sandbox.gpus.as_ref().map(|_| "--nv"));
        if !sandbox.network {
            command.args(["--net", "--network", "none"]);
        }
        let of_node =
            OF_NODE.map(|path| Mount { inside: path.into(), is_writable: false, real: path.into() });
        for mount in of_node.iter().filter(|mount| mount.real.exists()).chain(&inside.mounts) {
            // The value is a line of CSV.
            let [from, to] =
                [&mount.real, &mount.inside].map(|path| path.to_string_lossy().replace('"', "\"\""));
            let access = if mount.is_writable { "" } else { ",ro" };
            command.arg("--mount").arg(format!("type=bind,\"src={from}\",\"dst={to}\"{access}"));
        }
        let given = inherited_file(self.preparation(inside, plan)?.as_bytes())?;
        let file = format!("/proc/self/fd/{}", given.as_raw_fd());
        let run = if plan.limits.kill_grace.is_some() { RUN_WITH_GRACE } else { RUN };
        command.arg(&self.image).args([
            "/bin/sh",
            "-c",
            &format!(". {file} && : >{file} || exit; {run}"),
            "sh",
        ]);
        Ok((command, given))
    }

    /// Shell commands that set the interpreter, the folder and the variables.
    fn preparation(&self, inside: &Inside<'_>, plan: &StartPlan) -> Result<String> {
        let mut lines = Vec::new();
        if inside.env.get("VIRTUAL_ENV") == Some(&ENVIRONMENT_INSIDE) {
            // The job's packages go before those of the image.
            lines.push(format!(
                r#"export PATH="{ENVIRONMENT_INSIDE}/bin:$PATH"; unset PYTHONHOME PYTHONPATH"#
            ));
        }
        if plan.command.script.is_some() {
            // The image may lack the interpreter that a first line names.
            let name = plan.kind.interpreter();
            let words = 1 + usize::from(plan.command.interpreter_arg.is_some());
            lines.push(format!(
                r#"[ -z "${{1##/*}}" ] && [ -x "$1" ] || {{ shift {words}; set -- "$(command -v {name} || echo {name})" "$@"; }}"#
            ));
        }
        lines.push(format!("cd {} || exit", quoted(&inside.folder.to_string_lossy())));
        for (name, value) in &inside.env {
            if !is_shell_name(name) {
                let why = format!(
                    "in an image, names of variables have only letters, digits and _, unlike {name:?}"
                );
                return Err(Error::new(ErrorKind::InvalidInput, why));
            }
            lines.push(format!("export {name}={}", quoted(value)));
        }
        Ok(lines.join("\n"))
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(super) fn has_started(given: &File) -> bool {
    given.metadata().is_ok_and(|found| found.len() == 0)
}
