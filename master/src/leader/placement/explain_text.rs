//! Sentences that explain where a job stands. Each is derived from the roster and the ledger alone.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::recodex::{CLASS, Evaluation};
use protocol::why::WhyCode;
use protocol::{
    AttemptState, FailureReason, Job, JobSpec, JobState, NodeId, NodeLoad, Outcome, RetryRule, Unprotected,
};
use text::{text_of_milli, text_of_time};

use super::explain::{ClusterView, Explanation, NodeAssessment};
use super::explain_closed;
use super::explain_failures::{silent_remark, very_folder_text};
use super::explain_lifetime::is_avoided;
use super::{Obstacle, Resource, RunsJobs, Shortage, could_ever, has_header, reservations, suits_offer};
use crate::ledger::Ledger;

/// Most nodes that one sentence names.
const NAMED: usize = 3;
const NAMED_CLASSES: usize = 12;

/// Returns true if the node does not get the job, whatever slots are free.
pub(super) fn is_ruled_out(assessment: &NodeAssessment<'_>) -> bool {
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
) -> Explanation {
    if let Some(reason) = unservable_text(spec, cluster) {
        return reason;
    }
    let able: Vec<&NodeAssessment<'_>> = assessments
        .iter()
        .filter(|one| one.node.alive && !one.node.offer.draining && could_ever(spec, one.node))
        .filter(|one| !is_ruled_out(one))
        .collect();
    if able.is_empty() && assessments.iter().any(is_without_command) {
        return unmet("no other node is there that could run it");
    }
    if able.is_empty() {
        let unknown = cluster.roster.iter().filter(|node| node.alive && !node.has_reported());
        let names: Vec<String> = unknown.map(|node| (cluster.name)(node.id)).collect();
        let text = if names.is_empty() {
            "what the nodes can do has not been heard yet".to_string()
        } else {
            format!("no other node could run it, and not heard yet is what {} can do", listed(&names))
        };
        return Explanation::new(WhyCode::Unreported, text);
    }
    Explanation::new(WhyCode::Busy, busy_text(&able, cluster))
}

