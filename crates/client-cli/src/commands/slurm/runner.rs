//! Runs the script of `sbatch` on the node. The first line of the job's payload makes the node start this in place of a shell.

use std::env;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use jiff::ZonedDateTime;
use nix::libc::{SIGKILL, SIGTERM};
use nix::sys::signal::SigSet;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{getgid, getuid};
use protocol::sbatch::{FIELDS_VARIABLE, TIME_LIMIT_FILE};
use protocol::{WarningCode, numbering};
use serde::{Deserialize, Serialize};
use slurm::launch::{Allocation, Launch, TASK_VARIABLE, Task};

use super::processes::{Signals, clock, open_output, send};
use super::{about, host, links};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// The variable with a [`Running`]. Its name does not begin with `SLURM_`, because Snakemake removes those.
const VARIABLE: &str = "UNDERSTUDY_SLURM_JOB";
/// By this variable, the node names a file that counts the processes killed for lack of memory, as a cgroup's `memory.events` does.
const MEMORY_EVENTS_VARIABLE: &str = "UNDERSTUDY_SLURM_MEMORY_EVENTS";
/// By this one, it names a folder that exists once the job has started a Docker container.
const CONTAINERS_VARIABLE: &str = "UNDERSTUDY_SLURM_CONTAINERS";
/// By this one, it names the home folder of the member under whose account the job runs.
const HOME_VARIABLE: &str = "UNDERSTUDY_SLURM_HOME";
/// The name of the script in the attempt's own folder.
const SCRIPT: &str = "slurm_script";
/// So much of the end of an output file is repeated as the job's output.
const TAIL_BYTES: u64 = 4 << 10;
/// The node's time limit begins before the runner does, by at most this.
const START_DELAY: Duration = Duration::from_secs(3);
/// Time between two looks for a changed time limit, while `--signal` is pending.
const LIMIT_PAUSE: Duration = Duration::from_secs(1);

/// What `srun` and `scontrol` know of the job around them.
#[derive(Serialize, Deserialize)]
pub(super) struct Running {
    pub(super) allocation: Allocation,
    /// The attempt's own folder, with the script.
    pub(super) folder: PathBuf,
    /// The folder with links for the commands. A runner before 0.5.0 has them in `folder`.
    links: Option<PathBuf>,
    /// By the [`clock`].
    started: Duration,
    /// The process that stops the job by a signal to all its processes.
    supervisor: u32,
}

/// The signal before the time limit, until it is sent. Its time moves with the limit.
pub(super) struct PendingWarning<'a> {
    job: &'a Running,
    signal: Option<i32>,
}

impl PendingWarning<'_> {
    /// When the signal is due, by the [`clock`]. `None` while the job has no limit.
    fn due_at(&self) -> Option<Duration> {
        self.signal?;
        let launch = self.job.present_launch();
        let warning = launch.seconds.and(launch.warning)?;
        Some(self.job.started.saturating_add(Duration::from_secs(warning.seconds)))
    }

    /// When [`Self::take_due`] must be asked next.
    pub(super) fn next_look(&self) -> Option<Duration> {
        self.signal?;
        Some(self.due_at().unwrap_or(Duration::MAX).min(clock() + LIMIT_PAUSE))
    }

    /// Returns the signal once, when its time has come.
    pub(super) fn take_due(&mut self) -> Option<i32> {
        let is_due = self.due_at()? <= clock();
        self.signal.take_if(|_| is_due)
    }
}

impl Running {
    pub(super) fn around_this_process() -> Option<Self> {
        let mut job: Self = serde_json::from_str(&env::var(VARIABLE).ok()?).ok()?;
        if job.folder.as_os_str().is_empty() {
            job.folder = env::var_os("UNDERSTUDY_DIR")?.into();
        }
        Some(job)
    }

    /// The variable for a command that comes into the job from outside, so that an `srun` in it starts a step and no new job. The folder
    /// is known only on the node.
    pub(super) fn variable_from_outside(mut allocation: Allocation) -> (String, String) {
        allocation.launch.warning = None;
        allocation.launch.is_step = false;
        let job =
            Self { allocation, folder: PathBuf::new(), links: None, started: Duration::ZERO, supervisor: 0 };
        (VARIABLE.to_owned(), serde_json::to_string(&job).unwrap_or_default())
    }

