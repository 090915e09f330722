//! What protects the HTTP of a process, towards its clients and towards the processes that it calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::OptionFuture;
use system::clock::wall_ms;

use crate::metrics::MetricsText;
use crate::people::People;
use crate::reloaded::Reloaded;
use crate::tls::{Authorities, Certificate, Renewal};
use crate::token_list::TokenList;

/// Time between two checks of the certificate.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Time after which the log repeats what is wrong with it.
const REMIND_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

/// The default admits everybody, by plain HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpSecurity {
    /// The tokens that requests must present. One of them is presented to other processes.
    pub tokens: Option<Reloaded<TokenList>>,
    /// People whose tokens are accepted beside these.
    pub people: People,
    /// On a node with accounts: the role of the members who have none as a person or in the token file.
    pub members_role: Option<crate::Role>,
    /// With a certificate the port speaks TLS, and other nodes are called by TLS.
    pub certificate: Option<Reloaded<Certificate>>,
    /// What renews the certificate, if this process has made it.
    pub renewal: Option<Arc<Renewal>>,
    /// Whether plain HTTP is still accepted, and used towards nodes without TLS.
    pub is_tls_optional: bool,
    /// Who vouches for the certificates of others.
    pub authorities: Authorities,
}

impl HttpSecurity {
    pub(crate) fn requires_tls(&self) -> bool {
        self.certificate.is_some() && !self.is_tls_optional
    }

    /// Checks the certificate as a client would, and with `advertised` also as a node that calls this host. Returns warnings. A certificate
    /// that the process makes itself is checked only while it serves.
    ///
    /// # Errors
    /// Why it would be refused.
    pub fn check_certificate(&self, advertised: Option<&str>) -> Result<Vec<String>, String> {
        let Some(certificate) =
            self.certificate.as_ref().filter(|_| self.renewal.is_none() || advertised.is_none())
        else {
            return Ok(Vec::new());
        };
        certificate.now().check(&self.authorities, advertised, wall_ms())
    }

    /// When the certificate or one of its issuers expires, in milliseconds since 1970. `None` until that time is near.
    #[must_use]
    pub fn near_expiry_ms(&self) -> Option<u64> {
        self.certificate.as_ref()?.now().near_expiry_ms(&self.authorities, wall_ms())
    }

    /// A token with which an attempt can read and requeue its job. `None` if the system has no random numbers.
    #[must_use]
    pub fn attempt_token(&self, attempt: protocol::AttemptRef) -> Option<String> {
        let tokens = self.tokens.as_ref().map(Reloaded::now);
        crate::token::attempt::AttemptToken::issue(attempt, tokens.as_deref().map(TokenList::own))
    }

    /// Adds the expiry of the certificate, if there is one.
    #[must_use]
    pub fn add_metrics(&self, metrics: MetricsText) -> MetricsText {
        match self.certificate.as_ref().and_then(|own| own.now().expiry_ms(&self.authorities)) {
            Some(expiry_ms) => metrics.gauge(
                "tls_certificate_expiry_timestamp_seconds",
                "Unix time at which the certificate or an issuer expires; only with TLS.",
                expiry_ms / 1000,
            ),
            None => metrics,
        }
    }

    async fn log_certificate_problems(self) {
        let (mut logged, mut logged_at) = (Ok(Vec::new()), Instant::now());
        loop {
            let found = self.check_certificate(None);
            if found != logged || logged_at.elapsed() >= REMIND_EVERY {
                match &found {
                    Ok(warnings) => {
                        warnings.iter().for_each(|text| tracing::warn!(name: "tls", "TLS: {text}"))
                    }
                    Err(why) => tracing::error!(name: "tls", "TLS: {why}"),
                }
                (logged, logged_at) = (found, Instant::now());
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Takes over the changes of the files, and logs what is wrong with the certificate.
    pub(crate) async fn follow_files(self) {
        let problems = self.certificate.is_some().then(|| self.clone().log_certificate_problems());
        // A node without the key has to ask others, which it knows and this server does not.
        let signs = self.renewal.as_ref().is_some_and(|renewal| renewal.authority.is_some());
        let renewal = signs.then(|| self.clone().renew_certificate(Vec::new));
        let tokens = self.tokens.map(|tokens| {
            tokens.follow(|read| match read {
                Ok(list) => {
                    tracing::info!(name: "tokens", "The token file has changed; tokens in it: {}", list.len())
                }
                Err(why) => tracing::error!(name: "tokens", "The tokens from before stay in force: {why}"),
            })
        });
        let certificate = self.certificate.map(|certificate| {
            certificate.follow(|read| match read {
                Ok(_) => tracing::info!(name: "tls", "New connections get the changed certificate"),
                Err(why) => tracing::error!(name: "tls", "The certificate from before stays in use: {why}"),
            })
        });
        let authorities = self.authorities.0.map(|authorities| {
            authorities.follow(|read| match read {
                Ok(_) => tracing::info!(name: "tls", "New connections are checked with the changed CA file"),
                Err(why) => {
                    tracing::error!(name: "tls", "The CA certificates from before stay in use: {why}")
                }
            })
        });
        tokio::join!(
            OptionFuture::from(problems),
            OptionFuture::from(renewal),
            OptionFuture::from(tokens),
            OptionFuture::from(certificate),
            OptionFuture::from(authorities)
        );
    }
}
