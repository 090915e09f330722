//! Decides whether a job is bound to the very folder of its client ([`protocol::workdir_id`]). It is, if a member that fits the job has
//! that folder. Otherwise it runs by its path.

pub mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use master::RunsJobs;
use node::{FolderMatch, NodeView};
use protocol::workdir_id::{self, FileSystem, Holder, LISTED_NODES, WorkdirId};
use protocol::{JobSpec, Member, NodeLoad, Request, Warning, WarningCode};

use self::survey::{Question, Wait};
use super::feasibility;
use crate::NodeClient;

/// Most folders and kinds of jobs in one request for which nodes are asked. Further jobs keep their id as it is.
const SURVEYS: usize = 8;
/// Most bytes that the names of excluded nodes may add to a request. Without the names, the first jobs go to those nodes and come back.
const EXCLUDED_BYTES: usize = 256 << 10;
/// After a change of the leader, the nodes report again. A binding lasts, so it waits until they have, or count as silent.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A member that fits the job.
#[derive(Debug)]
struct Candidate {
    name: String,
    /// It runs on the client's machine.
    is_beside_client: bool,
    answer: FolderMatch,
}

/// What the jobs of one folder and kind need of a decision.
#[derive(Clone, Copy, Debug, Default)]
struct Needs {
    /// The id must last through reboots.
    is_schedule: bool,
    /// The job would fail at a node without the folder, and not go on to another one.
    is_at_most_once: bool,
    /// The user has chosen the nodes.
    names_nodes: bool,
    jobs: usize,
}

struct Decision {
    id: WorkdirId,
    warns: bool,
}

pub(super) fn has_ids(request: &Request) -> bool {
    request.jobs().iter().any(|job| job.extensions.workdir_id.is_some())
}

/// Completes the ids of all jobs, or removes them while some node does not know them.
pub(super) async fn bind(client: &NodeClient, request: &mut Request) {
    if !client.allows(workdir_id::LEVEL).await {
        for job in request.jobs_mut() {
            Arc::make_mut(job).extensions.workdir_id = None;
        }
        return;
    }
    let Ok(view) = client.view_with_reports(REPORT_TIMEOUT).await else { return };
    let is_schedule = matches!(request, Request::Schedule(_));
    for positions in groups(request.jobs()) {
        let spec = Arc::clone(&request.jobs()[positions[0]]);
        let (Some(path), Some(id)) = (&spec.extensions.workdir, &spec.extensions.workdir_id) else {
            continue;
        };
        let needs = Needs {
            is_schedule,
            is_at_most_once: spec.extensions.at_most_once,
            names_nodes: !spec.extensions.nodes.is_empty(),
            jobs: positions.len(),
        };
        let mut question =
            Question { submitter: spec.submitter.clone(), path: path.clone(), id: (**id).clone() };
        // A retry or an edit finds out anew.
        question.id.excluded.clear();
        let candidates = ask_candidates(client, &view, &spec, &question, needs).await;
        let Decision { id, warns } = decide(question.id, &candidates, needs);
        let id = Arc::new(id);
        let jobs = request.jobs_mut();
        for position in &positions {
            let job = &mut Arc::make_mut(&mut jobs[*position]).extensions;
            job.workdir_id = Some(Arc::clone(&id));
            job.warnings.retain(|warning| warning.code != WarningCode::OtherFolder.name());
        }
        if warns {
            Arc::make_mut(&mut jobs[positions[0]]).extensions.warnings.push(warning(path, &id.host));
        }
    }
}

/// The positions of the jobs with an id, grouped by all that the decision depends on.
fn groups(jobs: &[Arc<JobSpec>]) -> Vec<Vec<usize>> {
    let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (position, job) in jobs.iter().enumerate().filter(|(_, job)| job.extensions.workdir_id.is_some()) {
        let key = (feasibility::kind(job), job.extensions.at_most_once);
        if groups.len() < SURVEYS || groups.contains_key(&key) {
            groups.entry(key).or_default().push(position);
        }
    }
    groups.into_values().collect()
}

