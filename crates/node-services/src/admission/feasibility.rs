//! Warning in the answer to a submission if no present node could ever run the job.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::Warning;
use master::ClusterView;
use protocol::{JobExtensions, JobSpec, NodeId, NodeLoad, submit};

use crate::NodeClient;
use crate::limits::UNHEARD_TIMEOUT;
use crate::node_client::cached_view::KnownNodes;

/// Most kinds of jobs that are checked in one batch.
const KINDS: usize = 100;

/// The parts of a job that decide which nodes could run it.
pub fn kind(spec: &JobSpec) -> impl Ord {
    let evaluation = spec.extensions.recodex.as_ref().map(|recodex| &recodex.headers);
    let protection = (spec.extensions.isolated, &spec.extensions.image, spec.extensions.packages.is_some());
    let folder = (&spec.extensions.workdir, &spec.extensions.workdir_id);
    let more = (&spec.extensions.resources, folder, evaluation);
    let names = (&spec.extensions.nodes, &spec.extensions.exclude_nodes);
    (&spec.class, &spec.requires, spec.cpu_milli, spec.memory_bytes, more, protection, names)
}

/// Nodes with accounts report what they lack for each of those.
fn kind_with_account<'a>(client: &NodeClient, spec: &'a JobSpec) -> impl Ord + use<'a> {
    (kind(spec), client.node.settings.accounts_group.as_ref().map(|_| spec.account()))
}

/// Returns why no present node could ever run this job. `None` if one could, or if the nodes are unknown.
pub async fn of_one(client: &NodeClient, spec: &JobSpec) -> Option<Warning> {
    let nodes = known_nodes(client, &[spec]).await?;
    let last = || nodes.last.lock();
    if let Some((known, warning)) = &*last()
        && kind_with_account(client, known) == kind_with_account(client, spec)
    {
        return warning.clone();
    }
    let warning = warn(client, &nodes, spec);
    let checked = JobSpec {
        requires: spec.requires.clone(),
        submitter: spec.submitter.clone(),
        cpu_milli: spec.cpu_milli,
        memory_bytes: spec.memory_bytes,
        extensions: JobExtensions {
            resources: spec.extensions.resources.clone(),
            workdir: spec.extensions.workdir.clone(),
            workdir_id: spec.extensions.workdir_id.clone(),
            isolated: spec.extensions.isolated,
            image: spec.extensions.image.clone(),
            packages: spec.extensions.packages.clone(),
            nodes: spec.extensions.nodes.clone(),
            exclude_nodes: spec.extensions.exclude_nodes.clone(),
            ..JobExtensions::default()
        },
        ..submit::defaults(&spec.class)
    };
    // The copy lacks the headers that an evaluation asks for, so it would match jobs that are no evaluations.
    if spec.extensions.recodex.is_none() {
        *last() = Some((checked, warning.clone()));
    }
    warning
}

/// Returns the first job of a batch that no present node could ever run, the reason, and how many more there are.
pub async fn of_batch(client: &NodeClient, specs: &[Arc<JobSpec>]) -> Option<Warning> {
    let first_jobs: Vec<&JobSpec> = specs.iter().take(KINDS).map(Arc::as_ref).collect();
    let nodes = known_nodes(client, &first_jobs).await?;
    let mut known = BTreeMap::new();
    let mut warned = Vec::new();
    for (position, spec) in specs.iter().enumerate() {
        let kind = kind_with_account(client, spec);
        if known.len() >= KINDS && !known.contains_key(&kind) {
            continue;
        }
        let warning = known.entry(kind).or_insert_with(|| warn(client, &nodes, spec));
        warned.extend(warning.as_ref().map(|warning| (position, warning.clone())));
    }
    let (position, first) = warned.first()?;
    let step = specs[*position].extensions.step.as_ref();
    let place = step.map_or_else(|| format!("[{position}]"), |step| format!("step {}", step.name));
    let mut warning = Warning { text: format!("{place}: {}", first.text), ..first.clone() };
    if warned.len() > 1 {
        warning.text += &format!("; and {} more jobs of this batch that none could", warned.len() - 1);
        warning.jobs = Some(warned.len() as u64);
    }
    Some(warning)
}

/// The nodes, after a short wait for missing reports if these decide whether any node could run the jobs.
async fn known_nodes(client: &NodeClient, specs: &[&JobSpec]) -> Option<Arc<KnownNodes>> {
    let nodes = Arc::clone(&client.recent_view().await?.nodes);
    if nodes.is_complete() || all_have_a_node(client, &nodes, specs) {
        return Some(nodes);
    }
    // Boxed to keep the future of every submission small; this branch is rare.
    let view = Box::pin(client.view_with_reports(UNHEARD_TIMEOUT)).await.ok()?;
    Some(Arc::new(KnownNodes::of(&view)))
}

fn all_have_a_node(client: &NodeClient, nodes: &KnownNodes, specs: &[&JobSpec]) -> bool {
    specs.iter().all(|spec| nodes.roster.iter().any(|node| is_able(client, nodes, node, spec)))
}

fn is_able(client: &NodeClient, nodes: &KnownNodes, node: &NodeLoad, spec: &JobSpec) -> bool {
    node.alive && node.has_reported() && warn_among(client, nodes, std::slice::from_ref(node), spec).is_none()
}

/// The present nodes that could run this job by what they have reported, or why there is none. Empty if the nodes are unknown.
pub async fn able_nodes(client: &NodeClient, spec: &JobSpec) -> Result<Vec<NodeId>, Box<Warning>> {
    let Ok(view) = client.view_with_reports(UNHEARD_TIMEOUT).await else { return Ok(Vec::new()) };
    let nodes = KnownNodes::of(&view);
    if !nodes.is_complete() {
        return Ok(Vec::new());
    }
    if let Some(warning) = warn(client, &nodes, spec) {
        return Err(Box::new(warning));
    }
    let able = nodes.roster.iter().filter(|node| is_able(client, &nodes, node, spec));
    Ok(able.map(|node| node.id).collect())
}

fn warn(client: &NodeClient, nodes: &KnownNodes, spec: &JobSpec) -> Option<Warning> {
    warn_among(client, nodes, &nodes.roster, spec)
}

fn warn_among(
    client: &NodeClient,
    nodes: &KnownNodes,
    roster: &[NodeLoad],
    spec: &JobSpec,
) -> Option<Warning> {
    let settings = &client.node.settings;
    let name = |id: NodeId| nodes.names.get(&id).cloned().unwrap_or_else(|| id.to_string());
    let cluster = ClusterView {
        roster,
        leader: nodes.leader,
        runs_jobs: settings.runs_jobs,
        policy: settings.policy,
        name: &name,
    };
    let reason = master::placement_warning(spec, &cluster)?;
    Some(Warning::unsatisfiable(reason.code, reason.text))
}
