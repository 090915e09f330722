//! Reads and writes a pipeline. A step has the fields of a job, and those of [`STEP_FIELDS`].

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde_json::{Map, Value, json};

use super::batch::find_cycle;
use super::input_from::{NOT_WITH_WORKDIR, pattern};
use super::listed_items;
use super::reader::FieldReader;
use super::{
    FieldError, check_batch_name, defaults, field_names, fields_of, parse, parse_webhooks, shown_webhooks,
    suggestion,
};
use crate::ids::JobId;
use crate::inputs::InputSource;
use crate::job::JobSpec;
use crate::limits::{LABELS, PIPELINE_STEPS, STEP_NAME_BYTES};
use crate::pipeline::Pipeline;
use crate::step::Step;
use crate::webhook::template::BATCH_NAMES;

const FIELDS: [&str; 3] = ["name", "steps", "webhook"];
const STEP_FIELDS: [&str; 5] = ["name", "needs", "after", "each", "create_folders"];
/// Fields of a job that a step does not have, and what it has instead.
const REPLACED: [(&str, &str); 3] = [("ref", "name"), ("input_from", "needs"), ("run_at", "delay")];
/// Labels that a step may have beside `name`, `step`, `item` and `schedule`.
const STEP_LABELS: usize = LABELS - 4;

/// Parses a pipeline. `now_ms` is the time since 1970.
///
/// # Errors
/// All errors found, with fields such as `steps[1].memory`.
pub fn parse_pipeline(fields: &Map<String, Value>, now_ms: u64) -> Result<Pipeline, Vec<FieldError>> {
    let mut reader = FieldReader { fields, now_ms, batch: None, errors: Vec::new() };
    for name in fields.keys().filter(|name| !FIELDS.contains(&name.as_str())) {
        reader.add_error(name, format!("is not a field of a pipeline{}", suggestion(name, FIELDS)), None);
    }
    let name = reader.text("name").unwrap_or_default();
    reader.errors.extend(check_batch_name(&name).err());
    let webhooks = reader.get("webhook").map_or(Ok(Vec::new()), |value| parse_webhooks(value, BATCH_NAMES));
    let webhooks = webhooks.map_err(|found| reader.errors.extend(found)).unwrap_or_default();
    let all =
        reader.get("steps").and_then(Value::as_array).filter(|all| (1..=PIPELINE_STEPS).contains(&all.len()));
    let mut errors = reader.errors;
    let Some(all) = all else {
        errors.push(
            FieldError::new("steps", format!("must be a list of 1 to {PIPELINE_STEPS} steps"))
                .over(PIPELINE_STEPS),
        );
        return Err(errors);
    };
    let mut steps: Vec<Arc<JobSpec>> = Vec::new();
    for (position, step) in all.iter().enumerate() {
        let Value::Object(fields) = step else {
            errors.push(FieldError::new(format!("steps[{position}]"), "must be a JSON object"));
            continue;
        };
        let mut reader = FieldReader { fields, now_ms, batch: None, errors: Vec::new() };
        let mut job = reader.job_of_step();
        job.extensions.step = Some(Box::new(reader.step(position, all)));
        job.extensions.items = reader.listed_items(&job);
        // The jobs of its items have the same, and so have most other steps.
        job.extensions.shares_packages = job.extensions.packages.is_some();
        job.extensions.create_folders = reader.flag("create_folders");
        if errors.is_empty()
            && reader.errors.is_empty()
            && steps.first().is_some_and(|first| first.submitter != job.submitter)
        {
            reader.add_error("submitter", "must be the same in all steps".to_string(), None);
        }
        steps.push(Arc::new(job));
        let placed =
            |error: FieldError| FieldError { field: format!("steps[{position}].{}", error.field), ..error };
        errors.extend(reader.errors.into_iter().map(placed));
    }
    if errors.is_empty() {
        errors.extend(cycle_error(&steps));
    }
    if errors.is_empty() { Ok(Pipeline { name, steps, webhooks }) } else { Err(errors) }
}

