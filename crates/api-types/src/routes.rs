//! All routes of the public API. This list makes the router of a node, `openapi.json` and the page `/docs`.

mod parameters;

#[cfg_attr(not(test), expect(clippy::wildcard_imports, reason = "the routes use all of them"))]
use self::parameters::*;

/// What the value of a parameter is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    Text,
    /// `1` or `0`.
    Flag,
    /// A whole number from the first to the second.
    Number(u64, u64),
}

/// A parameter in the query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parameter {
    pub name: &'static str,
    pub kind: ValueKind,
    pub text: &'static str,
}

/// Most schedules on a page, and the default.
pub const PAGE_SCHEDULES: u64 = 100;
/// Most jobs that one call changes by a filter, and the default.
pub const BULK_JOBS: u64 = 10_000;
/// Most jobs that one call waits for.
pub const WAITED_JOBS: usize = 10_000;
/// Most parts in the summary of a batch, and the default.
pub const BATCH_PARTS: u64 = 1_000;
/// Most items of a batch on a page, and the default.
pub const PAGE_ITEMS: u64 = 10_000;
pub const ITEMS_DEFAULT: u64 = 50;
/// Most log lines of a job in one answer, and the default.
pub const JOB_LOG_LINES: u64 = 1_000;

/// An operation as it stands in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub operation: Operation,
    pub method: &'static str,
    /// With `{name}` for one part, and `{*name}` for all the rest.
    pub path: &'static str,
    pub summary: &'static str,
    pub parameters: &'static [Parameter],
}

