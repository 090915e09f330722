//! Forwards users' requests to the leader. A change of the leader delays a request but does not fail it.
//!
//! A request keeps its number until it is answered. It is sent again under this number to a new leader, or to the same
//! one after an answer `not leader` or a loss ([`crate::resend`]). The ledger recognises repeated requests by their number.
//!
//! The request to transfer leadership to any node is an exception. Once a leader has received it, it is done as soon as
//! another node leads. It is not sent to the new leader, which would give leadership away again.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use protocol::flow::{LARGE_BYTES, RequestTimer, SendWindow};
use protocol::limits::{OPEN_FORWARD_BYTES, OPEN_FORWARDS, RECODEX_MESSAGE_BYTES};
use protocol::recodex::RecodexCommand;
use protocol::{Answer, Forward, JobId, Mutant, NodeId, Refusal, Request, ToMaster};

use crate::resend::{Resend, is_cheap};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The leader's answer.
    Answer(Answer),
    /// No leader answered in time.
    NoQuorum {
        /// True if the request was sent to a leader. Then it may still take effect.
        handed_over: bool,
    },
    /// The gateway has too many open requests. This one was dropped.
    Busy,
}

/// The gateway has too many open requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("taking a request: {OPEN_FORWARDS} requests or {OPEN_FORWARD_BYTES} bytes are open already")]
pub struct GatewayFull;

/// An output of the gateway, for its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayAction {
    /// Send a message to the leader.
    Send(ToMaster),
    /// Report the outcome of a request.
    Reply {
        /// The request id.
        request_id: u64,
        /// The outcome.
        outcome: RequestOutcome,
    },
    /// An answer was made for another request with the same number, so this process has gone back to a snapshot of its memory.
    WrongAnswer,
}

#[derive(Clone, Debug)]
struct OpenRequest {
    request_id: u64,
    request: Request,
    bytes: usize,
    timer: RequestTimer,
    resend: Resend,
    handed_over: bool,
    /// The last leader that got the request. `None` if it has answered that it no longer leads.
    sent_to: Option<NodeId>,
}

impl OpenRequest {
    /// Returns true if the request is fulfilled because `leader` leads now.
    fn is_done_under(&self, leader: NodeId) -> bool {
        let was_with_another = self.sent_to.is_some_and(|before| before != leader);
        was_with_another && matches!(self.request, Request::Transfer { to: None })
    }
}

/// State machine of a gateway: keeps the open requests of this node's users.
#[derive(Clone, Debug, Default)]
pub struct Gateway {
    open: BTreeMap<u64, OpenRequest>,
    open_bytes: usize,
    /// The number before the first request.
    base: u64,
    last_number: u64,
    leader: Option<NodeId>,
    window: SendWindow<u64>,
    /// Number of this node's last report in this session.
    last_report: u64,
    is_transferring: bool,
    has_late_answer: bool,
    outputs: Vec<GatewayAction>,
    mutant: Option<Mutant>,
}

impl Gateway {
    /// Creates a gateway without open requests.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number before the first request. It differs between runs, so that none gets the recorded answers of another.
    #[must_use]
    pub fn with_base(self, base: u64) -> Self {
        Self { base, last_number: base, ..self }
    }

    /// Whether a request of this gateway has had this number.
    #[must_use]
    pub fn has_used(&self, number: u64) -> bool {
        self.base < number && number <= self.last_number
    }

    /// Sets a rule to break.
    #[must_use]
    pub fn with_mutant(self, mutant: Option<Mutant>) -> Self {
        Self { mutant, ..self }
    }

