//! `invite`: makes, lists and withdraws invitations.

use api_types::{Answer, Invitation, InvitationFields, Invitations};
use clap::Args;
use http_service::ApiRequest;
use http_service::invitation::{InvitationCode, invitation_id};
use protocol::WarningCode;

use crate::requests::client::{self, Client, PATIENCE, encoded};
use crate::requests::routes;
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output::{self, cell, local_time, quoted, row, safe};
use crate::terminal::warnings;

const PATH: &str = "/api/v1/invitations";

/// Whom to invite. Without a flag: any number of machines.
#[derive(Debug, Args)]
pub struct InviteFlags {
    /// Invite this person, for one login
    #[arg(long, value_name = "NAME", conflicts_with = "ephemeral")]
    user: Option<String>,
    /// Role of the person: read (sees all jobs), submit (also runs jobs), own (runs only isolated jobs, sees no others) or admin [default: the present one, at most submit for a new person]
    #[arg(long, value_name = "ROLE", requires = "user")]
    role: Option<String>,
    /// Invite only ephemeral nodes, which run jobs and keep no data
    #[arg(long)]
    ephemeral: bool,
    /// How long the invitation is valid [default: 1d]
    #[arg(long, value_name = "DURATION")]
    expires: Option<String>,
    /// List the open invitations
    #[arg(long, conflicts_with_all = ["user", "ephemeral", "expires", "withdraw"])]
    list: bool,
    /// Withdraw an invitation, given as printed or by its id
    #[arg(long, value_name = "INVITATION", conflicts_with_all = ["user", "ephemeral", "expires"])]
    withdraw: Option<String>,
}

/// Runs `invite`.
pub(crate) async fn run(client: &Client, flags: InviteFlags) -> Outcome {
    let InviteFlags { user, role, ephemeral, expires, list: is_list, withdraw } = flags;
    if is_list {
        return client.print(&client.get(PATH).await?, list);
    }
    if let Some(typed) = withdraw {
        // The secret must not get into a path, which logs record.
        let id = match typed.contains('-') {
            true => invitation_id(&typed.parse::<InvitationCode>().map_err(Failure::usage)?.hash()),
            false => typed,
        };
        let answer = client
            .api
            .json(ApiRequest::delete(&format!("{PATH}/{}", encoded(&id))).with_patience(PATIENCE))
            .await?;
        return client.print(&answer, |gone: &Invitation| {
            output::line(&format!("invitation {} is withdrawn", safe(&gone.id)))
        });
    }
    let kind = if user.is_some() {
        "user"
    } else if ephemeral {
        "ephemeral"
    } else {
        "node"
    };
    let made = create(client, &InvitationFields { kind: kind.into(), user, role, expires }).await?;
    if let Some(text) = isolation_warning(client, &made).await {
        warnings::warn(WarningCode::NoIsolation, text);
    }
    client.print(&made, |made| {
        let until = local_time(Some(&made.expires_at));
        output::print_notice(&match (&made.user, &made.role) {
            (Some(user), role) => format!("With this line, {} logs in once, before {until}, with the role {}:", safe(user), cell(role.as_ref())),
            (None, _) => format!("With this line, any number of machines join before {until}. Keep it secret: a node has all rights. It gets the admin token, the cluster key and the key of secrets."),
        });
        output::line(&line(made))
    })
}

/// Says what the jobs of an invited person can read. An admin may read it anyway.
async fn isolation_warning(client: &Client, made: &Invitation) -> Option<String> {
    let (Some(user), Some(role @ ("submit" | "own"))) = (&made.user, made.role.as_deref()) else {
        return None;
    };
    let nodes = routes::reported(client).await.ok()?;
    let names = api_types::unisolated(&nodes)?;
    let consequence = if role == "submit" {
        format!(
            "are not isolated on {names}: they can read the admin token, the keys and the files of all other jobs"
        )
    } else if nodes.iter().any(|node| node.isolates) {
        return None;
    } else {
        "wait until a node isolates them".into()
    };
    Some(format!("jobs of {user} {consequence}; set isolation.enabled on all nodes"))
}

pub async fn create(client: &Client, fields: &InvitationFields) -> Result<Answer<Invitation>, Failure> {
    client.write(PATH, Some(&api_types::to_json(fields))).await.map_err(client::of_newer_route)
}

/// The command that uses a new invitation.
pub fn line(invitation: &Invitation) -> String {
    let (verb, flag) = match &*invitation.kind {
        "user" => ("login", ""),
        "ephemeral" => ("join", " --ephemeral"),
        _ => ("join", ""),
    };
    let [address, code] =
        [&invitation.address, &invitation.invitation].map(|word| quoted(&cell(word.as_ref())));
    format!("understudy {verb} {address} {code}{flag}")
}

fn list(Invitations { items }: &Invitations) -> Result<(), Failure> {
    let mut rows = vec![row!["ID", "KIND", "USER", "ROLE", "EXPIRES"]];
    for one in items {
        rows.push(row![
            one.id,
            one.kind,
            cell(one.user.as_ref()),
            cell(one.role.as_ref()),
            local_time(Some(&one.expires_at))
        ]);
    }
    output::table(&rows)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn the_warning_about_isolation_waits_for_the_first_report_of_a_node() {
        for isolates in [false, true] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client = Client::new(vec![listener.local_addr().unwrap().to_string()], None, false).unwrap();
            let has_reported = Arc::new(AtomicBool::new(false));
            let router = axum::Router::new().fallback(async move || {
                let node = if has_reported.swap(true, Ordering::Relaxed) {
                    json!({"name": "alpha", "alive": true, "cpu_total_milli": 1000,
                        "slots": 2, "classes": ["sh"], "isolates": isolates})
                } else {
                    json!({"name": "alpha", "alive": true})
                };
                json!({"items": [node]}).to_string()
            });
            tokio::spawn(async move { axum::serve(listener, router).await });
            let made = serde_json::from_value(json!({"user": "anna", "role": "submit"})).unwrap();
            let warning = isolation_warning(&client, &made).await;
            assert_eq!(warning.is_some(), !isolates, "{warning:?}");
        }
    }
}
