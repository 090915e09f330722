//! Encrypted TCP connections between nodes: the consensus link, the transfer of bulk data, and the cluster key.
//!
//! [`ConsensusLink`] carries the messages of `consensus` and exchanges the keys of the broker link. [`BulkClient`] fetches parts
//! of snapshots and of the job history, and [`FilesClient`] asks about stored files.
//!
//! **Decides:** which nodes may connect, and when a connection counts as broken.
//! **May not touch:** the meaning of messages and of bulk data.

mod admission;
mod bulk;
mod cluster_key;
mod dialer;
mod encryption;
mod files;
mod framing;
mod handshake;
mod link;
mod listener;
mod peers;
mod refusal_log;
mod session_keys;

pub use admission::OTHER_IS_MEMBER;
pub use bulk::{BulkClient, BulkError, BulkHandler, BulkResponse};
pub use cluster_key::ClusterKey;
pub use files::FilesClient;
pub use link::{ConsensusLink, LinkEvent, LinkServices, LocalIdentity, PeerLink};
pub use listener::PORT_CHECK;
pub use refusal_log::RefusalLog;
