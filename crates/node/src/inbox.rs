//! Channels that bring events to the event loop. Each has a size limit.

use broker::{LinkMessage, PORT_BATCHES};
use executor::ExecutorEvent;
use protocol::Load;
use recodex::RecodexBatch;
use tokio::sync::{mpsc, watch};
use transport::LinkEvent;
use zmq_ports::LabBatch;

use crate::membership::JoinNews;
use crate::snapshots::SnapshotEvent;

/// Limit of messages from peers.
const PEER_INBOX: usize = 8_192;
/// Limit of batches from the broker link.
const BROKER_INBOX: usize = 64;

/// Last report of the disk thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskSignals {
    pub(crate) synced: u64,
    pub(crate) failed: Option<String>,
}

/// Receiving ends, which the event loop reads.
pub(crate) struct EventReceivers {
    pub(crate) peers: mpsc::Receiver<LinkEvent>,
    pub(crate) broker: mpsc::Receiver<Vec<LinkMessage>>,
    pub(crate) lab: mpsc::Receiver<LabBatch>,
    pub(crate) recodex: mpsc::Receiver<RecodexBatch>,
    pub(crate) disk: watch::Receiver<DiskSignals>,
    pub(crate) executor: mpsc::Receiver<ExecutorEvent>,
    pub(crate) load: watch::Receiver<Load>,
    pub(crate) snapshots: mpsc::Receiver<SnapshotEvent>,
    pub(crate) joined: mpsc::Receiver<Result<JoinNews, system::StepError>>,
}

/// Sending ends, for the threads and tasks that report events.
pub(crate) struct EventSenders {
    pub(crate) peers: mpsc::Sender<LinkEvent>,
    pub(crate) broker: mpsc::Sender<Vec<LinkMessage>>,
    pub(crate) lab: mpsc::Sender<LabBatch>,
    pub(crate) recodex: mpsc::Sender<RecodexBatch>,
    pub(crate) disk: watch::Sender<DiskSignals>,
    pub(crate) executor: mpsc::Sender<ExecutorEvent>,
    pub(crate) load: watch::Sender<Load>,
    pub(crate) snapshots: mpsc::Sender<SnapshotEvent>,
    pub(crate) joined: mpsc::Sender<Result<JoinNews, system::StepError>>,
}

/// Creates both ends, for a node with `slots` job slots.
pub(crate) fn event_channels(slots: usize) -> (EventSenders, EventReceivers) {
    let (peers, peers_in) = mpsc::channel(PEER_INBOX);
    let (broker, broker_in) = mpsc::channel(BROKER_INBOX);
    let (lab, lab_in) = mpsc::channel(PORT_BATCHES);
    let (recodex, recodex_in) = mpsc::channel(PORT_BATCHES);
    let (disk, disk_in) = watch::channel(DiskSignals::default());
    // This channel never fills. Every running attempt ends once, and none starts before the last end was taken. What the node
    // lacks changes once a second at most.
    let (executor, executor_in) = mpsc::channel(2 * slots + 64);
    let (load, load_in) = watch::channel(Load::default());
    let (snapshots, snapshots_in) = mpsc::channel(crate::snapshots::limits::EVENTS);
    let (joined, joined_in) = mpsc::channel(4);
    let senders = EventSenders { peers, broker, lab, recodex, disk, executor, load, snapshots, joined };
    (
        senders,
        EventReceivers {
            peers: peers_in,
            broker: broker_in,
            lab: lab_in,
            recodex: recodex_in,
            disk: disk_in,
            executor: executor_in,
            load: load_in,
            snapshots: snapshots_in,
            joined: joined_in,
        },
    )
}
