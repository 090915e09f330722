//! Tells whether the reading of an attempt's results makes progress. A wait for room or for copies is no reading.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::sleep;

/// Pause between two checks for progress.
/// The pauses are added up, so that a suspension of the node counts as one of them.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// The reads from one `workdir`.
#[derive(Default)]
pub(crate) struct Reads {
    /// Each [`Reader`] holds a reference.
    steps: Arc<AtomicU64>,
    /// Each file that the store reads in place holds a reference.
    in_place: Arc<()>,
}

/// A read that lasts as long as this value lives. Nobody watches the default one.
#[derive(Default)]
pub(crate) struct Reader(Arc<AtomicU64>);

impl Reads {
    pub(crate) fn begin(&self) -> Reader {
        let reader = Reader(Arc::clone(&self.steps));
        reader.step();
        reader
    }

    /// Begins a read whose steps cannot be seen. It counts as stalled while the folder hangs.
    pub(crate) fn begin_in_place(&self) -> Arc<()> {
        Arc::clone(&self.in_place)
    }

    /// Completes when reads are under way, and none has made a step for `timeout`,
    /// or for `hung_timeout` if the folder hangs.
    pub(crate) async fn stalled(
        &self,
        is_hung: impl Fn() -> bool,
        timeout: Duration,
        hung_timeout: Duration,
    ) {
        let mut waited = Duration::ZERO;
        loop {
            let before = self.steps.load(Ordering::Relaxed);
            sleep(CHECK_PAUSE).await;
            let is_hung = is_hung();
            let has_reader = Arc::strong_count(&self.steps) > 1;
            let hangs_in_place = is_hung && Arc::strong_count(&self.in_place) > 1;
            let has_moved = self.steps.load(Ordering::Relaxed) != before;
            if has_moved || !(has_reader || hangs_in_place) {
                waited = Duration::ZERO;
                continue;
            }
            waited += CHECK_PAUSE;
            let limit = if is_hung { hung_timeout } else { timeout };
            if waited >= limit {
                return;
            }
        }
    }
}

impl Reader {
    /// Records that the folder has answered.
    pub(crate) fn step(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Makes each write to `copy` a step.
    pub(crate) fn counting<W: Write>(&self, copy: W) -> CountingWriter<'_, W> {
        CountingWriter { reader: self, copy }
    }
}

/// See [`Reader::counting`].
pub(crate) struct CountingWriter<'a, W> {
    reader: &'a Reader,
    copy: W,
}

impl<W: Write> Write for CountingWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reader.step();
        self.copy.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.copy.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Whether one of the first two checks finds a stall. `is_hung` is called in each.
    async fn stalls(reads: &Reads, is_hung: impl Fn() -> bool) -> bool {
        let checks = Cell::new(0);
        let counted = || {
            checks.set(checks.get() + 1);
            is_hung()
        };
        let checked = async {
            while checks.get() < 2 {
                sleep(CHECK_PAUSE / 10).await;
            }
        };
        tokio::select! {
            () = reads.stalled(counted, CHECK_PAUSE, CHECK_PAUSE) => true,
            () = checked => false,
        }
    }

    #[tokio::test]
    async fn only_a_read_without_progress_stalls_whatever_the_probe_says() {
        let reads = Reads::default();
        assert!(!stalls(&reads, || true).await, "nothing is read");
        let reader = reads.begin();
        let copies_while_hung = || reader.counting(io::sink()).write_all(b"piece").is_ok();
        assert!(!stalls(&reads, copies_while_hung).await);
        assert!(stalls(&reads, || false).await, "one file hangs");
        drop(reader);
        let _in_place = reads.begin_in_place();
        assert!(!stalls(&reads, || false).await);
        assert!(stalls(&reads, || true).await);
    }
}
