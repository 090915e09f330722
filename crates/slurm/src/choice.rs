//! The nodes that a job may run on, and what it may ask of them.

use std::collections::{BTreeMap, BTreeSet};

use api_types::Node;
use text::text_of_bytes;

use crate::nodes::{DEFAULT_PARTITION, cpus, header, usable};
use crate::options::Options;
use crate::request::Needs;
use crate::{Refusal, Result, sbatch, scontrol};

/// The header by which a node names the model of its GPUs.
pub(crate) const GPU_MODEL: &str = "gpu-model";

/// The nodes that the options leave, and the fields of a job that say so.
#[derive(Default)]
pub(crate) struct Choice<'a> {
    nodes: Vec<&'a Node>,
    pub(crate) requires: BTreeMap<&'static str, String>,
    /// The field `nodes`.
    pub(crate) wanted: Vec<String>,
    /// The field `exclude_nodes`.
    pub(crate) excluded: Vec<String>,
    pub(crate) ignored: Vec<&'static str>,
}

/// What `--exclusive` reserves.
#[derive(Clone, Copy, Default)]
pub(crate) struct WholeNode {
    pub(crate) cpus: u32,
    pub(crate) gpus: u32,
}

fn amount(node: &Node, resource: &str) -> u32 {
    node.resources.get(resource).and_then(serde_json::Number::as_f64).map_or(0, |amount| amount as u32)
}

/// The names of the nodes that have one of these names, or whose machine has.
pub(crate) fn names_among(all: &[Node], hosts: &BTreeSet<String>) -> Vec<String> {
    let mut names = Vec::new();
    for node in all {
        let host = node.host.as_deref().unwrap_or_default();
        let short_host = host.split('.').next().unwrap_or_default();
        if [&node.name, host, short_host].iter().any(|name| hosts.contains(*name)) {
            names.push(node.name.clone());
        }
    }
    names
}

/// Nodes name their machines from the level on at which jobs can name nodes.
fn can_be_named(all: &[Node]) -> bool {
    all.iter().any(|node| node.host.is_some())
}

/// Explains that one of these nodes takes no job of Slurm, as most nodes of `understudy up`. Empty if none is such a node.
fn sharing_note<'a>(mut nodes: impl Iterator<Item = &'a Node>) -> String {
    match nodes.find(|node| header(node, protocol::RESERVES_HEADER).contains(&"none")) {
        Some(node) => {
            format!("{} leaves its cores to another node of its machine (reserves=none). ", node.name)
        }
        None => String::new(),
    }
}

impl<'a> Choice<'a> {
    pub(crate) fn of(options: &Options, needs: &Needs, all: &'a [Node]) -> Result<Self> {
        let mut choice = Self { nodes: usable(all), ..Self::default() };
        choice.keep_by_headers(options, all)?;
        choice.keep_gpu_model(&needs.gpu_models, all)?;
        choice.keep_listed(options, all)?;
        choice.remove_excluded(options, all)?;
        Ok(choice)
    }

    /// `--partition` and `--constraint`.
    fn keep_by_headers(&mut self, options: &Options, all: &[Node]) -> Result<()> {
        for (name, separator) in [("partition", ','), ("constraint", '|')] {
            let Some(text) = options.text(name) else { continue };
            let wanted: Vec<&str> = text.split(separator).collect();
            if name == "partition" && wanted.contains(&DEFAULT_PARTITION) {
                continue;
            }
            if !all.iter().any(|node| node.headers.contains_key(name)) {
                self.ignored.push(name);
                continue;
            }
            if wanted.iter().any(|value| value.contains(['&', ',', '[', '(', '*'])) {
                return Err(Refusal(format!("--{name} takes only names with {separator} between them.")));
            }
            self.nodes.retain(|node| header(node, name).iter().any(|value| wanted.contains(value)));
            if self.nodes.is_empty() {
                return Err(Refusal(format!("No node fits {name}={text}. Override it with --{name}.")));
            }
            self.requires.insert(name, wanted.join("|"));
        }
        Ok(())
    }

    fn keep_gpu_model(&mut self, models: &BTreeSet<String>, all: &[Node]) -> Result<()> {
        let Some(model) = models.first() else { return Ok(()) };
        let known: BTreeSet<&str> = all.iter().flat_map(|node| header(node, GPU_MODEL)).collect();
        if known.is_empty() {
            self.ignored.push(GPU_MODEL);
            return Ok(());
        }
        if models.len() > 1 {
            return Err(Refusal("A job can ask for only one model of GPU.".into()));
        }
        let spelled: Vec<&str> =
            known.iter().copied().filter(|name| name.eq_ignore_ascii_case(model)).collect();
        self.nodes.retain(|node| header(node, GPU_MODEL).iter().any(|name| spelled.contains(name)));
        if self.nodes.is_empty() {
            let known = Vec::from_iter(known).join(", ");
            return Err(Refusal(format!(
                "No node fits {GPU_MODEL}={model}; the cluster has {known}. Override it with --gres or --gpus."
            )));
        }
        self.requires.insert(GPU_MODEL, spelled.join("|"));
        Ok(())
    }

