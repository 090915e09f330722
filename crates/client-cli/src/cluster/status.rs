//! `status`: an overview of the cluster.

use std::collections::BTreeMap;

use api_types::{Node, Status};
use protocol::shared_settings::RETENTION_KEYS;

use crate::client::Client;
use crate::cluster::nodes;
use crate::exit::{Exit, Outcome};
use crate::output::{self, cell, safe};
use crate::warnings;

/// Prints the overview. Exits with code 5 if there is no leader or no quorum.
pub(crate) async fn run(client: &Client) -> Outcome {
    let status = client.get("/api/v1/status").await?;
    client.print(&status, |status: &Status| {
        lines(status).iter().try_for_each(|line| output::line(&safe(line)))?;
        nodes::print(&status.nodes)?;
        let counts: Vec<String> =
            status.jobs.iter().map(|(state, count)| format!("{count} {state}")).collect();
        output::line(&safe(&format!("jobs: {}", counts.join(", "))))
    })?;
    warnings::print(&status.warnings);
    Ok(if has_leader(&status) { Exit::Ok } else { Exit::NoQuorum })
}

pub(crate) fn has_leader(status: &Status) -> bool {
    status.leader.is_some() && status.quorum
}

/// Names the nodes that run programs without isolation, if there are any.
pub(crate) fn unisolated(nodes: &[Node]) -> Option<String> {
    let is_program = |class: &String| !protocol::BUILT_IN_CLASSES.contains(&class.as_str());
    let open =
        nodes.iter().filter(|node| !node.isolates && node.slots > 0 && node.classes.iter().any(is_program));
    let names: Vec<&str> = open.map(|node| node.name.as_str()).collect();
    some_names(&names)
}

/// The first names, if there are any.
fn some_names(names: &[&str]) -> Option<String> {
    const NAMED: usize = 5;
    match names.len() {
        0 => None,
        1..=NAMED => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..NAMED].join(", "), count - NAMED)),
    }
}

/// A line for each setting that must be equal on all nodes, and is not.
pub(crate) fn differences(status: &Status) -> Vec<String> {
    let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    by_key.insert("limits", status.other_limits.iter().map(String::as_str).collect());
    for node in &status.nodes {
        for key in node.other_settings.iter().flatten() {
            by_key.entry(key).or_default().push(&node.name);
        }
    }
    let mut lines = Vec::new();
    for (key, names) in by_key {
        let Some(names) = some_names(&names) else { continue };
        let effect = if RETENTION_KEYS.contains(&key) {
            "the highest value applies"
        } else {
            "a new leader applies its own"
        };
        lines.push(format!("the setting {key} differs from the leader's on {names}: {effect}"));
    }
    lines
}

/// Who leads, and what keeps jobs from being accepted or run, or may soon.
pub(crate) fn lines(status: &Status) -> Vec<String> {
    let mut lines = vec![format!("cluster {}, answered by {}", status.cluster, status.node)];
    if has_leader(status) {
        let (alive, voters) = (status.voters_answering(), status.voters_alive().1);
        let leader = cell(status.leader.as_ref());
        let risk = if matches!(voters, 1 | 2) { ": the cluster stops if one fails" } else { "" };
        let unheard = match status.voters_alive().0.saturating_sub(alive) {
            0 => String::new(),
            count => format!(" ({count} not heard from since the election)"),
        };
        let term = status.term;
        lines
            .push(format!("leader {leader} in term {term}, {alive} of {voters} voters alive{unheard}{risk}"));
    } else {
        lines.push("no leader: writes wait for a majority of the voters".into());
        // That warning has the remedy, and a recovery would split a cluster that works.
        if !status.warnings.iter().any(|warning| warning.code == protocol::WarningCode::AddressMissing.name())
        {
            lines.push(
                "if all machines have new addresses, tell them the address of one voter with `understudy join HOST:PORT` or in cluster.join"
                    .into(),
            );
            lines.push(
                "start the voters that are down, or check the network of this node; if they are lost for good: understudy recover --help"
                    .into(),
            );
        }
    }
    if !status.open {
        let (voters, expected) = (status.voters, cell(status.expected_voters));
        lines.push(format!(
            "no jobs are accepted until enough voters have been in sync: {voters} of {expected} are there (--expect)"
        ));
    }
    if !status.outdated.is_empty() {
        lines.push(format!("nodes with an older version, or silent: {}", status.outdated.join(", ")));
    }
    lines.extend(differences(status));
    lines.extend(status.refuses_jobs.iter().map(|why| format!("new jobs are refused: {why}")));
    for node in &status.nodes {
        let name = &node.name;
        lines.extend(node.disk_error.iter().map(|why| format!("{name} cannot write to its disk: {why}")));
        if let Some(time) = &node.certificate_expires_at {
            let is_past = time.parse().is_ok_and(|time: jiff::Timestamp| time < jiff::Timestamp::now());
            let verb = if is_past { "expired" } else { "expires" };
            lines.push(format!("the certificate of {name} {verb} on {}", output::local_time(Some(time))));
        }
        if node.alive && node.disk_nearly_full {
            let (free, total) = (node.disk_free_bytes >> 20, node.disk_total_bytes >> 20);
            lines.push(format!("the disk of {name} is nearly full: {free} MiB free of {total} MiB"));
        }
        lines.extend(
            node.lacks
                .iter()
                .filter(|_| node.alive)
                .map(|lacks| format!("{name} takes no jobs: it lacks {lacks}")),
        );
    }
    if status.nodes.iter().any(|node| node.isolates) {
        lines.extend(unisolated(&status.nodes).map(|names| {
format!("jobs are not isolated on {names}, and can read the tokens and keys of the whole cluster there; set isolation.enabled")
}));
    }
    if status.could_have_five_voters() {
        lines.push(format!(
            "3 of {} nodes vote, so the loss of two of them at once stops the cluster; with --voters 5 on all nodes it does not",
            status.nodes.len()
        ));
    }
    lines
}
