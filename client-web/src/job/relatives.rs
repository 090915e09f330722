//! What a job waits for, and what waits for it.

use api_types::{Dependencies, Job, Parent};

use crate::text;

/// Characters of a name in the narrow column.
const NAME_CHARS: usize = 60;

/// Another job, or a batch.
#[derive(Clone)]
pub(crate) struct Relative {
    pub(crate) path: String,
    pub(crate) name: String,
    /// The state in the API.
    pub(crate) state: String,
    pub(crate) has_not_started: bool,
    /// How a parent has to end, unless it has to succeed.
    pub(crate) condition: &'static str,
}

impl Relative {
    pub(crate) fn new(job: &Job) -> Self {
        Self {
            path: format!("/jobs/{}", job.id),
            name: text::cut(&text::name(job), NAME_CHARS),
            state: job.state.clone(),
            has_not_started: job.reason.as_deref() == Some("dependency"),
            condition: "",
        }
    }

    /// The state for shape and colour.
    pub(crate) fn look(&self) -> &str {
        if self.has_not_started { "skipped" } else { &self.state }
    }

    pub(crate) fn word(&self) -> &str {
        if self.has_not_started { "did not start" } else { &self.state }
    }

    pub(super) fn is_open(&self) -> bool {
        !api_types::is_final(&self.state)
    }
}

/// At most `most` parents. Those that have not ended as wanted come first.
pub(super) fn parents(job: &Job, known: &Dependencies, most: usize) -> Vec<Relative> {
    let mut parents: Vec<&Parent> = job.after.iter().collect();
    parents.sort_by_key(|parent| match parent.ended.as_deref() {
        Some(ended) if ended == parent.on || parent.on == "ended" => 2,
        Some(_) => 0,
        None => 1,
    });
    parents.into_iter().take(most).map(|parent| self::parent(parent, known)).collect()
}

fn parent(parent: &Parent, known: &Dependencies) -> Relative {
    let condition = match parent.on.as_str() {
        "failed" => "must fail",
        "ended" => "any outcome",
        _ => "",
    };
    if let Some(job) = known.parents.iter().find(|job| job.id == parent.job) {
        return Relative { condition, ..Relative::new(job) };
    }
    let batch = known.parent_batches.iter().find(|batch| batch.id == parent.job);
    Relative {
        path: format!("/{}/{}", if batch.is_some() { "batches" } else { "jobs" }, parent.job),
        name: batch
            .map_or_else(|| parent.job.clone(), |batch| text::cut(&crate::batches::name(batch), NAME_CHARS)),
        state: parent.ended.clone().or(batch.map(|batch| batch.state.clone())).unwrap_or("not ended".into()),
        has_not_started: false,
        condition,
    }
}
