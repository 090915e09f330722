//! Writes the common payload, `private_env` and `packages` of a batch once, in messages, in the log and in snapshots.
//!
//! A job that has such a value is marked, and the value is never empty. So in a sequence of jobs, a mark with an empty value can stand
//! for the value of the last marked job. Jobs without marks keep the bytes of earlier levels.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serializer};

use crate::job::JobSpec;
use crate::job_extensions::private_env::PrivateEnv;
use crate::packages::Packages;

/// The level of the cluster from which a batch can have common fields.
pub const LEVEL: u16 = 3;

/// The values that jobs share.
#[derive(Debug, Default)]
pub struct SharedValues {
    pub(crate) payload: Bytes,
    pub(crate) private_env: Option<PrivateEnv>,
    pub(crate) packages: Option<Arc<Packages>>,
}

/// Which values of a job are those of the job before.
struct Repeated {
    payload: bool,
    private_env: bool,
    packages: bool,
}

impl SharedValues {
    /// The next job of a sequence as it is written. `None`: as it is.
    pub fn shorten(&mut self, job: &JobSpec) -> Option<JobSpec> {
        let Repeated { payload, private_env, packages } = self.repeats(job);
        let mut short = (payload || private_env || packages).then(|| job.clone())?;
        if payload {
            short.payload = Bytes::new();
        }
        short.extensions.private_env.take_if(|_| private_env);
        short.extensions.packages.take_if(|_| packages);
        Some(short)
    }

    /// The bytes that [`Self::shorten`] would leave out.
    pub(crate) fn repeated_bytes(&mut self, job: &JobSpec) -> u64 {
        let Repeated { payload, private_env, packages } = self.repeats(job);
        let of_env = self.private_env.as_ref().filter(|_| private_env).map_or(0, PrivateEnv::bytes);
        let of_packages = self.packages.as_ref().filter(|_| packages).map_or(0, |one| one.weight_bytes());
        (of_env + of_packages + if payload { self.payload.len() } else { 0 }) as u64
    }

    /// Completes the next job of a sequence that was read.
    pub fn complete(&mut self, job: &mut Arc<JobSpec>) {
        if job.extensions.shares_payload && job.payload.is_empty() {
            Arc::make_mut(job).payload = self.payload.clone();
        }
        if job.extensions.shares_private_env && job.extensions.private_env.is_none() {
            Arc::make_mut(job).extensions.private_env.clone_from(&self.private_env);
        }
        if job.extensions.shares_packages && job.extensions.packages.is_none() {
            Arc::make_mut(job).extensions.packages.clone_from(&self.packages);
        }
        self.repeats(job);
    }

    /// Remembers the shared values of a job.
    fn repeats(&mut self, job: &JobSpec) -> Repeated {
        use core::mem::replace;
        let (payload, env, packages) = (&job.payload, &job.extensions.private_env, &job.extensions.packages);
        let is_same = |before: Bytes| core::ptr::eq(&before[..], &payload[..]) || before == *payload;
        Repeated {
            payload: job.extensions.shares_payload && is_same(replace(&mut self.payload, payload.clone())),
            private_env: job.extensions.shares_private_env
                && replace(&mut self.private_env, env.clone()) == *env,
            packages: job.extensions.shares_packages
                && replace(&mut self.packages, packages.clone()) == *packages,
        }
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