/// Defines the operations. A row: name, method, path, summary, parameters, the body if there is one, and after the arrow the statuses
/// of success, the answer, and the errors beside those that any request can get. `crates/api` has a handler for each.
/// The comment of a row is its description in `openapi.json`.
macro_rules! operations {
    ($(
        $(#[doc = $note:literal])*
        $name:ident: $method:ident $path:literal $summary:literal
        [$($parameter:ident),*] $($body:ty)? => $($status:literal)+ $(: $answer:ty)? $(, or [$($problem:ident),*])?;
    )*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Operation {
            $(#[doc = $summary] $name,)*
        }

        pub const ROUTES: &[Route] = &[$(Route {
            operation: Operation::$name,
            method: stringify!($method),
            path: $path,
            summary: $summary,
            parameters: &[$($parameter),*],
        }),*];

        /// Tells what each operation takes and answers.
        #[cfg(test)]
        pub(crate) fn describe(description: &mut crate::tests::Description) {
            use crate::tests::media::*;
            use crate::*;
            $(description.operation(Operation::$name, &[$($status),+], &[$($(ProblemKind::$problem),*)?])
                .explained(&[$($note),*]) $(.takes::<$body>())? $(.answers::<$answer>())?;)*
        }
    };
}

operations! {
    /// With `Content-Type: application/json`, the body has the fields of a job. Otherwise the body is the
    /// payload, and `class` names the class. The answer comes once a majority of the voters has the job on
    /// disk. `Prefer: wait=10` is another form of `wait`, and `Prefer: return=minimal` leaves out the body of
    /// the answer.
    SubmitJob: POST "/api/v1/jobs" "Submit a job"
        [RAW_CLASS, WAIT] JobFields => 201 200: Job;
    /// A job must match all filters; `from` and `to` mean the time at which it was accepted. Searches for
    /// text ignore case. A node searches for about half a second, so even a short or empty page can have a
    /// `next`.
    ListJobs: GET "/api/v1/jobs" "List jobs, newest first"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, LIMIT, AFTER] => 200: Page<Job>;
    /// Each group lists the `limit` jobs that changed last. For the next page of a group, name its states in
    /// `state` and pass its `next` as `after`.
    SummarizeJobs: GET "/api/v1/jobs/summary" "Count the jobs of a filter by state, and list those that changed last"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, LIMIT, AFTER] => 200: JobSummary;
    /// The body can also be a list of jobs, or one job in each line (`application/x-ndjson`). Errors name a
    /// job by its index from 0: `[17].timeout`.
    SubmitBatch: POST "/api/v1/jobs/batch" "Submit several jobs, all or none"
        [NAME] BatchFields => 201 200: AcceptedBatch;
    /// Placeholders are replaced in `args`, `env`, `labels`, `outputs` and `needs` of a step. The payload is
    /// never changed: it reads the variable `EACH`, or for parts of the path `EACH_PATH` (`{.}`), `EACH_NAME`
    /// (`{/}`), `EACH_FOLDER` (`{//}`) and `EACH_STEM` (`{/.}`).
    RunPipeline: POST "/api/v1/pipelines" "Run a pipeline as a batch"
        [CHECK_STEPS] PipelineFields => 201 200: AcceptedBatch;
    WaitForJobs: POST "/api/v1/jobs/wait" "Wait until one of many jobs has ended"
        [WAIT] JobIds => 200: EndedJobs;
    /// The answer streams standard output. If the job does not succeed, it ends with a line such as `::exit 3
    /// job ID`, and the transfer is cut. The job continues without its client: `Location` names it, and a
    /// repetition with the same `Idempotency-Key` sends its output from the start.
    RunJob: PUT "/run/{class}" "Run the body as a job and send its output; the transfer is cut unless it succeeds"
        [ARG, ENV, JOB_NAME, NEW_LABEL, WORKDIR, REQUIRE, RESOURCE, CPU, MEMORY, TIMEOUT, PRIORITY, MAX_ATTEMPTS, AT_MOST_ONCE, IF_UNSATISFIABLE] Bytes => 200: Bytes;
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`. Each job runs again once, however many calls match it. One that was
    /// retried alone or with its batch is skipped, unless `id`, `number` or `retried=true` selects it. With the same
    /// `Idempotency-Key`, the answer has the jobs that the first call made.
    RetryJobs: POST "/api/v1/jobs/retry" "Run the failed and cancelled jobs again that match a filter"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER] RetryChanges => 200: ChangedJobs, or [Stopping];
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`.
    CancelJobs: POST "/api/v1/jobs/cancel" "Cancel the jobs that match a filter"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER] => 200: ChangedJobs;
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`. Dependent jobs follow, last in `ids`.
    ResubmitJobs: POST "/api/v1/jobs/resubmit" "Run the failed and cancelled jobs that match a filter again, with changes"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER, DEPENDENTS] ChangedFields => 200: ChangedJobs, or [Stopping];
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`.
    HoldJobs: POST "/api/v1/jobs/hold" "Hold the waiting jobs that match a filter"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER] => 200: ChangedJobs;
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`.
    ReleaseJobs: POST "/api/v1/jobs/release" "Release the held jobs that match a filter"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER] => 200: ChangedJobs;
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`.
    SetPriorities: POST "/api/v1/jobs/priority" "Change the priority of the waiting jobs that match a filter"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER] PriorityFields => 200: ChangedJobs;
    /// Needs at least one filter. Acts on the newest matching jobs for about 8 s; while `next` is not null,
    /// call again with `after`. The warning `update-skipped` counts the jobs that cannot have the changes.
    UpdateJobs: POST "/api/v1/jobs/update" "Change the open jobs that match a filter"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, BULK_LIMIT, AFTER] UpdatedFields => 200: ChangedJobs;
    GetJob: GET "/api/v1/jobs/{id}" "Read a job, or wait for its end"
        [STALE, WAIT] => 200: Job, or [Forgotten];
    /// The recorded output, or what the job has printed so far. The output of an attempt that did not decide
    /// the job, and that of `whole`, comes from its node: 404 if the node no longer has it, 503 if the node
    /// does not answer. While the attempt runs, the header `x-understudy-printed-bytes` has the `from` at which `follow` continues.
    GetOutput: GET "/api/v1/jobs/{id}/output" "Read what a job has printed"
        [STREAM, ATTEMPT, STALE, FOLLOW, SKIP, RAW, TAIL, WHOLE] => 200: Bytes, or [Forgotten];
    GetStreams: GET "/api/v1/jobs/{id}/streams" "Read standard output and standard error in the order in which they were printed"
        [ATTEMPT, STALE] => 200: Streams, or [Forgotten];
    /// Each line of standard output that is a JSON object is a point. The curves are made from the recorded output, or
    /// by the node of a running job.
    GetCurves: GET "/api/v1/jobs/{id}/curves" "Read the numbers in the JSON lines of a job as curves"
        [ATTEMPT, STALE, CURVE_X, CURVE_Y, CURVE_LIMIT, POINTS] => 200: Curves, or [Forgotten];
    GetDependencies: GET "/api/v1/jobs/{id}/dependencies" "List what a job waits for, and the jobs that wait for it"
        [STALE] => 200: Dependencies, or [Forgotten];
    GetPayload: GET "/api/v1/jobs/{id}/payload" "Read the payload of a job"
        [STALE] => 200: Bytes, or [Forgotten];
    GetFields: GET "/api/v1/jobs/{id}/fields" "Read a job as it was submitted, ready to be sent again"
        [STALE] => 200: JobFields, or [Forgotten];
    ListRetries: GET "/api/v1/jobs/{id}/retries" "List the jobs that repeat a job"
        [STALE] => 200: Retries, or [Forgotten];
    /// Takes `Range`. A folder is sent as a tar archive.
    GetFile: GET "/api/v1/jobs/{id}/files/{*name}" "Read a file of the result, or one that came with the job"
        [STALE] => 200 206: Bytes, or [Forgotten, OutOfRange, Copying];
    GetResultFiles: GET "/api/v1/jobs/{id}/files.tar" "Read all files of the result as a tar archive" [STALE] => 200: Bytes, or [Forgotten];
    ListPictures: GET "/api/v1/jobs/{id}/pictures" "List the files of the result that are pictures" [STALE] => 200: Pictures, or [Forgotten];
    ExplainJob: GET "/api/v1/jobs/{id}/why" "Explain why a job waits, or why it runs on its node"
        [STALE] => 200: Why, or [Forgotten];
    ListJobLogs: GET "/api/v1/jobs/{id}/logs" "List the log lines about a job"
        [JOB_LINES] => 200: Logs, or [Forgotten];
    CancelJob: POST "/api/v1/jobs/{id}/cancel" "Cancel a job"
        [] => 200: Job, or [Ended, Forgotten];
    RetryJob: POST "/api/v1/jobs/{id}/retry" "Run a failed or cancelled job again, as a new job"
        [WAIT, FORCE, FOLLOWING] RetryChanges => 201 200: Job, or [Ended, Stopping, Forgotten];
    /// A copy has no `retry_of` and no batch. In the changes for a job of a table or grid, `{NAME}` stands for its cell.
    ResubmitJob: POST "/api/v1/jobs/{id}/resubmit" "Run a failed or cancelled job again, with changes"
        [WAIT, DEPENDENTS, COPY, FORCE, FOLLOWING] ChangedFields => 201 200: Job, or [Ended, Stopping, Forgotten];
    HoldJob: POST "/api/v1/jobs/{id}/hold" "Keep a waiting job from starting"
        [] => 200: Job, or [Ended, Running, Forgotten];
    /// Also succeeds if the job was not held.
    ReleaseJob: POST "/api/v1/jobs/{id}/release" "Let a held job start"
        [] => 200: Job, or [Ended, Forgotten];
    /// The job in the answer may still be stopping. A job with `at_most_once` gets 422.
    RequeueJob: POST "/api/v1/jobs/{id}/requeue" "Stop the running attempt, and queue the job again"
        [] => 200: Job, or [Ended, Forgotten];
    SetPriority: POST "/api/v1/jobs/{id}/priority" "Change the priority of a waiting job"
        [] PriorityFields => 200: Job, or [Ended, Running, Forgotten];
    /// The job gets all changes or none. For a new `timeout` of a running job, the answer waits up to 5 s for the job's node.
    /// If it has the warning `limit-not-confirmed`, the attempt may still end at its old limit.
    UpdateJob: POST "/api/v1/jobs/{id}/update" "Change when and where an open job runs"
        [] UpdatedFields => 200: Job, or [Ended, Running, Forgotten];
    /// For the job's owner and admins. Repeating it with the same `key` opens no second channel.
    OpenChannel: POST "/api/v1/jobs/{id}/channels" "Open a channel for a shell, a command or a port in a running job"
        [] ChannelFields => 200: Channel, or [Ended, NotRunning, Forgotten];
    /// A WebSocket, with the channel's key in `X-Understudy-Channel`. It starts nothing, and the same call resumes it
    /// after a cut. Takes no cookie, and no request with `Origin`. The package `channel` defines its bytes.
    ConnectChannel: GET "/api/v1/jobs/{id}/stream" "Connect to an open channel"
        [OF_CHANNEL] => 101: Bytes, or [Ended, NotRunning, UpgradeRequired, Full, Forgotten];
    /// `limit` counts groups. Retried jobs are left out unless `retried` is true. To retry one group, pass
    /// its `key` as `cause`, with `retried=false` and this answer's `as_of`, to `POST /api/v1/jobs/retry`.
    ///
    /// Causes share a key if they differ only in numbers, ids, times, paths, file names, quoted data or the
    /// job's arguments. Do not store keys: they may change with the version.
    ListFailures: GET "/api/v1/failures" "Group the failed jobs that have not been retried by their cause"
        [STATE, CLASS, BATCH, LABEL, SUBMITTER, USER, TEXT, PRINTED, REASON, CAUSE, RETRIED, ENDED_FROM, AS_OF, ID, NUMBER, ON_NODE, HELD, FIND, UNCHANGED, FROM, TO, LIMIT] => 200: Failures;
    /// At most 90 steps of 1 minute to 2 hours. The numbers come from the records of the jobs, so they are
    /// equal on all nodes and survive restarts. A job waits from its submission or start time to its first
    /// attempt, also while it is blocked or held, and again after a lost attempt.
    GetSeries: GET "/api/v1/series" "Read throughput, queue, waiting time and slots in use over time"
        [RANGE] => 200: Series;
    GetUsage: GET "/api/v1/usage" "Read what each submitter has used"
        [MONTH] => 200: UsageReport;
    ListBatches: GET "/api/v1/batches" "List batches, newest first"
        [BATCH_STATE, LIMIT, AFTER] => 200: BatchPage;
    GetBatch: GET "/api/v1/batches/{id}" "Read a batch, or wait for its end"
        [WAIT] => 200: Batch, or [Forgotten];
    GetBatchSummary: GET "/api/v1/batches/{id}/summary" "Read the states of all jobs of a batch, its nodes, its steps and the time left"
        [PARTS, SKIP_STEPS, RESULTS, OF_STEP, STALE] => 200: BatchSummary, or [Forgotten];
    /// A page ends at about 8 MiB or after half a second of searching, so even an empty one can have a `next`.
    ListItems: GET "/api/v1/batches/{id}/items" "List the jobs of a batch, or the items of its chunks, each as of its newest run"
        [ITEM_STATE, ITEM_REASON, ITEM_LABEL, PROBLEMS, ITEM_OUTPUT, ITEM_LIMIT, SKIP_ITEMS, AFTER, CHUNK_WAIT, STALE, VALUES] => 200: ItemPage, or [Forgotten];
    SortItems: GET "/api/v1/batches/{id}/table" "Read parameters and values of the items of a batch, sorted by a column"
        [VALUES, SORT, SKIP_ITEMS, ITEM_STATE, OF_STEP, PLOT_X, PLOT_Y, STALE] => 200: BatchTable, or [Forgotten];
    GetBatchFiles: GET "/api/v1/batches/{id}/files.tar" "Read the result files of the jobs that have succeeded as a tar archive" [BY_JOB, BY_ITEM]
        => 200: Bytes, or [Forgotten, Stopping];
    /// With `items` or `values`, the table of `understudy output --csv`. More than 1,000 different labels or values get 413.
    GetBatchTable: GET "/api/v1/batches/{id}/results.csv" "Read parameters, output and state of each job as CSV" [BY_ITEM, VALUES]
        => 200: Bytes, or [Forgotten, Stopping, TooLarge];
    /// Gets 409 `ended` if the batch had ended, unless it was cancelled.
    CancelBatch: POST "/api/v1/batches/{id}/cancel" "Cancel the jobs of a batch that have not ended"
        [] => 200: Batch, or [Ended, Forgotten];
    /// Gets 409 `batch-open` while jobs are open, and 409 `ended` if all have succeeded.
    RetryBatch: POST "/api/v1/batches/{id}/retry" "Run the failed and cancelled jobs of a batch again"
        [FINAL] RetryChanges => 201 200: AcceptedBatch, or [Ended, Stopping, BatchOpen, Forgotten];
    /// The final job gets the changes only if no other job runs again.
    ResubmitBatch: POST "/api/v1/batches/{id}/resubmit" "Run the failed and cancelled jobs of a batch again, with changes"
        [FINAL] ChangedFields => 201 200: AcceptedBatch, or [Ended, Stopping, BatchOpen, Forgotten];
    CreateSchedule: POST "/api/v1/schedules" "Make a schedule"
        [] ScheduleFields => 201: Schedule, or [NameTaken];
    ListSchedules: GET "/api/v1/schedules" "List schedules by name"
        [DEFINITIONS, SCHEDULE_LIMIT, AFTER] => 200: Page<Schedule>;
    GetSchedule: GET "/api/v1/schedules/{name}" "Read a schedule"
        [] => 200: Schedule;
    PutSchedule: PUT "/api/v1/schedules/{name}" "Make or change a schedule; also takes one as it was read"
        [CHECK_SCHEDULE] ScheduleFields => 200 201: Schedule;
    RemoveSchedule: DELETE "/api/v1/schedules/{name}" "Remove a schedule; its jobs stay"
        [] => 200: RemovedSchedule;
    /// Works during a pause too. For a pipeline, the answer is a job of the first step, whose `batch` names
    /// the run, and `wait` is refused.
    RunSchedule: POST "/api/v1/schedules/{name}/run" "Make the job of a schedule now"
        [WAIT, STARTED_BY] => 201 200: Job;
    PauseSchedule: POST "/api/v1/schedules/{name}/pause" "Pause a schedule"
        [UNTIL] => 200: Schedule;
    ResumeSchedule: POST "/api/v1/schedules/{name}/resume" "Resume a schedule"
        [] => 200: Schedule;
    ListScheduleRuns: GET "/api/v1/schedule-runs" "List schedules with how their last 20 runs ended"
        [ONLY, SCHEDULE_LIMIT, AFTER] => 200: ScheduleRunsPage;
    PreviewSchedule: GET "/api/v1/schedule-preview" "Say what a cron expression means, and list its next times"
        [CRON, TIMEZONE, TIMES] => 200: SchedulePreview;
    /// Answers once enough nodes have the file on disk. A lack of disk space is refused before the body is
    /// read.
    PostFile: POST "/api/v1/files" "Store a file of any size" [] Bytes => 201: StoredFile, or [Copying, NoRoom];
    PutFile: PUT "/api/v1/files" "Store a file of any size, as `curl -T` sends it" [] Bytes => 201: StoredFile, or [Copying, NoRoom];
    /// `{sum}` is in hexadecimal, with or without `sha256:`. Answers 200 if the file is known, and 422 if the
    /// checksum differs.
    UploadFile: PUT "/api/v1/files/{sum}" "Store a file with this SHA-256; with `Content-Range`, go on where a transfer was cut" [] Bytes
        => 201 200: StoredFile, or [UploadConflict, Copying, NoRoom];
    /// Takes `Range`.
    GetStoredFile: GET "/api/v1/files/{sum}" "Read a stored file. If there is none, `Upload-Offset` says how much of it has arrived" [OF_RESULT]
        => 200 206: Bytes, or [OutOfRange, Copying];
    GetFileRoom: GET "/api/v1/file-room" "Ask how large an upload through this node may be" [BYTES]
        => 200: FileRoom, or [TooLarge, Copying, NoRoom];

    TestWebhook: POST "/api/v1/webhooks/test" "Call an address once, as if a job had failed"
        [] WebhookFields => 200: WebhookTest;
    GetAlerts: GET "/api/v1/alerts" "Read the receivers of alerts, and the open alerts" [] => 200: Alerts;
    SetAlerts: PUT "/api/v1/alerts" "Change who gets alerts" [] AlertFields => 200: Alerts;
    RemoveAlerts: DELETE "/api/v1/alerts" "Turn alerts off" [ALERT_PART] => 200: Alerts;
    TestAlerts: POST "/api/v1/nodes/{name}/alerts/test" "Send a test alert from a replica" [RECEIVER] => 200: Alerts;
    GetCaller: GET "/api/v1/self" "Read name and role of the token that is sent"
        [] => 200: Identity;
    ListSecrets: GET "/api/v1/secrets" "List the names of secrets" [OWNER] => 200: Secrets;
    SetSecret: PUT "/api/v1/secrets/{name}" "Store a secret" [OWNER] SecretFields => 200: Secret;
    RemoveSecret: DELETE "/api/v1/secrets/{name}" "Remove a secret" [OWNER] => 200: Secret;
    ListPeople: GET "/api/v1/people" "List the people who were added to the cluster"
        [] => 200: People;
    AddToken: POST "/api/v1/people/{name}/tokens" "Give a person a token, of which only the hash is sent"
        [] PersonFields => 200: Person;
    RemovePerson: DELETE "/api/v1/people/{name}" "Remove a person with all tokens and invitations"
        [] => 200: Person;
    /// Only for the role `admin`, and on a node with accounts.
    GetAccount: GET "/api/v1/people/{name}/account" "Look up the Unix account of a name"
        [] => 200: PersonAccount;
    CreateInvitation: POST "/api/v1/invitations" "Invite machines or a person"
        [] InvitationFields => 201: Invitation;
    /// Only for the role `admin`.
    ListInvitations: GET "/api/v1/invitations" "List the open invitations"
        [] => 200: Invitations;
    WithdrawInvitation: DELETE "/api/v1/invitations/{name}" "Withdraw the invitation with this id"
        [] => 200: Invitation;
    GetStatus: GET "/api/v1/status" "Read leader, nodes and the number of jobs by state"
        [] => 200: Status;
    ListNodes: GET "/api/v1/nodes" "List the nodes"
        [] => 200: Nodes;
    /// Examines the running jobs and 10,000 waiting ones, with up to 200 different sets of requirements.
    ListLosses: GET "/api/v1/losses" "Say what the loss of each node would mean now"
        [] => 200: Losses;
    GetNode: GET "/api/v1/nodes/{name}" "Read a node; `self` is the one that is asked"
        [] => 200: Node;
    ForgetNode: DELETE "/api/v1/nodes/{name}" "Remove a node that has left"
        [] => 200: NodeChange;
    DrainNode: POST "/api/v1/nodes/{name}/drain" "Give a node no new jobs"
        [] => 200: NodeChange;
    UndrainNode: POST "/api/v1/nodes/{name}/undrain" "Give a node jobs again"
        [] => 200: NodeChange;
    /// Gets 422 if the program or the settings fail the check. The restart is over when the node's `starts`
    /// has risen.
    RestartNode: POST "/api/v1/nodes/{name}/restart" "Restart a node while its programs keep running"
        [] => 200: NodeChange;
    /// Needs `--chaos` on that node.
    StopNode: POST "/api/v1/nodes/{name}/stop" "Simulate a crash of a node"
        [] => 200: NodeChange, or [ChaosOff];
    ResumeNode: POST "/api/v1/nodes/{name}/resume" "End a simulated crash"
        [] => 200: NodeChange, or [ChaosOff];
    /// On slow links, a request can take minutes. A client whose timeout is over asks here, and goes on waiting if the answer is true.
    GetProgress: GET "/api/v1/progress" "Ask whether requests are waiting for a transfer"
        [] => 200: TransferProgress;
    /// Gets 404 if the index is too old or not reached yet.
    GetDigest: GET "/api/v1/nodes/{name}/digest" "Read the digest of a node's ledger"
        [INDEX] => 200: Digest;
    ListDisks: GET "/api/v1/disk" "Read the disk usage of each node"
        [] => 200: Disks;
    /// Repeat the call while jobs remain. Then all nodes free the space.
    CleanDisks: POST "/api/v1/disk/clean" "Delete finished jobs by age, and free their disk space"
        [BEFORE, DRY_RUN, FILES_ONLY] => 200: DiskCleaning;
    GetDisk: GET "/api/v1/nodes/{name}/disk" "Read the disk usage of a node"
        [] => 200: NodeDisk;
    ShrinkDisk: POST "/api/v1/nodes/{name}/disk/shrink" "Free the disk space of deleted jobs on a node"
        [] => 200: NodeDisk;
    GetBackup: GET "/api/v1/backup" "Make a backup of jobs, history, schedules and stored files" [PARTIAL, FILES] => 200: Bytes;
    /// Answers once leadership has moved.
    TransferLeadership: POST "/api/v1/leader/transfer" "Make another node the leader"
        [] TransferFields => 200: NewLeader, or [NotFound];
    /// | Event | Data | Sent |
    /// | --- | --- | --- |
    /// | `leader` | `term`, `leader`, `previous`, `gap_ms` | first, then on each change |
    /// | `quorum` | `quorum` | with the kind `leader`, when contact with a majority is lost or regained |
    /// | `node` | a node | first for each node, then on each change |
    /// | `job` | a job without payload and output | on each change |
    /// | `progress` | `job`, `attempt`, `value`, `text` | when a program reports progress |
    /// | `beat` | `node`, `leader`, `term`, `quorum`, `electing`, `rev`, `nodes` | each second, and on a change |
    /// | `reset` | `rev` | when events were missed: read the lists again |
    ///
    /// The id of a `job` event is its `rev`, which is the same on all nodes. With `since` or `Last-Event-ID`,
    /// any node first sends the jobs that changed after it, possibly several changes as one event. A comment
    /// is sent after 15 s of silence.
    ///
    /// In a `beat`, the text `nodes` changes when a node joins, leaves, stops answering, or is stopped or
    /// drained. `electing` means no leader for less than 10 s, while a majority seems alive.
    FollowEvents: GET "/api/v1/events" "Follow changes as server-sent events"
        [KINDS, JOB, SINCE] => 200: Events;
    ListViews: GET "/api/v1/views" "Read all that the nodes publish, by node and kind"
        [] => 200: Json;
    GetView: GET "/api/v1/views/{node}/{*kind}" "Read one value that a node publishes"
        [] => 200: Json;
    PublishMessage: POST "/api/v1/messages" "Publish a message to the subscribers of this node"
        [] MessageFields => 200: Published;
    /// Gets 404 if the node knows no log store, and 400 with the position of a mistake in `q`. Pass `next` as
    /// `before` for older lines, and `prev` as `after` to follow a search.
    SearchLogs: GET "/api/v1/logs" "Search the log lines of all processes"
        [SEARCH, JOB, NODE, LEVEL, FROM, TO, LINES, BEFORE_LINE, AFTER_LINE, AROUND, BARS] => 200: Logs, or [NotFound, LogStoreUnavailable];
    /// These lines have no `n`. To follow a search, pass the `cursor` of each answer to the next request, at
    /// any node. `lost` then counts new lines that did not fit into `limit`.
    SearchRecentLogs: GET "/api/v1/logs/recent" "Search the newest log lines of all nodes, without a log store"
        [SEARCH, JOB, NODE, LEVEL, FROM, TO, LINES, CURSOR] => 200: Logs;
    CheckReadiness: GET "/readyz" "Ask whether the node can serve"
        [VERBOSE] => 200 503: Text;
    GetMetrics: GET "/metrics" "Read the metrics for Prometheus"
        [] => 200: Text;
    /// A stopped process answers too.
    CheckLiveness: GET "/livez" "Ask whether the process lives"
        [] => 200: Text;
    /// With `format=jsonl`, the first line names what is kept: `first`, `last`, `incarnation` (this run) and
    /// `earlier` runs. `q`, `job`, `node` and `level` do not work with `incarnation` or `source`. Errors are plain text.
    GetOwnLog: GET "/logging" "Read the log of this process"
        [SEARCH, JOB, NODE, LEVEL, AFTER_LINE, LINES, FORMAT, ORDER, FOLLOW, INCARNATION, SOURCE] => 200 400 404: Lines;
    /// Needs `--chaos`. Answers `True` or `False`.
    ToggleStop: GET "/stop" "Stop the service of this process, or resume it"
        [] => 200: Text, or [ChaosOff];
    /// `/docs` shows it as a page.
    GetDescription: GET "/openapi.json" "Read this description"
        [] => 200: Json;
}
