//! Reads the definition of a schedule from JSON, and reports all its errors at once.

use std::sync::Arc;

use calendar::{Cron, Zone, split_zone};
use protocol::limits::SCHEDULE_NAME_BYTES;
use protocol::submit::{self, FieldError, suggestion};
use protocol::{CatchUp, JobSpec, Overlap, ScheduleSpec, StartTime};
use serde_json::{Map, Value};

const FIELDS: [&str; 7] = ["name", "cron", "timezone", "overlap", "catch_up", "job", "pipeline"];

/// Parses a definition. `path_name` is the name in the path, which the body may leave out.
pub(super) fn parse(
    fields: &Map<String, Value>,
    path_name: Option<&str>,
    now_ms: u64,
) -> Result<ScheduleSpec, Vec<FieldError>> {
    let mut reader = Reader { fields, errors: Vec::new() };
    for name in fields.keys().filter(|name| !FIELDS.contains(&name.as_str())) {
        let meant = suggestion(name, FIELDS);
        let in_job = ["class", "payload", "args", "env", "webhook"].contains(&name.as_str());
        let hint = if in_job { "; it belongs in job".to_string() } else { meant };
        reader.add_error(name, format!("is not a field of a schedule{hint}"), None);
    }
    let name = reader.name(path_name);
    let cron = reader.cron();
    let timezone = reader.timezone();
    let catch_up = reader.choice("catch_up", &CatchUp::NAMES).unwrap_or_default();
    // Slots that are made up for come all at once. Skipping would leave only the first.
    let usual = if catch_up == CatchUp::All { Overlap::Queue } else { Overlap::default() };
    let overlap = reader.choice("overlap", &Overlap::NAMES).unwrap_or(usual);
    let job = Arc::new(match fields.get("pipeline").filter(|value| !value.is_null()) {
        Some(pipeline) => reader.pipeline(pipeline, now_ms),
        None => reader.job(now_ms),
    });
    if reader.errors.is_empty() {
        Ok(ScheduleSpec { name, cron, timezone, overlap, catch_up, job })
    } else {
        Err(reader.errors)
    }
}

/// The job of a definition that is not parsed yet, or the steps of its pipeline.
pub(super) fn jobs(fields: &mut Map<String, Value>) -> &mut [Value] {
    let jobs = match fields.get("pipeline") {
        None | Some(Value::Null) => fields.get_mut("job").map(std::slice::from_mut),
        Some(_) => fields.get_mut("pipeline").map(crate::submit::pipeline::steps),
    };
    jobs.unwrap_or_default()
}

/// Parses only the fields `cron` and `timezone`.
pub(super) fn times(fields: &Map<String, Value>) -> Result<(Cron, Zone), Vec<FieldError>> {
    let mut reader = Reader { fields, errors: Vec::new() };
    match (reader.cron().parse(), reader.timezone().parse()) {
        (Ok(cron), Ok(zone)) if reader.errors.is_empty() => Ok((cron, zone)),
        _ => Err(reader.errors),
    }
}

struct Reader<'a> {
    fields: &'a Map<String, Value>,
    errors: Vec<FieldError>,
}

