//! Tracks what this node lacks to start programs. An attempt that cannot start reveals the lack, and the node checks until it is
//! gone. The attempt goes to another node and does not count as a failure. Only an attempt that must run at most once stays here:
//! it waits, or fails if its folder is missing or does not answer.
//!
//! What the runner of an account lacks holds for that account alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use protocol::accounts::ALL_MEMBERS;
use protocol::hung_folders::is_within;
use protocol::{FileLack, FileSum};
use system::Backoff;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use worker::MissingResources;

use super::accounts::{HungFolders, NoRunner, checked_answer};
use super::{ExecutorEvent, ExecutorShared};
use crate::os::shortage::has_room;
use crate::runner::checks::{Check, CheckAnswer};
use crate::runner::process::messages::Task;
use crate::runner::run_error::{MeantFolder, NeededFile, NotStarted};

/// Most missing folders that a node remembers, and most hung ones that it reports. If it forgets one, the next attempt that needs the folder reveals it again.
const MAX_FOLDERS: usize = 256;
/// How long it remembers that it has another folder than a job means. Each time that it forgets, a waiting job comes once more.
const OTHER_FOLDER_REMEMBERED: Duration = Duration::from_secs(24 * 3_600);
/// Most stored files that it remembers, and for how long: no job may need it any more.
const MAX_FILES: usize = 256;
const FILE_REMEMBERED: Duration = Duration::from_secs(3_600);
/// The same for secrets. Only the next attempt shows whether one has been set again, or the key has arrived.
const MAX_SECRETS: usize = 256;
const SECRET_REMEMBERED: Duration = Duration::from_secs(30);
/// The same for accounts. Their checks keep a runner alive, so they end when no job has met a lack for so long.
const MAX_ACCOUNTS: usize = 256;
const ACCOUNT_REMEMBERED: Duration = Duration::from_secs(3_600);
/// Least time between two checks, and between two reports of what they have found for accounts.
const LEAST_PAUSE: Duration = Duration::from_secs(1);
/// Least and most time between two checks of what all members need. Each leaves lines in the journal.
const MEMBERS_PAUSE: Duration = Duration::from_secs(10);
const MEMBERS_INTERVAL: Duration = Duration::from_secs(300);

/// Whose jobs a lack keeps away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Node,
    Account(String),
}

#[derive(Debug, Default)]
pub(super) struct AllLacks {
    node: LackState,
    accounts: BTreeMap<String, LackState>,
    /// What keeps the programs of all members from starting.
    of_members: Option<String>,
    /// Told when an account gets no runner.
    refusals: Arc<Notify>,
    /// What the node was told last.
    published: MissingResources,
}

/// The task that repeats the checks of a scope. Dropping this ends it.
#[derive(Debug)]
struct CheckTask(AbortHandle);

impl Drop for CheckTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What one scope lacks now, and the state of the repeated checks.
#[derive(Debug, Default)]
struct LackState {
    lacks: MissingResources,
    /// For each of its files, what cannot be fetched, the size of the folder that needs it, and when it was found lacking.
    files: BTreeMap<FileSum, (FileSum, u64, Instant)>,
    /// The folders of which the node has another copy, by their digests, and when each was found.
    other_folders: BTreeMap<String, (MeantFolder, Instant)>,
    /// When each of its secrets was found lacking.
    secrets: BTreeMap<String, Instant>,
    /// The hung folder that the node itself needs to start programs.
    own_hung: Option<String>,
    reported_at: Option<Instant>,
    checks: Option<CheckTask>,
    backoff: Backoff,
}

impl LackState {
    fn add_folder(&mut self, folder: String) {
        if self.lacks.folders.len() >= MAX_FOLDERS
            && let Some(first) = self.lacks.folders.pop_first()
        {
            self.lacks.closed.remove(&first);
        }
        self.lacks.folders.insert(folder);
    }

