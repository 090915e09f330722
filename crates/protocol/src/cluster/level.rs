//! The level of a cluster: one number that says what may be written and sent. Nodes with neighbouring versions of the
//! program work together, so that a cluster is updated node by node.
//!
//! | level | adds |
//! | --- | --- |
//! | 0 | everything up to version 10 of the consensus link |
//! | 1 | [`crate::ClusterChange::Level`], [`crate::FactKind::Upgraded`], [`crate::Command::Ready`]; `delay`, `run_at`, `expires` |
//! | 1 | [`crate::ClusterChange::Lead`], [`crate::FactKind::Led`] |
//! | 1 | `after` of a job; [`crate::Refusal::Unsettled`] |
//! | 1 | [`crate::schedule`]: [`crate::Command::Schedule`], [`crate::Command::Fire`] |
//! | 1 | [`crate::batch`]: [`crate::Command::SubmitBatch`], [`crate::Command::CancelBatch`]; [`crate::FactKind::BatchEnded`] |
//! | 1 | [`crate::cache`]: `cache` of a job; [`crate::FactKind::Answered`] |
//! | 1 | [`crate::webhook`]: `webhook` of a job, [`crate::Command::SettleCalls`] |
//! | 2 | `user`, `client_env`, `home`, `whole_output` and `nice` of a job |
//! | 2 | [`crate::lasting_failure`]: [`crate::Command::FinishFinal`] |
//! | 2 | [`crate::schedule`]: the retry of a job takes its place; [`crate::ScheduleChange::Corrected`] |
//! | 2 | [`crate::ScheduleOrder::PauseUntil`], and the [`crate::Command::Fire`] that ends such a pause |
//! | 2 | [`CORRECTION_LEVEL`]: [`crate::Command::CorrectTime`], [`crate::FactKind::TimeCorrected`] |
//! | 2 | [`crate::adjustment`]: [`crate::Command::Adjust`], [`crate::FactKind::Adjusted`], [`crate::Refusal::Running`]; `held` of a job |
//! | 2 | [`CLEANING_LEVEL`]: [`crate::Request::ForgetJobs`] |
//! | 2 | [`crate::Outcome::stderr_runs`] |
//! | 2 | [`crate::stored_file`]: stored files of jobs and results, [`crate::Command::ForgetFiles`], connections for files |
//! | 2 | [`WORKERS_LEVEL`]: [`crate::ToMaster::ReportWithLedger`], [`crate::ToNode::ExpectedWithSummary`] |
//! | 3 | [`crate::protection`]: the headers for isolation and images |
//! | 3 | [`CERTIFICATE_LEVEL`]: [`crate::CERTIFICATE_HEADER`] |
//! | 3 | [`RESERVATION_LEVEL`]: [`crate::RESERVED_FOR_HEADER`] |
//! | 3 | [`crate::quota`]: [`crate::ClusterChange::Quotas`], [`crate::quota::HEADER`]; the usage of each submitter |
//! | 3 | [`crate::file_metadata`]: modes and times of inputs and results |
//! | 3 | [`crate::people`]: [`crate::Command::People`] and its request |
//! | 3 | [`crate::secret`]: [`crate::Command::Secret`], its request, values in a dispatch; [`OWNERS_LEVEL`] |
//! | 3 | [`crate::inputs`], [`crate::pipeline`]: `input_from` and steps, [`crate::Command::Resolve`], [`crate::FailureReason::Input`] |
//! | 3 | `kill_grace`, `lost_after`, `isolated`, `image` and `secrets` of a job |
//! | 3 | [`crate::numbering`], [`crate::sharing`]; `private_env` and `credential` of a job; [`crate::WantedEnd::Unsuccessful`] |
//! | 3 | [`crate::Adjustment::Requeue`], [`crate::LossCause::Requested`]; `held` in a submission |
//! | 3 | [`crate::absence`]: [`crate::Command::Silent`], [`crate::Command::KeepTime`], [`crate::AttemptDetails::started_clock_ms`] |
//! | 3 | [`RESTART_LEVEL`]: [`crate::Command::Restart`], [`crate::Command::Adopt`], their requests, [`crate::FactKind::Continued`] |
//! | 3 | [`EPHEMERAL_LEVEL`]: [`crate::ClusterChange::Ephemeral`], [`crate::Request::JoinEphemeral`] |
//! | 4 | [`crate::warning`]: the warnings of jobs and results; [`FINAL_AGAIN_LEVEL`] |
//! | 4 | [`crate::node_names`]: `nodes` and `exclude_nodes` of a job, and the headers with a node's name and machine |
//! | 4 | [`crate::step::LISTED_LEVEL`]: steps that list their items, `create_folders`, and `./` before an item with a leading dash |
//! | 4 | [`crate::shared_settings`]: the headers with them; the leader uses the longest retention |
//! | 4 | [`crate::people::OWN_LEVEL`]: [`crate::ClusterChange::OwnNames`]; the schedules of the role `own` become `isolated` |
//! | 4 | [`crate::quota::GRACE_LEVEL`]: `kill_after` of a job; [`crate::schedule::OWNER_LEVEL`]: shares, and whose retry counts |
//! | 4 | [`crate::placement_hints`]: the headers with a node's time left and large files; three reasons of a placement |
//! | 4 | the leader lets a job wait for the processes of a cancelled parent |
//! | 5 | [`crate::flow`]: messages in parts, [`crate::ToMaster::Hearing`], [`crate::ToNode::Pending`], [`crate::ToNode::Transferring`] |
//! | 5 | [`crate::Outcome::lasting_files`] |
//! | 5 | [`crate::ScheduleOrder::RunBy`] |
//! | 5 | [`crate::hung_folders`]: the header with the folders that do not answer on a node |
//! | 5 | [`crate::failed_nodes`]: `failed_on` of a retry; [`crate::leader_headers`] |
//! | 5 | the header `understudy.reserved` in the roster: what the attempts of a node hold of its resources |
//! | 5 | [`EXCLUDE_LEVEL`]: `exclude` of a job; the compact payload of a chunk |
//! | 5 | [`crate::chunk_rounds`]: `carried` of a job, `round` of an outcome, `items` of an attempt |
//! | 5 | [`crate::workdir_id`]: that field of a job, and the header with the folders of which a node has another copy |
//! | 5 | [`crate::packages`]: that field of a job, and the header that says that a node has uv |
//! | 5 | [`crate::figures`]: the two reasons of a placement that have the loads of nodes |
//! | 5 | an attempt that was given back before its start does not count as lost in the usage |
//! | 6 | [`crate::runs`]: [`crate::ClusterChange::Run`], [`crate::ToNode::OldDisk`] |
//! | 6 | [`DIGEST_LEVEL`]: the present digest in each report, and the header `understudy.diverged` in the roster |
//! | 6 | [`crate::accounts`]: their headers, and [`crate::ClusterChange::Accounts`], with which no schedule becomes `isolated` |
//! | 7 | [`crate::client_shell`]: that field of a job |
//! | 7 | [`crate::ClusterChange::AccountRules`], with which the schedules of all members who have the role `own` are bounded |
//! | 7 | [`CHANNEL_LEVEL`]: the field `interactive` of a job, channels, and version 3 of the handover record |
//! | 7 | [`crate::update`]: [`crate::Command::Update`], its request and fact, [`crate::ToNode::TimeLimits`]; `updated` of a job |
//! | 7 | [`crate::forced`]: that field of a retry, with which it replaces a succeeded job in its batch |
//!
//! The ledger holds the level of its cluster. The leader raises it when all members know the next one. **Whatever is new is
//! used only after that:** a command, a field of a job, a kind of fact, a piece of a snapshot, a message or a request. So
//! no message has to be negotiated, and until the level rises, each node can go back to the program that it had before.
//!
//! The cargo feature `next-level` builds a program that knows one level more, for tests of upgrades.
//!
//! What a new command or field needs: a line in the table above, one in [`crate::Command::level`] or a row in
//! [`crate::job_extensions`], and no change of anything that earlier levels write.