/// The members that fit the job, with their answers. Those that are silent or beside a local folder are not asked.
async fn ask_candidates(
    client: &NodeClient,
    view: &NodeView,
    spec: &JobSpec,
    question: &Question,
    needs: Needs,
) -> Vec<Candidate> {
    let id = &question.id;
    let roster: BTreeMap<_, _> = view.roster.iter().map(|node| (node.id, node)).collect();
    let mut candidates = Vec::new();
    let mut asked: Vec<&Member> = Vec::new();
    for member in view.members() {
        let node = roster.get(&member.id).copied();
        let reported = node.filter(|node| node.has_reported());
        let only_leads = client.node.settings.runs_jobs == RunsJobs::Never && view.leader == Some(member.id);
        if only_leads || !fits(spec, id, &member.name, reported) {
            continue;
        }
        let is_beside_client = match reported {
            Some(node) => node.offer.machine() == Some(&id.folder.machine),
            // A new leader knows only the name of a node that is down. By default that is its host name.
            None => member.name == id.host,
        };
        let mut candidate =
            Candidate { name: member.name.clone(), is_beside_client, answer: FolderMatch::Unknown };
        let can_answer = node.is_none_or(|node| node.alive && node.offer.hung_folder(spec).is_none());
        if is_beside_client && id.folder.file_system == FileSystem::Local {
            candidate.answer = FolderMatch::Local;
        } else if can_answer && asked.len() < LISTED_NODES {
            // The first candidates are those that are asked.
            candidates.insert(asked.len(), candidate);
            asked.push(member);
            continue;
        }
        candidates.push(candidate);
    }
    let wait = if needs.is_schedule || needs.is_at_most_once {
        Wait::ForAll
    } else if candidates.iter().any(|candidate| candidate.answer == FolderMatch::Local) {
        Wait::Briefly
    } else {
        Wait::ForHolder
    };
    let answers = question.ask(client, view.node, &asked, wait).await;
    for (candidate, answer) in candidates.iter_mut().zip(answers) {
        candidate.answer = answer;
    }
    candidates
}

/// Whether a member fits the job's nodes, requirements and resources. `node` is `None` if it has not reported to this leader.
fn fits(spec: &JobSpec, id: &WorkdirId, name: &String, node: Option<&NodeLoad>) -> bool {
    if let Some(node) = node {
        return master::placement::fits_apart_from_files(spec, node);
    }
    let job = &spec.extensions;
    let is_allowed = (job.nodes.is_empty() || job.nodes.contains(name)) && !job.exclude_nodes.contains(name);
    let asks_little = spec.requires.is_empty() && job.resources.is_empty() && !spec.needs_protection();
    is_allowed && (asks_little || id.holders.iter().any(|holder| holder.node == *name))
}

fn decide(mut id: WorkdirId, candidates: &[Candidate], needs: Needs) -> Decision {
    let is_local = id.folder.file_system == FileSystem::Local;
    let was_holder = |candidate: &Candidate| id.holders.iter().any(|holder| holder.node == candidate.name);
    let mut found = Vec::new();
    let mut without = Vec::new();
    let mut unknown = Vec::new();
    let mut has_holder = false;
    for candidate in candidates {
        match candidate.answer {
            // Its share or its folder may come back, so the change of a schedule does not move that.
            _ if was_holder(candidate) => has_holder = true,
            FolderMatch::Local | FolderMatch::Shared => found.push(candidate),
            FolderMatch::Unknown if candidate.is_beside_client => found.push(candidate),
            FolderMatch::Unknown => unknown.push(candidate),
            FolderMatch::Other | FolderMatch::Missing => without.push(candidate),
        }
    }
    id.is_by_path = !has_holder && found.is_empty();
    if id.is_by_path {
        // Nodes that did not answer or have not joined yet are likely to have a share, and unlikely to have a local folder.
        let may_differ = is_local || !without.is_empty();
        // The warning `unsatisfiable` tells of a schedule whose path no node has.
        let is_missing = |candidate: &Candidate| candidate.answer == FolderMatch::Missing;
        let is_told = needs.is_schedule && !candidates.is_empty() && candidates.iter().all(is_missing);
        return Decision { id, warns: may_differ && !is_told && !needs.names_nodes };
    }
    if needs.is_at_most_once && (is_local || !without.is_empty()) {
        without.append(&mut unknown);
    }
    let excluded_bytes: usize = without.iter().map(|candidate| candidate.name.len() + 24).sum();
    if needs.is_at_most_once || excluded_bytes * needs.jobs <= EXCLUDED_BYTES {
        id.excluded = without.iter().take(LISTED_NODES).map(|candidate| candidate.name.clone()).collect();
    }
    if !needs.is_schedule {
        // One holder keeps a job from waiting for ever, and each name adds to every job of a batch.
        found.sort_by_key(|candidate| (!candidate.is_beside_client, &candidate.name));
        found.truncate(usize::from(!has_holder));
    }
    for candidate in found {
        id.holders
            .push(Holder { node: candidate.name.clone(), is_local: candidate.answer == FolderMatch::Local });
    }
    id.holders.truncate(LISTED_NODES);
    id.holders.sort();
    Decision { id, warns: false }
}

/// The warning that a submission was spared because it named its nodes, if an update removes them.
#[must_use]
pub fn warning_after_update(old: &JobSpec, new: &JobSpec) -> Option<Warning> {
    let (old, new) = (&old.extensions, &new.extensions);
    let id = new.workdir_id.as_ref().filter(|id| id.is_by_path)?;
    if old.nodes.is_empty() || !new.nodes.is_empty() {
        return None;
    }
    Some(warning(new.workdir.as_ref()?, &id.host))
}

