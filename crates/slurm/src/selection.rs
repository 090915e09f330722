//! Which jobs a command means.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::options::{Options, Syntax, items, split};
use crate::record::{PENDING, RUNNING, Record, STATES, State, label};
use crate::{Refusal, Result, array};

/// States that a filter may name, but no job has here.
const OTHER_STATES: &str = "SUSPENDED S COMPLETING CG CONFIGURING CF PREEMPTED PR BOOT_FAIL BF DEADLINE DL REQUEUED RQ REQUEUE_HOLD RH \
    REQUEUE_FED RF RESIZING RS RESV_DEL_HOLD RD REVOKED RV SIGNALING SI SPECIAL_EXIT SE STAGE_OUT SO STOPPED ST";
/// Options that select jobs.
const FILTERS: [&str; 9] =
    ["jobs", "name", "jobname", "user", "state", "states", "partition", "account", "accounts"];

/// Up to so many tasks of an array are asked for one by one. For more, one list of the array is cheaper.
const SINGLE_TASKS: usize = 8;

/// The options of `scancel`.
pub const SCANCEL: Syntax = Syntax {
    known: &["A,account= jobname= me n,name= p,partition= t,state= u,user="],
    ignored: &["M,clusters= Q,quiet v,verbose"],
    operands: "[ID…]",
    starts_program: false,
};

/// A job, an array, or tasks of an array.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Id {
    /// That of the job or array.
    pub number: u64,
    /// `None` means all.
    pub tasks: Option<BTreeSet<u32>>,
}

impl Id {
    /// Reads `7`, `7_2` or `7_[2-9]`.
    pub fn read(text: &str) -> Result<Self> {
        let invalid = || Refusal(format!("Invalid job id {text:?}."));
        let (number, tasks) = split(text, '_');
        let tasks = tasks
            .filter(|tasks| *tasks != "*")
            .map(|tasks| array::tasks(split(tasks, '%').0).ok_or_else(invalid));
        Ok(Self {
            number: number.parse().ok().filter(|number| *number > 0).ok_or_else(invalid)?,
            tasks: tasks.transpose()?,
        })
    }

    /// Reads words that may each have several ids.
    pub fn read_all(words: &[String]) -> Result<Vec<Self>> {
        words.iter().flat_map(|word| items(word)).map(Self::read).collect()
    }

    /// Whether it means this job.
    #[must_use]
    pub fn means(&self, record: &Record) -> bool {
        match &self.tasks {
            Some(tasks) => {
                record.task.is_some_and(|task| task.array == self.number && tasks.contains(&task.index))
            }
            None => [record.number, record.array()].contains(&self.number),
        }
    }
}

/// Filters, of which a job must pass all. An empty one passes every job.
#[derive(Debug, Default)]
pub struct Selection {
    ids: BTreeMap<u64, Vec<Id>>,
    names: Vec<String>,
    pub(crate) users: Vec<String>,
    partitions: Vec<String>,
    accounts: Vec<String>,
    pub(crate) states: Option<Vec<State>>,
    /// Leaves out jobs that ended before.
    pub(crate) from: Option<Timestamp>,
    /// Leaves out jobs that were submitted after.
    pub(crate) to: Option<Timestamp>,
}

impl Selection {
    /// The jobs with these ids.
    pub fn of_ids(ids: impl IntoIterator<Item = Id>) -> Self {
        let mut selection = Self::default();
        ids.into_iter().for_each(|id| selection.ids.entry(id.number).or_default().push(id));
        selection
    }

    /// The jobs of a user with this name that have not ended.
    #[must_use]
    pub fn open_of_name(name: &str, user: &str) -> Self {
        let states = Some(vec![PENDING, RUNNING]);
        Self { names: vec![name.into()], users: vec![user.into()], states, ..Self::default() }
    }

