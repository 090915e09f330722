//! Makes, lists and withdraws invitations.

use api_types::{Invitation, InvitationFields, Invitations};
use axum::body::Body;
use http_service::invitation::{InvitationCode, InvitationKind, invitation_id};
use http_service::{Authority, Problem, ProblemKind};
use node::NodeView;
use protocol::people::{self, Grant, PeopleChange, SecretHash};
use system::clock::wall_ms;

use super::{change, decided_view, fields, parse_name, role_of};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply};
use crate::limits::CONFIRM_PATIENCE;

/// How long an invitation is valid unless it says otherwise, and at most.
const USUAL_MS: u64 = 24 * 3_600_000;
const LONGEST_MS: u64 = 365 * USUAL_MS;

/// The authority that invitations pin.
pub(super) fn authority(context: &ApiContext) -> Result<&Authority, Problem> {
    let renewal = context.node.settings.security.renewal.as_ref();
    renewal.and_then(|renewal| renewal.authority.as_ref()).ok_or_else(|| {
        let detail = "invitations need the cluster's own certificate authority, which `understudy init` makes \
                      (http.tls_auto, http.tls_ca_key); `understudy people add` gives a person a token without one";
        Problem::new(ProblemKind::Invalid, detail)
    })
}

fn shown(hash: &SecretHash, invitation: &people::Invitation) -> Invitation {
    let (user, role) = match &invitation.grant {
        Grant::Login { name, role } => (Some(name.clone()), Some(role.clone())),
        Grant::Nodes | Grant::EphemeralNodes => (None, None),
    };
    Invitation {
        id: invitation_id(hash),
        kind: InvitationKind::of(&invitation.grant).word().into(),
        user,
        role,
        expires_at: text::text_of_time(invitation.expires_ms),
        ..Invitation::default()
    }
}

/// The invitations that have not expired.
pub(super) fn open(view: &NodeView) -> impl Iterator<Item = Invitation> {
    let (all, now_ms) = (view.ledger.people().invitations.iter(), wall_ms());
    all.filter(move |(_, one)| one.expires_ms > now_ms).map(|(hash, one)| shown(hash, one))
}

/// `GET /invitations`.
pub(crate) async fn list(context: ApiContext) -> Reply {
    let mut items: Vec<Invitation> = open(&context.newest_view(CONFIRM_PATIENCE).await?).collect();
    items.sort_by(|a, b| a.expires_at.cmp(&b.expires_at));
    Ok(response::json(&Invitations { items }))
}

/// `POST /invitations`.
pub(crate) async fn create(context: ApiContext, call: Call, body: Body) -> Reply {
    let InvitationFields { kind, user, role, expires } = fields(call.headers(), body).await?;
    let valid_ms = expires.map_or(Some(USUAL_MS), |text| text::parse_ms(&text).ok());
    let valid_ms = valid_ms.filter(|ms| (1..=LONGEST_MS).contains(ms));
    let valid_ms =
        valid_ms.ok_or_else(|| Problem::invalid("expires", "must be a duration such as 7d, at most 365d"))?;
    let (view, authority) = (decided_view(&context).await?, authority(&context)?);
    let grant = match (InvitationKind::parse(&kind), user) {
        (Some(InvitationKind::User), Some(user)) => {
            let name = parse_name("user", &user)?;
            Grant::Login { role: role_of(&context, &view, &name, role)?, name }
        }
        (Some(InvitationKind::Node), None) if role.is_none() => Grant::Nodes,
        (Some(InvitationKind::Ephemeral), None) if role.is_none() => Grant::EphemeralNodes,
        _ => {
            return Err(Problem::invalid(
                "kind",
                "must be node or ephemeral without a person, or user with one",
            ));
        }
    };
    let code = InvitationCode::new(InvitationKind::of(&grant), authority);
    let code = code.map_err(|why| Problem::new(ProblemKind::Internal, why))?;
    let invitation = people::Invitation { grant, expires_ms: wall_ms() + valid_ms };
    let settings = &context.node.settings;
    let made = Invitation {
        invitation: Some(code.to_string()),
        address: Some(format!("{}:{}", settings.advertise, settings.http_port)),
        ..shown(&code.hash(), &invitation)
    };
    change(&context, PeopleChange::Invite(code.hash(), invitation)).await?;
    Ok(response::created(response::json(&made), false))
}

/// `DELETE /invitations/{name}`.
pub(crate) async fn withdraw(context: ApiContext, call: Call) -> Reply {
    let view = decided_view(&context).await?;
    let found = view.ledger.people().invitations.iter().find(|(hash, _)| invitation_id(hash) == call.name());
    let (hash, invitation) =
        found.ok_or_else(|| Problem::new(ProblemKind::NotFound, "there is no such invitation"))?;
    change(&context, PeopleChange::Withdraw(*hash)).await?;
    Ok(response::json(&shown(hash, invitation)))
}
