//! ReCodEx's protocol for the minimal broker. Any worker gets any evaluation, whatever its capabilities.

use std::collections::{HashSet, VecDeque};

use zmq::DONTWAIT;

use crate::zeromq::{Frames, Ports, Protocol};

#[derive(Default)]
pub(crate) struct Broker {
    known: HashSet<Vec<u8>>,
    idle: VecDeque<Vec<u8>>,
    waiting: VecDeque<Frames>,
    dispatched: u64,
    evaluated: u64,
}

impl Protocol for Broker {
    fn dispatch(&mut self, ports: &Ports) {
        let count = self.idle.len().min(self.waiting.len());
        for (worker, job) in self.idle.drain(..count).zip(self.waiting.drain(..count)) {
            let _ = ports.workers.send_multipart([vec![worker, b"eval".to_vec()], job].concat(), DONTWAIT);
            self.dispatched += 1;
        }
    }

    fn on_worker_message(&mut self, ports: &Ports, frames: Frames) {
        let [worker, kind, ..] = &frames[..] else { return };
        match &kind[..] {
            b"ping" => {
                let answer: &[u8] = if self.known.contains(worker) { b"pong" } else { b"intro" };
                let _ = ports.workers.send_multipart([worker, answer], DONTWAIT);
            }
            b"init" if self.known.insert(worker.clone()) => self.idle.push_back(worker.clone()),
            b"done" => {
                self.evaluated += 1;
                self.idle.push_back(worker.clone());
            }
            _ => {}
        }
    }

    fn on_client_message(&mut self, ports: &Ports, mut frames: Frames) {
        let [client, kind, ..] = &frames[..] else { return };
        match &kind[..] {
            b"eval" => {
                for answer in [b"ack".as_slice(), b"accept"] {
                    let _ = ports.clients.send_multipart([client, answer], DONTWAIT);
                }
                let Some(end) = frames.iter().position(Vec::is_empty) else { return };
                let addresses = frames.split_off(end + 1);
                self.waiting.push_back([vec![frames.swap_remove(2)], addresses].concat());
            }
            b"get-runtime-stats" => {
                let pairs = [
                    ("evaluated-jobs", self.evaluated),
                    ("failed-jobs", 0),
                    ("idle-worker-count", self.idle.len() as u64),
                    ("jobs-in-progress", self.dispatched - self.evaluated),
                    ("queued-jobs", self.waiting.len() as u64),
                    ("worker-count", self.known.len() as u64),
                    ("is-frozen", 0),
                ];
                let pairs =
                    pairs.map(|(name, count)| [name.as_bytes().to_vec(), count.to_string().into_bytes()]);
                let message = [vec![client.clone()], pairs.concat()].concat();
                let _ = ports.clients.send_multipart(message, DONTWAIT);
            }
            _ => {}
        }
    }
}
