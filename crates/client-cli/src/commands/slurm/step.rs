//! `srun` inside a job: starts its tasks on this node.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, PipeReader, Read as _, Seek as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use nix::libc::SIGKILL;
use nix::sys::signal::{SigSet, Signal};
use slurm::launch::{EXPORT_VARIABLE, Files, Launch};
use slurm::options::Options;
use slurm::{sbatch, scontrol, values, variables};

use super::processes::{Signals, clock, open_output, send};
use super::runner::Running;
use super::{about, environment, mpi};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output;

/// Most bytes that are copied at once. `--label` breaks longer lines.
const CHUNK_BYTES: usize = 64 << 10;
/// Pause of the step that is next in turn for free cores.
const CORES_PAUSE: Duration = Duration::from_millis(20);

/// Output of a task whose lines get its rank.
struct Labelled {
    rank: String,
    from: PipeReader,
    to: File,
}

struct Step<'a> {
    job: &'a Running,
    options: &'a Options,
    files: Files,
    number: u64,
    tasks: u32,
    labelled: Vec<Labelled>,
}

pub(super) fn run(job: &Running, typed: &Options) -> Outcome {
    sbatch::check_one_node(typed)?;
    check_hosts(job, typed)?;
    let options = &variables::for_step(typed, &environment())?;
    let launch = &job.allocation.launch;
    let tasks = sbatch::tasks(options)?.unwrap_or(1);
    let cores = count_cores(options, tasks, launch)?;
    let limit = options.read("time", values::time_limit)?.filter(|seconds| *seconds > 0 && !launch.is_step);
    let is_exclusive =
        (options.has("exclusive") || options.has("exact")) && !options.has("overlap") && !launch.is_step;
    let _cores = is_exclusive.then(|| take_cores(job, cores)).transpose().map_err(about(&job.folder))?;
    if let Some(folder) = options.text("chdir") {
        env::set_current_dir(folder).map_err(about(folder))?;
    }
    mpi::check(options, tasks)?;
    let number = next_number(job).map_err(about(&job.folder))?;
    let mut step = Step { job, options, files: Files::of(options)?, number, tasks, labelled: Vec::new() };
    // All files are truncated before the first task writes.
    let commands = (0..tasks).map(|rank| step.command(rank)).collect::<Result<Vec<_>, _>>()?;
    let mut children = Vec::new();
    for mut command in commands {
        match command.spawn() {
            Ok(child) => children.push(child),
            Err(error) => {
                send_to_all(&children, SIGKILL);
                output::print_notice(&format!("srun: error: {}: {error}", options.operands[0]));
                return Ok(error.raw_os_error().map_or(Exit::Error, |number| Exit::Job(number as u8)));
            }
        }
    }
    let signals = Signals::catch()?;
    let inputs: Vec<ChildStdin> = children.iter_mut().filter_map(|child| child.stdin.take()).collect();
    if !inputs.is_empty() {
        // The input may never end, so nobody waits for this thread.
        thread::spawn(|| copy_input(inputs));
    }
    let kill_at = limit.map(|seconds| clock() + Duration::from_secs(seconds));
    thread::scope(|scope| {
        step.labelled.drain(..).for_each(|stream| drop(scope.spawn(|| stream.copy())));
        step.wait(children, &signals, kill_at)
    })
}

/// The cores that a step asks for. Refuses more than the job has.
pub(super) fn count_cores(options: &Options, tasks: u32, launch: &Launch) -> Result<u32, Failure> {
    let cores = tasks.saturating_mul(options.count("cpus-per-task")?.unwrap_or(1));
    if cores > launch.cpus {
        return Err(Failure::error(format!(
            "--ntasks and --cpus-per-task ask for {cores} cores; the job has {}.",
            launch.cpus
        )));
    }
    Ok(cores)
}

