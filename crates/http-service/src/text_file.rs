//! Reads the files that people write, in the forms of [`text::file`].

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Returns the text of a file, or of a pipe.
///
/// # Errors
/// It cannot be read, has more than `max_bytes`, or is no text. The error does not name the file.
pub fn read_text(file: &Path, max_bytes: u64) -> io::Result<String> {
    read_text_from(File::open(file)?, max_bytes)
}

/// The same for what is open already.
///
/// # Errors
/// As for [`read_text`].
pub fn read_text_from(source: impl io::Read, max_bytes: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("it has more than {max_bytes} bytes")));
    }
    text::file::text(&bytes).map_err(|error| io::Error::other(error.to_string()))
}
