//! The lab's protocol for the minimal broker.

use std::collections::VecDeque;

use zmq::DONTWAIT;

use crate::zeromq::{Frames, Ports, Protocol};

#[derive(Default)]
pub(crate) struct Broker {
    idle: VecDeque<Vec<u8>>,
    requests: VecDeque<Frames>,
}

impl Protocol for Broker {
    /// Handles `[worker, '', '', class]` (a registration) or `[worker, '', client, '', reply, class]` (a reply). `client` holds
    /// the packed address of the client.
    fn on_worker_message(&mut self, ports: &Ports, mut frames: Frames) {
        if let [_, _, client, _, reply, _] = &mut frames[..] {
            let mut message = unpack(client);
            message.push(std::mem::take(reply));
            let _ = ports.clients.send_multipart(message, DONTWAIT);
        }
        self.idle.push_back(frames.swap_remove(0));
    }

    fn on_client_message(&mut self, _: &Ports, frames: Frames) {
        self.requests.push_back(frames);
    }

    /// All frames before the text are packed into one, which the worker sees as the client's name.
    fn dispatch(&mut self, ports: &Ports) {
        let count = self.idle.len().min(self.requests.len());
        for (worker, request) in self.idle.drain(..count).zip(self.requests.drain(..count)) {
            let [envelope @ .., text, _class] = &request[..] else { continue };
            let message = [worker, Vec::new(), pack(envelope), Vec::new(), text.clone()];
            let _ = ports.workers.send_multipart(message, DONTWAIT);
        }
    }
}

/// Packs frames into one. Each has its length in front, for which one byte suffices here.
fn pack(frames: &[Vec<u8>]) -> Vec<u8> {
    frames.iter().flat_map(|frame| std::iter::once(frame.len() as u8).chain(frame.iter().copied())).collect()
}

fn unpack(mut packed: &[u8]) -> Frames {
    let mut frames = Frames::new();
    while let Some((length, rest)) = packed.split_first() {
        let (frame, rest) = rest.split_at(usize::from(*length).min(rest.len()));
        frames.push(frame.to_vec());
        packed = rest;
    }
    frames
}