/// Refuses a step that asks for another machine. An `srun` that has submitted the job was placed by these options.
fn check_hosts(job: &Running, options: &Options) -> Result<(), Failure> {
    if job.allocation.launch.is_step {
        return Ok(());
    }
    let host = &job.allocation.host;
    let is_here = |name: &String| name.split('.').next() == Some(host);
    let wanted = options.read("nodelist", scontrol::hosts)?.unwrap_or_default();
    let excluded = options.text("exclude").and_then(scontrol::hosts).unwrap_or_default();
    if !wanted.iter().all(is_here) || excluded.iter().any(is_here) {
        return Err(Failure::error(format!(
            "--nodelist or --exclude asks for another node; the job has only {host}."
        )));
    }
    Ok(())
}

/// Counts the steps of a job by the length of a file.
fn next_number(job: &Running) -> io::Result<u64> {
    let mut file = File::options().create(true).append(true).open(job.folder.join(".steps"))?;
    file.write_all(b".")?;
    Ok(file.stream_position()? - 1)
}

/// Waits for cores that no other exclusive step uses. Each core is a lock, which ends with this process.
fn take_cores(job: &Running, count: u32) -> io::Result<Vec<File>> {
    let turn = File::create(job.folder.join(".turn"))?;
    turn.lock()?;
    let mut taken = Vec::new();
    loop {
        for core in 0..job.allocation.launch.cpus {
            let file = File::create(job.folder.join(format!(".core-{core}")))?;
            taken.extend(file.try_lock().is_ok().then_some(file));
            if taken.len() == count as usize {
                return Ok(taken);
            }
        }
        thread::sleep(CORES_PAUSE);
    }
}

/// `--export` may take `PATH` from a task. It still gets the node's link for `docker`, so that its container ends with the job.
fn program(name: &str) -> PathBuf {
    let link = if name == "docker" { mpi::find_program(name) } else { None };
    link.unwrap_or_else(|| name.into())
}

