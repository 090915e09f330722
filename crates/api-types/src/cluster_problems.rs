//! What is wrong with a cluster. `status`, the overview and the alerts all read this list.

use std::collections::BTreeMap;

use protocol::WarningCode;
use protocol::shared_settings::RETENTION_KEYS;
use text::quoted;

use crate::{Node, Status};

pub const NO_MAJORITY: &str = "no-majority";
pub const OUTDATED: &str = "outdated";

/// The codes of all problems. Users ignore alerts by them, so a released one must not change.
#[rustfmt::skip]
pub const PROBLEM_CODES: [&str; 20] = [
    NO_MAJORITY, "node-down", "starting", OUTDATED, "settings-differ", "jobs-refused", "disk-error", "disk-full",
    "certificate", "node-lacks", "no-isolation", "schedule-failed", "schedule-waits", "schedule-skipped",
    "secret-unusable", "address-missing", "data-differs", "one-way-link", "no-member-jobs", "receiver-fails",
];

/// One thing that is wrong. Code and subject identify it, while the numbers in its text may change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterProblem {
    pub code: String,
    /// The name of the node, schedule or setting, or the kind of a receiver. Empty for the whole cluster.
    pub subject: String,
    pub text: String,
    /// What to do, unless the text says that.
    pub advice: String,
    /// Whether `status` prints it as a warning, and not as a line of its overview.
    pub is_warning: bool,
    /// The nodes that are down, and for which a schedule waits.
    pub awaited_nodes: Vec<String>,
}

impl ClusterProblem {
    fn new(code: &str, subject: &str, text: String, advice: &str) -> Self {
        Self { code: code.into(), subject: subject.into(), text, advice: advice.into(), ..Self::default() }
    }

    #[must_use]
    pub fn with_advice(&self) -> String {
        if self.advice.is_empty() { self.text.clone() } else { format!("{}; {}", self.text, self.advice) }
    }

    /// The path of the web page that shows more.
    #[must_use]
    pub fn page(&self) -> String {
        match (is_about_schedule(&self.code), self.subject.as_str()) {
            _ if self.code == WarningCode::ReceiverFails.name() => "/".into(),
            (false, _) => "/cluster".into(),
            (true, "") => "/schedules".into(),
            (true, name) => {
                // A form has `+` for a space, which a path would keep.
                let encoded: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
                format!("/schedules/{}", encoded.replace('+', "%20"))
            }
        }
    }
}

/// Whether the subject of a problem with this code is a schedule.
#[must_use]
pub fn is_about_schedule(code: &str) -> bool {
    code.starts_with("schedule-")
}

impl Status {
    /// All problems at `now_ms`. `shown_time` writes a time of RFC 3339 for the reader.
    #[must_use]
    pub fn problems(&self, now_ms: u64, shown_time: fn(&str) -> String) -> Vec<ClusterProblem> {
        let mut problems = Vec::from_iter(self.lost_majority());
        if !self.open {
            let expected = self.expected_voters.map_or("-".into(), |voters| voters.to_string());
            let text = format!(
                "no jobs are accepted until enough voters have been in sync: {} of {expected} are there (--expect)",
                self.voters
            );
            problems.push(ClusterProblem::new("starting", "", text, "start the other nodes"));
        }
        if !self.outdated.is_empty() {
            let text = format!("nodes with an older version, or silent: {}", self.outdated.join(", "));
            let advice = "install the new version there, and run `understudy restart NODE`";
            problems.push(ClusterProblem::new(OUTDATED, "", text, advice));
        }
        problems.extend(self.differing_settings());
        if let Some(why) = &self.refuses_jobs {
            let text = format!("new jobs are refused: {why}");
            problems.push(ClusterProblem::new("jobs-refused", "", text, "see `understudy status`"));
        }
        let has_accounts = self.nodes.iter().any(|node| node.accounts.is_some());
        for node in &self.nodes {
            problems.extend(node.problems(self.quorum, now_ms, shown_time));
            problems.extend(node.without_members().filter(|_| has_accounts));
        }
        if self.nodes.iter().any(|node| node.isolates)
            && let Some(names) = unisolated(&self.nodes)
        {
            let text = format!(
                "jobs are not isolated on {names}, and can read the tokens and keys of the whole cluster there; \
                 set isolation.enabled"
            );
            problems.push(ClusterProblem::new(WarningCode::NoIsolation.name(), "", text, ""));
        }
        for kind in &self.failing_receivers {
            let text = format!("the {kind} for alerts fails");
            let advice = "`understudy alert show` says why";
            let problem = ClusterProblem::new(WarningCode::ReceiverFails.name(), kind, text, advice);
            problems.push(ClusterProblem { is_warning: true, ..problem });
        }
        for warning in &self.warnings {
            let subject = warning.schedule.as_deref().unwrap_or_default();
            let problem = ClusterProblem::new(&warning.code, subject, warning.text.clone(), "");
            let awaited_nodes = warning.awaited_nodes.clone();
            problems.push(ClusterProblem { is_warning: true, awaited_nodes, ..problem });
        }
        problems
    }

