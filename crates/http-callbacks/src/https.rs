//! Parts of the HTTP clients that call servers outside the cluster.

use std::sync::Arc;

use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};

/// What to do if [`machine_authorities`] finds none.
const ADD_AUTHORITIES: &str =
    "install the package ca-certificates, or name their file in SSL_CERT_FILE, and restart the node";

/// The certificate authorities that this machine trusts.
pub fn machine_authorities() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // Certificates that cannot be read are not trusted.
    let _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Adds TLS to a connector. Addresses may begin with `http://` or `https://`.
pub fn with_tls<R>(
    mut tcp: HttpConnector<R>,
    roots: RootCertStore,
) -> Result<HttpsConnector<HttpConnector<R>>, String> {
    tcp.enforce_http(false);
    with_tls_over(tcp, roots)
}

/// Adds TLS to any connector, such as a tunnel.
pub fn with_tls_over<C>(connector: C, roots: RootCertStore) -> Result<HttpsConnector<C>, String> {
    let tls = ClientConfig::builder_with_provider(cryptography())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .wrap_connector(connector))
}

/// The cryptography provider for TLS.
#[expect(deprecated, reason = "the successor is a C library with a build system of its own")]
pub fn cryptography() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Why a request failed, with all causes, because the outermost error alone says little.
pub fn failure_text(error: &dyn std::error::Error, has_no_authorities: bool) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    let text = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
    // The error of TLS is wrapped in errors of I/O, which do not return it as their source.
    if has_no_authorities && text.contains("invalid peer certificate") {
        return format!("{text}: this machine has no CA certificates: {ADD_AUTHORITIES}");
    }
    text
}
