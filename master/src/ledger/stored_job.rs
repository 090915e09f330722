//! A job in the ledger. There can be a million waiting jobs, so a job that has not changed since its acceptance is
//! stored in compact form: without empty fields, and with a shared specification. The first change expands it to a full
//! [`Job`].

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use protocol::{Job, JobId, JobSpec, JobState, Revision};

use crate::ledger::bytes_of;
use crate::limits::{SHARED_SPECS, SHORT_BYTES};

/// The times that decide what happens to a waiting job next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobTimes {
    /// End of the pause after a failure, in cluster time.
    pub(crate) pause_end_ms: Option<u64>,
    /// Earliest time to start the first attempt, in calendar time.
    pub(crate) start_wall_ms: Option<u64>,
    /// Latest time to start the first attempt, in calendar time.
    pub(crate) expires_wall_ms: Option<u64>,
}

/// A job with the data that only the ledger needs.
#[derive(Clone, Debug)]
pub(crate) struct StoredJob {
    form: StoredForm,
    pub(crate) key: Option<Arc<str>>,
    /// Cluster time at which the job was accepted.
    pub(crate) accepted_ms: u64,
}

#[derive(Clone, Debug)]
enum StoredForm {
    Compact(CompactJob),
    Full(Arc<Job>),
}

/// A job that has not changed since it was accepted. It is queued, or waits for its time to start or for other jobs.
#[derive(Clone, Debug)]
struct CompactJob {
    /// The specification without payload, shared with similar jobs.
    spec: Arc<JobSpec>,
    payload: SharedPayload,
    order: u64,
    submitted_wall_ms: u64,
    rev: Revision,
}

/// Short payloads are copied, because a reference count would make them considerably larger. Long ones are shared.
/// `Bytes` is boxed so that it does not enlarge the variant for short payloads.
#[derive(Clone, Debug)]
enum SharedPayload {
    Short(Box<[u8]>),
    Long(Box<Bytes>),
}

impl SharedPayload {
    fn of(bytes: &Bytes) -> Self {
        if bytes.len() <= SHORT_BYTES {
            Self::Short(bytes[..].into())
        } else {
            Self::Long(Box::new(bytes.clone()))
        }
    }

    fn bytes(&self) -> Bytes {
        match self {
            Self::Short(bytes) => Bytes::copy_from_slice(bytes),
            Self::Long(bytes) => (**bytes).clone(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Short(bytes) => bytes.len(),
            Self::Long(bytes) => bytes.len(),
        }
    }
}

impl CompactJob {
    fn full_job(&self, id: JobId) -> Job {
        self.job_with(id, Arc::new(self.full_spec()))
    }

    fn full_spec(&self) -> JobSpec {
        JobSpec { payload: self.payload.bytes(), ..(*self.spec).clone() }
    }

    /// The time before which the job may not start.
    fn start_wall_ms(&self) -> Option<u64> {
        self.spec.extensions.start_wall_ms(self.submitted_wall_ms)
    }

    fn state(&self) -> JobState {
        self.spec.extensions.first_state(self.submitted_wall_ms)
    }

    fn job_with(&self, id: JobId, spec: Arc<JobSpec>) -> Job {
        accepted_job(id, spec, self.order, self.submitted_wall_ms, self.rev)
    }
}

/// A job as it is accepted: all that [`CompactJob`] can represent.
fn accepted_job(id: JobId, spec: Arc<JobSpec>, order: u64, submitted_wall_ms: u64, rev: Revision) -> Job {
    Job {
        id,
        order,
        state: spec.extensions.first_state(submitted_wall_ms),
        reason: None,
        not_before_ms: None,
        not_before_wall_ms: spec.extensions.start_wall_ms(submitted_wall_ms),
        submitted_wall_ms,
        started_wall_ms: None,
        finished_wall_ms: None,
        attempts: Vec::new(),
        failures: 0,
        lost: 0,
        result: None,
        ending: None,
        rev,
        spec,
    }
}

/// The full specification of the last compact job that was read. The next job mostly has the same one, and then only
/// the payload is replaced.
#[derive(Debug, Default)]
pub(crate) struct SpecCache(Option<(Arc<JobSpec>, Arc<JobSpec>)>);

impl SpecCache {
    fn spec(&mut self, compact: &CompactJob) -> Arc<JobSpec> {
        if let Some((shared, spec)) = &mut self.0
            && Arc::ptr_eq(shared, &compact.spec)
            && let Some(spec) = Arc::get_mut(spec)
        {
            spec.payload = compact.payload.bytes();
        } else {
            self.0 = None;
        }
        let (_, spec) =
            self.0.get_or_insert_with(|| (Arc::clone(&compact.spec), Arc::new(compact.full_spec())));
        Arc::clone(spec)
    }
}

impl StoredJob {
    /// Creates a job that was accepted just now.
    pub(crate) fn new(
        (spec, interner): (&JobSpec, &mut SpecInterner),
        order: u64,
        submitted_wall_ms: u64,
        rev: Revision,
        (key, accepted_ms): (Option<Arc<str>>, u64),
    ) -> Self {
        let shared = interner.intern(spec);
        let compact = CompactJob {
            spec: shared,
            payload: SharedPayload::of(&spec.payload),
            order,
            submitted_wall_ms,
            rev,
        };
        Self { form: StoredForm::Compact(compact), key, accepted_ms }
    }

