//! Callbacks to a front end over HTTPS.

use std::net::SocketAddr;

use rustls::pki_types::PrivateKeyDer;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::*;

/// A TCP listener with TLS. Skips failed handshakes, because the caller reports them.
struct TlsListener {
    tcp: TcpListener,
    acceptor: TlsAcceptor,
}

impl axum::serve::Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (stream, peer) = self.tcp.accept().await.unwrap();
            if let Ok(stream) = self.acceptor.accept(stream).await {
                return (stream, peer);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

/// A front end named `localhost`, and the root certificates that make it trusted.
async fn server() -> (Server, RootCertStore) {
    let own = rcgen::generate_simple_self_signed(["localhost".to_string()]).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(http_callbacks::https::cryptography())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key)
        .unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = tcp.local_addr().unwrap().port();
    let listener = TlsListener { tcp, acceptor: TlsAcceptor::from(Arc::new(config)) };
    let (app, received, script) = app(vec![], false);
    tokio::spawn(async move { axum::serve(listener, app).await });
    (Server { port, received, script }, roots)
}

#[tokio::test]
async fn a_front_end_is_called_over_https_where_its_address_says_so() {
    let (mut server, roots) = server().await;
    let front_end = front_end("https://localhost/api/v1/broker-reports", server.port, ("user", "pass"));
    let target = CallbackTarget::trusting(&front_end, roots).unwrap();
    assert!(!target.has_no_authorities());
    let (sender, mut delivered) = start_sender(target);
    sender.set_pending(vec![status(1, None)]);
    let request = server.next().await;
    assert_eq!(request.line, "POST /api/v1/broker-reports/job-status/job1");
    assert_eq!(
        (request.login.as_deref(), next_delivery(&mut delivered).await),
        (Some("Basic dXNlcjpwYXNz"), 1)
    );
}

#[tokio::test]
async fn a_front_end_that_cannot_prove_its_name_learns_nothing() {
    let (mut server, roots) = server().await;
    for (host, roots, why) in [
        ("localhost", RootCertStore::empty(), "UnknownIssuer: this machine has no CA certificates"),
        ("127.0.0.1", roots, "not valid for name"),
    ] {
        let front_end = front_end(&format!("https://{host}"), server.port, ("user", "pass"));
        let target = CallbackTarget::trusting(&front_end, roots).unwrap();
        let error = target.make(&status(1, None)).await.unwrap_err();
        assert!(matches!(&error, call::CallError::Failed(text) if text.contains(why)), "{host}: {error:?}");
    }
    assert!(server.received.try_recv().is_err());
}
