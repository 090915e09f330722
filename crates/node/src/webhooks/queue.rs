//! The calls of a leader: each is made until the receiver takes it, and what became of them is reported to the event loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use http_callbacks::{CallLimits, CallOutcome, CallQueue, Caller, SharedPacer};
use logdb::Level;
use protocol::{CallLoss, CallSubject, FactKind, Member, OwedCall};
use storage::CurrentHistory;
use system::random_u64;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::client::{CallError, WebhookClient};
use super::message::{CallMessage, Ended};
use super::refusal::AfterRefusal;
use crate::handle::NodeContext;
use crate::requests::{JobSnapshot, NodeRequest};

/// Least time between two log lines about failed calls to the same host.
const LOG_PAUSE: Duration = Duration::from_secs(10);
/// Most hosts for which the time of the last such line is remembered.
const LOGGED_HOSTS: usize = 1_000;

/// What the task needs of the node.
#[derive(Clone, Debug)]
pub(super) struct CallContext {
    pub(super) client: WebhookClient,
    pub(super) history: CurrentHistory,
    pub(super) numbering: crate::handle::CurrentNumbering,
    pub(super) log: logdb::Log,
    /// Takes the reports.
    pub(super) requests: mpsc::Sender<NodeRequest>,
    /// Give nodes their names in messages.
    pub(super) members: watch::Receiver<Arc<Vec<Member>>>,
}

/// Passes calls from the node core to a queue. Each term has its own, because a new leader begins with all calls that are owed.
pub(crate) struct WebhookFeed {
    handle: Handle,
    node: NodeContext,
    members: watch::Sender<Arc<Vec<Member>>>,
    /// `None` until the first call of a term.
    queue: Option<CallQueue<OwedCall>>,
    /// Calls of this iteration.
    new: Vec<Arc<OwedCall>>,
}

impl WebhookFeed {
    pub(crate) fn new(handle: &Handle, node: &NodeContext) -> Self {
        let members = watch::Sender::default();
        Self { handle: handle.clone(), node: node.clone(), members, queue: None, new: Vec::new() }
    }

    pub(crate) fn add(&mut self, call: Arc<OwedCall>) {
        self.new.push(call);
    }

    /// Ends all calls, because this node's term as the leader begins or is over.
    pub(crate) fn clear(&mut self) {
        (self.queue, self.new) = (None, Vec::new());
    }

    /// Drops a call that the ledger has given up.
    pub(crate) fn on_fact(&mut self, fact: &FactKind) {
        if let FactKind::CallLost { call, .. } = fact {
            self.new.retain(|new| new.number != *call);
            self.queue.iter().for_each(|queue| queue.remove(*call));
        }
    }

    pub(crate) fn on_iteration_end(&mut self, members: &Arc<Vec<Member>>) {
        if !self.new.is_empty() {
            self.members.send_replace(Arc::clone(members));
            let queue = self.queue.take().unwrap_or_else(|| self.start());
            self.queue.insert(queue).add(std::mem::take(&mut self.new));
        }
    }

    fn start(&self) -> CallQueue<OwedCall> {
        let (NodeContext { handle: node, settings, log }, members) =
            (self.node.clone(), self.members.subscribe());
        // Reads the machine's certificates, so it may take a while.
        let client = self.handle.spawn_blocking(move || WebhookClient::new(&settings.webhooks));
        CallQueue::start(&self.handle, CallLimits::WEBHOOKS, async move {
            let failed = |why| tracing::error!(name: "webhook", "No webhook can be called: {why}");
            let client = client.await.ok()?.map_err(failed).ok()?;
            Some(WebhookCaller::new(CallContext {
                client,
                history: node.history,
                numbering: node.numbering,
                log,
                requests: node.requests,
                members,
            }))
        })
    }
}

pub(super) struct WebhookCaller {
    context: CallContext,
    /// Calls to report that the receiver has settled: it took them, or their address is gone. The ledger treats both alike.
    delivered: Vec<u64>,
    /// Calls to report that cannot be made.
    lost: Vec<(u64, CallLoss)>,
    /// When a failed call to a host was logged last.
    logged: BTreeMap<String, Instant>,
}

/// What became of one try.
pub(super) enum Attempt {
    Delivered(StatusCode),
    Failed(CallError),
    /// The job is past its retention.
    Forgotten,
    /// This node cannot read the job yet.
    Unreadable,
}

impl Caller for WebhookCaller {
    type Call = OwedCall;
    type Answer = Attempt;

    fn make(&self, call: Arc<OwedCall>) -> impl Future<Output = Attempt> + use<> {
        attempt(self.context.clone(), call)
    }

