//! Sentences that explain where a job stands. Each is derived from the roster and the ledger alone.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::recodex::{CLASS, Evaluation};
use protocol::{
    AttemptState, FailureReason, Job, JobSpec, JobState, NodeId, NodeLoad, Outcome, PlacementReason,
    RetryRule, Unprotected,
};
use text::{text_of_milli, text_of_time};

use super::explain::{ClusterView, NodeAssessment};
use super::explain_closed;
use super::explain_failures::very_folder_text;
use super::explain_lifetime::is_avoided;
use super::{
    Obstacle, Policy, Resource, RunsJobs, Shortage, could_ever, has_header, reservations, suits_offer,
};
use crate::ledger::Ledger;

/// Most nodes that one sentence names.
const NAMED: usize = 3;

/// Explains why a running job is on its node. Which nodes could run the job, and how busy they are, is the current
/// state; the recorded reason is from the time of the assignment.
pub(super) fn running_text(
    job: &Job,
    node: NodeId,
    assessments: &[NodeAssessment<'_>],
    cluster: &ClusterView<'_>,
) -> String {
    let name = (cluster.name)(node);
    if assessments.iter().any(|one| one.node.id == node && !one.node.alive) {
        return format!("was given to {name}, which has not been heard within the liveness");
    }
    let able: Vec<&NodeAssessment<'_>> = assessments
        .iter()
        .filter(|one| one.node.id == node || (one.node.alive && could_ever(&job.spec, one.node)))
        .filter(|one| one.node.id == node || !is_ruled_out(one))
        .collect();
    let others: Vec<String> = able
        .iter()
        .filter(|one| one.node.id != node)
        .map(|one| format!("{} {}", (cluster.name)(one.node.id), one.score))
        .collect();
    if others.is_empty() {
        return format!("runs on {name} because it is the only present node that could run it");
    }
    if cluster.policy == Policy::Multi {
        return format!(
            "runs on {name} because it was its turn among the {} nodes that could run it (policy multi)",
            able.len()
        );
    }
    let score = able.iter().find(|one| one.node.id == node).map_or(0, |one| one.score);
    format!(
        "runs on {name} because {} when attempt {} was given out; {} nodes could run it, scores now: {name} {score}, {}",
        placement_reason(job),
        job.attempts.len(),
        able.len(),
        listed(&others)
    )
}

/// The recorded reason for the placement. Without one, the general rule.
fn placement_reason(job: &Job) -> String {
    match job.current().and_then(|attempt| attempt.details.placement) {
        None => "it was the least busy of those with room".to_string(),
        Some(PlacementReason::Only) => "only it had room".to_string(),
        Some(PlacementReason::LeastLoaded { candidates: count, score }) => {
            format!("it was the least busy of {count} with room, score {score},")
        }
        Some(PlacementReason::Prefetched { .. }) => {
            "none had room, and here it would begin the soonest".to_string()
        }
        Some(PlacementReason::RoundRobin { .. }) => "its turn had come".to_string(),
        Some(PlacementReason::Fullest { candidates }) => {
            format!("large jobs needed empty nodes, and it was the fullest of {candidates} with room")
        }
        Some(PlacementReason::HasInputs { .. }) => "it had the job's large input files".to_string(),
        Some(PlacementReason::MostTime { candidates }) => {
            format!("it had the most time left of {candidates} with room")
        }
    }
}

/// Returns true if the node does not get the job, whatever slots are free.
fn is_ruled_out(assessment: &NodeAssessment<'_>) -> bool {
    assessment.obstacles.contains(&Obstacle::Leads)
        || is_without_command(assessment)
        || is_avoided(assessment)
        || assessment.obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::Paused | Obstacle::Failed))
}

/// Returns true if the job is not tried on the node again.
fn is_without_command(assessment: &NodeAssessment<'_>) -> bool {
    assessment.obstacles.contains(&Obstacle::NoCommand)
}

/// Adds to the explanation of an open job on which nodes it is not tried again.
pub(super) fn with_excluded(text: String, excluded: &[NodeId], cluster: &ClusterView<'_>) -> String {
    let names: Vec<String> = excluded.iter().map(|node| (cluster.name)(*node)).collect();
    format!("{text}; it is not tried again on {}, where its command could not be run", listed(&names))
}

