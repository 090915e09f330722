//! [Updates](protocol::update) the fields of open jobs.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;

use protocol::update::RUNNING_FIELDS;
use protocol::{Answer, FactKind, ForwardId, Job, JobId, JobSetting, JobSpec, JobState, Refusal};
use text::exact_duration;

use super::EntryApplier;
use crate::ledger::Ledger;

impl Ledger {
    /// The job as these settings would leave it. `None` if it is so already.
    ///
    /// # Errors
    /// Why the job cannot have them now.
    pub fn updated_spec(
        &self,
        id: JobId,
        settings: &[JobSetting],
        is_admin: bool,
    ) -> Result<Option<JobSpec>, Refusal> {
        let job = self.job(id).ok_or(Refusal::NotFound)?;
        if job.state.is_terminal() {
            return Err(Refusal::Ended { job: id });
        }
        if job.spec.extensions.recodex.is_some() {
            return Err(Refusal::Impossible("an evaluation of ReCodEx cannot be updated".to_string()));
        }
        let mut new =
            job.spec.with_settings(settings).map_err(|error| Refusal::Impossible(error.to_string()))?;
        let fields = new.updated_fields(&job.spec);
        if fields.is_empty() {
            return Ok(None);
        }
        if job.state == JobState::Running && fields.iter().any(|field| !RUNNING_FIELDS.contains(field)) {
            return Err(Refusal::Running { job: id });
        }
        // A resolution in flight would bring the old key, and with it a result from other nodes.
        if new.extensions.cache != job.spec.extensions.cache && self.is_resolvable(id, self.wall_ms) {
            let why =
                "the job is looking for a cached result; change its nodes or requirements once it is queued";
            return Err(Refusal::Impossible(why.to_string()));
        }
        if !is_admin && let Some(why) = self.quotas.update_excess(&job.spec, &new) {
            return Err(Refusal::Impossible(format!("{why}; only an admin can exceed it")));
        }
        if let Some(why) = self.passed_limit(&job, new.timeout_ms) {
            return Err(Refusal::Impossible(why));
        }
        if new.weight_bytes() > job.spec.weight_bytes() && self.live_bytes() >= self.limits.live_bytes {
            return Err(Refusal::Full);
        }
        if new.timeout_ms != job.spec.timeout_ms {
            new.extensions.kill_after_ms = self.quotas.kill_after_ms(&new);
        }
        new.extensions.updated = true;
        Ok(Some(new))
    }

    /// Explains a lower limit that would end the running attempt at once. It may have been meant as an extension.
    fn passed_limit(&self, job: &Job, timeout_ms: Option<u64>) -> Option<String> {
        let timeout_ms =
            timeout_ms.filter(|new_ms| job.spec.timeout_ms.is_none_or(|old_ms| *new_ms < old_ms))?;
        let ran_ms = self.clock_ms.saturating_sub(job.current()?.details.started_clock_ms?);
        if ran_ms < timeout_ms {
            return None;
        }
        let limit = exact_duration(timeout_ms);
        let advice = match job.spec.timeout_ms {
            Some(_) => format!("for {limit} more, use --timeout +{limit}"),
            None => "a timeout counts from its start".to_string(),
        };
        Some(format!("the job has run for longer than {limit} already; {advice}; to stop it, use cancel"))
    }
}

impl EntryApplier<'_> {
    pub(super) fn update(&mut self, id: JobId, settings: &[JobSetting], is_admin: bool, origin: &ForwardId) {
        // The request does not create any job.
        self.decide_once(origin, (id, 0), |this| match this.ledger.updated_spec(id, settings, is_admin) {
            Ok(Some(new)) => {
                this.replace_fields(id, new);
                Answer::Done
            }
            Ok(None) => Answer::Done,
            Err(refusal) => Answer::Refused(refusal),
        });
    }

    fn replace_fields(&mut self, id: JobId, new: JobSpec) {
        let Some(stored) = self.ledger.jobs.get(&id) else { return };
        let fields = new.updated_fields(stored.spec()).into_iter().map(String::from).collect();
        // `change` assumes that a job keeps its weight.
        self.ledger.totals.bytes = self.ledger.totals.bytes - stored.bytes() + new.weight_bytes();
        let what = FactKind::Updated { job: id, fields, timeout_ms: new.timeout_ms };
        self.change(id, what, |job| job.spec = Arc::new(new));
    }
}
