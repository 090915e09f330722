//! All that needs the rights of a job: its folders, packages, inputs, processes and results. It reads no key, and assigns no GPU.

mod builds;
pub(crate) mod checks;
mod closed_folders;
pub(crate) mod environments;
mod gather;
pub(crate) mod input_files;
pub(crate) mod output_files;
mod packages;
pub(crate) mod pool;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod run_error;
pub(crate) mod running;
mod scratch;
pub(crate) mod settings;
mod shared_inputs;
pub(crate) mod shares;
mod step_outputs;
pub(crate) mod store;
mod workdir;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use protocol::{AttemptRef, JobSpec, Outcome};
use serde::{Deserialize, Serialize};

use self::environments::Environments;
use self::input_files::PreparedFolder;
use self::output_files::ExpectedFiles;
use self::pool::SupervisorPool;
use self::program::{Held, Prepared, ProgramLimits, StartedProgram};
use self::run_error::{NotStarted, RunError, STUCK_ROOM};
use self::running::RunningAttempt;
use self::scratch::ScratchFolders;
use self::settings::ExecutorSettings;
use self::shares::{Shares, WatchedPaths};
use self::store::Store;
use crate::os::usage;
use crate::output::{AttemptOutputs, OutputCapture};
use crate::plan::account::Account;
use crate::plan::launcher::Launchers;
use crate::plan::{PayloadKind, Variables, command_line, plan};
use crate::supervisor::docker::setup::DockerLink;

/// What the node gives to the runner.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) attempt: AttemptRef,
    /// Has its decrypted secrets among its variables.
    pub(crate) spec: Arc<JobSpec>,
    /// The variables that name its GPUs and other resources.
    pub(crate) resources: Variables,
    /// Without it, jobs with large files fail.
    #[serde(skip)]
    pub(crate) store: Option<Store>,
}

/// Runs the programs of one account.
pub(crate) struct Runner {
    settings: ExecutorSettings,
    account: Account,
    scratch: ScratchFolders,
    pub(crate) supervisors: Arc<SupervisorPool>,
    outputs: AttemptOutputs,
    pub(crate) shares: Arc<Shares>,
    launchers: Launchers,
    docker: Option<DockerLink>,
    pub(crate) environments: Arc<Environments>,
    builds: Mutex<packages::Builds>,
    /// The number of builds that may have processes.
    running_builds: Mutex<usize>,
    build_ended: Condvar,
    /// A handover decides for all attempts at once, behind this lock.
    storing: Mutex<()>,
    /// For the names of folders and cgroups.
    pub(crate) next_serial: AtomicU64,
}

impl Runner {
    /// Removes what an earlier run has left. After a handover, processes and the folders `in_use` stay. Blocks.
    pub(crate) fn open(
        settings: ExecutorSettings,
        outputs: AttemptOutputs,
        in_use: Option<Vec<&Path>>,
    ) -> io::Result<Arc<Self>> {
        let scratch = ScratchFolders::open(&settings.scratch)?;
        let scratch = match in_use {
            Some(folders) => scratch.keep(&folders),
            None => scratch.clear()?,
        };
        let pool = SupervisorPool::new(
            settings.supervisor.clone(),
            scratch.attempts.clone(),
            scratch.records.clone(),
        );
        let supervisors = Arc::new(pool);
        Ok(Arc::new(Self {
            account: Account::read(&settings.inherit_env, !settings.allow.is_empty()),
            environments: Arc::new(Environments::open(&settings, Arc::clone(&supervisors))),
            launchers: Launchers::new(&settings.isolation),
            docker: DockerLink::open(settings.docker.as_ref(), &settings.scratch),
            settings,
            scratch,
            supervisors,
            outputs,
            shares: Arc::default(),
            builds: Mutex::default(),
            running_builds: Mutex::default(),
            build_ended: Condvar::new(),
            storing: Mutex::default(),
            next_serial: AtomicU64::new(0),
        }))
    }

    /// To be called after programs are adopted, whose environments would look unused before.
    pub(crate) fn start_tasks(self: &Arc<Self>) {
        tokio::spawn(measure_programs(Arc::downgrade(self)));
        tokio::spawn(packages::keep_limit(Arc::downgrade(self)));
    }

