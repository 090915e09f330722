//! Where a schedule runs. Its form moves it only to nodes that the user has ticked.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::{Node, Schedule, bound_nodes};
use protocol::JobExtensions;
use protocol::workdir_id::{self, WorkdirId};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::definition::FieldErrors;

type Fields = Map<String, Value>;

/// The ticked boxes. Without any, the schedule stays where it is.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct NodeChoice {
    pub(super) any_node: Option<String>,
    /// Has `node.NAME` for each ticked node.
    #[serde(flatten)]
    inputs: BTreeMap<String, String>,
}

impl NodeChoice {
    fn names(&self) -> Vec<&str> {
        self.inputs.keys().filter_map(|input| input.strip_prefix("node.")).collect()
    }

    pub(super) fn has(&self, node: &str) -> bool {
        self.inputs.contains_key(&format!("node.{node}"))
    }

    /// Sets where `job` runs, which is `stored` with the other changes of the form.
    pub(super) fn apply(
        &self,
        job: &mut Fields,
        stored: &Fields,
        members: &[Node],
    ) -> Result<(), FieldErrors> {
        let names = self.names();
        if names.is_empty() && self.any_node.is_none() {
            return keep_nodes(job, stored, members);
        }
        if !names.is_empty() && self.any_node.is_some() {
            return Err(FieldErrors::of("nodes", "choose either any node or some nodes, not both"));
        }
        job.remove(workdir_id::FIELD);
        job.remove("nodes");
        if !names.is_empty() {
            job.insert("nodes".into(), json!(names));
        }
        Ok(())
    }
}

/// Prevents the changes by which the API would free a job from the folder of its machine.
fn keep_nodes(job: &mut Fields, stored: &Fields, members: &[Node]) -> Result<(), FieldErrors> {
    let placement = placement_of(stored);
    if placement.workdir_id.is_none() {
        return Ok(());
    }
    if job.get("workdir") != stored.get("workdir") {
        let detail = "choose where it runs with the new folder: each machine may have other files there";
        return Err(FieldErrors::of("nodes", detail));
    }
    // The binding ends if no member has both the folder and the class. Names last.
    let bound = bound_nodes(&placement);
    let has_member = members.iter().any(|member| bound.contains(&member.name));
    if !has_member || job.get("class") != stored.get("class") {
        job.insert("nodes".into(), json!(bound));
    }
    Ok(())
}

/// The fields that bind a job to nodes.
fn placement_of(job: &Fields) -> JobExtensions {
    let names = |field: &str| Vec::deserialize(job.get(field)?).ok();
    let id = job.get(workdir_id::FIELD).and_then(|id| WorkdirId::parse(id.as_str()?));
    JobExtensions {
        nodes: names("nodes").unwrap_or_default(),
        exclude_nodes: names("exclude_nodes").unwrap_or_default(),
        workdir_id: id.filter(|id| !id.is_by_path).map(Arc::new),
        ..JobExtensions::default()
    }
}

/// Says where the job of a schedule runs, or each of its steps.
pub(super) fn sentences(schedule: &Schedule, members: &[Node]) -> Vec<String> {
    if let Some(job) = &schedule.job {
        return vec![format!("Runs on {}.", place(job, members))];
    }
    let mut steps_by_place: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for step in super::definition::step_fields(schedule) {
        let name = step.get("name").and_then(Value::as_str).unwrap_or_default();
        steps_by_place.entry(place(step, members)).or_default().push(name);
    }
    steps_by_place.iter().map(|(place, steps)| format!("On {place}: {}.", steps.join(", "))).collect()
}

fn place(job: &Fields, members: &[Node]) -> String {
    let placement = placement_of(job);
    let mut names = Vec::new();
    for name in bound_nodes(&placement) {
        names.push(match members.iter().find(|member| member.name == name) {
            Some(member) if !member.alive => format!("{name} (down)"),
            None if !members.is_empty() => format!("{name} (not in the cluster)"),
            _ => name,
        });
    }
    let mut text = if names.is_empty() { "any node".to_string() } else { names.join(", ") };
    if names.is_empty() && !placement.exclude_nodes.is_empty() {
        text += &format!(" except {}", placement.exclude_nodes.join(", "));
    }
    if let Some(id) = &placement.workdir_id {
        if !names.is_empty() && placement.nodes.is_empty() {
            text += " or any node that shares its folder";
        }
        text += &format!(", in the folder of the machine {}", id.host);
    }
    if job.contains_key("requires") {
        text += ", if it has the required headers";
    }
    text
}

#[cfg(test)]
mod tests {
    use protocol::workdir_id::{FileSystem, Holder, SeenFolder};

    use super::*;

    fn bound_to(node: &str) -> Fields {
        let folder =
            SeenFolder { machine: "m".into(), file_system: FileSystem::Local, inode: 1, kernel_stamp: 1 };
        let mut id = WorkdirId::new("/srv", "db".into(), folder);
        id.holders.push(Holder { node: node.into(), is_local: true });
        Fields::deserialize(json!({"class": "sh", "workdir": "/srv", "workdir_id": id.text()})).unwrap()
    }

    /// a is down.
    fn members() -> [Node; 2] {
        ["a", "b"].map(|name| Node { name: name.into(), alive: name == "b", ..Node::default() })
    }

    fn saved(stored: &Fields, changes: &Value, ticked: &Value) -> Option<Value> {
        let mut job = stored.clone();
        job.extend(Fields::deserialize(changes).unwrap());
        NodeChoice::deserialize(ticked).unwrap().apply(&mut job, stored, &members()).ok()?;
        Some(job.into())
    }

    #[test]
    fn a_bound_schedule_gets_another_folder_only_with_a_choice_of_nodes() {
        let moved = |ticked: Value| saved(&bound_to("a"), &json!({"workdir": "/new"}), &ticked);
        assert_eq!(moved(json!({})), None);
        assert_eq!(moved(json!({"any_node": "1", "node.a": "1"})), None);
        assert_eq!(moved(json!({"any_node": "1"})), Some(json!({"class": "sh", "workdir": "/new"})));
        assert_eq!(
            moved(json!({"node.a": "1"})),
            Some(json!({"class": "sh", "workdir": "/new", "nodes": ["a"]}))
        );
    }

    #[test]
    fn without_a_choice_a_schedule_stays_on_nodes_that_are_down_or_forgotten() {
        let nothing = json!({});
        let named = Fields::deserialize(json!({"nodes": ["a", "gone"]})).unwrap();
        for stored in [bound_to("a"), named] {
            assert_eq!(saved(&stored, &nothing, &nothing), Some(stored.into()));
        }
        assert_eq!(saved(&bound_to("gone"), &nothing, &nothing).unwrap()["nodes"], json!(["gone"]));
        assert_eq!(
            saved(&bound_to("a"), &json!({"class": "python"}), &nothing).unwrap()["nodes"],
            json!(["a"])
        );
    }

    #[test]
    fn the_nodes_of_a_job_and_of_steps_are_named() {
        let job = Schedule { job: Some(bound_to("a")), ..Schedule::default() };
        assert_eq!(
            sentences(&job, &members()),
            ["Runs on a (down) or any node that shares its folder, in the folder of the machine db."]
        );
        let steps = json!({"steps": [{"name": "x"}, {"name": "y", "nodes": ["b", "c"]}, {"name": "z"}]});
        let pipeline = Schedule { pipeline: steps.as_object().cloned(), ..Schedule::default() };
        assert_eq!(
            sentences(&pipeline, &members()),
            ["On any node: x, z.", "On b, c (not in the cluster): y."]
        );
    }
}
