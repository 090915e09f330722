//! Takes invitations: gives a person a login, and a machine what it needs to be a node. Also signs certificates for ephemeral nodes.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use futures_util::future::join_all;
use http_service::invitation::{
    Admission, Applicant, Application, NewNode, NodeAdmission, Replica, invitation_id,
};
use http_service::{Authority, Caller, Problem, ProblemKind, safe, secret};
use node::NodeView;
use protocol::people::{Grant, PeopleChange, SecretHash};
use system::clock::wall_ms;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::invitations::authority;
use super::{change, decided_view, fields, parse_hash};
use crate::context::ApiContext;
use crate::http::forwarding::{self, Need, Place};
use crate::http::response::{self, Reply};

/// Most replicas that an admission names.
const REPLICAS: usize = 8;
/// Most hosts and ports that are tried for a new node, and the length limit of its greeting.
const HOSTS: usize = 2;
const PORTS: usize = 4;
const GREETING_BYTES: usize = 64;
/// Time limit for reaching one of its ports.
const REACH_PATIENCE: Duration = Duration::from_secs(3);

fn refusal(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Forbidden, detail).not_accepted()
}

/// `POST /internal/v1/admission`, which needs no token.
pub(crate) async fn admit(State(context): State<ApiContext>, request: Request) -> Reply {
    if !Caller::of(request.extensions()).has_tls() {
        return Err(Problem::new(ProblemKind::TlsRequired, "invitations are accepted only over TLS"));
    }
    let _guard = match forwarding::wait_for_place(&context, Need::Ledger).await? {
        Place::Here(guard) => guard,
        Place::At(replicas) => return Ok(forwarding::forward(&context, request, replicas).await),
    };
    let (head, body) = request.into_parts();
    let Application { secret, applicant } = fields(&head.headers, body).await?;
    let (authority, view) = (authority(&context)?, decided_view(&context).await?);
    let invitation = secret::hash(secret.as_bytes());
    let (person, node) = match applicant {
        Applicant::Person(token) => {
            (Some(log_in(&context, &view, invitation, parse_hash(&token)?).await?), None)
        }
        Applicant::Node(node) => {
            (None, Some(admit_node(&context, &view, authority, invitation, &node).await?))
        }
    };
    Ok(response::json(&Admission {
        authority: authority.certificate_pem(),
        replicas: replicas(&view),
        person,
        node,
    }))
}

fn grant_of<'a>(view: &'a NodeView, invitation: &SecretHash) -> Result<&'a Grant, Problem> {
    let advice = "an admin makes a new one with `understudy invite`";
    match view.ledger.people().invitations.get(invitation) {
        Some(known) if known.expires_ms > wall_ms() => Ok(&known.grant),
        Some(known) => Err(refusal(format!(
            "the invitation expired at {}; {advice}",
            text::text_of_time(known.expires_ms)
        ))),
        None => Err(refusal(format!("the invitation was withdrawn, or has been used; {advice}"))),
    }
}

/// Returns name and role.
async fn log_in(
    context: &ApiContext,
    view: &NodeView,
    invitation: SecretHash,
    token: SecretHash,
) -> Result<(String, String), Problem> {
    let people = view.ledger.people();
    // The answer to the first request was lost.
    if let Some((name, person)) =
        people.holder_of(&token).filter(|_| !people.invitations.contains_key(&invitation))
    {
        return Ok((name.clone(), person.role.clone()));
    }
    let Grant::Login { name, role } = grant_of(view, &invitation)? else {
        return Err(refusal("this invitation is for a machine, not for a person"));
    };
    change(context, PeopleChange::Redeem { invitation, token }).await?;
    tracing::info!(name: "audit", "{name} has logged in with the invitation {}", invitation_id(&invitation));
    Ok((name.clone(), role.clone()))
}