fn warning(path: &str, host: &str) -> Warning {
    WarningCode::OtherFolder.with(format!(
        "no node for this job was found to have the folder {path} of the machine {host}, so it may run in another machine's folder with \
         that path, whose files may differ; --input sends files along, and --anywhere accepts any copy"
    ))
}

#[cfg(test)]
mod tests {
    use node::FolderMatch::{Local, Missing, Other, Shared, Unknown};
    use protocol::workdir_id::SeenFolder;

    use super::*;

    const JOB: Needs = Needs { is_schedule: false, is_at_most_once: false, names_nodes: false, jobs: 1 };
    const SCHEDULE: Needs = Needs { is_schedule: true, ..JOB };

    /// The decision in words. The client is on the machine a, and `holder` has had the folder before.
    fn decided(
        file_system: FileSystem,
        answers: &[(&str, FolderMatch)],
        needs: Needs,
        holder: Option<&str>,
    ) -> String {
        let folder = SeenFolder { machine: "a".into(), file_system, inode: 1, kernel_stamp: 1 };
        let mut id = WorkdirId::new("/code", "a".into(), folder);
        id.holders.extend(holder.map(|node| Holder { node: node.into(), is_local: false }));
        let mut candidates = Vec::new();
        for (name, answer) in answers {
            candidates.push(Candidate {
                name: name.to_string(),
                is_beside_client: *name == "a",
                answer: *answer,
            });
        }
        let Decision { id, warns } = decide(id, &candidates, needs);
        if id.is_by_path {
            return format!("by path, warns: {warns}");
        }
        let holders: String = id.holders.iter().map(|holder| holder.node.as_str()).collect();
        format!("holders: {holders}, excluded: {}", id.excluded.concat())
    }

    #[test]
    fn an_update_warns_when_it_frees_a_job_that_runs_by_path() {
        let job = |is_by_path, nodes: &[&str]| {
            let folder =
                SeenFolder { machine: "a".into(), file_system: FileSystem::Local, inode: 1, kernel_stamp: 1 };
            let mut id = WorkdirId::new("/code", "a".into(), folder);
            id.is_by_path = is_by_path;
            let mut job = protocol::submit::defaults("sh");
            job.extensions.workdir = Some("/code".into());
            job.extensions.workdir_id = Some(Arc::new(id));
            job.extensions.nodes = nodes.iter().map(ToString::to_string).collect();
            job
        };
        assert!(warning_after_update(&job(true, &["b"]), &job(true, &[])).is_some());
        assert!(warning_after_update(&job(true, &["b"]), &job(true, &["c"])).is_none());
        assert!(warning_after_update(&job(false, &["b"]), &job(false, &[])).is_none());
    }

    #[test]
    fn a_job_is_bound_if_a_member_has_its_folder() {
        let separate = [("a", Local), ("b", Other), ("c", Missing), ("d", Unknown)];
        let cases = [
            (&separate[..], JOB, "holders: a, excluded: bc"),
            (&separate, Needs { jobs: 10_000, ..JOB }, "holders: a, excluded: "),
            (&separate, Needs { jobs: 10_000, is_at_most_once: true, ..JOB }, "holders: a, excluded: bcd"),
            (&separate, SCHEDULE, "holders: a, excluded: bc"),
            (&[("c", Shared), ("b", Shared)], JOB, "holders: b, excluded: "),
            (&[("c", Shared), ("b", Shared)], SCHEDULE, "holders: bc, excluded: "),
            (&[("b", Other)], JOB, "by path, warns: true"),
            (&[("b", Other)], Needs { names_nodes: true, ..JOB }, "by path, warns: false"),
            (&[("b", Unknown)], JOB, "by path, warns: true"),
            (&[("b", Missing)], SCHEDULE, "by path, warns: false"),
            (&[], JOB, "by path, warns: true"),
        ];
        for (answers, needs, expected) in cases {
            assert_eq!(decided(FileSystem::Local, answers, needs, None), expected, "{answers:?} {needs:?}");
        }
    }

    #[test]
    fn silent_nodes_neither_free_a_schedule_nor_cause_a_warning_about_a_share() {
        let shared =
            |answers: &[(&str, FolderMatch)], holder| decided(FileSystem::Shared, answers, SCHEDULE, holder);
        assert_eq!(shared(&[("b", Unknown), ("c", Other)], Some("b")), "holders: b, excluded: c");
        assert_eq!(shared(&[("a", Unknown), ("c", Other)], None), "holders: a, excluded: c");
        assert_eq!(shared(&[("b", Unknown)], None), "by path, warns: false");
    }
}