/// Explains why a job failed, and why it was not tried again if its own rule would have allowed that.
pub(super) fn failed_text(job: &Job) -> String {
    if let Some(error) = job.dependency_error().or_else(|| job.command_error()) {
        return format!("has failed: {error}");
    }
    let reason = job.reason.map_or("unknown", |reason| reason.name());
    if let Some(advice) = explain_closed::advice_of_failure(job) {
        return format!("has failed: {reason}; {advice}");
    }
    let is_retried = |outcome: &&Arc<Outcome>| {
        let rule = job.spec.extensions.retry.clone().unwrap_or_else(RetryRule::default_rule);
        let has_more = job.failures < job.spec.max_attempts && !job.spec.extensions.at_most_once;
        has_more && rule.covers(FailureReason::Exit, outcome.exit_code)
    };
    match job.result.as_ref().filter(is_retried) {
        Some(outcome) if outcome.is_over_limit() => {
            format!("has failed: {reason}; its output files would be too large in each further attempt")
        }
        Some(outcome) if outcome.lacks_command() => {
            format!(
                "has failed: {reason}; its command could not be run, and no other node was left to try it"
            )
        }
        _ => format!("has failed: {reason}"),
    }
}

/// Explains what a queued job waits for.
pub(super) fn queued_text(
    spec: &JobSpec,
    assessments: &[NodeAssessment<'_>],
    cluster: &ClusterView<'_>,
) -> String {
    if let Some(reason) = unservable_text(spec, cluster) {
        return reason;
    }
    let able: Vec<&NodeAssessment<'_>> = assessments
        .iter()
        .filter(|one| one.node.alive && !one.node.offer.draining && could_ever(spec, one.node))
        .filter(|one| !is_ruled_out(one))
        .collect();
    let name = |one: &&NodeAssessment<'_>| (cluster.name)(one.node.id);
    if able.is_empty() && assessments.iter().any(is_without_command) {
        return "no other node is there that could run it".to_string();
    }
    if able.is_empty() {
        let unknown = cluster.roster.iter().filter(|node| node.alive && !node.has_reported());
        let names: Vec<String> = unknown.map(|node| (cluster.name)(node.id)).collect();
        if names.is_empty() {
            return "what the nodes can do has not been heard yet".to_string();
        }
        return format!("no other node could run it, and not heard yet is what {} can do", listed(&names));
    }
    if let [one] = able.as_slice() {
        let lines: Vec<String> = one.obstacles.iter().map(|obstacle| obstacle.line().text).collect();
        return format!("only {} could run it, and there {}", name(one), lines.join("; "));
    }
    let subject = format!("the {} nodes that could run it", able.len());
    let slots: Option<u32> = able.iter().map(|one| full_slots(one)).sum();
    if let Some(slots) = slots {
        return format!("all {slots} slots of {subject} are in use");
    }
    let shortages: Vec<Shortage<'_>> = able.iter().filter_map(|one| first_shortage(one)).collect();
    if let Some(most) = shortages.iter().max_by_key(|shortage| shortage.available)
        && shortages.len() == able.len()
        && shortages.iter().all(|shortage| shortage.resource == most.resource)
    {
        let (resource, wanted, available) =
            (most.resource, most.resource.amount(most.wanted), most.resource.amount(most.available));
        return format!(
            "asks for {wanted}{}, and of {subject} none has more left than {available}",
            resource.unit()
        );
    }
    let each = able.iter().map(|one| match one.obstacles.first() {
        Some(obstacle) => format!("{}: {}", name(one), obstacle.line().text),
        None => name(one),
    });
    let each: Vec<String> = each.collect();
    format!("none of {subject} has room: {}", joined(&each, "; ", "; "))
}

/// The number of slots if full slots are the node's only obstacle.
fn full_slots(assessment: &NodeAssessment<'_>) -> Option<u32> {
    match assessment.obstacles.as_slice() {
        [Obstacle::Slots { used, total }] if used == total => Some(*total),
        _ => None,
    }
}

fn first_shortage<'a>(assessment: &NodeAssessment<'a>) -> Option<Shortage<'a>> {
    match assessment.obstacles.as_slice() {
        [Obstacle::Short(shortage)] => Some(*shortage),
        _ => None,
    }
}

