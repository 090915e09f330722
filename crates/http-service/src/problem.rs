//! Error responses in the format `application/problem+json`, with the invalid fields and their limits.

pub use api_types::ProblemKind;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use protocol::submit::{ErrorCode, FieldError};

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The kind, which sets status code and title.
    pub kind: ProblemKind,
    detail: String,
    errors: Vec<FieldError>,
    accepted: Option<bool>,
    id: Option<String>,
    code: Option<ErrorCode>,
}

impl Problem {
    /// Creates an error. `detail` says what is wrong with this request.
    #[must_use]
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into(), errors: Vec::new(), accepted: None, id: None, code: None }
    }

    /// Creates an error about one field.
    #[must_use]
    pub fn field(kind: ProblemKind, field: &str, detail: impl Into<String>, limit: Option<u64>) -> Self {
        Self::fields(
            kind,
            vec![FieldError { field: field.to_string(), detail: detail.into(), limit, code: None }],
        )
    }

    /// Creates the error for a field or parameter with a wrong value.
    #[must_use]
    pub fn invalid(field: &str, detail: impl Into<String>) -> Self {
        Self::field(ProblemKind::Invalid, field, detail, None)
    }

    /// Creates an error about several fields.
    #[must_use]
    pub fn fields(kind: ProblemKind, errors: Vec<FieldError>) -> Self {
        let details: Vec<String> = errors.iter().map(|e| format!("{} {}", e.field, e.detail)).collect();
        Self { errors, ..Self::new(kind, details.join("; ")) }
    }

    /// The error of a stopped process. `word` names it: `node` or `process`.
    #[must_use]
    pub fn stopped(word: &str) -> Self {
        let back = "GET /stop, or POST /api/v1/nodes/self/resume, resumes it";
        Self::new(ProblemKind::Stopped, format!("this {word} was stopped; {back}"))
    }

    /// Adds a code.
    pub(crate) fn with_code(self, code: ErrorCode) -> Self {
        Self { code: Some(code), ..self }
    }

    /// Adds the id of the job concerned.
    #[must_use]
    pub fn about(self, id: Option<impl ToString>) -> Self {
        Self { id: id.map(|id| id.to_string()), ..self }
    }

    /// Adds that a part of the request took effect. The outcome of the rest is not stated.
    #[must_use]
    pub fn in_part(self, text: &str) -> Self {
        Self { detail: format!("{}; {text}", self.detail), accepted: None, ..self }
    }

    /// What is wrong with this request.
    #[must_use]
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// What is wrong with such requests.
    pub(crate) fn title(&self) -> &'static str {
        self.kind.parts().2
    }

    /// States that the request had no effect and never will.
    #[must_use]
    pub fn not_accepted(self) -> Self {
        Self { accepted: Some(false), ..self }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (word, status, title) = self.kind.parts();
        let name = |code: Option<ErrorCode>| code.map(|code| code.name().to_string());
        let error = |FieldError { field, detail, limit, code }| api_types::FieldError {
            field,
            detail,
            limit,
            code: name(code),
        };
        let body = api_types::Problem {
            r#type: format!("/problems/{word}"),
            title: title.to_string(),
            status,
            detail: self.detail.clone(),
            errors: self.errors.iter().cloned().map(error).collect(),
            accepted: self.accepted,
            id: self.id.clone(),
            code: name(self.code),
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let text = match serde_json::to_string(&body) {
            Ok(text) => text,
            Err(error) => unreachable!("texts and numbers are always JSON: {error}"),
        };
        let kind = HeaderValue::from_static("application/problem+json");
        let mut response = (status, [(header::CONTENT_TYPE, kind)], text).into_response();
        let header = match self.kind {
            ProblemKind::Full | ProblemKind::Copying | ProblemKind::Stopping => {
                Some((header::RETRY_AFTER, "1"))
            }
            ProblemKind::RateLimited => Some((header::RETRY_AFTER, "6")),
            ProblemKind::Unauthorized => Some((header::WWW_AUTHENTICATE, "Bearer realm=\"understudy\"")),
            _ => None,
        };
        if let Some((name, value)) = header {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        // Browsers get a page instead, which is made of this.
        response.extensions_mut().insert(self);
        response
    }
}