impl FieldReader<'_> {
    fn job_of_step(&mut self) -> JobSpec {
        let mut fields = Map::new();
        for (name, value) in self.fields.iter().filter(|(name, _)| !STEP_FIELDS.contains(&name.as_str())) {
            let hint = match REPLACED.iter().find(|(replaced, _)| replaced == name) {
                Some((_, instead)) => format!("; use {instead}"),
                None if field_names().all(|known| known != name) => {
                    suggestion(name, field_names().chain(STEP_FIELDS))
                }
                None => {
                    fields.insert(name.clone(), value.clone());
                    continue;
                }
            };
            self.add_error(name, format!("is not a field of a step{hint}"), None);
        }
        let job = parse(&fields, self.now_ms)
            .map_err(|found| self.errors.extend(found))
            .unwrap_or_else(|()| defaults(""));
        if job.labels.len() > STEP_LABELS {
            let detail = format!("has {} members, the limit is {STEP_LABELS}", job.labels.len());
            self.add_error("labels", detail, Some(STEP_LABELS as u64));
        }
        job
    }

    fn step(&mut self, position: usize, all: &[Value]) -> Step {
        let name = self.get("name").and_then(Value::as_str).unwrap_or_default().to_string();
        if !(1..=STEP_NAME_BYTES).contains(&name.len())
            || name.contains(|c: char| c.is_control() || ":{".contains(c))
        {
            let detail = format!(
                "must have 1 to {STEP_NAME_BYTES} bytes, without colons, braces and control characters"
            );
            self.add_error("name", detail, Some(STEP_NAME_BYTES as u64));
        } else if all[..position].iter().any(|other| other["name"] == name) {
            self.add_error("name", "is also the name of an earlier step".to_string(), None);
        }
        let mut step = Step {
            run: JobId(0),
            position,
            name,
            needs: Vec::new(),
            after: Vec::new(),
            each: None,
            item: None,
        };
        for (index, text) in self.list("after").iter().enumerate() {
            match position_of(text, all) {
                Ok(position) => step.after.push(position),
                Err(detail) => self.add_error(&format!("after[{index}]"), detail, None),
            }
        }
        for (index, text) in self.list("needs").iter().enumerate() {
            match source(text, all) {
                // What such a step does cannot be compared, so the cache must not answer the next one.
                Ok(source) if !has_outputs(&all[source.position]) => step.after.push(source.position),
                Ok(source) => step.needs.push(source),
                Err(detail) => self.add_error(&format!("needs[{index}]"), detail, None),
            }
        }
        let is_listed = self.get("each").is_some_and(Value::is_array);
        let each = if is_listed { None } else { self.text("each") };
        match each.map(|text| source(&text, all)) {
            Some(Ok(source)) if source.pattern.is_some() => step.each = Some(source),
            Some(Ok(_)) => self.add_error(
                "each",
                "must be a step and a pattern, such as split:parts/*, or a list".to_string(),
                None,
            ),
            Some(Err(detail)) => self.add_error("each", detail, None),
            None => {}
        }
        if self.get("workdir").is_some() && (step.each.is_some() || !step.needs.is_empty()) {
            let field = if step.each.is_some() { "each" } else { "needs" };
            self.add_error(field, format!("{NOT_WITH_WORKDIR}; after only waits for a step"), None);
        }
        if is_listed {
            step.each = Some(InputSource { position, pattern: None });
        }
        step
    }
}

fn position_of(name: &str, all: &[Value]) -> Result<usize, String> {
    all.iter().position(|step| step["name"] == name).ok_or_else(|| {
        let shown: String = name.chars().take(STEP_NAME_BYTES).collect();
        let names =
            all.iter().filter_map(|step| step["name"].as_str()).filter(|name| name.len() <= STEP_NAME_BYTES);
        format!("names the unknown step {shown:?}{}", suggestion(&shown, names))
    })
}

fn has_outputs(step: &Value) -> bool {
    step["outputs"].as_array().is_some_and(|outputs| !outputs.is_empty())
}

/// Reads `STEP` or `STEP:PATTERN`.
fn source(text: &str, all: &[Value]) -> Result<InputSource, String> {
    let (name, files) = text.split_once(':').map_or((text, None), |(name, files)| (name, Some(files)));
    let position = position_of(name, all)?;
    if files.is_some_and(|files| files.starts_with(' ')) {
        return Err("must have no space after the colon".to_string());
    }
    if files.is_some() && !has_outputs(&all[position]) {
        return Err(format!("names files of the step {name}, which has no outputs"));
    }
    Ok(InputSource { position, pattern: files.map(pattern).transpose()? })
}

fn steps_of(jobs: &[Arc<JobSpec>]) -> Vec<&Step> {
    jobs.iter().filter_map(|job| job.extensions.step.as_deref()).collect()
}

fn cycle_error(jobs: &[Arc<JobSpec>]) -> Option<FieldError> {
    let steps = steps_of(jobs);
    let cycle = find_cycle(steps.len(), |step, index| steps[step].parents().nth(index))?;
    let names: Vec<&str> = cycle.iter().chain(cycle.first()).map(|(step, _)| &*steps[*step].name).collect();
    Some(FieldError::new(
        format!("steps[{}]", cycle.first()?.0),
        format!("waits for itself: {}", names.join(", ")),
    ))
}

