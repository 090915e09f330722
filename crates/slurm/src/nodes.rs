//! Nodes and partitions: `sinfo`, and what a job may ask for.

use std::collections::{BTreeMap, BTreeSet};

use api_types::Node;
use protocol::RESERVES_HEADER;
use text::text_of_bytes;

use crate::format::{Column, Format};
use crate::options::{Options, Syntax};
use crate::request::Needs;
use crate::{Refusal, Result};

/// It has all nodes.
pub(crate) const DEFAULT_PARTITION: &str = "main";

/// The options of `sinfo`.
pub const SINFO: Syntax = Syntax {
    known: &["o,format= N,Node h,noheader p,partition="],
    ignored: &["a,all M,clusters= e,exact"],
    operands: "",
    starts_program: false,
};

fn header<'a>(node: &'a Node, name: &str) -> Vec<&'a str> {
    node.headers.get(name).into_iter().flatten().map(String::as_str).collect()
}

/// The nodes that run scripts with reservations, when they are there.
fn usable(nodes: &[Node]) -> Vec<&Node> {
    nodes
        .iter()
        .filter(|node| {
            node.slots > 0 && node.classes.contains("sh") && !header(node, RESERVES_HEADER).contains(&"none")
        })
        .collect()
}

fn cpus(node: &Node) -> u32 {
    node.cpu_total_milli / 1_000
}

/// The nodes that `--partition` and `--constraint` leave.
pub(crate) struct Choice<'a> {
    nodes: Vec<&'a Node>,
    pub(crate) requires: BTreeMap<&'static str, String>,
    pub(crate) ignored: Vec<&'static str>,
}

impl<'a> Choice<'a> {
    pub(crate) fn of(options: &Options, all: &'a [Node]) -> Result<Self> {
        let mut choice = Self { nodes: usable(all), requires: BTreeMap::new(), ignored: Vec::new() };
        for (name, separator) in [("partition", ','), ("constraint", '|')] {
            let Some(text) = options.text(name) else { continue };
            let wanted: Vec<&str> = text.split(separator).collect();
            if name == "partition" && wanted.contains(&DEFAULT_PARTITION) {
                continue;
            }
            if !all.iter().any(|node| node.headers.contains_key(name)) {
                choice.ignored.push(name);
                continue;
            }
            if wanted.iter().any(|value| value.contains(['&', ',', '[', '(', '*'])) {
                return Err(Refusal(format!("--{name} takes only names with {separator} between them.")));
            }
            choice.nodes.retain(|node| header(node, name).iter().any(|value| wanted.contains(value)));
            if choice.nodes.is_empty() {
                return Err(Refusal(format!("No node fits {name}={text}. Override it with --{name}.")));
            }
            choice.requires.insert(name, wanted.join("|"));
        }
        Ok(choice)
    }

    pub(crate) fn most_cpus(&self) -> u32 {
        self.nodes.iter().map(|node| cpus(node)).max().unwrap_or(0)
    }

    /// Refuses more than any node has. While the size of one is unknown, as that of a silent one can be, the job may wait for it.
    pub(crate) fn check(&self, needs: &Needs) -> Result<()> {
        if self.nodes.iter().any(|node| node.cpu_total_milli == 0) {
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
            let has = |node: &Node| {
                node.resources.get(name).and_then(|amount| amount.as_f64()).map_or(0, |amount| amount as u64)
            };
            check((*count).into(), &has, text::count, &format!("of the resource {name}"), "--gres or --gpus")
        })
    }
}

/// The long and the short name of a node's state.
fn state(node: &Node) -> [&'static str; 2] {
    match node.running {
        _ if !node.alive || node.stopped || node.lacks.is_some() => ["down"; 2],
        0 if node.draining => ["drained", "drain"],
        _ if node.draining => ["draining", "drng"],
        0 => ["idle"; 2],
        running if running >= node.slots.min(cpus(node)) => ["allocated", "alloc"],
        _ => ["mixed", "mix"],
    }
}

fn joined(items: &[impl std::borrow::Borrow<str>]) -> String {
    if items.is_empty() { "(null)".into() } else { items.join(",") }
}

fn of_first(nodes: &[&Node], value: fn(&Node) -> String) -> String {
    nodes.first().map_or("n/a".into(), |node| value(node))
}

/// A value for nodes of a partition.
type Cell = fn(&str, &[&Node]) -> String;

const COLUMNS: [Column<Cell>; 13] = [
    ('P', "PARTITION", |name, _| format!("{name}{}", if name == DEFAULT_PARTITION { "*" } else { "" })),
    ('R', "PARTITION", |name, _| name.into()),
    ('a', "AVAIL", |_, _| "up".into()),
    ('l', "TIMELIMIT", |_, _| "infinite".into()),
    ('D', "NODES", |_, nodes| nodes.len().to_string()),
    ('N', "NODELIST", |_, nodes| nodes.iter().map(|node| &*node.name).collect::<Vec<_>>().join(",")),
    ('n', "HOSTNAMES", |_, nodes| of_first(nodes, |node| node.name.clone())),
    ('c', "CPUS", |_, nodes| of_first(nodes, |node| cpus(node).to_string())),
    ('m', "MEMORY", |_, nodes| of_first(nodes, |node| (node.memory_total_bytes >> 20).to_string())),
    ('T', "STATE", |_, nodes| of_first(nodes, |node| state(node)[0].into())),
    ('t', "STATE", |_, nodes| of_first(nodes, |node| state(node)[1].into())),
    ('f', "AVAIL_FEATURES", |_, nodes| of_first(nodes, |node| joined(&header(node, "constraint")))),
    ('G', "GRES", |_, nodes| {
        of_first(nodes, |node| {
            joined(&Vec::from_iter(node.resources.iter().map(|(name, count)| format!("{name}:{count}"))))
        })
    }),
];

/// What `sinfo` prints. Nodes share a line if they differ only in their names.
pub fn sinfo(options: &Options, all: &[Node]) -> Result<String> {
    let (nodes, by_node, wanted) = (usable(all), options.has("Node"), options.list(&["partition"]));
    let mut partitions: BTreeSet<&str> =
        nodes.iter().flat_map(|node| header(node, "partition")).chain([DEFAULT_PARTITION]).collect();
    partitions.retain(|name| wanted.is_empty() || wanted.contains(name));
    let partition_width = partitions.iter().map(|name| name.len()).fold(9, usize::max);
    let default = if by_node {
        format!(
            "%{}N %.6D %.{partition_width}P %6t",
            nodes.iter().map(|node| node.name.len()).fold(8, usize::max)
        )
    } else {
        format!("%{partition_width}P %.5a %.10l %.6D %.6t %N")
    };
    let format = Format::read(options.text("format").unwrap_or(&default), &COLUMNS)?;
    let mut text = format.heading(options.has("noheader"));
    for partition in partitions {
        let mut groups: BTreeMap<_, Vec<&Node>> = BTreeMap::new();
        for node in nodes
            .iter()
            .filter(|node| partition == DEFAULT_PARTITION || header(node, "partition").contains(&partition))
        {
            let shared = format.line(
                |(letter, _, cell)| if letter == 'N' { String::new() } else { cell(partition, &[node]) },
            );
            groups.entry((by_node.then_some(&node.name), shared)).or_default().push(node);
        }
        let without_nodes = (groups.is_empty() && !by_node).then(Vec::new);
        text.extend(
            groups
                .into_values()
                .chain(without_nodes)
                .map(|group| format.line(|column| column.2(partition, &group))),
        );
    }
    Ok(text)
}
