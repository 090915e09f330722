//! Where imported schedules run. A crontab belongs to one machine, whose files its lines use.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::{Node, Status};
use clap::Args;
use protocol::{WarningCode, node_names};
use serde_json::{Value, json};

use crate::requests::client::Client;
use crate::submission::job_options::pair;
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

/// A node names its machine in its first report after a start or a rise of the level. The status is read so often until all have.
const STATUS_READS: usize = 15;
const STATUS_PAUSE: Duration = Duration::from_millis(200);

/// Where the schedules run, if not on this machine.
#[derive(Debug, Default, Args)]
pub(super) struct PlacementFlags {
    /// Run on any node [default: only on the nodes of this machine]
    #[arg(long, conflicts_with_all = ["node", "require"])]
    anywhere: bool,
    /// Run only on the node with this name (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    node: Vec<String>,
    /// Run on any node with this header, such as host=db1 (repeatable)
    #[arg(long, value_name = "HEADER=VALUE", value_parser = pair)]
    require: Vec<(String, String)>,
}

impl PlacementFlags {
    fn is_given(&self) -> bool {
        self.anywhere || !self.node.is_empty() || !self.require.is_empty()
    }
}

/// Places the schedules of one import, and remembers those that may run on another machine than their author means.
pub(super) struct Placement<'a> {
    flags: &'a PlacementFlags,
    /// The level of the cluster.
    pub(super) level: u16,
    /// The sorted names of this machine's nodes.
    local: Vec<String>,
    /// Schedules that run on any node, though no flag says so.
    unbound: Vec<String>,
    /// Schedules that are bound to other machines.
    elsewhere: Vec<String>,
}

impl<'a> Placement<'a> {
    pub(super) async fn read(client: &Client, flags: &'a PlacementFlags) -> Result<Self, Failure> {
        let mut status = client.status().await?;
        for _ in 1..STATUS_READS {
            let is_unnamed = |node: &Node| node.alive && node.machine.is_none();
            let has_reports = status.nodes.iter().any(|node| node.machine.is_some());
            let is_complete = has_reports && !status.nodes.iter().any(is_unnamed);
            if flags.is_given() || status.level < node_names::LEVEL || is_complete {
                break;
            }
            tokio::time::sleep(STATUS_PAUSE).await;
            status = client.status().await?;
        }
        Ok(Self::of(flags, &status, &system::machine::identity()))
    }

    fn of(flags: &'a PlacementFlags, status: &Status, machine: &str) -> Self {
        let mut local = Vec::new();
        for node in &status.nodes {
            // The name of an ephemeral node does not come back.
            if node.machine.as_deref() == Some(machine) && !node.ephemeral {
                local.push(node.name.clone());
            }
        }
        local.sort();
        Self { flags, level: status.level, local, unbound: Vec::new(), elsewhere: Vec::new() }
    }

    /// Sets where the job of a schedule runs. Only a flag changes that of a schedule that exists.
    pub(super) fn apply(&self, job: &mut Value, is_new: bool) {
        for (header, value) in &self.flags.require {
            job["requires"][header] = json!(value);
        }
        if !self.flags.node.is_empty() {
            job["nodes"] = json!(self.flags.node.iter().collect::<BTreeSet<_>>());
        }
        if self.flags.anywhere
            && let Some(fields) = job.as_object_mut()
        {
            fields.remove("nodes");
        }
        if is_new && !self.flags.is_given() && !self.local.is_empty() {
            job["nodes"] = json!(self.local);
        }
    }

    /// Whether the job is bound to other nodes than those that this import is for.
    pub(super) fn is_elsewhere(&self, job: &Value) -> bool {
        let Some(names) = job["nodes"].as_array() else { return false };
        let mut meant = self.local.iter().chain(&self.flags.node);
        !meant.any(|name| names.iter().any(|bound| bound == name))
    }

    /// Remembers a schedule of this import for [`Self::warn`].
    pub(super) fn note(&mut self, name: &str, job: &Value) {
        if self.flags.is_given() {
            return;
        }
        if self.is_elsewhere(job) {
            self.elsewhere.push(name.to_string());
        } else if job["nodes"].is_null() && job["requires"].is_null() {
            self.unbound.push(name.to_string());
        }
    }

    /// Whether each schedule runs where its line did, or where a flag says.
    pub(super) fn is_as_meant(&self) -> bool {
        self.unbound.is_empty() && self.elsewhere.is_empty()
    }

