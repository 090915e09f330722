//! Writes the common payload and `private_env` of a batch once, in messages, in the log and in snapshots.
//!
//! A job that has such a value is marked, and the value is never empty. So in a sequence of jobs, a mark with an empty value can stand
//! for the value of the last marked job. Jobs without marks keep the bytes of earlier levels.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serializer};

use crate::job::JobSpec;
use crate::job_extensions::private_env::PrivateEnv;

/// The level of the cluster from which a batch can have common fields.
pub const LEVEL: u16 = 3;

/// The values that jobs share.
#[derive(Debug, Default)]
pub struct SharedValues {
    pub(crate) payload: Bytes,
    pub(crate) private_env: Option<PrivateEnv>,
}

impl SharedValues {
    /// The next job of a sequence as it is written. `None`: as it is.
    pub fn shorten(&mut self, job: &JobSpec) -> Option<JobSpec> {
        let (payload, private_env) = self.repeats(job);
        let mut short = (payload || private_env).then(|| job.clone())?;
        if payload {
            short.payload = Bytes::new();
        }
        short.extensions.private_env.take_if(|_| private_env);
        Some(short)
    }

    /// The bytes that [`Self::shorten`] would leave out.
    pub(crate) fn repeated_bytes(&mut self, job: &JobSpec) -> u64 {
        let (payload, private_env) = self.repeats(job);
        let of_env = self.private_env.as_ref().filter(|_| private_env).map_or(0, PrivateEnv::bytes);
        (of_env + if payload { self.payload.len() } else { 0 }) as u64
    }

    /// Completes the next job of a sequence that was read.
    pub fn complete(&mut self, job: &mut Arc<JobSpec>) {
        if job.extensions.shares_payload && job.payload.is_empty() {
            Arc::make_mut(job).payload = self.payload.clone();
        }
        if job.extensions.shares_private_env && job.extensions.private_env.is_none() {
            Arc::make_mut(job).extensions.private_env.clone_from(&self.private_env);
        }
        self.repeats(job);
    }

    /// Remembers the shared values of a job. Returns whether its payload and its `private_env` are the ones before.
    fn repeats(&mut self, job: &JobSpec) -> (bool, bool) {
        use core::mem::replace;
        let (payload, env) = (&job.payload, &job.extensions.private_env);
        let is_same = |before: Bytes| core::ptr::eq(&before[..], &payload[..]) || before == *payload;
        (
            job.extensions.shares_payload && is_same(replace(&mut self.payload, payload.clone())),
            job.extensions.shares_private_env && replace(&mut self.private_env, env.clone()) == *env,
        )
    }
}

pub(crate) fn serialize<S: Serializer>(jobs: &[Arc<JobSpec>], serializer: S) -> Result<S::Ok, S::Error> {
    use serde::ser::SerializeSeq as _;
    let (mut sequence, mut shared) = (serializer.serialize_seq(Some(jobs.len()))?, SharedValues::default());
    for job in jobs {
        sequence.serialize_element(shared.shorten(job).as_ref().unwrap_or(job))?;
    }
    sequence.end()
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Arc<JobSpec>>, D::Error> {
    let (mut jobs, mut shared) = (Vec::deserialize(deserializer)?, SharedValues::default());
    jobs.iter_mut().for_each(|job| shared.complete(job));
    Ok(jobs)
}
