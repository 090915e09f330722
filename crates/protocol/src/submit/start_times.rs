//! Reads when a job may start: `delay`, `run_at` and `expires`.

use alloc::string::ToString;

use super::reader::FieldReader;
use crate::job_extensions::JobExtensions;
use crate::limits::DURATION_MS;
use crate::start_time::StartTime;
use text::parse_time;
use text::{DurationError, parse_ms};

/// What a time must look like.
const TIME_FORM: &str = "must be an RFC 3339 time with its offset, such as 2027-03-01T02:30:00+01:00";

impl FieldReader<'_> {
    pub(super) fn start_times(&mut self, extensions: &mut JobExtensions) {
        let delay = self.text("delay").and_then(|text| self.after("delay", parse_ms(&text)));
        let run_at = self.text("run_at").and_then(|text| self.at("run_at", &text));
        if self.get("delay").is_some() && self.get("run_at").is_some() {
            self.add_error("run_at", "cannot be given together with delay".to_string(), None);
        }
        // No delay is the same job as one without the field.
        extensions.start = delay.or(run_at).filter(|start| *start != StartTime::After(0));
        extensions.expires = self.expires();
        // Only like with like: a request that is repeated later must be judged as it was the first time.
        let is_in_vain = match (extensions.start, extensions.expires) {
            (Some(StartTime::At(start_ms)), Some(StartTime::At(expires_ms)))
            | (Some(StartTime::After(start_ms)), Some(StartTime::After(expires_ms))) => {
                expires_ms <= start_ms
            }
            _ => false,
        };
        if is_in_vain {
            self.add_error("expires", "must be later than the start of the job".to_string(), None);
        }
    }

    fn expires(&mut self) -> Option<StartTime> {
        let text = self.text("expires")?;
        match parse_ms(&text) {
            // A time has a date, and a duration has no hyphen.
            Err(DurationError::Malformed) if text.contains('-') => self.at("expires", &text),
            Ok(0) => {
                self.add_error("expires", "must be greater than zero".to_string(), None);
                None
            }
            parsed => self.after("expires", parsed),
        }
    }

    fn after(&mut self, field: &str, parsed: Result<u64, DurationError>) -> Option<StartTime> {
        match parsed {
            Ok(after_ms) => Some(StartTime::After(after_ms)),
            Err(error) => {
                self.add_error(field, error.to_string(), Some(DURATION_MS));
                None
            }
        }
    }

    fn at(&mut self, field: &str, text: &str) -> Option<StartTime> {
        match parse_time(text) {
            Some(at_ms) if at_ms > self.now_ms.saturating_add(DURATION_MS) => {
                self.add_error(field, "must be at most 366 days from now".to_string(), Some(DURATION_MS));
                None
            }
            Some(at_ms) => Some(StartTime::At(at_ms)),
            None => {
                self.add_error(field, TIME_FORM.to_string(), None);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::submit::parse;
    use alloc::string::String;
    use alloc::vec::Vec;
    use serde_json::{Value, json};

    const NOW_MS: u64 = 1_800_000_000_000;

    /// The times to start, or the fields with errors.
    fn times(fields: Value) -> Result<(Option<StartTime>, Option<StartTime>), Vec<String>> {
        let Value::Object(mut fields) = fields else { panic!("an object") };
        fields.insert("class".into(), json!("echo"));
        let read = parse(&fields, NOW_MS);
        read.map(|spec| (spec.extensions.start, spec.extensions.expires))
            .map_err(|errors| errors.into_iter().map(|error| error.field).collect())
    }

    #[test]
    fn a_start_and_an_expiry_are_durations_or_times() {
        let (at, after) = (|ms| Some(StartTime::At(ms)), |ms| Some(StartTime::After(ms)));
        assert_eq!(times(json!({"delay": "10m", "expires": "1h"})), Ok((after(600_000), after(3_600_000))));
        let time = "2027-01-15T09:00:00+01:00";
        assert_eq!(times(json!({"run_at": time})), Ok((at(NOW_MS), None)));
        assert_eq!(times(json!({"expires": time})), Ok((None, at(NOW_MS))));
        assert_eq!(times(json!({"run_at": "1999-01-01T00:00:00Z"})), Ok((at(915_148_800_000), None)), "past");
        assert_eq!(times(json!({"delay": null, "run_at": null, "expires": null})), Ok((None, None)));
        assert_eq!(times(json!({"delay": "0s"})), Ok((None, None)), "no delay at all");
    }

    #[test]
    fn every_fault_of_a_time_is_named() {
        for (fields, faulty) in [
            (
                json!({"delay": "soon", "run_at": "02:30", "expires": "later"}),
                &["delay", "run_at", "run_at", "expires"][..],
            ),
            (json!({"delay": "1s", "run_at": "2027-03-01T02:30:00Z"}), &["run_at"]),
            (json!({"delay": 5, "expires": 5}), &["delay", "expires"]),
            (json!({"delay": "367d", "expires": "367d"}), &["delay", "expires"]),
            (json!({"run_at": "2028-03-01T02:30:00Z"}), &["run_at"]),
            (json!({"run_at": "2027-03-01T02:30:00"}), &["run_at"]),
            (json!({"expires": "2027-02-30T00:00:00Z"}), &["expires"]),
            (json!({"expires": "0s"}), &["expires"]),
            (json!({"delay": "1h", "expires": "1h"}), &["expires"]),
            (json!({"run_at": "2027-03-01T02:30:00Z", "expires": "2027-03-01T03:30:00+01:00"}), &["expires"]),
        ] {
            let expected = faulty.iter().map(ToString::to_string).collect();
            assert_eq!(times(fields.clone()), Err(expected), "{fields}");
        }
    }
}
