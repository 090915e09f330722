//! How a node joins a cluster. It asks every address that it was given, and founds a cluster only if none of them names one.

mod founding;
mod join_order;
mod moved;
mod refusals;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use http_service::ClusterClient;
use protocol::copies::IS_COPY;
use protocol::level::EPHEMERAL_TOO_EARLY;
use protocol::{ClusterId, Member, NodeId};
use serde::{Deserialize, Serialize};
use storage::Identity;
use system::{StepError, random_u64, random_u128};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use transport::RefusalLog;

pub use self::founding::{NEW_NODE, Search};
pub use self::moved::MovedMembers;
pub(crate) use self::refusals::Refusals;
use crate::home;
use crate::settings::Settings;

/// A founder that was given addresses waits this long for an existing cluster before it founds one.
const FOUND_AFTER: Duration = Duration::from_secs(3);
/// An address that does not answer is logged only after this time: nodes that start together do not find each other at once.
const SILENT_START: Duration = Duration::from_secs(10);
/// Pause between two rounds of requests.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Header with the proof that a joining node has the cluster key. The proof covers the request's body.
pub const PROOF: &str = "x-understudy-proof";
/// Header with the IP address from which a joining node calls. Only shown to people.
pub const SOURCE: &str = "x-understudy-source";
/// Path for joining as an ephemeral node. It is not a field of the request, because older programs would ignore that.
pub const JOIN_EPHEMERAL_PATH: &str = "/internal/v1/join-ephemeral";
/// Limit of attempts to ask an address whether the cluster was recovered without this node.
const RECOVERED_ROUNDS: u32 = 25;
/// Time limit for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Answer of `GET /internal/v1/cluster` and `POST /internal/v1/join`. Ids are hexadecimal text: JSON numbers end at 2^53.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// The cluster's id.
    pub cluster: String,
    /// Node id of the founder.
    pub founder: String,
    /// The members, according to the answering node.
    pub members: Vec<MemberInfo>,
    /// Ids that the cluster had before it was recovered by hand.
    #[serde(default)]
    pub former: Vec<String>,
    /// See [`crate::LinkNotes::moved`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<MovedMembers>,
}

/// A member, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberInfo {
    /// Node id, hexadecimal.
    pub id: String,
    /// Number of its current run.
    pub boot: u64,
    /// Its name.
    pub name: String,
    /// `HOST:PORT` of its HTTP interface.
    pub http: String,
    /// `HOST:PORT` of its consensus link.
    pub link: String,
    /// `HOST:PORT` of its broker link.
    pub broker: String,
}

/// Body of `POST /internal/v1/join`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The node.
    #[serde(flatten)]
    pub member: MemberInfo,
    /// The newest level that its program knows ([`protocol::level`]). Programs of level 0 do not send it.
    #[serde(default)]
    pub level: u16,
}

impl From<&Member> for MemberInfo {
    fn from(member: &Member) -> Self {
        Self {
            id: member.id.to_string(),
            boot: member.boot.0,
            name: member.name.clone(),
            http: member.http.clone(),
            link: member.link.clone(),
            broker: member.broker.clone(),
        }
    }
}

impl MemberInfo {
    /// Converts to a member without a number. Returns `None` if the id is invalid.
    #[must_use]
    pub fn member(&self) -> Option<Member> {
        let id = u64::from_str_radix(&self.id, 16).ok().filter(|id| *id != 0)?;
        Some(Member {
            id: NodeId(id),
            number: 0,
            boot: protocol::Boot(self.boot),
            name: self.name.clone(),
            http: self.http.clone(),
            link: self.link.clone(),
            broker: self.broker.clone(),
        })
    }
}

impl ClusterInfo {
    /// Returns the ids of cluster and founder, or `None` if one is invalid.
    #[must_use]
    pub fn ids(&self) -> Option<(ClusterId, NodeId)> {
        let cluster = u128::from_str_radix(&self.cluster, 16).ok()?;
        let founder = u64::from_str_radix(&self.founder, 16).ok().filter(|id| *id != 0)?;
        Some((ClusterId(cluster), NodeId(founder)))
    }

    /// Returns true if the cluster had this id before it was recovered by hand.
    fn had_id(&self, cluster: ClusterId) -> bool {
        self.former.contains(&cluster.to_string())
    }
}

/// HTTP client for requests to other nodes: no proxies, no redirects, and a short time limit.
fn client(settings: &Settings) -> ClusterClient {
    ClusterClient::new(&settings.security, |limits| limits.timeout(ANSWER_TIMEOUT))
}

