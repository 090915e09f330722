//! `PUT /run/{class}`: submits the body as a job and sends what it prints. The transfer is complete only if the job has succeeded and the
//! client has exactly its output. Otherwise a last line says why not, and the transfer is cut, which curl reports in its exit status.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http_service::{Problem, cut};
use node_services::problem;
use protocol::limits::{OUTPUT_HEAD_BYTES, PAYLOAD_BYTES};
use protocol::submit::{self as submission, fingerprint};
use protocol::{Job, JobId, JobState, Request};
use serde_json::{Value, json};
use system::clock::wall_ms;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply};
use crate::http::{body, owners};
use crate::jobs::job::{self, decides};
use crate::jobs::output::{self, OutputQuery, OutputReader};
use crate::jobs::whole_output::{self, WholeOutput};
use crate::submit::{self, ReplyMode};

pub(crate) async fn run(context: ApiContext, call: Call, body: Body) -> Reply {
    let (key, permit) = (
        call.key().map_err(Problem::not_accepted)?,
        output::permit(&context).map_err(Problem::not_accepted)?,
    );
    let payload =
        body::read(call.headers(), body, "payload", PAYLOAD_BYTES).await.map_err(Problem::not_accepted)?;
    let fields = fields(&call, &payload).map_err(Problem::not_accepted)?;
    let spec = submission::parse(fields.as_object().unwrap_or(&serde_json::Map::new()), wall_ms());
    let spec = Arc::new(spec.map_err(|errors| problem::submission(errors).not_accepted())?);
    let (job, fingerprint) =
        (context.generate_id()?, if key.is_some() { fingerprint("run", &fields) } else { [0; 32] });
    let job =
        submit::accept(&context, Request::Submit { job, spec, key, fingerprint }, job, ReplyMode::Location)
            .await?
            .id;
    context.applied_snapshot(job).await.ok_or_else(|| problem::outcome_unknown(Some(job)))?;
    let query = OutputQuery {
        job,
        is_stderr: false,
        attempt: None,
        from: 0,
        is_forwarded: false,
        is_exact: true,
        is_raw: true,
    };
    let (reader, (sender, receiver)) = (OutputReader::new(context.clone(), query, permit), mpsc::channel(1));
    tokio::spawn(Transfer { context, job, sender, sent_bytes: 0, is_line_open: false }.serve(reader));
    let headers = [(header::CONTENT_TYPE.as_str(), "application/octet-stream"), ("x-accel-buffering", "no")];
    let response = (headers, cut::body(ReceiverStream::new(receiver))).into_response();
    Ok(response::located(response, format!("/api/v1/jobs/{job}")))
}

/// The job of a request, as it would be submitted in JSON. Somebody waits for it, so by default it neither fails thrice nor waits for
/// a node that does not exist.
fn fields(call: &Call, payload: &[u8]) -> Result<Value, Problem> {
    // An editor may have saved a script with a byte-order mark, or in UTF-16.
    let script = matches!(call.name(), "sh" | "python").then(|| body::text(payload).ok()).flatten();
    let mut job = api_types::to_json(&api_types::JobFields {
        args: call.all("arg").map(String::from).collect(),
        max_attempts: Some(call.number("max_attempts")?.unwrap_or(1) as u32),
        priority: call.number("priority")?.map(|priority| priority as u8),
        at_most_once: call.flag("at_most_once")?,
        if_unsatisfiable: Some("fail".to_string()),
        whole_output: true,
        ..api_types::JobFields::new(call.name(), script.as_deref().unwrap_or(payload))
    });
    for name in ["workdir", "cpu", "memory", "timeout", "if_unsatisfiable"] {
        call.get(name).into_iter().for_each(|value| job[name] = json!(value));
    }
    call.get("name").into_iter().for_each(|name| job["labels"]["name"] = json!(name));
    for (parameter, field) in
        [("env", "env"), ("label", "labels"), ("require", "requires"), ("resource", "resources")]
    {
        for pair in call.all(parameter) {
            let (name, value) =
                pair.split_once('=').ok_or_else(|| Problem::invalid(parameter, "must be NAME=VALUE"))?;
            job[field][name] = json!(value);
        }
    }
    owners::sign(call.caller(), &mut job)?;
    Ok(job)
}

/// The answer to one request.
struct Transfer {
    context: ApiContext,
    job: JobId,
    sender: mpsc::Sender<io::Result<Bytes>>,
    sent_bytes: u64,
    is_line_open: bool,
}

