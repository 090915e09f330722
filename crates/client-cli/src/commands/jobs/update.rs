//! `update`: changes when and where open jobs run.

use api_types::Job;
use clap::Args;
use protocol::{JobId, JobState};
use serde_json::{Map, Value, json};
use text::exact_duration;

use crate::commands::change::{Change, ChangeFlags};
use crate::requests::client::Client;
use crate::requests::routes::JobOrBatch;
use crate::selection::{Part, Purpose, Selection};
use crate::submission::job_options::pair;
use crate::terminal::exit::{Failure, Outcome};

/// Jobs to change, and how.
#[derive(Debug, Args)]
pub struct UpdateCommand {
    #[command(flatten)]
    selected: ChangeFlags,
    #[command(flatten, next_help_heading = "Changes, also of running jobs")]
    limits: LimitChanges,
    #[command(flatten, next_help_heading = "Changes of waiting jobs")]
    waiting: WaitingChanges,
}

#[derive(Debug, Args)]
struct LimitChanges {
    /// Time limit of one attempt, such as 12h; +2h for more, or none
    #[arg(long, value_name = "DURATION")]
    timeout: Option<String>,
    /// Key of the shared limits below [default: the job's own, or one for its batch]
    #[arg(long, value_name = "KEY")]
    limit_key: Option<String>,
    /// Jobs with this key that may run at once, or none
    #[arg(long, value_name = "N", value_parser = concurrency)]
    limit_concurrency: Option<Value>,
    /// Jobs with this key that may start in a period, such as 5/s, or none
    #[arg(long, value_name = "RATE")]
    limit_rate: Option<String>,
}

#[derive(Debug, Args)]
struct WaitingChanges {
    /// Cores to reserve, such as 0.5, or none
    #[arg(long, value_name = "N")]
    cpu: Option<String>,
    /// Memory to reserve, such as 512MiB, or none
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// GPUs to reserve
    #[arg(long, value_name = "N")]
    gpus: Option<String>,
    /// Resource to reserve, such as licence=0.5; 0 removes it (repeatable)
    #[arg(long, value_name = "NAME=N", value_parser = pair)]
    resource: Vec<(String, String)>,
    /// Run only on this node, in place of the old ones; '' for any (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    set_node: Option<Vec<String>>,
    /// Never run on this node, in place of the old ones; '' for none (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    exclude_node: Option<Vec<String>>,
    /// Header that the node must have; HEADER= removes it (repeatable)
    #[arg(long, value_name = "HEADER=VALUE", value_parser = pair)]
    require: Vec<(String, String)>,
    /// Priority from 0 to 9, 9 first
    #[arg(long, value_name = "N")]
    priority: Option<u8>,
    /// Label to add or change, such as name=second (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set_label: Vec<(String, String)>,
}

fn concurrency(text: &str) -> Result<Value, &'static str> {
    match text.parse::<u32>() {
        Ok(most) => Ok(most.into()),
        Err(_) if text == "none" => Ok(Value::Null),
        Err(_) => Err("expected a number, or none"),
    }
}

fn or_none(text: String) -> Value {
    if text == "none" { Value::Null } else { text.into() }
}

/// The merge patch with the flags that were given.
fn patch(limits: LimitChanges, waiting: WaitingChanges) -> Value {
    let mut patch = Value::Object(Map::new());
    for (name, value) in [
        ("key", limits.limit_key.map(Value::from)),
        ("concurrency", limits.limit_concurrency),
        ("rate", limits.limit_rate.map(or_none)),
    ] {
        if let Some(value) = value {
            patch["limits"][name] = value;
        }
    }
    let names = |names: Vec<String>| names.into_iter().filter(|name| !name.is_empty()).collect::<Value>();
    for (name, value) in [
        ("timeout", limits.timeout.map(or_none)),
        ("cpu", waiting.cpu.map(or_none)),
        ("memory", waiting.memory.map(or_none)),
        ("nodes", waiting.set_node.map(names)),
        ("exclude_nodes", waiting.exclude_node.map(names)),
        ("priority", waiting.priority.map(Value::from)),
    ] {
        if let Some(value) = value {
            patch[name] = value;
        }
    }
    for (name, amount) in waiting.resource.into_iter().chain(waiting.gpus.map(|gpus| ("gpu".into(), gpus))) {
        patch["resources"][name] = or_none(amount);
    }
    for (name, value) in waiting.require {
        patch["requires"][name] = json!(Some(value).filter(|value| !value.is_empty()));
    }
    for (name, value) in waiting.set_label {
        patch["labels"][name] = value.into();
    }
    patch
}

