//! Connects programs that use ZeroMQ's socket patterns with the cluster:
//! received messages become jobs, and their outputs are sent as answers.
//!
//! ```text
//!   ventilator ──PUSH──▶ PULL ┐                                              ┌─▶ job on any node
//!                             ├─ thread: TaskWindow ─task─▶ TaskRunner ─HTTP─┤
//!   sink ◀──PULL── PUSH ◀─────┘                  ◀──answer─ (several jobs    └─◀ its end
//!   one peer ◀════PAIR═══▶                                  at once)
//! ```
//! Each task gets one answer: the output of its job or `ERROR reason`. PUSH and PULL sockets have no acknowledgements, so tasks
//! that a killed bridge had read are lost. Their jobs, if already submitted, run to their end.

mod runner;
mod sockets;
mod task_window;
mod template;
mod thread;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use http_service::ApiClient;
use system::StepError;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::jobs::{LogFn, check_jobs};
use crate::socket::ZmqAddress;
use crate::stop::StopSignal;
use runner::TaskRunner;
use sockets::Sockets;
use task_window::TaskWindow;
use thread::{PatternThread, Task};

pub use template::Template;

/// The sockets for tasks and answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SocketPattern {
    /// Receives tasks from a ventilator and sends confirmations to a sink, in the order in which jobs end.
    Batch {
        /// Address of the ventilator.
        pull: ZmqAddress,
        /// Address of the sink.
        push: ZmqAddress,
    },
    /// Receives questions from one exclusive peer and answers them in order.
    Pair(ZmqAddress),
}

/// Settings of the bridge.
#[derive(Clone, Debug)]
pub struct PatternSettings {
    pattern: SocketPattern,
    class: String,
    template: Template,
    concurrency: usize,
}

impl PatternSettings {
    /// Settings for jobs of `class`, at most `concurrency` at once, whose payload is the template filled with the task.
    ///
    /// # Errors
    /// [`StepError`] with the limit.
    pub fn new(
        pattern: SocketPattern,
        class: &str,
        template: Template,
        concurrency: usize,
    ) -> Result<Self, StepError> {
        check_jobs(class, "concurrency", concurrency)?;
        Ok(Self { pattern, class: class.to_string(), template, concurrency })
    }
}

/// Serves until `stop` is signalled, then answers tasks that it has read for up to ten seconds. Returns how many tasks are left
/// without an answer. Needs a tokio runtime with time and I/O.
///
/// # Errors
/// [`StepError`]. An unreachable cluster is not an error, however long it stays so.
pub async fn run(
    settings: &PatternSettings,
    api: ApiClient,
    stop: &StopSignal,
    log: LogFn,
) -> Result<usize, StepError> {
    let sockets = Sockets::open(&settings.pattern, &log)?;
    let (tasks, mut received_tasks) = mpsc::channel(settings.concurrency);
    let (answer_sender, answers) = std::sync::mpsc::sync_channel(settings.concurrency);
    let is_ordered = matches!(settings.pattern, SocketPattern::Pair(_));
    let window = TaskWindow::new(settings.concurrency, is_ordered);
    let pattern_thread = PatternThread { sockets, window, tasks, answers, stop: stop.clone() };
    let thread =
        std::thread::Builder::new().name("zmq-sockets".to_string()).spawn(move || pattern_thread.run());
    let thread = thread.map_err(|cause| StepError::new("running the bridge", cause))?;
    let runner = Arc::new(TaskRunner::new(api, &settings.class, &settings.template, log));
    // Tasks that still run when this function returns are dropped. Their jobs go on, but nobody receives the answers.
    let mut under_way = JoinSet::new();
    loop {
        tokio::select! {
            task = received_tasks.recv() => match task {
                Some(task) => {
                    under_way.spawn(answer(Arc::clone(&runner), task, answer_sender.clone(), stop.clone()));
                }
                // The thread has ended or is about to end.
                None => break,
            },
            Some(_) = under_way.join_next() => {}
        }
    }
    let ended = tokio::task::spawn_blocking(move || thread.join()).await;
    let panicked = || StepError::new("running the bridge", "its thread ended by a broken invariant");
    ended.map_err(|_| panicked())?.map_err(|_| panicked())?
}

/// Handles one task and hands over its answer.
async fn answer(
    runner: Arc<TaskRunner>,
    (number, task): Task,
    answer_sender: SyncSender<Task>,
    stop: StopSignal,
) {
    let answer = runner.answer(&task).await;
    // The channel has room for all tasks under way, so an error means that the thread has ended.
    let _ = answer_sender.try_send((number, answer));
    stop.wake();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_is_named_with_its_limit() {
        let settings = |class: &str, concurrency: usize| {
            let pattern = SocketPattern::Pair(ZmqAddress::read("tcp://*:5560").unwrap());
            let template = Template::read("{}").unwrap();
            PatternSettings::new(pattern, class, template, concurrency).map_err(|error| error.to_string())
        };
        assert!(settings("C", 1).is_ok() && settings("C", 1_024).is_ok());
        assert_eq!(settings("", 1).unwrap_err(), "class: a name has 1 to 200 bytes, this has 0");
        assert!(settings(&"c".repeat(201), 1).is_err());
        assert_eq!(settings("C", 0).unwrap_err(), "concurrency: 1 to 1024, this is 0");
        assert!(settings("C", 1_025).is_err());
    }
}
