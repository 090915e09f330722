//! The only task that writes to the log store. It holds received lines for a moment, stores them in one transaction, then passes them to file, console and
//! readers.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use broker::StatsReader;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::limits;
use crate::rate_limiter::RateLimiter;
use crate::rotating_file::open_for_lines;
use crate::store::fetch::Directory;
use crate::store::held_lines::HeldLines;
use crate::store::input::{NewLine, StoreInput};
use crate::store::tables::{Appended, LogAppender};
use crate::writer::{Console, DROPPED};

/// State and counters of the store, for `/readyz` and `/metrics`.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    /// Lines stored since the start.
    pub(crate) stored: AtomicU64,
    /// Records that were already stored.
    pub(crate) repeated: AtomicU64,
    /// Messages that were not valid lines.
    pub(crate) dropped: Arc<AtomicU64>,
    /// The current problem, or `None` if lines can be stored.
    pub(crate) trouble: Mutex<Option<String>>,
    /// Reads the connection counts of the port since it was last opened.
    pub(crate) port: Mutex<Option<StatsReader>>,
}

/// The file that receives every line as text. At its limit it replaces the older one, whose name ends with `.1`.
pub(crate) struct TextFile {
    path: PathBuf,
    max_bytes: u64,
    file: Option<BufWriter<File>>,
}

impl TextFile {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            std::fs::create_dir_all(folder)?;
        }
        let mut text = Self { path: path.to_path_buf(), max_bytes: limits::TEXT_FILE_BYTES, file: None };
        text.append(&[])?;
        Ok(text)
    }

    /// Appends lines. After an error the next call opens the file again.
    fn append(&mut self, lines: &[NewLine]) -> io::Result<()> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => BufWriter::new(open_for_lines(&self.path)?),
        };
        for line in lines {
            writeln!(file, "{}", line.text())?;
        }
        file.flush()?;
        // A link or a device, such as /dev/stdout, is not ours to rename.
        let is_full = file.get_ref().metadata()?.len() >= self.max_bytes
            && std::fs::symlink_metadata(&self.path)?.is_file();
        if is_full {
            let mut older = self.path.clone().into_os_string();
            older.push(".1");
            std::fs::rename(&self.path, older)?;
            file = BufWriter::new(open_for_lines(&self.path)?);
        }
        self.file = Some(file);
        Ok(())
    }
}

/// The store's standard output. It takes as many lines about jobs as that of a node.
pub(crate) struct StoreConsole {
    print: Console,
    job_lines: RateLimiter,
}

impl StoreConsole {
    pub(crate) fn new(print: Console) -> Self {
        Self {
            print,
            job_lines: RateLimiter::new(limits::CONSOLE_JOB_LINES_A_SECOND, limits::CONSOLE_JOB_LINES),
        }
    }

    fn print(&mut self, lines: &[NewLine]) {
        let (allowed, mut common) = (self.job_lines.left(), 0);
        let printed = lines.iter().filter(|new| {
            common += u64::from(new.line.is_common());
            !new.line.is_common() || common <= allowed
        });
        let mut printed: Vec<String> = printed.map(NewLine::console).collect();
        self.job_lines.try_take(common);
        if common > allowed {
            printed.push(format!("-,{}{DROPPED}", common - allowed));
        }
        if !printed.is_empty() {
            (self.print)(&printed.join("\n"));
        }
    }
}

/// The writer task. It ends after the last sender is dropped and all received lines are processed.
pub(crate) struct StoreWriter {
    pub(crate) appender: LogAppender,
    pub(crate) file: Option<TextFile>,
    pub(crate) console: Option<StoreConsole>,
    /// `None` if the store has no addresses to fetch from.
    pub(crate) directory: Option<Arc<Directory>>,
    pub(crate) stopped: watch::Receiver<bool>,
    pub(crate) last: watch::Sender<u64>,
    pub(crate) health: Arc<StoreHealth>,
}

impl StoreWriter {
    pub(crate) async fn serve(mut self, mut inbox: mpsc::Receiver<Vec<StoreInput>>) {
        let (mut held, mut next_write) = (HeldLines::default(), Instant::now());
        loop {
            let received = match held.due().map(|due| due.max(next_write)) {
                None => self.next(&mut inbox).await,
                Some(due) => tokio::time::timeout_at(due, inbox.recv()).await.unwrap_or(Some(Vec::new())),
            };
            let Some(received) = received else { break };
            // All that waits is taken first: it may have happened before what is due.
            let waiting = std::iter::from_fn(|| inbox.try_recv().ok()).take(limits::PULL_BATCHES).flatten();
            received.into_iter().chain(waiting).for_each(|input| self.hold(&mut held, input));
            let now = Instant::now();
            if held.is_full() {
                self.write(held.take_all(), &inbox).await;
            } else if let Some(due) = held.due().filter(|due| next_write.max(*due) <= now) {
                next_write = now + Duration::from_millis(limits::WRITE_EVERY_MS);
                let can_wait = now < due + Duration::from_millis(limits::FIND_SOURCE_MS);
                if !(can_wait && self.directory.as_ref().is_some_and(|directory| directory.is_seeking())) {
                    self.write(held.take_due(now), &inbox).await;
                }
            }
        }
        self.write(held.take_all(), &inbox).await;
        self.appender.close().await;
    }

