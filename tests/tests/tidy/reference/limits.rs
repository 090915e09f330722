//! Generates `docs/reference/limits.md`: the limits that users can meet, with the values of their constants.

use tests::reference::Page;

use super::constants;

const INTRODUCTION: &str = "These limits are built into the program. A request beyond one is refused, \
    unless the table says otherwise. What can be changed is among the [settings](settings.md), and an admin \
    can add [limits for each person](../limits.md).";

const PROTOCOL: &str = "crates/protocol/src/limits.rs";
const SECRETS: &str = "crates/protocol/src/cluster/secret.rs";
const PEOPLE: &str = "crates/protocol/src/cluster/people.rs";
const API: &str = "crates/api/src/limits.rs";
const ROUTES: &str = "crates/api-types/src/routes.rs";
const SERVER: &str = "crates/http-service/src/server.rs";
const FILES: &str = "crates/file-store/src/limits.rs";
const ZEROMQ: &str = "crates/zmq-ports/src/codec.rs";
const TOKENS: &str = "crates/http-service/src/token.rs";
const TOKEN_LIST: &str = "crates/http-service/src/token_list.rs";
const CHANNEL: &str = "crates/channel/src/lib.rs";
const LOGS: &str = "logdb/src/limits.rs";
const LEADER: &str = "master/src/limits.rs";

/// What is limited, the file and name of the constant, and what happens beyond it if that is no plain refusal.
struct Limit(&'static str, &'static str, &'static str, &'static str);