    fn new(mut launch: Launch) -> Option<Self> {
        if let Ok(text) = env::var(FIELDS_VARIABLE) {
            launch.adopt(&serde_json::from_str(&text).ok()?);
        }
        let [number, original] =
            [numbering::VARIABLE, numbering::ORIGINAL_VARIABLE].map(|name| env::var(name).ok()?.parse().ok());
        let (number, original) = (number?, original.or(number)?);
        let task = env::var(TASK_VARIABLE).unwrap_or_default();
        let task = task.split_once(' ').and_then(|(index, position)| Task::of(original, index, position));
        let restarts = env::var("UNDERSTUDY_ATTEMPT").ok()?.parse::<u32>().ok()?.saturating_sub(1);
        let allocation = Allocation { launch, number, task, host: host(), restarts };
        Some(Self {
            allocation,
            folder: env::var("UNDERSTUDY_DIR").ok()?.into(),
            links: None,
            started: clock(),
            supervisor: parent_id(),
        })
    }

    /// The launch with the time limit that the job has now.
    fn present_launch(&self) -> Launch {
        let mut launch = self.allocation.launch.clone();
        if let Ok(text) = fs::read_to_string(self.folder.join(TIME_LIMIT_FILE)) {
            launch.set_limit(text.parse().ok());
        }
        launch
    }

