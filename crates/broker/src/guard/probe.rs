//! Reads the handshake of a port, for a sender that has to know what listens there.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use crate::guard::rules::SocketType;
use crate::guard::zmtp::{GREETING_BYTES, OWN_GREETING, property_names, ready};

/// What listens at a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// A guard of this program, in any version.
    Guarded {
        /// The names of the properties in its READY command.
        properties: Vec<String>,
    },
    /// Something else.
    Unguarded,
}

/// Connects to `HOST:PORT` as a PUSH socket, and sends no message. Blocks: each step for at most `timeout`, the name lookup for
/// as long as the system takes.
///
/// # Errors
/// If the port cannot be reached, or does not answer in time.
pub fn probe_pull_port(address: &str, timeout: Duration) -> io::Result<PortKind> {
    let mut connections =
        address.to_socket_addrs()?.map(|address| TcpStream::connect_timeout(&address, timeout));
    let mut stream = connections.find_map(Result::ok).ok_or(io::ErrorKind::ConnectionRefused)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    // A guard sends its whole greeting with one write. libzmq sends ten bytes, and waits for those of its peer.
    let mut greeting = [0; GREETING_BYTES];
    match stream.read(&mut greeting) {
        Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(GREETING_BYTES) if greeting == OWN_GREETING => {}
        Ok(_) => return Ok(PortKind::Unguarded),
        Err(error) => return Err(error),
    }
    stream.write_all(&[&OWN_GREETING[..], &ready(SocketType::Push.as_str(), b"")].concat())?;
    let mut header = [0; 2];
    stream.read_exact(&mut header)?;
    let mut body = vec![0; usize::from(header[1])];
    stream.read_exact(&mut body)?;
    Ok(property_names(&body).map_or(PortKind::Unguarded, |properties| PortKind::Guarded { properties }))
}
