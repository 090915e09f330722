//! Limits and decoder of the lab's ports.

use std::time::Duration;

use broker::{Decoded, PortCodec, PortRules, PortSide, RoutingId, SocketType};
use bytes::Bytes;
use protocol::JobId;
use protocol::limits::{LAB_ENVELOPE_BYTES, LAB_FRAMES, PAYLOAD_BYTES};
use system::IdGenerator;
use system::open_files::guard_connections;

use crate::clients::error;
use crate::wire::{self, LabRequest, LabRequestError, LabWorkerMessage};

/// Most connections of one port, and most of them from one address.
const CONNECTIONS: usize = 8_192;
const CONNECTIONS_AN_ADDRESS: usize = 4_096;
/// Most bytes that have arrived at one port and that the event loop has not taken yet.
const UNREAD_BYTES: usize = 32 << 20;
/// Longest frame that is read. A longer text than a payload gets a reply that says so; beyond this the connection is closed.
const FRAME_BYTES: usize = 2 * PAYLOAD_BYTES;
/// Longest time for a connection's handshake, and for a message that has begun to arrive.
const HANDSHAKE: Duration = Duration::from_secs(5);
const MESSAGE: Duration = Duration::from_secs(10);

/// Decoded message.
#[derive(Clone, Debug)]
pub enum LabMessage {
    /// Message of a client or worker that does not follow the protocol.
    Unreadable(PortSide),
    /// Request of a client, with the id of the job that it becomes.
    Request(JobId, LabRequest),
    /// Message of a worker, with the frames before its first empty one.
    Worker(Vec<Bytes>, LabWorkerMessage),
}

/// Decodes the lab's messages.
#[derive(Debug, Default)]
pub(super) struct LabCodec {
    generator: IdGenerator,
}

impl PortCodec for LabCodec {
    type Message = LabMessage;
    const NAME: &'static str = "lab";
    const OWNER: &'static str = "the lab's";

    fn decode(&mut self, side: PortSide, _: &RoutingId, frames: &[Bytes]) -> Decoded<LabMessage> {
        match side {
            PortSide::Clients => self.client(frames),
            PortSide::Workers => {
                let message = wire::parse_worker_message(frames)
                    .map_or(LabMessage::Unreadable(side), |(tags, message)| {
                        LabMessage::Worker(tags, message)
                    });
                Decoded { message: Some(message), reply: None }
            }
        }
    }

    /// A worker would take an error reply for a job.
    fn is_too_large(side: PortSide, frames: &[Bytes]) -> bool {
        side == PortSide::Workers
            && matches!(wire::split_envelope(frames), Err(LabRequestError::TooLarge { .. }))
    }
}

impl LabCodec {
    fn client(&mut self, frames: &[Bytes]) -> Decoded<LabMessage> {
        let (envelope, why) = match wire::parse_request(frames) {
            Ok(request) if request.text.len() > PAYLOAD_BYTES => (request.envelope, "too-large".to_owned()),
            Ok(request) => match self.generator.jobs(1) {
                Ok(job) => {
                    let message = LabMessage::Request(JobId(job), request);
                    return Decoded { message: Some(message), reply: None };
                }
                Err(error) => (request.envelope, error.to_string()),
            },
            Err(LabRequestError::Frames { envelope }) => (envelope, "frames".to_owned()),
            Err(LabRequestError::TooLarge { envelope }) => (envelope, "too-large".to_owned()),
            Err(LabRequestError::NoEnvelope) => {
                return Decoded { message: Some(LabMessage::Unreadable(PortSide::Clients)), reply: None };
            }
        };
        Decoded { message: None, reply: Some(wire::reply_frames(envelope, error(&why))) }
    }
}

/// Returns the limits of each port.
pub(super) fn rules() -> PortRules {
    PortRules {
        socket_types: &[SocketType::Req, SocketType::Dealer, SocketType::Router],
        frame_bytes: FRAME_BYTES,
        message_bytes: FRAME_BYTES + 2 * LAB_ENVELOPE_BYTES,
        message_frames: LAB_FRAMES,
        connections: guard_connections(CONNECTIONS, 15),
        connections_per_address: guard_connections(CONNECTIONS_AN_ADDRESS, 15),
        unread_bytes: UNREAD_BYTES,
        handshake_timeout: HANDSHAKE,
        message_timeout: MESSAGE,
        subscriptions: 0,
    }
}