impl Transfer {
    async fn serve(mut self, reader: OutputReader) {
        let (context, sender, job) = (self.context.clone(), self.sender.clone(), self.job);
        let sent = tokio::select! {
            () = sender.closed() => return,
            () = context.until_stopped() => Err(interrupted(job, "this node was stopped")),
            sent = self.send_all(reader) => sent,
        };
        if let Err(ending) = sent {
            self.send(Bytes::from(if self.is_line_open {
                format!("\n{ending}\n")
            } else {
                format!("{ending}\n")
            }))
            .await;
            // An error means that the client has left.
            let _ = sender.send(Err(io::Error::other("the job has not succeeded"))).await;
        }
    }

    async fn send(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            (self.sent_bytes, self.is_line_open) =
                (self.sent_bytes + chunk.len() as u64, !chunk.ends_with(b"\n"));
            // If the client has left, `serve` notices it.
            let _ = self.sender.send(Ok(chunk)).await;
        }
    }

    /// Sends the output. The error is the text before the cut.
    async fn send_all(&mut self, mut reader: OutputReader) -> Result<(), String> {
        while let Some(chunk) = reader.next().await {
            self.send(chunk).await;
        }
        let (id, attempt) = (self.job, reader.attempt());
        let snapshot = self
            .context
            .snapshot(id)
            .await
            .ok_or_else(|| interrupted(id, "this node cannot read the job now"))?;
        let job = &*snapshot.job;
        let is_of_result = job.state.is_terminal() && (self.sent_bytes == 0 || decides(job, attempt));
        let is_whole = is_of_result && self.send_rest(job).await.is_some();
        match job.state {
            JobState::Succeeded if is_whole => Ok(()),
            JobState::Succeeded if is_of_result => {
                Err(interrupted(id, "the job has succeeded, but a part of its output is not kept"))
            }
            JobState::Failed | JobState::Cancelled => {
                Err(failure(job, node::json::job_snapshot(&snapshot, None).text))
            }
            _ if job.attempts.len() > 1 => Err(interrupted(
                id,
                &format!("this output is of attempt {attempt}, and another one has taken over"),
            )),
            _ => Err(interrupted(id, "this node cannot follow the job any further")),
        }
    }

    /// Sends what the client lacks of the output of an ended job. Returns `None` if that is not kept.
    async fn send_rest(&mut self, job: &Job) -> Option<()> {
        let Some(result) = job.result.as_ref().filter(|result| result.output_bytes > self.sent_bytes) else {
            return Some(());
        };
        if !result.truncated {
            self.send(result.output.slice(result.output.len().min(self.sent_bytes as usize)..)).await;
            return Some(());
        }
        let (context, id) = (self.context.clone(), job.id);
        let whole = async |from| {
            let (found, wanted) = (
                job::find(&context, id, true).await.ok()?,
                WholeOutput { job: id, attempt: None, is_stderr: false, from },
            );
            Some(
                whole_output::of_job(&context, Some(found), wanted)
                    .await
                    .ok()?
                    .into_body()
                    .into_data_stream(),
            )
        };
        // If the node has not kept the middle, what was sent so far may lack a part of it.
        whole(OUTPUT_HEAD_BYTES as u64).await?.next().await?.ok()?;
        let mut rest = whole(self.sent_bytes).await?;
        while let Some(chunk) = rest.next().await {
            self.send(chunk.ok()?).await;
        }
        (self.sent_bytes == result.output_bytes).then_some(())
    }
}

fn interrupted(job: JobId, why: &str) -> String {
    format!("{why}\n::interrupted job {job}")
}

/// The end of standard error, and a line for programs: `::exit 3 job ID`, or the reason in place of the exit code.
fn failure(job: &Job, sentence: Option<String>) -> String {
    let result = job.result.as_ref();
    let code = result
        .and_then(|result| result.exit_code)
        .filter(|code| *code != 0 && job.reason == Some(protocol::FailureReason::Exit));
    let stderr = result.map(|result| String::from_utf8_lossy(&result.stderr)).unwrap_or_default();
    let error = result
        .and_then(|result| result.error.as_deref())
        .or(sentence.as_deref())
        .filter(|_| code.is_none())
        .unwrap_or_default();
    let reason = job.reason.map_or(job.state.name(), |reason| reason.name());
    let last =
        format!("::{reason}{} job {}", code.map(|code| format!(" {code}")).unwrap_or_default(), job.id);
    [stderr.trim_end_matches('\n'), error, &last]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("\n")
}