    /// Reports settled calls. Returns false if the event loop has no room for the report.
    fn report(&mut self) -> bool {
        if self.delivered.is_empty() && self.lost.is_empty() {
            return true;
        }
        let report = NodeRequest::CallsSettled { delivered: self.delivered.clone(), lost: self.lost.clone() };
        let is_sent = self.context.requests.try_send(report).is_ok();
        if is_sent {
            (self.delivered, self.lost) = Default::default();
        }
        is_sent
    }

    fn finished(&mut self, call: &OwedCall, attempt: Attempt, pacer: &SharedPacer<OwedCall>) {
        let outcome = match &attempt {
            Attempt::Delivered(_) => CallOutcome::Taken,
            Attempt::Failed(CallError::Refused(_, AfterRefusal::Pause(pause))) => CallOutcome::Paused(*pause),
            Attempt::Failed(CallError::Refused(_, AfterRefusal::Gone)) => CallOutcome::Gone,
            Attempt::Failed(_) => CallOutcome::Failed,
            Attempt::Forgotten => CallOutcome::Impossible,
            Attempt::Unreadable => CallOutcome::NotMade,
        };
        // Without random numbers, calls that failed together are repeated together.
        let spread = random_u64().unwrap_or_default();
        let pause = pacer.lock().finished(call, outcome, Instant::now(), spread);
        let host = call.webhook.host();
        match attempt {
            Attempt::Delivered(status) => {
                self.delivered.push(call.number);
                let line =
                    format!("Told {host} how {} ended: it answered {}", call.about.id(), status.as_u16());
                self.context.log.record(Level::Info, "webhook", call.about.job(), line);
            }
            Attempt::Failed(CallError::Refused(status, AfterRefusal::Gone)) => {
                let waiting = pacer.lock().remove_waiting(call);
                self.give_up(call, &waiting, status);
            }
            Attempt::Failed(error) => self.log_failure(call, &error, pause),
            Attempt::Forgotten => self.lost.push((call.number, CallLoss::Forgotten)),
            Attempt::Unreadable => {}
        }
    }
}

impl WebhookCaller {
    pub(super) fn new(context: CallContext) -> Self {
        Self { context, delivered: Vec::new(), lost: Vec::new(), logged: BTreeMap::new() }
    }

    /// Ends this call and all that wait for its address. Those that are being made get an answer of their own.
    fn give_up(&mut self, call: &OwedCall, waiting: &[Arc<OwedCall>], status: StatusCode) {
        let host = call.webhook.host();
        for call in std::iter::once(call).chain(waiting.iter().map(Arc::as_ref)) {
            self.delivered.push(call.number);
            let id = call.about.id();
            let line =
                format!("Gave up telling {host} how {id} ended: the address is gone, it answered {status}");
            self.context.log.record(Level::Warn, "webhook", call.about.job(), line);
        }
    }

    fn log_failure(&mut self, call: &OwedCall, error: &CallError, pause: Option<Duration>) {
        let (host, now) = (call.webhook.host(), Instant::now());
        if self.logged.get(host).is_some_and(|at| now.duration_since(*at) < LOG_PAUSE) {
            return;
        }
        if self.logged.len() >= LOGGED_HOSTS {
            self.logged.clear();
        }
        self.logged.insert(host.to_string(), now);
        let again = pause.map_or_else(String::new, |pause| {
            let pause = humantime::format_duration(Duration::from_secs(pause.as_secs().max(1)));
            format!("; trying again in {pause}")
        });
        let line = format!("Could not tell {host} how {} ended: {error}{again}", call.about.id());
        self.context.log.record(Level::Warn, "webhook", call.about.job(), line);
    }
}

/// Makes a call once.
async fn attempt(context: CallContext, call: Arc<OwedCall>) -> Attempt {
    let members = Arc::clone(&context.members.borrow());
    let job;
    let (about, number) = match &call.about {
        CallSubject::Batch(ended) => (Ended::Batch(ended), None),
        CallSubject::Job(id) => {
            let Some(history) = context.history.now() else { return Attempt::Unreadable };
            job = match history.job(*id).await {
                Ok(Some(job)) => JobSnapshot { job, members },
                Ok(None) if history.is_complete() => return Attempt::Forgotten,
                Ok(None) | Err(_) => return Attempt::Unreadable,
            };
            (Ended::Job(&job), context.numbering.of(&job.job))
        }
    };
    let (delivery, pages) = (call.delivery(), context.client.pages.as_deref());
    let body = CallMessage { number, delivery: &delivery, about, pages }.body(&call.webhook);
    match context.client.call(&call.webhook.url, &delivery, body).await {
        Ok(status) => Attempt::Delivered(status),
        Err(error) => Attempt::Failed(error),
    }
}