    fn add_other_folder(&mut self, meant: MeantFolder) {
        if self.other_folders.len() >= MAX_FOLDERS {
            let oldest = self.other_folders.values().map(|(_, since)| *since).min();
            self.other_folders.retain(|_, (_, since)| Some(*since) != oldest);
        }
        if !self.other_folders.contains_key(&meant.id.digest()) {
            tracing::info!(name: "lacks", "Takes no jobs for {} of the machine {}: this is another folder", meant.path, meant.id.host);
        }
        self.other_folders.insert(meant.id.digest(), (meant, Instant::now()));
        self.lacks.other_folders = self.other_folders.keys().cloned().collect();
    }

    fn set_hung(&mut self, hung: &BTreeSet<String>) {
        self.lacks.hung = hung.iter().take(MAX_FOLDERS).cloned().collect();
        self.lacks.hung_workdirs.retain(|path| hung.iter().any(|folder| is_within(path, folder)));
        self.lacks.hung_programs.take_if(|folder| !hung.contains(folder));
        self.own_hung.take_if(|folder| !hung.contains(folder));
    }
}

/// What a node lacks that needs this hung folder.
fn answer_from(folder: &str) -> String {
    format!("an answer from {folder}")
}

impl LackState {
    fn add(&mut self, missing: NotStarted) {
        match missing {
            NotStarted::Lacks(what) | NotStarted::Account(what) | NotStarted::Protection(what) => {
                self.lacks.for_all = Some(what);
            }
            NotStarted::BrokenImage(name) => self.lacks.for_all = Some(format!("a working image {name}")),
            NotStarted::Slow => self.lacks.for_all = Some(answer_from("a path of a job")),
            NotStarted::Starter => {}
            NotStarted::Hung { folder, workdir: None } => self.lacks.hung_programs = Some(folder),
            NotStarted::Hung { workdir: Some(workdir), .. } => {
                if self.lacks.hung_workdirs.len() >= MAX_FOLDERS {
                    self.lacks.hung_workdirs.pop_first();
                }
                self.lacks.hung_workdirs.insert(workdir);
            }
            // The leader cannot tell which jobs need it.
            NotStarted::OwnHung(folder) => {
                self.lacks.for_all = Some(answer_from(&folder));
                self.own_hung = Some(folder);
            }
            NotStarted::Folder(folder) => self.add_folder(folder),
            NotStarted::Closed(folder, closed) => {
                self.add_folder(folder.clone());
                self.lacks.closed.insert(folder, *closed);
            }
            NotStarted::OtherFolder(meant) => self.add_other_folder(meant),
            NotStarted::Secret(secret, why) => {
                if self.secrets.len() >= MAX_SECRETS {
                    self.secrets.pop_first();
                }
                if self.secrets.insert(secret.digest(), Instant::now()).is_none() {
                    tracing::warn!(name: "lacks", "Takes no jobs of {:?} that need the secret {}: {why}", secret.owner, secret.name);
                }
                self.lacks.secrets = self.secrets.keys().cloned().collect();
            }
            NotStarted::File(NeededFile { sum, content, name, lack, folder_bytes }) => {
                if self.files.len() >= MAX_FILES
                    && let Some((first, _)) = self.files.pop_first()
                {
                    self.lacks.files.remove(&first);
                }
                self.files.insert(sum, (content, folder_bytes, Instant::now()));
                if self.lacks.files.insert(sum, lack) != Some(lack) {
                    let why = if lack == FileLack::Missing {
                        "no node that answers has it"
                    } else {
                        "there is no room for it here"
                    };
                    tracing::warn!(name: "lacks", "Takes no jobs that need the file {name:?} ({content:?}): {why}");
                }
            }
        }
    }

    /// What a runner is to look at again.
    fn to_check(&self) -> Check {
        let other_folders =
            self.other_folders.iter().map(|(digest, (meant, _))| (digest.clone(), meant.clone()));
        Check {
            for_all: self.lacks.for_all.is_some() && self.own_hung.is_none(),
            folders: self.lacks.folders.clone(),
            other_folders: other_folders.collect(),
        }
    }

