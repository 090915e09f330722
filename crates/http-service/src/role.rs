//! The roles, and which of them a request needs.

use api_types::{Operation, ROUTES};
use axum::http::Method;

/// What a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Sees everything.
    Read,
    /// Submits jobs, and sees and changes only its own.
    Own,
    /// Submits jobs, and changes its own.
    Submit,
    /// Changes the jobs of all, and the cluster.
    Admin,
}

impl Role {
    /// The word in the token file.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Own => "own",
            Self::Submit => "submit",
            Self::Admin => "admin",
        }
    }

    /// The role with this word, in any case.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Read, Self::Own, Self::Submit, Self::Admin]
            .into_iter()
            .find(|role| role.word().eq_ignore_ascii_case(word))
    }

    /// The role that a request needs, if this one is not enough.
    pub(crate) fn lacks(self, act: Act, method: &Method, path: &str) -> Option<Self> {
        let needed = act.least_role();
        let is_enough = match self {
            Self::Admin => true,
            Self::Submit => needed != Self::Admin,
            Self::Read => needed == Self::Read,
            Self::Own => needed != Self::Admin && is_open_to_own(method, path),
        };
        (!is_enough).then_some(needed)
    }
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    Read,
    /// Makes something new.
    Submit,
    /// Changes something that has an owner. Its handler checks who that is.
    Change,
    Administer,
}

impl Act {
    /// A change below `/api/` that is not named here needs `admin`. Forms of pages change nothing but through the API.
    pub(crate) fn of(method: &Method, path: &str) -> Self {
        if path.starts_with("/internal/")
            || matches!(path, "/api/v1/alerts" | "/api/v1/backup" | "/api/v1/invitations")
            || path.starts_with("/api/v1/people/")
        {
            return Self::Administer;
        }
        // A stream is asked for with GET, and acts in the job.
        if matches!(*method, Method::GET | Method::HEAD) && !crate::is_stream(path) {
            return Self::Read;
        }
        let Some(path) = path.strip_prefix("/api/") else {
            return if is_run(path) { Self::Submit } else { Self::Read };
        };
        let mut parts = path.split('/');
        match (parts.next(), parts.next(), parts.next()) {
            (Some("v1"), Some("jobs"), Some("wait")) if parts.next().is_none() => Self::Read,
            (Some("v1"), Some("jobs"), None | Some("batch"))
            | (Some("v1"), Some("schedules" | "pipelines"), None) => Self::Submit,
            (Some("v1"), Some("files" | "webhooks"), _) => Self::Submit,
            (Some("v1"), Some("jobs" | "batches" | "schedules" | "secrets"), _) => Self::Change,
            _ => Self::Administer,
        }
    }

    fn least_role(self) -> Role {
        match self {
            Self::Read => Role::Read,
            Self::Submit | Self::Change => Role::Submit,
            Self::Administer => Role::Admin,
        }
    }
}

/// Returns true for the path that runs a job and sends its output.
pub(crate) fn is_run(path: &str) -> bool {
    path == "/run" || path.starts_with("/run/")
}

/// What the role `own` may call: the handlers of these show it nothing of others. A new operation is closed until it is listed.
#[rustfmt::skip]
const OWN_OPERATIONS: &[Operation] = {
    use Operation::*;
    &[
        SubmitJob, SubmitBatch, RunPipeline, RunJob, WaitForJobs, ListJobs, SummarizeJobs, ListFailures,
        RetryJobs, CancelJobs, ResubmitJobs, HoldJobs, ReleaseJobs, SetPriorities, UpdateJobs, UpdateJob,
        GetJob, GetOutput, GetStreams, GetCurves, GetDependencies, GetPayload, GetFields, ListRetries, GetFile, GetResultFiles, ListPictures,
        ExplainJob, CancelJob, RetryJob, ResubmitJob, HoldJob, ReleaseJob, SetPriority, RequeueJob, OpenChannel, ConnectChannel,
        ListBatches, GetBatch, GetBatchSummary, ListItems, SortItems, GetBatchFiles, GetBatchTable, CancelBatch, RetryBatch, ResubmitBatch,
        CreateSchedule, ListSchedules, GetSchedule, PutSchedule, RemoveSchedule, RunSchedule, PauseSchedule, ResumeSchedule,
        ListScheduleRuns, PreviewSchedule, PostFile, PutFile, UploadFile, GetStoredFile, GetFileRoom, TestWebhook,
        ListSecrets, SetSecret, RemoveSecret, GetCaller, GetProgress,
        GetStatus, ListNodes, GetNode, GetSeries, GetUsage, FollowEvents, GetDescription,
    ]
};

/// The first parts of the paths of its pages. They read all that they show from the API, with the caller's token.
const OWN_PAGES: &[&str] = &[
    "",
    "assets",
    "batches",
    "cluster",
    "docs",
    "failures",
    "jobs",
    "schedule-preview",
    "schedules",
    "submit",
    "theme",
    "usage",
];

fn is_open_to_own(method: &Method, path: &str) -> bool {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    // A path can fit several routes, as `/jobs/summary` does.
    let mut routes =
        ROUTES.iter().filter(|route| route.method == method && fits(route.path, path)).peekable();
    match routes.peek() {
        Some(_) => routes.all(|route| OWN_OPERATIONS.contains(&route.operation)),
        None => path.split('/').nth(1).is_some_and(|first| OWN_PAGES.contains(&first)),
    }
}

fn fits(route: &str, path: &str) -> bool {
    let mut parts = path.split('/');
    let begins = route
        .split('/')
        .all(|wanted| parts.next().is_some_and(|part| wanted == part || wanted.starts_with('{')));
    begins && (parts.next().is_none() || route.contains("{*"))
}
