//! Webhooks: HTTP addresses that are told how a job ended.
//!
//! The entry that ends a job also adds an [`OwedCall`] for each of its webhooks. The leader's node makes the call, and a
//! command records the delivery. Both types are stored in the log and in snapshots, so they must not change, and new
//! variants are added at the end.

pub mod template;

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::job::states::{BatchCounts, JobState};

/// Who is told how a job ended.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// The address. Its path may contain a secret: people are shown [`Webhook::shown_url`].
    pub url: String,
    /// The ends that are told. Empty: all.
    pub on: Vec<JobState>,
    /// The template of the body, as JSON ([`template`]). `None`: the usual body.
    pub body: Option<String>,
}

impl Webhook {
    /// Whether this end of a job is told.
    #[must_use]
    pub fn wants(&self, end: JobState) -> bool {
        self.on.is_empty() || self.on.contains(&end)
    }

    /// Host and port of the address.
    #[must_use]
    pub fn host(&self) -> &str {
        let (_, rest) = self.url.split_once("://").unwrap_or(("", &self.url));
        rest.split(['/', '?', '#']).next().unwrap_or_default()
    }

    /// The address without its path, which may contain a secret.
    #[must_use]
    pub fn shown_url(&self) -> String {
        let (scheme, _) = self.url.split_once("://").unwrap_or_default();
        format!("{scheme}://{}/{HIDDEN_PATH}", self.host())
    }

    /// Approximate size in memory.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        size_of::<Self>() + self.url.len() + self.on.len() + self.body.as_ref().map_or(0, String::len)
    }
}

/// Stands for the path in [`Webhook::shown_url`].
pub const HIDDEN_PATH: &str = "…";

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook")
            .field("url", &self.shown_url())
            .field("on", &self.on)
            .finish_non_exhaustive()
    }
}

/// A call that a webhook has not answered yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwedCall {
    /// Number of the call in the ledger, from 1.
    pub number: u64,
    /// What has ended.
    pub about: CallSubject,
    /// Position of the webhook among those of its job, from 1.
    pub position: u32,
    /// The cluster's number of recoveries when it ended: after a recovery by hand, a job can end once more.
    pub epoch: u32,
    /// Cluster time of the end, in milliseconds.
    pub owed_ms: u64,
    /// Who is told.
    pub webhook: Arc<Webhook>,
}

/// What a call is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallSubject {
    /// The end of a job.
    Job(JobId),
    /// The end of a round of a batch.
    Batch(Arc<BatchEnd>),
}

/// How a round of a batch ended. Wall times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchEnd {
    /// The batch.
    pub id: JobId,
    /// Its name. May be empty.
    pub name: String,
    /// The round.
    pub round: u32,
    /// How it ended.
    pub state: JobState,
    /// The items.
    pub counts: BatchCounts,
    /// When the round began.
    pub started_wall_ms: u64,
    /// When it ended.
    pub finished_wall_ms: u64,
}

impl CallSubject {
    /// The id of the job or the batch.
    #[must_use]
    pub fn id(&self) -> JobId {
        match self {
            Self::Job(id) => *id,
            Self::Batch(ended) => ended.id,
        }
    }

    /// The job. `None` for a batch.
    #[must_use]
    pub fn job(&self) -> Option<JobId> {
        match self {
            Self::Job(id) => Some(*id),
            Self::Batch(_) => None,
        }
    }
}

impl OwedCall {
    /// The id by which a receiver tells repeated calls. No other call of any cluster has it.
    #[must_use]
    pub fn delivery(&self) -> String {
        let id = self.about.id();
        let round = match &self.about {
            CallSubject::Job(_) => String::new(),
            CallSubject::Batch(ended) => format!(".{}", ended.round),
        };
        let epoch = if self.epoch == 0 { String::new() } else { format!(".e{}", self.epoch) };
        format!("{id}.{}{round}{epoch}", self.position)
    }

    /// Approximate size in memory.
    #[must_use]
    pub fn weight_bytes(&self) -> u64 {
        let about = match &self.about {
            CallSubject::Job(_) => 0,
            CallSubject::Batch(ended) => size_of::<BatchEnd>() + ended.name.len(),
        };
        (size_of::<Self>() + about + self.webhook.weight_bytes()) as u64
    }
}

/// Why a call is not made any more, although no answer confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallLoss {
    /// It was owed for longer than [`crate::limits::CALL_AGE_MS`].
    Late,
    /// There were more than [`crate::limits::OWED_CALLS`] calls, or more than [`crate::limits::OWED_CALLS_BYTES`].
    TooMany,
    /// What it is about is past its retention.
    Forgotten,
}

impl CallLoss {
    /// Says in words who is not told of what, and why.
    #[must_use]
    pub fn describe(self, about: &CallSubject, host: &str) -> String {
        let why = match self {
            Self::Late => "no call succeeded for 24 hours",
            Self::TooMany => "too many calls are owed",
            Self::Forgotten => "the job is past its retention",
        };
        format!("Gave up telling {host} how {} ended: {why}", about.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn webhook(url: &str) -> Webhook {
        Webhook { url: url.into(), on: vec![JobState::Failed], body: None }
    }

    #[test]
    fn people_see_the_host_of_an_address_and_no_secret() {
        for (url, host) in [
            ("https://hooks.example.org/T0/secret", "hooks.example.org"),
            ("http://10.0.0.1:81?token=secret", "10.0.0.1:81"),
            ("http://[::1]:81#secret", "[::1]:81"),
        ] {
            let webhook = webhook(url);
            assert_eq!(webhook.host(), host);
            assert!(!webhook.shown_url().contains("secret") && !format!("{webhook:?}").contains("secret"));
        }
        assert_eq!(webhook("https://a.b/c").shown_url(), "https://a.b/…");
    }

    #[test]
    fn a_webhook_without_a_choice_wants_every_end() {
        let chosen = webhook("http://a");
        assert!(chosen.wants(JobState::Failed) && !chosen.wants(JobState::Succeeded));
        assert!(Webhook { on: Vec::new(), ..chosen }.wants(JobState::Cancelled));
    }

    #[test]
    fn each_call_has_an_id_of_its_own() {
        let call = |position, epoch| OwedCall {
            number: 1,
            about: CallSubject::Job(JobId(5)),
            position,
            epoch,
            owed_ms: 0,
            webhook: Arc::new(webhook("http://a")),
        };
        let id = JobId(5);
        assert_eq!(call(1, 0).delivery(), format!("{id}.1"));
        assert_eq!(call(2, 3).delivery(), format!("{id}.2.e3"));
    }
}
