//! Rules that are broken on purpose. For each, the simulator must report the invariant meant for it
//! (`docs/development/verification.md`).

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A broken rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutant { $($(#[$doc])* $name,)* }

        impl Mutant {
            /// All mutants.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

mutants! {
    /// A leader answers `accepted` when it proposes a job, before a majority has it.
    AckBeforeMajority,
    /// Votes and confirmations are sent before they are on disk.
    MessagesBeforeSync,
    /// A voter votes for every candidate of a term.
    VotesTwice,
    /// A leader acts before the first entry of its own term is applied.
    LeadBeforeOwnEntry,
    /// The next run accepts a torn last write as valid.
    TornTailTaken,
    /// After a failed sync, the process goes on as if the data were on disk.
    FailedSyncTrusted,
    /// A read accesses the ledger before a majority has confirmed the leader.
    ReadWithoutIndex,
    /// A node applies entries with its own wall time.
    OwnWallTime,
    /// A node accepts a leader's messages for an earlier session.
    EarlierSessionHeard,
    /// A later success overwrites an ended job's result.
    SecondResult,
    /// An ended job can be cancelled.
    CancelsEnded,
    /// A failure of a lost attempt counts as a failure of the running one.
    LateFailureCounts,
    /// The attempt after a lost one gets the same number.
    SameAttemptNumber,
    /// Only the gateway that first received an idempotency key knows it.
    KeyPerGateway,
    /// Some facts are not reported. Facts of acceptance always are: another check finds missing ones.
    SkipsFacts,
    /// A job limited to one attempt gets another one after the first was lost.
    OnceMore,
    /// A late result makes the cluster report a job's end to the front end again.
    TellsTwice,
    /// A job starts before the jobs that it waits for have ended.
    StartsBlocked,
    /// How a job ended is forgotten when it leaves the ledger, although others wait for it.
    ForgetsAwaited,
    /// A leader gives a running attempt to another worker after one missed report.
    RedispatchWhileHeld,
    /// A leader counts a slot as free as soon as its job has ended.
    SlotFreedByJobsEnd,
    /// A leader forgets the attempts that it sent to a worker since the worker's last report.
    OverCapacity,
    /// A leader does not take attempts from a worker that restarted.
    ForgetsRestarts,
    /// A leader requeues attempts when it sees a new run of their node, before that run can adopt them.
    RequeuesHanded,
    /// A leader does not wait for `lost_after`.
    IgnoresLostAfter,
    /// A leader ignores the limits that jobs of one key share.
    IgnoresShares,
    /// A leader reserves no node for a job that smaller ones overtake.
    NeverReserves,
    /// A node that keeps failing the jobs of a batch is not paused.
    NeverPauses,
    /// A leader follows its own clock instead of the median of the voters' clocks.
    OwnClock,
    /// A new leader does not look for jobs that wait for their time to start.
    ForgetsDelayed,
    /// A span of a schedule's time is settled again.
    FiresAgain,
    /// The retry of a job counts for its batch as one more item.
    CountsRetries,
    /// All jobs of a step get its first item.
    RepeatsItem,
    /// An assignment that was proposed before a hold takes effect after it.
    AssignsHeld,
    /// A leader plans an attempt of a job whose update is in flight.
    PlansDuringUpdate,
    /// A leader raises the level of the cluster before all nodes are updated.
    LevelTooEarly,
    /// A leader records a call to a webhook as delivered before it is made.
    DeliveredUnsent,
    /// A worker ends its attempts when the leader changes.
    EndsWithLead,
    /// A worker reports a result for the wrong attempt.
    SwapsResults,
    /// A gateway reports an open request number as closed.
    FloorTooHigh,
    /// A process with a higher boot number takes the place of a member that still answers.
    AdmitsCopy,
    /// A data folder starts with a new guessed address on another machine.
    FollowsCopy,
    /// Each run numbers its requests from 1.
    RepeatsRequestNumbers,
    /// A gateway passes on an answer that names another job than its request.
    TakesAnyAnswer,
    /// A leader does not record the runs of members.
    RecordsNoRun,
    /// A leader accepts the messages of a run that has been superseded.
    HearsOldDisk,
    /// A node does not look for its own forgotten runs and requests in the ledger.
    IgnoresOwnPast,
    /// The machine of `init` founds another cluster when its disk is empty.
    FoundsAgain,
    /// A follower does not count the bytes of an entry as a sign of its leader.
    IgnoresArrivingEntry,
    /// A follower answers no heartbeat while it writes a large entry.
    SilentWhileWriting,
    /// A node gives no sign of life while it builds or applies a large entry.
    SilentWhileBusy,
    /// A leader does not count the bytes of a node's message as a sign of life.
    IgnoresArrivingData,
    /// A node does not say that it hears the leader.
    NeverSaysHearing,
    /// Requests and reads time out although data is on its way.
    TimesOutInTransfer,
    /// A read that is repeated ignores the answer to its earlier request.
    DropsEarlierRead,
    /// The data of a node that cannot hear counts as a sign of life.
    TrustsDeafNode,
    /// All requests and results are repeated each second.
    ResendsByTimer,
    /// A leader does not say which requests and results wait for their commit.
    NeverSaysPending,
    /// A leader leaves the answer to a large request to the gateway's own ledger.
    LeavesLargeUnanswered,
    /// Large requests go to a leader that may not act yet.
    SendsBeforeAnswer,
    /// A gateway sends all requests at once.
    NoRequestWindow,
    /// A worker sends all results at once.
    NoResultWindow,
    /// A leader sends all attempts at once.
    NoDispatchWindow,
    /// A leader sends a slow follower all entries at once.
    NoLogWindow,
    /// A leader sends large entries before it knows where a follower's log ends.
    ProbesWithEntries,
    /// A result that waits for the link frees its slot.
    FreesSlotBeforeSend,
    /// A node outside the configuration answers a read from its old ledger.
    ReadsOldLedger,
    /// A leader removes a replica although the history of another one has gaps.
    LeavesEarly,
    /// A leader replaces lost voters, but no lost learners.
    ForgetsVacancy,
    /// Every member is a replica.
    LearnsAll,
    /// Only the first leader sends heartbeats to workers.
    GreetsOnce,
    /// A former voter starts elections although it hears a leader.
    OutsiderStands,
    /// A leader ignores the higher term of a node outside the configuration.
    IgnoresHigherTerm,
    /// The clocks of a node outside the configuration stand still, so it never votes.
    LeaseStays,
    /// A node says that it has a file before the file is synced.
    HaveBeforeSync,
    /// A gateway forwards a job without looking for copies of its files.
    SubmitsUnplaced,
    /// A worker sends a result before other nodes have its files.
    ResultBeforeFiles,
    /// A node deletes a file soon after it has said that it has it.
    BreaksPromise,
    /// A node decides which files are named by a ledger that no majority has confirmed.
    OldNames,
    /// The files of schedules do not count as named.
    ForgetsSchedules,
    /// Lost copies of files are not replaced.
    NeverCopies,
    /// No file is ever deleted.
    KeepsAll,
}

impl Mutant {
    /// Returns true if `chosen` is this rule. Without the feature `mutants` it is never true, so the compiler leaves the fault out.
    #[inline]
    #[must_use]
    pub fn is(self, chosen: Option<Self>) -> bool {
        cfg!(feature = "mutants") && chosen == Some(self)
    }
}