    fn hold(&self, held: &mut HeldLines, input: StoreInput) {
        if let Some(directory) = &self.directory {
            if let Some(last) = input.lines.last() {
                directory.add_arrived(&input.key, last.seq);
            }
            if !input.is_fetched && input.has_redundant() {
                directory.add_with_facts(&input.key);
            }
        }
        held.add(input, Instant::now());
    }

    async fn write(&mut self, mut inputs: Vec<StoreInput>, inbox: &mpsc::Receiver<Vec<StoreInput>>) {
        for input in &mut inputs {
            let is_found = self.directory.as_ref().is_some_and(|directory| directory.is_found(&input.key));
            input.has_facts = input.is_fetched || is_found;
        }
        // A stopped store discards lines that are not on disk, like a crash.
        let is_stopped = *self.stopped.borrow();
        let appended = if is_stopped { None } else { self.store_lines(&inputs, inbox).await };
        let Some(Appended { lines, repeated }) = appended else {
            self.directory.iter().for_each(|directory| directory.forget_arrived());
            return;
        };
        self.health.stored.fetch_add(lines.len() as u64, Ordering::Relaxed);
        self.health.repeated.fetch_add(repeated, Ordering::Relaxed);
        self.publish(&lines);
        // An error shows again when the store is idle.
        let _ = self.appender.move_earlier().await;
    }

    /// Waits for new lines. Lines of an earlier format move until some come.
    async fn next(&mut self, inbox: &mut mpsc::Receiver<Vec<StoreInput>>) -> Option<Vec<StoreInput>> {
        loop {
            match self.appender.move_earlier().await {
                Ok(false) => return inbox.recv().await,
                Ok(true) => match inbox.try_recv() {
                    Ok(input) => return Some(input),
                    Err(TryRecvError::Disconnected) => return None,
                    Err(TryRecvError::Empty) => {}
                },
                Err(error) => {
                    *self.health.trouble.lock() = Some(error.to_string());
                    let pause = Duration::from_millis(limits::STORE_RETRY_MS);
                    if let Ok(input) = tokio::time::timeout(pause, inbox.recv()).await {
                        return input;
                    }
                }
            }
        }
    }

    /// Retries until the lines are written. Returns `None` if the store is stopped or ends first; the lines are then lost.
    async fn store_lines(
        &mut self,
        inputs: &[StoreInput],
        inbox: &mpsc::Receiver<Vec<StoreInput>>,
    ) -> Option<Appended> {
        loop {
            match self.appender.append(inputs).await {
                Ok(stored) => {
                    *self.health.trouble.lock() = None;
                    return Some(stored);
                }
                Err(error) => *self.health.trouble.lock() = Some(error.to_string()),
            }
            let patience = tokio::time::sleep(Duration::from_millis(limits::STORE_RETRY_MS));
            let stopped = self.stopped.wait_for(|stopped| *stopped);
            tokio::select! {
                () = patience => {}
                _ = stopped => return None,
            }
            if inbox.is_closed() {
                return None;
            }
        }
    }

    fn publish(&mut self, stored: &[NewLine]) {
        if let Some(console) = &mut self.console {
            console.print(stored);
        }
        if let Some(file) = &mut self.file
            && let Err(error) = file.append(stored)
        {
            *self.health.trouble.lock() =
                Some(format!("writing the lines to {}: {error}", file.path.display()));
        }
        if let Some(line) = stored.last() {
            self.last.send_replace(line.n);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_gets_no_empty_line_and_counts_what_it_leaves_out() {
        let (to, printed) = std::sync::mpsc::sync_channel(2);
        let mut console = StoreConsole::new(Box::new(move |lines| to.send(lines.to_string()).unwrap()));
        let kind = Arc::new(crate::LineKind::step("test", "n", "", " ran"));
        let line = |n: u64| {
            let job = (n < 5_000).then_some(protocol::JobId(7));
            let line = crate::Line { seq: n, time_ms: 0, job, kind: Arc::clone(&kind) };
            NewLine { n, source: 1, is_fact: false, container: Some(2), line }
        };
        console.print(&[]);
        console.print(&(0..=5_000).map(line).collect::<Vec<_>>());
        let printed: Vec<String> = printed.try_iter().collect();
        let lines: Vec<&str> = printed.iter().flat_map(|lines| lines.split('\n')).collect();
        let counted = format!("-,{}{DROPPED}", 5_000 - limits::CONSOLE_JOB_LINES);
        assert_eq!(lines[limits::CONSOLE_JOB_LINES as usize..], ["2, ran", &counted]);
    }

    #[test]
    fn a_full_text_file_replaces_the_older_one() {
        let folder = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap_or_default();
        let path = folder.path().join("logs");
        let mut text = TextFile { max_bytes: 8, ..TextFile::open(&path).unwrap() };
        for (written, current, older) in
            [("one\n", "one\n", ""), ("one\ntwo\n", "", "one\ntwo\n"), ("six\nten\n", "", "six\nten\n")]
        {
            std::fs::write(&path, written).unwrap();
            text.append(&[]).unwrap();
            assert_eq!([read("logs"), read("logs.1")], [current, older]);
        }
    }
}