    /// Restores a job from a snapshot.
    pub(crate) fn restore(
        job: Arc<Job>,
        interner: &mut SpecInterner,
        key: Option<Arc<str>>,
        accepted_ms: u64,
    ) -> Self {
        if *job == accepted_job(job.id, Arc::clone(&job.spec), job.order, job.submitted_wall_ms, job.rev) {
            let accepted = (key, accepted_ms);
            return Self::new((&job.spec, interner), job.order, job.submitted_wall_ms, job.rev, accepted);
        }
        Self { form: StoredForm::Full(job), key, accepted_ms }
    }

    /// Returns the job. `id` must be its own id.
    pub(crate) fn job(&self, id: JobId) -> Arc<Job> {
        match &self.form {
            StoredForm::Compact(compact) => Arc::new(compact.full_job(id)),
            StoredForm::Full(job) => Arc::clone(job),
        }
    }

    /// Returns the job for reading. Faster than [`StoredJob::job`] for many jobs in a row, if each is dropped before the next.
    pub(crate) fn read(&self, id: JobId, cache: &mut SpecCache) -> Cow<'_, Job> {
        match &self.form {
            StoredForm::Compact(compact) => Cow::Owned(compact.job_with(id, cache.spec(compact))),
            StoredForm::Full(job) => Cow::Borrowed(job),
        }
    }

    /// Returns the job if it has changed since it was accepted, otherwise `None`.
    pub(crate) fn changed(&self) -> Option<&Arc<Job>> {
        match &self.form {
            StoredForm::Compact(_) => None,
            StoredForm::Full(job) => Some(job),
        }
    }

    /// Returns the job for changes and expands its compact form.
    pub(crate) fn job_mut(&mut self, id: JobId) -> &mut Arc<Job> {
        if let StoredForm::Compact(compact) = &self.form {
            let mut full = compact.full_job(id);
            // The first change adds the first attempt, which is mostly the only one. By default, `Vec` would reserve four.
            full.attempts.reserve_exact(1);
            self.form = StoredForm::Full(Arc::new(full));
        }
        match &mut self.form {
            StoredForm::Full(job) => job,
            StoredForm::Compact(_) => unreachable!("it was made whole above"),
        }
    }

    pub(crate) fn state(&self) -> JobState {
        match &self.form {
            StoredForm::Compact(compact) => compact.state(),
            StoredForm::Full(job) => job.state,
        }
    }

    /// The times that still decide what happens to the job.
    pub(crate) fn times(&self) -> JobTimes {
        let extensions = &self.spec().extensions;
        match &self.form {
            StoredForm::Compact(compact) => JobTimes {
                pause_end_ms: None,
                start_wall_ms: compact.start_wall_ms(),
                expires_wall_ms: extensions.expires.map(|time| time.wall_ms(compact.submitted_wall_ms)),
            },
            StoredForm::Full(job) => {
                let waits_for_first = job.attempts.is_empty() && !job.state.is_terminal();
                JobTimes {
                    pause_end_ms: job.not_before_ms,
                    start_wall_ms: job.not_before_wall_ms.filter(|_| waits_for_first),
                    expires_wall_ms: job.expires_wall_ms().filter(|_| waits_for_first),
                }
            }
        }
    }

    pub(crate) fn order(&self) -> u64 {
        match &self.form {
            StoredForm::Compact(compact) => compact.order,
            StoredForm::Full(job) => job.order,
        }
    }

