//! The console file of a child process of `up`: keeps it within its limit, and finds lines in it.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// Size from which on the content moves to the older file, `console.1.log`.
pub(super) const CONSOLE_BYTES: u64 = 32 << 20;
/// Most bytes that are searched for a line.
const SEARCHED_BYTES: u64 = 1 << 20;

/// Finds the first complete line after `offset` that has `marker`. Returns it from the marker on.
pub(super) fn find_line(path: &Path, offset: u64, marker: &str) -> Option<String> {
    let mut file = File::open(path).ok()?;
    file.seek(SeekFrom::Start(offset)).ok()?;
    let mut bytes = Vec::new();
    file.take(SEARCHED_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let (line, _) = text[text.find(marker)?..].split_once('\n')?;
    Some(line.to_string())
}

/// Moves the last `max_bytes` of a file that is longer to the older file, and empties it. The child has the file open for appending
/// and goes on at its beginning; what it writes between the copy and that moment is lost here, and is still in its own log.
pub(super) fn rotate(path: &Path, max_bytes: u64) -> io::Result<()> {
    let bytes = fs::metadata(path)?.len();
    if bytes <= max_bytes {
        return Ok(());
    }
    let mut file = File::options().read(true).write(true).open(path)?;
    file.seek(SeekFrom::Start(bytes - max_bytes))?;
    let copied =
        File::create(path.with_extension("1.log")).and_then(|mut older| io::copy(&mut file, &mut older));
    // Also if there was no room for the copy.
    file.set_len(0).and(copied.map(drop))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_long_file_leaves_its_end_in_the_older_one_and_its_writer_goes_on() {
        let folder = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap_or_default();
        let path = folder.path().join("console.log");
        let mut writer = File::options().create(true).append(true).open(&path).unwrap();
        for (written, current, older) in
            [("one\n", "one\n", ""), ("two\nsix\n", "", "two\nsix\n"), ("ten\n", "ten\n", "two\nsix\n")]
        {
            writer.write_all(written.as_bytes()).unwrap();
            rotate(&path, 8).unwrap();
            assert_eq!([read("console.log"), read("console.1.log")], [current, older]);
        }
    }
}
