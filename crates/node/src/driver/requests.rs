//! Forwards requests from HTTP to the node core, and repeats undecided ones of the ports.

use std::time::{Duration, Instant};

use node_core::{Input, NodeCore};
use protocol::Request;

use super::Driver;
use crate::requests::NodeRequest;

/// Time between two repetitions.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Driver {
    /// Handles a request from HTTP.
    pub(crate) fn on_request(&mut self, request: NodeRequest, core: &NodeCore, inputs: &mut Vec<Input>) {
        self.last_request_id += 1;
        let request_id = self.last_request_id;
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
            NodeRequest::Shrink { reply } => self.snapshots.shrink(reply, self.disk.as_ref()),
            NodeRequest::Digest { index, reply } => self.replies.add_digest(index, reply),
            NodeRequest::TimeLimits { reply } => {
                let mut limits = self.executor.time_limits();
                limits.extend(core.worker().time_limits());
                // The request may have been given up.
                let _ = reply.send(limits);
            }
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

    /// Once a second: cleans up waiting requests, asks to join again if this node may have been removed, and repeats undecided
    /// requests from the lab's and ReCodEx's ports.
    pub(crate) fn retry_requests(&mut self, core: &mut NodeCore, wall_ms: u64) {
        if self.last_retry.elapsed() < RETRY_INTERVAL {
            return;
        }
        self.last_retry = Instant::now();
        self.replies.sweep();
        self.check_directions(core);
        self.check_sole_voter(core);
        let is_joining = self.joining.as_ref().is_some_and(|joining| !joining.is_finished());
        if core.may_be_removed() && !is_joining {
            self.join_cluster(core);
        }
        let commands = self.recodex.iter_mut().flat_map(recodex::RecodexPorts::resend_commands);
        let inputs = commands.chain(self.lab.begin_retry()).chain(self.lab.check_reconnected());
        inputs.for_each(|input| core.handle(input, wall_ms));
    }
}
