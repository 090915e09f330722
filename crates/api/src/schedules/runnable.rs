//! Warns of a schedule whose job no node could run. Nodes report a missing folder only after a job has needed it, which for a schedule
//! may be at night, so they are asked.

use std::path::Path;
use std::time::Duration;

use api_types::Warning;
use axum::extract::{RawQuery, State};
use axum::response::Response;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use node::NodeView;
use node_services::admission::feasibility;
use node_services::admission::workdir::survey::Question;
use protocol::closed_folders::ClosedFolder;
use protocol::why::WhyCode;
use protocol::{JobSpec, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::context::ApiContext;
use crate::http::response;
use crate::limits::SMALL_BODY_BYTES;

/// Path at which a node says whether it has the `folder`, the `program` and the `token_file` of the query.
pub(crate) const PATH: &str = "/internal/v1/runnable";
/// Below this level some nodes lack that path, and refuse a schedule that is sent back with its warning.
const LEVEL: u16 = 3;
/// Most nodes that are asked.
const ASKED_NODES: usize = 32;
/// Longest wait for their answers. After it there is no warning.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most schedules that the removal of a node names.
const NAMED_SCHEDULES: usize = 100;
/// Limits the threads that a hanging network file system can block.
static LOOKUPS: Semaphore = Semaphore::const_new(4);

/// How much a node has of what a job needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Found {
    NotShared,
    NoFolder,
    NoProgram,
    /// Only in answers to a question with a `token_file`, so nodes before 0.5.0 never get it.
    HiddenToken,
    All,
}

/// What a job needs of the file system of its node.
#[derive(Clone, Debug)]
struct Needs {
    /// An isolating node tells only of the paths that this submitter sees.
    submitter: String,
    folder: Option<String>,
    /// An absolute path, or a name in the node's `PATH`.
    program: Option<String>,
    /// For a job that calls the cluster, such as a backup.
    token_file: Option<String>,
}

/// Why no present node could run this job. `None` if one could, or does not answer.
pub(super) async fn warning(context: &ApiContext, view: &NodeView, spec: &JobSpec) -> Option<Warning> {
    if view.ledger.level() < LEVEL {
        return None;
    }
    let nodes = match feasibility::able_nodes(context, spec).await {
        Ok(nodes) => nodes,
        Err(warning) => return Some(*warning),
    };
    let needs = Needs {
        submitter: spec.submitter.clone(),
        folder: spec.extensions.workdir.clone(),
        program: program_of(spec),
        token_file: token_file_of(spec),
    };
    if nodes.is_empty() || (needs.folder.is_none() && needs.program.is_none() && needs.token_file.is_none()) {
        return None;
    }
    let found = timeout(ANSWER_TIMEOUT, best_of(context, view, &nodes, &needs)).await.ok()??;
    let missing = match found {
        Found::NotShared => {
            let folder = needs.folder?;
            let cause = context.node.settings.isolation.lack_of_name(&needs.submitter, folder.as_ref());
            let cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
            format!("the folder {folder} among the paths that isolation shares with it{cause}")
        }
        Found::NoFolder => {
            let folder = needs.folder?;
            if nodes.contains(&view.node)
                && let Ok(Some(closed)) = timeout(ANSWER_TIMEOUT, closed_here(folder.clone())).await
            {
                let advice = closed.advice(spec);
                let text = format!("no present node can use the folder {folder}: {advice}");
                return Some(Warning::unsatisfiable(WhyCode::FolderClosed, text));
            }
            format!("the folder {folder}")
        }
        Found::NoProgram => format!("an executable file {}", needs.program?),
        Found::HiddenToken => format!(
            "the token file {} in its sandbox; store the token with `understudy secret set`, and pipe it to --token-file /dev/stdin",
            needs.token_file?
        ),
        Found::All => return None,
    };
    let text = match nodes.len() {
        ..=ASKED_NODES => format!("no present node that could run this job has {missing}"),
        all => {
            format!("none of the first {ASKED_NODES} of {all} nodes that could run this job has {missing}")
        }
    };
    let lacks_folder = matches!(found, Found::NotShared | Found::NoFolder);
    Some(Warning::unsatisfiable(if lacks_folder { WhyCode::NoFolder } else { WhyCode::Unsatisfiable }, text))
}

/// Warns of the schedules that are bound to this member and to no other one.
pub(crate) fn stranded_without(ledger: &master::Ledger, node: NodeId) -> Vec<Warning> {
    let Some(member) = ledger.member(node) else { return Vec::new() };
    let node = &member.name;
    let is_stranded = |job: &JobSpec| {
        let bound = api_types::bound_nodes(&job.extensions);
        bound.contains(node) && bound.iter().all(|name| name == node || ledger.member_named(name).is_none())
    };
    let mut texts = Vec::new();
    for schedule in ledger.schedules() {
        let Some(job) = schedule.spec.jobs().iter().find(|job| is_stranded(job)) else { continue };
        let name = text::quoted(&schedule.spec.name);
        let remedy = match &job.extensions.step {
            Some(step) => {
                format!("give its step {} other `nodes` and run `understudy pipeline apply FILE`", step.name)
            }
            None => format!("move it with `understudy schedule edit {name} --node NODE`"),
        };
        texts.push(format!(
            "schedule {name} is bound to {node} and to no other node of the cluster; \
             {remedy}, or end it with `understudy schedule remove {name}`"
        ));
    }
    if texts.len() > NAMED_SCHEDULES {
        let more = texts.split_off(NAMED_SCHEDULES).len();
        texts.push(format!("further schedules that are bound to {node}: {more}"));
    }
    texts.into_iter().map(|text| Warning::unsatisfiable(WhyCode::Unsatisfiable, text)).collect()
}

