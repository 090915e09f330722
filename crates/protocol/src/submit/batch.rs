//! Reads the jobs of a batch. They can name each other by `ref`, and so form a graph, which must have no cycle.

pub(super) mod common;
pub(super) mod final_job;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use serde_json::Value;

use super::{FieldError, read_job};
use crate::ids::JobId;
use crate::job::JobSpec;
use crate::limits::{BATCH_EDGES, BATCH_ERRORS, REF_BYTES};
use crate::sharing::SharedValues;

/// Most jobs of a cycle that an error names.
const CYCLE_NAMES: usize = 10;

/// The names of the jobs in a batch, and the values that they share. The ids are consecutive.
#[derive(Debug)]
pub(super) struct BatchNames<'a> {
    first: JobId,
    positions: BTreeMap<&'a str, usize>,
    shared: &'a SharedValues,
}

impl<'a> BatchNames<'a> {
    /// Reads `ref` of each job.
    fn read(
        items: &'a [Value],
        shared: &'a SharedValues,
        first: JobId,
        errors: &mut Vec<FieldError>,
    ) -> Self {
        let mut positions = BTreeMap::new();
        for (position, item) in items.iter().enumerate() {
            let detail = match item.get("ref") {
                None | Some(Value::Null) => continue,
                Some(Value::String(name)) if name.is_empty() || name.len() > REF_BYTES => {
                    format!("must have 1 to {REF_BYTES} bytes, has {}", name.len())
                }
                Some(Value::String(name)) if name.chars().any(char::is_control) => {
                    "must not hold control characters".to_string()
                }
                Some(Value::String(name)) => match positions.get(name.as_str()) {
                    Some(other) => format!("is also the ref of [{other}]"),
                    None => {
                        positions.insert(name.as_str(), position);
                        continue;
                    }
                },
                Some(_) => "must be text".to_string(),
            };
            errors.push(FieldError { field: format!("[{position}].ref"), detail, limit: None, code: None });
            if errors.len() >= BATCH_ERRORS {
                break;
            }
        }
        Self { first, positions, shared }
    }

    /// The id of the job with this name.
    pub(super) fn job(&self, name: &str) -> Option<JobId> {
        let position = *self.positions.get(name)?;
        Some(JobId(self.first.0.wrapping_add(position as u128)))
    }

    /// The name of the job at this position. Every job that another one of the batch names has one.
    fn name(&self, position: usize) -> &'a str {
        self.positions.iter().find(|(_, at)| **at == position).map_or("", |(name, _)| name)
    }
}

/// Parses the jobs of a batch. `first` is the id of the first one, and the others follow it. `now_ms` is the time since 1970.
///
/// # Errors
/// About [`BATCH_ERRORS`] errors at most, each with the position of its job: `[17].timeout`.
pub fn parse_batch(
    items: &[Value],
    shared: &SharedValues,
    first: JobId,
    now_ms: u64,
) -> Result<Vec<Arc<JobSpec>>, Vec<FieldError>> {
    let mut errors = Vec::new();
    let names = BatchNames::read(items, shared, first, &mut errors);
    let (mut specs, mut edges) = (Vec::with_capacity(items.len()), 0);
    for (position, item) in items.iter().enumerate() {
        if errors.len() >= BATCH_ERRORS {
            break;
        }
        let read = match item {
            Value::Object(fields) => read_job(fields, now_ms, Some(&names)),
            _ => {
                let (field, detail) = (String::new(), "must be a JSON object".to_string());
                Err(vec![FieldError { field, detail, limit: None, code: None }])
            }
        };
        match read {
            Ok(spec) => {
                edges += spec.extensions.after.len();
                specs.push(Arc::new(spec));
            }
            Err(found) => errors.extend(found.into_iter().map(|error| with_position(position, error))),
        }
    }
    if edges > BATCH_EDGES {
        let detail = format!("name {edges} jobs in after, the limit is {BATCH_EDGES}");
        errors.push(FieldError {
            field: "jobs".to_string(),
            detail,
            limit: Some(BATCH_EDGES as u64),
            code: None,
        });
    }
    let parent = |job: usize, index: usize| {
        let offset = specs[job].extensions.after.get(index)?.job.0.wrapping_sub(first.0);
        Some(usize::try_from(offset).unwrap_or(usize::MAX))
    };
    if errors.is_empty()
        && let Some(cycle) = find_cycle(specs.len(), parent)
    {
        errors.push(cycle_error(&cycle, &names));
    }
    if errors.is_empty() { Ok(specs) } else { Err(errors) }
}

