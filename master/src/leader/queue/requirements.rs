//! What makes waiting jobs alike for the queue.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{JobQueue, QueuedJob, RequirementsEntry, Subgroup, starts_at_once};
use crate::leader::feasibility::nodes_without_command;
use crate::leader::placement::nodes_that_lost;
use protocol::secret::SecretName;
use protocol::workdir_id::WorkdirId;
use protocol::{Job, JobId, JobSpec, KeyLimits, NodeId};

/// Everything that decides on which nodes a job may run, and whether it may start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Requirements {
    class: String,
    requires: BTreeMap<String, String>,
    cpu_milli: u32,
    memory_bytes: u64,
    /// The job is not prefetched ([`starts_at_once`]).
    starts_at_once: bool,
    resources: BTreeMap<String, u64>,
    /// See [`timeout_class`].
    timeout: Option<u32>,
    workdir: Option<String>,
    workdir_id: Option<Arc<WorkdirId>>,
    isolated: bool,
    image: Option<String>,
    has_packages: bool,
    nodes: Vec<String>,
    exclude_nodes: Vec<String>,
    /// Stored inputs, which a node may lack.
    files: Vec<u64>,
    /// Secrets, which a node may be unable to decrypt.
    secrets: Vec<SecretName>,
    pub(super) key_limits: Option<KeyLimits>,
    /// Headers that an evaluation requires of its worker, sorted.
    evaluation: Option<Vec<(String, String)>>,
    tried_on: TriedNodes,
    pub(super) subgroup: Subgroup,
}

/// Where earlier attempts of a job went wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TriedNodes {
    without_command: Vec<NodeId>,
    lost: Vec<NodeId>,
    /// A chunk in a later round, which needs files that no other job does. Its id stands for them, because the job drops them when it
    /// ends, and must still be found in the queue then.
    carrier: Option<JobId>,
}

impl TriedNodes {
    pub(super) fn of(job: &Job) -> Self {
        let has_had_round = job.attempts.iter().any(|attempt| attempt.details.items.is_some());
        let carrier = has_had_round.then_some(job.id);
        Self { without_command: nodes_without_command(job), lost: nodes_that_lost(job), carrier }
    }
}

impl Requirements {
    pub(super) fn of(spec: &JobSpec, tried_on: TriedNodes) -> Self {
        Self {
            class: spec.class.clone(),
            requires: spec.requires.clone(),
            cpu_milli: spec.cpu_milli,
            memory_bytes: spec.memory_bytes,
            starts_at_once: starts_at_once(spec),
            resources: spec.extensions.resources.clone(),
            timeout: timeout_class(spec.timeout_ms),
            workdir: spec.extensions.workdir.clone(),
            workdir_id: spec.extensions.workdir_id.clone(),
            isolated: spec.extensions.isolated,
            image: spec.extensions.image.clone(),
            has_packages: spec.extensions.packages.is_some(),
            nodes: spec.extensions.nodes.clone(),
            exclude_nodes: spec.extensions.exclude_nodes.clone(),
            files: spec.extensions.stored_files.iter().map(|file| file.sum.short()).collect(),
            key_limits: spec.extensions.limits.clone(),
            secrets: secrets_of(spec).collect(),
            evaluation: spec.extensions.recodex.as_ref().map(|evaluation| {
                let mut headers = evaluation.headers.clone();
                headers.sort();
                headers
            }),
            tried_on,
            subgroup: Subgroup::default(),
        }
    }

    /// Returns true if these are the requirements of the job. Always false for evaluations.
    pub(super) fn is_of(&self, spec: &JobSpec, nodes: &TriedNodes) -> bool {
        // Destructured by name, so that the compiler reports a new field that is missing here.
        let Self {
            class,
            requires,
            cpu_milli,
            memory_bytes,
            starts_at_once: at_once,
            resources,
            timeout,
            workdir,
            workdir_id,
            isolated,
            image,
            has_packages,
            nodes: wanted_nodes,
            exclude_nodes,
            files,
            secrets,
            key_limits,
            evaluation,
            tried_on,
            subgroup,
        } = self;
        (evaluation.is_none() && spec.extensions.recodex.is_none())
            && *class == spec.class
            && (*cpu_milli, *memory_bytes) == (spec.cpu_milli, spec.memory_bytes)
            && *at_once == starts_at_once(spec)
            && *requires == spec.requires
            && *resources == spec.extensions.resources
            && *timeout == timeout_class(spec.timeout_ms)
            && *workdir == spec.extensions.workdir
            && *workdir_id == spec.extensions.workdir_id
            && (*isolated, image) == (spec.extensions.isolated, &spec.extensions.image)
            && *has_packages == spec.extensions.packages.is_some()
            && (wanted_nodes, exclude_nodes) == (&spec.extensions.nodes, &spec.extensions.exclude_nodes)
            && files.iter().copied().eq(spec.extensions.stored_files.iter().map(|file| file.sum.short()))
            && *key_limits == spec.extensions.limits
            && secrets.iter().cloned().eq(secrets_of(spec))
            && tried_on == nodes
            && *subgroup == Subgroup::default()
    }
}

impl JobQueue {
    /// Returns the number of the job's requirements and registers new ones. The caller then adds the job to a group.
    pub(super) fn requirements_id_of(&mut self, QueuedJob { spec, tried_on }: QueuedJob<'_>) -> u64 {
        // Most jobs have the newest requirements. Comparing with those first avoids building a copy.
        if let Some((number, newest)) = self.requirements.last_key_value()
            && newest.requirements.is_of(spec, &tried_on)
        {
            return *number;
        }
        self.register(Requirements::of(spec, tried_on))
    }

    pub(super) fn register(&mut self, requirements: Requirements) -> u64 {
        if let Some(number) = self.requirements_ids.get(&requirements) {
            return *number;
        }
        let requirements = Arc::new(requirements);
        self.last_requirements_id += 1;
        self.requirements.insert(
            self.last_requirements_id,
            RequirementsEntry { requirements: Arc::clone(&requirements), groups: 0 },
        );
        self.requirements_ids.insert(requirements, self.last_requirements_id);
        self.last_requirements_id
    }
}

/// The time limit decides on backfill, and on ephemeral nodes. It counts by powers of two, so that jobs with many different limits
/// form few groups.
pub(crate) fn timeout_class(timeout_ms: Option<u64>) -> Option<u32> {
    timeout_ms?.checked_ilog2()
}

fn secrets_of(spec: &JobSpec) -> impl Iterator<Item = SecretName> {
    spec.extensions.secrets.iter().map(|name| SecretName::new(&spec.submitter, name))
}
