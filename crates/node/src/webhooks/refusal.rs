//! Reads what an answer other than 2xx asks of later calls.

use std::time::{Duration, SystemTime};

use axum::http::{HeaderMap, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use reqwest::Url;
use serde_json::Value;

use super::chat::Chat;

/// Longest pause that a receiver can ask for.
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);
/// The same for an address of Discord without a version of its API, whose `Retry-After` may count milliseconds.
const LONGEST_UNSURE_PAUSE: Duration = Duration::from_secs(60);
/// Most bytes that are read of the body of an answer.
pub(super) const BODY_BYTES: usize = 1 << 10;
/// Time limit for reading them.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// Discord's error code for a webhook that does not exist.
const UNKNOWN_WEBHOOK: u64 = 10_015;

/// What follows from an answer other than 2xx.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterRefusal {
    /// The call is repeated.
    Repeat,
    /// The call is repeated, and the address gets no call for this time.
    Pause(Duration),
    /// The address does not exist any more.
    Gone,
}

/// Reads an answer of this address.
pub(super) async fn read<B>(url: &Url, response: Response<B>) -> AfterRefusal
where
    B: axum::body::HttpBody,
    B::Error: Into<axum::BoxError>,
{
    let (head, body) = response.into_parts();
    let is_discord = url.host_str().and_then(Chat::at) == Some(Chat::Discord);
    // Other receivers' 404 may come from a proxy while the service behind it restarts.
    let is_deleted =
        head.status == StatusCode::NOT_FOUND && (is_discord || is_unknown_to_discord(body).await);
    if is_deleted || head.status == StatusCode::GONE {
        return AfterRefusal::Gone;
    }
    let is_unsure = is_discord && url.path().starts_with("/api/webhooks/");
    let longest = if is_unsure { LONGEST_UNSURE_PAUSE } else { LONGEST_PAUSE };
    let pause = retry_after(&head.headers, SystemTime::now());
    pause.map_or(AfterRefusal::Repeat, |pause| AfterRefusal::Pause(pause.min(longest)))
}

/// Whether this is Discord's answer for a deleted webhook, which a relay passes on under another host name.
async fn is_unknown_to_discord<B>(body: B) -> bool
where
    B: axum::body::HttpBody,
    B::Error: Into<axum::BoxError>,
{
    let read = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES).collect()).await;
    let Ok(Ok(body)) = read else { return false };
    serde_json::from_slice::<Value>(&body.to_bytes()).is_ok_and(|error| error["code"] == UNKNOWN_WEBHOOK)
}

/// The header `Retry-After`: seconds, or a date. `None` if it is missing or is neither.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok().map(str::trim);
    let value = text(header::RETRY_AFTER)?;
    // A fraction is against the standard, but clear.
    let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
    if !whole.is_empty() && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        let rest = u64::from(fraction.bytes().any(|digit| digit != b'0'));
        return Some(Duration::from_secs(whole.parse().unwrap_or(u64::MAX).saturating_add(rest)));
    }
    // The date is one of the receiver's clock, which may differ from this machine's.
    let now = text(header::DATE).and_then(|date| httpdate::parse_http_date(date).ok()).unwrap_or(now);
    Some(httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn after(url: &str, status: u16, headers: &[(&str, &str)], body: &str) -> AfterRefusal {
        let response = Response::builder().status(status);
        let response =
            headers.iter().fold(response, |response, (name, value)| response.header(*name, *value));
        read(&url.parse().unwrap(), response.body(body.to_string()).unwrap()).await
    }

    fn pause(seconds: u64) -> AfterRefusal {
        AfterRefusal::Pause(Duration::from_secs(seconds))
    }

    #[tokio::test]
    async fn retry_after_is_seconds_or_a_date_and_at_most_an_hour() {
        for (value, expected) in [
            ("30", pause(30)),
            ("0", pause(0)),
            ("1.2", pause(2)),
            ("86400", pause(3_600)),
            ("99999999999999999999999.5", pause(3_600)),
            ("Sun, 06 Nov 1994 08:02:00 GMT", pause(120)),
            ("Sunday, 06-Nov-94 08:02:00 GMT", pause(120)),
            ("Sun, 06 Nov 1994 07:00:00 GMT", pause(0)),
            ("Mon, 07 Nov 1994 08:00:00 GMT", pause(3_600)),
            ("-5", AfterRefusal::Repeat),
            ("soon", AfterRefusal::Repeat),
            ("", AfterRefusal::Repeat),
        ] {
            let headers = [("retry-after", value), ("date", "Sun, 06 Nov 1994 08:00:00 GMT")];
            assert_eq!(after("http://a.test/", 429, &headers, "").await, expected, "{value}");
        }
        let headers = [("retry-after", "1500")];
        assert_eq!(after("https://discord.com/api/webhooks/1/x", 429, &headers, "").await, pause(60));
        assert_eq!(after("https://discord.com/api/v10/webhooks/1/x", 429, &headers, "").await, pause(1_500));
    }

    #[test]
    fn a_date_counts_from_this_clock_if_the_answer_does_not_name_its_own() {
        let date = "Thu, 01 Jan 1970 00:01:00 GMT".parse().unwrap();
        let headers = HeaderMap::from_iter([(header::RETRY_AFTER, date)]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(15);
        assert_eq!(retry_after(&headers, now), Some(Duration::from_secs(45)));
    }

    #[tokio::test]
    async fn an_address_is_gone_after_410_and_after_404_only_from_discord() {
        let unknown = r#"{"message": "Unknown Webhook", "code": 10015}"#;
        for (url, status, body, expected) in [
            ("http://a.test/", 410, "", AfterRefusal::Gone),
            ("https://discord.com/api/webhooks/1/x", 404, "", AfterRefusal::Gone),
            ("http://relay.test/", 404, unknown, AfterRefusal::Gone),
            ("http://a.test/", 404, r#"{"code": 404}"#, AfterRefusal::Repeat),
            ("http://a.test/", 404, &format!("{unknown}{}", " ".repeat(BODY_BYTES)), AfterRefusal::Repeat),
            ("https://discord.com/api/webhooks/1/x", 500, unknown, AfterRefusal::Repeat),
        ] {
            assert_eq!(after(url, status, &[], body).await, expected, "{url} {status} {body}");
        }
    }
}
