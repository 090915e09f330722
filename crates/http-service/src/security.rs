//! What protects the HTTP of a process, towards its clients and towards the processes that it calls.

use futures_util::future::OptionFuture;

use crate::reloaded::Reloaded;
use crate::tls::{Authorities, Certificate};
use crate::token_list::TokenList;

/// The default admits everybody, by plain HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpSecurity {
    /// The tokens that requests must present. One of them is presented to other processes.
    pub tokens: Option<Reloaded<TokenList>>,
    /// With a certificate the port speaks TLS, and other nodes are called by TLS.
    pub certificate: Option<Reloaded<Certificate>>,
    /// Whether plain HTTP is still accepted, and used towards nodes without TLS.
    pub is_tls_optional: bool,
    /// Who vouches for the certificates of others.
    pub authorities: Authorities,
}

impl HttpSecurity {
    pub(crate) fn requires_tls(&self) -> bool {
        self.certificate.is_some() && !self.is_tls_optional
    }

    /// Takes over the changes of the files.
    pub(crate) async fn follow_files(self) {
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
            OptionFuture::from(tokens),
            OptionFuture::from(certificate),
            OptionFuture::from(authorities)
        );
    }
}
