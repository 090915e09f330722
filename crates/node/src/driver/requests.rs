//! Forwards requests from HTTP and the lab's ports to the node core.

use std::sync::Arc;

use node_core::{Input, NodeCore};
use protocol::Request;
use system::clock::wall_ms;

use super::Driver;
use crate::lab::{self, LabBatch};
use crate::requests::NodeRequest;

impl Driver {
    /// Handles a request from HTTP.
    pub(crate) fn on_request(&mut self, request: NodeRequest, core: &NodeCore, inputs: &mut Vec<Input>) {
        let request_id = self.next_request_id();
        match request {
            NodeRequest::Request { request, with_job, reply } => {
                match &request {
                    Request::Submit { job, .. } => self.observer.created(*job),
                    Request::SubmitAll(batch) => self.observer.created_all(batch),
                    Request::SubmitBatch(round) => self.observer.created_all(&round.jobs),
                    _ => {}
                }
                self.replies.add_request(request_id, reply, with_job);
                inputs.push(Input::Request { request_id, request });
            }
            NodeRequest::CallsSettled { delivered, lost } => {
                inputs.push(Input::CallsSettled { delivered, lost });
            }
            NodeRequest::Digest { index, reply } => self.replies.add_digest(index, reply),
            NodeRequest::Ended { job, reply } => {
                self.replies.add_end(job, reply, core.ledger(), self.observer.members())
            }
            NodeRequest::View { linearizable, reply } => {
                self.replies.add_view(request_id, reply);
                if linearizable {
                    inputs.push(Input::Read { request_id });
                } else {
                    self.observer.want_view(request_id);
                }
            }
        }
    }

    /// Returns how many requests of this node were decided since the last call.
    pub(crate) fn take_answered(&mut self) -> usize {
        self.replies.take_answered()
    }

    /// Handles messages from programs at the lab's ports.
    pub(crate) fn on_lab_events(&mut self, batch: LabBatch, core: &NodeCore, inputs: &mut Vec<Input>) {
        if self.closed_classes.is_empty() {
            self.closed_classes = lab::closed_classes(core);
        }
        let closed = Arc::clone(&self.closed_classes);
        for event in batch {
            let last_request_id = &mut self.last_request_id;
            let next_request_id = || {
                *last_request_id += 1;
                *last_request_id
            };
            if let Some(job) = self.lab.on_event(event, &closed, next_request_id, inputs) {
                self.observer.created(job);
            }
        }
    }

    /// Once a second: cleans up waiting requests, asks to join again if this node may have been removed, and repeats undecided
    /// requests from the lab's and ReCodEx's ports.
    pub(crate) fn retry_requests(&mut self, core: &mut NodeCore, wall_ms: u64) {
        if !self.retry_timer.is_time() {
            return;
        }
        self.replies.sweep();
        let is_joining = self.joining.as_ref().is_some_and(|joining| !joining.is_finished());
        if core.may_be_removed() && !is_joining {
            self.join_cluster(core);
        }
        self.resend_commands(core);
        if self.lab.has_undecided() && self.retry_timer.wants_read() {
            let request_id = self.next_request_id();
            self.retry_timer.set_read(request_id);
            core.handle(Input::Read { request_id }, wall_ms);
        }
    }

    pub(super) fn resend_undecided(&mut self, core: &mut NodeCore) {
        if !self.retry_timer.take_due() {
            return;
        }
        let last_request_id = &mut self.last_request_id;
        let retries = self.lab.retry_requests(|| {
            *last_request_id += 1;
            *last_request_id
        });
        for (request_id, request) in retries {
            core.handle(Input::Request { request_id, request }, wall_ms());
        }
    }
}
