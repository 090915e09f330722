//! Measures a data folder. Sizes are the blocks that files occupy, as `du` counts them.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

use api_types::DiskUsage;
use system::folders::{BLOCK_BYTES, tree_bytes};

use crate::limits::MEASURE_TIME;

const SCRATCH: &str = "scratch";
const ENVIRONMENTS: &str = "environments";

/// Blocks for at most [`MEASURE_TIME`]. Files that go away meanwhile do not count.
pub(super) fn measure(data: &Path) -> DiskUsage {
    let deadline = Instant::now() + MEASURE_TIME;
    let mut usage =
        DiskUsage { job_output_bytes: unnamed_bytes(&data.join(SCRATCH)), ..DiskUsage::default() };
    usage.used_bytes = usage.job_output_bytes;
    let mut entries: Vec<fs::DirEntry> = fs::read_dir(data).into_iter().flatten().flatten().collect();
    // Jobs may have any number of files, so they come last.
    entries.sort_by_key(|entry| entry.file_name() == SCRATCH);
    // These know their sizes.
    entries.retain(|entry| entry.file_name() != file_store::FOLDER && entry.file_name() != ENVIRONMENTS);
    for entry in &entries {
        let (bytes, is_whole) = tree_bytes(&entry.path(), deadline);
        let part = match &*entry.file_name().to_string_lossy() {
            "log" => &mut usage.log_bytes,
            "snap" => &mut usage.snapshots_bytes,
            "archive" => &mut usage.history_bytes,
            logdb::LOG_FOLDER => &mut usage.log_lines_bytes,
            name if name.starts_with(SCRATCH) => &mut usage.job_folders_bytes,
            name if name.starts_with("set-aside-") => &mut usage.set_aside_bytes,
            _ => &mut usage.other_bytes,
        };
        *part += bytes;
        usage.used_bytes += bytes;
        usage.incomplete |= !is_whole;
    }
    usage
}

/// The size of the files in a folder that have no name any more, and that this process keeps open.
fn unnamed_bytes(folder: &Path) -> u64 {
    let Ok(folder) = folder.canonicalize() else { return 0 };
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten().map(|entry| entry.path());
    let inside = open.filter(|link| fs::read_link(link).is_ok_and(|file| file.starts_with(&folder)));
    let unnamed = inside.filter_map(|link| fs::metadata(link).ok()).filter(|file| file.nlink() == 0);
    unnamed.map(|file| file.blocks() * BLOCK_BYTES).sum()
}
