//! Whether clients accept the certificate of this process, and for how long.

use std::time::Duration;

use http_callbacks::https::cryptography;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use text::text_of_time;
use x509_parser::time::ASN1Time;

use super::{
    Authorities, BAD_ALGORITHM, BAD_CERTIFICATE, Certificate, NO_NAMES, OwnAuthorities, explained,
    verify_chain,
};

/// An expiry is announced at most this long before.
const NOTICE_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// And only in the last quarter of the lifetime, because ACME clients renew when a third is left.
const NOTICE_DIVISOR: u64 = 4;
/// Most certificates that are followed from a server's own to its authority.
const CHAIN_LENGTH: usize = 8;

/// The fields of a certificate that rustls does not expose.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    subject: String,
    issuer: String,
    not_before_ms: u64,
    not_after_ms: u64,
    has_names: bool,
    /// The content of the object identifier.
    signature_algorithm: Vec<u8>,
}

impl Fields {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1000;
        Some(Self {
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            not_before_ms: ms(parsed.validity().not_before),
            not_after_ms: ms(parsed.validity().not_after),
            has_names: !matches!(parsed.subject_alternative_name(), Ok(None)),
            signature_algorithm: parsed.signature_algorithm.algorithm.as_bytes().to_vec(),
        })
    }

    pub(super) fn is_self_signed(&self) -> bool {
        self.subject == self.issuer
    }

    fn expires_soon(&self, now_ms: u64) -> bool {
        let lifetime_ms = self.not_after_ms.saturating_sub(self.not_before_ms);
        now_ms + NOTICE_MS.min(lifetime_ms / NOTICE_DIVISOR) >= self.not_after_ms
    }

    fn has_supported_signature(&self) -> bool {
        // An identifier of rustls begins with two bytes of tag and length.
        let all = cryptography().signature_verification_algorithms.all;
        all.iter().any(|known| {
            known.signature_alg_id().get(2..).is_some_and(|id| id.starts_with(&self.signature_algorithm))
        })
    }

    fn dated(&self, verb: &str, time_ms: u64) -> String {
        format!("the certificate {:?} {verb} {}", self.subject, text_of_time(time_ms))
    }
}

/// The first certificate of `chain` and its issuers. Others in the two files do not count, nor does an issuer that was renewed.
fn issuing_path<'a>(chain: &'a [Fields], trusted: &'a [Fields]) -> impl Iterator<Item = &'a Fields> {
    let issuer_of = move |child: &&'a Fields| {
        let newest = |all: &'a [Fields]| {
            all.iter().filter(|one| one.subject == child.issuer).max_by_key(|one| one.not_after_ms)
        };
        newest(trusted).or_else(|| newest(chain)).filter(|_| !child.is_self_signed())
    };
    std::iter::successors(chain.first(), issuer_of).take(CHAIN_LENGTH)
}

impl Certificate {
    fn path(&self, authorities: &Authorities) -> Vec<Fields> {
        let trusted = authorities.now();
        issuing_path(&self.fields, trusted.as_ref().map_or(&[], |trusted| &trusted.fields)).cloned().collect()
    }

    /// When it or one of its issuers expires, in milliseconds since 1970.
    pub(crate) fn expiry_ms(&self, authorities: &Authorities) -> Option<u64> {
        self.path(authorities).iter().map(|fields| fields.not_after_ms).min()
    }

    /// The same, if that time is near or past.
    pub(crate) fn near_expiry_ms(&self, authorities: &Authorities, now_ms: u64) -> Option<u64> {
        self.path(authorities)
            .iter()
            .filter(|fields| fields.expires_soon(now_ms))
            .map(|fields| fields.not_after_ms)
            .min()
    }

    /// Returns warnings, or why clients refuse it. `host` is the name under which other nodes call this one; with it, there are also
    /// warnings about what only they would refuse.
    pub(crate) fn check(
        &self,
        authorities: &Authorities,
        host: Option<&str>,
        now_ms: u64,
    ) -> Result<Vec<String>, String> {
        let (path, mut warnings) = (self.path(authorities), Vec::new());
        for fields in &path {
            if now_ms > fields.not_after_ms {
                return Err(fields.dated("expired on", fields.not_after_ms));
            } else if now_ms < fields.not_before_ms {
                return Err(fields.dated("is not valid before", fields.not_before_ms));
            } else if fields.expires_soon(now_ms) {
                warnings.push(fields.dated("expires on", fields.not_after_ms));
            }
        }
        let (Some(fields), Some((own, chain))) = (path.first(), self.key.cert.split_first()) else {
            return Ok(warnings);
        };
        if !fields.has_names {
            return Err(refused(NO_NAMES));
        }
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        let described = |error: Error| refused(&explained(&error.to_string()));
        match verify_chain(own, chain, authorities.now().as_deref(), now) {
            // Clients may have a CA file that this process lacks. What they would refuse even then is an error.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                if fields.is_self_signed() {
                    verify_chain(own, &[], Some(&OwnAuthorities::new(vec![own.clone()])), now)
                        .map_err(described)?;
                } else if path
                    .iter()
                    .any(|fields| !fields.is_self_signed() && !fields.has_supported_signature())
                {
                    return Err(refused(BAD_ALGORITHM));
                }
                let unknown = format!(
                    "no trusted authority has signed the certificate (its issuer is {:?})",
                    fields.issuer
                );
                let advice =
                    "name the authority in --ca-file (http.tls_ca), and append any intermediate certificates";
                match host.map(|_| format!("{unknown}, so other nodes will refuse it; {advice}")) {
                    Some(text) if authorities.0.is_some() => return Err(text),
                    text => warnings.extend(text),
                }
            }
            checked => checked.map_err(described)?,
        }
        warnings.extend(host.filter(|host| !is_valid_for(own, host)).map(|host| {
            format!("the certificate is not valid for {host}, which this node advertises, so other nodes will refuse it")
        }));
        Ok(warnings)
    }
}

fn refused(why: &str) -> String {
    format!(
        "clients will refuse the certificate: {}",
        why.trim_start_matches(BAD_CERTIFICATE).trim_start_matches(": ")
    )
}

fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let parsed = ParsedCertificate::try_from(certificate)
        .ok()
        .zip(ServerName::try_from(host.trim_matches(['[', ']'])).ok());
    parsed.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 60 * 60 * 1000;

    fn issued(subject: &str, issuer: &str, days: u64) -> Fields {
        Fields {
            subject: subject.into(),
            issuer: issuer.into(),
            not_after_ms: days * DAY_MS,
            ..Fields::default()
        }
    }

    #[test]
    fn an_expiry_is_announced_30_days_ahead_but_not_before_an_automatic_renewal_is_due() {
        for (days, first_day) in [(365, 335), (90, 68), (6, 5)] {
            let fields = issued("node", "ca", days);
            assert_eq!((0..).find(|day| fields.expires_soon(day * DAY_MS)), Some(first_day));
        }
    }

    #[test]
    fn only_the_newest_issuers_of_a_certificate_count() {
        let chain = [issued("node", "middle", 50), issued("middle", "ca", 40), issued("ca", "former", 1)];
        let trusted = [issued("other", "other", 2), issued("ca", "ca", 3), issued("ca", "ca", 60)];
        assert!(issuing_path(&chain, &trusted).map(|fields| fields.not_after_ms / DAY_MS).eq([50, 40, 60]));
        assert_eq!(issuing_path(&[issued("a", "b", 1), issued("b", "a", 1)], &[]).count(), CHAIN_LENGTH);
    }
}