fn setup_error(cause: impl std::error::Error) -> StepError {
    StepError::new("joining a cluster", cause)
}

/// Finds the cluster of a new node, or founds one. Keeps asking while nobody answers and the node may not found one, and logs why
/// it waits.
///
/// # Errors
/// No random numbers are available.
pub async fn find(settings: &Settings, search: &Search) -> Result<(Identity, Vec<Member>), StepError> {
    let client = client(settings);
    let node = NodeId(random_u64().map_err(setup_error)?);
    let began = Instant::now();
    let mut reasons = RefusalLog::default();
    let searching = search.begin(node);
    loop {
        let mut new_nodes = Vec::new();
        for address in &settings.join {
            let info = match fetch_info(&client, address).await {
                Ok(info) => info,
                Err(why) => {
                    if let NoInfo::New(id) = why {
                        new_nodes.push(id);
                    }
                    let is_known = why.is_refusal() || began.elapsed() >= SILENT_START;
                    let line = format!("waiting for a cluster to join: {address} {why}");
                    if is_known && reasons.should_log(&line, std::time::Instant::now()) {
                        tracing::warn!(name: "join-refused", "{line}");
                    }
                    continue;
                }
            };
            if let Some((cluster, founder)) = info.ids() {
                drop(searching);
                let fetch =
                    async || fetch_info(&client, address).await.ok().filter(|now| now.ids() == info.ids());
                let own = format!("{}:{}", settings.advertise, settings.http_port);
                let info = join_order::wait_for_turn(&settings.join, &own, info.clone(), fetch).await;
                let members = info.members.iter().filter_map(MemberInfo::member).collect();
                return Ok((Identity { cluster, node, founder }, members));
            }
        }
        let is_due = match settings.waits_for_all {
            true => founding::is_first_of_all(node, &new_nodes, settings.join.len()),
            false => began.elapsed() >= FOUND_AFTER,
        };
        if settings.founds && (settings.join.is_empty() || is_due) {
            let cluster = ClusterId(random_u128().map_err(setup_error)?);
            return Ok((Identity { cluster, node, founder: node }, Vec::new()));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Why an address does not say which cluster it belongs to.
#[derive(Debug, thiserror::Error)]
enum NoInfo {
    #[error("does not answer")]
    Silent,
    #[error("refuses this node: {0}")]
    Refused(String),
    /// It starts, is stopped, or is no node.
    #[error("answers with status {0}")]
    Unusable(reqwest::StatusCode),
    #[error("answers with status 503 Service Unavailable: it has no cluster yet")]
    New(NodeId),
}

impl NoInfo {
    /// Returns true if waiting does not help.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_))
    }
}

async fn fetch_info(client: &ClusterClient, address: &str) -> Result<ClusterInfo, NoInfo> {
    let request = client.get(format!("{address}/internal/v1/cluster"));
    let response = request.send().await.map_err(|_| NoInfo::Silent)?;
    match response.status() {
        status if status.is_success() => response.json().await.map_err(|_| NoInfo::Unusable(status)),
        reqwest::StatusCode::UNAUTHORIZED | reqwest::StatusCode::FORBIDDEN => {
            Err(NoInfo::Refused(detail(&response.text().await.unwrap_or_default())))
        }
        status => {
            let id = response.headers().get(NEW_NODE).and_then(|id| id.to_str().ok());
            let id = id.and_then(|id| u64::from_str_radix(id, 16).ok());
            Err(id.map_or(NoInfo::Unusable(status), |id| NoInfo::New(NodeId(id))))
        }
    }
}

/// A node that already is a member and announces a new run.
pub(crate) struct ReturningMember<'a> {
    pub(crate) member: Member,
    pub(crate) identity: Identity,
    /// Ids that its cluster had before it was recovered by hand.
    pub(crate) former: Vec<ClusterId>,
    pub(crate) settings: &'a Arc<Settings>,
}

impl ReturningMember<'_> {
    /// Returns an error if the node at `address` belongs to another cluster. Former ids of this cluster are no error.
    fn cluster_mismatch(&self, address: &str, info: &ClusterInfo) -> Option<StepError> {
        let (theirs, _) = info.ids()?;
        if theirs == self.identity.cluster || self.former.contains(&theirs) {
            return None;
        }
        Some(other_cluster(self.identity.cluster, self.settings, address, info))
    }

    /// The error with which a refused node ends. A copy is marked, and told how to go on.
    async fn refusal(&self, address: &str, why: &str) -> StepError {
        if !why.ends_with(IS_COPY) {
            return StepError::new(format!("joining through {address}"), why);
        }
        end_as_copy(self.settings, self.identity, address, why).await
    }
}

