//! A value that is read from files, and again when they change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::Notify;

/// Time between two looks at the files.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Size limit of one file, which may be UTF-16.
const FILE_BYTES: u64 = 2 << 20;

/// Makes the value of the texts of the files. The error names the file.
type Parse<T> = fn(&[PathBuf], &[String]) -> Result<T, String>;

/// Clones share the value.
pub struct Reloaded<T>(Arc<Source<T>>);

struct Source<T> {
    files: Vec<PathBuf>,
    parse: Parse<T>,
    /// The texts that were read at the start.
    first_texts: Vec<String>,
    value: RwLock<Arc<T>>,
    changed: Notify,
}

impl<T> Clone for Reloaded<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Names only the files, because their content is secret.
impl<T> std::fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.files.fmt(f)
    }
}

impl<T> PartialEq for Reloaded<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.files == other.0.files
    }
}

impl<T> Eq for Reloaded<T> {}

impl<T> Reloaded<T> {
    pub(crate) fn read(files: &[&Path], parse: Parse<T>) -> Result<Self, String> {
        let files: Vec<PathBuf> = files.iter().map(|file| file.to_path_buf()).collect();
        let first_texts = texts_of(&files)?;
        let value = RwLock::new(Arc::new(parse(&files, &first_texts)?));
        Ok(Self(Arc::new(Source { files, parse, first_texts, value, changed: Notify::new() })))
    }

    /// A value that no file has.
    pub(crate) fn in_memory(value: T) -> Self {
        let (files, first_texts, changed) = Default::default();
        let parse = |_: &[PathBuf], _: &[String]| Err(String::new());
        Self(Arc::new(Source { files, parse, first_texts, value: RwLock::new(Arc::new(value)), changed }))
    }

    pub(crate) fn replace(&self, value: T) {
        *self.0.value.write() = Arc::new(value);
        self.0.changed.notify_waiters();
    }

    /// The value of the last files that were valid.
    #[must_use]
    pub fn now(&self) -> Arc<T> {
        Arc::clone(&self.0.value.read())
    }

    /// Waits until `holds` is true of the value.
    pub(crate) async fn until(&self, holds: impl Fn(&T) -> bool) {
        loop {
            // Changes from here on are not missed.
            let changed = self.0.changed.notified();
            if holds(&self.now()) {
                return;
            }
            changed.await;
        }
    }

    /// Reads the files again and again, and reports each change once. A pipe can be read only once, so it is left alone.
    pub(crate) async fn follow(self, report: fn(Result<&T, &str>)) {
        if self.0.files.is_empty() || !self.0.files.iter().all(|file| file.is_file()) {
            return;
        }
        let mut seen = Ok(self.0.first_texts.clone());
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let files = self.0.files.clone();
            let Ok(texts) = tokio::task::spawn_blocking(move || texts_of(&files)).await else { return };
            if texts == seen {
                continue;
            }
            seen = texts;
            match seen.as_ref().map_err(String::clone).and_then(|texts| (self.0.parse)(&self.0.files, texts))
            {
                Ok(value) => {
                    self.replace(value);
                    report(Ok(&self.now()));
                }
                Err(why) => report(Err(&why)),
            }
        }
    }
}

pub(crate) fn texts_of(files: &[PathBuf]) -> Result<Vec<String>, String> {
    let read = |file: &PathBuf| {
        crate::read_text(file, FILE_BYTES).map_err(|cause| format!("{}: reading it: {cause}", file.display()))
    };
    files.iter().map(read).collect()
}