    /// `--signal`, if it is for this receiver. A step that begins after its time does not get it.
    pub(super) fn warning(&self, is_script: bool) -> PendingWarning<'_> {
        let warning = self.allocation.launch.warning.filter(|warning| warning.is_for_script == is_script);
        let mut pending = PendingWarning { job: self, signal: warning.map(|warning| warning.signal) };
        if !is_script {
            pending.take_due();
        }
        pending
    }

    /// The folder with which the script's `PATH` begins.
    pub(super) fn links(&self) -> &Path {
        self.links.as_ref().unwrap_or(&self.folder)
    }

    fn command(&self, script: &[u8]) -> std::io::Result<Command> {
        let mut command = Command::new(self.links().join("srun"));
        if !self.allocation.launch.is_step {
            let path = self.folder.join(SCRIPT);
            fs::write(&path, script)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o700))?;
            // The kernel would do the same, but not on a disk that is mounted with `noexec`.
            let line =
                String::from_utf8_lossy(script.split(|byte| *byte == b'\n').next().unwrap_or_default());
            let mut words = line.trim_start_matches("#!").trim().splitn(2, [' ', '\t']).map(str::trim);
            command = Command::new(words.next().unwrap_or_default());
            command.args(words).arg(path);
        }
        command.envs(self.allocation.variables()).env(VARIABLE, serde_json::to_string(self)?);
        command.env("PATH", format!("{}:{}", self.links().display(), env::var("PATH").unwrap_or_default()));
        command
            .env_remove(links::SHARED_VARIABLE)
            .env_remove(MEMORY_EVENTS_VARIABLE)
            .env_remove(HOME_VARIABLE)
            .env_remove(FIELDS_VARIABLE)
            .env_remove(CONTAINERS_VARIABLE);
        command.env("SLURM_JOB_UID", getuid().to_string()).env("SLURM_JOB_GID", getgid().to_string());
        if env::var_os("UNDERSTUDY_RESOURCE_GPU").is_some() {
            command.envs(env::var_os("CUDA_VISIBLE_DEVICES").map(|gpus| ("SLURM_JOB_GPUS", gpus)));
        }
        // Slurm overwrites it, but programs have their own uses for this name.
        let is_batch = !self.allocation.launch.is_step && !self.allocation.launch.is_interactive;
        if is_batch && env::var_os("ENVIRONMENT").is_none() {
            command.env("ENVIRONMENT", "BATCH");
        }
        // These come from another machine, or from outside the sandbox.
        if env::var_os("HOSTNAME").is_some() {
            command.env("HOSTNAME", &self.allocation.host);
        }
        if !self.has_home() {
            command.env("HOME", &self.folder);
        }
        if !env::temp_dir().is_dir() {
            command.env("TMPDIR", "/tmp");
        }
        Ok(command)
    }

    fn has_home(&self) -> bool {
        env::home_dir().is_some_and(|home| home != self.folder && home.is_dir())
    }

    /// The line that tells a member of files in the folder that has taken the place of their home.
    fn home_warning(&self) -> Option<String> {
        if warnings::is_silenced(WarningCode::HomeMissing.name()) {
            return None;
        }
        let of_account = env::var(HOME_VARIABLE).ok()?;
        let mut left = Vec::new();
        for entry in fs::read_dir(&self.folder).ok()?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            left.extend((!name.starts_with('.') && name != SCRIPT).then_some(name));
        }
        if left.is_empty() || self.has_home() {
            return None;
        }
        let exported = env::var("HOME").ok().filter(|home| self.folder != Path::new(home));
        let warning = protocol::accounts::home_missing(&exported.unwrap_or(of_account), &left)?;
        Some(format!("understudy: warning: {}\n", slurm::warning_text(&warning.into())))
    }

    /// Waits for the script. It shares the process group, so the node's signals reach it directly.
    fn wait(&self, mut script: Child, mut errors: Option<&File>) -> Result<ExitStatus, Failure> {
        let (signals, mut warning) = (Signals::catch()?, self.warning(true));
        // The script has inherited 1000. The runner may be the largest process, but must outlive a kill for lack of
        // memory to report it.
        let _ = fs::write("/proc/self/oom_score_adj", "500");
        let mut was_stopped = false;
        loop {
            let status = script.try_wait().map_err(about("the script"))?;
            let until = if status.is_some() { Some(Duration::ZERO) } else { warning.next_look() };
            was_stopped |= matches!(signals.next(until), Some((SIGTERM, sender)) if self.is_node(sender));
            if was_stopped && let Some(mut file) = errors.take() {
                let notice = self.notice_of_memory(0).unwrap_or_else(|| self.notice_of_stop());
                let _ = file.write_all(notice.as_bytes());
            }
            if let Some(status) = status {
                // A job that was stopped has that as its reason, whatever its containers did.
                let in_containers = if was_stopped { 0 } else { kills_in_containers().unwrap_or(0) };
                let Some(notice) = self.notice_of_memory(in_containers) else { return Ok(status) };
                if let Some(mut file) = errors {
                    let _ = file.write_all(notice.as_bytes());
                }
                // The job fails, and programs that wait for it look at its exit code.
                return Ok(if status.success() { ExitStatus::from_raw(SIGKILL) } else { status });
            }
            if let Some(signal) = warning.take_due() {
                send(script.id().cast_signed(), signal);
            }
        }
    }

    /// Whether a signal is from the node. A sender outside the sandbox has no number.
    pub(super) fn is_node(&self, sender: u32) -> bool {
        [0, self.supervisor].contains(&sender)
    }

    fn own_kills(&self) -> Option<u64> {
        let events = fs::read_to_string(self.folder.join(env::var_os(MEMORY_EVENTS_VARIABLE)?)).ok()?;
        events.lines().find_map(|line| line.strip_prefix("oom_kill "))?.parse().ok()
    }

    /// `None` unless processes were killed for lack of memory. It begins with Slurm's words, which tools search for.
    fn notice_of_memory(&self, kills_in_containers: u64) -> Option<String> {
        let kills = self.own_kills().unwrap_or(0) + kills_in_containers;
        if kills == 0 {
            return None;
        }
        Some(format!(
            "understudy: error: Detected {} in StepId={}.batch. The job ran out of memory.\n",
            text::counted(kills, "oom_kill event"),
            self.allocation.number
        ))
    }

    fn notice_of_stop(&self) -> String {
        let (Allocation { number, host, .. }, now) = (&self.allocation, ZonedDateTime::now());
        let launch = self.present_launch();
        let is_late =
            launch.seconds.is_some_and(|limit| (clock() - self.started + START_DELAY).as_secs() >= limit);
        let (time, why) = (
            slurm::values::local_time(now.timestamp(), &now),
            if is_late { " DUE TO TIME LIMIT" } else { "" },
        );
        format!("understudy: error: *** JOB {number} ON {host} CANCELLED AT {time}{why} ***\n")
    }
}