    /// `--nodelist`. Slurm gives a job all listed nodes, unless `--nodes` asks for fewer.
    fn keep_listed(&mut self, options: &Options, all: &[Node]) -> Result<()> {
        let Some(hosts) = options.read("nodelist", scontrol::hosts)? else { return Ok(()) };
        if hosts.len() > 1 && options.text("nodes") != Some("1") {
            return Err(sbatch::several_nodes(
                "--nodelist",
                &format!("{}. Add --nodes=1 for any of them", hosts.len()),
            ));
        }
        if !can_be_named(all) {
            return Err(Refusal("--nodelist needs version 0.5.0 on all nodes.".into()));
        }
        self.wanted = names_among(all, &hosts);
        self.nodes.retain(|node| self.wanted.contains(&node.name));
        if self.nodes.is_empty() {
            let list = options.text("nodelist").unwrap_or_default();
            let note = sharing_note(all.iter().filter(|node| self.wanted.contains(&node.name)));
            return Err(Refusal(format!("No node fits nodelist={list}. {note}Override it with --nodelist.")));
        }
        Ok(())
    }

    /// `--exclude`. Scripts come from other clusters, so unknown names are no error.
    fn remove_excluded(&mut self, options: &Options, all: &[Node]) -> Result<()> {
        let Some(list) = options.text("exclude") else { return Ok(()) };
        let Some(hosts) = scontrol::hosts(list).filter(|_| can_be_named(all)) else {
            self.ignored.push("exclude");
            return Ok(());
        };
        self.excluded = names_among(all, &hosts);
        let had_nodes = !self.nodes.is_empty();
        self.nodes.retain(|node| !self.excluded.contains(&node.name));
        if had_nodes && self.nodes.is_empty() {
            let note = sharing_note(all.iter().filter(|node| !self.excluded.contains(&node.name)));
            return Err(Refusal(format!(
                "exclude={list} leaves no node. {note}Override it with --exclude=."
            )));
        }
        Ok(())
    }

    /// The size of the largest node that has what the job needs. A job is not tied to GPUs if an equal node has none.
    pub(crate) fn whole_node(&self, needs: &Needs) -> WholeNode {
        let mut fitting = self.nodes.clone();
        fitting.retain(|node| needs.bytes() <= node.memory_total_bytes);
        fitting.retain(|node| needs.resources.iter().all(|(name, count)| *count <= amount(node, name)));
        let most_cpus = fitting.iter().map(|node| cpus(node)).max().unwrap_or(0);
        fitting.retain(|node| cpus(node) == most_cpus);
        let counts: BTreeSet<u32> = fitting.iter().map(|node| amount(node, "gpu")).collect();
        let gpus = if counts.contains(&0) { 0 } else { counts.last().copied().unwrap_or(0) };
        WholeNode { cpus: most_cpus, gpus }
    }

    /// Refuses more than any node has. While the size of one is unknown, as that of a silent one can be, the job may wait for it.
    pub(crate) fn check(&self, needs: &Needs) -> Result<()> {
        if self.nodes.iter().any(|node| !node.has_reported()) {
            return Ok(());
        }
        let check =
            |wanted: u64, has: &dyn Fn(&Node) -> u64, show: fn(u64) -> String, what: &str, option: &str| {
                let Some(most) = self.nodes.iter().map(|node| has(node)).max().filter(|most| *most < wanted)
                else {
                    return Ok(());
                };
                Err(Refusal(format!(
                    "No node has {} {what}; the largest has {}. Override it with {option}.",
                    show(wanted),
                    show(most)
                )))
            };
        check(
            needs.cpus.into(),
            &|node| cpus(node).into(),
            text::count,
            "cores",
            "--cpus-per-task or --ntasks",
        )?;
        check(needs.bytes(), &|node| node.memory_total_bytes, text_of_bytes, "of memory", "--mem")?;
        needs.resources.iter().try_for_each(|(name, count)| {
            let has = |node: &Node| amount(node, name).into();
            check((*count).into(), &has, text::count, &format!("of the resource {name}"), "--gres or --gpus")
        })
    }
}
