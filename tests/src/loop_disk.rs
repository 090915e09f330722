//! A disk for a single node: an ext4 file system in a file, mounted at the node's data folder. So tests can fill it, freeze it,
//! make it fail, or simulate a power cut.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use tempfile::TempDir;

/// Programs that these tests call. All of them need root.
const TOOLS: [&str; 6] = ["mkfs.ext4", "mount", "umount", "losetup", "fsfreeze", "python3"];

/// What is missing to create such disks. Returns `None` if nothing is missing.
#[must_use]
pub fn missing() -> Option<&'static str> {
    static MISSING: OnceLock<Option<&'static str>> = OnceLock::new();
    *MISSING.get_or_init(|| {
        if !nix::unistd::geteuid().is_root() {
            return Some("no root");
        }
        let has = |tool: &str| Command::new(tool).arg("--version").output().is_ok();
        if !TOOLS.iter().all(|tool| has(tool)) {
            return Some("one of mkfs.ext4, mount, umount, losetup, fsfreeze, python3 is missing");
        }
        let folder = TempDir::new().expect("a temporary folder");
        let place = folder.path().join("place");
        let image = folder.path().join("disk.img");
        let made = make(&image, 16).and_then(|()| mount(&image, &place));
        made.err().map(|_| "no loop devices")
    })
}

/// Returns true if disks can be mounted. Otherwise prints that the test was not run.
#[must_use]
pub fn can_run() -> bool {
    match missing() {
        None => true,
        Some(what) => {
            crate::needs::not_run(what);
            false
        }
    }
}

/// A mounted image. Dropping it thaws and unmounts the file system, even if files are open.
#[derive(Debug)]
pub struct LoopDisk {
    image: PathBuf,
    place: PathBuf,
}

impl LoopDisk {
    /// Creates a disk of this size in the file `image` and mounts it at `place`.
    ///
    /// # Panics
    /// If the disk cannot be created or mounted. Check [`can_run`] first.
    #[must_use]
    pub fn new(image: &Path, place: &Path, mib: u64) -> Self {
        make(image, mib).expect("a file system in a file");
        Self::of(image, place)
    }

    /// Mounts an existing disk.
    ///
    /// # Panics
    /// If the disk cannot be mounted.
    #[must_use]
    pub fn of(image: &Path, place: &Path) -> Self {
        mount(image, place).expect("a mount")
    }

    /// The image file.
    #[must_use]
    pub fn image(&self) -> &Path {
        &self.image
    }

    /// Fills the disk to its last block.
    ///
    /// # Panics
    /// If the filler file cannot be created.
    pub fn fill(&self) {
        use std::io::Write as _;
        let mut filler = File::create(self.filler()).expect("a filler file");
        for piece in [vec![1_u8; 1 << 20], vec![1; 4 << 10], vec![1; 512]] {
            while filler.write_all(&piece).is_ok() {}
        }
        // Writes that were still cached may fail here, because the disk is full.
        let _ = filler.sync_all();
    }

    /// Frees the space that `fill` took.
    ///
    /// # Panics
    /// If the disk was not filled.
    pub fn free(&self) {
        fs::remove_file(self.filler()).expect("it was filled");
    }

    fn filler(&self) -> PathBuf {
        self.place.join("filler")
    }

    /// Makes all writes and syncs hang.
    ///
    /// # Panics
    /// If the file system cannot be frozen.
    pub fn freeze(&self) {
        run("fsfreeze", &["-f", text(&self.place)]).expect("it freezes");
    }

    /// Lets writes and syncs continue.
    ///
    /// # Panics
    /// If the file system was not frozen.
    pub fn thaw(&self) {
        run("fsfreeze", &["-u", text(&self.place)]).expect("it thaws");
    }

    /// Makes all writes and syncs fail, as on a broken disk. A new mount finds what had been written to the disk before.
    ///
    /// # Panics
    /// If the kernel refuses the request.
    pub fn die(&self) {
        // `EXT4_IOC_SHUTDOWN` with `NOLOGFLUSH`: the journal is not written either.
        let program = "import fcntl, os, struct, sys\n\
                       fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";
        run("python3", &["-c", program, text(&self.place)]).expect("ext4 dies when told so");
    }

    /// Replaces the mount by a copy of its current image, although files are
    /// open. Processes with open files keep the old file system.
    ///
    /// # Panics
    /// If the mount cannot be replaced.
    pub fn remount(&mut self) {
        let copy = self.copy();
        unmount(&self.place).expect("it can be taken away");
        run("mount", &["-o", "loop", text(&copy), text(&self.place)]).expect("a mount");
        self.image = copy;
    }

    /// Copies the current contents of the image, which are what remains after a power cut.
    ///
    /// # Panics
    /// If the image cannot be copied.
    #[must_use]
    pub fn copy(&self) -> PathBuf {
        let copy = self.image.with_extension("copy.img");
        run("cp", &["--sparse=always", text(&self.image), text(&copy)]).expect("a copy");
        copy
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Fails if the file system is not frozen, which is the usual case.
        let _ = run("fsfreeze", &["-u", text(&self.place)]);
        let _ = unmount(&self.place);
    }
}

fn make(image: &Path, mib: u64) -> Result<(), String> {
    let file = File::create(image).map_err(|error| error.to_string())?;
    file.set_len(mib << 20).map_err(|error| error.to_string())?;
    run("mkfs.ext4", &["-q", "-F", "-m", "0", text(image)])
}

fn mount(image: &Path, place: &Path) -> Result<LoopDisk, String> {
    fs::create_dir_all(place).map_err(|error| error.to_string())?;
    run("mount", &["-o", "loop", text(image), text(place)])?;
    Ok(LoopDisk { image: image.to_path_buf(), place: place.to_path_buf() })
}

fn unmount(place: &Path) -> Result<(), String> {
    run("umount", &["-l", text(place)])
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of plain letters")
}

fn run(program: &str, words: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(words).output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{program} {words:?}: {}", String::from_utf8_lossy(&output.stderr)))
}