async fn admit_node(
    context: &ApiContext,
    view: &NodeView,
    authority: &Authority,
    invitation: SecretHash,
    node: &NewNode,
) -> Result<NodeAdmission, Problem> {
    match grant_of(view, &invitation)? {
        Grant::Login { .. } => {
            return Err(refusal("this invitation is for a person, and cannot join a node"));
        }
        Grant::EphemeralNodes if !node.is_ephemeral => {
            return Err(refusal("this invitation is only for ephemeral nodes"));
        }
        Grant::Nodes | Grant::EphemeralNodes => {}
    }
    let (settings, name) = (&context.node.settings, safe(&node.name.chars().take(100).collect::<String>()));
    let (Some(key), Some(tokens)) = (&settings.cluster_key, &settings.security.tokens) else {
        return Err(refusal("this cluster has no cluster key"));
    };
    if view.ledger.member_named(&node.name).is_some_and(|member| is_alive(view, member.id)) {
        let detail = format!("a running node already has the name {name}; choose another with --name");
        return Err(Problem::new(ProblemKind::NameTaken, detail));
    }
    let host = reachable_host(node).await.map_err(|tried| {
        let (own, ports) = (&settings.name, node.ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", "));
        let advice = format!("let the other nodes reach the ports {ports}, or name another address with --advertise or --listen");
        Problem::new(ProblemKind::Invalid, format!("the node {own} cannot reach this machine at {tried}; {advice}"))
    })?;
    // Another member would show that the present address works, and might not reach the new one.
    let is_moving = match node.working_address {
        Some(address) if view.members().count() == 1 => {
            node::own_address::correct_guess(&context.node, address).await
        }
        _ => false,
    };
    tracing::info!(name: "audit", "{name} at {} is admitted with the invitation {}", safe(host), invitation_id(&invitation));
    Ok(NodeAdmission {
        host: host.clone(),
        cluster_key: key.text(),
        secrets_key: node::SecretsKey::read(settings.secrets_key_file.as_deref()).ok().map(|key| key.text()),
        token: tokens.now().own().text().into(),
        authority_key: (!node.is_ephemeral).then(|| authority.key_pem()),
        settings: settings.shared_toml.clone(),
        is_moving,
    })
}

fn is_alive(view: &NodeView, node: protocol::NodeId) -> bool {
    node == view.node || view.roster.iter().any(|listed| listed.id == node && listed.alive)
}

fn replicas(view: &NodeView) -> Vec<Replica> {
    let is_replica = |id| view.voters.contains(&id) || view.learners.contains(&id);
    let mut live: Vec<_> =
        view.members().filter(|member| is_replica(member.id) && is_alive(view, member.id)).collect();
    live.sort_by_key(|member| member.id != view.node);
    let replica = |member: &protocol::Member| Replica {
        name: member.name.clone(),
        http: member.http.clone(),
        links: vec![member.broker.clone(), member.link.clone()],
    };
    live.into_iter().take(REPLICAS).map(replica).collect()
}

/// The first host at which all ports of a new node answer. The error names what was tried at the last one.
async fn reachable_host(node: &NewNode) -> Result<&String, String> {
    let mut tried = "no address".to_string();
    for (k, host) in node.hosts.iter().enumerate().take(HOSTS) {
        let is_last = k + 1 == node.hosts.len();
        let reach = async |port: &u16| {
            let address = format!("{host}:{port}");
            let reached = timeout(REACH_PATIENCE, greets(&address, &node.greeting, is_last)).await;
            reached.unwrap_or(Err("no answer".into())).err().map(|why| format!("{} ({why})", safe(&address)))
        };
        let faults: Vec<String> =
            join_all(node.ports.iter().take(PORTS).map(reach)).await.into_iter().flatten().collect();
        if faults.is_empty() {
            return Ok(host);
        }
        tried = faults.join(", ");
    }
    Err(tried)
}

/// Debian resolves a machine's own name to loopback. Such a name serves only if there is no other.
async fn greets(address: &str, greeting: &str, may_be_loopback: bool) -> Result<(), String> {
    let found = lookup_host(address).await.map_err(|_| "the name does not resolve")?;
    let usable: Vec<_> = found.filter(|found| may_be_loopback || !found.ip().is_loopback()).collect();
    let mut stream = TcpStream::connect(&usable[..]).await.map_err(|error| error.kind().to_string())?;
    let mut heard = vec![0; greeting.len().min(GREETING_BYTES)];
    let is_it = stream.read_exact(&mut heard).await.is_ok() && heard == greeting.as_bytes();
    if is_it { Ok(()) } else { Err("another program answers there".into()) }
}

/// `POST /internal/v1/certificate`.
pub(crate) async fn sign(State(context): State<ApiContext>, headers: HeaderMap, body: Body) -> Reply {
    let request = fields(&headers, body).await?;
    let renewal = context.node.settings.security.renewal.as_ref();
    let chain = renewal
        .ok_or_else(|| "this node signs no certificates".to_string())
        .and_then(|own| own.sign(&request));
    chain.map(|chain| chain.into_response()).map_err(|why| Problem::new(ProblemKind::Invalid, why))
}
