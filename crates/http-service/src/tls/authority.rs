//! The certificate authority of a cluster, which signs the certificates of its processes.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::people::SecretHash;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _, SubjectPublicKeyInfo, date_time_ymd,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::certificates;
use crate::reloaded::texts_of;
use crate::secret::{hash, random};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Every machine and every login has a copy of the authority, so it outlasts them.
const AUTHORITY_LIFETIME_MS: u64 = 30 * 365 * DAY_MS;
/// Certificates are valid for so long before they are made, because clocks differ.
const BACKDATED_MS: u64 = DAY_MS;
/// Characters in a line of PEM.
const PEM_LINE: usize = 64;

/// A certificate authority with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

/// Hides the key from logs.
impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authority(…)")
    }
}

fn failed(error: rcgen::Error) -> String {
    format!("making a certificate: {error}")
}

fn parameters(
    common_name: &str,
    hosts: &[String],
    now_ms: u64,
    lifetime_ms: u64,
) -> Result<CertificateParams, String> {
    let time = |ms: u64| date_time_ymd(1970, 1, 1) + Duration::from_millis(ms);
    let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters.not_before = time(now_ms.saturating_sub(BACKDATED_MS));
    parameters.not_after = time(now_ms + lifetime_ms);
    // By default it is derived from the key, and browsers refuse two certificates with one number.
    parameters.serial_number = Some(random::<16>()?.to_vec().into());
    Ok(parameters)
}

pub(super) fn pem(label: &str, bytes: &[u8]) -> String {
    // Three bytes give four characters.
    let lines: Vec<String> = bytes.chunks(PEM_LINE / 4 * 3).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

impl Authority {
    /// Generates an authority.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn generate(now_ms: u64) -> Result<Self, String> {
        let name = format!("Understudy cluster {}", hex::encode(random::<4>()?));
        let mut parameters = parameters(&name, &[], now_ms, AUTHORITY_LIFETIME_MS)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = parameters.self_signed(&key).map_err(failed)?.into();
        Ok(Self { issuer: Issuer::new(parameters, key), certificate })
    }

    /// Reads a private key, and its certificate among those of a file. Both are in PEM.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn read(certificate_file: &Path, key_file: &Path) -> Result<Self, String> {
        let texts = texts_of(&[certificate_file.into(), key_file.into()])?;
        let key = PrivateKeyDer::from_pem_slice(texts[1].as_bytes()).ok();
        let key = key.and_then(|key| KeyPair::try_from(&key).ok()).ok_or_else(|| {
            format!("{}: it has no private key in PEM, as PKCS #8 without a passphrase", key_file.display())
        })?;
        let has_key = |certificate: &CertificateDer<'_>| {
            x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
                parsed.is_ca() && parsed.public_key().raw == key.subject_public_key_info()
            })
        };
        let certificate =
            certificates(certificate_file, &texts[0])?.into_iter().find(has_key).ok_or_else(|| {
                format!(
                    "{} is not the key of an authority in {}",
                    key_file.display(),
                    certificate_file.display()
                )
            })?;
        Ok(Self { issuer: Issuer::from_ca_cert_der(&certificate, key).map_err(failed)?, certificate })
    }

    /// The SHA-256 of its certificate.
    #[must_use]
    pub fn fingerprint(&self) -> SecretHash {
        hash(&self.certificate)
    }

    /// The same for the first certificate in a file.
    #[must_use]
    pub fn fingerprint_in(file: &Path) -> Option<SecretHash> {
        Some(hash(certificates(file, &texts_of(&[file.into()]).ok()?[0]).ok()?.first()?))
    }

    /// Its certificate in PEM.
    #[must_use]
    pub fn certificate_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// Its private key in PEM.
    #[must_use]
    pub fn key_pem(&self) -> String {
        pem("PRIVATE KEY", self.issuer.key().serialized_der())
    }

    /// Makes the certificate of a server. Its chain ends with the authority, which the holder of an invitation knows only by its hash.
    pub(super) fn sign(
        &self,
        public_key: &[u8],
        hosts: &[String],
        now_ms: u64,
        lifetime_ms: u64,
    ) -> Result<String, String> {
        let mut parameters = parameters("Understudy server", hosts, now_ms, lifetime_ms)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        parameters.use_authority_key_identifier_extension = true;
        let key = SubjectPublicKeyInfo::from_der(public_key).map_err(failed)?;
        let certificate = parameters.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok(pem("CERTIFICATE", certificate.der()) + &self.certificate_pem())
    }
}
