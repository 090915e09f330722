//! Limits of the API proxy.

use std::time::Duration;

/// Maximum number of nodes.
pub(super) const SERVERS: usize = 64;
/// Pause between two requests that ask who leads.
pub(super) const LEADER_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for such a request.
pub(super) const LEADER_PATIENCE: Duration = Duration::from_secs(2);
/// Pause between two requests for the names of the servers.
pub(super) const NAMES_INTERVAL: Duration = Duration::from_secs(60);
/// The same while one of them is not known as a member.
pub(super) const UNNAMED_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of the answer, which also lists earlier runs of the node.
pub(super) const LOG_HEAD_BYTES: usize = 1 << 20;
/// Maximum number of jobs whose result is waited for, for its log line.
pub(super) const AWAITED_JOBS: usize = 256;
/// Sustained rate of such jobs.
pub(super) const AWAITED_JOBS_A_SECOND: u64 = 50;
/// How long one request waits for the result.
pub(super) const RESULT_WAIT: Duration = Duration::from_secs(30);
/// How long the result is waited for in all.
pub(super) const RESULT_PATIENCE: Duration = Duration::from_secs(3_600);
