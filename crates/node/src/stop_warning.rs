//! The warning of a node that is told to exit while it runs jobs.

use std::cmp::Reverse;
use std::time::Duration;

use protocol::AttemptRef;
use text::{counted, exact_duration};

/// How the warning begins. `up` finds it by that in the output of its nodes.
pub const STOP_WARNING: &str = "Stopping with ";
/// Most jobs that the warning names.
const NAMED_JOBS: usize = 5;

/// Names the oldest of these attempts, and the commands that would have spared them. `None` if there are none.
pub(crate) fn text(node: &str, mut ages: Vec<(AttemptRef, Duration)>, deadline_ms: u64) -> Option<String> {
    if ages.is_empty() {
        return None;
    }
    ages.sort_by_key(|(_, age)| Reverse(*age));
    let mut named = Vec::new();
    for (attempt, age) in ages.iter().take(NAMED_JOBS) {
        let age = humantime::format_duration(Duration::from_secs(age.as_secs()));
        named.push(format!("{} (for {age})", attempt.job));
    }
    if ages.len() > NAMED_JOBS {
        named.push(format!("and {} more", ages.len() - NAMED_JOBS));
    }
    Some(format!(
        "{STOP_WARNING}{}: {}. What has not finished in {} is killed, and loses its progress. Instead of a signal, \
         `understudy restart {node}` keeps jobs running, and `understudy drain {node} --wait` waits for them",
        counted(ages.len() as u64, "running job"),
        named.join(", "),
        exact_duration(deadline_ms)
    ))
}

#[cfg(test)]
mod tests {
    use protocol::JobId;

    use super::*;

    #[test]
    fn the_oldest_jobs_are_named_with_their_ages() {
        let aged =
            |n: u64| (AttemptRef { job: JobId(n.into()), attempt: 1 }, Duration::from_millis(n * 3_600_200));
        let said = text("b", (1..=7).map(aged).collect(), 7_000).unwrap();
        assert!(
            said.starts_with(&format!("Stopping with 7 running jobs: {} (for 7h 1s), ", JobId(7))),
            "{said}"
        );
        assert!(said.contains("(for 3h), and 2 more. What has not finished in 7s"), "{said}");
        assert_eq!(text("b", Vec::new(), 7_000), None);
    }
}
