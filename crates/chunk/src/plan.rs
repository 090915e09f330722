//! The payload of a chunk: [`FIRST_LINE`], a line that lists show as the job's command, and a line of JSON. Long lists have the
//! [compact] format in place of that line.

use std::borrow::Cow;
use std::collections::BTreeMap;

use protocol::{FailureReason, JobSpec, RetryRule};
use serde::{Deserialize, Serialize};

use crate::FIRST_LINE;
use crate::compact::{self, Row};

/// The exit codes of a shell that cannot run a command. Another try on the same node would not help.
const COMMAND_MISSING: [i32; 2] = [126, 127];

/// What a chunk runs. Whatever is not named here, the items have from their job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// The script of the items that have none of their own.
    pub script: String,
    /// When a failed item runs again.
    pub retries: Retries,
    /// Whether the items run in the job's `workdir`.
    pub has_workdir: bool,
    /// The variables whose values are masked in the output.
    pub secrets: Vec<String>,
    /// In the order in which they run.
    pub items: Vec<Item>,
    /// Only in a [compact] plan, whose payload has these and the rows of the items, not their fields.
    #[serde(skip)]
    pub shapes: Vec<Item>,
}

/// The fields in which one item differs from others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Item {
    /// Its place in the list, from 1.
    pub number: u32,
    /// Replaces the script of the plan. To read it, use [`Plan::script_of`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<String>,
    /// Arguments of the script.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// Variables beside those of the job.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Labels beside those of the job.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Names and patterns of its result files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
    /// Only in a [compact] plan: what the other fields were made of.
    #[serde(skip)]
    pub row: Option<Row>,
}

/// The retry rule of the items. The job has `max_attempts` 1, and gets a further attempt only for its open items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retries {
    max_attempts: u32,
    base_ms: u64,
    max_ms: u64,
    rule: Option<RetryRule>,
}

impl Retries {
    /// The rule of this job.
    #[must_use]
    pub fn of(job: &JobSpec) -> Self {
        Self {
            max_attempts: job.max_attempts,
            base_ms: job.retry_base_ms,
            max_ms: job.retry_max_ms,
            rule: job.extensions.retry.clone(),
        }
    }

    /// Whether an item runs again on the same node after its attempt with this number has failed.
    #[must_use]
    pub fn covers(&self, attempt: u32, reason: FailureReason, exit_code: Option<i32>) -> bool {
        !Self::lacks_command(exit_code) && self.covers_elsewhere(attempt, reason, exit_code)
    }

    /// Whether a shell says by this code that it could not run a command.
    #[must_use]
    pub fn lacks_command(exit_code: Option<i32>) -> bool {
        exit_code.is_some_and(|code| COMMAND_MISSING.contains(&code))
    }

    /// Whether a failed item runs again if there is another node for it.
    #[must_use]
    pub fn covers_elsewhere(&self, attempt: u32, reason: FailureReason, exit_code: Option<i32>) -> bool {
        if attempt >= self.max_attempts {
            return false;
        }
        self.rule.clone().unwrap_or_else(RetryRule::default_rule).covers(reason, exit_code)
    }

    /// The pause after the attempt with this number.
    #[must_use]
    pub fn pause_ms(&self, attempt: u32) -> u64 {
        let factor = 2_u64.saturating_pow(attempt.saturating_sub(1));
        self.base_ms.saturating_mul(factor).min(self.max_ms)
    }
}

impl Plan {
    /// Reads a payload. `None` if it is not that of a chunk.
    #[must_use]
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let rest = str::from_utf8(payload).ok()?.strip_prefix(FIRST_LINE)?;
        let (_title, json) = rest.split_once('\n')?;
        match json.strip_prefix(compact::FORMAT_LINE) {
            Some(text) => compact::parse(text),
            None => serde_json::from_str(json).ok(),
        }
    }

    /// The payload of the job.
    #[must_use]
    pub fn payload(&self) -> String {
        if !self.shapes.is_empty() {
            return format!("{FIRST_LINE}{}\n{}", self.title(), compact::write(self));
        }
        // Texts and numbers always have a form in JSON.
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{FIRST_LINE}{}\n{json}\n", self.title())
    }

    fn title(&self) -> String {
        let numbers = self.items.iter().map(|item| item.number);
        match (numbers.clone().min(), numbers.max()) {
            (Some(first), Some(last)) if first < last => {
                format!("{} items from {first} to {last}", self.items.len())
            }
            (first, _) => format!("item {}", first.unwrap_or_default()),
        }
    }

    /// The script that an item runs. In a compact plan it is made now, and all of them together can be far larger than the payload.
    #[must_use]
    pub fn script_of<'a>(&'a self, item: &'a Item) -> Cow<'a, str> {
        if let Some(row) = &item.row
            && let Some(script) = self.shapes.get(row.shape).and_then(|shape| shape.script.as_ref())
        {
            return Cow::Owned(row.fill(script));
        }
        Cow::Borrowed(item.script.as_deref().unwrap_or(&self.script))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As 0.5.0 writes it. Jobs with this payload are in the history of clusters.
    const RELEASED: &str = concat!(
        "#!understudy chunk-runner\n2 items from 7 to 9\n",
        r#"{"script":"wc \"$1\"\n","retries":{"max_attempts":3,"base_ms":1000,"max_ms":1500,"#,
        r#""rule":{"on":["exit"],"not_exit_codes":[4]}},"has_workdir":true,"secrets":["KEY"],"#,
        r#""items":[{"number":7,"args":["a"],"env":{"N":"1"},"labels":{"item":"a"},"outputs":["*.txt"]},"#,
        r#"{"number":9,"script":"true"}]}"#,
        "\n"
    );

    #[test]
    fn a_released_payload_is_read_and_written_alike() {
        let plan = Plan::parse(RELEASED.as_bytes()).unwrap();
        assert_eq!([0, 1].map(|index| plan.script_of(&plan.items[index])), ["wc \"$1\"\n", "true"]);
        assert_eq!(plan.payload(), RELEASED);
        assert_eq!(Plan::parse(b"#!/bin/sh\n\n{}"), None);
    }

    #[test]
    fn an_item_is_retried_as_its_job_would_be() {
        let retries = Plan::parse(RELEASED.as_bytes()).unwrap().retries;
        let covers = |attempt, code| retries.covers(attempt, FailureReason::Exit, Some(code));
        assert_eq!([covers(2, 1), covers(3, 1), covers(1, 4), covers(1, 127)], [true, false, false, false]);
        assert!(!retries.covers(1, FailureReason::Signal, None));
        assert_eq!([1, 2, 999].map(|attempt| retries.pause_ms(attempt)), [1_000, 1_500, 1_500]);
    }
}
