//! Reads the address and the invitation that `join` and `login` get.

use http_service::invitation::InvitationCode;
use system::network::host_and_port;

use crate::terminal::exit::Failure;

/// The HTTP port of a node that `init` or `join` sets up.
pub const PORT: u16 = 3002;
/// Size limit of an invitation on standard input.
const INVITATION_BYTES: u64 = 4 << 10;

/// Reads `HOST`, `HOST:PORT`, or the address of the pages.
pub fn parse_address(typed: &str) -> Result<String, Failure> {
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
pub fn parse_invitation(typed: &str) -> Result<InvitationCode, Failure> {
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
