//! Requests between the processes of a cluster: their addresses, their client, and answers of bounded size.

use reqwest::{ClientBuilder, Response, Url, header};

use crate::token::Token;

/// The address of a process, without a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// `http://HOST:PORT`.
    pub base: String,
    /// The port.
    pub port: u16,
}

impl Origin {
    /// Reads `http://HOST:PORT`. Returns `None` for anything else.
    #[must_use]
    pub fn parse(given: &str) -> Option<Self> {
        let url = Url::parse(given.trim()).ok()?;
        let is_plain = url.username().is_empty() && matches!(url.path(), "" | "/") && url.query().is_none();
        let (host, port) = (url.host_str()?, url.port_or_known_default()?);
        (url.scheme() == "http" && is_plain).then(|| Self { base: format!("http://{host}:{port}"), port })
    }
}

/// Starts a client that presents `token` unless a request has its own. The processes are in the local network, so a proxy set in
/// the environment is ignored, and none of them redirects.
pub fn cluster_client(token: Option<&Token>) -> ClientBuilder {
    let headers = token.map(|token| (header::AUTHORIZATION, token.bearer())).into_iter().collect();
    reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).default_headers(headers)
}

/// Returns the body of an answer, or `None` if it is longer than `most_bytes`.
///
/// # Errors
/// The answer breaks off.
pub async fn read_body(mut answer: Response, most_bytes: usize) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(part) = answer.chunk().await? {
        if body.len() + part.len() > most_bytes {
            return Ok(None);
        }
        body.extend_from_slice(&part);
    }
    Ok(Some(body))
}
