//! Gives a token to each member of the group who connects to the node's login socket ([`http_service::account_login`]).

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use executor::starter::Member;
use http_service::account_login::{AccountLogin, LOGIN_SOCKET, LoginAnswer};
use protocol::accounts::GUEST;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, timeout};

use crate::handle::NodeContext;
use crate::settings::Settings;

/// How long the answer holds whether an account is a member.
const LOOKUP_VALID: Duration = Duration::from_secs(10);
/// Most clients of one account that wait for that answer. Further ones are closed, and try again.
const WAITING_CLIENTS: usize = 32;
/// Most clients in all, and most accounts that are remembered.
const MAX_CLIENTS: usize = 256;
static CLIENTS: Semaphore = Semaphore::const_new(MAX_CLIENTS);
/// Most servers in an answer.
const SERVERS: usize = 8;
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a connection could not be accepted, and before the socket is made again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const BIND_PAUSE: Duration = Duration::from_secs(2);

/// The name of a member, or why an account is none, with the time of that answer.
type Lookup = Mutex<Option<(Result<String, String>, Instant)>>;

/// Serves the socket as long as the process runs. Returns at once on a node without accounts.
pub(crate) async fn serve(context: NodeContext) {
    let Some(group) = context.settings.accounts_group.clone() else { return };
    let listener = listen().await;
    let mut accounts: BTreeMap<u32, Arc<Lookup>> = BTreeMap::new();
    loop {
        let Ok(permit) = CLIENTS.acquire().await else { return };
        let Ok((client, _)) = listener.accept().await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let uid = client.peer_cred().map(|peer| peer.uid()).ok();
        let lookup = uid.and_then(|uid| Some((uid, admit(&mut accounts, uid)?)));
        let (context, group) = (context.clone(), group.clone());
        tokio::spawn(async move {
            let mut client = client;
            if let Some((uid, lookup)) = &lookup {
                // The client is gone, or gets no answer and tries again.
                let _ = answer(&context, &mut client, group, *uid, lookup).await;
            }
            let _ = client.shutdown().await;
            // The client may have sent an open file, whose closing can block for as long as it likes.
            let client = client.into_std();
            let _ = executor::on_own_thread(move || drop((client, lookup, permit))).await;
        });
    }
}

/// `None` if too many clients wait already.
fn admit(accounts: &mut BTreeMap<u32, Arc<Lookup>>, uid: u32) -> Option<Arc<Lookup>> {
    if accounts.len() >= MAX_CLIENTS {
        accounts.retain(|_, lookup| Arc::strong_count(lookup) > 1);
    }
    let lookup = accounts.entry(uid).or_default();
    (Arc::strong_count(lookup) <= WAITING_CLIENTS).then(|| Arc::clone(lookup))
}

async fn listen() -> UnixListener {
    let mut has_warned = false;
    loop {
        match bind(Path::new(LOGIN_SOCKET)) {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                tracing::warn!(name: "accounts", "Members cannot log in by their account: {LOGIN_SOCKET}: {error}");
            }
            Err(_) => {}
        }
        sleep(BIND_PAUSE).await;
    }
}

/// Replaces the socket in one step: a client that finds none takes the machine for one without accounts.
fn bind(socket: &Path) -> io::Result<UnixListener> {
    let draft = socket.with_extension("new");
    let _ = fs::remove_file(&draft);
    let listener = UnixListener::bind(&draft)?;
    fs::set_permissions(&draft, Permissions::from_mode(0o666))?;
    fs::rename(draft, socket)?;
    Ok(listener)
}

async fn answer(
    context: &NodeContext,
    client: &mut UnixStream,
    group: String,
    uid: u32,
    lookup: &Lookup,
) -> io::Result<()> {
    let mut known = lookup.lock().await;
    let found = match known.clone().filter(|(_, at)| at.elapsed() < LOOKUP_VALID) {
        Some((found, _)) => found,
        None => {
            let found = executor::on_own_thread(move || member_name(&group, uid)).await?;
            known.insert((found, Instant::now())).0.clone()
        }
    };
    drop(known);
    let answer = match found {
        Ok(name) => LoginAnswer::Login(login(context, name).await?),
        Err(why) => LoginAnswer::Refused(why),
    };
    timeout(WRITE_TIMEOUT, client.write_all(&serde_json::to_vec(&answer)?)).await?
}

fn member_name(group: &str, uid: u32) -> Result<String, String> {
    let name = executor::account_name(uid).ok_or_else(|| format!("the uid {uid} has no account"))?;
    match Member::named(group, &name) {
        // Anybody who reaches a ZeroMQ port may be the guest.
        Ok(member) if member.uid == uid && name != GUEST => Ok(name),
        _ if uid == 0 => Err("root does not log in by its account".into()),
        _ => Err(format!("the account {name} is not a member of the group {group}")),
    }
}

async fn login(context: &NodeContext, name: String) -> io::Result<AccountLogin> {
    let settings: &Settings = &context.settings;
    let token = settings.security.account_token(&name).ok_or(io::ErrorKind::Unsupported)?;
    let scheme = if settings.security.certificate.is_some() { "https" } else { "http" };
    let own =
        [settings.local_host(), &settings.advertise].map(|host| format!("{host}:{}", settings.http_port));
    let view = crate::lifecycle::restart::view(context).await;
    let members =
        view.iter().flat_map(|view| view.members().filter(|member| !view.ledger.is_ephemeral(member.id)));
    let mut servers = Vec::new();
    for address in own.iter().chain(members.map(|member| &member.http)).chain(&settings.join) {
        let server = format!("{scheme}://{address}");
        if servers.len() < SERVERS && !servers.contains(&server) {
            servers.push(server);
        }
    }
    Ok(AccountLogin { name, servers, authority: settings.security.authorities.pem(), token })
}
