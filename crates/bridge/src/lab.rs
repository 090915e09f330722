//! Forwards requests between two brokers that speak the lab's ZeroMQ protocol.
//! Like the lab's `worcli`, but for many classes and concurrent requests.
//!
//! ```text
//!   client ──▶ broker 1 ──job──▶ forwarder: worker ─ delay/2 ─▶ client ──request──▶ broker 2 ──▶ its workers
//!   client ◀── broker 1 ◀─answer─ forwarder: worker ◀─ delay/2 ─ client ◀──reply─── broker 2
//! ```
//! A class has several forwarders ("lanes"). Each has one request under way, because a broker expects a REQ socket. Either side
//! may be a node of a cluster or the lab's own broker.
//!
//! Behaviour that the lab's protocol leaves open:
//! - The connection to the second broker ends before the reply: the reply is lost, so the request is sent again, three times in
//!   all, then answered with `ERROR lost`. So a request may run twice there. Without the retry, each restart of a broker would
//!   fail all open requests.
//! - The second broker does not reply within the patience: `ERROR patience`, and the request is *not* sent again. The broker may
//!   only be slow, and a repeat would slow it further.
//! - The first broker offers a request again that is under way: the forwarder that gets it waits for the reply to the first try
//!   and answers with that one too ([`repeats`]).
//! - The connection to the first broker ends: the request is dropped. The broker offers it again by its own rule. A restarted
//!   broker does not know it any more.
//! - A request arrives that has passed this bridge before: `ERROR loop`. The bridge recognizes it by its [`BridgeId`].

mod client_connections;
mod connection;
mod forwarder;
mod forwarder_sockets;
mod hop_list;
mod repeats;
mod thread;

use std::time::Duration;

use protocol::limits::CLASS_BYTES;
use system::StepError;

use crate::limits::{CLASSES, DELAY_MS, FORWARDERS};
use crate::socket::ZmqAddress;
use crate::stop::StopSignal;

pub use hop_list::BridgeId;

/// Settings of a bridge between two lab brokers.
#[derive(Clone, Debug)]
pub struct LabBridgeSettings {
    workers: ZmqAddress,
    clients: ZmqAddress,
    delay: Duration,
    patience: Duration,
    classes: Vec<String>,
    forwarders: usize,
    host: String,
}

impl LabBridgeSettings {
    /// Settings for the first broker's worker port and the second broker's client port. `forwarders` is the number of concurrent
    /// requests of each class. `host` is the name of this host, which becomes part of the socket names that the brokers see.
    ///
    /// # Errors
    /// [`StepError`] with the invalid value and its limit.
    pub fn new(
        workers_url: &str,
        clients_url: &str,
        classes: &[String],
        forwarders: usize,
        host: &str,
    ) -> Result<Self, StepError> {
        let mut distinct: Vec<String> = Vec::new();
        for class in classes {
            if class.len() > CLASS_BYTES {
                let what = format!("class {:?}", class.chars().take(50).collect::<String>());
                return Err(StepError::new(what, format!("a name has at most {CLASS_BYTES} bytes")));
            }
            if !distinct.contains(class) {
                distinct.push(class.clone());
            }
        }
        let count = distinct.len();
        if !(1..=CLASSES).contains(&count) {
            return Err(StepError::new("classes", format!("1 to {CLASSES} can be named, these are {count}")));
        }
        if forwarders == 0 || forwarders.saturating_mul(count) > FORWARDERS {
            let why = format!("1 to {FORWARDERS} in all, these are {forwarders} for each of {count} classes");
            return Err(StepError::new("lanes", why));
        }
        Ok(Self {
            workers: broker_address(workers_url)?,
            clients: broker_address(clients_url)?,
            delay: Duration::ZERO,
            patience: Duration::from_secs(60),
            classes: distinct,
            forwarders,
            host: host.to_string(),
        })
    }

    /// Delays each request: half of `delay` on the way there, half on the way back.
    ///
    /// # Errors
    /// The delay is too long.
    pub fn with_delay(self, delay: Duration) -> Result<Self, StepError> {
        if delay > Duration::from_millis(DELAY_MS) {
            let why = format!("at most {DELAY_MS} ms, this is {} ms", delay.as_millis());
            return Err(StepError::new("delay", why));
        }
        Ok(Self { delay, ..self })
    }

    /// Sets how long the second broker may take to reply before a request fails.
    ///
    /// # Errors
    /// The patience is zero, so that every request would fail.
    pub fn with_patience(self, patience: Duration) -> Result<Self, StepError> {
        if patience.is_zero() {
            return Err(StepError::new("patience", "must be longer than 0"));
        }
        Ok(Self { patience, ..self })
    }

    /// The id of this bridge in hop lists. Depends only on its two addresses and its classes.
    #[must_use]
    pub fn id(&self) -> BridgeId {
        BridgeId::of(self.workers.url(), self.clients.url(), &self.classes)
    }
}

fn broker_address(url: &str) -> Result<ZmqAddress, StepError> {
    let address = ZmqAddress::read(url)?;
    if address.binds() {
        let why = "a broker binds and a bridge connects to it: name its host";
        return Err(StepError::new(format!("address {url}"), why));
    }
    Ok(address)
}

/// Serves on this thread until `stop` is signalled, then lets open requests
/// finish for up to ten seconds. `log` gets one log line for operators per call.
///
/// # Errors
/// [`StepError`]. An unreachable broker is not an error, however long it stays away.
pub fn run(settings: &LabBridgeSettings, stop: &StopSignal, log: &dyn Fn(&str)) -> Result<(), StepError> {
    let (classes, forwarders) = (settings.classes.len(), settings.forwarders);
    log(&format!(
        "bridge {} from {} to {}: {classes} classes, {forwarders} lanes each",
        settings.id(),
        settings.workers,
        settings.clients
    ));
    thread::serve(settings, stop, log)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(classes: &[&str], forwarders: usize) -> Result<LabBridgeSettings, String> {
        let classes: Vec<String> = classes.iter().map(ToString::to_string).collect();
        LabBridgeSettings::new("tcp://a:9999", "tcp://b:9998", &classes, forwarders, "h")
            .map_err(|e| e.to_string())
    }

    #[test]
    fn what_cannot_be_is_named_with_its_limit() {
        let long = "x".repeat(201);
        let many: Vec<String> = (0..65).map(|index| index.to_string()).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        for (classes, forwarders, part) in [
            (&[][..], 4, "classes: 1 to 64 can be named, these are 0"),
            (&many[..], 1, "these are 65"),
            (&[long.as_str()][..], 4, "at most 200 bytes"),
            (&["D"][..], 0, "lanes: 1 to 64 in all"),
            (&["A", "B"][..], 33, "these are 33 for each of 2 classes"),
        ] {
            let message = settings(classes, forwarders).unwrap_err();
            assert!(message.contains(part), "{message}");
        }
        let one = settings(&["D"], 4).unwrap();
        assert!(one.clone().with_delay(Duration::from_secs(3_601)).is_err());
        assert!(one.with_patience(Duration::ZERO).is_err());
        let star = LabBridgeSettings::new("tcp://*:9999", "tcp://b:9998", &["D".to_string()], 4, "h");
        assert!(star.unwrap_err().to_string().contains("tcp://*:9999"));
    }

    #[test]
    fn a_class_named_twice_is_one() {
        assert_eq!(settings(&["A", "", "A"], 4).unwrap().classes, ["A", ""]);
    }
}