/// Adds the position of the job in the batch to an error: `[17].timeout`.
fn with_position(position: usize, error: FieldError) -> FieldError {
    let dot = if error.field.is_empty() { "" } else { "." };
    FieldError { field: format!("[{position}]{dot}{}", error.field), ..error }
}

/// A job on a path through the graph: its position in the batch, and the index of the next one in its `after`.
type Step = (usize, usize);

/// Finds jobs of the batch that wait for each other. `parent` gives the position of each parent of a job. Follows every edge once.
pub(super) fn find_cycle(jobs: usize, parent: impl Fn(usize, usize) -> Option<usize>) -> Option<Vec<Step>> {
    let (mut is_done, mut is_on_path) = (vec![false; jobs], vec![false; jobs]);
    for root in 0..jobs {
        let mut path: Vec<Step> = Vec::new();
        if !is_done[root] {
            is_on_path[root] = true;
            path.push((root, 0));
        }
        while let Some((job, next)) = path.last_mut() {
            let Some(position) = parent(*job, *next) else {
                (is_done[*job], is_on_path[*job]) = (true, false);
                path.pop();
                continue;
            };
            *next += 1;
            // Other parents existed before the batch, so they cannot wait for it.
            if position >= jobs {
                continue;
            }
            if is_on_path[position] {
                let begin = path.iter().position(|(job, _)| *job == position).unwrap_or_default();
                return Some(path[begin..].iter().map(|(job, next)| (*job, next - 1)).collect());
            }
            if !is_done[position] {
                is_on_path[position] = true;
                path.push((position, 0));
            }
        }
    }
    None
}

