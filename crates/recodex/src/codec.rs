//! Limits and decoder of ReCodEx's ports.

use std::time::{Duration, Instant};

use broker::{Decoded, PortCodec, PortRules, PortSide, RoutingId, SocketType};
use bytes::Bytes;
use protocol::limits::{HEADERS_BYTES, PAYLOAD_BYTES, RECODEX_HEADERS, RECODEX_ID_BYTES};
use system::open_files::guard_connections;

use crate::wire::{self, FrontEndMessage, RecodexWorkerMessage};

/// Most connections of one port. The same limit holds for one address, because all workers may come through one proxy.
const CONNECTIONS: usize = 8_192;
/// Most bytes that have arrived at one port and that its thread has not read yet.
const UNREAD_BYTES: usize = 32 << 20;
/// Longest time for a connection's handshake, and for a message that has begun to arrive.
const HANDSHAKE: Duration = Duration::from_secs(5);
const MESSAGE: Duration = Duration::from_secs(10);
/// Most frames of one message: the largest registration, or a job with as many headers and as many frames after them.
const FRAMES: usize = 2 * RECODEX_HEADERS + 8;
/// Bytes allowed beyond a job's frames and headers. A message that is only slightly too large is read and rejected with a reason.
const BEYOND_BYTES: usize = 4 * (RECODEX_ID_BYTES + FRAMES);

/// Decoded message.
#[derive(Clone, Debug)]
pub enum RecodexMessage {
    /// Message of a front end.
    FrontEnd {
        /// Content.
        message: FrontEndMessage,
        /// Time of arrival. The verdict is due within a fixed time after it.
        at: Instant,
    },
    /// Message of a worker.
    Worker(RecodexWorkerMessage),
}

/// Decodes ReCodEx's messages.
#[derive(Debug)]
pub(super) struct RecodexCodec;

impl PortCodec for RecodexCodec {
    type Message = RecodexMessage;
    const NAME: &'static str = "recodex";
    const OWNER: &'static str = "ReCodEx's";

    fn decode(&mut self, side: PortSide, _peer: &RoutingId, frames: &[Bytes]) -> Decoded<RecodexMessage> {
        match side {
            PortSide::Clients => {
                let message = wire::parse_front_end_message(frames);
                // A front end waits only a tenth of a second for `ack`, so the task of its connection answers without the event loop.
                let is_job = matches!(message, FrontEndMessage::Eval(_) | FrontEndMessage::InvalidEval(_));
                let reply = is_job.then(|| wire::one_word_message("ack"));
                Decoded { message: Some(RecodexMessage::FrontEnd { message, at: Instant::now() }), reply }
            }
            PortSide::Workers => Decoded {
                message: Some(RecodexMessage::Worker(wire::parse_worker_message(frames))),
                reply: None,
            },
        }
    }
}

/// Returns the limits of each port.
pub(super) fn rules() -> PortRules {
    PortRules {
        socket_types: &[SocketType::Req, SocketType::Dealer, SocketType::Router],
        frame_bytes: PAYLOAD_BYTES + BEYOND_BYTES,
        message_bytes: PAYLOAD_BYTES + HEADERS_BYTES + BEYOND_BYTES,
        message_frames: FRAMES,
        connections: guard_connections(CONNECTIONS, 5),
        connections_per_address: guard_connections(CONNECTIONS, 5),
        unread_bytes: UNREAD_BYTES,
        handshake_timeout: HANDSHAKE,
        message_timeout: MESSAGE,
        subscriptions: 0,
    }
}