/// Marks the folder as a copy, because the node at `address` has said so. Returns the error with which the node ends.
pub(crate) async fn end_as_copy(
    settings: &Arc<Settings>,
    identity: Identity,
    address: &str,
    why: &str,
) -> StepError {
    let (own, told_by) = (Arc::clone(settings), address.to_owned());
    // The node ends in any case.
    let _ = spawn_blocking(move || home::remember_refusal(&own, identity, &told_by)).await;
    StepError::new(
        format!("joining through {address}"),
        format!("{why}. {}", home::remedy(settings, address)),
    )
}

fn other_cluster(ours: ClusterId, settings: &Settings, address: &str, info: &ClusterInfo) -> StepError {
    let (theirs, folder) = (&info.cluster, settings.data.display());
    if info.had_id(ours) {
        let what = format!(
            "{address} says that cluster {ours}, which the data folder {folder} belongs to, was recovered by hand and goes on \
             as cluster {theirs}. This node must not use its memory any more"
        );
        let advice = format!(
            "`understudy repair --data {folder} --yes` sets the folder aside, and with --join the node then joins as a new one"
        );
        return StepError::new(what, advice);
    }
    let why = format!("it belongs to cluster {theirs}, data folder {folder} to cluster {ours}");
    StepError::new(format!("joining through {address}"), why)
}

