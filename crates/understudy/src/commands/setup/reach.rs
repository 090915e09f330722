//! Checks for `join` that this machine reaches the replicas at the addresses that they advertise, and that it is they who answer.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::Duration;

use futures_util::future::join_all;
use http_service::invitation::{InvitationCode, Replica};
use http_service::safe;
use system::network::{host_of, own_addresses};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Time limit for reaching a port of a replica.
const REACH_PATIENCE: Duration = Duration::from_secs(2);

/// The addresses at which this machine listens while it joins. With two network cards, all machines may have one of them.
pub(super) struct OwnPorts(Vec<SocketAddr>);

impl OwnPorts {
    pub(super) fn of(listeners: &[TcpListener]) -> Self {
        Self(listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect())
    }

    /// Returns true if a connection to this address comes back to this process.
    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        let is_local = address.ip().is_loopback() || own_addresses().contains(&address.ip());
        let covers = |own: &SocketAddr| own.ip().is_unspecified() && own.is_ipv4() == address.is_ipv4();
        self.0.iter().any(|own| *own == address || (is_local && covers(own) && own.port() == address.port()))
    }
}

/// What a machine that has been admitted needs for these checks.
pub(super) struct Probe<'a> {
    pub(super) code: &'a InvitationCode,
    pub(super) token: &'a str,
    pub(super) own: &'a OwnPorts,
}

impl Probe<'_> {
    /// Names the addresses of a replica that do not lead to it. `None` if all do.
    pub(super) async fn fault(&self, replica: &Replica) -> Option<String> {
        let addresses = replica.links.iter().chain([&replica.http]);
        let faults = join_all(addresses.map(|address| self.port_fault(address))).await;
        let mut faults: Vec<String> = faults.into_iter().flatten().collect();
        if faults.is_empty() {
            let why = match self.code.node_at(&replica.http, self.token).await {
                Ok(Some(name)) if name != replica.name => format!("the node {name} answers there"),
                Ok(_) => return None,
                Err(why) => why,
            };
            faults.push(format!("{} ({why})", replica.http));
        }
        Some(safe(&format!("the node {} at {}", replica.name, faults.join(", "))))
    }

    async fn port_fault(&self, address: &str) -> Option<String> {
        let mut stream = match timeout(REACH_PATIENCE, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Some(format!("{address} ({error})")),
            Err(_) => return Some(format!("{address} (no answer)")),
        };
        if stream.peer_addr().is_ok_and(|peer| self.own.contains(peer)) {
            return Some(format!("{address} (an address of this machine)"));
        }
        // The port is reached, whatever becomes of these bytes.
        let _ = stream.write_all(transport::PORT_CHECK).await;
        None
    }

    /// The IP address of `typed`, if the replica advertises another host and can be reached there on all its ports.
    pub(super) async fn working_address(&self, replica: &Replica, typed: &str) -> Option<IpAddr> {
        if typed == replica.http {
            return None;
        }
        for found in lookup_host(typed).await.ok()? {
            let ip = found.ip();
            let moved = |address: &String| {
                let port = address.rsplit(':').next().unwrap_or_default();
                format!("{}:{port}", host_of(ip))
            };
            let there = Replica {
                name: replica.name.clone(),
                http: moved(&replica.http),
                links: replica.links.iter().map(moved).collect(),
            };
            if !ip.is_loopback() && self.fault(&there).await.is_none() {
                return Some(ip);
            }
        }
        None
    }
}