#[rustfmt::skip]
const SECTIONS: &[(&str, &[Limit])] = &[
    ("One job", &[
        Limit("Payload, with inline `stdin` and `files`", PROTOCOL, "PAYLOAD_BYTES", "Refused; send a stored file, as `--input` does"),
        Limit("`args`, `env`, `labels` and `requires` together; `client_env`", PROTOCOL, "HEADERS_BYTES", ""),
        Limit("Entries of `args`, `env`, `client_env` or `requires`", PROTOCOL, "JOB_LIST", ""),
        Limit("Labels; a table of parameters can have one column less", PROTOCOL, "LABELS", ""),
        Limit("`private_env`", PROTOCOL, "PRIVATE_ENV_BYTES", ""),
        Limit("One variable of `private_env`", PROTOCOL, "VARIABLE_BYTES", ""),
        Limit("Jobs in `after` and `input_from`", PROTOCOL, "PARENTS", ""),
        Limit("Names in `resources`, also of a node", PROTOCOL, "RESOURCES", ""),
        Limit("Amount of a resource", PROTOCOL, "RESOURCE_MAX", ""),
        Limit("`max_attempts`, `max_lost`", PROTOCOL, "MAX_ATTEMPTS", ""),
        Limit("All attempts, with lost and requeued ones", PROTOCOL, "ATTEMPTS_KEPT", "`requeue` is refused"),
        Limit("Any duration, and how far ahead `run_at` and `expires` can be", "crates/text/src/values.rs", "DURATION_MS", ""),
        Limit("The changes of one update", PROTOCOL, "UPDATE_BYTES", ""),
        Limit("`kill_grace`", PROTOCOL, "KILL_GRACE_MS", ""),
        Limit("`limits.concurrency`", PROTOCOL, "LIMITS_CONCURRENCY", ""),
        Limit("Starts in `limits.rate`", PROTOCOL, "LIMITS_STARTS", ""),
    ]),
    ("Names", &[
        Limit("Class", PROTOCOL, "CLASS_BYTES", ""),
        Limit("Submitter, user", PROTOCOL, "SUBMITTER_BYTES", ""),
        Limit("Batch", PROTOCOL, "BATCH_NAME_BYTES", ""),
        Limit("`ref` of a job", PROTOCOL, "REF_BYTES", ""),
        Limit("Step of a pipeline", PROTOCOL, "STEP_NAME_BYTES", ""),
        Limit("Schedule", PROTOCOL, "SCHEDULE_NAME_BYTES", ""),
        Limit("Node", PROTOCOL, "NODE_NAME_BYTES", ""),
        Limit("Person", TOKEN_LIST, "NAME_BYTES", ""),
        Limit("Resource", PROTOCOL, "RESOURCE_NAME_BYTES", ""),
        Limit("`limits.key`", PROTOCOL, "LIMITS_KEY_BYTES", ""),
        Limit("Idempotency key", PROTOCOL, "KEY_BYTES", ""),
        Limit("Entry of `files` or `outputs`", PROTOCOL, "FILE_NAME_BYTES", ""),
        Limit("`workdir`", PROTOCOL, "WORKDIR_BYTES", ""),
    ]),
    ("Output", &[
        Limit("Recorded standard output", PROTOCOL, "OUTPUT_BYTES", "The middle is left out"),
        Limit("The part of it that is kept from the end", PROTOCOL, "OUTPUT_TAIL_BYTES", ""),
        Limit("Recorded standard error", PROTOCOL, "STDERR_TAIL_BYTES", "The beginning is left out"),
        Limit("Text of a progress report", PROTOCOL, "PROGRESS_TEXT_BYTES", "It is cut"),
    ]),
    ("Shells and ports", &[
        Limit("Shells, commands and forwarded connections in one job", CHANNEL, "MAX_CHANNELS", ""),
        Limit("Those that a node or `client-web` serves or passes on", "crates/http-service/src/upgrade.rs", "MAX_STREAMS", ""),
        Limit("Command of `enter`, with its variables", CHANNEL, "OPEN_BYTES", ""),
        Limit("Silence after which a connection counts as lost", CHANNEL, "SILENCE_TIMEOUT", "The client connects again"),
        Limit("Time without a connection", CHANNEL, "RESUME_TIMEOUT", "The command gets `SIGHUP`"),
    ]),
    ("Files", &[
        Limit("Inputs of a job, where a folder counts as one", PROTOCOL, "STORED_FILES", ""),
        Limit("Of these, sent inline as base64; entries of `outputs`", PROTOCOL, "JOB_FILES", ""),
        Limit("Files that a result lists", PROTOCOL, "STORED_FILES", "The others are in one archive named `.`"),
        Limit("Patterns of `--exclude` that a job keeps", PROTOCOL, "EXCLUDE_BYTES", "They apply, but are not stored"),
        Limit("Requirements in `packages`", PROTOCOL, "PACKAGES_BYTES", ""),
        Limit("Files that `--packages` reads through `-r`", "crates/client-cli/src/submission/packages.rs", "MAX_FILES", ""),
        Limit("Entries of a folder", FILES, "FOLDER_ENTRIES", ""),
        Limit("Result files of one job, batch or step that other jobs take", "crates/node-services/src/limits.rs", "RESOLVED_ENTRIES", "Those jobs fail as `input`"),
        Limit("Alternatives that the braces of a glob stand for", FILES, "ALTERNATIVES", ""),
        Limit("Stored files on one node", FILES, "FILES", ""),
        Limit("Uploads at once, on one node", FILES, "TRANSFERS", "They wait"),
        Limit("Downloads at once, on one node", FILES, "DOWNLOADS", "They wait"),
        Limit("Time in which a transfer makes no progress", FILES, "STALL", "It is given up"),
    ]),
    ("Batches and pipelines", &[
        Limit("Jobs of a batch, or of a run of a pipeline", PROTOCOL, "BATCH_JOBS", ""),
        Limit("Items of one chunk", "crates/chunk/src/lib.rs", "MAX_ITEMS", ""),
        Limit("Items of a list with `--chunk`", "crates/chunk/src/lib.rs", "LIST_ITEMS", ""),
        Limit("Values of all combinations of a grid", "crates/each/src/grid.rs", "GRID_BYTES", ""),
        Limit("Request with a batch", PROTOCOL, "BATCH_BODY_BYTES", ""),
        Limit("Common payload and `private_env` of a batch, times its jobs", PROTOCOL, "BATCH_SHARED_BYTES", ""),
        Limit("`packages` of all jobs of a batch or step together, also if they are common", PROTOCOL, "BATCH_PACKAGES_BYTES", ""),
        Limit("Dependencies in a batch", PROTOCOL, "BATCH_EDGES", ""),
        Limit("JSON object with the values of a job", "crates/api-types/src/batch_items/values.rs", "VALUES_BYTES", "Its cells stay empty"),
        Limit("Different values in a CSV table, and arguments of Python calls", "crates/api-types/src/result_table.rs", "VALUE_COLUMNS", "More values are refused, and more arguments left out"),
        Limit("Succeeded items in which `wait` and the page of a batch look for deleted files", "crates/api/src/batches/summary.rs", "SAMPLED_ITEMS", "`output --values` looks in all"),
        Limit("Entries of a job's inputs in which its node looks for deleted files", "crates/executor/src/output/output_names.rs", "SEARCHED_ENTRIES", "The others are not named"),
        Limit("Newer files that a retry compares with those of `--input .`", "crates/client-cli/src/commands/jobs/retry/edited_inputs.rs", "COMPARED_FILES", "Other edits get no warning"),
        Limit("Columns of values on the page of a batch", "crates/api-types/src/batch_items/table.rs", "TABLE_COLUMNS", "The CSV has all"),
        Limit("Items that this page sorts", "crates/api-types/src/batch_items/table.rs", "TABLE_ITEMS", "Later jobs and chunks are left out"),
        Limit("Size of their cells", API, "TABLE_SCANS_BYTES", "Later jobs and chunks are left out"),
        Limit("Time to read them", API, "TABLE_SCAN_TIME", "The next load of the page continues"),
        Limit("Points of its plot", "crates/api-types/src/batch_items/table.rs", "TABLE_POINTS", "Later rows are left out"),
        Limit("Members of a job that get a [curve](../sweeps.md#watch-curves)", "crates/api-types/src/job/curves.rs", "CURVE_MEMBERS", "Later ones get none"),
        Limit("Name of such a member", "crates/api/src/jobs/job/curves.rs", "NAME_BYTES", "It gets none"),
        Limit("Line that is a point of a curve", "crates/api-types/src/job/curves.rs", "CURVE_LINE_BYTES", "It is left out"),
        Limit("Points of a curve", "crates/api-types/src/job/curves.rs", "CURVE_POINTS", "It is thinned"),
        Limit("Ended batches that are kept", PROTOCOL, "ENDED_BATCHES", "The oldest is forgotten; its jobs stay"),
        Limit("Size of the records of batches", PROTOCOL, "BATCHES_BYTES", "Fewer ended ones are kept"),
        Limit("Cached results in one batch, together", PROTOCOL, "ANSWER_BYTES", "The other jobs run"),
        Limit("Steps of a pipeline", PROTOCOL, "PIPELINE_STEPS", ""),
        Limit("Jobs of one step together, without stored files", PROTOCOL, "STEP_BYTES", ""),
    ]),
    ("Schedules", &[
        Limit("Schedules of the cluster", PROTOCOL, "SCHEDULES", ""),
        Limit("Their size, with their jobs", PROTOCOL, "SCHEDULES_BYTES", ""),
        Limit("Schedules of a submitter with limits or the role `own`", PROTOCOL, "SUBMITTER_SCHEDULES", ""),
        Limit("Their size", PROTOCOL, "SUBMITTER_SCHEDULES_BYTES", ""),
        Limit("Times that wait for the previous job, with `overlap: queue`", PROTOCOL, "WAITING_SLOTS", "Further times get no job"),
        Limit("Missed times that `catch_up: all` makes up for", PROTOCOL, "CAUGHT_UP_SLOTS", "Older times get no job"),
    ]),
    ("Webhooks", &[
        Limit("Webhooks of a job", PROTOCOL, "WEBHOOKS", ""),
        Limit("Address", PROTOCOL, "WEBHOOK_URL_BYTES", ""),
        Limit("Template of the body", PROTOCOL, "WEBHOOK_BODY_BYTES", ""),
        Limit("Values in a template", PROTOCOL, "WEBHOOK_NAMES", ""),
        Limit("Pending calls", PROTOCOL, "OWED_CALLS", "The oldest is dropped"),
        Limit("Their size", PROTOCOL, "OWED_CALLS_BYTES", "The oldest is dropped"),
        Limit("Time for which a call is repeated", PROTOCOL, "CALL_AGE_MS", "It is dropped"),
    ]),
    ("Alerts", &[
        Limit("Mail addresses", "crates/alerts/src/mail.rs", "MAIL_ADDRESSES", ""),
        Limit("Open alerts with one code", "crates/alerts/src/tracker.rs", "OPEN_ALERTS", "One more says so, and the others wait"),
        Limit("Alerts that are not delivered yet", "crates/alerts/src/record.rs", "PENDING_ALERTS", "The oldest is dropped"),
    ]),
    ("People and secrets", &[
        Limit("People", PEOPLE, "PEOPLE", ""),
        Limit("Tokens of a person", PEOPLE, "PERSON_TOKENS", "A new one replaces the oldest"),
        Limit("Open invitations", PEOPLE, "INVITATIONS", ""),
        Limit("Time for which an invitation is valid", "crates/api/src/people/invitations.rs", "LONGEST_MS", ""),
        Limit("Tokens in a token file", TOKEN_LIST, "TOKENS", ""),
        Limit("Shortest token", TOKENS, "TOKEN_LEAST_BYTES", ""),
        Limit("Longest token", TOKENS, "TOKEN_MOST_BYTES", ""),
        Limit("Secrets of a submitter", SECRETS, "OWNER_SECRETS", ""),
        Limit("Secrets of a job", SECRETS, "JOB_SECRETS", ""),
        Limit("Shortest value of a secret", SECRETS, "LEAST_VALUE_BYTES", ""),
        Limit("Longest value of a secret", SECRETS, "VALUE_BYTES", ""),
        Limit("Months for which usage is kept", LEADER, "USAGE_MONTHS", "The oldest is deleted"),
        Limit("Submitters in the usage of a month", LEADER, "USAGE_NAMES", "The others share one row"),
    ]),
    ("Cluster and queue", &[
        Limit("Nodes", PROTOCOL, "MEMBERS", ""),
        Limit("Replicas, voters included", PROTOCOL, "REPLICAS_MAX", ""),
        Limit("Time for which a request waits behind data on [slow links](../operations.md#use-slow-links)", PROTOCOL, "TRANSFER_WAIT_MS", "503 `outcome-unknown`, or 429 `full` if it has not left its node"),
        Limit("Open jobs", PROTOCOL, "QUEUE_JOBS", "New jobs get 429 `full`; running ones continue"),
        Limit("Their size, which is also limited to a quarter of the smallest voter's memory", PROTOCOL, "QUEUE_BYTES", "The same, as when most voters' disks are nearly full"),
        Limit("History that waits to be written on the leader", "crates/storage/src/history/limits.rs", "BACKLOG_BYTES", "The same"),
        Limit("Idempotency keys of finished jobs", PROTOCOL, "ENDED_KEYS", "The oldest is forgotten"),
        Limit("Keys with a `limits.rate`, for each unit of time", LEADER, "RATE_KEYS", "Jobs of other keys wait"),
        Limit("Failed jobs that are searched for the dependents of a retried one", API, "SCANNED_JOBS", "Older ones are not found"),
        Limit("Images of a node", "crates/executor/src/plan/launcher/images.rs", "MAX_IMAGES", ""),
        Limit("Paths in `isolation.read` or `isolation.write`", "crates/executor/src/plan/launcher/paths.rs", "MAX_PATHS", ""),
        Limit("Time after which a folder counts as [hung](../jobs.md#if-a-network-share-hangs)", "crates/executor/src/runner/shares/probe.rs", "PROBE_TIMEOUT", "Its jobs go to other nodes"),
        Limit("Time for which an `at_most_once` job waits for a hung folder, or for its account", "crates/executor/src/executor.rs", "HUNG_TIMEOUT", "It fails"),
        Limit("Threads of a node that wait for the folders of jobs", "crates/executor/src/runner/shares/threads.rs", "MAX_THREADS", "The node takes no jobs until one is free"),
        Limit("Processes of ended jobs that a node cannot kill", "crates/executor/src/os/stuck.rs", "MAX_STUCK", "The node takes no jobs until one has ended"),
        Limit("Time for which a node tries to end a job's [containers](../guarantees.md#containers-that-outlive-their-job)", "crates/executor/src/supervisor/docker/leftovers.rs", "RETRY_TIMEOUT", "It logs a warning"),
        Limit("Time for which a node uses the last answer about a member while its directory service gives none", "crates/executor/src/executor/accounts/lookup.rs", "KEPT", "Their jobs wait, and they cannot log in"),
        Limit("Accounts for which a node remembers what they lack", "crates/executor/src/executor/lacks.rs", "MAX_ACCOUNTS", "A job of the oldest one is tried there again"),
        Limit("Backups that a node makes at once", API, "BACKUPS", ""),
    ]),
    ("Log lines", &[
        Limit("Message", LOGS, "MESSAGE_BYTES", "It is cut"),
        Limit("Text of a search", LOGS, "SEARCH_BYTES", ""),
        Limit("Words of a search", LOGS, "SEARCH_WORDS", ""),
        Limit("Time for a search", LOGS, "SEARCH_MS", "It is given up"),
    ]),
    ("HTTP", &[
        Limit("JSON body", PROTOCOL, "JSON_BODY_BYTES", ""),
        Limit("Nesting of JSON", API, "JSON_DEPTH", ""),
        Limit("Headers of a request", SERVER, "HEAD_BYTES", "Status 431"),
        Limit("`wait`", PROTOCOL, "WAIT_MS", ""),
        Limit("Jobs on a page", PROTOCOL, "PAGE_JOBS", ""),
        Limit("Jobs that a bulk call changes", ROUTES, "BULK_JOBS", "The answer has a `next`"),
        Limit("Jobs that one call waits for", ROUTES, "WAITED_JOBS", ""),
        Limit("Values of the filter `text` or `search`", API, "SEARCH_TEXTS", ""),
        Limit("One such value", API, "SEARCH_TEXT_BYTES", ""),
        Limit("Failed jobs that are grouped by cause", API, "FAILURE_JOBS", "`complete` is false"),
        Limit("Causes that are told apart", API, "FAILURE_CAUSES", "`complete` is false"),
        Limit("Event streams and followed outputs of a node", API, "EVENT_STREAMS", ""),
        Limit("Calls that `client-web` forwards at once", "crates/http-service/src/proxy/limits.rs", "CALLS", ""),
        Limit("Connections of a process", SERVER, "CONNECTIONS", "They wait"),
        Limit("Connections from one address", SERVER, "CONNECTIONS_ADDRESS", "They are closed without an answer"),
        Limit("HTTP/2: requests at once on a connection", SERVER, "REQUESTS_CONNECTION", "They wait in the client"),
        Limit("HTTP/2: requests at once from one address", SERVER, "REQUESTS_ADDRESS", "429 `full`"),
        Limit("Time from a connection to its first request", SERVER, "HEAD_PATIENCE", "It is closed"),
        Limit("HTTP/1.1: time from an answer to the next request", SERVER, "IDLE_PATIENCE", "The connection is closed"),
        Limit("Time for a body, except a stored file", API, "BODY_PATIENCE", "400 `malformed`, but up to 5 min later while it keeps arriving"),
    ]),
    ("ZeroMQ and ReCodEx", &[
        Limit("ZeroMQ workers of a node", PROTOCOL, "LAB_WORKERS", ""),
        Limit("Frames of a message", PROTOCOL, "LAB_FRAMES", ""),
        Limit("Frames before the first empty one, together", PROTOCOL, "LAB_ENVELOPE_BYTES", "`ERROR too-large`"),
        Limit("Requests without a reply, of a node", PROTOCOL, "OPEN_FORWARDS", ""),
        Limit("Connections to a port, if the process may open enough files", ZEROMQ, "CONNECTIONS", ""),
        Limit("Connections from one address", ZEROMQ, "CONNECTIONS_AN_ADDRESS", ""),
        Limit("ReCodEx workers of a node", PROTOCOL, "RECODEX_WORKERS", ""),
        Limit("Different sets of headers among them", PROTOCOL, "RECODEX_POOLS", ""),
        Limit("Headers of a ReCodEx worker or job", PROTOCOL, "RECODEX_HEADERS", ""),
        Limit("Pending calls to a ReCodEx front end", PROTOCOL, "RECODEX_CALLS", "The oldest is dropped"),
    ]),
];

