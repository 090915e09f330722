//! What this node can do at the moment: its load, its free disk space, and what it lacks to start programs.

use executor::{ExecutorEvent, MIN_FREE_BYTES};
use node_core::{Input, MissingResources, NodeCore};
use protocol::placement_hints::PlacementHints;
use protocol::{Load, LossCause};

use super::Driver;

impl Driver {
    /// Handles an event of the executor: an attempt ended or did not start, or this node lacks something that programs need.
    pub(crate) fn on_executor_event(
        &mut self,
        event: ExecutorEvent,
        core: &NodeCore,
        inputs: &mut Vec<Input>,
    ) {
        match event {
            ExecutorEvent::Ended(attempt, outcome) => {
                self.observer.finished(attempt.job);
                inputs.push(Input::Ended { attempt, outcome: outcome.for_level(core.level()) });
            }
            ExecutorEvent::NotStarted(attempt) => {
                inputs.push(Input::Returned { attempt, cause: LossCause::NotStarted })
            }
            ExecutorEvent::Killed(attempt, cause) => inputs.push(Input::Returned { attempt, cause }),
            ExecutorEvent::Images(images) => inputs.push(Input::Images(images)),
            ExecutorEvent::Uv(has_uv) => inputs.push(Input::Uv(has_uv)),
            ExecutorEvent::Lacks(lacks) => {
                log_lacks(&lacks);
                inputs.push(Input::Lacks(lacks.for_level(core.level())));
            }
        }
    }

    /// Handles a load measurement. Logs once when the disk becomes nearly full, and once when it has space again.
    pub(crate) fn on_load(&mut self, load: Load, level: u16, inputs: &mut Vec<Input>) {
        let low = self.settings.disk.thresholds().is_nearly_full(&load);
        if std::mem::replace(&mut self.disk_low, low) != low {
            let (free, total) = (load.disk_free_bytes >> 20, load.disk_total_bytes >> 20);
            let space = format!("{free} MiB of {total} MiB are free in {}", self.settings.data.display());
            if low {
                tracing::warn!(
                    name: "disk-low",
                    "Disk is nearly full: {space}. The lead goes to another node; when a majority is short, new jobs are refused"
                );
            } else {
                tracing::info!(name: "disk-low", "Disk has room again: {space}");
            }
        }
        if load.disk_total_bytes > 0 && load.disk_free_bytes < MIN_FREE_BYTES {
            self.executor.disk_is_full();
        }
        inputs.push(Input::Load(load));
        if let Some(files) = self.stored_files.store.large_files() {
            inputs.push(Input::Hints(PlacementHints {
                lifetime: crate::lifetime::left(&self.settings),
                files,
            }));
        }
        if level >= protocol::level::CERTIFICATE_LEVEL {
            inputs.push(Input::CertificateExpiry(self.settings.security.near_expiry_ms()));
        }
    }
}

fn log_lacks(lacks: &MissingResources) {
    let with_cause = |folder: &String| match lacks.closed.get(folder) {
        Some(closed) => format!("{folder} ({})", closed.cause()),
        None => folder.clone(),
    };
    let folders = lacks.folders.iter().map(with_cause).collect::<Vec<_>>().join(", ");
    match &lacks.for_all {
        Some(what) => tracing::warn!(
            name: "lacks",
            "Cannot start programs: this node lacks {what}. Its jobs go to other nodes, and none come here"
        ),
        // The executor has named the files, secrets and hung folders.
        None if folders.is_empty() && *lacks != MissingResources::default() => {}
        None if folders.is_empty() => {
            tracing::info!(name: "lacks", "Can start every program that it was given")
        }
        None => tracing::info!(name: "lacks", "Takes no jobs for folders that are not here: {folders}"),
    }
}
