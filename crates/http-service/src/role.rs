//! The three roles, and which of them a request needs.

use axum::http::Method;

/// Each role may do all that the ones before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Sees everything.
    Read,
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
            Self::Submit => "submit",
            Self::Admin => "admin",
        }
    }

    /// The role with this word, in any case.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Read, Self::Submit, Self::Admin]
            .into_iter()
            .find(|role| role.word().eq_ignore_ascii_case(word))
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
        if path.starts_with("/internal/") || matches!(path, "/api/v1/backup" | "/api/v1/invitations") {
            return Self::Administer;
        }
        if matches!(*method, Method::GET | Method::HEAD) {
            return Self::Read;
        }
        let Some(path) = path.strip_prefix("/api/") else {
            return if is_run(path) { Self::Submit } else { Self::Read };
        };
        let mut parts = path.split('/');
        match (parts.next(), parts.next(), parts.next()) {
            (Some("v1"), Some("jobs"), Some("wait")) if parts.next().is_none() => Self::Read,
            (Some("v1"), Some("jobs"), None | Some("batch")) | (Some("v1"), Some("schedules"), None) => {
                Self::Submit
            }
            (Some("v1"), Some("files" | "webhooks"), _) => Self::Submit,
            (Some("v1"), Some("jobs" | "batches" | "schedules"), _) => Self::Change,
            _ => Self::Administer,
        }
    }

    pub(crate) fn least_role(self) -> Role {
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