const SIZES: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
const TIMES: [(u64, &str); 4] =
    [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1_000, "second")];

/// A value in its largest exact unit. The name of the constant tells what it measures.
fn in_units(name: &str, value: u64) -> String {
    let exact =
        |units: &[(u64, &'static str)]| units.iter().copied().find(|(size, _)| value.is_multiple_of(*size));
    if name.ends_with("_BYTES") {
        let (size, unit) = exact(&SIZES).unwrap_or((1, "bytes"));
        return format!("{} {unit}", text::count(value / size));
    }
    if ["_MS", "_PATIENCE", "_TIMEOUT", "STALL"].iter().any(|end| name.ends_with(end)) {
        let (length, unit) = exact(&TIMES).unwrap_or((1, "millisecond"));
        return text::counted(value / length, unit);
    }
    text::count(value)
}

#[test]
fn the_reference_of_the_limits_is_up_to_date() {
    let mut page = Page::new("Limits of the program");
    page.text(INTRODUCTION);
    for (title, limits) in SECTIONS {
        page.heading(2, title);
        let mut rows = Vec::new();
        for Limit(what, file, name, beyond) in *limits {
            rows.push([what.to_string(), in_units(name, constants::value(file, name)), beyond.to_string()]);
        }
        page.table(["What", "Limit", "Beyond it"], &rows);
    }
    page.check("limits.md", "the constants in the code");
}
