//! Reads an answer that is no success. Nodes send problem documents, so other answers come from a proxy on the way.

use api_types::Problem;
use reqwest::{Response, StatusCode, header};

use super::FAILED_CHECK;
use crate::read_body;

/// Most characters that are kept of an answer that is no problem document.
const PLAIN_CHARS: usize = 600;
/// Most bytes that are read. The refusal of a batch can name a fault of each job.
const REFUSAL_BYTES: usize = 16 << 20;
/// The path that reports failed checks as plain text with status 503.
pub(super) const READINESS: &str = "/readyz";
/// Explains status 407.
pub(super) const PROXY_LOGIN: &str =
    "the proxy needs a valid user and password: --proxy http://USER:PASSWORD@HOST:PORT";

pub(super) async fn problem_of(answer: Response) -> Problem {
    let (status, explanation) = (answer.status(), explanation(&answer));
    let is_unready = status == StatusCode::SERVICE_UNAVAILABLE && answer.url().path().ends_with(READINESS);
    let body = read_body(answer, REFUSAL_BYTES).await.ok().flatten().unwrap_or_default();
    let read = serde_json::from_slice::<Problem>(&body).ok().filter(|problem| !problem.r#type.is_empty());
    read.unwrap_or_else(|| {
        let detail = explanation.filter(|_| !is_unready);
        let detail = detail.unwrap_or_else(|| plain_detail(&String::from_utf8_lossy(&body)));
        Problem {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or("unknown status").to_string(),
            r#type: if is_unready { "unavailable".into() } else { String::new() },
            detail: detail.chars().take(PLAIN_CHARS).collect(),
            ..Problem::default()
        }
    })
}

/// Returns true if a proxy has answered in place of a node, which may still have received the request. Most proxies say so with 502
/// to 504, tinyproxy with 500.
pub(super) fn is_gateway_error(problem: &Problem) -> bool {
    problem.r#type.is_empty() && is_gateway_status(problem.status)
}

fn is_gateway_status(status: u16) -> bool {
    matches!(status, 500 | 502..=504)
}

/// What the status means if a proxy has sent it.
fn explanation(answer: &Response) -> Option<String> {
    Some(match answer.status().as_u16() {
        300..=399 => {
            let location = answer.headers().get(header::LOCATION)?.to_str().ok()?;
            let target = answer.url().join(location).ok()?;
            let target = target.as_str().split('?').next()?;
            // Following it would hand the token and the job to an address that the user has not named.
            match target.strip_suffix(answer.url().path()) {
                Some(server) => {
                    format!("the server redirects to {server}; if that is the cluster, name it with --server")
                }
                None => format!(
                    "the server redirects to {target}, and redirects are not followed; check --server"
                ),
            }
        }
        407 => PROXY_LOGIN.into(),
        413 => {
            "the request is too large for a proxy on the way; raise its limit, in nginx client_max_body_size"
                .into()
        }
        status if is_gateway_status(status) => "a proxy got no answer from the node".into(),
        _ => return None,
    })
}

/// What matters of other text: the failed checks if it lists some, else its first line, and nothing of a web page.
fn plain_detail(text: &str) -> String {
    let failed: Vec<&str> = text.lines().filter(|line| line.starts_with(FAILED_CHECK)).collect();
    let first = text.trim_start().lines().next().filter(|line| !line.starts_with('<'));
    if failed.is_empty() { first.unwrap_or("").to_string() } else { failed.join(" ") }
}