impl Step<'_> {
    fn command(&mut self, rank: u32) -> Result<Command, Failure> {
        let mut command = Command::new(program(&self.options.operands[0]));
        command.args(&self.options.operands[1..]);
        if self.options.has("export") {
            let all = environment();
            let of_job = all.iter().filter(|(name, _)| {
                name.starts_with("SLURM")
                    || name.starts_with("UNDERSTUDY_")
                    || ["CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER"].contains(&name.as_str())
            });
            command.env_clear().envs(of_job).envs(sbatch::exported(self.options, &all));
            // An `srun` of a task has its own options.
            command.env_remove(EXPORT_VARIABLE);
        }
        command.envs(
            self.job.allocation.variables().into_iter().filter(|(name, _)| env::var_os(name).is_none()),
        );
        command.envs(self.options.text("cpus-per-task").map(|count| ("SLURM_CPUS_PER_TASK", count)));
        command.envs(env::var_os("SLURM_JOB_GPUS").map(|gpus| ("SLURM_STEP_GPUS", gpus)));
        for (names, value) in [
            ("PROCID LOCALID", rank.to_string()),
            ("NTASKS NPROCS STEP_NUM_TASKS TASKS_PER_NODE STEP_TASKS_PER_NODE", self.tasks.to_string()),
            ("STEP_ID STEPID", self.number.to_string()),
            ("GTIDS", (0..self.tasks).map(|rank| rank.to_string()).collect::<Vec<_>>().join(",")),
            ("STEP_NUM_NODES", "1".into()),
            ("STEP_NODELIST", self.job.allocation.host.clone()),
        ] {
            command.envs(names.split(' ').map(|name| (format!("SLURM_{name}"), &value)));
        }
        let [input, out, error] = [&self.files.input, &self.files.output, &self.files.error]
            .map(|pattern| Some(self.job.allocation.file_name(pattern.as_ref()?, Some(self.number), rank)));
        // Task 0 has the terminal to itself.
        let has_terminal = self.options.has("pty") && io::stdin().is_terminal();
        if has_terminal && rank > 0 {
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            return Ok(command);
        }
        if let Some(path) = input.filter(|path| path != "all") {
            command.stdin(File::open(&path).map_err(about(&path))?);
        } else if self.tasks > 1 && !has_terminal {
            command.stdin(Stdio::piped());
        }
        command.stdout(self.stream(out.as_deref(), io::stdout().as_fd(), rank)?);
        command.stderr(self.stream(error.or(out).as_deref(), io::stderr().as_fd(), rank)?);
        Ok(command)
    }

    /// Where a task writes: to this file, or else to our own stream.
    fn stream(&mut self, path: Option<&str>, own: BorrowedFd<'_>, rank: u32) -> Result<Stdio, Failure> {
        let appends = self.files.appends.or(self.job.allocation.launch.files.appends) == Some(true);
        let to = match path {
            Some(path) => open_output(path.as_ref(), appends)?,
            None => own.try_clone_to_owned().map_err(about("output"))?.into(),
        };
        if !self.options.has("label") {
            return Ok(to.into());
        }
        let (from, task) = io::pipe().map_err(about("--label"))?;
        let width = (self.tasks - 1).to_string().len();
        self.labelled.push(Labelled { rank: format!("{rank:width$}: "), from, to });
        Ok(task.into())
    }

    /// Returns the highest exit code. `kill_at` is the end of the step's own time limit.
    fn wait(&self, mut children: Vec<Child>, signals: &Signals, mut kill_at: Option<Duration>) -> Outcome {
        let mut warning = self.job.warning(false);
        let kills =
            self.options.has("kill-on-bad-exit") && self.options.text("kill-on-bad-exit") != Some("0");
        let mut highest = 0;
        loop {
            children.retain_mut(|child| {
                let Some(status) = child.try_wait().transpose() else { return true };
                let code = status
                    .ok()
                    .and_then(|status| status.code().or(status.signal().map(|signal| 128 + signal)));
                highest = highest.max(code.unwrap_or(1) as u8);
                false
            });
            if children.is_empty() {
                return Ok(Exit::Job(highest));
            }
            if kills && highest > 0 {
                send_to_all(&children, SIGKILL);
            }
            let caught = signals.next(warning.next_look().into_iter().chain(kill_at).min());
            // The node has signalled the tasks too, and a second TERM could interrupt a checkpoint.
            let passed_on = caught.filter(|(_, sender)| !self.job.is_node(*sender)).map(|(signal, _)| signal);
            let kill = kill_at.take_if(|at| *at <= clock()).map(|_| SIGKILL);
            for signal in [warning.take_due(), kill, passed_on].into_iter().flatten() {
                send_to_all(&children, signal);
            }
        }
    }
}

fn send_to_all(tasks: &[Child], signal: i32) {
    tasks
        .iter()
        .flat_map(|task| system::processes::process_tree(task.id().cast_signed()))
        .for_each(|pid| send(pid, signal));
}

/// Gives each task all of standard input.
fn copy_input(mut tasks: Vec<ChildStdin>) {
    // In the background of a shell, reading its terminal then fails, and does not stop the step.
    let _ = SigSet::from(Signal::SIGTTIN).thread_block();
    let mut chunk = vec![0; CHUNK_BYTES];
    while !tasks.is_empty()
        && let Ok(length @ 1..) = io::stdin().read(&mut chunk)
    {
        tasks.retain_mut(|task| task.write_all(&chunk[..length]).is_ok());
    }
}

impl Labelled {
    fn copy(mut self) -> io::Result<()> {
        let (mut from, mut line) = (BufReader::new(self.from), self.rank.clone().into_bytes());
        while from.by_ref().take(CHUNK_BYTES as u64).read_until(b'\n', &mut line)? > 0 {
            if !line.ends_with(b"\n") {
                line.push(b'\n');
            }
            self.to.write_all(&line)?;
            line.truncate(self.rank.len());
        }
        Ok(())
    }
}
