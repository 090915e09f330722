//! An iteration that builds or applies a large entry runs on another thread. The consensus link stays on the event loop's own, and
//! would otherwise fall silent.

use std::time::Duration;

use consensus::Message;
use node_core::Input;
use tokio::time::{Instant, timeout};

use super::EventLoop;
use crate::error::NodeError;

/// An iteration that takes longer may never end, so the others are to notice it.
const KEEP_ALIVE_TIME: Duration = Duration::from_secs(10);

impl EventLoop {
    /// Runs one iteration, and sends `keep_alives` in each tick of it.
    pub(super) async fn process_aside(
        mut self,
        mut inputs: Vec<Input>,
        keep_alives: Vec<Message>,
    ) -> (Self, Result<(), NodeError>) {
        let send = self.driver.link.sender();
        let (tick, election) = (self.tick, self.election);
        let began = Instant::now();
        let mut iteration = tokio::task::spawn_blocking(move || {
            let result = self.process(&mut inputs);
            (self, result)
        });
        let mut sent_at = began;
        let mut was_silent = false;
        loop {
            let ended = timeout(tick, &mut iteration).await;
            was_silent |= sent_at.elapsed() > election;
            match ended {
                Ok(Ok((mut event_loop, result))) => {
                    if !was_silent {
                        // The loop is not late for the others. A check of the leadership would wait behind the entry.
                        event_loop.next_tick = event_loop.next_tick.max(sent_at);
                    }
                    return (event_loop, result);
                }
                // The runtime outlasts the event loop, so the task is never cancelled.
                Ok(Err(error)) => std::panic::resume_unwind(error.into_panic()),
                Err(_) if began.elapsed() < KEEP_ALIVE_TIME => {
                    keep_alives.iter().cloned().for_each(&send);
                    sent_at = Instant::now();
                }
                Err(_) => {}
            }
        }
    }
}
