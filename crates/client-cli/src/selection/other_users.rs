//! Asks on a terminal before jobs of other people are changed.

use std::collections::BTreeMap;

use api_types::{Batch, Job};
use protocol::JobId;

use crate::requests::client::{Client, MAX_ITEMS};
use crate::requests::routes::{self, JobOrBatch};
use crate::selection::{Filters, SomeJobs, person};
use crate::terminal::exit::Failure;
use crate::terminal::output;
use crate::terminal::question::{agrees, can_ask};

/// Returns true if the jobs in these states may be changed: all are of this user, or the user agrees. Elsewhere than on a terminal
/// nobody is asked, and only a cancel by filter warns.
pub(crate) async fn may_change(
    client: &Client,
    jobs: &SomeJobs,
    action: &str,
    states: &str,
) -> Result<bool, Failure> {
    let is_asked = !client.json && can_ask();
    let is_warned = action == "cancel" && !jobs.are_named() && !jobs.filters.names_owner();
    let Some(me) = person::user().filter(|_| is_asked || is_warned) else { return Ok(true) };
    let mut owners = Owners { me, jobs: 0, others: BTreeMap::new() };
    if jobs.are_named() {
        for id in jobs.ids(client).await? {
            owners.add_named(client, id, states).await?;
        }
    } else {
        let filters = jobs.filters.with_batch_id(client).await?;
        owners.add_matching(client, filters.or_states(states)).await?;
    }
    let Some(question) = owners.question(action) else { return Ok(true) };
    if !is_asked {
        let text = format!(
            "the filter cancels {}; --user selects yours, and --yes says that all are meant",
            owners.of_others()
        );
        crate::terminal::warnings::warn(protocol::WarningCode::OtherUsers, text);
        return Ok(true);
    }
    Ok(agrees(&question).await)
}

/// Whose jobs they are.
struct Owners {
    me: String,
    jobs: usize,
    others: BTreeMap<String, usize>,
}

impl Owners {
    async fn add_named(&mut self, client: &Client, id: JobId, states: &str) -> Result<(), Failure> {
        match routes::of_job_or_batch::<Batch>(client, id, None).await? {
            JobOrBatch::Job(job) => self.add(&job),
            JobOrBatch::Batch(_) => {
                self.add_matching(client, Filters::of_batch(id).or_states(states)).await?
            }
        }
        Ok(())
    }

    async fn add_matching(&mut self, client: &Client, filters: Filters) -> Result<(), Failure> {
        let add = |job| {
            self.add(&job);
            false
        };
        client.scan(&filters.path("/api/v1/jobs"), MAX_ITEMS, add).await?;
        Ok(())
    }

    fn add(&mut self, job: &Job) {
        self.jobs += 1;
        if !job.user.is_empty() && job.user != self.me {
            *self.others.entry(job.user.clone()).or_default() += 1;
        }
    }

    fn of_others(&self) -> String {
        let jobs = text::counted(self.others.values().sum::<usize>() as u64, "job");
        format!("{jobs} of {}", self.others.keys().cloned().collect::<Vec<_>>().join(", "))
    }

    /// The question, if some jobs are of others.
    fn question(&self, action: &str) -> Option<String> {
        let others: usize = self.others.values().sum();
        let names: Vec<String> = self.others.keys().map(|name| output::safe(name)).collect();
        (others > 0).then(|| {
            let whose = names.join(", ");
            format!("{others} of {} jobs were submitted by others ({whose}): {action} them all?", self.jobs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_jobs_of_others_raise_a_question() {
        let mut owners = Owners { me: "anna".to_string(), jobs: 0, others: BTreeMap::new() };
        let of = |user: &str| Job { user: user.into(), ..Job::default() };
        for job in [of("anna"), of(""), of("anna")] {
            owners.add(&job);
        }
        assert_eq!(owners.question("cancel"), None);
        owners.add(&of("bert"));
        let question = "1 of 4 jobs were submitted by others (bert): cancel them all?";
        assert_eq!(owners.question("cancel").as_deref(), Some(question));
    }
}
