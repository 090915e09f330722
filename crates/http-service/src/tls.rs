//! TLS of HTTP: the certificate of a server, and the authorities that a client trusts. Both follow their files.

mod authority;
mod check;
mod renewal;

use std::path::Path;
use std::sync::{Arc, LazyLock};

use http_callbacks::https::{cryptography, machine_authorities};
use protocol::people::SecretHash;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::TlsAcceptor;

use crate::reloaded::Reloaded;
pub use authority::Authority;
use check::Fields;
pub use renewal::{CERTIFICATE_LIFETIME_MS, CERTIFICATE_PATH, CertificateRequest, Renewal};

/// The first byte of a TLS connection. No HTTP request begins with it.
pub(crate) const HANDSHAKE_BYTE: u8 = 0x16;
/// How rustls begins the text of a certificate that it refuses.
pub(crate) const BAD_CERTIFICATE: &str = "invalid peer certificate";
/// Why a server is refused by the holder of an invitation.
pub(crate) const OTHER_AUTHORITY: &str = "its certificate is from another authority";
pub(crate) const NO_TLS: &str = "it speaks no TLS: use http://, or give it a certificate";
const NO_NAMES: &str = "it has no subjectAltName, which must name the host";
const BAD_ALGORITHM: &str = "it or an intermediate certificate is signed with an unsupported algorithm, such as SHA-1 or ECDSA with SHA-512; \
     sign it with SHA-256 or SHA-384, by an RSA, P-256 or P-384 key";
/// Parts of the texts in which rustls refuses a certificate, and what they mean.
const REFUSALS: [(&str, &str); 12] = [
    ("UnknownIssuer", "no trusted authority has signed it; --ca-file names your own"),
    (
        "BadSignature",
        "no trusted authority has signed it; --ca-file names your own. A trusted one has the name of its issuer, but another key, or an RSA key under 2048 bits",
    ),
    ("CaUsedAsEndEntity", "it is marked as an authority (CA:TRUE); issue it with basicConstraints=CA:FALSE"),
    ("EndEntityUsedAsCa", "its issuer is not marked as an authority (CA:TRUE)"),
    ("UnsupportedSignatureAlgorithm", BAD_ALGORITHM),
    ("UnsupportedCertVersion", NO_NAMES),
    ("not valid for any names", NO_NAMES),
    ("UnsupportedCriticalExtension", "it has an unsupported extension that is marked as critical"),
    ("NameConstraintViolation", "it names a host that the nameConstraints of its authority do not permit"),
    ("extended key usage", "its extendedKeyUsage lacks serverAuth"),
    ("certificate expired", "it has expired"),
    ("certificate not valid yet", "it is not valid yet; check the clocks"),
];

/// A chain of certificates with its private key.
#[derive(Debug)]
pub struct Certificate {
    key: Arc<CertifiedKey>,
    fields: Vec<Fields>,
}

impl Certificate {
    /// Reads two files in PEM, which may be the same.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn read(chain_file: &Path, key_file: &Path) -> Result<Reloaded<Self>, String> {
        Reloaded::read(&[chain_file, key_file], |files, texts| {
            let (chain, (chain_file, key_file)) =
                (certificates(&files[0], &texts[0])?, (files[0].display(), files[1].display()));
            let key = PrivateKeyDer::from_pem_slice(texts[1].as_bytes());
            let key =
                key.map_err(|_| format!("{key_file}: it has no private key in PEM without a passphrase"))?;
            let fields = chain.iter().map_while(Fields::of).collect();
            match CertifiedKey::from_der(chain, key, &cryptography()) {
                Ok(certified) => Ok(Self { key: Arc::new(certified), fields }),
                Err(Error::General(why)) if why.contains("private key") => Err(format!(
                    "{key_file}: unsupported key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"
                )),
                Err(Error::InconsistentKeys(_)) => {
                    Err(format!("{key_file} is not the key of the first certificate in {chain_file}"))
                }
                Err(error) => Err(format!("{chain_file} with {key_file}: {}", explained(&error.to_string()))),
            }
        })
    }
}

fn certificates(file: &Path, text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let none = || {
        format!(
            "{}: it must have whole certificates in PEM, from -----BEGIN CERTIFICATE----- on",
            file.display()
        )
    };
    found.ok().filter(|found| !found.is_empty()).ok_or_else(none)
}

impl ResolvesServerCert for Reloaded<Certificate> {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.now().key))
    }
}

pub(crate) fn acceptor(certificate: &Reloaded<Certificate>) -> TlsAcceptor {
    let builder = ServerConfig::builder_with_provider(cryptography()).with_safe_default_protocol_versions();
    let builder = builder.unwrap_or_else(|error| unreachable!("ring has the default versions: {error}"));
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(certificate.clone()));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config).into()
}

/// The certificate authorities of one file, or by default those of the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorities(pub(crate) Option<Reloaded<OwnAuthorities>>);

#[derive(Debug)]
pub(crate) struct OwnAuthorities {
    roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
    fields: Vec<Fields>,
}

