//! Setting up machines and people: `init`, `join`, `invite`, `login`, `people`.
//!
//! `init` and `join` write ordinary files, and then execute `master` or `worker` with them, or have systemd do so. So no command line of
//! a running node has the invitation.

pub(crate) mod first_start;
pub(crate) mod init;
pub(crate) mod invite;
pub(crate) mod join;
pub(crate) mod login;
mod node_files;
pub(crate) mod people;
pub(crate) mod secret;
mod service;
mod takeover;

use std::net::IpAddr;

use http_service::invitation::InvitationCode;

use crate::exit::Failure;
use crate::settings::host_and_port;

/// The HTTP port of a node that `init` or `join` sets up.
const PORT: u16 = 3002;
/// Size limit of an invitation on standard input.
const INVITATION_BYTES: u64 = 4 << 10;

/// Reads `HOST`, `HOST:PORT`, or the address of the pages.
fn parse_address(typed: &str) -> Result<String, Failure> {
    if typed.parse::<InvitationCode>().is_ok() {
        return Err(Failure::usage("the address comes first, and then the invitation: HOST:PORT INVITATION"));
    }
    let address = typed.trim_start_matches("https://").trim_end_matches('/');
    let found = [address.to_string(), format!("{address}:{PORT}")]
        .into_iter()
        .find(|address| host_and_port(address).is_ok());
    found.ok_or_else(|| Failure::usage("the address must be HOST:PORT, as `understudy invite` prints it"))
}

/// Reads an invitation, for `-` from standard input.
fn parse_invitation(typed: &str) -> Result<InvitationCode, Failure> {
    use std::io::Read as _;
    if typed != "-" {
        return typed.parse().map_err(Failure::usage);
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin().take(INVITATION_BYTES).read_to_end(&mut bytes);
    read.map_err(|error| Failure::error(format!("reading the invitation: {error}")))?;
    let text = text::file::text(&bytes)
        .map_err(|error| Failure::usage(format!("reading the invitation: {error}")))?;
    text.parse().map_err(Failure::usage)
}

/// An address as the host of a URL.
fn host_of(address: IpAddr) -> String {
    if address.is_ipv6() { format!("[{address}]") } else { address.to_string() }
}
