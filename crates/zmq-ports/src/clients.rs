//! Clients of the lab's protocol and their open requests. Each request gets one reply, on the connection that sent it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker::{OutgoingMessage, PortSide, RoutingId};
use bytes::Bytes;
use node_core::Input;
use protocol::limits::{CLASS_BYTES, OPEN_FORWARDS, SUBMITTER_BYTES};
use protocol::{Answer, Dispatch, Job, JobId, JobSpec, JobState, LAB_HEADER, Refusal, Request, submit};
use worker::RequestOutcome;

use crate::peers::{Peers, display_name};
use crate::wire::{self, LabRequest};

/// Label of a job that came through bridges: the bridges' ids, joined by dots.
const VIA: &str = "via";
/// Most bridges in this label. Each id has eight digits.
const MAX_HOPS: usize = 16;

/// Client that waits for the end of a job.
#[derive(Debug)]
struct WaitingClient {
    peer: RoutingId,
    envelope: Vec<Bytes>,
    spec: Arc<JobSpec>,
}

/// All clients of one node.
#[derive(Debug)]
pub(super) struct LabClients {
    pub(super) peers: Peers,
    allow: BTreeSet<String>,
    waiting: BTreeMap<JobId, WaitingClient>,
    request_ids: BTreeMap<u64, JobId>,
    last_request_id: u64,
    undecided: BTreeSet<JobId>,
    /// The read before a retry is in progress. Only one runs at a time.
    is_reading: bool,
    /// That read was confirmed.
    may_retry: bool,
    pub(super) is_ledger_old: bool,
    /// The node never gets a ledger, so it would not learn of the end of a job.
    pub(super) is_ephemeral: bool,
}

impl LabClients {
    pub(super) fn new(log: &logdb::Log, allow: BTreeSet<String>, last_request_id: u64) -> Self {
        let (waiting, request_ids, undecided) = Default::default();
        let peers = Peers::new(log);
        Self {
            peers,
            allow,
            waiting,
            request_ids,
            last_request_id,
            undecided,
            is_reading: false,
            may_retry: false,
            is_ledger_old: false,
            is_ephemeral: false,
        }
    }

