//! `join`: makes this machine a node of the cluster that has invited it. Nothing is written before both sides have reached each other.

use std::net::{IpAddr, TcpListener, ToSocketAddrs as _};
use std::time::Duration;

use clap::Args;
use client_cli::commands::people::typed::{parse_address, parse_invitation};
use client_cli::exit::{Failure, Outcome};
use futures_util::future::join_all;
use http_service::invitation::{Admission, Applicant, Application, InvitationCode, InvitationKind, NewNode};
use http_service::{ApiClient, Authorities, Authority, safe};
use node::own_address::Guess;
use system::network::{host_of, main_address, source_towards};
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::first_start::SetUp;
use super::node_files::{NodeFiles, PEER_PORTS, Secrets, SetupFlags, Typed};
use super::reach::{OwnPorts, Probe};
use super::{accounts, machine};
use crate::settings::host_name;

/// A replica that has just failed counts as alive for some seconds, so one that cannot be reached is an error only after this time.
const LIVENESS_PATIENCE: Duration = Duration::from_millis(3 * protocol::limits::LIVENESS_MS);
/// Time for the first machine to restart with another address.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A further node.
#[derive(Debug, Args)]
pub(crate) struct JoinFlags {
    /// Any node of the cluster; without it, start this machine's node again
    #[arg(value_name = "HOST:PORT")]
    address: Option<String>,
    /// What `understudy invite` has printed, or - to read it from standard input
    #[arg(env = "UNDERSTUDY_INVITATION")]
    invitation: Option<String>,
    #[command(flatten)]
    setup: SetupFlags,
}

/// Runs `join`.
pub(crate) fn run(flags: &JoinFlags) -> Outcome {
    let (Some(address), Some(invitation)) = (&flags.address, &flags.invitation) else {
        return run_without_invitation(flags);
    };
    let (address, code) = (parse_address(address)?, parse_invitation(invitation)?);
    if code.kind == InvitationKind::User {
        return Err(Failure::usage(
            "this invitation is for a person, and cannot join a node; use it with `understudy login`",
        ));
    }
    let mut node = NodeFiles::plan(&flags.setup, code.kind == InvitationKind::Ephemeral)?;
    if node.is_set_up()? {
        if Authority::fingerprint_in(&node.file("ca.pem")) == Some(code.authority) {
            return node.start_again(Typed::Join(Some(&address)));
        }
        return Err(Failure::error(format!(
            "this machine is set up for another cluster ({}); name another folder with --dir, or remove that node's files",
            node.file("node.toml").display()
        )));
    }
    let listeners = node.listen()?;
    refuse_own_address(&address, &OwnPorts::of(&listeners))?;
    let own_address = own_address(&address);
    let hosts = match node.given_host() {
        Some(host) => vec![host],
        None => [host_name()?].into_iter().chain(own_address.map(host_of)).collect(),
    };
    let applicant = NewNode {
        name: node.settings.text("node.name").unwrap_or_default().into(),
        is_ephemeral: node.settings.is_on("node.ephemeral"),
        hosts,
        ports: listeners
            .iter()
            .take(PEER_PORTS)
            .filter_map(|open| Some(open.local_addr().ok()?.port()))
            .collect(),
        greeting: http_service::new_key()?,
        working_address: None,
    };
    let Admission { authority, replicas, node: admitted, .. } =
        client_cli::block_on(apply(&address, &code, applicant, listeners))?;
    let admitted = admitted
        .ok_or_else(|| Failure::error(format!("{address} has not admitted this machine as a node")))?;
    if node.settings.get(accounts::GROUP_KEY).is_some() {
        let authorities = Authorities::of_pem(&authority).map_err(Failure::error)?;
        let servers = replicas.iter().map(|replica| format!("https://{}", replica.http)).collect();
        let bearer = format!("Bearer {}", admitted.token).try_into().ok();
        accounts::check_level(&ApiClient::trusting(servers, &authorities, None)?.with_authorization(bearer))?;
    }
    if node.given_host().is_none() {
        node.guess = own_address.and_then(|own| Guess::new(&admitted.host, own));
    }
    node.settings.set("node.advertise", admitted.host);
    let mut known: Vec<String> = replicas.into_iter().map(|replica| replica.http).collect();
    if !known.contains(&address) {
        known.push(address);
    }
    node.settings.set("cluster.join", known);
    node.settings.add_shared(&admitted.settings);
    let (cluster_key, token, authority_key) = (admitted.cluster_key, admitted.token, admitted.authority_key);
    node.finish(
        &Secrets { cluster_key, secrets_key: admitted.secrets_key, token, authority, authority_key },
        SetUp::Joined,
    )
}

