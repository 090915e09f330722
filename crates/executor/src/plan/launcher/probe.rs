//! Tries a launcher with a program that must find none of the hidden paths.

use std::fs::DirBuilder;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use super::{IsolationSettings, Launchers, Sandbox, SettingError};
use crate::plan::{CommandLine, StartPlan, Variables};

/// A hidden folder may be there, but empty.
const SCRIPT: &str = r#"for path; do
  for found in "$path" "$path"/*; do
    if [ -f "$found" ]; then echo "a job could read $found"; exit 1; fi
  done
done"#;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Most that is kept of a launcher's message.
const MESSAGE_BYTES: u64 = 500;
/// A node starts if one of its first images does, so that a damaged one does not stop it.
const TRIED_IMAGES: usize = 3;
const REMEDY: &str = "The node's user must be able to create user namespaces and to mount /proc: set the sysctl user.max_user_namespaces \
    above 0; on Ubuntu, allow it in an AppArmor profile; in Docker, set seccomp, apparmor and systempaths to unconfined; under systemd, \
    switch off ProtectKernelLogs, ProtectKernelTunables and RestrictNamespaces";

impl IsolationSettings {
    /// Tries the launchers that these settings need. It uses the folder `data` if the temporary one cannot be written.
    ///
    /// # Errors
    /// What has failed, and the remedy.
    pub fn probe(&self, data: &Path) -> Result<(), SettingError> {
        let launchers = Launchers::new(self);
        if let Some(bubblewrap) = &launchers.bubblewrap {
            let key = "isolation.enabled";
            if !bubblewrap.program.exists() {
                return Err((
                    key,
                    "needs the program bwrap, which is not in PATH; install the package bubblewrap".into(),
                ));
            }
            launchers
                .probe(None, data)
                .map_err(|why| (key, format!("bubblewrap cannot isolate jobs here: {why}. {REMEDY}")))?;
        }
        let (key, Some(folder)) = ("worker.images", &self.images) else { return Ok(()) };
        folder.read_dir().map_err(|error| (key, format!("{}: {error}", folder.display())))?;
        if !launchers.apptainer.exists() {
            return Err((key, "needs the program apptainer, which is not in PATH; install Apptainer".into()));
        }
        let mut result = Ok(());
        for name in self.find_images().keys().take(TRIED_IMAGES) {
            let Err(why) = launchers.probe(Some(name), data) else { return Ok(()) };
            let needs = "An image needs /bin/sh, and a SIF file needs access to /dev/fuse";
            result = Err((key, format!("Apptainer cannot run the image {name}: {why}. {needs}. {REMEDY}")));
        }
        result
    }
}

impl Launchers {
    pub(crate) fn probe(&self, image: Option<&str>, spare_folder: &Path) -> Result<(), String> {
        let Some(sandbox) = self.plain(image, "").map_err(|what| format!("{what} is gone"))? else {
            return Ok(());
        };
        let name =
            format!("understudy-probe-{:016x}", system::random_u64().map_err(|error| error.to_string())?);
        let create = |above: &Path| {
            let folder = super::resolved(above).join(&name);
            DirBuilder::new().recursive(true).mode(0o700).create(&folder).map(|()| folder)
        };
        let folder = create(&std::env::temp_dir())
            .or_else(|_| create(spare_folder))
            .map_err(|error| error.to_string())?;
        let result = self.run_probe(&sandbox, &folder);
        let _ = system::folders::remove(&folder);
        result.map_err(|error| error.to_string())
    }

    fn run_probe(&self, sandbox: &Sandbox, folder: &Path) -> io::Result<()> {
        let args = self.hidden.iter().map(|path| path.to_string_lossy().into_owned()).collect();
        let script = Some(SCRIPT.into());
        let command = CommandLine { program: "/bin/sh".into(), script, args, ..CommandLine::default() };
        let plan = StartPlan { command, ..StartPlan::default() };
        let (mut command, launch) = sandbox.command(&plan, &Variables::new(), folder)?;
        let mut output = system::memory_file("probe")?;
        command
            .current_dir(folder)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        let (mut child, began) = (command.spawn()?, Instant::now());
        while child.try_wait()?.is_none() {
            if began.elapsed() > TIMEOUT {
                child.kill()?;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let (status, mut message) = (child.wait()?, Vec::new());
        if status.success() && launch.has_started_program() {
            return Ok(());
        }
        output.rewind()?;
        output.take(MESSAGE_BYTES).read_to_end(&mut message)?;
        let message = text::plain_text(&String::from_utf8_lossy(&message)).trim().replace('\n', "; ");
        Err(io::Error::other(if message.is_empty() {
            format!("it ran no program ({status})")
        } else {
            message
        }))
    }
}
