//! The arguments of bubblewrap.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Result;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::gpus::{MAX_GPUS, numbers};
use super::paths::{SYSTEM, cover_of};
use super::sandbox::{GPUS, Inside, Sandbox, inherited_file, launcher};

/// Without `--die-with-parent`, which would end the grace period of a script's commands when its shell ends.
const ALWAYS: &str = "--unshare-user --unshare-pid --unshare-ipc --new-session --cap-drop ALL --proc /proc --dev /dev --unsetenv PATH";
/// Keeps programs from mounting file systems, such as that of the cgroups. Since bubblewrap 0.8.
const NO_NESTING: &str = "--disable-userns";
/// Devices that all GPUs of NVIDIA need.
const GPU_CONTROL: [&str; 4] = ["nvidiactl", "nvidia-uvm", "nvidia-uvm-tools", "nvidia-caps"];
/// More than bubblewrap writes about one program.
const STATUS_BYTES: usize = 1_024;

/// Bubblewrap on this machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Bubblewrap {
    pub(super) program: PathBuf,
    /// What is the same for all programs.
    common: Options,
    /// Parts of the system folders that programs find empty.
    covered: BTreeSet<PathBuf>,
}

/// Options as `--args` reads them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Options(Vec<u8>);

impl Options {
    fn add<T: AsRef<OsStr>>(&mut self, option: &str, values: impl IntoIterator<Item = T>) {
        self.word(option);
        values.into_iter().for_each(|value| self.word(value));
    }

    fn word(&mut self, word: impl AsRef<OsStr>) {
        self.0.extend(word.as_ref().as_encoded_bytes().iter().chain(b"\0"));
    }

    fn add_gpus(&mut self, gpus: &str) {
        let numbers = numbers(gpus);
        if let Some(numbers) = &numbers {
            // CUDA counts only the devices that it can open.
            self.add(
                "--setenv",
                [GPUS, &(0..numbers.len()).map(|n| n.to_string()).collect::<Vec<_>>().join(",")],
            );
        }
        // A UUID does not tell its device.
        let own =
            numbers.unwrap_or_else(|| (0..MAX_GPUS).collect()).into_iter().map(|n| format!("nvidia{n}"));
        for device in own.chain(GPU_CONTROL.map(String::from)) {
            self.add("--dev-bind-try", [&format!("/dev/{device}"); 2]);
        }
    }
}

impl Bubblewrap {
    pub(super) fn new(program: PathBuf, hidden: &[PathBuf]) -> Self {
        let mut common = Options::default();
        ALWAYS.split(' ').for_each(|word| common.word(word));
        let help = launcher(&program).arg("--help").output();
        if help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains(NO_NESTING)) {
            common.word(NO_NESTING);
        }
        for folder in SYSTEM.map(Path::new) {
            match fs::read_link(folder) {
                Ok(target) => common.add("--symlink", [&target, folder]),
                Err(_) => common.add("--ro-bind-try", [folder; 2]),
            }
        }
        // With systemd-resolved, this is a link.
        if let Some(file) = fs::canonicalize("/etc/resolv.conf").ok().filter(|file| !file.starts_with("/etc"))
        {
            common.add("--ro-bind-try", [&file; 2]);
        }
        Self {
            program,
            common,
            covered: hidden.iter().filter_map(|path| cover_of(path)).map(PathBuf::from).collect(),
        }
    }

    /// Whether this path of a system folder is hidden from programs.
    pub(super) fn covers(&self, path: &Path) -> bool {
        self.covered.iter().any(|folder| path.starts_with(folder))
    }

    /// Returns the command up to the program's name, the file with its options, and the file in which it reports.
    pub(super) fn command(&self, sandbox: &Sandbox, inside: &Inside<'_>) -> Result<(Command, File, File)> {
        let mut options = self.common.clone();
        if !sandbox.network {
            options.word("--unshare-net");
        }
        let covered: Vec<&Path> =
            self.covered.iter().map(PathBuf::as_path).filter(|folder| folder.is_dir()).collect();
        covered.iter().for_each(|folder| options.add("--tmpfs", [folder]));
        for mount in &inside.mounts {
            options.add(if mount.is_writable { "--bind" } else { "--ro-bind" }, [&mount.real, &mount.inside]);
        }
        inside.env.iter().for_each(|(name, value)| options.add("--setenv", [name, value]));
        sandbox.gpus.iter().for_each(|gpus| options.add_gpus(gpus));
        // These are in memory.
        for folder in covered.into_iter().chain(["/dev", "/"].map(Path::new)) {
            options.add("--remount-ro", [folder]);
        }
        options.add("--chdir", [inside.folder]);
        let (given, status) = (inherited_file(&options.0)?, inherited_file(b"")?);
        let [given_fd, status_fd] = [&given, &status].map(|file| file.as_raw_fd().to_string());
        let mut command = launcher(&self.program);
        command.args(["--args", &given_fd, "--json-status-fd", &status_fd, "--"]);
        Ok((command, given, status))
    }
}

/// After a failed setup, bubblewrap reports no exit code.
pub(super) fn has_started(status: &File) -> bool {
    let mut text = [0; STATUS_BYTES];
    status.read_at(&mut text, 0).is_ok() && memchr::memmem::find(&text, b"\"exit-code\"").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_gets_the_devices_of_its_gpus_and_counts_them_from_0() {
        let mut options = Options::default();
        options.add_gpus("1,3");
        let text = String::from_utf8(options.0).unwrap().replace('\0', " ");
        assert!(text.starts_with("--setenv CUDA_VISIBLE_DEVICES 0,1 "), "{text}");
        assert_eq!(
            [0, 1, 2, 3].map(|n| text.contains(&format!("/dev/nvidia{n} "))),
            [false, true, false, true]
        );
    }
}
