//! Waits for a child process that may hang.

use std::io::Result;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

/// The standard library has no wait with a timeout, so the child is polled.
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// The status of the child, or `None` if it still runs at the deadline.
pub fn wait_until(child: &mut Child, deadline: Instant) -> Result<Option<ExitStatus>> {
    loop {
        let status = child.try_wait()?;
        if status.is_some() || Instant::now() >= deadline {
            return Ok(status);
        }
        std::thread::sleep(POLL_PAUSE);
    }
}