/// Runs `update`.
pub(crate) async fn run(client: &Client, flags: UpdateCommand) -> Outcome {
    let UpdateCommand { selected: ChangeFlags { yes, jobs }, limits, waiting } = flags;
    let more = limits.timeout.as_deref().and_then(|text| text.strip_prefix('+'));
    let more_ms = more.map(text::parse_ms).transpose();
    let more_ms = more_ms.map_err(|error| Failure::usage(format!("--timeout: {error}")))?;
    let patch = patch(limits, waiting);
    if patch == json!({}) {
        return Err(Failure::usage("nothing to change: give a flag such as --timeout +2h or --memory 32GiB"));
    }
    let mut change = Change::update(patch);
    let mut jobs = jobs.resolve(client, Purpose::Change(&JobState::OPEN)).await?;
    if let Some(more_ms) = more_ms {
        extend(client, &mut change, &jobs, more_ms).await?;
    }
    change.confirm(client, &mut jobs, yes).await?;
    change.send(client, &jobs).await
}

/// Gives each job its own new limit. The node gets the sum, so a request that is repeated adds nothing.
async fn extend(client: &Client, change: &mut Change, jobs: &Selection, more_ms: u64) -> Result<(), Failure> {
    let needs_ids = || {
        Failure::usage("--timeout +DURATION needs ids of jobs; for a batch or a filter, give the whole limit")
    };
    for part in &jobs.parts {
        let Part::Id(id) = part else { return Err(needs_ids()) };
        let JobOrBatch::Job(job) = client.job_or_batch(*id).await? else { return Err(needs_ids()) };
        let mut body = change.body.clone().unwrap_or_default();
        body["timeout"] = longer_limit(*id, &job, more_ms)?.into();
        change.own_bodies.insert(*id, body);
    }
    Ok(())
}

fn longer_limit(id: JobId, job: &Job, more_ms: u64) -> Result<String, Failure> {
    // Only the node can say why these cannot be changed.
    let is_refused = job.has_ended() || job.cpu.is_none();
    match job.timeout_ms() {
        None if !is_refused => {
            Err(Failure::error(format!("{id} has no time limit of its own to add to; nothing was changed")))
        }
        timeout_ms => Ok(exact_duration(timeout_ms.unwrap_or(0).saturating_add(more_ms))),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    fn patch_of(words: &[&str]) -> Value {
        let command = UpdateCommand::augment_args(Command::new("update"));
        let matches = command.try_get_matches_from([&["update", "%1"], words].concat()).unwrap();
        let UpdateCommand { limits, waiting, .. } = UpdateCommand::from_arg_matches(&matches).unwrap();
        patch(limits, waiting)
    }

    #[test]
    fn only_given_flags_are_sent() {
        assert_eq!(patch_of(&[]), json!({}));
        let words = [
            "--memory",
            "1G",
            "--gpus",
            "2",
            "--set-node",
            "a,b",
            "--limit-concurrency",
            "3",
            "--set-label",
            "x=",
        ];
        let expected = json!({"memory": "1G", "resources": {"gpu": "2"}, "nodes": ["a", "b"],
            "limits": {"concurrency": 3}, "labels": {"x": ""}});
        assert_eq!(patch_of(&words), expected);
    }

    #[test]
    fn none_and_empty_values_remove() {
        let words =
            ["--timeout", "none", "--limit-concurrency", "none", "--set-node", "", "--require", "os="];
        let expected =
            json!({"timeout": null, "limits": {"concurrency": null}, "nodes": [], "requires": {"os": null}});
        assert_eq!(patch_of(&words), expected);
    }
}
