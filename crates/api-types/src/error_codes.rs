//! Tells errors apart by their codes. Nodes up to 0.3.0 send none, so only here is the text of an error compared. Clients of those
//! versions compare the same phrases, which therefore stay.

pub use protocol::submit::ErrorCode;

use crate::{FieldError, Problem};

fn matches(code: Option<&str>, detail: &str, wanted: ErrorCode) -> bool {
    match (code, wanted) {
        (Some(code), _) => code == wanted.name(),
        (None, ErrorCode::UnknownRoute) => detail.starts_with("there is no POST"),
        (None, ErrorCode::UnknownParameter) => detail.starts_with("is no parameter"),
        (None, ErrorCode::ShortenedAddress) => detail.starts_with("is shortened"),
        (None, ErrorCode::AddressNotAllowed) => detail.contains("not allowed"),
    }
}

impl Problem {
    /// Whether the node does not know the path of a POST request.
    #[must_use]
    pub fn is_unknown_route(&self) -> bool {
        self.status == 404 && matches(self.code.as_deref(), &self.detail, ErrorCode::UnknownRoute)
    }

    /// The errors of fields or parameters with this code.
    pub fn errors_with(&self, code: ErrorCode) -> impl Iterator<Item = &FieldError> {
        self.errors.iter().filter(move |error| matches(error.code.as_deref(), &error.detail, code))
    }

    /// Whether a node up to 0.2.0 has taken a newer path below `/jobs` for the id of a job.
    #[must_use]
    pub fn took_route_for_job(&self) -> bool {
        self.status == 404 || self.detail.contains("it takes stale")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_decides_and_without_one_the_text_of_an_earlier_node() {
        let found = |code: Option<&str>, detail: &str| {
            let error =
                FieldError { code: code.map(Into::into), detail: detail.into(), ..FieldError::default() };
            Problem { errors: vec![error], ..Problem::default() }
                .errors_with(ErrorCode::UnknownParameter)
                .count()
        };
        assert_eq!(
            [found(Some("unknown-parameter"), "is new"), found(None, "is no parameter of this call")],
            [1, 1]
        );
        assert_eq!([found(Some("another"), "is no parameter"), found(None, "is too long")], [0, 0]);
    }
}
