//! Corrections in the node's data folder: the clock of the only voter is ahead for a moment.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use tests::client::job;
use tests::eventually;
use tests::wait::{PATIENCE, until};

use crate::node::Writer;

/// More than the recording takes, so that the right time has not caught up at its end.
const AHEAD_S: i64 = 1_800;

impl Writer {
    /// Takes the time of the ledger forward and back.
    pub async fn correct_time(&mut self) {
        self.set_ahead(AHEAD_S).await;
        self.end("ends while the clock is ahead", job("echo", "napřed")).await;
        self.set_ahead(0).await;
        self.end("ends after the correction", job("echo", "včas")).await;
    }

    /// The same, with a schedule that is made in between.
    pub async fn correct_time_and_schedule(&mut self) {
        self.set_ahead(AHEAD_S).await;
        self.make_schedule(json!({"name": "napřed", "cron": "@yearly", "job": {"class": "echo"}})).await;
        self.correct_time().await;
    }

    /// Waits until that schedule begins anew, which takes a minute or two.
    pub async fn schedule_corrected(&self) {
        until("the schedule is corrected", 2 * PATIENCE, async || {
            let (_, lines) = self.cluster().get(1, "/logging?source=cluster&limit=10000").await?;
            lines.as_str()?.contains("begins anew").then_some(())
        })
        .await;
    }

    async fn set_ahead(&self, ahead_s: i64) {
        self.clocks.set_ahead(1, ahead_s);
        eventually("the ledger follows the clock", async || {
            // Each try leaves a job in the folder.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let ended = self.cluster().client(1).run(&job("echo", "")).await;
            let time: Timestamp = ended["finished_at"].as_str()?.parse().ok()?;
            (time.as_second().abs_diff(Timestamp::now().as_second() + ahead_s) < 10).then_some(())
        })
        .await;
    }
}