/// Asks one address whether this folder's cluster was recovered by hand from another node's disk. Retries for a while.
pub(crate) async fn recovered_at(
    identity: Identity,
    settings: &Settings,
    address: &str,
) -> Option<StepError> {
    let client = client(settings);
    for _ in 0..RECOVERED_ROUNDS {
        if let Ok(info) = fetch_info(&client, address).await {
            let was_ours = info.had_id(identity.cluster);
            return was_ours.then(|| other_cluster(identity.cluster, settings, address, &info));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    None
}

/// Asks all addresses at once, and only once, whether the cluster was recovered by hand without this node. A returning node must
/// learn this before it meets other nodes that missed the recovery too.
async fn recovered_anywhere(
    returning: &ReturningMember<'_>,
    client: &ClusterClient,
    addresses: &[String],
) -> Option<StepError> {
    let requests =
        addresses.iter().map(|address| async move { (address, fetch_info(client, address).await) });
    let answers = futures_util::future::join_all(requests).await;
    let mut answers = answers.into_iter().filter_map(|(address, info)| Some((address, info.ok()?)));
    let ours = returning.identity.cluster;
    answers
        .find(|(_, info)| info.had_id(ours))
        .map(|(address, info)| other_cluster(ours, returning.settings, address, &info))
}

/// What the driver learns from the announcements of its node.
pub(crate) enum JoinNews {
    /// The leader knows this run, and these members.
    Joined(Vec<Member>),
    /// Another node says that these members have new addresses.
    Moved(Vec<Member>),
    /// The node at `address` belongs to another cluster.
    Foreign { address: String, error: StepError },
}

/// Announces this run through the given addresses, until the leader knows it. Returns the members.
///
/// # Errors
/// The cluster was recovered without this node, or it refuses this node's name or its folder.
pub(crate) async fn join(
    returning: ReturningMember<'_>,
    addresses: &[String],
    news: &mpsc::Sender<Result<JoinNews, StepError>>,
) -> Result<Vec<Member>, StepError> {
    let settings = returning.settings;
    let client = client(settings);
    if let Some(recovered) = recovered_anywhere(&returning, &client, addresses).await {
        return Err(recovered);
    }
    let mut refusals = RefusalLog::default();
    let mut warn = |line: &str| {
        if refusals.should_log(line, std::time::Instant::now()) {
            tracing::warn!(name: "join-refused", "{line}");
        }
    };
    let mut refused = Refusals::default();
    loop {
        for address in addresses {
            let Ok(info) = fetch_info(&client, address).await else { continue };
            if info.ids().is_none() {
                continue;
            }
            if let Some(error) = returning.cluster_mismatch(address, &info) {
                if info.had_id(returning.identity.cluster) {
                    return Err(error);
                }
                // An error means that the event loop has ended.
                let _ = news.send(Ok(JoinNews::Foreign { address: address.clone(), error })).await;
                continue;
            }
            if info.ids().is_some_and(|(cluster, _)| cluster != returning.identity.cluster) {
                warn(&format!(
                    "the node at {address} still belongs to cluster {}, which this one was before it was recovered by hand: end it \
                     and set its folder aside with `understudy repair`",
                    info.cluster
                ));
                continue;
            }
            let (cluster, key) = (returning.identity.cluster, settings.cluster_key.as_ref());
            if let Some(moved) = info.moved.and_then(|moved| moved.verified(cluster, key)) {
                // An error means that the event loop has ended.
                let _ = news.send(Ok(JoinNews::Moved(moved))).await;
            }
            match ask_to_join(&client, address, &returning.member, settings).await {
                JoinResult::Joined(members) => return Ok(members),
                JoinResult::Refused(why) => {
                    if refused.is_final(address, Instant::now()) {
                        return Err(returning.refusal(address, &why).await);
                    }
                    continue;
                }
                JoinResult::NotYet => {}
                JoinResult::Unproven(why) => warn(&format!("joining through {address} was refused: {why}")),
            }
            refused.forget(address);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Result of one request to join.
enum JoinResult {
    /// The leader knows this run.
    Joined(Vec<Member>),
    /// There is no decision yet.
    NotYet,
    /// The other node has a different cluster key or requires another token.
    Unproven(String),
    /// The cluster does not take this node.
    Refused(String),
}

async fn ask_to_join(
    client: &ClusterClient,
    address: &str,
    member: &Member,
    settings: &Settings,
) -> JoinResult {
    let path = if settings.ephemeral { JOIN_EPHEMERAL_PATH } else { "/internal/v1/join" };
    let url = format!("{address}{path}");
    let request = JoinRequest { member: MemberInfo::from(member), level: protocol::LEVEL };
    let Ok(body) = serde_json::to_vec(&request) else { return JoinResult::NotYet };
    let mut request = client.request(reqwest::Method::POST, url).header(CONTENT_TYPE, "application/json");
    if let Some(proof) = settings.cluster_key.as_ref().and_then(|key| key.sign(&body)) {
        request = request.header(PROOF, proof);
    }
    if let Some(source) = source_towards(address).await {
        request = request.header(SOURCE, source.to_string());
    }
    let Ok(response) = request.body(body).send().await else { return JoinResult::NotYet };
    let status = response.status();
    if status.is_success() {
        let info: Option<ClusterInfo> = response.json().await.ok();
        let members = info.map(|info| info.members.iter().filter_map(MemberInfo::member).collect());
        return members.map_or(JoinResult::NotYet, JoinResult::Joined);
    }
    if matches!(status, reqwest::StatusCode::FORBIDDEN | reqwest::StatusCode::UNAUTHORIZED) {
        let why = response.text().await.unwrap_or_default();
        return JoinResult::Unproven(detail(&why));
    }
    if settings.ephemeral
        && matches!(status, reqwest::StatusCode::NOT_FOUND | reqwest::StatusCode::METHOD_NOT_ALLOWED)
    {
        return JoinResult::Refused(EPHEMERAL_TOO_EARLY.to_owned());
    }
    if matches!(status, reqwest::StatusCode::CONFLICT | reqwest::StatusCode::UNPROCESSABLE_ENTITY) {
        let why = response.text().await.unwrap_or_default();
        return JoinResult::Refused(detail(&why));
    }
    JoinResult::NotYet
}

/// The address from which this machine calls `HOST:PORT`.
async fn source_towards(address: &str) -> Option<IpAddr> {
    let target: SocketAddr = tokio::net::lookup_host(address).await.ok()?.next()?;
    system::network::source_towards(target)
}

/// Describes for people why the cluster refuses this node.
pub(crate) fn describe_refusal(refusal: &protocol::Refusal) -> String {
    match refusal {
        protocol::Refusal::NameTaken { name } => {
            format!("the name {name} is borne by another live node; choose another --name")
        }
        protocol::Refusal::Impossible(why) => why.clone(),
        other => format!("refused: {other:?}"),
    }
}

/// Returns the `detail` of a problem document. If there is none, returns the start of the text.
fn detail(body: &str) -> String {
    serde_json::from_str::<serde_json::Value>(body)
        .ok()
        .and_then(|problem| problem.get("detail").and_then(|d| d.as_str()).map(ToString::to_string))
        .unwrap_or_else(|| body.chars().take(300).collect())
}