impl Reader<'_> {
    fn add_error(&mut self, field: &str, detail: String, limit: Option<u64>) {
        self.errors.push(FieldError { field: field.chars().take(200).collect(), detail, limit, code: None });
    }

    /// A text field. `None` if it is missing or has another type, which is an error.
    fn text(&mut self, name: &str) -> Option<String> {
        match self.fields.get(name) {
            None | Some(Value::Null) => None,
            Some(Value::String(text)) => Some(text.clone()),
            Some(_) => {
                self.add_error(name, "must be text".to_string(), None);
                None
            }
        }
    }

    fn has_error(&self, field: &str) -> bool {
        self.errors.iter().any(|error| error.field == field)
    }

    fn name(&mut self, path_name: Option<&str>) -> String {
        let given = self.text("name");
        let name = match (given, path_name) {
            (Some(given), Some(path_name)) if given != path_name => {
                let detail = format!("must be {path_name:?} as in the path, or be left out");
                self.add_error("name", detail, None);
                return given;
            }
            (given, path_name) => given.or_else(|| path_name.map(ToString::to_string)),
        };
        let Some(name) = name else {
            if !self.has_error("name") {
                self.add_error("name", "is required".to_string(), None);
            }
            return String::new();
        };
        let is_plain =
            !name.chars().any(|c| c.is_control() || c.is_whitespace() || matches!(c, '/' | '?' | '#'));
        if !is_plain || !(1..=SCHEDULE_NAME_BYTES).contains(&name.len()) || matches!(&*name, "." | "..") {
            let detail = format!(
                "must have 1 to {SCHEDULE_NAME_BYTES} bytes without spaces, control characters, /, ? and #"
            );
            self.add_error("name", detail, Some(SCHEDULE_NAME_BYTES as u64));
        }
        name
    }

    fn cron(&mut self) -> String {
        let Some(text) = self.text("cron") else {
            if !self.has_error("cron") {
                let detail = "is required: minute hour day month weekday, such as 30 2 * * * for 02:30";
                self.add_error("cron", detail.to_string(), None);
            }
            return String::new();
        };
        match split_zone(&text).1.parse::<Cron>() {
            Ok(cron) => return cron.as_str().to_string(),
            Err(error) => self.add_error("cron", error.to_string(), None),
        }
        text
    }

    /// The zone of the field `timezone`, or the one before the times in `cron`.
    fn timezone(&mut self) -> String {
        let in_cron = self.fields.get("cron").and_then(Value::as_str).and_then(|text| split_zone(text).0);
        let mut found: Option<Zone> = None;
        for (field, text) in [("cron", in_cron.map(String::from)), ("timezone", self.text("timezone"))] {
            match (text.map(|text| text.parse::<Zone>()), &found) {
                (None, _) => {}
                (Some(Err(error)), _) => self.add_error(field, error.to_string(), None),
                (Some(Ok(zone)), Some(other)) if zone.name() != other.name() => {
                    self.add_error(field, format!("is {zone}, but cron names {other}: leave one out"), None);
                }
                (Some(Ok(zone)), _) => found = Some(zone),
            }
        }
        found.unwrap_or_else(Zone::utc).name().to_string()
    }

    fn choice<T: Copy>(&mut self, field: &str, values: &[(&str, T)]) -> Option<T> {
        let text = self.text(field)?;
        let found = values.iter().find(|(name, _)| *name == text).map(|(_, value)| *value);
        if found.is_none() {
            let names: Vec<&str> = values.iter().map(|(name, _)| *name).collect();
            self.add_error(field, format!("must be one of {}", names.join(", ")), None);
        }
        found
    }

    fn job(&mut self, now_ms: u64) -> JobSpec {
        let Some(Value::Object(fields)) = self.fields.get("job") else {
            let detail =
                r#"is required: the fields of a submission, such as {"class": "sh", "payload": "./backup"}"#;
            self.add_error("job", detail.to_string(), None);
            return submit::defaults("");
        };
        let job = match submit::parse(fields, now_ms) {
            Ok(job) => job,
            Err(errors) => {
                let inner = |error: FieldError| FieldError { field: format!("job.{}", error.field), ..error };
                self.errors.extend(errors.into_iter().map(inner));
                return submit::defaults("");
            }
        };
        if matches!(job.extensions.start, Some(StartTime::At(_))) {
            self.add_error("job.run_at", "cannot be given: cron says when the job starts".to_string(), None);
        }
        if !job.extensions.after.is_empty() {
            let detail = "cannot be given: each job of the schedule would wait for the same jobs";
            let field = if job.extensions.input_from.is_empty() { "job.after" } else { "job.input_from" };
            self.add_error(field, detail.to_string(), None);
        }
        if job.extensions.cache.is_some() {
            let detail = "cannot be given: every job of a schedule runs";
            self.add_error("job.cache", detail.to_string(), None);
        }
        self.check_repeatable("job", &job);
        job
    }

    fn check_repeatable(&mut self, path: &str, job: &JobSpec) {
        // No answer has these two, so a schedule that is read, changed and sent back would lose them.
        if job.extensions.private_env.is_some() {
            self.add_error(
                &format!("{path}.private_env"),
                "cannot be given in a schedule; use secrets".to_string(),
                None,
            );
        }
        if job.extensions.held {
            self.add_error(
                &format!("{path}.held"),
                "cannot be given in a schedule; pause it".to_string(),
                None,
            );
        }
        if matches!(job.extensions.expires, Some(StartTime::At(_))) {
            let detail = "must be a duration, such as 1h: it counts from the start of each job's time";
            self.add_error(&format!("{path}.expires"), detail.to_string(), None);
        }
    }

    fn pipeline(&mut self, value: &Value, now_ms: u64) -> JobSpec {
        if self.fields.get("job").is_some_and(|job| !job.is_null()) {
            self.add_error("job", "cannot be given together with pipeline".to_string(), None);
        }
        let parsed = submit::parse_pipeline(value.as_object().unwrap_or(&Map::new()), now_ms);
        let inner = |error: FieldError| FieldError { field: format!("pipeline.{}", error.field), ..error };
        let Ok(pipeline) = parsed.map_err(|errors| self.errors.extend(errors.into_iter().map(inner))) else {
            return submit::defaults("");
        };
        for (position, step) in pipeline.steps.iter().enumerate() {
            self.check_repeatable(&format!("pipeline.steps[{position}]"), step);
        }
        pipeline.into_job()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(value: &Value, path_name: Option<&str>) -> Result<ScheduleSpec, Vec<String>> {
        let parsed = parse(value.as_object().unwrap(), path_name, 1_800_000_000_000);
        parsed.map_err(|errors| errors.into_iter().map(|error| error.field).collect())
    }

    #[test]
    fn a_definition_needs_name_cron_and_job() {
        let job = json!({"class": "echo"});
        let schedule = read(&json!({"name": "a", "cron": "30 2 * * *", "job": job}), None).unwrap();
        assert_eq!((schedule.timezone.as_str(), schedule.overlap), ("UTC", Overlap::Skip));
        assert_eq!(schedule.catch_up, CatchUp::Last);
        let all = json!({"cron": "@daily", "timezone": "europe/prague", "catch_up": "all", "job": job});
        let schedule = read(&all, Some("b")).unwrap();
        assert_eq!((schedule.name.as_str(), schedule.timezone.as_str()), ("b", "Europe/Prague"));
        assert_eq!(schedule.overlap, Overlap::Queue, "each slot that is made up for gets its job");
        assert_eq!(read(&json!({}), None), Err(["name", "cron", "job"].map(String::from).into()));
    }

    #[test]
    fn every_error_is_named_with_its_field() {
        let bad = json!({"name": "a b", "cron": "30 2 * *", "timezone": "Prag", "overlap": "kill", "catch_up": 1,
            "class": "sh", "job": {"class": "", "run_at": "soon"}});
        let expected =
            ["class", "name", "cron", "timezone", "catch_up", "overlap", "job.class", "job.run_at"];
        assert_eq!(read(&bad, None), Err(expected.map(String::from).into()));
        let cached = json!({"name": "a", "cron": "* * * * *", "job": {"class": "sh", "cache": true}});
        assert_eq!(read(&cached, None), Err(["job.cache"].map(String::from).into()));
        let job =
            json!({"class": "sh", "run_at": "2027-03-01T02:30:00Z", "expires": "2027-03-01T02:30:00+00:10"});
        let errors = read(&json!({"name": "b", "cron": "* * * * *", "job": job}), Some("a")).unwrap_err();
        assert!(errors.contains(&"name".to_string()) && errors.iter().any(|field| field.starts_with("job.")));
    }

    #[test]
    fn the_zone_may_stand_before_the_times() {
        let mut fields = json!({"cron": "CRON_TZ=europe/prague 30 2 * * *", "job": {"class": "echo"}});
        let schedule = read(&fields, Some("a")).unwrap();
        assert_eq!((schedule.cron.as_str(), schedule.timezone.as_str()), ("30 2 * * *", "Europe/Prague"));
        fields["timezone"] = json!("Europe/Prague");
        assert_eq!(read(&fields, Some("a")), Ok(schedule));
        fields["timezone"] = json!("UTC");
        assert_eq!(read(&fields, Some("a")), Err(vec!["timezone".to_string()]));
        fields["cron"] = json!("TZ=Prag 30 2 * * *");
        assert_eq!(read(&fields, Some("a")), Err(vec!["cron".to_string()]));
    }
}