    /// Accepts a request and sends it if there is a leader. The outcome is reported with `request_id`.
    ///
    /// # Errors
    /// [`GatewayFull`] if a limit of this gateway is reached. The request is dropped.
    pub fn forward(&mut self, request_id: u64, request: Request) -> Result<(), GatewayFull> {
        let bytes = request_bytes(&request);
        if self.open.len() >= OPEN_FORWARDS || self.open_bytes + bytes > OPEN_FORWARD_BYTES {
            return Err(GatewayFull);
        }
        self.last_number += 1;
        self.open_bytes += bytes;
        let open = OpenRequest {
            request_id,
            request,
            bytes,
            timer: RequestTimer::default(),
            resend: Resend::Unsent,
            handed_over: false,
            sent_to: None,
        };
        self.open.insert(self.last_number, open);
        self.send(self.last_number);
        Ok(())
    }

    /// Withdraws the submission with request id `submission`: it is not sent again, its outcome is not reported, and the
    /// leader is asked to refuse or undo it. The outcome of the withdrawal is reported with `request_id`.
    ///
    /// # Errors
    /// [`GatewayFull`]. Then nothing has changed.
    pub fn withdraw(&mut self, request_id: u64, submission: u64, job: JobId) -> Result<(), GatewayFull> {
        let number =
            self.open.iter().find(|(_, open)| open.request_id == submission).map(|(number, _)| *number);
        self.forward(
            request_id,
            Request::Recodex(RecodexCommand::Withdraw { number: number.unwrap_or(0), job }),
        )?;
        if let Some(number) = number {
            self.remove(number);
        }
        Ok(())
    }

    /// Sets the leader after a new session has begun, and sends it all open requests. `None` means that there is no leader.
    pub fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
        self.window = SendWindow::default();
        self.last_report = 0;
        if Mutant::SendsBeforeAnswer.is(self.mutant) {
            self.window.open();
        }
        let numbers: Vec<u64> = self.open.keys().copied().collect();
        for number in numbers {
            self.send(number);
        }
    }

    /// Processes an answer of the leader or a decision in this node's own ledger. The first one counts.
    pub fn on_answer(&mut self, number: u64, answer: Answer) {
        let Some(open) = self.open.get_mut(&number) else { return };
        if answer == Answer::Refused(Refusal::NotLeader) {
            // The node has not finished taking over, or no longer leads. A large request waits until it answers reports.
            open.resend =
                if open.bytes < LARGE_BYTES { Resend::NextTick } else { Resend::Timer { left_ms: 0 } };
            open.sent_to = None;
            return;
        }
        if !open.request.fits(&answer) && !Mutant::TakesAnyAnswer.is(self.mutant) {
            self.outputs.push(GatewayAction::WrongAnswer);
            return;
        }
        self.has_late_answer |= open.timer.is_late();
        self.close(number, RequestOutcome::Answer(answer));
        self.send_admitted();
    }

    /// Whether a request was answered late since the last call, and others still wait. Then they are in a long queue that moves.
    pub fn take_queue_progress(&mut self) -> bool {
        let has_late_answer = core::mem::take(&mut self.has_late_answer);
        has_late_answer && self.is_open()
    }

    /// Notes that this node has sent a report.
    pub fn on_report_sent(&mut self, report: u64) {
        self.last_report = report;
    }

    /// Notes that the leader has these requests, perhaps from an earlier session.
    pub fn on_pending(&mut self, numbers: &[u64]) {
        for number in numbers {
            if let Some(open) = self.open.get_mut(number) {
                open.resend = Resend::SENT;
                self.window.mark_sent(*number);
            }
        }
    }

    /// Repeats the requests that the leader did not have when it answered this report.
    pub fn on_report_answered(&mut self, report: u64) {
        let lost = self.open.iter().filter(|(_, open)| open.resend.is_lost(report));
        let lost: Vec<u64> = lost.map(|(number, _)| *number).collect();
        for number in lost {
            self.send(number);
        }
        self.window.open();
        self.send_admitted();
    }

    /// Sets whether data travels between the nodes. Requests wait longer meanwhile.
    pub fn set_transferring(&mut self, is_transferring: bool) {
        self.is_transferring = is_transferring;
    }

    /// Advances the time. Sends requests again, and fails those that have waited too long.
    pub fn tick(&mut self, elapsed_ms: u64) {
        let (mut due, mut expired) = (Vec::new(), Vec::new());
        for (position, (number, open)) in self.open.iter_mut().enumerate() {
            open.timer.advance(elapsed_ms, self.is_transferring);
            let is_cheap = is_cheap(position, open.bytes, self.mutant);
            if open.timer.is_over() {
                expired.push(*number);
            } else if open.resend.tick(elapsed_ms, is_cheap, self.last_report) {
                due.push(*number);
            }
        }
        for number in due {
            self.send(number);
        }
        for number in expired {
            let handed_over = self.open.get(&number).is_some_and(|open| open.handed_over);
            self.close(number, RequestOutcome::NoQuorum { handed_over });
        }
    }

    /// Returns true if there are unanswered requests.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Removes and returns the pending outputs, in order.
    pub fn drain(&mut self) -> Vec<GatewayAction> {
        core::mem::take(&mut self.outputs)
    }

    fn remove(&mut self, number: u64) -> Option<OpenRequest> {
        let open = self.open.remove(&number)?;
        self.open_bytes -= open.bytes;
        self.window.remove(number);
        Some(open)
    }

    fn send_admitted(&mut self) {
        while let Some(number) = self.window.next_admitted() {
            self.send(number);
        }
    }

    fn close(&mut self, number: u64, outcome: RequestOutcome) {
        if let Some(open) = self.remove(number) {
            self.outputs.push(GatewayAction::Reply { request_id: open.request_id, outcome });
        }
    }

    fn send(&mut self, number: u64) {
        let floor = self.open.keys().next().copied().unwrap_or(number);
        let floor = if Mutant::FloorTooHigh.is(self.mutant) { self.last_number } else { floor };
        let current = self.leader;
        let Some(open) = self.open.get_mut(&number) else { return };
        open.resend = Resend::Unsent;
        let Some(leader) = current else { return };
        if open.is_done_under(leader) {
            self.close(number, RequestOutcome::Answer(Answer::Done));
            return;
        }
        if !Mutant::NoRequestWindow.is(self.mutant) && !self.window.admit(number, open.bytes) {
            return;
        }
        open.resend = Resend::SENT;
        open.handed_over = true;
        open.sent_to = Some(leader);
        let forward = Forward { number, floor, request: open.request.clone() };
        self.outputs.push(GatewayAction::Send(ToMaster::Forward(forward)));
    }
}

