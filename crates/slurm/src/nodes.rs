//! Nodes and partitions, and `sinfo`.

use std::collections::{BTreeMap, BTreeSet};

use api_types::{Candidate, Node, Why};
use protocol::RESERVES_HEADER;

use crate::Result;
use crate::format::{Column, Format};
use crate::options::{Options, Syntax};

/// It has all nodes.
pub(crate) const DEFAULT_PARTITION: &str = "main";

/// The options of `sinfo`.
pub const SINFO: Syntax = Syntax {
    known: &["o,format= N,Node h,noheader p,partition="],
    ignored: &["a,all M,clusters= e,exact"],
    operands: "",
    starts_program: false,
};

pub(crate) fn header<'a>(node: &'a Node, name: &str) -> Vec<&'a str> {
    node.headers.get(name).into_iter().flatten().map(String::as_str).collect()
}

/// The nodes that run scripts with reservations, when they are there.
pub(crate) fn usable(nodes: &[Node]) -> Vec<&Node> {
    nodes
        .iter()
        .filter(|node| {
            node.slots > 0 && node.classes.contains("sh") && !header(node, RESERVES_HEADER).contains(&"none")
        })
        .collect()
}

pub(crate) fn cpus(node: &Node) -> u32 {
    node.cpu_total_milli / 1_000
}

/// Whether a job waits only because the nodes that could run it lack its folder.
#[must_use]
pub fn all_lack_folder(why: &Why, all: &[Node]) -> bool {
    const LASTING: [&str; 7] = ["workdir", "silent", "draining", "class", "nodes", "requires", "master"];
    let has =
        |node: &Candidate, codes: &[&str]| node.reasons.iter().any(|reason| codes.contains(&&*reason.code));
    let names: BTreeSet<&String> = usable(all).into_iter().map(|node| &node.name).collect();
    let mut candidates = why.nodes.iter().filter(|node| names.contains(&node.name));
    candidates.clone().any(|node| has(node, &["workdir"])) && candidates.all(|node| has(node, &LASTING))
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
