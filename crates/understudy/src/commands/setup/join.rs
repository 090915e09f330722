//! `join`: makes this machine a node of the cluster that has invited it. Nothing is written before both sides have reached each other.

use std::net::{TcpListener, ToSocketAddrs as _};
use std::time::Duration;

use clap::Args;
use client_cli::exit::{Failure, Outcome};
use client_cli::people::typed::{parse_address, parse_invitation};
use futures_util::future::join_all;
use http_service::invitation::{
    Admission, Applicant, Application, InvitationCode, InvitationKind, NewNode, Replica,
};
use http_service::{Authority, safe};
use system::network::{main_address, source_towards};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::first_start::SetUp;
use super::host_of;
use super::node_files::{NodeFiles, PEER_PORTS, Secrets, SetupFlags};
use crate::settings::host_name;

/// Time limit for reaching a port of a replica.
const REACH_PATIENCE: Duration = Duration::from_secs(2);
/// A replica that has just failed counts as alive for some seconds, so one that cannot be reached is an error only after this time.
const LIVENESS_PATIENCE: Duration = Duration::from_millis(3 * protocol::limits::LIVENESS_MS);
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
            return node.join_again(Some(&address));
        }
        return Err(Failure::error(format!(
            "this machine is set up for another cluster ({}); name another folder with --dir, or remove that node's files",
            node.file("node.toml").display()
        )));
    }
    let listeners = node.listen()?;
    let applicant = NewNode {
        name: node.settings.text("node.name").unwrap_or_default().into(),
        is_ephemeral: node.settings.is_on("node.ephemeral"),
        hosts: node.given_host().map_or_else(|| own_hosts(&address), |host| Ok(vec![host]))?,
        ports: listeners
            .iter()
            .take(PEER_PORTS)
            .filter_map(|open| Some(open.local_addr().ok()?.port()))
            .collect(),
        greeting: http_service::new_key()?,
    };
    let Admission { authority, replicas, node: admitted, .. } =
        client_cli::block_on(apply(&address, &code, applicant, listeners))?;
    let admitted = admitted
        .ok_or_else(|| Failure::error(format!("{address} has not admitted this machine as a node")))?;
    node.settings.set("node.advertise", admitted.host);
    node.settings.set("cluster.join", replicas.into_iter().map(|replica| replica.http).collect::<Vec<_>>());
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
        return node.join_again(address.as_deref());
    }
    Err(Failure::usage(format!(
        "no node is set up in {}. To set one up: understudy join HOST:PORT INVITATION, as `understudy invite` prints it. \
         A node that was set up with --dir or --service needs that flag again",
        file.parent().unwrap_or(&file).display()
    )))
}

/// The host name, and for networks that do not know it the address from which this machine reaches the cluster.
fn own_hosts(cluster: &str) -> Result<Vec<String>, Failure> {
    let source = cluster.to_socket_addrs().into_iter().flatten().find_map(source_towards);
    let address = source.filter(|source| !source.is_loopback()).or_else(main_address).or(source);
    Ok([host_name()?].into_iter().chain(address.map(host_of)).collect())
}

async fn apply(
    address: &str,
    code: &InvitationCode,
    node: NewNode,
    listeners: Vec<TcpListener>,
) -> Result<Admission, Failure> {
    let mut greeters = JoinSet::new();
    for listener in listeners {
        greeters.spawn(greet(listener, node.greeting.clone()));
    }
    let application = Application { secret: code.secret(), applicant: Applicant::Node(node) };
    let deadline = Instant::now() + LIVENESS_PATIENCE;
    loop {
        let admission = code.apply(address, &application).await.map_err(Failure::error)?;
        let faults: Vec<String> =
            join_all(admission.replicas.iter().map(unreachable_ports)).await.into_iter().flatten().collect();
        if faults.is_empty() {
            greeters.shutdown().await;
            return Ok(admission);
        } else if Instant::now() >= deadline {
            return Err(Failure::error(format!(
                "this machine cannot reach {}; open these ports for it",
                faults.join("; ")
            )));
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn greet(listener: TcpListener, greeting: String) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        // If the node that asks does not hear it, its answer says so.
        let _ = listener.accept().await?.0.write_all(greeting.as_bytes()).await;
    }
}

async fn unreachable_ports(replica: &Replica) -> Option<String> {
    let reach = async |address: &String| match timeout(REACH_PATIENCE, TcpStream::connect(address)).await {
        Ok(Ok(mut stream)) => {
            // The port is reached, whatever becomes of these bytes.
            let _ = stream.write_all(transport::PORT_CHECK).await;
            None
        }
        Ok(Err(error)) => Some(format!("{address} ({error})")),
        Err(_) => Some(format!("{address} (no answer)")),
    };
    let faults: Vec<String> = join_all(replica.links.iter().chain([&replica.http]).map(reach))
        .await
        .into_iter()
        .flatten()
        .collect();
    (!faults.is_empty()).then(|| safe(&format!("the node {} at {}", replica.name, faults.join(", "))))
}
