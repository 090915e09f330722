//! Sums of content, and blocking work that can be cancelled.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use protocol::FileSum;
use protocol::limits::FILE_PIECE_BYTES;
use ring::digest::{Context, SHA256};

/// Computes a [`FileSum`].
#[derive(Clone)]
pub struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Hasher {
    /// The sum of these bytes.
    #[must_use]
    pub fn digest(bytes: &[u8]) -> FileSum {
        let mut hasher = Self::default();
        hasher.update(bytes);
        hasher.sum()
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Adds a file from its beginning, up to `most_bytes`. Returns how much that was. `on_progress` gets the bytes so far.
    ///
    /// # Errors
    /// Those of reading, and of `on_progress`.
    pub fn read(
        &mut self,
        file: &File,
        most_bytes: u64,
        mut on_progress: impl FnMut(u64) -> io::Result<()>,
    ) -> io::Result<u64> {
        let (mut piece, mut done) = (vec![0; most_bytes.min(FILE_PIECE_BYTES as u64 / 4) as usize], 0);
        loop {
            let wanted = (most_bytes - done).min(piece.len() as u64) as usize;
            let count = file.read_at(&mut piece[..wanted], done)?;
            if count == 0 {
                return Ok(done);
            }
            self.update(&piece[..count]);
            done += count as u64;
            on_progress(done)?;
        }
    }

    /// The sum of all that was added.
    #[must_use]
    pub fn sum(&self) -> FileSum {
        let mut sum = [0; 32];
        sum.copy_from_slice(self.0.clone().finish().as_ref());
        FileSum(sum)
    }
}

/// Sum and size of a file. `on_progress` gets the bytes so far.
///
/// # Errors
/// Those of reading, and of `on_progress`.
pub fn sum_of(file: &File, on_progress: impl FnMut(u64) -> io::Result<()>) -> io::Result<(FileSum, u64)> {
    let mut hasher = Hasher::default();
    let bytes = hasher.read(file, u64::MAX, on_progress)?;
    Ok((hasher.sum(), bytes))
}

/// Tells blocking work that nobody waits for it any more.
#[derive(Clone, Debug, Default)]
pub struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    /// Runs `work` on a thread for blocking work. Dropping the future sets the flag.
    ///
    /// # Errors
    /// Those of `work`.
    pub async fn run<T: Send + 'static>(
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let flag = Self::default();
        let _guard = flag.set_on_drop();
        tokio::task::spawn_blocking(move || work(&flag)).await?
    }

    /// Returns a guard that sets the flag when it is dropped.
    #[must_use]
    pub fn set_on_drop(&self) -> impl Send + use<> {
        struct SetOnDrop(CancelFlag);
        impl Drop for SetOnDrop {
            fn drop(&mut self) {
                self.0.0.store(true, Ordering::Relaxed);
            }
        }
        SetOnDrop(self.clone())
    }

    /// Ends the work if the flag is set.
    ///
    /// # Errors
    /// It is set.
    pub fn check(&self) -> io::Result<()> {
        if self.0.load(Ordering::Relaxed) { Err(io::Error::other("cancelled")) } else { Ok(()) }
    }
}
