//! What the keys of `scontrol update` mean.

use api_types::Node;
use protocol::sbatch::PARTITION;
use serde_json::{Value, json};

use crate::choice::names_among;
use crate::nodes::{DEFAULT_PARTITION, header};
use crate::options::items;
use crate::record::Record;
use crate::selection::Id;
use crate::{Refusal, Result, sbatch, scontrol, values};

const JOB_KEYS: &str = "TimeLimit, MinMemoryNode, Partition, ReqNodeList, ExcNodeList and ArrayTaskThrottle";
const NODE_STATES: &str = "NodeName needs State=DRAIN or State=RESUME.";

/// What `scontrol update` is to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Update {
    /// Change jobs.
    Jobs(JobUpdate),
    /// Drain the nodes in this list of hosts, or end that.
    Nodes {
        /// The value of `NodeName`.
        list: String,
        /// False for `RESUME`.
        drains: bool,
    },
}

/// Jobs and their new values.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JobUpdate {
    /// `JobId`.
    pub ids: Vec<Id>,
    time: Option<TimeChange>,
    mebibytes: Option<u64>,
    partition: Option<String>,
    wanted: Option<String>,
    excluded: Option<String>,
    throttle: Option<u32>,
}

/// The value of `TimeLimit`, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeChange {
    /// 0 means none.
    To(u64),
    More(u64),
    Less(u64),
}

/// A key as it was typed, and its value.
struct Pair<'a> {
    key: &'a str,
    value: String,
}

/// Reads `Key=Value` and `Key Value`. The sign of `Key+=Value` becomes part of the value.
fn pairs(words: &[String]) -> Result<Vec<Pair<'_>>> {
    let (mut words, mut pairs) = (words.iter(), Vec::new());
    while let Some(word) = words.next() {
        let (key, value) = match word.split_once('=') {
            Some(pair) => pair,
            None => (&**word, &**words.next().ok_or_else(|| Refusal(format!("{word} needs a value.")))?),
        };
        let bare = key.trim_end_matches(['+', '-']);
        pairs.push(Pair { key: bare, value: format!("{}{value}", &key[bare.len()..]) });
    }
    Ok(pairs)
}

impl Pair<'_> {
    fn is(&self, key: &str) -> bool {
        self.key.eq_ignore_ascii_case(key)
    }

    fn read<T>(&self, read: impl Fn(&str) -> Option<T>) -> Result<T> {
        read(&self.value).ok_or_else(|| Refusal(format!("Invalid {} value {:?}.", self.key, self.value)))
    }
}

impl Update {
    /// Reads the words after `update`.
    pub fn read(words: &[String]) -> Result<Self> {
        let pairs = pairs(words)?;
        if pairs.iter().any(|pair| pair.is("JobId") || pair.is("Job")) {
            return JobUpdate::read(&pairs).map(Self::Jobs);
        }
        let names_nodes = |pair: &Pair<'_>| pair.is("NodeName") || pair.is("Node");
        let Some(nodes) = pairs.iter().find(|pair| names_nodes(pair)) else {
            return Err(Refusal("Only jobs and nodes can be updated; give JobId or NodeName.".into()));
        };
        let mut drains = None;
        for pair in pairs.iter().filter(|pair| !names_nodes(pair) && !pair.is("Reason")) {
            drains = match &*pair.value.to_lowercase() {
                "drain" if pair.is("State") => Some(true),
                "resume" | "undrain" if pair.is("State") => Some(false),
                _ => {
                    let Pair { key, value } = pair;
                    return Err(Refusal(format!("{key}={value} is not supported. {NODE_STATES}")));
                }
            };
        }
        let drains = drains.ok_or_else(|| Refusal(NODE_STATES.into()))?;
        Ok(Self::Nodes { list: nodes.value.clone(), drains })
    }
}

impl TimeChange {
    fn read(text: &str) -> Option<Self> {
        let amount =
            |text| values::time_limit(text).filter(|seconds| *seconds > 0 && !text.starts_with(['+', '-']));
        match text.split_at_checked(1)? {
            ("+", more) => amount(more).map(Self::More),
            ("-", less) => amount(less).map(Self::Less),
            // For `sbatch`, 0 means no limit. For `scontrol`, it ends the job.
            _ if text.starts_with(|first: char| first.is_ascii_digit()) => amount(text).map(Self::To),
            _ => values::time_limit(text).map(Self::To),
        }
    }

    /// The field `timeout` for this job.
    fn of(self, job: &Record) -> Result<Value> {
        let refuse = |why| Err(Refusal(format!("Job {} {why}.", job.id())));
        let seconds = match (self, job.limit_seconds) {
            (Self::To(0), _) => return Ok(Value::Null),
            (Self::To(seconds), _) => seconds,
            (_, None) => return refuse("has no time limit to add to or subtract from"),
            (Self::More(more), Some(limit)) => limit.saturating_add(more),
            (Self::Less(less), Some(limit)) if less < limit => limit - less,
            (Self::Less(_), Some(_)) => return refuse("would have no time left"),
        };
        Ok(format!("{seconds}s").into())
    }
}

