//! Keys and tokens that must reach no disk. Each is a file in memory, which the settings name by its path in `/proc`.
//!
//! The process keeps its id and these files when it executes another program, so the paths stay valid. No child inherits the files.

use std::fs;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use executor::Descriptor;
use parking_lot::Mutex;

/// Name of each file in memory.
const NAME: &str = "understudy-key";
const OPEN_FILES: &str = "/proc/self/fd";

static KEYS: Mutex<Vec<Descriptor>> = Mutex::new(Vec::new());

/// Keeps a text until the process ends, and returns its path.
///
/// # Errors
/// When the system refuses.
pub fn store(text: &str) -> io::Result<PathBuf> {
    let mut file = system::memory_file(NAME)?;
    file.write_all(text.as_bytes())?;
    // With the id of this process, the path also works for the program that checks a restart.
    let path = fs::canonicalize(OPEN_FILES)?.join(file.as_raw_fd().to_string());
    KEYS.lock().push(Descriptor::new(file));
    Ok(path)
}

/// Whether [`store`] has returned this path.
#[must_use]
pub fn is_key(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target == Path::new(&format!("/memfd:{NAME} (deleted)")))
}

/// Leaves the keys to the program that this process executes next.
///
/// # Errors
/// When the system refuses.
pub fn hand_over() -> io::Result<()> {
    KEYS.lock().iter().try_for_each(Descriptor::keep_open)
}

/// Takes the keys that were handed over. Call it before any child is started, which would inherit them.
pub fn adopt() {
    for open in fs::read_dir(OPEN_FILES).into_iter().flatten().flatten() {
        if is_key(&open.path())
            && let Ok(number) = open.file_name().to_string_lossy().parse()
        {
            KEYS.lock().push(Descriptor::inherited(number));
        }
    }
}