    pub(crate) fn of(options: &Options, me: &str) -> Result<Self> {
        // An unset variable of a script must not widen the selection.
        if let Some(name) = FILTERS.iter().find(|name| options.has(name) && options.list(&[name]).is_empty())
        {
            return Err(Refusal(format!("--{name} needs a value.")));
        }
        if options.operands.iter().any(|word| items(word).next().is_none()) {
            return Err(Refusal("A job id is empty.".into()));
        }
        let list = |names: &[&str]| options.list(names).into_iter().map(String::from).collect::<Vec<_>>();
        // Steps are not recorded, so a question about one is answered with its job.
        let asked = options
            .list(&["jobs"])
            .into_iter()
            .map(|id| Id::read(split(id, '.').0))
            .collect::<Result<Vec<_>>>()?;
        let states =
            options.list(&["state", "states"]).into_iter().map(states_named).collect::<Result<Vec<_>>>()?;
        Ok(Self {
            names: list(&["name", "jobname"]),
            users: if options.has("me") { vec![me.into()] } else { list(&["user"]) },
            partitions: list(&["partition"]),
            accounts: list(&["account", "accounts"]),
            states: (!states.is_empty()).then(|| states.concat()),
            ..Self::of_ids(asked.into_iter().chain(Id::read_all(&options.operands)?))
        })
    }

    /// The jobs that `scancel` cancels. Without ids or `--user`, those are only the user's own.
    pub fn to_cancel(options: &Options, me: &str) -> Result<Self> {
        let mut selection = Self::of(options, me)?;
        if selection.ids.is_empty() && selection.users.is_empty() {
            options.last_of(&FILTERS).ok_or_else(|| Refusal("No job identification provided.".into()))?;
            selection.users.push(me.into());
        }
        selection.states.get_or_insert(STATES.into()).retain(is_open);
        Ok(selection)
    }

    /// The numbers of the named jobs and arrays.
    #[must_use]
    pub fn numbers(&self) -> Vec<u64> {
        self.ids.keys().copied().collect()
    }

    /// Parameters of lists that together have all selected jobs. Open ones come first, so that a job that ends meanwhile is in one.
    #[must_use]
    pub fn queries(&self) -> Vec<Vec<(&'static str, String)>> {
        let open = vec![("state", "scheduled,blocked,queued,running".to_string())];
        let mut queries = match self.from {
            _ if self.states.as_ref().is_some_and(|states| states.iter().all(is_open)) => vec![open],
            Some(from) => vec![open, vec![("ended_from", format!("{:.0}", from.max(Timestamp::UNIX_EPOCH)))]],
            None => vec![Vec::new()],
        };
        if let [name] = &self.names[..] {
            queries.iter_mut().for_each(|query| query.push(("label", format!("name={name}"))));
        }
        queries
    }

    /// The same for the lists of the array with this number.
    #[must_use]
    pub fn queries_in(&self, array: u64) -> Vec<Vec<(&'static str, String)>> {
        let mut tasks = BTreeSet::<u32>::new();
        for id in self.ids.get(&array).into_iter().flatten() {
            let Some(named) = &id.tasks else { return self.queries() };
            tasks.extend(named);
        }
        if tasks.len() > SINGLE_TASKS {
            return self.queries();
        }
        let mut queries = Vec::new();
        for task in tasks {
            for mut query in self.queries() {
                query.push(("label", format!("{}={task}", label::TASK)));
                queries.push(query);
            }
        }
        queries
    }

    /// Whether a job passes.
    #[must_use]
    pub fn has(&self, record: &Record) -> bool {
        let passes = |wanted: &[String], value: String| wanted.is_empty() || wanted.contains(&value);
        let mut ids =
            [record.number, record.array()].into_iter().filter_map(|number| self.ids.get(&number)).flatten();
        (self.ids.is_empty() || ids.any(|id| id.means(record)))
            && passes(&self.names, record.name())
            && passes(&self.users, record.user())
            && passes(&self.partitions, record.partition())
            && passes(&self.accounts, record.label("account", ""))
            && self.states.as_ref().is_none_or(|states| states.contains(&record.state()))
            && self.from.zip(record.end()).is_none_or(|(from, end)| from <= end)
            && self.to.zip(record.submitted()).is_none_or(|(to, submitted)| submitted <= to)
    }
}

fn is_open(state: &State) -> bool {
    [PENDING, RUNNING].contains(state)
}

fn states_named(typed: &str) -> Result<Vec<State>> {
    let name = &*typed.to_uppercase();
    let states: Vec<State> =
        STATES.into_iter().filter(|(long, short)| ["ALL", long, short].contains(&name)).collect();
    if states.is_empty() && !OTHER_STATES.split(' ').any(|other| other == name) {
        return Err(Refusal(format!("{typed:?} is no state of a job.")));
    }
    Ok(states)
}
