//! The addresses of this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The addresses of all interfaces, IPv4 first. Link-local ones of IPv6 are left out, because they need a zone.
#[must_use]
pub fn own_addresses() -> Vec<IpAddr> {
    let address_of = |interface: nix::ifaddrs::InterfaceAddress| {
        let address = interface.address?;
        let v6 = address.as_sockaddr_in6().map(|v6| v6.ip()).filter(|v6| !v6.is_unicast_link_local());
        address.as_sockaddr_in().map(|v4| v4.ip().into()).or(v6.map(IpAddr::V6))
    };
    let mut addresses: Vec<IpAddr> =
        nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(address_of).collect();
    addresses.sort_by_key(IpAddr::is_ipv6);
    addresses
}

/// The address from which this machine would reach `peer`. No packet is sent.
#[must_use]
pub fn source_towards(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
}

/// The address at which other machines most probably reach this one: that of its default route, or else the first beyond loopback.
#[must_use]
pub fn main_address() -> Option<IpAddr> {
    // Reserved for documentation, so only the default route leads there.
    let elsewhere = (Ipv4Addr::new(203, 0, 113, 1), 9).into();
    source_towards(elsewhere).into_iter().chain(own_addresses()).find(|address| !address.is_loopback())
}

/// Splits `HOST:PORT`. An IPv6 address must have brackets.
pub fn host_and_port(text: &str) -> Result<(String, u16), String> {
    let parts = text.rsplit_once(':').filter(|(host, _)| {
        let bracketed = host.starts_with('[') && host.ends_with(']');
        !host.is_empty() && (bracketed || !host.contains(':')) && !host.contains(['/', ' ', '@'])
    });
    let parts = parts.and_then(|(host, port)| Some((host.to_string(), port.parse().ok()?)));
    parts.filter(|(_, port)| *port != 0).ok_or_else(|| format!("must be HOST:PORT, this is {text:?}"))
}
