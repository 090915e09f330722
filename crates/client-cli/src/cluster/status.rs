//! `status`: an overview of the cluster.

use api_types::{Node, Status};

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
    const NAMED: usize = 5;
    let is_program = |class: &String| !protocol::BUILT_IN_CLASSES.contains(&class.as_str());
    let open =
        nodes.iter().filter(|node| !node.isolates && node.slots > 0 && node.classes.iter().any(is_program));
    let names: Vec<&str> = open.map(|node| node.name.as_str()).collect();
    match names.len() {
        0 => None,
        1..=NAMED => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..NAMED].join(", "), count - NAMED)),
    }
}

/// Who leads, and what keeps jobs from being accepted or run, or may soon.
pub(crate) fn lines(status: &Status) -> Vec<String> {
    let mut lines = vec![format!("cluster {}, answered by {}", status.cluster, status.node)];
    if has_leader(status) {
        let ((alive, voters), leader) = (status.voters_alive(), cell(status.leader.as_ref()));
        let risk = if matches!(voters, 1 | 2) { ": the cluster stops if one fails" } else { "" };
        lines
            .push(format!("leader {leader} in term {}, {alive} of {voters} voters alive{risk}", status.term));
    } else {
        lines.push("no leader: writes wait for a majority of the voters".into());
        lines.push(
            "start the voters that are down; if they are lost for good: understudy recover --help".into(),
        );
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
    if !status.other_limits.is_empty() {
        let names = status.other_limits.join(", ");
        lines.push(format!(
            "the setting limits differs from the leader's on {names}: a new leader applies its own"
        ));
    }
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
