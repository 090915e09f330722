//! Rotating text files: `stem.suffix` is the current one, and `stem.1.suffix`, `stem.2.suffix` … are older.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Size of the write buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// Path, maximum size and number of the files.
#[derive(Clone, Debug)]
pub(crate) struct RotationLimits {
    /// Path without the suffix.
    pub(crate) stem: PathBuf,
    /// The suffix without its dot.
    pub(crate) suffix: &'static str,
    /// Maximum size of a file. A longer single line gets a file of its own.
    pub(crate) max_bytes: u64,
    /// Number of older files to keep.
    pub(crate) rotations: usize,
}

impl RotationLimits {
    /// Returns the path of a file. The current file has age 0.
    pub(crate) fn path(&self, age: usize) -> PathBuf {
        let mut name = self.stem.as_os_str().to_owned();
        if age > 0 {
            name.push(format!(".{age}"));
        }
        name.push(format!(".{}", self.suffix));
        PathBuf::from(name)
    }

    fn open(&self) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).open(self.path(0))
    }

    /// Creates the folder and checks that the file can be written.
    pub(crate) fn check(&self) -> io::Result<()> {
        if let Some(folder) = self.stem.parent() {
            fs::create_dir_all(folder)?;
        }
        self.open().map(drop)
    }
}

/// The current file, open for appending.
pub(crate) struct RotatingFile {
    rotation: RotationLimits,
    file: BufWriter<File>,
    bytes: u64,
}

impl RotatingFile {
    pub(crate) fn open(rotation: &RotationLimits) -> io::Result<Self> {
        let file = open_for_lines(&rotation.path(0))?;
        let bytes = file.metadata()?.len();
        Ok(Self { rotation: rotation.clone(), file: BufWriter::with_capacity(BUFFER_BYTES, file), bytes })
    }

    /// Appends a line. `line` has no line end.
    pub(crate) fn write(&mut self, line: impl AsRef<[u8]>) -> io::Result<()> {
        let line = line.as_ref();
        let bytes = line.len() as u64 + 1;
        if self.bytes > 0 && self.bytes + bytes > self.rotation.max_bytes {
            self.rotate()?;
        }
        self.bytes += bytes;
        self.file.write_all(line)?;
        self.file.write_all(b"\n")
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.flush()?;
        for age in (1..=self.rotation.rotations).rev() {
            match fs::rename(self.rotation.path(age - 1), self.rotation.path(age)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        let file = self.rotation.open()?;
        if self.rotation.rotations == 0 {
            file.set_len(0)?;
        }
        self.file = BufWriter::with_capacity(BUFFER_BYTES, file);
        self.bytes = 0;
        Ok(())
    }
}

/// Opens a file for appending lines. A crash can leave an incomplete last line, so new lines start on a line of their own.
pub(crate) fn open_for_lines(path: &Path) -> io::Result<File> {
    let mut file = OpenOptions::new().create(true).append(true).open(path)?;
    let (bytes, mut last) = (file.metadata()?.len(), [0]);
    if bytes > 0
        && (File::open(path).and_then(|read| read.read_exact_at(&mut last, bytes - 1)).is_err()
            || last != *b"\n")
    {
        file.write_all(b"\n")?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotation(folder: &std::path::Path, max_bytes: u64, rotations: usize) -> RotationLimits {
        RotationLimits { stem: folder.join("deep/broker.v2"), suffix: "log", max_bytes, rotations }
    }

    fn names(rotation: &RotationLimits) -> Vec<String> {
        let folder = fs::read_dir(rotation.stem.parent().unwrap()).unwrap();
        let mut names: Vec<_> =
            folder.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_file_is_put_aside_and_as_many_are_kept_as_were_asked_for() {
        let folder = tempfile::tempdir().unwrap();
        let rotation = rotation(folder.path(), 10, 2);
        rotation.check().unwrap();
        let mut file = RotatingFile::open(&rotation).unwrap();
        for number in 0..9 {
            file.write(format!("line {number}...")).unwrap();
        }
        file.flush().unwrap();
        assert_eq!(names(&rotation), ["broker.v2.1.log", "broker.v2.2.log", "broker.v2.log"]);
        let held = [0, 1, 2].map(|age| fs::read_to_string(rotation.path(age)).unwrap());
        assert_eq!(held, ["line 8...\n", "line 7...\n", "line 6...\n"]);
    }

    #[test]
    fn a_file_is_filled_to_its_last_byte_and_gone_on_with_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let rotation = rotation(folder.path(), 20, 1);
        rotation.check().unwrap();
        for line in ["123456789", "abcdefghi", "x"] {
            let mut file = RotatingFile::open(&rotation).unwrap();
            file.write(line).unwrap();
            file.flush().unwrap();
        }
        assert_eq!(fs::read_to_string(rotation.path(0)).unwrap(), "x\n");
        assert_eq!(fs::read_to_string(rotation.path(1)).unwrap(), "123456789\nabcdefghi\n");
    }

    #[test]
    fn without_older_ones_a_full_file_is_emptied() {
        let folder = tempfile::tempdir().unwrap();
        let rotation = rotation(folder.path(), 4, 0);
        rotation.check().unwrap();
        let mut file = RotatingFile::open(&rotation).unwrap();
        for line in ["one", "two", "a long one", "end"] {
            file.write(line).unwrap();
        }
        file.flush().unwrap();
        assert_eq!(
            (names(&rotation).len(), fs::read_to_string(rotation.path(0)).unwrap()),
            (1, "end\n".to_string())
        );
    }
}
