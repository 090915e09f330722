//! Gives the attempt of a job with `credential` its token, and the address of this node.

use std::net::IpAddr;
use std::sync::Arc;

use protocol::Dispatch;

use crate::settings::Settings;

pub(super) fn added_to(mut dispatch: Dispatch, settings: &Settings) -> Dispatch {
    if dispatch.spec.extensions.credential {
        let (security, port) = (&settings.security, settings.http_port);
        let (server, authorities) = match loopback(&settings.listen_host) {
            Some(host) => (format!("http://{host}:{port}"), None),
            None if security.certificate.is_none() => (format!("http://{}:{port}", settings.advertise), None),
            None => (format!("https://{}:{port}", settings.advertise), security.authorities.pem()),
        };
        let variables = [
            ("UNDERSTUDY_JOB_SERVER", Some(server)),
            ("UNDERSTUDY_JOB_CA", authorities),
            ("UNDERSTUDY_JOB_TOKEN", security.attempt_token(dispatch.attempt)),
        ];
        let set = variables.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?)));
        Arc::make_mut(&mut dispatch.spec).env.extend(set);
    }
    dispatch
}

/// The loopback host at which a port on this host is reached, if there is one.
fn loopback(listen_host: &str) -> Option<&str> {
    match listen_host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) if address.is_unspecified() => Some("127.0.0.1"),
        Ok(IpAddr::V4(address)) => address.is_loopback().then_some(listen_host),
        Ok(IpAddr::V6(address)) => (address.is_unspecified() || address.is_loopback()).then_some("[::1]"),
        Err(_) => (listen_host == "localhost").then_some(listen_host),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_port_on_one_other_address_is_not_on_loopback() {
        let hosts = ["0.0.0.0", "127.0.0.2", "[::]", "192.0.2.1", "node1"].map(super::loopback);
        assert_eq!(hosts, [Some("127.0.0.1"), Some("127.0.0.2"), Some("[::1]"), None, None]);
    }
}