/// A machine that is set up has the keys of its cluster, and needs no invitation.
fn run_without_invitation(flags: &JoinFlags) -> Outcome {
    let address = flags.address.as_deref().map(parse_address).transpose()?;
    let node = NodeFiles::plan(&flags.setup, false)?;
    let file = node.file("node.toml");
    if file.exists() && node.is_set_up()? {
        return node.start_again(Typed::Join(address.as_deref()));
    }
    let folder = file.parent().unwrap_or(&file);
    if let Some(advice) = machine::advice_after_rename(folder) {
        return Err(Failure::usage(format!(
            "no node is set up in {}; {advice}\n\
             To set up a new one: understudy join HOST:PORT INVITATION, as `understudy invite` prints it",
            folder.display()
        )));
    }
    Err(Failure::usage(format!(
        "no node is set up in {}. To set one up: understudy join HOST:PORT INVITATION, as `understudy invite` prints it. \
         A node that was set up with --dir or --service needs that flag again",
        folder.display()
    )))
}

/// The address from which this machine reaches the cluster. It serves in networks that do not know the host name.
fn own_address(cluster: &str) -> Option<IpAddr> {
    let source = cluster.to_socket_addrs().into_iter().flatten().find_map(source_towards);
    source.filter(|source| !source.is_loopback()).or_else(main_address).or(source)
}

fn refuse_own_address(cluster: &str, own: &OwnPorts) -> Result<(), Failure> {
    let first = cluster.to_socket_addrs().into_iter().flatten().next();
    if first.is_some_and(|address| own.contains(address)) {
        return Err(Failure::error(format!(
            "{cluster} is an address of this machine, so it does not lead to the cluster; \
             write another address of a node in its place, such as one that `understudy init` has named"
        )));
    }
    Ok(())
}

/// Applies until this machine reaches all replicas. If the first machine has guessed an address that does not work from here, the
/// application has it take the one that does.
async fn apply(
    address: &str,
    code: &InvitationCode,
    mut node: NewNode,
    listeners: Vec<TcpListener>,
) -> Result<Admission, Failure> {
    let own = OwnPorts::of(&listeners);
    let mut greeters = JoinSet::new();
    for listener in listeners {
        greeters.spawn(greet(listener, node.greeting.clone()));
    }
    let mut deadline = Instant::now() + LIVENESS_PATIENCE;
    loop {
        let application = Application { secret: code.secret(), applicant: Applicant::Node(node.clone()) };
        let admission = match code.apply(address, &application).await {
            Ok(admission) => admission,
            // The node does not answer while it restarts.
            Err(_) if node.working_address.is_some() && Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            Err(why) => return Err(Failure::error(why)),
        };
        let Some(admitted) = &admission.node else { return Ok(admission) };
        let probe = Probe { code, token: &admitted.token, own: &own };
        let faults = join_all(admission.replicas.iter().map(|replica| probe.fault(replica))).await;
        if faults.iter().all(Option::is_none) {
            greeters.shutdown().await;
            return Ok(admission);
        }
        // The first replica is the one that has answered.
        let first = &admission.replicas[0];
        if faults[0].is_none() {
            node.working_address = None;
        } else if node.working_address.is_none() {
            node.working_address = probe.working_address(first, address).await;
            if node.working_address.is_some() {
                deadline = Instant::now() + RESTART_TIMEOUT;
                continue;
            }
        }
        let is_final = node.working_address.is_some() && !admitted.is_moving;
        if is_final || Instant::now() >= deadline {
            return Err(unreachable_replicas(faults, &first.name, node.working_address));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// `working` is an address at which the node `first` does answer.
fn unreachable_replicas(faults: Vec<Option<String>>, first: &str, working: Option<IpAddr>) -> Failure {
    let faults: Vec<String> = faults.into_iter().flatten().collect();
    let remedy = match working.map(host_of) {
        Some(host) => format!(
            "{} answers at {host}, so run `understudy join --advertise {host}` on its machine, and then this command again",
            safe(first)
        ),
        None => "open these ports for it, or correct node.advertise there".to_string(),
    };
    Failure::error(format!("this machine cannot reach {}; {remedy}", faults.join("; ")))
}

async fn greet(listener: TcpListener, greeting: String) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        // If the node that asks does not hear it, its answer says so.
        let _ = listener.accept().await?.0.write_all(greeting.as_bytes()).await;
    }
}