fn cycle_error(cycle: &[Step], names: &BatchNames<'_>) -> FieldError {
    let (position, index) = cycle.first().copied().unwrap_or_default();
    let mut path: Vec<String> =
        cycle.iter().take(CYCLE_NAMES).map(|(job, _)| names.name(*job).to_string()).collect();
    if cycle.len() > CYCLE_NAMES {
        path.push(format!("{} more", cycle.len() - CYCLE_NAMES));
    }
    path.push(names.name(position).to_string());
    let detail = format!("a cycle: {}", path.join(", "));
    FieldError { field: format!("[{position}].after[{index}]"), detail, limit: None, code: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{BATCH_JOBS, PARENTS};
    use crate::parents::WantedEnd;
    use serde_json::json;

    const FIRST: JobId = JobId(100);

    fn parse(items: Value) -> Result<Vec<Arc<JobSpec>>, Vec<(String, String)>> {
        let Value::Array(items) = items else { panic!("a list") };
        let read = parse_batch(&items, &SharedValues::default(), FIRST, 0);
        read.map_err(|errors| errors.into_iter().map(|error| (error.field, error.detail)).collect())
    }

    fn error(items: Value) -> (String, String) {
        parse(items).expect_err("an error").remove(0)
    }

    #[test]
    fn jobs_name_each_other_in_any_order_and_earlier_ones_by_id() {
        let old = JobId(7);
        let specs = parse(json!([
            {"class": "echo", "ref": "end", "after": ["#b", {"job": "#a", "on": "ended"}, old.to_string()]},
            {"class": "echo", "ref": "a"},
            {"class": "echo", "ref": "b", "after": [{"job": "#a", "on": "failed"}]},
            {"class": "echo"},
        ]))
        .expect("a graph");
        let parents = |at: usize| -> Vec<(u128, WantedEnd)> {
            specs[at].extensions.after.iter().map(|parent| (parent.job.0, parent.on)).collect()
        };
        let expected = [(102, WantedEnd::Succeeded), (101, WantedEnd::Ended), (7, WantedEnd::Succeeded)];
        assert_eq!((parents(0), parents(1)), (expected.to_vec(), vec![]));
        assert_eq!(parents(2), [(101, WantedEnd::Failed)]);
    }

    #[test]
    fn a_cycle_is_refused_with_its_path() {
        let job = |name: &str, after: &[&str]| json!({"class": "echo", "ref": name, "after": after});
        let refused = |items: &[Value]| error(Value::Array(items.to_vec()));
        let of = |field: &str, path: &str| (field.to_string(), format!("a cycle: {path}"));
        assert_eq!(refused(&[job("a", &["#b"]), job("b", &["#a"])]), of("[0].after[0]", "a, b, a"));
        assert_eq!(refused(&[job("a", &["#a"])]), of("[0].after[0]", "a, a"));
        // The way into the cycle does not belong to it.
        let items = [job("in", &["#a"]), job("c", &[]), job("a", &["#c", "#b"]), job("b", &["#a"])];
        assert_eq!(refused(&items), of("[2].after[1]", "a, b, a"));
        let ring: Vec<Value> =
            (0..20).map(|n| job(&n.to_string(), &[&format!("#{}", (n + 1) % 20)])).collect();
        assert_eq!(refused(&ring), of("[0].after[0]", "0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10 more, 0"));
    }

    #[test]
    fn the_longest_chain_is_no_cycle() {
        let after = |n: usize| if n == 0 { vec![] } else { vec![format!("#{}", n - 1)] };
        let items = (0..BATCH_JOBS).rev();
        let items = items.map(|n| json!({"class": "echo", "ref": n.to_string(), "after": after(n)}));
        assert_eq!(parse(items.collect()).map(|specs| specs.len()), Ok(BATCH_JOBS));
    }

    #[test]
    fn unknown_and_repeated_names_are_refused_where_they_stand() {
        let cases = [
            (
                json!([{"class": "echo", "after": ["#x"]}]),
                "[0].after[0]",
                "no job of this batch has the ref x",
            ),
            (json!([{"class": "echo", "ref": "a"}, {"class": "echo", "ref": "a"}]), "[1].ref", "of [0]"),
            (json!([{"class": "echo", "ref": ""}]), "[0].ref", "1 to 200 bytes"),
            (json!([{"class": "echo", "ref": 5}]), "[0].ref", "must be text"),
            (
                json!([{"class": "echo", "ref": "a"}, {"class": "echo", "after": ["#a", {"job": "#a"}]}]),
                "[1].after[1]",
                "names the same job as after[0]",
            ),
            (json!([{"class": "echo"}, 5]), "[1]", "must be a JSON object"),
            (json!([{"class": "echo"}, {"class": "echo", "timeout": 5}]), "[1].timeout", ""),
        ];
        for (items, field, detail) in cases {
            let found = error(items.clone());
            assert!(found.0 == field && found.1.contains(detail), "{items}: {found:?}");
        }
    }

    #[test]
    fn a_batch_has_a_limit_for_all_parents_together() {
        let parents: Vec<String> = (1..=PARENTS as u128).map(|n| JobId(1_000_000 + n).to_string()).collect();
        let job = json!({"class": "echo", "after": parents});
        let jobs = BATCH_EDGES / PARENTS;
        assert!(parse(Value::Array(vec![job.clone(); jobs])).is_ok());
        assert_eq!(error(Value::Array(vec![job; jobs + 1])).0, "jobs");
    }
}
