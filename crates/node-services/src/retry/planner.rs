//! Decides which jobs follow the retried ones, and what the new jobs wait for. No I/O.
//!
//! A dependent names one run as its parent, and follows a new run of that job, whichever run the user has named. Only the newest
//! run of a dependent follows.

use std::collections::BTreeMap;

use protocol::{JobId, Parent};

use super::Lineage;

/// The jobs that a call is about.
#[derive(Debug, Default)]
pub struct Selection {
    /// The jobs that it runs again in any case, each with the id of its new job.
    pub retried: Vec<(JobId, JobId)>,
    /// Jobs that have failed because of their parents, with those. They follow if such a parent runs again.
    pub dependents: BTreeMap<JobId, Vec<Parent>>,
}

/// How the ways of retrying differ.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlanOptions {
    /// Whether a job also waits for the new run of a parent that had ended as wanted, as in the next round of a batch.
    pub repeats_order: bool,
}

/// What a call makes.
#[derive(Debug)]
pub struct Plan {
    /// The dependents that follow, in groups. Each group waits only for the groups before it.
    pub followers: Vec<Vec<JobId>>,
    lineage: Lineage,
    options: PlanOptions,
    /// The new jobs, by their first run.
    new: BTreeMap<JobId, JobId>,
}

/// Plans a call. `lineage` has the runs of the selected jobs and of their parents, without those that the call makes.
#[must_use]
pub fn plan(selection: &Selection, lineage: Lineage, options: PlanOptions) -> Plan {
    let mut plan = Plan { followers: Vec::new(), lineage, options, new: BTreeMap::new() };
    for (old, new) in &selection.retried {
        plan.add_new(*old, *new);
    }
    let mut waiting = plan.find_followers(selection);
    loop {
        let waits =
            |parent: &Parent| is_unmet(parent) && waiting.contains_key(&plan.lineage.first(parent.job));
        let mut ready: Vec<JobId> = waiting.values().copied().collect();
        ready.retain(|job| !selection.dependents[job].iter().any(waits));
        if ready.is_empty() {
            return plan;
        }
        for job in &ready {
            waiting.remove(&plan.lineage.first(*job));
        }
        plan.followers.push(ready);
    }
}

impl Plan {
    /// Notes the new job of a follower. Its id is known only now, because a repeated call gets the job that it made before.
    pub fn add_new(&mut self, old: JobId, new: JobId) {
        self.new.insert(self.lineage.first(old), new);
    }

    /// What a new job waits for instead of this parent of the old one: the newest run, unless the parent had ended as wanted.
    #[must_use]
    pub fn parent(&self, parent: &Parent) -> Parent {
        if !is_unmet(parent) && !self.options.repeats_order {
            return *parent;
        }
        let new = self.new.get(&self.lineage.first(parent.job)).copied();
        let newest = new.unwrap_or_else(|| self.lineage.newest(parent.job));
        if newest == parent.job { *parent } else { Parent { job: newest, ended: None, ..*parent } }
    }

    /// The dependents that follow the new jobs, directly or through others, by their first run.
    fn find_followers(&self, selection: &Selection) -> BTreeMap<JobId, JobId> {
        let mut children: BTreeMap<JobId, Vec<JobId>> = BTreeMap::new();
        for (child, parents) in &selection.dependents {
            if self.lineage.newest(*child) != *child {
                continue;
            }
            // A parent that was still open is not why the job failed.
            for parent in parents.iter().filter(|parent| is_unmet(parent) && parent.ended.is_some()) {
                children.entry(self.lineage.first(parent.job)).or_default().push(*child);
            }
        }
        let mut found = BTreeMap::new();
        let mut open: Vec<JobId> = self.new.keys().copied().collect();
        while let Some(parent) = open.pop() {
            for child in children.remove(&parent).unwrap_or_default() {
                let first = self.lineage.first(child);
                if !self.new.contains_key(&first) && found.insert(first, child).is_none() {
                    open.push(first);
                }
            }
        }
        found
    }
}