impl OwnAuthorities {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { roots, fields: certificates.iter().filter_map(Fields::of).collect(), certificates }
    }
}

impl Authorities {
    /// The certificates in PEM. `None` for those of the system.
    #[must_use]
    pub fn pem(&self) -> Option<String> {
        Some(
            self.now()?
                .certificates
                .iter()
                .map(|certificate| authority::pem("CERTIFICATE", certificate))
                .collect(),
        )
    }

    fn now(&self) -> Option<Arc<OwnAuthorities>> {
        self.0.as_ref().map(Reloaded::now)
    }

    /// Reads a file in PEM.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn read(file: &Path) -> Result<Self, String> {
        let own = Reloaded::read(&[file], |files, texts| {
            let own = OwnAuthorities::new(certificates(&files[0], &texts[0])?);
            if own.roots.is_empty() {
                return Err(format!("{}: none of its certificates can be read", files[0].display()));
            }
            Ok(own)
        });
        own.map(|own| Self(Some(own)))
    }

    /// Reads what [`Self::pem`] has written.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn of_pem(text: &str) -> Result<Self, String> {
        let own = OwnAuthorities::new(certificates(Path::new("the cluster's authority"), text)?);
        Ok(Self(Some(Reloaded::in_memory(own))))
    }

    /// Starts a client that trusts these authorities.
    pub fn client(&self) -> reqwest::ClientBuilder {
        client_with(Trust::Authorities(self.clone()))
    }
}

/// Starts a client that trusts only the authority whose certificate has this SHA-256.
pub(crate) fn pinned_client(authority: SecretHash) -> reqwest::ClientBuilder {
    client_with(Trust::Pinned(authority))
}

/// The processes are in the local network, so a proxy set in the environment is ignored, and none of them redirects.
fn client_with(trust: Trust) -> reqwest::ClientBuilder {
    let verifier = Verifier { trust, algorithms: cryptography().signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(cryptography()).with_safe_default_protocol_versions();
    let builder = builder.unwrap_or_else(|error| unreachable!("ring has the default versions: {error}"));
    let tls = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    reqwest::Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .tls_backend_preconfigured(tls)
}

/// Who must have signed the certificate of a server.
#[derive(Debug)]
enum Trust {
    Authorities(Authorities),
    /// The certificate with this SHA-256, which the server sends along.
    Pinned(SecretHash),
}

/// Makes the usual checks of rustls with the authorities of the moment. Those of the machine are read at the first need, so that
/// a command without TLS starts no later for them.
#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trusted = match &self.trust {
            Trust::Authorities(authorities) => authorities.now(),
            Trust::Pinned(pin) => {
                let pinned = chain.iter().find(|sent| crate::secret::hash(sent) == *pin);
                let pinned = pinned.ok_or_else(|| Error::General(OTHER_AUTHORITY.into()))?;
                Some(Arc::new(OwnAuthorities::new(vec![pinned.clone().into_owned()])))
            }
        };
        verify_chain(own, chain, trusted.as_deref(), now)?;
        verify_server_name(&ParsedCertificate::try_from(own)?, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, own, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, own, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks all but the name. Without `trusted`, the authorities of the machine count.
fn verify_chain(
    own: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
    trusted: Option<&OwnAuthorities>,
    now: UnixTime,
) -> Result<(), Error> {
    static MACHINE: LazyLock<RootCertStore> = LazyLock::new(machine_authorities);
    let roots = trusted.map_or_else(|| &*MACHINE, |trusted| &trusted.roots);
    let (parsed, algorithms) =
        (ParsedCertificate::try_from(own)?, cryptography().signature_verification_algorithms);
    match verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, algorithms.all) {
        // `openssl req -x509` marks a self-signed certificate as an authority. Its dates are checked before this error.
        Err(error) if error.to_string().contains("CaUsedAsEndEntity") => {
            if trusted.is_some_and(|trusted| trusted.certificates.contains(own)) {
                Ok(())
            } else if Fields::of(own).is_some_and(|fields| fields.is_self_signed()) {
                Err(CertificateError::UnknownIssuer.into())
            } else {
                Err(error)
            }
        }
        checked => checked,
    }
}

/// What is wrong with a certificate, if an error of rustls names only a code.
#[must_use]
pub fn certificate_fault(text: &str) -> Option<&'static str> {
    REFUSALS.iter().find(|(code, _)| text.contains(code)).map(|(_, why)| *why)
}

/// Replaces the texts of rustls that name only a code. Others stay as they are.
pub(crate) fn explained(text: &str) -> String {
    match certificate_fault(text) {
        Some(why) => format!("{BAD_CERTIFICATE}: {why}"),
        None if text.contains("InvalidContentType") => NO_TLS.to_string(),
        None => text.to_string(),
    }
}

/// Returns true if such a text says that connecting again does not help.
pub(crate) fn is_lasting(text: &str) -> bool {
    text.starts_with(BAD_CERTIFICATE) || text == NO_TLS
}