/// Explains why no present node could ever run the job. Returns `None` if one could, or if this is not known.
pub(super) fn unservable_text(spec: &JobSpec, cluster: &ClusterView<'_>) -> Option<String> {
    let takes = |node: &&NodeLoad| {
        let leads = cluster.runs_jobs == RunsJobs::Never && Some(node.id) == cluster.leader;
        !leads || node.offer.workers_for(&spec.class) > 0 || node.offer.can_run(spec)
    };
    let nodes: Vec<&NodeLoad> = cluster.roster.iter().filter(takes).collect();
    let able: Vec<&NodeLoad> = nodes.iter().copied().filter(|node| could_ever(spec, node)).collect();
    let is_present = |node: &&NodeLoad| node.alive && !node.offer.draining;
    if cluster.roster.is_empty()
        || able.iter().any(is_present)
        || nodes.iter().any(|node| node.alive && !node.has_reported())
    {
        return None;
    }
    if !able.is_empty() {
        let how = |node: &&NodeLoad| match node.offer.missing_resource() {
            _ if !node.alive => "silent".to_string(),
            Some(lacks) => format!("lacks {lacks}"),
            None => "draining".to_string(),
        };
        let names: Vec<String> =
            able.iter().map(|node| format!("{} ({})", (cluster.name)(node.id), how(node))).collect();
        return Some(format!("only {} could run it", listed(&names)));
    }
    let present: Vec<&NodeLoad> = nodes.into_iter().filter(|node| node.alive).collect();
    explain_closed::waiting_text(spec, &present, cluster).or_else(|| Some(unmet_requirement(spec, &present)))
}

/// The requirement that no present node meets.
fn unmet_requirement(spec: &JobSpec, present: &[&NodeLoad]) -> String {
    if present.is_empty() {
        return "no node that runs jobs is present".to_string();
    }
    if let Some(evaluation) = &spec.extensions.recodex {
        return match present.iter().any(|node| !node.offer.pools.is_empty()) {
            true => format!("no worker of ReCodEx that is there has {}", headers(evaluation)),
            false => "no worker of ReCodEx is there".to_string(),
        };
    }
    let allowed: Vec<&NodeLoad> =
        present.iter().copied().filter(|node| spec.allows_node(&node.offer)).collect();
    let names = &spec.extensions.nodes;
    if allowed.is_empty() {
        return match names.iter().all(|name| spec.extensions.exclude_nodes.contains(name)) {
            true => "it excludes every node that it could run on".to_string(),
            false => {
                format!("no present node is named {}; `understudy nodes` lists them", names.join(" or "))
            }
        };
    }
    let text = unmet_among(spec, &allowed);
    if allowed.len() < present.len() { format!("of the nodes that it allows, {text}") } else { text }
}

