//! Certificates that a process gets and renews by itself. It signs them if it has the authority's key, and otherwise asks a node that
//! has. Its own key exists only in memory.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http_callbacks::https::cryptography;
use parking_lot::Mutex;
use rcgen::{KeyPair, PublicKeyData as _};
use reqwest::Method;
use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use system::clock::wall_ms;

use super::check::Fields;
use super::{Authority, Certificate, certificates};
use crate::client::root_cause;
use crate::neighbour::{ClusterClient, read_body};
use crate::reloaded::Reloaded;
use crate::security::HttpSecurity;

/// Where a node signs certificates for others.
pub const CERTIFICATE_PATH: &str = "/internal/v1/certificate";
/// How long a certificate is valid. It is renewed after a third of that.
pub const CERTIFICATE_LIFETIME_MS: u64 = 90 * 24 * 60 * 60 * 1000;
/// Most hosts in a certificate.
const HOSTS: usize = 100;
/// Longest time between two looks at the calendar, which may jump.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Pause between the attempts to get the first certificate.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const ANSWER_PATIENCE: Duration = Duration::from_secs(3);
/// Size limit of an answer.
const ANSWER_BYTES: usize = 64 << 10;

/// What is to be signed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The SubjectPublicKeyInfo in hexadecimal.
    public_key: String,
    hosts: Vec<String>,
}

/// The certificate of this process, and what renews it.
#[derive(Debug)]
pub struct Renewal {
    /// The cluster's authority, if this process has its key.
    pub authority: Option<Authority>,
    key: KeyPair,
    request: CertificateRequest,
    lifetime_ms: u64,
    certificate: Reloaded<Certificate>,
    /// `None` until the cluster's authority has signed.
    signed_ms: Mutex<Option<u64>>,
}

impl PartialEq for Renewal {
    fn eq(&self, other: &Self) -> bool {
        self.request.public_key == other.request.public_key
    }
}

impl Eq for Renewal {}

fn certificate_of(chain: &str, key: &KeyPair) -> Result<Certificate, String> {
    let chain = certificates(Path::new("the signed certificate"), chain)?;
    let (fields, key) =
        (chain.iter().map_while(Fields::of).collect(), PrivatePkcs8KeyDer::from(key.serialize_der()));
    let key =
        CertifiedKey::from_der(chain, key.into(), &cryptography()).map_err(|error| error.to_string())?;
    Ok(Certificate { key: Arc::new(key), fields })
}

impl Renewal {
    /// Makes a key and a certificate for `hosts`, `localhost` and the addresses of this machine. Without `authority`, nobody trusts that
    /// certificate until [`HttpSecurity::obtain_certificate`] has replaced it.
    ///
    /// # Errors
    /// Why no certificate can be made.
    pub fn new(authority: Option<Authority>, hosts: Vec<String>, lifetime_ms: u64) -> Result<Self, String> {
        let addresses = system::network::own_addresses().into_iter().map(|address| address.to_string());
        let mut names = Vec::new();
        for host in hosts.into_iter().chain(["localhost".into(), "127.0.0.1".into()]).chain(addresses) {
            let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
            let is_any = host.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
            if !is_any
                && ServerName::try_from(&*host).is_ok()
                && !names.contains(&host)
                && names.len() < HOSTS
            {
                names.push(host);
            }
        }
        let (key, now_ms) = (KeyPair::generate().map_err(|error| error.to_string())?, wall_ms());
        let sign = |by: &Authority| by.sign(&key.subject_public_key_info(), &names, now_ms, lifetime_ms);
        let chain = authority.as_ref().map_or_else(|| sign(&Authority::generate(now_ms)?), sign)?;
        Ok(Self {
            certificate: Reloaded::in_memory(certificate_of(&chain, &key)?),
            signed_ms: Mutex::new(authority.as_ref().map(|_| now_ms)),
            request: CertificateRequest {
                public_key: hex::encode(key.subject_public_key_info()),
                hosts: names,
            },
            authority,
            key,
            lifetime_ms,
        })
    }

    /// The certificate, which follows each renewal.
    #[must_use]
    pub fn certificate(&self) -> Reloaded<Certificate> {
        self.certificate.clone()
    }

    /// Signs a request. Returns the chain in PEM.
    ///
    /// # Errors
    /// This process lacks the authority's key, or the request is invalid.
    pub fn sign(&self, request: &CertificateRequest) -> Result<String, String> {
        let authority = self.authority.as_ref().ok_or("this node does not have the key of the authority")?;
        let key = hex::decode(&request.public_key).ok().filter(|_| request.hosts.len() <= HOSTS);
        let key =
            key.ok_or_else(|| format!("a request has a key in hexadecimal, and up to {HOSTS} hosts"))?;
        authority.sign(&key, &request.hosts, wall_ms(), self.lifetime_ms)
    }

    /// Also true if the clock was set back.
    fn is_due(&self) -> bool {
        self.signed_ms.lock().is_none_or(|signed_ms| signed_ms.abs_diff(wall_ms()) >= self.lifetime_ms / 3)
    }

    async fn ask(&self, client: &ClusterClient, node: &str) -> Result<String, String> {
        let body = serde_json::to_vec(&self.request).map_err(|error| error.to_string())?;
        let answer =
            client.request(Method::POST, format!("{node}{CERTIFICATE_PATH}")).body(body).send().await;
        let answer =
            answer.and_then(reqwest::Response::error_for_status).map_err(|error| root_cause(&error))?;
        let chain = read_body(answer, ANSWER_BYTES).await.map_err(|error| root_cause(&error))?;
        Ok(String::from_utf8_lossy(&chain.unwrap_or_default()).into_owned())
    }

    async fn renew(&self, security: &HttpSecurity, nodes: Vec<String>) -> Result<(), String> {
        let mut chain = self.sign(&self.request);
        let client = ClusterClient::new(security, |limits| limits.timeout(ANSWER_PATIENCE));
        for node in nodes {
            if chain.is_err() {
                chain = self.ask(&client, &node).await.map_err(|why| format!("{node}: {why}"));
            }
        }
        self.certificate.replace(certificate_of(&chain?, &self.key)?);
        *self.signed_ms.lock() = Some(wall_ms());
        Ok(())
    }
}

impl HttpSecurity {
    /// Returns as soon as this process has a certificate that is not due for renewal. `nodes` can sign one.
    pub async fn obtain_certificate(&self, nodes: impl Fn() -> Vec<String>) {
        let Some(renewal) = self.renewal.as_ref().filter(|renewal| renewal.is_due()) else { return };
        let (is_first, mut logged) = (renewal.signed_ms.lock().is_none(), None);
        while let Err(why) = renewal.renew(self, nodes()).await {
            if logged.as_ref() != Some(&why) {
                tracing::warn!(name: "tls", "Waiting for a node that signs a certificate: {why}");
                logged = Some(why);
            }
            tokio::time::sleep(if is_first { FIRST_PAUSE } else { LOOK_EVERY }).await;
        }
        if !is_first {
            tracing::info!(name: "tls", "The certificate was renewed");
        }
    }

    /// Renews the certificate in time until the process ends, if it is one that this process has made.
    pub async fn renew_certificate(self, nodes: impl Fn() -> Vec<String>) {
        let Some(renewal) = &self.renewal else { return };
        loop {
            tokio::time::sleep(LOOK_EVERY.min(Duration::from_millis(renewal.lifetime_ms / 10))).await;
            self.obtain_certificate(&nodes).await;
        }
    }
}