/// Says what keeps the nodes that could run a job from taking it now.
fn busy_text(able: &[&NodeAssessment<'_>], cluster: &ClusterView<'_>) -> String {
    let name = |one: &&NodeAssessment<'_>| (cluster.name)(one.node.id);
    if let [one] = able {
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
pub(super) fn unservable_text(spec: &JobSpec, cluster: &ClusterView<'_>) -> Option<Explanation> {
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
        return Some(unmet(format!("only {} could run it", listed(&names))));
    }
    let present: Vec<&NodeLoad> = nodes.into_iter().filter(|node| node.alive).collect();
    if let Some(text) = explain_closed::waiting_text(spec, &present, cluster) {
        return Some(Explanation::new(WhyCode::FolderClosed, text));
    }
    let mut reason = unmet_requirement(spec, &present);
    reason.text += &silent_remark(spec, cluster);
    Some(reason)
}

fn unmet(text: impl Into<String>) -> Explanation {
    Explanation::new(WhyCode::Unsatisfiable, text)
}

/// The requirement that no present node meets.
fn unmet_requirement(spec: &JobSpec, present: &[&NodeLoad]) -> Explanation {
    if present.is_empty() {
        return unmet("no node that runs jobs is present");
    }
    if let Some(evaluation) = &spec.extensions.recodex {
        return match present.iter().any(|node| !node.offer.pools.is_empty()) {
            true => unmet(format!("no worker of ReCodEx that is there has {}", headers(evaluation))),
            false => unmet("no worker of ReCodEx is there"),
        };
    }
    let allowed: Vec<&NodeLoad> =
        present.iter().copied().filter(|node| spec.allows_node(&node.offer)).collect();
    let names = &spec.extensions.nodes;
    if allowed.is_empty() {
        if names.iter().all(|name| spec.extensions.exclude_nodes.contains(name)) {
            return unmet("it excludes every node that it could run on");
        }
        return unmet(format!(
            "no present node is named {}; `understudy nodes` lists them",
            names.join(" or ")
        ));
    }
    let mut reason = unmet_among(spec, &allowed);
    if allowed.len() < present.len() {
        reason.text.insert_str(0, "of the nodes that it allows, ");
    }
    reason
}

/// The requirement that none of these nodes meets, all of which the job allows.
fn unmet_among(spec: &JobSpec, present: &[&NodeLoad]) -> Explanation {
    let class = &spec.class;
    let serving: Vec<&NodeLoad> = present.iter().copied().filter(|node| node.offer.serves(class)).collect();
    if serving.is_empty() {
        let is_recodex = class == CLASS && present.iter().any(|node| !node.offer.pools.is_empty());
        if is_recodex {
            return unmet(format!("jobs of class {class} come from front ends of ReCodEx alone"));
        }
        return unmet(format!("no present node serves class {class}{}", other_classes(class, present)));
    }
    let lacking =
        |(name, wanted): &(&String, &String)| !serving.iter().any(|n| has_header(&n.offer, name, wanted));
    if let Some((name, wanted)) = spec.requires.iter().find(lacking) {
        let header =
            if wanted == "*" { format!("any header {name}") } else { format!("the header {name}={wanted}") };
        return unmet(format!("no present node that serves class {class} carries {header}"));
    }
    if let Some(text) = explain_closed::account_text(spec, &serving) {
        return unmet(text);
    }
    // The others say nothing of this job's folder and files.
    let serving: Vec<&NodeLoad> =
        serving.into_iter().filter(|node| node.offer.no_account(spec).is_none()).collect();
    if let Some(folder) = &spec.extensions.workdir
        && serving.iter().all(|node| node.offer.lacks_folder(spec))
    {
        let text = format!("no present node that serves class {class} has the folder {folder}");
        return Explanation::new(WhyCode::NoFolder, text);
    }
    if let Some(text) = very_folder_text(spec, &serving) {
        return Explanation::new(WhyCode::OtherFolder, text);
    }
    if let Some(folder) = serving.iter().find_map(|node| node.offer.hung_folder(spec))
        && serving.iter().all(|node| !suits_offer(spec, node))
    {
        let text = format!("no present node that serves class {class} can use {folder} now");
        return Explanation::new(WhyCode::FolderHangs, text);
    }
    if serving.iter().all(|node| node.offer.lacking_secret(spec).is_some()) {
        return unmet(format!(
            "no present node that serves class {class} has the key of its secrets (secrets.key_file)"
        ));
    }
    if let Some(text) = unprotected_text(spec, &serving) {
        return unmet(text);
    }
    lacking_file(spec, &serving).unwrap_or_else(|| unmet(too_small_text(spec, serving)))
}

/// The end of a sentence about an unknown class: the one that differs only in its spelling, or else those that the nodes serve.
fn other_classes(class: &str, present: &[&NodeLoad]) -> String {
    let known: BTreeSet<&str> = present.iter().flat_map(|node| node.offer.served_classes()).collect();
    if let Some(same) = known.iter().find(|known| known.eq_ignore_ascii_case(class.trim())) {
        return format!("; did you mean {same}?");
    }
    let mut names: Vec<&str> = known.into_iter().collect();
    // The classes of scripts must not be cut off, because most guesses mean one of them.
    names.sort_by_key(|name| !matches!(*name, "sh" | "python"));
    let more = if names.len() > NAMED_CLASSES { " and others" } else { "" };
    names.truncate(NAMED_CLASSES);
    if names.is_empty() { String::new() } else { format!("; known classes: {}{more}", names.join(", ")) }
}

/// Says which slot or resource the nodes lack that serve the job's class.
fn too_small_text(spec: &JobSpec, serving: Vec<&NodeLoad>) -> String {
    let class = &spec.class;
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
                 or for a service `sudo PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin pipx install uv`. The node needs no restart"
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
    let parents = ledger.parents(&job.spec.extensions.after).chain(ledger.reopened_sources(&job.spec));
    let parents = parents.filter(|parent| parent.ended.is_none());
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
fn lacking_file(spec: &JobSpec, serving: &[&NodeLoad]) -> Option<Explanation> {
    spec.extensions.needed_files().find_map(|file| {
        let lacks: Option<Vec<_>> = serving.iter().map(|node| node.offer.file_lack(spec, file.sum)).collect();
        let name = file.shown_name();
        if lacks?.contains(&protocol::FileLack::Missing) {
            let advice = "the job starts when one returns, or when the same content is sent again";
            return Some(Explanation::new(
                WhyCode::FileMissing,
                format!("no present node has {name}; {advice}"),
            ));
        }
        let text = format!("no present node that serves class {} has room for {name}", spec.class);
        Some(Explanation::new(WhyCode::FileNoRoom, text))
    })
}
