//! Recovery from disk errors. A node whose disk failed reports this, takes no part in the cluster and probes the disk with
//! growing pauses. When the disk works again, the node reads it and starts a new run: only what the disk has confirmed counts.

use std::time::Instant;

use storage::{DataDir, DiskError, DiskHealthState, Identity, LoadedState};
use tokio::runtime::Handle;

use crate::error::NodeError;
use crate::lifecycle::Lifecycle;

impl Lifecycle {
    /// Handles a disk error. From here on nothing is acknowledged, and requests are answered with the reason.
    pub(crate) fn disk_failed(&mut self, why: &str) {
        self.disk_backoff.failed();
        self.context.handle.restarts.abandon();
        self.context.handle.disk.set(Some(DiskHealthState::Failed { why: why.to_owned() }));
        tracing::error!(
            name: "disk-failed",
            "Disk failed: {why}. This node takes no part until its disk is well; what it had confirmed is safe, nothing more is \
             promised"
        );
    }

    /// Retries until the data folder can be read. Returns `None` if the process must exit first, and an error if data is damaged.
    pub(crate) async fn wait_for_disk(
        &mut self,
        handle: &Handle,
        mut folder: DataDir,
        identity: Option<Identity>,
        mut why: String,
    ) -> Result<Option<LoadedState>, NodeError> {
        let since = Instant::now();
        loop {
            let pause = self.disk_backoff.next_pause();
            if self.run_while_offline(tokio::time::sleep(pause)).await.is_none() {
                return Ok(None);
            }
            let probing = handle.spawn_blocking(move || {
                let result = folder.probe().and_then(|()| folder.read());
                (folder, result)
            });
            // If the disk hangs, this attempt waits with it. No second attempt starts meanwhile.
            let Some(result) = self.run_while_offline(probing).await else { return Ok(None) };
            let (returned, result) = result.map_err(|_| NodeError::Thread)?;
            folder = returned;
            let text = match result {
                Ok(Some((found, boot, recovered))) if identity.is_none_or(|ours| ours == found) => {
                    if self.signals.is_stopping() && !self.wait_until_resumed().await {
                        return Ok(None);
                    }
                    self.on_disk_recovered(since);
                    return Ok(Some(LoadedState::Member(folder, found, boot, recovered)));
                }
                Ok(_) => {
                    format!(
                        "the folder {} is another node's now; is the right disk mounted?",
                        folder.path().display()
                    )
                }
                Err(error @ DiskError::Damaged { .. }) => return Err(error.into()),
                Err(error) => error.to_string(),
            };
            if text != why {
                tracing::warn!(name: "disk-failed", "Disk is not well yet: {text}");
                self.context.handle.disk.set(Some(DiskHealthState::Failed { why: text.clone() }));
                why = text;
            }
        }
    }

    fn on_disk_recovered(&mut self, since: Instant) {
        self.disk_backoff.recovered();
        self.context.handle.disk.set(None);
        tracing::info!(
            name: "disk-well",
            "Disk is well again after {} s: this node takes part again",
            since.elapsed().as_secs()
        );
    }
}
