//! The only thread of a bridge: polls the sockets of all forwarders, then
//! runs an iteration of each. No forwarder blocks the others.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use system::StepError;
use zmq::Context;

use super::LabBridgeSettings;
use super::repeats::RequestTable;
use crate::lab::connection::NameGenerator;
use crate::lab::forwarder::ForwarderRules;
use crate::lab::forwarder_sockets::BridgeWorker;
use crate::lab::hop_list::BridgeId;
use crate::limits;
use crate::socket::ZmqAddress;
use crate::stop::StopSignal;

const FINISH_TIMEOUT: Duration = Duration::from_millis(limits::FINISH_MS);

/// What the forwarders share during one iteration.
pub(super) struct BrokerStatus<'a> {
    pub(super) context: &'a Context,
    pub(super) names: &'a NameGenerator,
    pub(super) requests: &'a RefCell<RequestTable>,
    pub(super) id: BridgeId,
    pub(super) workers_url: &'a ZmqAddress,
    pub(super) clients_url: &'a ZmqAddress,
    pub(super) now: Instant,
    /// If true, no new requests are taken.
    pub(super) stopping: bool,
    pub(super) log: &'a dyn Fn(&str),
}

/// Serves until `stop` is signalled, then until no request is under way or the time limit for that has passed.
pub(super) fn serve(
    settings: &LabBridgeSettings,
    stop: &StopSignal,
    log: &dyn Fn(&str),
) -> Result<(), StepError> {
    let mut context = Context::new();
    let process = getrandom::u32().map_err(|cause| StepError::new("starting the bridge", cause))?;
    let names = NameGenerator::new(&settings.host, process);
    let requests = RefCell::default();
    let rules =
        ForwarderRules { id: settings.id(), half_delay: settings.delay / 2, patience: settings.patience };
    let mut status = BrokerStatus {
        context: &context,
        names: &names,
        requests: &requests,
        id: rules.id,
        workers_url: &settings.workers,
        clients_url: &settings.clients,
        now: Instant::now(),
        stopping: false,
        log,
    };
    let classes = settings.classes.iter().flat_map(|class| std::iter::repeat_n(class, settings.forwarders));
    let mut workers: Vec<BridgeWorker> = classes
        .enumerate()
        .map(|(index, class)| BridgeWorker::new(index + 1, class, &rules, &status))
        .collect();
    let mut reported = LastReported::default();
    let failed = |error| StepError::new("waiting for the brokers", error);
    let mut deadline = None;
    loop {
        status.now = Instant::now();
        status.stopping = stop.is_signalled();
        for worker in &mut workers {
            worker.run_once(&status);
        }
        reported.log_changes(&workers, &status);
        if status.stopping {
            let deadline = *deadline.get_or_insert(status.now + FINISH_TIMEOUT);
            let left = workers.iter().filter(|worker| !worker.is_free()).count();
            if left == 0 || status.now >= deadline || stop.is_urgent() {
                if left > 0 {
                    log(&format!("ends with {left} requests under way: the first broker offers them again"));
                }
                break;
            }
        }
        let due = workers.iter().filter_map(|worker| worker.due(&status)).chain(deadline).min();
        stop.poll(workers.iter().flat_map(BridgeWorker::poll_items), due).map_err(failed)?;
    }
    drop(workers);
    // Returns when the last answers are sent, or their time limit has passed.
    context.destroy().map_err(failed)
}

/// The last logged state of the two brokers, so that each change is logged once and not by every forwarder.
#[derive(Default)]
struct LastReported {
    serves: bool,
    reaches: bool,
}

impl LastReported {
    fn log_changes(&mut self, workers: &[BridgeWorker], status: &BrokerStatus<'_>) {
        let log_change = |reported: &mut bool, now: bool, broker: &ZmqAddress, yes: &str, no: &str| {
            if *reported != now {
                *reported = now;
                (status.log)(&format!("{broker}: {}", if now { yes } else { no }));
            }
        };
        let reaches = workers.iter().any(BridgeWorker::reaches);
        let serves = workers.iter().any(BridgeWorker::serves);
        log_change(&mut self.reaches, reaches, status.clients_url, "is there to be asked", "is away");
        log_change(&mut self.serves, serves, status.workers_url, "has us as its worker", "has us no more");
    }
}