/// Whether a parent was still open, or had not ended as its dependent wanted.
#[must_use]
pub fn is_unmet(parent: &Parent) -> bool {
    parent.ended.is_none_or(|end| !parent.on.accepts(end))
}

#[cfg(test)]
mod tests {
    use protocol::{JobState, WantedEnd};

    use super::*;

    const FAILED: Option<JobState> = Some(JobState::Failed);

    fn parent(job: u128, ended: Option<JobState>) -> Parent {
        Parent { job: JobId(job), on: WantedEnd::Succeeded, ended }
    }

    fn pairs(ids: &[(u128, u128)]) -> Vec<(JobId, JobId)> {
        ids.iter().map(|(old, new)| (JobId(*old), JobId(*new))).collect()
    }

    /// `failed` has dependents with their failed parents, and `earlier` has old jobs with their retries.
    fn planned(failed: &[(u128, &[u128])], earlier: &[(u128, u128)], retried: (u128, u128)) -> Plan {
        let parents = |ids: &[u128]| ids.iter().map(|id| parent(*id, FAILED)).collect();
        let dependents = failed.iter().map(|(child, ids)| (JobId(*child), parents(ids))).collect();
        let selection = Selection { retried: pairs(&[retried]), dependents };
        plan(&selection, Lineage::of(pairs(earlier)), PlanOptions::default())
    }

    fn followers(plan: &Plan) -> Vec<Vec<u128>> {
        plan.followers.iter().map(|group| group.iter().map(|id| id.0).collect()).collect()
    }

    #[test]
    fn dependents_follow_in_the_order_of_their_parents_and_no_others_do() {
        let plan = planned(&[(2, &[1, 4]), (3, &[1]), (4, &[3]), (6, &[5])], &[], (1, 10));
        assert_eq!(followers(&plan), [[3], [4], [2]]);
    }

    #[test]
    fn the_newest_run_of_a_dependent_follows_whichever_run_of_its_parent_is_named() {
        for named in [1, 11] {
            let twice = planned(&[(2, &[1]), (12, &[11])], &[(1, 11), (2, 12)], (named, 21));
            assert_eq!(followers(&twice), [[12]]);
            assert_eq!(twice.parent(&parent(11, FAILED)), parent(21, None));
            assert_eq!(followers(&planned(&[(2, &[1])], &[(1, 11)], (named, 21))), [[2]]);
        }
        assert!(planned(&[(2, &[1])], &[(2, 12)], (1, 21)).followers.is_empty(), "it was retried by itself");
    }

    #[test]
    fn other_parents_stay_unless_they_were_retried() {
        let plan = planned(&[], &[(5, 15)], (1, 21));
        let good = Some(JobState::Succeeded);
        assert_eq!(plan.parent(&parent(4, good)), parent(4, good));
        assert_eq!(plan.parent(&parent(4, FAILED)), parent(4, FAILED));
        assert_eq!(plan.parent(&parent(5, FAILED)), parent(15, None));
    }

    #[test]
    fn only_a_round_of_a_batch_waits_again_for_parents_that_had_ended_as_wanted() {
        let selection = Selection { retried: pairs(&[(300, 400), (102, 401)]), ..Selection::default() };
        let lineage = Lineage::of(pairs(&[(100, 200), (200, 300), (101, 201)]));
        let parents = |repeats_order| {
            let plan = plan(&selection, lineage.clone(), PlanOptions { repeats_order });
            let old = [100, 101, 102, 103].map(|id| Parent { on: WantedEnd::Ended, ..parent(id, FAILED) });
            old.map(|old| plan.parent(&old)).map(|new| (new.job.0, new.ended))
        };
        assert_eq!(parents(true), [(400, None), (201, None), (401, None), (103, FAILED)]);
        assert_eq!(parents(false), [100, 101, 102, 103].map(|id| (id, FAILED)));
    }
}