/// The requirement that none of these nodes meets, all of which the job allows.
fn unmet_among(spec: &JobSpec, present: &[&NodeLoad]) -> String {
    let class = &spec.class;
    let serving: Vec<&NodeLoad> = present.iter().copied().filter(|node| node.offer.serves(class)).collect();
    if serving.is_empty() {
        let is_recodex = class == CLASS && present.iter().any(|node| !node.offer.pools.is_empty());
        if is_recodex {
            return format!("jobs of class {class} come from front ends of ReCodEx alone");
        }
        let same = |known: &&str| known.eq_ignore_ascii_case(class.trim());
        let suggestion = present.iter().flat_map(|node| node.offer.served_classes()).find(same);
        let suggestion = suggestion.map_or_else(String::new, |known| format!("; did you mean {known}?"));
        return format!("no present node serves class {class}{suggestion}");
    }
    let lacking =
        |(name, wanted): &(&String, &String)| !serving.iter().any(|n| has_header(&n.offer, name, wanted));
    if let Some((name, wanted)) = spec.requires.iter().find(lacking) {
        let header =
            if wanted == "*" { format!("any header {name}") } else { format!("the header {name}={wanted}") };
        return format!("no present node that serves class {class} carries {header}");
    }
    if let Some(folder) = &spec.extensions.workdir
        && serving.iter().all(|node| node.offer.lacks_folder(folder))
    {
        return format!("no present node that serves class {class} has the folder {folder}");
    }
    if let Some(text) = very_folder_text(spec, &serving) {
        return text;
    }
    if let Some(folder) = serving.iter().find_map(|node| node.offer.hung_folder(spec))
        && serving.iter().all(|node| !suits_offer(spec, node))
    {
        return format!("no present node that serves class {class} can use {folder} now");
    }
    if serving.iter().all(|node| node.offer.lacking_secret(spec).is_some()) {
        return format!(
            "no present node that serves class {class} has the key of its secrets (secrets.key_file)"
        );
    }
    if let Some(text) = unprotected_text(spec, &serving).or_else(|| lacking_file_text(spec, &serving)) {
        return text;
    }
    let suited: Vec<&NodeLoad> = serving.into_iter().filter(|node| suits_offer(spec, node)).collect();
    let required = if spec.requires.is_empty() { "" } else { " and carries what it requires" };
    let subject = format!("no present node that serves class {class}{required}");
    if suited.is_empty() {
        return format!("{subject} has a slot");
    }
    let most_of = |index: usize| {
        suited.iter().filter_map(|node| reservations(spec, node).nth(index)).map(|(_, _, total)| total).max()
    };
    let requested: Vec<(Resource<'_>, u64)> = suited
        .iter()
        .take(1)
        .flat_map(|node| reservations(spec, node))
        .map(|(resource, wanted, _)| (resource, wanted))
        .collect();
    for (index, (resource, wanted)) in requested.iter().enumerate() {
        let most = most_of(index).unwrap_or(0);
        if *wanted > most {
            let (wanted, most, unit) = (resource.amount(*wanted), resource.amount(most), resource.unit());
            return format!("it asks for {wanted}{unit}, and {subject} has more than {most}");
        }
    }
    let all: Vec<String> = requested
        .iter()
        .filter(|(_, wanted)| *wanted > 0)
        .map(|(resource, wanted)| format!("{}{}", resource.amount(*wanted), resource.unit()))
        .collect();
    format!("{subject} has all that it asks for: {}", listed(&all))
}

/// Explains why none of these nodes can protect the job. `None` if one can.
fn unprotected_text(spec: &JobSpec, serving: &[&NodeLoad]) -> Option<String> {
    let working =
        serving.iter().filter(|node| node.offer.slots > 0 || node.offer.workers_for(&spec.class) > 0);
    let reasons: Vec<_> = working.map(|node| node.offer.unprotected(spec)).collect::<Option<_>>()?;
    let lacking = match &spec.extensions.image {
        _ if reasons.is_empty() => return None,
        _ if reasons.contains(&Unprotected::Attached) => {
            "can protect it: attached workers are not isolated".to_string()
        }
        // These nodes lack nothing else of what protects the job.
        _ if reasons.contains(&Unprotected::Uv) => {
            let others = if reasons.iter().all(|why| *why == Unprotected::Uv) { "" } else { "suits it and " };
            format!(
                "{others}has the program uv, which installs packages; on a node, run `pipx install uv` as the node's user, \
                 or put uv into the node's PATH. The node needs no restart"
            )
        }
        _ if reasons.contains(&Unprotected::AttachedWithPackages) => {
            "can install its packages: attached workers install none".to_string()
        }
        Some(name) if reasons.contains(&Unprotected::Image(name)) => {
            let isolates = if spec.extensions.isolated { "isolates jobs and " } else { "" };
            format!("{isolates}has the image {name} (setting worker.images)")
        }
        _ => "isolates jobs (setting isolation.enabled)".to_string(),
    };
    Some(format!("no present node that serves class {} {lacking}", spec.class))
}

fn headers(evaluation: &Evaluation) -> String {
    let headers: Vec<String> =
        evaluation.headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
    listed(&headers)
}

/// Explains that a job is held, and what else it waits for.
pub(super) fn held_text(job: &Job, ledger: &Ledger, wall_ms: u64) -> String {
    let held = format!("is held, and does not start before `understudy release {}`", job.id);
    match job.state {
        JobState::Scheduled => format!("{held}; apart from that: {}", delayed_text(job, wall_ms)),
        JobState::Blocked => format!("{held}; apart from that: {}", blocked_text(job, ledger)),
        _ => held,
    }
}

/// Explains what a scheduled job waits for, and for how long.
pub(super) fn delayed_text(job: &Job, wall_ms: u64) -> String {
    let Some(last) = job.attempts.last() else {
        return format!("starts at {}", text_of_time(job.not_before_wall_ms.unwrap_or(0)));
    };
    let left_ms = job.not_before_wall_ms.unwrap_or(0).saturating_sub(wall_ms);
    // Rounded up to tenths of a second.
    let until = match left_ms.div_ceil(100) * 100 {
        0 => "is over".to_string(),
        left_ms => format!("ends in {}s", text_of_milli(left_ms)),
    };
    let number = last.number;
    let how = match (last.state, last.reason) {
        (AttemptState::Failed, Some(reason)) => format!("failed ({})", reason.name()),
        (AttemptState::Lost, _) => "was lost with its worker".to_string(),
        (state, _) => format!("is {}", state.name()),
    };
    format!("waits: attempt {number} {how}, and the pause before the next one {until}")
}

/// Explains for which jobs a blocked job waits.
pub(super) fn blocked_text(job: &Job, ledger: &Ledger) -> String {
    let parents = ledger.parents(&job.spec.extensions.after).filter(|parent| parent.ended.is_none());
    let steps = ledger.awaited_steps(&job.spec).map(|step| format!("the step {}", step.name));
    let parents: Vec<String> =
        parents.map(|parent| format!("{} to {}", parent.job, parent.on.verb())).chain(steps).collect();
    let start =
        job.not_before_wall_ms.map(|start_ms| format!("starts at {} or later", text_of_time(start_ms)));
    match (parents.as_slice(), start) {
        ([], Some(start)) => format!("the jobs that it waited for have ended; {start}"),
        ([], None) if job.spec.extensions.needs_resolution() => {
            "waits while the leader collects its inputs; the leader's log names any obstacle".to_string()
        }
        ([], None) => "waits: the jobs before it have ended just now".to_string(),
        (_, Some(start)) => format!("waits for {}; {start}", listed(&parents)),
        (_, None) => format!("waits for {}", listed(&parents)),
    }
}

/// Joins names to a readable list and shortens long ones.
pub(super) fn listed(names: &[String]) -> String {
    joined(names, ", ", " and ")
}

fn joined(items: &[String], between: &str, before_last: &str) -> String {
    match items {
        [] => String::new(),
        [item] => item.clone(),
        all if all.len() > NAMED => {
            format!("{}{before_last}{} more", all[..NAMED].join(between), all.len() - NAMED)
        }
        [before @ .., last] => format!("{}{before_last}{last}", before.join(between)),
    }
}

impl Resource<'_> {
    /// Identifier for programs.
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Named(_) => "resources",
        }
    }

    /// An amount of this resource in readable form.
    fn amount(self, amount: u64) -> String {
        match self {
            Self::Cpu | Self::Named(_) => text_of_milli(amount),
            Self::Memory => text::text_of_bytes(amount),
        }
    }

    /// The unit that follows an amount.
    fn unit(self) -> String {
        match self {
            Self::Cpu => " cores".to_string(),
            Self::Memory => " of memory".to_string(),
            Self::Named(name) => format!(" {name}"),
        }
    }
}