    /// The specification. Its payload may be missing.
    pub(crate) fn spec(&self) -> &Arc<JobSpec> {
        match &self.form {
            StoredForm::Compact(compact) => &compact.spec,
            StoredForm::Full(job) => &job.spec,
        }
    }

    /// Copies the payload, so that it no longer keeps a larger buffer alive.
    pub(crate) fn unshare(&mut self) {
        match &mut self.form {
            StoredForm::Compact(CompactJob { payload: SharedPayload::Long(bytes), .. }) => {
                **bytes = Bytes::copy_from_slice(bytes)
            }
            StoredForm::Compact(_) => {}
            StoredForm::Full(job) => {
                let payload = Bytes::copy_from_slice(&job.spec.payload);
                Arc::make_mut(&mut Arc::make_mut(job).spec).payload = payload;
            }
        }
    }

    /// Size of the payload.
    pub(crate) fn payload_bytes(&self) -> usize {
        match &self.form {
            StoredForm::Compact(compact) => compact.payload.len(),
            StoredForm::Full(job) => job.spec.payload.len(),
        }
    }

    /// Size of the job for the limits of the queue.
    pub(crate) fn bytes(&self) -> u64 {
        match &self.form {
            StoredForm::Compact(compact) => compact.spec.weight_bytes() + compact.payload.len() as u64,
            StoredForm::Full(job) => bytes_of(job),
        }
    }
}

/// Shares the specifications of similar jobs to save memory. Remembers those of the newest jobs, without payload.
/// Sharing has no visible effect.
#[derive(Clone, Debug)]
pub(crate) struct SpecInterner {
    slots: Arc<Vec<Option<Arc<JobSpec>>>>,
}

impl Default for SpecInterner {
    fn default() -> Self {
        Self { slots: Arc::new(vec![None; SHARED_SPECS]) }
    }
}

impl SpecInterner {
    fn intern(&mut self, spec: &JobSpec) -> Arc<JobSpec> {
        let slot = slot_of(spec);
        if let Some(known) = self.slots[slot].as_ref().filter(|known| is_same(known, spec)) {
            return Arc::clone(known);
        }
        let shared = Arc::new(JobSpec { payload: Bytes::new(), ..spec.clone() });
        Arc::make_mut(&mut self.slots)[slot] = Some(Arc::clone(&shared));
        shared
    }
}

fn slot_of(spec: &JobSpec) -> usize {
    let names = spec.class.bytes().chain(spec.submitter.bytes()).chain(spec.extensions.user.bytes());
    let bytes = names.chain([spec.priority]);
    let hash = bytes.fold(0xCBF2_9CE4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3)
    });
    (hash >> 24) as usize % SHARED_SPECS
}

