//! Limits of the pages.

use std::time::Duration;

/// Maximum bytes of an API response. Enough for a job with one megabyte of output, even if JSON escapes every character.
pub(crate) const ANSWER_BYTES: usize = 16 << 20;
/// Maximum size of a form. Enough for the largest payload, even if every byte is percent-encoded.
pub(crate) const FORM_BYTES: usize = 3 * protocol::limits::PAYLOAD_BYTES + (16 << 10);
/// Most HTML of the lines of an output on one page, and most characters of a line.
pub(crate) const OUTPUT_HTML_BYTES: usize = 28 << 10;
pub(crate) const LINE_CHARS: usize = 1_000;
/// Longest text that is searched for in an output.
pub(crate) const FIND_CHARS: usize = 200;
/// Characters of a payload, and items of each list, that the page of a job shows unless all are asked for.
pub(crate) const PAYLOAD_CHARS: usize = 1_500;
pub(crate) const JOB_LIST_ITEMS: usize = 10;
/// How long the page of a cancelled job waits for the output of its program.
pub(crate) const LATE_OUTPUT_MS: u64 = 30_000;
/// How far back the page of a failed job counts others with its cause.
pub(crate) const ALIKE_MS: u64 = 24 * 3_600_000;
/// Batches on a page of their list.
pub(crate) const BATCH_ROWS: usize = 30;
/// Submitters on the page of usage.
pub(crate) const USAGE_ROWS: usize = 200;
/// Most batches of that page whose time left is estimated, and most jobs of those together.
pub(crate) const ESTIMATED_BATCHES: usize = 5;
pub(crate) const ESTIMATED_JOBS: u64 = protocol::limits::BATCH_JOBS as u64;
/// Most jobs of a batch that is drawn as a graph.
pub(crate) const GRAPH_JOBS: u64 = 40;
/// Jobs on a page of its results, as the API lists them.
pub(crate) const RESULT_ROWS: u32 = 50;
/// A larger batch is not searched for values if the rows on the page have succeeded without any.
pub(crate) const SEARCHED_ROWS: u32 = 1_000;
/// Most parameters that get a column each. More are written in one.
pub(crate) const RESULT_COLUMNS: usize = 6;
/// Most curves on the page of a job and of a batch, and most points of those together.
pub(crate) const JOB_CURVES: usize = 6;
pub(crate) const BATCH_CURVES: usize = 12;
pub(crate) const PAGE_POINTS: u64 = 1_800;
/// How long the page of a batch waits for the curve of a running job.
pub(crate) const CURVE_TIMEOUT: Duration = Duration::from_millis(700);
/// Most classes that the form offers as buttons.
pub(crate) const OFFERED_CLASSES: usize = 12;
/// Most pictures on that page.
pub(crate) const BATCH_PICTURES: usize = 50;
/// Most tiles of a batch that are links.
pub(crate) const LINKED_TILES: usize = 120;
/// Maximum characters of a text in a table row.
pub(crate) const EXCERPT_CHARS: usize = 160;
/// Maximum characters of a name that a row repeats, and of a class.
pub(crate) const LABEL_CHARS: usize = 40;
/// Maximum number of rows that a page asks for by their ids.
pub(crate) const HELD_ROWS: usize = 100;
/// Largest standard input that the form shows. A larger one is kept as it is.
pub(crate) const FORM_INPUT_BYTES: usize = 16 << 10;
/// Jobs that the preview of a batch shows.
pub(crate) const PREVIEW_JOBS: usize = 5;
/// Forms that are expanded into batches at the same time. Further ones wait.
pub(crate) const EXPANSIONS: usize = 2;
/// Maximum length of the name of a node or schedule.
pub(crate) const NAME_BYTES: usize = 100;
/// Jobs on a page of the list.
pub(crate) const ROWS: usize = 50;
/// Ended jobs on a page that has other groups too, and the jobs of each of those.
pub(crate) const MIXED_ROWS: usize = 25;
pub(crate) const GROUP_ROWS: usize = 8;
/// How long retrying or cancelling by a filter may take. What is left then is told.
pub(crate) const BULK_TIME: Duration = Duration::from_secs(40);
/// Largest job that is shown as a command to copy.
pub(crate) const COMMAND_BYTES: usize = 4 << 10;
/// Log lines on the page of a job.
pub(crate) const LOG_LINES: usize = 200;
/// Log lines on a page of a search, and parts of the time in which they are counted.
pub(crate) const LOG_PAGE_LINES: usize = 100;
pub(crate) const LOG_BARS: usize = 90;
/// Most bytes of the lines on such a page. Long lines make it end earlier.
pub(crate) const LOG_ROWS_BYTES: usize = 52 << 10;
/// How long the log store may take for a simple question before the page says that it does not answer.
pub(crate) const LOG_PATIENCE: Duration = Duration::from_secs(2);
/// How long a store that answers may take for a search. It ends a search by itself after 5 s.
pub(crate) const LOG_SEARCH_PATIENCE: Duration = Duration::from_secs(6);
/// How long it may take to count the lines. The page has no chart otherwise.
pub(crate) const LOG_COUNT_PATIENCE: Duration = Duration::from_secs(2);
/// Most nodes that are named because they did not answer a search.
pub(crate) const LOG_NAMED_NODES: usize = 10;
/// Most nodes whose own logs are linked when the store is away.
pub(crate) const LOG_NODE_LINKS: usize = 100;
/// Schedules on a page of their list.
pub(crate) const SCHEDULE_ROWS: usize = 15;
/// Nodes on a page of the cluster.
pub(crate) const NODE_ROWS: usize = 15;
/// How long the answer to a button of a node waits until the cluster shows the change.
pub(crate) const NODE_PATIENCE: Duration = Duration::from_secs(6);
/// Pause between two looks at the cluster meanwhile.
pub(crate) const NODE_PAUSE: Duration = Duration::from_millis(100);
/// Waiting jobs whose reason is looked up for the page of the cluster.
pub(crate) const EXPLAINED_JOBS: u64 = 20;
/// Most causes of failures in a table.
pub(crate) const CAUSE_ROWS: usize = 6;
/// Most rows on the start page: of running and of ended jobs each, of waiting jobs, of batches, and of schedules.
pub(crate) const NOW_ROWS: usize = 10;
pub(crate) const NOW_WAITING_ROWS: usize = 4;
pub(crate) const NOW_BATCHES: usize = 4;
pub(crate) const NEXT_SCHEDULES: usize = 5;
/// Most running jobs that are read for those rows.
pub(crate) const NOW_RUNNING_JOBS: usize = 200;
/// A batch of which more jobs run takes one row there.
pub(crate) const BATCH_ROW_JOBS: usize = 5;
/// Most nodes on the start page, and up to how many have their slots and load drawn.
pub(crate) const NODE_CARDS: usize = 16;
pub(crate) const DRAWN_NODES: usize = 10;
/// Most problems on the start page.
pub(crate) const PROBLEMS: usize = 5;
