//! The memory limit of a script of `sbatch`. As in Slurm, only the processes that take the memory are killed, so that the script's
//! `trap` can run. The attempt fails whatever the script does then.
//!
//! The runner of the script reports the kills in the job's error file. It reads their number from the cgroup's `memory.events`, or from
//! a file in that format which the supervisor writes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::folder::replace_file;
use super::memory::MeasuredProcess;
use crate::os::attempt_cgroup::AttemptCgroup;
use crate::os::node_cgroup::field;
use crate::plan::surroundings::GRACE_PERIOD;
use crate::plan::{PayloadKind, StartPlan, Variables};

/// Tells the runner the path of that file, which may be relative to the program's folder.
const EVENTS_VARIABLE: &str = "UNDERSTUDY_SLURM_MEMORY_EVENTS";
/// Tells the runner the folder that exists once the job has started a container. Then it must ask for the kills in those too.
const CONTAINERS_VARIABLE: &str = "UNDERSTUDY_SLURM_CONTAINERS";
/// The name of the file with the kills, if the supervisor writes it.
const OWN_EVENTS: &str = ".memory.events";
/// Time between two looks at the kills in a cgroup.
const CGROUP_PAUSE: Duration = Duration::from_millis(500);

/// What is known of the kills in one script.
#[derive(Debug)]
pub(super) struct ScriptMemory {
    events: PathBuf,
    /// When the cgroup is looked at next. `None` without one, and after the first kill.
    look_at: Option<Instant>,
    /// The processes that the supervisor has killed.
    killed: BTreeSet<i32>,
    has_run_out: bool,
    grace: Duration,
    /// When the script gets TERM. It might wait for ever for a killed process, or start one after another.
    term_at: Option<Instant>,
}

impl ScriptMemory {
    /// Prepares the start of a script of `sbatch` with a memory limit. `None` for any other program. `work` is the program's folder.
    pub(super) fn prepare(
        plan: &StartPlan,
        added: &mut Variables,
        cgroup: Option<&AttemptCgroup>,
        work: &Path,
    ) -> Option<Self> {
        if plan.kind != PayloadKind::Sbatch || plan.limits.memory_bytes == 0 {
            return None;
        }
        let mut events = PathBuf::from(OWN_EVENTS);
        if let Some(cgroup) = cgroup {
            cgroup.kill_singly();
            events = cgroup.events_file();
        }
        added.insert(EVENTS_VARIABLE.into(), events.to_string_lossy().into_owned());
        if let Some(job) = &plan.docker {
            let records = job.records_of(std::process::id().cast_signed());
            added.insert(CONTAINERS_VARIABLE.into(), records.to_string_lossy().into_owned());
        }
        Some(Self {
            events: work.join(events),
            look_at: cgroup.map(|_| Instant::now()),
            killed: BTreeSet::new(),
            has_run_out: false,
            grace: plan.limits.kill_grace.unwrap_or(GRACE_PERIOD),
            term_at: None,
        })
    }

    /// Returns the largest of these processes, which must be killed to free so many bytes, and tells the runner of them.
    pub(super) fn choose(
        &mut self,
        mut processes: Vec<MeasuredProcess>,
        mut excess_bytes: u64,
        now: Instant,
    ) -> Vec<i32> {
        processes.sort_by_key(|process| process.bytes);
        let mut chosen = Vec::new();
        while excess_bytes > 0
            && let Some(largest) = processes.pop()
        {
            excess_bytes = excess_bytes.saturating_sub(largest.bytes);
            chosen.push(largest.pid);
        }
        self.killed.extend(&chosen);
        replace_file(&self.events, &format!("oom_kill {}\n", self.killed.len().max(1)));
        self.note_kill(now);
        chosen
    }

    /// Returns true once, when the script has had its time after the first kill.
    pub(super) fn is_overdue(&mut self, now: Instant) -> bool {
        if self.look_at.is_some_and(|at| at <= now) {
            self.look_at = Some(now + CGROUP_PAUSE);
            if field(&self.events, "oom_kill").is_some_and(|kills| kills > 0) {
                self.note_kill(now);
            }
        }
        self.term_at.take_if(|at| *at <= now).is_some()
    }

    /// When [`Self::is_overdue`] must be asked next.
    pub(super) fn next(&self) -> Option<Instant> {
        self.look_at.or(self.term_at)
    }

    fn note_kill(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.has_run_out, true) {
            self.look_at = None;
            self.term_at = Some(now + self.grace);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::plan::Limits;

    fn plan_of(kind: PayloadKind) -> StartPlan {
        StartPlan { kind, limits: Limits { memory_bytes: 100, ..Limits::default() }, ..StartPlan::default() }
    }

    #[test]
    fn the_largest_processes_are_killed_until_the_rest_fits() {
        let work = tempfile::tempdir().unwrap();
        let mut memory =
            ScriptMemory::prepare(&plan_of(PayloadKind::Sbatch), &mut Variables::new(), None, work.path())
                .unwrap();
        let processes =
            [(1, 5), (2, 70), (3, 60), (4, 65)].map(|(pid, bytes)| MeasuredProcess { pid, bytes });
        let now = Instant::now();
        assert_eq!(memory.choose(processes.into(), 100, now), [2, 4]);
        // A process that is still dying counts once, and later kills do not prolong the time.
        assert_eq!(memory.choose(processes.into(), 1, now + GRACE_PERIOD / 2), [2]);
        assert_eq!(field(&work.path().join(OWN_EVENTS), "oom_kill"), Some(2));
        assert!(memory.is_overdue(now + GRACE_PERIOD));
    }

    #[test]
    fn in_a_cgroup_the_kernel_kills_single_processes_of_a_script_which_then_has_its_grace_period() {
        let jobs = tempfile::tempdir().unwrap();
        let cgroup = AttemptCgroup::create(jobs.path(), "7", 100, 1).unwrap();
        let kills_all = || fs::read_to_string(jobs.path().join("7/memory.oom.group")).unwrap() == "1";
        assert!(
            ScriptMemory::prepare(
                &plan_of(PayloadKind::Script),
                &mut Variables::new(),
                Some(&cgroup),
                jobs.path()
            )
            .is_none()
        );
        assert!(kills_all());

        let mut added = Variables::new();
        let mut memory =
            ScriptMemory::prepare(&plan_of(PayloadKind::Sbatch), &mut added, Some(&cgroup), jobs.path())
                .unwrap();
        assert!(!kills_all());
        let events = jobs.path().join("7/memory.events");
        assert_eq!(Path::new(&added[EVENTS_VARIABLE]), events);
        fs::write(&events, "oom 0\noom_kill 0\n").unwrap();
        assert!(!memory.is_overdue(memory.next().unwrap()));
        fs::write(&events, "oom 1\noom_kill 1\n").unwrap();
        let noticed = memory.next().unwrap();
        assert!(!memory.is_overdue(noticed));
        assert_eq!(memory.next(), Some(noticed + GRACE_PERIOD));
        assert!(memory.is_overdue(noticed + GRACE_PERIOD));
        assert_eq!(memory.next(), None);
    }
}
