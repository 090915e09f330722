//! `login` and `logout`: save, list, choose and remove logins.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use http_service::invitation::{Admission, Applicant, Application, InvitationKind};
use http_service::{ApiClient, ApiError, ApiRequest, Authorities, secret};

use crate::commands::people::typed::{parse_address, parse_invitation};
use crate::requests::client::{self, ClientFlags};
use crate::requests::logins::Login;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, row, safe};

/// How long, and how often, a new login asks whether the nodes know its token.
const SPREAD_PATIENCE: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(300);

/// The login to make or to choose. Without arguments, all are listed.
#[derive(Debug, Args)]
pub struct LoginFlags {
    /// Any node of the cluster; or without an invitation, a saved login to use from now on
    #[arg(value_name = "HOST:PORT|NAME")]
    address: Option<String>,
    /// What `understudy invite --user` has printed, or - to read it from standard input
    invitation: Option<String>,
    /// Print the token of the login, for the web pages or curl
    #[arg(long, conflicts_with = "invitation")]
    show_token: bool,
}

/// The login to remove.
#[derive(Debug, Args)]
pub struct LogoutFlags {
    /// Name of the login [default: the one in use]
    name: Option<String>,
}

fn chosen(name: Option<&String>) -> Result<Login, Failure> {
    let none = || Failure::error("no login is in use; `understudy login` lists the saved ones");
    name.map_or_else(|| Login::default().ok_or_else(none), |name| Login::saved(name))
}

/// Runs `login`.
pub fn login(flags: &LoginFlags, common: &ClientFlags) -> Outcome {
    match (&flags.address, &flags.invitation) {
        (Some(address), Some(invitation)) => {
            log_in(&parse_address(address)?, invitation, common.login.as_deref())?
        }
        (name, None) if flags.show_token => {
            let name = name.as_ref().or(common.login.as_ref());
            if name.is_none()
                && Login::default().is_none()
                && let Some(login) = crate::requests::account_login::ask(true)
            {
                return output::line(&login.map_err(|why| Failure::error(why.to_string()))?.token)
                    .map(|()| Exit::Ok);
            }
            let login = chosen(name)?;
            output::line(client::token("the login", &login.file("token"))?.text())?;
        }
        (Some(name), None) => {
            if parse_invitation(name).is_ok() {
                return Err(Failure::usage("the address is missing: understudy login HOST:PORT INVITATION"));
            }
            let advice =
                "; a new one needs an invitation, which an admin makes with `understudy invite --user NAME`";
            Login::saved(name).map_err(|failure| Failure::usage(failure.message + advice))?.make_default()?;
            output::line(&format!("commands use the login {} from now on", safe(name)))?;
        }
        (None, _) => list(common.json)?,
    }
    Ok(Exit::Ok)
}

fn log_in(address: &str, invitation: &str, name: Option<&str>) -> Result<(), Failure> {
    let code = parse_invitation(invitation)?;
    if code.kind != InvitationKind::User {
        return Err(Failure::usage(
            "this invitation is for a machine; `understudy invite --user NAME` makes one for a person",
        ));
    }
    Login::named(name.unwrap_or("new"))?.prepare()?;
    let token = secret::new_token().map_err(Failure::error)?;
    let application = Application {
        secret: code.secret(),
        applicant: Applicant::Person(secret::hash_text(token.as_bytes())),
    };
    let admission =
        client::block_on(async { code.apply(address, &application).await.map_err(Failure::error) })?;
    let Admission { authority, replicas, person, .. } = admission;
    let (person, role) = person.unwrap_or_default();
    let usual = || Login::named(Login::name_for(&person, address).trim_start_matches('.'));
    let login = name.map_or_else(usual, Login::named)?;
    let addresses = [address.to_string()].into_iter().chain(replicas.into_iter().map(|replica| replica.http));
    login.save(&addresses.collect::<Vec<_>>(), &token, &authority)?;
    client::block_on(until_known(&login))?;
    output::line(&safe(&format!(
        "logged in as {person}, with the role {role}; commands and Python use the login {} from now on",
        login.name
    )))?;
    output::line(&format!("pages: https://{address} (token: understudy login --show-token)"))
}

/// Waits a moment for the nodes that have not heard of the token yet, so that the next command works at any of them.
async fn until_known(login: &Login) -> Result<(), Failure> {
    let authorities = Authorities::read(&login.file("ca.pem")).map_err(Failure::error)?;
    let token = client::token("the login", &login.file("token"))?;
    let ask = async |server: String| {
        let api = ApiClient::trusting(vec![server], &authorities, None)
            .ok()?
            .with_authorization(Some(token.bearer()));
        while let ApiError::Refused(_) = api.send(ApiRequest::get("/api/v1/self")).await.err()? {
            tokio::time::sleep(ASK_EVERY).await;
        }
        Some(())
    };
    // The login is valid, whether they answer or not.
    let _ = tokio::time::timeout(SPREAD_PATIENCE, join_all(login.servers().into_iter().map(ask))).await;
    Ok(())
}

fn list(is_json: bool) -> Result<(), Failure> {
    let (all, default) = (Login::all(), Login::default());
    let is_default = |login: &Login| default.as_ref() == Some(login);
    if is_json {
        let described = |login: &Login| serde_json::json!({"name": login.name, "default": is_default(login), "servers": login.servers()});
        return output::json(&all.iter().map(described).collect::<Vec<_>>());
    }
    if default.is_none()
        && let Some(Ok(login)) = crate::requests::account_login::ask(false)
    {
        output::print_notice(&format!(
            "commands on this machine log in by your account, {}",
            safe(&login.name)
        ));
    }
    let rows = all.iter().map(|login| {
        row![login.name, if is_default(login) { "yes" } else { "no" }, login.servers().join(",")]
    });
    output::table(&[row!["LOGIN", "DEFAULT", "SERVERS"]].into_iter().chain(rows).collect::<Vec<_>>())
}

/// Runs `logout`.
pub fn logout(flags: &LogoutFlags, common: &ClientFlags) -> Outcome {
    let login = chosen(flags.name.as_ref().or(common.login.as_ref()))?;
    login.remove()?;
    output::line(&format!("the login {} is removed from this machine", safe(&login.name))).map(|()| Exit::Ok)
}