/// The newest level that this program knows.
pub const LEVEL: u16 = if cfg!(feature = "next-level") { 8 } else { 7 };

/// The version that brought a level. Messages name it, because users know versions and no levels.
#[must_use]
pub fn version(level: u16) -> &'static str {
    match level {
        0 => "0.1",
        1 => "0.2",
        2 => "0.3",
        3 => "0.4",
        4 => "0.5",
        5 => "0.6",
        6 => "0.7",
        7 => "0.8",
        _ => "unknown",
    }
}

/// From this level on, running jobs can be entered.
pub const CHANNEL_LEVEL: u16 = 7;

/// From this level on, batches have a record.
pub const BATCH_LEVEL: u16 = 1;

/// From this level on, the calendar time of the cluster goes back when a clock that was ahead is corrected. Below it, time stands still
/// until the clocks have caught up.
pub const CORRECTION_LEVEL: u16 = 2;

/// From this level on, jobs can have the fields that programs add by themselves ([`crate::submit::CLIENT_FIELDS`]).
pub const CLIENT_FIELDS_LEVEL: u16 = 2;

/// From this level on, a person can delete finished jobs before their retention ends.
pub const CLEANING_LEVEL: u16 = 2;

/// From this level on, members may be outside the consensus configuration ([`crate::replica`]).
pub const WORKERS_LEVEL: u16 = 2;

