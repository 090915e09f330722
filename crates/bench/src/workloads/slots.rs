//! Slots that submit jobs over HTTP. Each slot has its own connection, or the slots of a node share one.

use bytes::Bytes;
use hyper::http::HeaderValue;
use hyper::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode, Uri};

use crate::flags::Http;
use crate::http1::HttpConnection;
use crate::http2::Http2Connection;
use crate::limits::{BATCH_JOBS, SHARED_REQUESTS};
use crate::load::LoadSlot;
use crate::{Result, StepError};

/// A class without workers, whose jobs stay in the queue.
pub(super) const IDLE_CLASS: &str = "bench-idle";

/// Returns a text that cannot be compressed to almost nothing. The text is the same in each call.
pub(crate) fn payload(bytes: usize) -> Bytes {
    let mut state = 0x2545_F491_4F6C_DD1D_u64;
    let random_letter = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        b'a' + (state % 26) as u8
    };
    std::iter::repeat_with(random_letter).take(bytes).collect()
}

/// Returns the JSON field of a payload of 100 bytes.
pub(super) fn payload_field() -> String {
    format!("\"payload\":\"{}\"", String::from_utf8_lossy(&payload(100)))
}

/// Returns the JSON fields of a job that stays in the queue.
pub(super) fn idle_fields() -> String {
    format!("\"class\":\"{IDLE_CLASS}\",{}", payload_field())
}

/// A request that creates jobs. It is answered when a majority of the nodes has synced them.
#[derive(Clone)]
pub(super) struct Submission {
    path: String,
    content_type: &'static str,
    /// Value of the header `Prefer` (RFC 7240).
    preference: Option<&'static str>,
    body: Bytes,
    jobs: u64,
    /// The answer must say that the job has succeeded.
    waits: bool,
}

impl Submission {
    /// One job that stays in the queue. The answer contains the whole job.
    pub(super) fn one(bytes: usize) -> Self {
        let (path, content_type) = (format!("/api/v1/jobs?class={IDLE_CLASS}"), "application/octet-stream");
        Self { path, content_type, preference: None, body: payload(bytes), jobs: 1, waits: false }
    }

    /// The same, answered only with the job's address, like the short confirmations of other systems.
    pub(super) fn brief(bytes: usize) -> Self {
        Self { preference: Some("return=minimal"), ..Self::one(bytes) }
    }

    /// One job of the class `echo`, answered at its end.
    pub(super) fn round_trip() -> Self {
        Self { path: "/api/v1/jobs?class=echo&wait=30s".to_owned(), waits: true, ..Self::one(100) }
    }

    /// A thousand jobs with these JSON fields.
    pub(super) fn batch(fields: &str) -> Self {
        let (path, content_type) = ("/api/v1/jobs/batch".to_owned(), "application/x-ndjson");
        let body = Bytes::from(format!("{{{fields}}}\n").repeat(BATCH_JOBS as usize));
        Self { path, content_type, preference: None, body, jobs: BATCH_JOBS, waits: false }
    }

    /// Creates `count` slots that repeat this request and use the nodes in turn.
    pub(super) async fn slots(&self, http: Http, addresses: &[String], count: usize) -> Result<Vec<Slot>> {
        let mut slots: Vec<Slot> = Vec::with_capacity(count);
        for (index, address) in addresses.iter().cycle().take(count).enumerate() {
            let connection = match http {
                Http::One => {
                    Connection::Own(HttpConnection::connect(address).await?.with_preference(self.preference))
                }
                Http::Two => {
                    // Slots of the same node are `addresses.len()` places apart.
                    let is_first = (index / addresses.len()).is_multiple_of(SHARED_REQUESTS);
                    let previous = (!is_first).then(|| &slots[index - addresses.len()].connection);
                    let node = match previous {
                        Some(Connection::Shared(node, _)) => node.clone(),
                        _ => Http2Connection::connect(address).await?,
                    };
                    let target = Uri::try_from(format!("http://{address}{}", self.path));
                    Connection::Shared(
                        node,
                        target.map_err(|error| StepError::new("making a request", error))?,
                    )
                }
            };
            slots.push(Slot { connection, submission: self.clone() });
        }
        Ok(slots)
    }
}

enum Connection {
    Own(HttpConnection),
    /// With the target of the requests.
    Shared(Http2Connection, Uri),
}

/// Repeats a submission.
pub(super) struct Slot {
    connection: Connection,
    submission: Submission,
}

const ENDED: &[u8] = b"\"state\":\"succeeded\"";

impl LoadSlot for Slot {
    async fn once(&mut self) -> Result<()> {
        let Submission { path, content_type, preference, body, waits, .. } = &self.submission;
        let (status, answer) = match &mut self.connection {
            Connection::Own(own) => own.send(Method::POST, path, Some((content_type, body.clone()))).await?,
            Connection::Shared(node, target) => {
                let mut request = Request::new(());
                *request.method_mut() = Method::POST;
                *request.uri_mut() = target.clone();
                request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
                request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
                if let Some(preference) = preference {
                    request.headers_mut().insert("prefer", HeaderValue::from_static(preference));
                }
                let response = node.send(request, body.clone()).await?;
                (response.status(), response.into_body())
            }
        };
        if status == StatusCode::CREATED && (!waits || answer.windows(ENDED.len()).any(|part| part == ENDED))
        {
            return Ok(());
        }
        let text: String = String::from_utf8_lossy(&answer).chars().take(300).collect();
        Err(StepError::new("asking over HTTP", format!("{status}: {text}")))
    }

    fn jobs(&self) -> u64 {
        self.submission.jobs
    }
}