/// `words` are the file with the payload, and the job's arguments.
pub(super) fn run(words: &[String]) -> Outcome {
    let misused = || Failure::error("This is started by a node, for jobs of sbatch.");
    let (path, arguments) = words.split_first().ok_or_else(misused)?;
    let payload = fs::read(path).map_err(about(path))?;
    let (launch, script) = Launch::of_payload(&payload).ok_or_else(misused)?;
    let mut job = Running::new(launch).ok_or_else(misused)?;
    job.links = Some(links::provide(&job.folder).map_err(about(&job.folder))?);
    let mut command = job.command(script).map_err(about(&job.folder))?;
    let Launch { files, umask: mask, unseen_warnings, .. } = &job.allocation.launch;
    umask(Mode::from_bits_truncate(*mask));
    let [input, out, error] = [&files.input, &files.output, &files.error]
        .map(|pattern| Some(PathBuf::from(job.allocation.file_name(pattern.as_ref()?, None, 0))));
    let error = error.or(out.clone());
    let mut errors = None;
    if let (Some(out), Some(error)) = (&out, &error) {
        let appends = files.appends == Some(true);
        let file = errors.insert(open_output(error, appends)?);
        command
            .stderr(file.try_clone().map_err(about(error))?)
            .stdout(open_output(out, appends || out == error)?);
        for warning in unseen_warnings {
            let _ = writeln!(file, "sbatch: warning: {}", slurm::warning_text(warning));
        }
    }
    let mut start = || {
        if let Some(path) = &input {
            command.stdin(File::open(path).map_err(about(path))?);
        }
        command.args(arguments).spawn().map_err(about(command.get_program()))
    };
    let script = start().inspect_err(|failure: &Failure| {
        errors.iter().for_each(|mut file| drop(writeln!(file, "understudy: error: {}", failure.message)));
    })?;
    let status = job.wait(script, errors.as_ref())?;
    if let Some(line) = job.home_warning() {
        match errors.as_ref() {
            Some(mut file) => drop(file.write_all(line.as_bytes())),
            None => drop(output::error_bytes(line.as_bytes())),
        }
    }
    // The pages look for the cause of a failure in standard error, so a file with both streams then counts as that.
    if out != error || status.success() {
        let _ = output::bytes(&out.as_deref().and_then(tail).unwrap_or_default());
    }
    if out != error || !status.success() {
        let _ = output::error_bytes(&error.as_deref().and_then(tail).unwrap_or_default());
    }
    end_like(status)
}

/// How often the job's containers have run out of memory. The node's part of this program asks Docker, with a timeout.
fn kills_in_containers() -> Option<u64> {
    fs::metadata(env::var_os(CONTAINERS_VARIABLE)?).ok()?;
    let printed = Command::new("/proc/self/exe").arg("docker-oom-kills").output().ok()?;
    str::from_utf8(&printed.stdout).ok()?.parse().ok()
}

/// The last lines of an ordinary file.
fn tail(path: &Path) -> Option<Vec<u8>> {
    let start = fs::metadata(path).ok().filter(fs::Metadata::is_file)?.len().saturating_sub(TAIL_BYTES);
    let (mut file, mut bytes) = (File::open(path).ok()?, Vec::new());
    file.seek(SeekFrom::Start(start)).and_then(|_| file.take(TAIL_BYTES).read_to_end(&mut bytes)).ok()?;
    let cut_line = bytes.trim_ascii_end().iter().position(|byte| *byte == b'\n').filter(|_| start > 0);
    Some(bytes.split_off(cut_line.map_or(0, |end| end + 1)))
}

fn end_like(status: ExitStatus) -> Outcome {
    let Some(signal) = status.signal() else {
        return Ok(status.code().map_or(Exit::Error, |code| Exit::Job(code as u8)));
    };
    // This program handles or ignores some signals, and a new one does not.
    let _ = SigSet::empty().thread_set_mask();
    Err(about("/bin/sh")(
        Command::new("/bin/sh").env_clear().args(["-c", &format!("ulimit -c 0; kill -{signal} $$")]).exec(),
    ))
}