/// The program of a typed command. `None` for a script, and if the job brings the program or has an image, packages or a `PATH` of its own.
fn program_of(spec: &JobSpec) -> Option<String> {
    let is_typed = spec.class == "sh" && spec.payload == protocol::EXEC_SCRIPT;
    let program = spec.args.first().filter(|_| is_typed && spec.extensions.image.is_none())?;
    match program.find('/') {
        Some(0) => Some(program.clone()),
        Some(_) => Some(format!(
            "{}/{}",
            spec.extensions.workdir.as_ref()?.trim_end_matches('/'),
            program.trim_start_matches("./")
        )),
        None if spec.extensions.packages.is_some() => None,
        None => {
            (!spec.env.contains_key("PATH") && spec.extensions.client_env.is_empty()).then(|| program.clone())
        }
    }
}

/// The absolute path of the token that the job names for `understudy`.
fn token_file_of(spec: &JobSpec) -> Option<String> {
    let mut file = spec.env.get("UNDERSTUDY_TOKEN_FILE").map(String::as_str);
    if spec.args.first().is_some_and(|program| Path::new(program).ends_with("understudy")) {
        for (before, word) in spec.args.iter().zip(&spec.args[1..]) {
            if before == "--token-file" {
                file = Some(word.as_str());
            } else if let Some(attached) = word.strip_prefix("--token-file=") {
                file = Some(attached);
            }
        }
    }
    file.filter(|file| file.starts_with('/')).map(String::from)
}

/// The best answer of these nodes. `None` if one gives none.
async fn best_of(context: &ApiContext, view: &NodeView, nodes: &[NodeId], needs: &Needs) -> Option<Found> {
    let mut best =
        if nodes.contains(&view.node) { look_up(context, needs.clone()).await? } else { Found::NotShared };
    let mut answers = FuturesUnordered::new();
    for node in nodes.iter().take(ASKED_NODES).filter(|node| **node != view.node) {
        answers.push(ask(context, &view.member(*node)?.http, needs));
    }
    while best != Found::All
        && let Some(answer) = answers.next().await
    {
        best = best.max(answer?);
    }
    Some(best)
}

async fn ask(context: &ApiContext, http: &str, needs: &Needs) -> Option<Found> {
    let pairs = [
        Some(("submitter", &needs.submitter)),
        needs.folder.as_ref().map(|folder| ("folder", folder)),
        needs.program.as_ref().map(|program| ("program", program)),
        needs.token_file.as_ref().map(|file| ("token_file", file)),
    ];
    let query =
        form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs.into_iter().flatten()).finish();
    let answer = context.state.client.get(format!("{http}{PATH}?{query}")).send().await.ok()?;
    serde_json::from_slice(&http_service::read_body(answer, SMALL_BODY_BYTES).await.ok()??).ok()
}

/// `GET /internal/v1/runnable`. The answer is null if the file system hangs.
pub(crate) async fn get(State(context): State<ApiContext>, RawQuery(query): RawQuery) -> Response {
    let value = |name: &str| {
        let mut pairs = form_urlencoded::parse(query.as_deref()?.as_bytes());
        pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    };
    let needs = Needs {
        submitter: value("submitter").unwrap_or_default(),
        folder: value("folder"),
        program: value("program"),
        token_file: value("token_file"),
    };
    response::json(&timeout(ANSWER_TIMEOUT, look_up(&context, needs)).await.ok().flatten())
}

/// Why this node's account may not enter the folder.
async fn closed_here(folder: String) -> Option<ClosedFolder> {
    let permit = LOOKUPS.acquire().await.ok()?;
    let closed = node::on_own_thread(move || {
        let _permit = permit;
        node::closed_folder(&folder)
    });
    closed.await.ok()?
}

/// `GET /internal/v1/workdir`.
pub(crate) async fn workdir(State(context): State<ApiContext>, RawQuery(query): RawQuery) -> &'static str {
    match Question::parse(&query.unwrap_or_default()) {
        Some(question) => question.answer_text(&context).await,
        None => "",
    }
}

async fn look_up(context: &ApiContext, needs: Needs) -> Option<Found> {
    let Needs { submitter, folder, program, token_file } = needs;
    let isolation = context.node.settings.isolation.clone();
    let has_accounts = context.node.settings.accounts_group.is_some();
    let permit = LOOKUPS.acquire().await.ok()?;
    let found = node::on_own_thread(move || {
        let _permit = permit;
        // What is closed to the node may be open to the submitter.
        let is_closed =
            |path: &String| has_accounts && path.starts_with('/') && node::closed_folder(path).is_some();
        let is_unknown = folder.iter().chain(&program).any(is_closed);
        match (folder, program) {
            (Some(folder), _) if !isolation.shares(&submitter, folder.as_ref()) => Found::NotShared,
            _ if is_unknown => Found::All,
            (Some(folder), _) if !node::is_folder(&folder) => Found::NoFolder,
            (_, Some(path)) if path.contains('/') && !isolation.shows(&submitter, path.as_ref()) => {
                Found::NoProgram
            }
            (_, Some(program)) if !node::has_program(&program) => Found::NoProgram,
            _ if token_file.is_some_and(|file| isolation.hides(&submitter, file.as_ref())) => {
                Found::HiddenToken
            }
            _ => Found::All,
        }
    });
    found.await.ok()
}