impl Shortage<'_> {
    pub(super) fn text(&self) -> String {
        let Self { resource, wanted, available, total } = *self;
        let (wanted_text, available, total_text, unit) =
            (resource.amount(wanted), resource.amount(available), resource.amount(total), resource.unit());
        if total == 0 && !matches!(resource, Resource::Named(_)) {
            let what = if resource == Resource::Cpu { "cores" } else { "memory" };
            format!("leaves the {what} of its machine to another node, {wanted_text} asked for")
        } else if wanted > total {
            format!("has {total_text}{unit}, {wanted_text} asked for")
        } else {
            format!("{available} of {total_text}{unit} left, {wanted_text} asked for")
        }
    }
}

/// Names a stored input that none of these nodes can get.
fn lacking_file_text(spec: &JobSpec, serving: &[&NodeLoad]) -> Option<String> {
    spec.extensions.needed_files().find_map(|file| {
        let lacks: Option<Vec<_>> = serving.iter().map(|node| node.offer.file_lack(file.sum)).collect();
        let name = file.shown_name();
        Some(match lacks?.contains(&protocol::FileLack::Missing) {
            true => format!("no present node has {name}; the job starts when one returns, or when the same content is sent again"),
            false => format!("no present node that serves class {} has room for {name}", spec.class),
        })
    })
}