/// From this level on, nodes report that their certificate is about to expire.
pub const CERTIFICATE_LEVEL: u16 = 3;

/// From this level on, the roster names reserved nodes. An older program would show the header as one of the node.
pub const RESERVATION_LEVEL: u16 = 3;

/// From this level on, the record of a batch names its submitter.
pub const OWNERS_LEVEL: u16 = 3;

/// From this level on, a node can restart while its attempts go on.
pub const RESTART_LEVEL: u16 = 3;

/// Why a cluster below [`RESTART_LEVEL`] refuses a restart.
pub const RESTART_TOO_EARLY: &str =
    "restart works only after all nodes are updated; until then, stop the node and start it again";

/// From this level on, a member can be ephemeral: it is never a replica, and is removed when it leaves or is lost.
pub const EPHEMERAL_LEVEL: u16 = 3;

/// Why a cluster below [`EPHEMERAL_LEVEL`] refuses an ephemeral node.
pub const EPHEMERAL_TOO_EARLY: &str =
    "the cluster takes ephemeral nodes only after all its nodes are updated to version 0.4 or newer";

/// From this level on, a retry of a batch can run its final job again after that has succeeded.
pub const FINAL_AGAIN_LEVEL: u16 = 4;

/// From this level on, a job keeps the patterns of `exclude`.
pub const EXCLUDE_LEVEL: u16 = 5;

/// From this level on, ledgers are compared at each report, and the roster names the nodes that differ.
pub const DIGEST_LEVEL: u16 = 6;

/// The data or the cluster has a higher level than a program knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a newer program is needed: the cluster was updated to a version after {}", version(*.known))]
pub struct ProgramTooOld {
    /// The level of the data or the cluster.
    pub needed: u16,
    /// The newest level that the program knows.
    pub known: u16,
}

/// Checks that a program that knows levels up to `known` may use data of the level `needed`.
///
/// # Errors
/// [`ProgramTooOld`].
pub fn check(needed: u16, known: u16) -> Result<(), ProgramTooOld> {
    if needed <= known { Ok(()) } else { Err(ProgramTooOld { needed, known }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_level_names_the_version_of_the_program() {
        let released = LEVEL - u16::from(cfg!(feature = "next-level"));
        assert!(env!("CARGO_PKG_VERSION").starts_with(version(released)));
    }
}
