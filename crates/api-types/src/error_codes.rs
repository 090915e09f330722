//! Tells answers apart by their codes and fields. Older nodes lack them (errors have codes since 0.4.0, the rest since 0.6.0), so only
//! here is the text of an answer compared. Clients of those versions compare the same phrases, which therefore stay.

use protocol::WarningCode;
pub use protocol::submit::ErrorCode;
use protocol::why::WhyCode;

use crate::{FieldError, Node, Problem, Progress, Schedule, Warning, Why};

fn matches(code: Option<&str>, detail: &str, wanted: ErrorCode) -> bool {
    match (code, wanted) {
        (Some(code), _) => code == wanted.name(),
        (None, ErrorCode::UnknownRoute) => detail.starts_with("there is no POST"),
        (None, ErrorCode::UnknownParameter) => detail.starts_with("is no parameter"),
        (None, ErrorCode::ShortenedAddress) => detail.starts_with("is shortened"),
        (None, ErrorCode::AddressNotAllowed) => detail.contains("not allowed"),
        (None, ErrorCode::FileMissing) => detail.starts_with("is on no node"),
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

impl Why {
    /// Where the job stands. `None` if the code is a newer one, and for an older node unless the job waits.
    #[must_use]
    pub fn kind(&self) -> Option<WhyCode> {
        let text = &self.text;
        match &self.code {
            Some(code) => WhyCode::named(code),
            None if !text.starts_with("waits") => None,
            None if self.state == "running" => Progress::code_of(text),
            None if text.contains("room for") => Some(WhyCode::FileNoRoom),
            None if text.contains("no present node has") => Some(WhyCode::FileMissing),
            None => Some(WhyCode::Busy),
        }
    }
}

impl Progress {
    /// What a job waits for whose progress has this text. A worker tells the other nodes only that text, so they ask here too.
    #[must_use]
    pub fn code_of(text: &str) -> Option<WhyCode> {
        if text == "installing packages" {
            Some(WhyCode::Installing)
        } else if text.starts_with("waits for room ") {
            Some(WhyCode::ResultNoRoom)
        } else if !text.starts_with("waits for copies of ") {
            None
        } else if text.contains("is fetching it") {
            Some(WhyCode::ResultCopying)
        } else {
            Some(WhyCode::ResultNotCopied)
        }
    }
}

impl Node {
    /// Whether its size, slots and classes are known.
    #[must_use]
    pub fn has_reported(&self) -> bool {
        self.reported.unwrap_or(self.cpu_total_milli > 0)
    }
}

impl Schedule {
    /// Whether its job cannot run because no node has its folder.
    #[must_use]
    pub fn lacks_folder(&self) -> bool {
        match self.warnings.iter().find(|warning| warning.cause.is_some()) {
            Some(warning) => warning.is_caused_by(WhyCode::NoFolder),
            None => self.warning.as_ref().is_some_and(|text| text.contains("has the folder")),
        }
    }
}

impl Warning {
    /// Whether it is about the `workdir` of its job, which is this folder.
    #[must_use]
    pub fn is_about_folder(&self, folder: &str) -> bool {
        if self.code == WarningCode::Unsatisfiable.name() && self.cause.is_none() {
            return self.text.contains(folder);
        }
        let causes = [WhyCode::NoFolder, WhyCode::OtherFolder, WhyCode::FolderClosed, WhyCode::FolderHangs];
        self.code == WarningCode::OtherFolder.name()
            || causes.into_iter().any(|cause| self.is_caused_by(cause))
    }

    /// For the warning of a step: replaces the flags of a single job, which the stored text advises. Since 0.6.0 a node does so itself.
    pub fn adapt_to_step(&mut self) {
        if self.code == WarningCode::FilesDiscarded.name()
            && let Some((what, _)) = self.text.split_once("; --output")
        {
            self.text = format!("{what}; the key outputs keeps files");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_waits_for_what_its_code_says_and_at_an_earlier_node_its_text() {
        let kind = |state: &str, code: Option<&str>, text: &str| {
            Why { state: state.into(), code: code.map(Into::into), text: text.into(), ..Why::default() }
                .kind()
        };
        assert_eq!(kind("queued", Some("busy"), "waits: no room for it"), Some(WhyCode::Busy));
        assert_eq!(kind("queued", Some("newer"), "waits: no room for it"), None);
        for (state, text, code) in [
            ("queued", "waits: no present node has a.bin; the job starts when", Some(WhyCode::FileMissing)),
            (
                "queued",
                "waits: no present node that serves class sh has room for a",
                Some(WhyCode::FileNoRoom),
            ),
            ("queued", "waits: all 4 slots of the 2 nodes that could run it are in use", Some(WhyCode::Busy)),
            ("running", "waits for room for a: n2 has no room; runs on n1", Some(WhyCode::ResultNoRoom)),
            ("running", "waits for copies of a: n2 is fetching it (4 %)", Some(WhyCode::ResultCopying)),
            ("running", "waits for copies of a: n2 is silent; runs on n1", Some(WhyCode::ResultNotCopied)),
            ("running", "runs on n1 because only it had room", None),
        ] {
            assert_eq!(kind(state, None, text), code, "{text}");
        }
    }

    #[test]
    fn the_cause_tells_of_a_missing_folder_and_at_an_earlier_node_the_text() {
        let text = "no present node that could run this job has the folder /a";
        let older = Schedule { warning: Some(text.into()), ..Schedule::default() };
        let with = |cause| Schedule {
            warnings: vec![Warning::unsatisfiable(cause, String::new())],
            ..older.clone()
        };
        assert!(older.lacks_folder() && with(WhyCode::NoFolder).lacks_folder());
        assert!(!with(WhyCode::Unsatisfiable).lacks_folder() && !Schedule::default().lacks_folder());
    }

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