    /// Forgets what a check has found, and what is old. Anything reported during the check stays until the next one. `for_all` is
    /// that of before it. Returns true if something is still missing.
    fn take_answer(&mut self, check: &Check, for_all: Option<&str>, answer: CheckAnswer) -> bool {
        let lacks = &mut self.lacks;
        if lacks.for_all.as_deref() == for_all {
            lacks.for_all = self.own_hung.as_deref().map(answer_from).or(answer.for_all);
        }
        lacks.folders.retain(|folder| !check.folders.contains(folder) || answer.folders.contains(folder));
        lacks.closed.retain(|folder, _| !check.folders.contains(folder));
        lacks.closed.extend(answer.closed.into_iter().filter(|(folder, _)| lacks.folders.contains(folder)));
        self.other_folders.retain(|digest, (_, since)| {
            let is_found = check.other_folders.contains_key(digest) && !answer.other_folders.contains(digest);
            !is_found && since.elapsed() < OTHER_FOLDER_REMEMBERED
        });
        lacks.other_folders = self.other_folders.keys().cloned().collect();
        self.secrets.retain(|_, since| since.elapsed() < SECRET_REMEMBERED);
        lacks.secrets = self.secrets.keys().cloned().collect();
        lacks.files.retain(|sum, _| self.files.contains_key(sum));
        // Hung folders need no checks: a thread waits for each.
        lacks.for_all.is_some()
            || lacks.folders.len() + lacks.other_folders.len() + lacks.secrets.len() + lacks.files.len() > 0
    }
}

impl AllLacks {
    fn of(&mut self, scope: &Scope) -> &mut LackState {
        let Scope::Account(account) = scope else { return &mut self.node };
        if self.accounts.len() >= MAX_ACCOUNTS && !self.accounts.contains_key(account) {
            let oldest = self.accounts.values().map(|state| state.reported_at).min();
            self.accounts.retain(|_, state| Some(state.reported_at) != oldest);
        }
        self.accounts.entry(account.clone()).or_default()
    }

    fn missing(&self) -> MissingResources {
        let mut missing = self.node.lacks.clone();
        for (account, state) in &self.accounts {
            if state.lacks != MissingResources::default() {
                missing.accounts.insert(account.clone(), state.lacks.clone());
            }
        }
        if self.of_members.is_some() {
            let lacks = MissingResources { for_all: self.of_members.clone(), ..MissingResources::default() };
            missing.accounts.insert(ALL_MEMBERS.into(), lacks);
        }
        missing
    }
}

impl ExecutorShared {
    /// Records that a program could not be started and reports the lack to the node. Starts
    /// the repeated checks if none are running.
    pub(super) fn report_lack(self: &Arc<Self>, scope: Scope, missing: NotStarted) {
        self.add_lack(scope, missing);
        self.publish_lacks(&mut self.lacks.lock());
    }

    /// The same for an attempt that stays and tries again. The queue of events has no room for all that a runner may then report.
    pub(super) fn report_repeated_lack(self: &Arc<Self>, scope: Scope, missing: NotStarted) {
        if scope == Scope::Node {
            return self.report_lack(scope, missing);
        }
        self.add_lack(scope, missing);
        self.account_lacks_changed.notify_one();
    }