/// Returns true if two specifications differ at most in their payloads.
fn is_same(one: &JobSpec, other: &JobSpec) -> bool {
    // Destructured by name, so that the compiler reports a new field that is missing here.
    let JobSpec {
        class,
        payload: _,
        args,
        env,
        stdin,
        requires,
        cpu_milli,
        memory_bytes,
        priority,
        submitter,
        timeout_ms,
        max_attempts,
        max_lost,
        retry_base_ms,
        retry_max_ms,
        labels,
        if_unsatisfiable,
        extensions,
    } = one;
    *class == other.class
        && *args == other.args
        && *env == other.env
        && *stdin == other.stdin
        && *requires == other.requires
        && (*cpu_milli, *memory_bytes, *priority) == (other.cpu_milli, other.memory_bytes, other.priority)
        && *submitter == other.submitter
        && (*timeout_ms, *max_attempts, *max_lost) == (other.timeout_ms, other.max_attempts, other.max_lost)
        && (*retry_base_ms, *retry_max_ms) == (other.retry_base_ms, other.retry_max_ms)
        && *labels == other.labels
        && *if_unsatisfiable == other.if_unsatisfiable
        && *extensions == other.extensions
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::submit;

    fn spec(class: &str, payload: &'static str) -> JobSpec {
        JobSpec { payload: Bytes::from_static(payload.as_bytes()), ..submit::defaults(class) }
    }

    fn stored(spec: &JobSpec, interner: &mut SpecInterner) -> StoredJob {
        StoredJob::new((spec, interner), 7, 11, Revision { epoch: 0, index: 3, n: 1 }, (None, 5))
    }

    #[test]
    fn jobs_that_differ_in_their_payload_alone_share_the_rest_and_are_told_apart() {
        let mut interner = SpecInterner::default();
        let [one, two] = [spec("echo", "one"), spec("echo", "two")].map(|spec| stored(&spec, &mut interner));
        assert!(Arc::ptr_eq(one.spec(), two.spec()));
        assert_eq!(
            (&one.job(JobId(1)).spec.payload[..], &two.job(JobId(2)).spec.payload[..]),
            (&b"one"[..], &b"two"[..])
        );
        let extensions =
            protocol::JobExtensions { quiet_limit_ms: Some(9), ..protocol::JobExtensions::default() };
        let extended =
            stored(&JobSpec { extensions: extensions.clone(), ..spec("echo", "one") }, &mut interner);
        assert_eq!(
            (&extended.job(JobId(3)).spec.extensions, &one.job(JobId(1)).spec.extensions),
            (&extensions, &Default::default())
        );
        let other = stored(&JobSpec { max_attempts: 9, ..spec("echo", "one") }, &mut interner);
        assert_eq!((other.job(JobId(3)).spec.max_attempts, one.job(JobId(1)).spec.max_attempts), (9, 3));
    }

    #[test]
    fn a_job_comes_back_as_it_was_and_weighs_the_same_in_both_forms() {
        let mut interner = SpecInterner::default();
        let original = spec("echo", "payload");
        let mut compact = stored(&original, &mut interner);
        let (job, bytes) = (compact.job(JobId(1)), compact.bytes());
        assert_eq!((&*job.spec, job.order, job.submitted_wall_ms), (&original, 7, 11));
        assert!(
            compact.changed().is_none()
                && StoredJob::restore(Arc::clone(&job), &mut interner, None, 5).changed().is_none()
        );
        Arc::make_mut(compact.job_mut(JobId(1))).failures = 1;
        assert_eq!((compact.changed().map(|job| job.failures), compact.bytes()), (Some(1), bytes));
        // A job that has changed is restored in its full form.
        let failed = StoredJob::restore(compact.job(JobId(1)), &mut interner, None, 5);
        assert_eq!(failed.changed().map(|job| job.failures), Some(1));
    }

    #[test]
    fn jobs_seen_one_after_the_other_are_what_they_are_by_themselves() {
        let (mut interner, mut cache) = (SpecInterner::default(), SpecCache::default());
        let specs = [spec("echo", "one"), spec("echo", "two"), spec("sh", "three"), spec("echo", "")];
        for original in &specs {
            let one = stored(original, &mut interner);
            assert_eq!(*one.read(JobId(1), &mut cache), *one.job(JobId(1)), "{original:?}");
        }
        let mut changed = stored(&specs[0], &mut interner);
        Arc::make_mut(changed.job_mut(JobId(2))).failures = 1;
        // A job that is still borrowed does not change.
        let waiting = stored(&specs[1], &mut interner);
        let borrowed = waiting.read(JobId(1), &mut cache);
        assert_eq!(*changed.read(JobId(2), &mut cache), *changed.job(JobId(2)));
        assert_eq!(*stored(&specs[0], &mut interner).read(JobId(3), &mut cache).spec, specs[0]);
        assert_eq!(*borrowed, *waiting.job(JobId(1)));
    }

    #[test]
    fn a_delayed_job_is_compact_until_it_is_queued() {
        let mut interner = SpecInterner::default();
        let start = Some(protocol::StartTime::After(500));
        let extensions = protocol::JobExtensions { start, ..protocol::JobExtensions::default() };
        let mut delayed = stored(&JobSpec { extensions, ..spec("echo", "later") }, &mut interner);
        let job = delayed.job(JobId(1));
        assert_eq!((job.state, job.not_before_wall_ms), (JobState::Scheduled, Some(511)));
        assert_eq!((delayed.state(), delayed.times().start_wall_ms), (job.state, job.not_before_wall_ms));
        assert!(StoredJob::restore(job, &mut interner, None, 5).changed().is_none());
        let job = Arc::make_mut(delayed.job_mut(JobId(1)));
        (job.state, job.not_before_wall_ms) = (JobState::Queued, None);
        let queued = StoredJob::restore(delayed.job(JobId(1)), &mut interner, None, 5);
        assert_eq!((queued.state(), queued.times()), (JobState::Queued, JobTimes::default()));
    }

    #[test]
    fn a_waiting_job_is_small() {
        let bytes = size_of::<(JobId, StoredJob)>();
        assert!(bytes <= 96, "{bytes} bytes");
    }
}
