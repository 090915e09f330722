//! `status`: an overview of the cluster.

use api_types::{ClusterProblem, NO_MAJORITY, Status, Warning};

use crate::commands::cluster::nodes;
use crate::requests::client::Client;
use crate::terminal::exit::{Exit, Outcome};
use crate::terminal::output::{self, cell, safe};
use crate::terminal::warnings;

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
    warnings::print(&warnings_of(&status));
    Ok(if has_leader(&status) { Exit::Ok } else { Exit::NoQuorum })
}

pub(crate) fn has_leader(status: &Status) -> bool {
    status.leader.is_some() && status.quorum
}

fn problems(status: &Status) -> Vec<ClusterProblem> {
    status.problems(system::clock::wall_ms(), |time| output::local_time(Some(&time.to_string())))
}

/// The problems that are printed as warnings.
fn warnings_of(status: &Status) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for problem in problems(status) {
        if problem.is_warning {
            warnings.push(Warning { text: problem.with_advice(), code: problem.code, ..Warning::default() });
        }
    }
    warnings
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
    for problem in problems(status) {
        // The lines above have said that there is no majority.
        if !problem.is_warning && problem.code != NO_MAJORITY {
            lines.push(problem.text);
        }
    }
    if status.could_have_five_voters() {
        lines.push(format!(
            "3 of {} nodes vote, so the loss of two of them at once stops the cluster; with --voters 5 on all nodes it does not",
            status.nodes.len()
        ));
    }
    lines
}