    /// The nodes to which new schedules are bound without a flag.
    pub(super) fn default_nodes(&self) -> &[String] {
        if self.flags.is_given() { &[] } else { &self.local }
    }

    pub(super) fn warn(&self) {
        for text in self.warnings() {
            warnings::warn(WarningCode::Crontab, text);
        }
    }

    fn warnings(&self) -> Vec<String> {
        let mut texts = Vec::new();
        if let Some(names) = first_and_count(&self.unbound) {
            let (cause, remedy) = if self.level < node_names::LEVEL {
                (
                    "binding to a machine works only after all nodes are updated",
                    "--require HEADER=VALUE".to_string(),
                )
            } else if self.local.is_empty() {
                ("this machine has no node", "--node NAME".to_string())
            } else {
                ("a schedule that exists keeps its placement", format!("--node {}", self.local.join(",")))
            };
            texts.push(format!(
                "{names} may run on any node, with the files of that node's machine: {cause}\n  \
                 import again with {remedy} to choose the machine, or with --anywhere if any will do"
            ));
        }
        if let Some(names) = first_and_count(&self.elsewhere) {
            texts.push(format!(
                "{names} will not run on this machine: a schedule that exists keeps its nodes\n  \
                 give this machine's crontab its own --prefix, or import again with --node NAME to move it"
            ));
        }
        texts
    }
}

fn first_and_count(names: &[String]) -> Option<String> {
    match names {
        [] => None,
        [only] => Some(only.clone()),
        [first, others @ ..] => Some(format!("{first} and {} more", others.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(level: u16) -> Status {
        let node = |name: &str, machine: &str| Node {
            name: name.to_string(),
            machine: (level >= node_names::LEVEL).then(|| machine.to_string()),
            ephemeral: name == "spot",
            ..Node::default()
        };
        let nodes = vec![node("a2", "alpha"), node("b", "beta"), node("a1", "alpha"), node("spot", "alpha")];
        Status { level, nodes, ..Status::default() }
    }

    /// The job after an import on this machine, and the warnings. `stored` is null for a new schedule.
    fn placed(flags: &PlacementFlags, level: u16, machine: &str, stored: Value) -> (Value, String) {
        let mut placement = Placement::of(flags, &status(level), machine);
        let is_new = stored.is_null();
        let mut job = if is_new { json!({}) } else { stored };
        placement.apply(&mut job, is_new);
        placement.note("backup", &job);
        assert_eq!(placement.is_as_meant(), placement.warnings().is_empty());
        (job, placement.warnings().concat())
    }

    #[test]
    fn a_new_schedule_is_bound_to_the_lasting_nodes_of_this_machine_or_gets_a_warning() {
        let flags = PlacementFlags::default();
        assert_eq!(placed(&flags, 4, "alpha", Value::Null), (json!({"nodes": ["a1", "a2"]}), String::new()));
        for (level, machine, cause) in [(4, "laptop", "has no node"), (3, "alpha", "all nodes are updated")] {
            let (job, warning) = placed(&flags, level, machine, Value::Null);
            assert!(job == json!({}) && warning.contains(cause), "{job} {warning}");
        }
    }

    #[test]
    fn a_schedule_that_exists_keeps_its_placement() {
        for (stored, expected) in [
            (json!({}), Some("--node a1,a2")),
            (json!({"nodes": ["b"]}), Some("--prefix")),
            (json!({"nodes": ["a1"]}), None),
            (json!({"requires": {"host": "db"}}), None),
        ] {
            let (job, warning) = placed(&PlacementFlags::default(), 4, "alpha", stored.clone());
            assert_eq!(job, stored);
            assert!(
                expected.map_or(warning.is_empty(), |text| warning.contains(text)),
                "{stored}: {warning}"
            );
        }
    }

    #[test]
    fn a_flag_decides_without_a_warning() {
        let anywhere = PlacementFlags { anywhere: true, ..PlacementFlags::default() };
        let node = PlacementFlags { node: vec!["b".into()], ..PlacementFlags::default() };
        let require =
            PlacementFlags { require: vec![("host".into(), "db".into())], ..PlacementFlags::default() };
        for (flags, stored, job) in [
            (&anywhere, Value::Null, json!({})),
            (&anywhere, json!({"nodes": ["b"]}), json!({})),
            (&node, json!({"nodes": ["a1"]}), json!({"nodes": ["b"]})),
            (&require, Value::Null, json!({"requires": {"host": "db"}})),
        ] {
            assert_eq!(placed(flags, 4, "alpha", stored), (job, String::new()));
        }
    }
}