impl JobUpdate {
    fn read(pairs: &[Pair<'_>]) -> Result<Self> {
        let mut update = Self::default();
        for pair in pairs {
            let text = Some(pair.value.clone());
            // A sign means nothing to the other keys.
            if pair.value.starts_with(['+', '-']) && !pair.is("TimeLimit") {
                return pair.read(|_| None);
            }
            match &*pair.key.to_lowercase() {
                "jobid" | "job" => update.ids = Id::read_all(std::slice::from_ref(&pair.value))?,
                "timelimit" => update.time = Some(pair.read(TimeChange::read)?),
                "minmemorynode" => update.mebibytes = Some(pair.read(values::mebibytes)?),
                "partition" => update.partition = text,
                "reqnodelist" => {
                    if let Some(hosts) = scontrol::hosts(&pair.value).filter(|hosts| hosts.len() > 1) {
                        return Err(sbatch::several_nodes(pair.key, &hosts.len().to_string()));
                    }
                    update.wanted = text;
                }
                "excnodelist" => update.excluded = text,
                "arraytaskthrottle" => update.throttle = Some(pair.read(|text| text.parse().ok())?),
                _ => return Err(Refusal(format!("{} cannot be updated. These can: {JOB_KEYS}.", pair.key))),
            }
        }
        if update == (Self { ids: update.ids.clone(), ..Self::default() }) {
            return Err(Refusal(format!("No change is given. These can be updated: {JOB_KEYS}.")));
        }
        Ok(update)
    }

    /// Whether [`Self::patch`] needs the nodes.
    #[must_use]
    pub fn depends_on_nodes(&self) -> bool {
        self.partition.is_some() || self.wanted.is_some() || self.excluded.is_some()
    }

    /// Whether a partition is given to a cluster that has none. It is only shown then, as with `sbatch`.
    #[must_use]
    pub fn ignores_partition(&self, nodes: &[Node]) -> bool {
        let is_named =
            self.partition.as_ref().is_some_and(|list| items(list).all(|name| name != DEFAULT_PARTITION));
        is_named && nodes.iter().all(|node| !node.headers.contains_key(PARTITION))
    }

    /// The body of the update of one job.
    pub fn patch(&self, job: &Record, nodes: &[Node]) -> Result<Value> {
        let mut patch = json!({});
        if let Some(time) = self.time {
            patch["timeout"] = time.of(job)?;
        }
        if let Some(mebibytes) = self.mebibytes {
            patch["memory"] = json!((mebibytes > 0).then(|| format!("{mebibytes}MiB")));
        }
        if let Some(list) = &self.partition {
            patch["requires"][PARTITION] = json!(self.required_partitions(list, nodes)?);
            patch["labels"][PARTITION] = json!(list);
        }
        for (field, list) in [("nodes", &self.wanted), ("exclude_nodes", &self.excluded)] {
            match list.as_deref() {
                None => {}
                Some("") => patch[field] = Value::Null,
                Some(list) => patch[field] = node_names(list, nodes)?.into(),
            }
        }
        if let Some(most) = self.throttle {
            if !job.task.is_some_and(|task| self.ids.contains(&Id { number: task.array, tasks: None })) {
                return Err(Refusal(
                    "ArrayTaskThrottle needs the number of an array, without a task.".into(),
                ));
            }
            patch["limits"]["concurrency"] = json!((most > 0).then_some(most));
        }
        Ok(patch)
    }

    /// The requirement for a list of partitions. `None` if every node is in one of them.
    fn required_partitions(&self, list: &str, nodes: &[Node]) -> Result<Option<String>> {
        let names: Vec<&str> = items(list).collect();
        if names.contains(&DEFAULT_PARTITION) || (self.ignores_partition(nodes) && !names.is_empty()) {
            return Ok(None);
        }
        if !nodes.iter().flat_map(|node| header(node, PARTITION)).any(|name| names.contains(&name)) {
            return Err(Refusal(format!("No node is in the partition {list:?}.")));
        }
        Ok(Some(names.join("|")))
    }
}

/// The names of the nodes in a list of hosts, each of which must have one.
pub fn node_names(list: &str, nodes: &[Node]) -> Result<Vec<String>> {
    let hosts = scontrol::hosts(list).ok_or_else(|| Refusal(format!("{list:?} is no list of hosts.")))?;
    match hosts.iter().find(|host| names_among(nodes, &[(*host).clone()].into()).is_empty()) {
        Some(unknown) => Err(Refusal(format!("No node has the name {unknown:?}."))),
        None => Ok(names_among(nodes, &hosts)),
    }
}