    /// Returns the jobs for which clients wait.
    pub(super) fn open_jobs(&self) -> impl Iterator<Item = JobId> + '_ {
        self.waiting.keys().copied()
    }

    /// Handles the end of a connection. Its jobs continue, but nobody gets their replies.
    pub(super) fn closed(&mut self, peer: &RoutingId) {
        self.peers.closed(peer);
        self.waiting.retain(|_, client| client.peer != *peer);
    }

    /// Converts a request to a job submission, or to the read that has to come before it. Returns an error reply if the request is refused.
    pub(super) fn on_request(
        &mut self,
        peer: RoutingId,
        job: JobId,
        request: LabRequest,
        closed: &BTreeSet<String>,
    ) -> Result<Option<Input>, OutgoingMessage> {
        let LabRequest { envelope, text, class } = request;
        let why = match std::str::from_utf8(&class) {
            _ if self.is_ephemeral => "this node is ephemeral: connect to another one",
            Err(_) => "class is not UTF-8",
            Ok(class) if class.len() > CLASS_BYTES => "class is longer than 200 bytes",
            Ok(class) if closed.contains(class) && !self.allow.contains(class) => "forbidden class",
            Ok(_) if self.waiting.len() >= OPEN_FORWARDS => "full",
            Ok(class) => {
                let identity = self.peers.identity(&peer);
                self.peers.info(Some(job), "FROM Client", &identity, class);
                let spec = Arc::new(spec_of(class, &text, &identity));
                self.waiting.insert(job, WaitingClient { peer, envelope, spec: Arc::clone(&spec) });
                if self.is_ledger_old {
                    self.undecided.insert(job);
                    return Ok(self.begin_retry());
                }
                return Ok(Some(self.submit(job, spec)));
            }
        };
        Err(outgoing(peer, envelope, error(why)))
    }

    fn submit(&mut self, job: JobId, spec: Arc<JobSpec>) -> Input {
        self.last_request_id += 1;
        self.request_ids.insert(self.last_request_id, job);
        let request = Request::Submit { job, spec, key: None, fingerprint: [0; 32] };
        Input::Request { request_id: self.last_request_id, request }
    }

    /// Handles the outcome of a submission. Returns an error reply if the job was refused. An accepted job gets its reply when
    /// it ends. If the outcome is unknown, the submission is sent again as long as the client is connected.
    pub(super) fn on_outcome(
        &mut self,
        request_id: u64,
        outcome: &RequestOutcome,
    ) -> Option<OutgoingMessage> {
        let job = self.request_ids.remove(&request_id)?;
        let why = match outcome {
            RequestOutcome::Answer(Answer::Accepted { .. } | Answer::AllAccepted { .. } | Answer::Done) => {
                return None;
            }
            RequestOutcome::Answer(Answer::Refused(Refusal::Full)) | RequestOutcome::Busy => "full",
            RequestOutcome::Answer(Answer::Refused(Refusal::Impossible(why))) => why,
            RequestOutcome::Answer(Answer::Refused(_)) | RequestOutcome::NoQuorum { .. } => {
                self.undecided.extend(self.waiting.contains_key(&job).then_some(job));
                return None;
            }
        };
        self.waiting.remove(&job).map(|client| outgoing(client.peer, client.envelope, error(why)))
    }

    pub(super) fn begin_retry(&mut self) -> Option<Input> {
        (!self.undecided.is_empty() && !self.is_reading).then(|| {
            self.is_reading = true;
            self.last_request_id += 1;
            Input::Read { request_id: self.last_request_id }
        })
    }

    pub(super) fn on_read(&mut self, is_confirmed: bool) {
        (self.is_reading, self.may_retry) = (false, is_confirmed);
    }

    /// Returns the submissions to send again. They keep their job ids, so that no job is created twice.
    pub(super) fn take_retries(&mut self) -> Vec<Input> {
        if !std::mem::take(&mut self.may_retry) {
            return Vec::new();
        }
        let jobs = std::mem::take(&mut self.undecided).into_iter();
        jobs.filter_map(|job| Some(self.submit(job, Arc::clone(&self.waiting.get(&job)?.spec)))).collect()
    }

    /// Handles a changed job. Returns the reply if the job has ended. Logs a line if the job is queued.
    pub(super) fn on_job_changed(&mut self, job: &Job) -> Option<OutgoingMessage> {
        if job.state == JobState::Queued
            && let Some(client) = self.waiting.get(&job.id)
        {
            self.peers.info(
                Some(job.id),
                "QUEUEING Client",
                &self.peers.identity(&client.peer),
                &job.spec.class,
            );
        }
        if !job.state.is_terminal() {
            return None;
        }
        let client = self.waiting.remove(&job.id)?;
        self.peers.info(Some(job.id), "TO Client", &self.peers.identity(&client.peer), &job.spec.class);
        let text = match (job.state, &job.result) {
            (JobState::Succeeded, Some(result)) => result.output.clone(),
            (JobState::Cancelled, _) => error("cancelled"),
            _ => error(job.reason.map_or("failed", |reason| reason.name())),
        };
        Some(outgoing(client.peer, client.envelope, text))
    }

    /// Returns the client name for a lab worker: the client's identity if it is connected
    /// here, else the job's id and its bridges.
    pub(super) fn name_for(&self, dispatch: &Dispatch) -> Bytes {
        let job = dispatch.attempt.job;
        let here = self.waiting.get(&job).map(|client| self.peers.identity(&client.peer));
        here.filter(|identity| !identity.is_empty()).unwrap_or_else(|| {
            let via = dispatch.spec.labels.get(VIA).map_or(String::new(), |hops| format!("~{hops}"));
            Bytes::from(format!("{job}{via}"))
        })
    }
}

fn outgoing(to: RoutingId, envelope: Vec<Bytes>, text: Bytes) -> OutgoingMessage {
    OutgoingMessage { side: PortSide::Clients, to, frames: wire::reply_frames(envelope, text) }
}

/// Returns the text of an error reply.
pub(super) fn error(why: &str) -> Bytes {
    Bytes::from(format!("ERROR {why}"))
}

/// Creates the job for a request. Its requirement [`LAB_HEADER`] limits it to nodes whose operators opened the class to the lab.
fn spec_of(class: &str, text: &[u8], identity: &Bytes) -> JobSpec {
    // Copied, because the text may be a small part of a large buffer.
    let payload = Bytes::copy_from_slice(text);
    let mut spec = JobSpec { payload, ..submit::defaults(class) };
    spec.requires.insert(LAB_HEADER.to_owned(), class.to_owned());
    let name = display_name(identity);
    let fitting = name.char_indices().take_while(|(at, c)| at + c.len_utf8() <= SUBMITTER_BYTES);
    spec.submitter = fitting.map(|(_, c)| c).collect();
    if let Some(hops) = hops(&name) {
        spec.labels.insert(VIA.to_owned(), hops.to_owned());
    }
    spec
}

/// Returns the bridges of a request, which its client's name lists as `…~ID.ID` with eight hexadecimal digits each.
fn hops(name: &str) -> Option<&str> {
    let (_, hops) = name.rsplit_once('~')?;
    let is_id = |id: &str| id.len() == 8 && id.bytes().all(|b| b.is_ascii_hexdigit());
    let ids = || hops.split('.');
    (ids().all(is_id) && ids().count() <= MAX_HOPS).then_some(hops)
}