/// Approximate size of a request.
#[must_use]
pub fn request_bytes(request: &Request) -> usize {
    match request {
        Request::Submit { spec, key, .. } => {
            usize::try_from(spec.weight_bytes()).unwrap_or(usize::MAX) + key.as_ref().map_or(0, |k| k.len())
        }
        Request::SubmitAll(batch) => usize::try_from(batch.weight_bytes()).unwrap_or(usize::MAX),
        Request::SubmitBatch(round) => usize::try_from(round.weight_bytes()).unwrap_or(usize::MAX),
        Request::Schedule(order) => usize::try_from(order.weight_bytes()).unwrap_or(usize::MAX),
        Request::Resolve(jobs) => jobs.iter().map(|(_, resolution)| resolution.weight_bytes()).sum(),
        Request::Update { settings, .. } => protocol::update::weight_bytes(settings),
        Request::Secret(_) => protocol::secret::VALUE_BYTES,
        Request::Cancel { .. }
        | Request::CancelBatch { .. }
        | Request::Adjust { .. }
        | Request::Join { .. }
        | Request::JoinEphemeral { .. }
        | Request::Transfer { .. }
        | Request::Drain { .. }
        | Request::Forget { .. }
        | Request::ForgetJobs { .. }
        | Request::ForgetFiles { .. }
        | Request::People(_)
        | Request::Restart
        | Request::Adopt { .. }
        | Request::Recodex(_) => 256 + RECODEX_MESSAGE_BYTES,
    }
}
