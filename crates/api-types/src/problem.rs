//! Errors, in the format `application/problem+json`.

use crate::is_default;

/// Defines the kinds of errors. A row: the kind, its word in `type`, its status and its title.
macro_rules! kinds {
    ($($kind:ident $word:literal $status:literal $title:literal)*) => {
        /// The kinds of errors.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ProblemKind {
            $(#[doc = $title] $kind,)*
        }

        impl ProblemKind {
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Word, status and title.
            #[must_use]
            pub fn parts(self) -> (&'static str, u16, &'static str) {
                match self {
                    $(Self::$kind => ($word, $status, $title),)*
                }
            }
        }
    };
}

kinds! {
    Malformed "malformed" 400 "The request cannot be read"
    Unauthorized "unauthorized" 401 "The token is missing or wrong"
    Forbidden "forbidden" 403 "The request is not allowed"
    TlsRequired "tls-required" 403 "The request must use TLS"
    CrossSite "cross-site" 403 "The request comes from another site"
    ChaosOff "chaos-off" 403 "Stopping is not enabled here"
    NotFound "not-found" 404 "Not found"
    MethodNotAllowed "method-not-allowed" 405 "Method not supported"
    Ended "ended" 409 "The job has ended"
    Running "running" 409 "The job is running"
    BatchOpen "batch-open" 409 "The batch has open jobs"
    NameTaken "name-taken" 409 "The name is taken"
    UploadConflict "upload-conflict" 409 "The upload cannot go on there, or not now"
    Forgotten "forgotten" 410 "Deleted after its retention time"
    TooLarge "too-large" 413 "The request is too large"
    UnsupportedEncoding "unsupported-encoding" 415 "Unknown content encoding"
    OutOfRange "out-of-range" 416 "The range is outside the file"
    WrongHost "wrong-host" 421 "The request is for another host"
    Invalid "invalid" 422 "A field or parameter is invalid"
    KeyReused "key-reused" 422 "The key was used for another request"
    Full "full" 429 "A queue or limit is full"
    RateLimited "rate-limited" 429 "Too many wrong tokens"
    Internal "broken" 500 "Internal error"
    Stopped "stopped" 503 "This process is stopped"
    Starting "starting" 503 "The cluster is starting"
    NoQuorum "no-quorum" 503 "No majority can be reached"
    OutcomeUnknown "outcome-unknown" 503 "The outcome is unknown"
    LogStoreUnavailable "log-store-away" 503 "The log store does not answer"
    Copying "copying" 503 "A file has too few copies yet"
    NoRoom "no-room" 507 "There is no room for the file"
}

objects! {
    /// An error.
    pub struct Problem {
        /// `/problems/` and a word for the kind of error.
        pub r#type: String,
        pub title: String,
        pub status: u16,
        /// What is wrong with this request.
        pub detail: String,
        #[serde(skip_serializing_if = "is_default")]
        pub errors: Vec<FieldError>,
        /// `false` promises that the request has no effect, now or later.
        #[serde(skip_serializing_if = "is_default")]
        pub accepted: Option<bool>,
        /// The job in question.
        #[serde(skip_serializing_if = "is_default")]
        pub id: Option<String>,
        /// `unknown-route` if the node does not know the path.
        #[serde(skip_serializing_if = "is_default")]
        pub code: Option<String>,
    }

    /// What is wrong with one field or parameter.
    pub struct FieldError {
        pub field: String,
        pub detail: String,
        /// The limit that it exceeds.
        #[serde(skip_serializing_if = "is_default")]
        pub limit: Option<u64>,
        /// `unknown-parameter`, `shortened-address` or `address-not-allowed`, for these errors.
        #[serde(skip_serializing_if = "is_default")]
        pub code: Option<String>,
    }
}

impl Problem {
    /// The last part of the type, such as `no-quorum`.
    #[must_use]
    pub fn word(&self) -> &str {
        self.r#type.rsplit('/').next().unwrap_or_default()
    }

    /// `None` for a kind that this version does not know.
    #[must_use]
    pub fn kind(&self) -> Option<ProblemKind> {
        ProblemKind::ALL.iter().copied().find(|kind| kind.parts().0 == self.word())
    }

    /// Returns true if the request itself is invalid, so that repeating it cannot help.
    #[must_use]
    pub fn is_invalid_request(&self) -> bool {
        matches!(self.kind(), Some(ProblemKind::Invalid | ProblemKind::Malformed | ProblemKind::TooLarge))
    }

    /// Returns true if the cluster cannot decide now but may do so soon.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(
            self.kind(),
            Some(ProblemKind::NoQuorum | ProblemKind::OutcomeUnknown | ProblemKind::Starting)
        )
    }
}
