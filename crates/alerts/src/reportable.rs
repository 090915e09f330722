//! Chooses the problems that get an alert of their own.

use api_types::{Alert, ClusterProblem, Status, some_names};
use protocol::WarningCode::{NodeDown, ScheduleSkipped, ScheduleWaits};
use system::clock::wall_ms;

use crate::config::Config;

pub(crate) fn reportable(status: &Status, config: &Config, open: &[Alert]) -> Vec<ClusterProblem> {
    let mut problems = status.problems(wall_ms(), str::to_string);
    // A schedule that waits also skips its times after some hours, which is no news.
    problems.dedup_by(|next, first| {
        first.code == ScheduleWaits.name()
            && next.code == ScheduleSkipped.name()
            && first.subject == next.subject
    });
    problems.retain(|problem| !config.ignores(&problem.code, &problem.subject));
    merge_waiting_schedules(&problems, open)
}

/// Makes the schedules that wait for a node part of that node's alert, if it has or will get one.
fn merge_waiting_schedules(problems: &[ClusterProblem], open: &[Alert]) -> Vec<ClusterProblem> {
    let is_open =
        |code: &str, subject: &str| open.iter().any(|alert| alert.code == code && alert.subject == subject);
    let is_reported = |node: &String| {
        is_open(NodeDown.name(), node)
            || problems.iter().any(|problem| problem.code == NodeDown.name() && problem.subject == *node)
    };
    let mut own = Vec::new();
    let mut merged = Vec::new();
    for problem in problems {
        // An alert that is open already would seem to have ended.
        if problem.awaited_nodes.iter().any(is_reported) && !is_open(&problem.code, &problem.subject) {
            merged.push(problem);
        } else {
            own.push(problem.clone());
        }
    }
    for node in own.iter_mut().filter(|problem| problem.code == NodeDown.name()) {
        let waiting = merged.iter().filter(|schedule| schedule.awaited_nodes.contains(&node.subject));
        let names: Vec<&str> = waiting.map(|schedule| schedule.subject.as_str()).collect();
        if let Some(names) = some_names(&names) {
            node.advice += &format!(". Schedules that wait for it: {names}");
        }
    }
    own
}