    /// Runs an attempt until all its processes and files are gone. `adopted` is the program that it has from before a restart.
    pub(crate) async fn run(
        self: &Arc<Self>,
        job: &Assignment,
        adopted: Option<Box<StartedProgram>>,
        running: &RunningAttempt,
    ) -> Result<Outcome, RunError> {
        let spec = &job.spec;
        let kind = self.kind_of(spec);
        // Also while the program runs, so that the node can say why it does not end.
        let paths = self.shares.watch(self.needed_paths(spec, kind));
        let steps = async {
            if let Some(program) = adopted {
                return self.watch(program, running).await;
            }
            let prepared = tokio::select! {
                biased;
                prepared = self.prepare(job, &paths) => prepared?,
                ended = running.interrupted() => return ended,
            };
            self.run_program(prepared, running).await
        };
        let mut ended = tokio::select! {
            biased;
            ended = steps => ended,
            never = shared_inputs::keep(job.store.as_ref(), spec, kind) => match never {},
            never = self.serve_entries(job, &paths, running) => match never {},
        };
        // Under their own account, people get what they would in a shell.
        if let Ok(outcome) = &mut ended
            && !self.settings.is_of_account
        {
            self.explain_denial(outcome, spec, &paths).await;
        }
        let Err(RunError::NotLaunched(_)) = ended else { return ended };
        let lack = tokio::select! {
            found = self.launcher_lack(spec.extensions.image.clone()) => found,
            folder = paths.hung() => Some(NotStarted::hung(spec, folder)),
            _ = running.cancelled() => None,
        };
        lack.map_or(ended, |missing| Err(RunError::NotStarted(missing)))
    }

    /// Checks the folder, gets the environment, fetches the inputs, and plans. A refusal comes before any build or download.
    async fn prepare(self: &Arc<Self>, job: &Assignment, paths: &WatchedPaths) -> Result<Prepared, RunError> {
        let spec = &job.spec;
        if self.supervisors.stuck.is_full() {
            return Err(RunError::lacks(STUCK_ROOM));
        }
        let (mut program, mut around) = self.gather_apart(job, paths).await?;
        let mut held = Held { capture: self.open_capture(job), prepared: None, environments: Vec::new() };
        if let Some(packages) = &spec.extensions.packages {
            let recipe = self.environments.recipe(self, spec, packages);
            let environment = match self.find_environment(&recipe, spec).await? {
                Some(found) => found,
                None => {
                    let build = self.wait_for_build(job, recipe, around.sandbox, paths, &held.capture);
                    let built = Box::pin(build).await?;
                    // The job's folder may have gone during the build.
                    (program, around) = self.gather_apart(job, paths).await?;
                    built
                }
            };
            environment.add_to(&mut around, spec);
            held.environments.push(environment);
            command_line(&program, &around).map_err(RunError::invalid)?;
        }
        let store = job.store.as_ref();
        let mut files = ExpectedFiles::new(spec, program.kind, around.workdir.clone(), store);
        files.is_python_script = program.is_python_script();
        // The runners of a chunk and of `sbatch` warn themselves.
        if !program.kind.has_items() && program.kind != PayloadKind::Sbatch {
            files.missing_home.clone_from(&around.missing_home);
        }
        let copied = shared_inputs::provide(store, spec, program.kind, &mut around).await?;
        if input_files::needs_preparation(&copied) {
            let copy =
                input_files::prepare(self, store, &copied, &mut around.inputs, &mut files, &held.capture);
            held.prepared = Some(Box::pin(copy).await?);
        }
        let plan = plan(&program, &around).map_err(RunError::invalid)?;
        let timeout_ms = spec.timeout_ms.or(self.settings.class(&spec.class).timeout_ms);
        let limits = ProgramLimits { timeout_ms, quiet_ms: spec.extensions.quiet_limit_ms };
        Ok(Prepared { plan, limits, files, held })
    }

    /// The store of the node in which this runner is.
    pub(crate) fn own_store(&self) -> Option<Store> {
        self.settings.files.clone().map(Store::Own)
    }

    /// A new name in the scratch folder. The caller creates the folder.
    pub(crate) fn new_folder(&self, purpose: &str) -> PreparedFolder {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        PreparedFolder(self.scratch.attempts.join(format!("{purpose}-{serial}")))
    }

    fn kind_of(&self, spec: &JobSpec) -> PayloadKind {
        PayloadKind::of_job(spec, &self.settings.class(&spec.class).command)
    }

    fn open_capture(&self, job: &Assignment) -> Arc<OutputCapture> {
        let whole = job.spec.extensions.whole_output.then(|| self.settings.scratch.clone());
        let capture = self.outputs.open(job.attempt, whole);
        capture.mask_secrets(&job.spec);
        capture
    }
}

/// Measures the programs of a runner until it stops.
async fn measure_programs(runner: Weak<Runner>) {
    let mut cost = Duration::ZERO;
    loop {
        tokio::time::sleep(usage::PAUSE.max(cost * usage::PAUSE_FACTOR)).await;
        let Some(runner) = runner.upgrade().filter(|runner| !runner.supervisors.is_closed()) else { return };
        let captures = runner.outputs.running();
        drop(runner);
        cost = Duration::ZERO;
        if !captures.is_empty() {
            let measure = move || usage::measure(captures.iter().map(|capture| &capture.meter));
            cost = tokio::task::spawn_blocking(measure).await.unwrap_or_default();
        }
    }
}
