//! The thread that owns the sockets: reads tasks while there is room for them and sends answers.

use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use system::StepError;
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

use crate::limits;
use crate::pattern::sockets::{ReceivedTask, Sockets};
use crate::pattern::task_window::TaskWindow;
use crate::stop::StopSignal;

const FINISH_TIMEOUT: Duration = Duration::from_millis(limits::FINISH_MS);

/// A task or an answer with the task's number.
pub(super) type Task = (u64, Vec<u8>);

pub(super) struct PatternThread {
    pub(super) sockets: Sockets,
    pub(super) window: TaskWindow,
    /// Tasks for the job runner. The channel holds as many as may be under way.
    pub(super) tasks: Sender<Task>,
    /// Answers from the job runner, which also wakes this thread through `stop`.
    pub(super) answers: Receiver<Task>,
    pub(super) stop: StopSignal,
}

impl PatternThread {
    /// Runs until `stop` is signalled and all tasks are answered or the time
    /// limit has passed. Returns the number of unanswered tasks.
    pub(super) fn run(mut self) -> Result<usize, StepError> {
        let failed = |error| StepError::new("waiting for tasks", error);
        let mut deadline: Option<Instant> = None;
        loop {
            let now = Instant::now();
            let stopping = self.stop.is_signalled();
            if self.sockets.check_events(now)? {
                self.window.drop_peer();
            }
            // Takes all answers, because the wake-up that announced them is cleared already.
            while let Ok((number, answer)) = self.answers.try_recv() {
                self.window.complete(number, answer);
            }
            let is_alone = !stopping && !self.read();
            self.write();
            if stopping {
                deadline.get_or_insert(now + FINISH_TIMEOUT);
            }
            let is_over = deadline.is_some_and(|deadline| {
                self.window.unanswered() == 0 || now >= deadline || self.stop.is_urgent()
            });
            if is_over || is_alone {
                let unanswered = self.window.unanswered();
                return self.sockets.close(self.stop.is_urgent()).map(|()| unanswered).map_err(failed);
            }
            let reads = !stopping && self.window.has_room();
            let sockets = self.sockets.poll_items(reads, self.window.front().is_some());
            self.stop.poll(sockets, self.sockets.due().into_iter().chain(deadline).min()).map_err(failed)?;
        }
    }

    /// Reads tasks. Returns false if the job runner has ended.
    fn read(&mut self) -> bool {
        for _ in 0..limits::ITERATION_MESSAGES {
            if !self.window.has_room() {
                break;
            }
            let task = match self.sockets.receive() {
                ReceivedTask::Task(task) => task,
                ReceivedTask::Invalid => {
                    let number = self.window.add();
                    self.window.complete(number, b"ERROR frames".to_vec());
                    continue;
                }
                ReceivedTask::Nothing => break,
            };
            let number = self.window.add();
            match self.tasks.try_send((number, task)) {
                Ok(()) => {}
                // The channel has room for all tasks under way, so this only happens if that invariant is broken.
                Err(TrySendError::Full(_)) => self.window.complete(number, b"ERROR full".to_vec()),
                Err(TrySendError::Closed(_)) => return false,
            }
        }
        true
    }

    fn write(&mut self) {
        for _ in 0..limits::ITERATION_MESSAGES {
            match self.window.front() {
                Some(answer) if self.sockets.send(answer) => self.window.remove_front(),
                Some(_) | None => break,
            }
        }
    }
}
