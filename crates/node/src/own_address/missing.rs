//! Finds out that a node advertises an address that no longer leads to it.
//!
//! That the machine lacks the address proves nothing: a router may forward it, a container has the address of its host, and a floating
//! address is elsewhere at times. So it is reported only if the node has no leader either, and does not find itself there.

use std::net::IpAddr;
use std::time::Duration;

use system::network::{Interface, host_of, interfaces, resolve};

use crate::settings::Settings;

/// Header of `/readyz` with the id of the node that answers.
const NODE_ID: &str = "x-understudy-node-id";
/// Time limit for that answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most addresses of the machine that a warning names.
const NAMED: usize = 4;

/// An advertised address that the machine does not have.
#[derive(Debug)]
pub struct MissingAddress {
    address: IpAddr,
    /// The addresses that the machine has instead. Those in the same network, if there are any.
    present: Vec<IpAddr>,
    is_in_own_network: bool,
}

impl MissingAddress {
    /// Compares a host with the addresses of the machine. May wait for the look-up of a name.
    #[must_use]
    pub fn find(host: &str) -> Option<Self> {
        Self::among(&resolve(host), interfaces())
    }

    fn among(advertised: &[IpAddr], mut present: Vec<Interface>) -> Option<Self> {
        let is_own = |address: &IpAddr| {
            address.is_loopback() || present.iter().any(|interface| interface.address == *address)
        };
        if advertised.iter().any(is_own) {
            return None;
        }
        let address = *advertised.first()?;
        present
            .retain(|interface| interface.is_external() && interface.address.is_ipv4() == address.is_ipv4());
        let is_in_own_network = present.iter().any(|interface| interface.is_in_network(address));
        if is_in_own_network {
            present.retain(|interface| interface.is_in_network(address));
        }
        let present = present.iter().map(|interface| interface.address).take(NAMED).collect();
        Some(Self { address, present, is_in_own_network })
    }

    /// Names both addresses and the remedy.
    #[must_use]
    pub fn describe(&self, settings: &Settings) -> String {
        let mut advertised = settings.advertise.clone();
        if advertised != host_of(self.address) {
            advertised += &format!(" ({})", self.address);
        }
        let cause = format!("{} tells the other nodes to reach it at {advertised}", settings.name);
        let present: Vec<String> = self.present.iter().copied().map(host_of).collect();
        let host = match &present[..] {
            [] => return format!("{cause}, but its machine has no such address; check its network"),
            [only] => only.as_str(),
            _ => "ADDRESS",
        };
        let is_listened = settings.listen_host == settings.advertise;
        let keys = if is_listened { "node.listen and node.advertise" } else { "node.advertise" };
        let mut remedy = format!("change {keys} to {host} and restart the node");
        if settings.security.renewal.is_some() {
            remedy += &format!(
                ": `understudy join --advertise {host}` on that machine, with the --dir or --service that it was set up with"
            );
        }
        format!(
            "{cause}, but its machine has {} instead. Unless that address is forwarded to it, {remedy}",
            present.join(", ")
        )
    }
}

/// What a node answers at `/readyz`.
struct Readiness {
    node: String,
    is_ready: bool,
}

/// Asks the HTTP port of these settings at a host. Sends no token, because the address may belong to anybody now.
async fn ask(settings: &Settings, host: &str) -> Option<Readiness> {
    let scheme = if settings.security.certificate.is_some() { "https" } else { "http" };
    let client = settings.security.authorities.client().timeout(ANSWER_TIMEOUT).build().ok()?;
    let answer = client.get(format!("{scheme}://{host}:{}/readyz", settings.http_port)).send().await.ok()?;
    let node = answer.headers().get(NODE_ID)?.to_str().ok()?.to_string();
    Some(Readiness { node, is_ready: answer.status().is_success() })
}

/// The warning of a running node with this id that has no leader, if its address is a likely cause.
pub(super) async fn of_leaderless(settings: &Settings, node: &str) -> Option<String> {
    let host = settings.advertise.clone();
    let missing = tokio::task::spawn_blocking(move || MissingAddress::find(&host)).await.ok()??;
    let answer = ask(settings, &settings.advertise).await;
    if answer.is_some_and(|answer| answer.node == node) {
        return None;
    }
    Some(missing.describe(settings))
}

/// The same warning for `config check`, whose node may or may not run.
pub async fn check(settings: &Settings) -> Option<String> {
    // Settings that no node has used here may be meant for another machine.
    if !settings.data.join("identity").exists() {
        return None;
    }
    let missing = MissingAddress::find(&settings.advertise)?;
    match ask(settings, settings.local_host()).await {
        Some(own) if own.is_ready => None,
        Some(own) => of_leaderless(settings, &own.node).await,
        // A forwarded address lies in another network.
        None if missing.is_in_own_network || settings.advertise_is_guessed => {
            Some(missing.describe(settings))
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_address_is_compared_with_those_of_its_network() {
        let interface = |address: &str| Interface {
            name: "eth0".into(),
            address: address.parse().unwrap(),
            prefix_bits: 24,
        };
        let find = |advertised: &str| {
            let present = ["127.0.0.1", "10.0.2.15", "10.9.0.13", "fd00::1"].map(interface);
            MissingAddress::among(&[advertised.parse().unwrap()], present.into())
        };
        assert!(find("10.9.0.13").is_none() && find("127.0.1.1").is_none());
        let moved = find("10.9.0.3").unwrap();
        assert!(moved.is_in_own_network);
        assert_eq!(moved.present, [interface("10.9.0.13").address]);
        let forwarded = find("198.51.100.7").unwrap();
        assert!(!forwarded.is_in_own_network);
        assert_eq!(forwarded.present.len(), 2);
    }
}
