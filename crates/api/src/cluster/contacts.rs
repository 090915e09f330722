//! Which members are alive, and since when the others are silent.
//!
//! While there is a leader with a majority, its roster says who is alive. Without one the roster is out of date, so this node asks the
//! members itself over HTTP. It does that in the background too, so that `/metrics` never waits for another node. Workers are too
//! many for that: they ask the replicas only for a request.

use std::time::{Duration, Instant};

use axum::http::StatusCode;
use futures_util::future::join_all;
use node::NodeView;
use protocol::{Member, NodeId, NodeLoad};
use system::clock::wall_ms;

use crate::cluster::health::{DISK_NOT_READY, NODE_ID};
use crate::context::ApiContext;
use crate::context::state::{Contact, Reply};
use crate::http::peers::FORWARDED;
use crate::limits::{CONTACT_MAX_AGE, PROBE_MAX_AGE, PROBE_PATIENCE, PROBE_TEXT_CHARS, SILENCE_PATIENCE};

/// The state of a member, as far as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberState {
    pub(crate) alive: bool,
    pub(crate) stopped: bool,
    pub(crate) disk_error: Option<String>,
    /// Wall time since which the member is silent. `None` if it is not, or if it was not alive since this process began.
    pub(crate) silent_since_ms: Option<u64>,
}

fn was_reported_alive(view: &NodeView, id: NodeId) -> bool {
    view.leader == Some(id) || view.roster.iter().any(|entry| entry.id == id && entry.alive)
}

/// Returns true if the member is alive without being asked.
fn is_known_alive(view: &NodeView, id: NodeId) -> bool {
    id == view.node || (view.leaderless_ms == 0 && was_reported_alive(view, id))
}

/// Returns true if the present leader has had a report of the member. A new leader takes members for alive before that.
pub(crate) fn has_answered(view: &NodeView, id: NodeId) -> bool {
    let is_heard = |entry: &NodeLoad| entry.id == id && entry.alive && entry.has_reported();
    view.has_quorum() && view.roster_is_new && view.roster.iter().any(is_heard)
}

/// Returns the state of a member from what is known now. Asks nobody.
pub(crate) fn state(context: &ApiContext, view: &NodeView, id: NodeId) -> MemberState {
    let mut contacts = context.state.contacts.lock();
    let contact = contacts.entry(id).or_default();
    if is_known_alive(view, id) {
        *contact = Contact { alive_ms: Some(wall_ms()), ..Contact::default() };
        return MemberState { alive: true, ..MemberState::default() };
    }
    let reply = contact.reply.as_ref().filter(|(at, _)| at.elapsed() < CONTACT_MAX_AGE);
    let alive = match reply.map(|(_, reply)| reply) {
        Some(Reply::Stopped) => return MemberState { stopped: true, ..MemberState::default() },
        Some(Reply::DiskError(why)) => {
            return MemberState { disk_error: Some(why.clone()), ..MemberState::default() };
        }
        Some(Reply::Alive) => view.leaderless_ms > 0,
        Some(Reply::Silent) => false,
        // An election is usually over before anybody was asked.
        None => was_reported_alive(view, id) && Duration::from_millis(view.leaderless_ms) < CONTACT_MAX_AGE,
    };
    MemberState { alive, silent_since_ms: contact.alive_ms.filter(|_| !alive), ..MemberState::default() }
}

/// Counts the members that are alive, from what is known now. Asks nobody.
pub(crate) fn alive(context: &ApiContext, view: &NodeView) -> usize {
    match view.summary.as_ref().filter(|_| view.has_quorum()) {
        Some(summary) => summary.cluster.members_alive as usize,
        None => view.members().filter(|member| state(context, view, member.id).alive).count(),
    }
}

/// Asks the members that are not known to be alive, unless that was just done. Returns within [`PROBE_PATIENCE`].
pub(crate) async fn refresh(context: &ApiContext, view: &NodeView) {
    let is_due = |member: &&Member| {
        let asked_at = context.state.contacts.lock().get(&member.id).and_then(|contact| contact.asked_at);
        !is_known_alive(view, member.id) && asked_at.is_none_or(|at| at.elapsed() >= PROBE_MAX_AGE)
    };
    let due: Vec<&Member> = view.members().filter(is_due).collect();
    let replies = join_all(due.iter().map(|member| ask(context, member, PROBE_PATIENCE))).await;
    for (member, reply) in due.into_iter().zip(replies) {
        context.state.contacts.lock().entry(member.id).or_default().asked_at = Some(Instant::now());
        // So short a time without an answer proves nothing, so the last one stays.
        if let Some(reply) = reply {
            record(context, view, member.id, reply);
        }
    }
}

/// Follows the members until the process ends.
pub(crate) async fn watch(context: ApiContext) {
    loop {
        tokio::time::sleep(PROBE_MAX_AGE).await;
        context.node.handle.routing.until(|route| !route.forwards).await;
        if context.is_stopped() {
            continue;
        }
        let Ok(view) = context.view().await else { continue };
        context.state.contacts.lock().retain(|id, _| view.member(*id).is_some());
        // Notes the time for those that are alive.
        alive(&context, &view);
        if view.leaderless_ms > 0 {
            let others = view.members().filter(|member| member.id != view.node);
            let asked: Vec<_> = others.map(|member| follow(&context, &view, member)).collect();
            join_all(asked).await;
        }
    }
}

async fn follow(context: &ApiContext, view: &NodeView, member: &Member) {
    let reply = ask(context, member, SILENCE_PATIENCE).await;
    record(context, view, member.id, reply.unwrap_or(Reply::Silent));
}

fn record(context: &ApiContext, view: &NodeView, id: NodeId, reply: Reply) {
    let mut contacts = context.state.contacts.lock();
    let contact = contacts.entry(id).or_default();
    if reply == Reply::Alive && view.leaderless_ms > 0 {
        contact.alive_ms = Some(wall_ms());
    }
    contact.reply = Some((Instant::now(), reply));
}

/// Asks a member whether it is ready. Returns `None` if the time is over first.
async fn ask(context: &ApiContext, member: &Member, patience: Duration) -> Option<Reply> {
    let url = format!("{}/readyz", member.http);
    let mut answer = match context.state.client.get(url).timeout(patience).header(FORWARDED, "1").send().await
    {
        Ok(answer) => answer,
        Err(error) => return (!error.is_timeout()).then_some(Reply::Silent),
    };
    // A node with an empty data folder may run at the member's address. It does not have the member's vote.
    let is_another = answer.headers().get(NODE_ID).is_some_and(|id| *id != member.id.to_string());
    let reply = match answer.status() {
        StatusCode::SERVICE_UNAVAILABLE => reply_of(&answer.chunk().await.ok().flatten().unwrap_or_default()),
        _ => Reply::Alive,
    };
    Some(if is_another && reply == Reply::Alive { Reply::Silent } else { reply })
}

/// Reads the answer of a member that is not ready.
fn reply_of(body: &[u8]) -> Reply {
    if let Some(why) = String::from_utf8_lossy(body).strip_prefix(DISK_NOT_READY) {
        return Reply::DiskError(why.trim_end().chars().take(PROBE_TEXT_CHARS).collect());
    }
    let problem: api_types::Problem = serde_json::from_slice(body).unwrap_or_default();
    if problem.kind() == Some(api_types::ProblemKind::Stopped) { Reply::Stopped } else { Reply::Alive }
}