    fn add_lack(self: &Arc<Self>, scope: Scope, mut missing: NotStarted) {
        // The node's offer keeps further such jobs away. A runner must not change that, so its account pauses until the next check.
        let is_offered =
            matches!(missing, NotStarted::Protection(_) | NotStarted::BrokenImage(_) | NotStarted::Slow);
        if missing == NotStarted::Starter || (is_offered && scope == Scope::Node) {
            return;
        }
        let hung = self.hung_of(&scope);
        // Until the runner has reported the folder, nothing else keeps the job away.
        if let NotStarted::Hung { folder, .. } = &missing
            && scope != Scope::Node
            && !hung.contains(folder)
        {
            missing = NotStarted::Lacks(answer_from(folder));
        }
        let mut all = self.lacks.lock();
        if matches!(missing, NotStarted::Account(_)) {
            all.refusals.notify_one();
        }
        let state = all.of(&scope);
        let before = state.lacks.for_all.clone();
        state.add(missing);
        state.set_hung(&hung);
        state.reported_at = Some(Instant::now());
        if let (Scope::Account(account), Some(what)) = (&scope, &state.lacks.for_all)
            && before.as_ref() != Some(what)
        {
            tracing::warn!(name: "lacks", "Takes no jobs of the account {account:?}: this node lacks {what}");
        }
        if state.checks.is_none() {
            state.backoff.failed();
            let task = self.handle.spawn(check_repeatedly(Arc::downgrade(self), scope));
            state.checks = Some(CheckTask(task.abort_handle()));
        }
    }

    fn hung_of(&self, scope: &Scope) -> BTreeSet<String> {
        match scope {
            Scope::Node => self.runner.shares.hung().borrow().clone(),
            Scope::Account(account) => self.runners.hung_of(account),
        }
    }

    fn publish_lacks(&self, all: &mut AllLacks) {
        let missing = all.missing();
        if all.published != missing {
            all.published = missing.clone();
            (self.on_event)(ExecutorEvent::Lacks(missing));
        }
    }

    /// Checks once what is still missing. Returns true if something is.
    async fn check_lacks(self: &Arc<Self>, scope: &Scope) -> bool {
        let (check, for_all, files) = {
            let mut all = self.lacks.lock();
            let state = all.of(scope);
            (state.to_check(), state.lacks.for_all.clone(), state.files.clone())
        };
        let answer = self.ask_runner(scope, &check).await;
        let found_files = self.found_files(files).await;
        let mut all = self.lacks.lock();
        let state = all.of(scope);
        state.files.retain(|sum, _| !found_files.contains(sum));
        let mut is_lacking = state.take_answer(&check, for_all.as_deref(), answer);
        if *scope != Scope::Node && state.reported_at.is_none_or(|at| at.elapsed() >= ACCOUNT_REMEMBERED) {
            *state = LackState { checks: state.checks.take(), ..LackState::default() };
            state.set_hung(&self.hung_of(scope));
            is_lacking = false;
        }
        if !is_lacking {
            // This ends the task that has called.
            state.checks = None;
            state.backoff.recovered();
        }
        match scope {
            Scope::Node => self.publish_lacks(&mut all),
            Scope::Account(_) => self.account_lacks_changed.notify_one(),
        }
        is_lacking
    }

    async fn ask_runner(self: &Arc<Self>, scope: &Scope, check: &Check) -> CheckAnswer {
        let Scope::Account(account) = scope else {
            let mut answer = self.runner.check_again(check.clone()).await;
            if check.for_all && answer.for_all.is_none() {
                answer.for_all = self.runners.check_starter().await.err();
            }
            return answer;
        };
        if *check == Check::default() {
            return CheckAnswer::default();
        }
        match self.runners.ask(account, &Task::Check(check.clone())).await {
            Ok(answer) => checked_answer(answer, check),
            Err(what) => CheckAnswer { for_all: Some(what), ..CheckAnswer::default() },
        }
    }

    /// Those of these stored files that this node could get now, or has remembered for long enough.
    async fn found_files(&self, files: BTreeMap<FileSum, (FileSum, u64, Instant)>) -> BTreeSet<FileSum> {
        let mut found = BTreeSet::new();
        let Some(store) = &self.settings.files else { return found };
        for (sum, (content, folder_bytes, since)) in files {
            let has_room = has_room(&self.settings.scratch, folder_bytes);
            if since.elapsed() >= FILE_REMEMBERED || (has_room && store.lack(content).await.is_none()) {
                found.insert(sum);
            }
        }
        found
    }
}

