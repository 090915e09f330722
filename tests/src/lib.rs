//! Tests of the whole program, and the tools that they use.
//!
//! ```text
//!   tests/tidy/          rules for the code: allowed dependencies, sizes, forbidden names, documents
//!   tests/cluster/       processes of the real program on loopback, with real disks and signals
//!   tests/lab/           the same, used by the ZeroMQ programs of examples/lab
//!   tests/queue/         the same, fed by a queue of a real RabbitMQ
//!   tests/recodex/       the same, between ReCodEx's front ends, workers, monitor and notifier
//!   tests/manual/        the commands of README.md and of the manual, typed as a reader types them
//!   tests/last_release/  nodes and clients of the last release beside those of this version
//!   tests/containers/    the compose file as users start it: containers killed, paused, disconnected, moved
//!        │ use
//!        ▼
//!   Cluster    starts, kills, pauses and stops    `understudy master | worker` (one process for each node)
//!   Client     sends requests with keys to        their HTTP API
//!   Machines   the same on hosts with addresses, names and disks of their own
//!   Clocks     sets the calendar clocks of          nodes of a Cluster
//!   Bridge     starts and stops                   `understudy bridge`
//!   RabbitMq   starts and kills                   RabbitMQ of Debian's packages, for `understudy bridge amqp`
//!   Backend    a Cluster with mocks of            ReCodEx's front ends, workers, monitor and notifier (threads of the test)
//!   Chats      a mock of                          Slack, Teams and Discord, for webhooks
//!   Marathon   a mock that tells                  where a queue runs
//!   Lab        starts, kills and pauses           client.py, worker.py … at the nodes' lab ports
//! ```
//!
//! Tests of smaller parts are in the packages themselves: unit tests in each package, simulated clusters in `simulator`.
//!
//! **Decides:** nothing about the product. **May not touch:** the inside of any package. A cluster test uses what users use:
//! flags, HTTP, files, signals. **Driven by:** `cargo test -p tests` or `scripts/test`. **Leaves out:** the browser
//! (`tests/browser`, in Python). Without Docker, the container tests print `not run: no Docker`.

pub mod account;
pub mod bridge;
pub mod chat;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod containers;
pub mod lab;
pub mod lab_containers;
pub mod load;
pub mod loop_disk;
pub mod machines;
pub mod manual;
pub mod marathon;
pub mod needs;
pub mod ports;
pub mod process;
pub mod queue_components;
pub mod queue_compose;
pub mod rabbitmq;
pub mod recodex;
pub mod reference;
pub mod shell;
pub mod source;
pub mod store;
pub mod tap;
pub mod wait;

pub use bridge::Bridge;
pub use client::{Client, ErrorResponse};
pub use clock::Clocks;
pub use cluster::{Cluster, Plan, random_key};
pub use containers::Containers;
pub use lab::Lab;
pub use load::Load;
pub use loop_disk::LoopDisk;
pub use machines::Machines;
pub use marathon::Marathon;
pub use process::{Node, ProcessOutput, understudy};
pub use store::LogStore;
pub use tap::Tap;
pub use wait::{eventually, until};
