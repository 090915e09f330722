//! Gives jobs their inputs from other jobs, and makes the jobs of a step for its items ([`protocol::inputs`]).

use alloc::string::String;
use alloc::sync::Arc;

use protocol::item::ItemJobs;
use protocol::{Answer, FactKind, FailureReason, ForwardId, JobId, JobSpec, Mutant, NodeId, Resolution};

use super::{EntryApplier, end_job};

impl EntryApplier<'_> {
    /// The answer does not say what has had an effect: the sender looks at the ledger again.
    pub(super) fn resolve_all(&mut self, jobs: &[(JobId, Resolution)], origin: &ForwardId) {
        self.decide_once(origin, (JobId(0), 0), |this| {
            for (id, resolution) in jobs {
                this.resolve(*id, resolution, origin.gateway);
            }
            Answer::Done
        });
    }

    fn resolve(&mut self, id: JobId, resolution: &Resolution, gateway: NodeId) -> Option<()> {
        self.ledger.is_resolvable(id, self.wall_ms).then_some(())?;
        let mut spec = JobSpec::clone(&self.ledger.job(id)?.spec);
        let is_unexpanded = spec.extensions.step.as_ref().is_some_and(|step| step.unexpanded().is_some());
        match resolution {
            Resolution::Failed(error) => self.fail_blocked(id, FailureReason::Input, error.clone()),
            Resolution::Items(items) if is_unexpanded => self.expand(id, &spec, items, gateway),
            Resolution::Inputs { manifest, sections, cache } if !is_unexpanded => {
                let extensions = &mut spec.extensions;
                extensions.stored_files.splice(..0, manifest.clone());
                (extensions.sections, extensions.cache) = (sections.clone(), cache.clone());
                extensions.after = self.ledger.parents(&extensions.after).collect();
                let (spec, answer) = self.take_answer(&Arc::new(spec));
                self.ledger.replace_spec(id, spec);
                match answer {
                    Some(answer) => self.end_with(id, answer),
                    None => {
                        self.queue(id, alloc::vec::Vec::new());
                        self.ledger.restart_queue_time(id);
                    }
                }
                Some(())
            }
            Resolution::Items(_) | Resolution::Inputs { .. } => None,
        }
    }

    /// The job of the step becomes that of the first item, so this cannot happen twice. The others get the next ids of the round.
    fn expand(&mut self, id: JobId, spec: &JobSpec, items: &[String], gateway: NodeId) -> Option<()> {
        if let Some(error) = self.ledger.expansion_error(spec, items) {
            return self.fail_blocked(id, FailureReason::Input, error);
        }
        let ((first, others), step) = (items.split_first()?, spec.extensions.step.as_ref()?);
        let added = others.len() as u32;
        self.refusal(added.into()).is_none().then_some(())?;
        let next = self.ledger.batches.change(step.run, |record| {
            let next = JobId(record.jobs.0.0.wrapping_add(record.jobs.1.into()));
            record.jobs.1 += added;
            record.change_counts(Some(step.position), |counts| counts.open += added);
            next
        })?;
        let jobs = ItemJobs::of(spec);
        self.ledger.replace_spec(id, Arc::new(jobs.job(first)));
        for (id, item) in next.following(others.len()).zip(others) {
            let item = if self.ledger.breaks(Mutant::RepeatsItem) { first } else { item };
            let mut job = jobs.job(item);
            (job.extensions.retry_of, job.extensions.original_number) = (None, None);
            self.accept(id, &Arc::new(job), None, &[0; 32], gateway);
        }
        Some(())
    }

    /// Ends a blocked job with an error.
    pub(super) fn fail_blocked(&mut self, id: JobId, reason: FailureReason, error: String) -> Option<()> {
        let (mut spec, wall_ms) = (JobSpec::clone(&self.ledger.job(id)?.spec), self.ledger.wall_ms);
        spec.extensions.after = self.ledger.parents(&spec.extensions.after).collect();
        spec.extensions.start_error = Some(error);
        self.ledger.replace_spec(id, Arc::new(spec));
        self.change(id, FactKind::Expired { job: id, reason }, |job| {
            end_job(job, protocol::JobState::Failed, Some(reason), wall_ms)
        });
        Some(())
    }
}