pub(super) fn start_tasks(shared: &Arc<ExecutorShared>) {
    tokio::spawn(report_hung_folders(Arc::downgrade(shared), shared.runner.shares.hung()));
    if shared.settings.accounts.is_none() {
        return;
    }
    let changed = Arc::clone(&shared.account_lacks_changed);
    tokio::spawn(report_accounts(Arc::downgrade(shared), changed, shared.runners.hung.subscribe()));
    tokio::spawn(check_for_members(Arc::downgrade(shared)));
}

/// Checks what all members need, so that `status` shows a lack before a job meets it.
async fn check_for_members(shared: Weak<ExecutorShared>) {
    loop {
        let Some(runners) = shared.upgrade().map(|shared| Arc::clone(&shared.runners)) else { return };
        let checked = runners.check_for_members().await;
        drop(runners);
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_stopped()) else { return };
        let mut lack = None;
        match checked {
            Ok(()) => {}
            Err(NoRunner::ForAll(what)) => shared.report_lack(Scope::Node, NotStarted::Lacks(what)),
            Err(NoRunner::ForAccount(what)) => lack = Some(what),
        }
        let interval = if lack.is_some() { MEMBERS_PAUSE } else { MEMBERS_INTERVAL };
        let refusals = {
            let mut all = shared.lacks.lock();
            all.of_members = lack;
            shared.publish_lacks(&mut all);
            Arc::clone(&all.refusals)
        };
        drop(shared);
        tokio::time::sleep(MEMBERS_PAUSE).await;
        let _ = tokio::time::timeout(interval - MEMBERS_PAUSE, refusals.notified()).await;
    }
}

/// Tells the node of each change of the hung folders, until it has stopped.
async fn report_hung_folders(shared: Weak<ExecutorShared>, mut hung: watch::Receiver<BTreeSet<String>>) {
    while hung.changed().await.is_ok() {
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_stopped()) else { return };
        let mut all = shared.lacks.lock();
        all.node.set_hung(&hung.borrow_and_update());
        shared.publish_lacks(&mut all);
    }
}

/// Tells the node what checks and runners have found for accounts. It pauses, because the queue of events is short.
async fn report_accounts(
    shared: Weak<ExecutorShared>,
    changed: Arc<Notify>,
    mut hung: watch::Receiver<HungFolders>,
) {
    loop {
        tokio::select! {
            () = changed.notified() => {}
            is_open = hung.changed() => if is_open.is_err() { return },
        }
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_stopped()) else { return };
        let with_hung: Vec<String> =
            hung.borrow_and_update().keys().map(|(account, _)| account.clone()).collect();
        {
            let mut all = shared.lacks.lock();
            for account in with_hung {
                all.of(&Scope::Account(account));
            }
            for (account, state) in &mut all.accounts {
                state.set_hung(&shared.runners.hung_of(account));
            }
            shared.publish_lacks(&mut all);
        }
        drop(shared);
        tokio::time::sleep(LEAST_PAUSE).await;
    }
}

/// Repeats the check with growing pauses, until nothing is missing or the node has stopped.
async fn check_repeatedly(shared: Weak<ExecutorShared>, scope: Scope) {
    loop {
        let Some(pause) = shared.upgrade().map(|shared| shared.lacks.lock().of(&scope).backoff.next_pause())
        else {
            return;
        };
        tokio::time::sleep(pause.max(LEAST_PAUSE)).await;
        let Some(shared) = shared.upgrade().filter(|shared| !shared.has_stopped()) else { return };
        // A separate task, because the runtime panics if the system cannot create a thread.
        let scope = scope.clone();
        let check = tokio::spawn(async move { shared.check_lacks(&scope).await });
        if matches!(check.await, Ok(false)) {
            return;
        }
    }
}