    fn lost_majority(&self) -> Option<ClusterProblem> {
        if self.quorum || self.is_electing() {
            return None;
        }
        let down = self.nodes.iter().filter(|node| node.voter && !node.alive);
        let names: Vec<&str> = down.map(|node| node.name.as_str()).collect();
        let advice = match some_names(&names) {
            Some(names) => format!(
                "start {names}, or check the network. For voters that are lost for good, see `understudy recover --help`"
            ),
            None => "check the network, and see `understudy status`".into(),
        };
        let text = format!("node {} reaches no majority of the voters, so it accepts no jobs", self.node);
        Some(ClusterProblem::new(NO_MAJORITY, &self.node, text, &advice))
    }

    /// A problem for each setting that must be equal on all nodes, and is not.
    #[must_use]
    pub fn differing_settings(&self) -> Vec<ClusterProblem> {
        let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        by_key.insert("limits", self.other_limits.iter().map(String::as_str).collect());
        for node in &self.nodes {
            for key in node.other_settings.iter().flatten() {
                by_key.entry(key).or_default().push(&node.name);
            }
        }
        let mut problems = Vec::new();
        for (key, names) in by_key {
            let Some(names) = some_names(&names) else { continue };
            let effect = if RETENTION_KEYS.contains(&key) {
                "the highest value applies"
            } else {
                "a new leader applies its own"
            };
            let text = format!("the setting {key} differs from the leader's on {names}: {effect}");
            let advice = "give all nodes the same value, and run `understudy restart --all`";
            problems.push(ClusterProblem::new(WarningCode::SettingsDiffer.name(), key, text, advice));
        }
        problems
    }
}

impl Node {
    fn problems(&self, has_quorum: bool, now_ms: u64, shown_time: fn(&str) -> String) -> Vec<ClusterProblem> {
        let name = &self.name;
        let word = quoted(name);
        let mut problems = Vec::new();
        // `draining` would also excuse a node that was merely shut down.
        if !self.alive && !self.ephemeral && self.drained != Some(true) {
            let advice = if self.stopped {
                format!("run `understudy resume {word}`")
            } else if has_quorum {
                format!("start it, or remove it with `understudy forget {word}`")
            } else {
                "start it".into()
            };
            let text = format!("node {name} is down");
            let problem = ClusterProblem::new(WarningCode::NodeDown.name(), name, text, &advice);
            problems.push(ClusterProblem { is_warning: true, ..problem });
        }
        if let Some(why) = &self.disk_error {
            let text = format!("{name} cannot write to its disk: {why}");
            let advice = "repair or free that disk, and check with `understudy health` there";
            problems.push(ClusterProblem::new("disk-error", name, text, advice));
        }
        if let Some(time) = &self.certificate_expires_at {
            let is_past = text::parse_time(time).is_some_and(|time_ms| time_ms < now_ms);
            let verb = if is_past { "expired" } else { "expires" };
            let text = format!("the certificate of {name} {verb} on {}", shown_time(time));
            problems.push(ClusterProblem::new(
                "certificate",
                name,
                text,
                "replace its files; no restart is needed",
            ));
        }
        if self.alive && self.disk_nearly_full {
            let free = self.disk_free_bytes >> 20;
            let total = self.disk_total_bytes >> 20;
            let text = format!("the disk of {name} is nearly full: {free} MiB free of {total} MiB");
            problems.push(ClusterProblem::new("disk-full", name, text, "see `understudy disk`"));
        }
        if self.alive
            && let Some(lacks) = &self.lacks
        {
            let text = format!("{name} takes no jobs: it lacks {lacks}");
            let advice = format!("see `understudy logs --node {word}`");
            problems.push(ClusterProblem::new("node-lacks", name, text, &advice));
        }
        problems
    }

    /// The problem of a node that takes jobs in a cluster with accounts, and can start none of a member.
    fn without_members(&self) -> Option<ClusterProblem> {
        if !self.alive || self.reported == Some(false) || self.lacks.is_some() || !self.runs_programs() {
            return None;
        }
        let (cause, advice) = match &self.accounts {
            Some(_) => (format!("it lacks {}", self.accounts_lack.as_ref()?), ""),
            None => {
                ("it has no accounts".into(), "run `sudo understudy join --service --accounts GROUP` there")
            }
        };
        let text = format!("no job of a member can start on {}: {cause}", self.name);
        let problem = ClusterProblem::new(WarningCode::NoMemberJobs.name(), &self.name, text, advice);
        Some(ClusterProblem { is_warning: true, ..problem })
    }

    fn runs_programs(&self) -> bool {
        self.slots > 0
            && self.classes.iter().any(|class| !protocol::BUILT_IN_CLASSES.contains(&class.as_str()))
    }
}

/// Names the nodes that run programs without isolation, if there are any.
#[must_use]
pub fn unisolated(nodes: &[Node]) -> Option<String> {
    // In a cluster with accounts, no program runs under the account of a node.
    if nodes.iter().any(|node| node.accounts.is_some()) {
        return None;
    }
    let open = nodes.iter().filter(|node| !node.isolates && node.runs_programs());
    let names: Vec<&str> = open.map(|node| node.name.as_str()).collect();
    some_names(&names)
}

/// The first names, if there are any.
#[must_use]
pub fn some_names(names: &[&str]) -> Option<String> {
    const NAMED: usize = 5;
    match names.len() {
        0 => None,
        1..=NAMED => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..NAMED].join(", "), count - NAMED)),
    }
}