/// The fields that [`parse_pipeline`] reads as this pipeline. Jobs are written as by [`fields_of`].
#[must_use]
pub fn pipeline_fields(pipeline: &Pipeline) -> Map<String, Value> {
    let steps = steps_of(&pipeline.steps);
    let source = |InputSource { position, pattern }: &InputSource| match pattern {
        Some(pattern) => format!("{}:{pattern}", steps[*position].name),
        None => steps[*position].name.clone(),
    };
    let given = |(name, value): (&str, Value)| {
        (![json!(null), json!([]), json!("")].contains(&value)).then(|| (name.to_string(), value))
    };
    let written = pipeline.steps.iter().zip(&steps).map(|(job, step)| {
        let after = step.after.iter().map(|position| &*steps[*position].name).collect();
        let own = [
            json!(step.name),
            step.needs.iter().map(source).collect(),
            after,
            step.item_source()
                .map_or_else(|| listed_items::written(&job.extensions.items), |each| json!(source(each))),
            json!(job.extensions.create_folders.then_some(true)),
        ];
        fields_of(job)
            .into_iter()
            .chain(STEP_FIELDS.into_iter().zip(own).filter_map(given))
            .collect::<Value>()
    });
    let values = [json!(pipeline.name), written.collect(), shown_webhooks(&pipeline.webhooks)];
    FIELDS.into_iter().zip(values).filter_map(given).collect()
}

impl Pipeline {
    /// The pipeline as [a schedule holds it](crate::ScheduleSpec::pipeline).
    #[must_use]
    pub fn into_job(self) -> JobSpec {
        let mut job = defaults("pipeline");
        job.submitter = self.steps.first().map(|step| step.submitter.clone()).unwrap_or_default();
        (job.extensions.steps, job.extensions.webhooks) = (self.steps, self.webhooks);
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a pipeline whose second step has these further fields.
    fn with(fields: &Value) -> Result<Pipeline, Vec<FieldError>> {
        let mut all = json!({"name": "report", "steps": [
            {"name": "split", "class": "sh", "outputs": ["parts"]},
            {"name": "fit", "class": "sh"},
            {"name": "mail", "class": "sh", "needs": ["fit", "split:parts/a*"]},
        ]});
        all["steps"][1].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        parse_pipeline(all.as_object().unwrap(), 0)
    }

    #[test]
    fn a_pipeline_is_read_as_it_is_written() {
        let pipeline = with(&json!({"each": "split:parts/*", "cache": true, "memory": "2G"})).unwrap();
        assert_eq!(steps_of(&pipeline.steps)[2].after, [1], "fit has no outputs");
        assert_eq!(parse_pipeline(&pipeline_fields(&pipeline), 0), Ok(pipeline));
        let files = json!({"a": {"file": format!("sha256:{}", "0".repeat(64))}});
        let listed =
            with(&json!({"each": [{"file": "a"}, "0.10"], "files": files, "create_folders": true})).unwrap();
        assert_eq!(
            (steps_of(&listed.steps)[1].parents().count(), listed.steps[1].extensions.level()),
            (0, 4)
        );
        assert_eq!(parse_pipeline(&pipeline_fields(&listed), 0), Ok(listed));
    }

    #[test]
    fn an_error_names_its_step_and_field() {
        for (fields, field, detail) in [
            (json!({"needs": ["spilt"]}), ".needs[0]", "did you mean split?"),
            (json!({"need": ["split"]}), ".need", "did you mean needs?"),
            (json!({"each": "split"}), ".each", "a step and a pattern"),
            (json!({"each": "split: parts/*"}), ".each", "no space"),
            (json!({"each": "mail:*"}), ".each", "has no outputs"),
            (json!({"each": "split:../*"}), ".each", "below its folder"),
            (json!({"needs": ["split"], "workdir": "/srv"}), ".needs", "workdir"),
            (json!({"each": []}), ".each", "1 to 10000 items"),
            (json!({"each": ["a", "a"]}), ".each[1]", "twice"),
            (json!({"each": ["a\n"]}), ".each[0]", "control characters"),
            (json!({"each": [{"file": "a"}]}), ".each[0]", "stored file"),
            (json!({"each": ["../a"], "outputs": ["{}.out"]}), ".each[0]", "outside the job's folder"),
            (json!({"name": "split"}), ".name", "earlier step"),
            (json!({"submitter": "other"}), ".submitter", "the same"),
            (json!({"memory": "much"}), ".memory", "a size"),
            (json!({"after": ["mail"]}), "", "fit, mail, fit"),
        ] {
            let error = with(&fields).unwrap_err().remove(0);
            assert!(
                error.field == format!("steps[1]{field}") && error.detail.contains(detail),
                "{fields}: {error:?}"
            );
        }
    }
}
