//! `salloc`, `srun --pty` outside a job, and `srun --jobid`.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use channel::Open;
use http_service::ApiRequest;
use slurm::Variables;
use slurm::launch::{Allocation, Launch};
use slurm::options::Options;
use slurm::record::Record;
use slurm::request::Work;
use slurm::selection::Id;

use super::runner::Running;
use super::{about, environment, queue, step, submit};
use crate::commands::jobs::attach::{TerminalFlags, own_shell};
use crate::commands::jobs::{enter, shell};
use crate::requests::client::Client;
use crate::requests::routes::JOBS;
use crate::results::ends;
use crate::selection::lookup::parse_id;
use crate::selection::other_users;
use crate::terminal::end_signals::EndSignals;
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output;

/// Time after which the user is told that the job waits.
const QUEUED_AFTER: Duration = Duration::from_secs(1);
/// The options that `srun --jobid` carries out, or that have no effect in a step.
const OF_ENTERING: &str = "jobid pty chdir export overlap exact quiet unbuffered mpi ntasks ntasks-per-node tasks-per-node nodes nodelist \
    cpus-per-task mem gres gpus job-name account partition qos";

/// Submits a job that runs the user's shell or command on its node.
pub(super) async fn salloc(client: &Client, typed: &Options) -> Outcome {
    let options = slurm::variables::for_salloc(typed, &environment())?;
    let runs_shell = options.operands.is_empty();
    let work = Work {
        name: "interactive".to_owned(),
        script: format!(
            "#!/bin/sh\n{}",
            if runs_shell { shell::SHELL_SCRIPT } else { protocol::EXEC_SCRIPT }
        )
        .into(),
        arguments: options.operands.clone(),
        step_input: None,
        is_interactive: true,
    };
    attend(client, "salloc", &options, &work).await
}

/// Submits an interactive job, and gives it this terminal.
pub(super) async fn attend(client: &Client, command: &str, options: &Options, work: &Work) -> Outcome {
    let is_salloc = work.step_input.is_none();
    let streams = TerminalFlags { tty: options.has("pty"), ..TerminalFlags::default() }.streams_as_ssh(false);
    let mut signals = EndSignals::listen()?;
    let submitted = submit::submit(client, command, options, work).await?;
    let (id, number) = (parse_id(&submitted.id)?, submitted.number);
    let say = |text: &str| {
        if !options.has("quiet") {
            output::print_notice(&format!("{command}: {text}"));
        }
    };
    let mut has_waited = false;
    let waiting = async {
        tokio::time::sleep(QUEUED_AFTER).await;
        has_waited = true;
        say(&format!("job {number} queued and waiting for resources"));
        submit::warn_of_folder(client, command, options, &submitted).await;
        std::future::pending().await
    };
    let session = shell::wait_for_start(client, id, waiting, &mut signals).await?;
    let is_granted = is_salloc && session.is_some();
    if has_waited && session.is_some() {
        say(&format!("job {number} has been allocated resources"));
    }
    if is_granted {
        say(&format!("Granted job allocation {number}"));
    }
    let shell = (is_salloc && work.arguments.is_empty()).then(own_shell);
    let ended = shell::attend(client, id, session, shell, streams, &mut signals).await?;
    if is_granted {
        say(&format!("Relinquishing job allocation {number}"));
    }
    submit::warn_of_result(command, options, &submitted, &ended.job);
    if !ended.is_own_end {
        submit::print_failure(command, number, &ended.job);
    }
    Ok(ends::exit_of(&ended.job))
}

/// Runs one task in the job that `--jobid` names, from outside that job.
pub(super) async fn enter(client: &Client, options: &Options) -> Outcome {
    slurm::sbatch::check_one_node(options)?;
    if slurm::sbatch::tasks(options)?.is_some_and(|tasks| tasks > 1) {
        return Err(Failure::error("--jobid: From outside its job, srun starts one task."));
    }
    let ignored = slurm::sbatch::SRUN.ignored_in(options);
    if let Some(name) = options
        .names()
        .find(|name| !OF_ENTERING.split_whitespace().any(|known| known == *name) && !ignored.contains(name))
    {
        return Err(slurm::Refusal::unsupported(&format!("--{name} with --jobid")).into());
    }
    let id = Id::read(options.text("jobid").unwrap_or_default())?;
    let mut records = queue::named(client, std::slice::from_ref(&id)).await?;
    // The number of an array is also that of its first task.
    records.retain(|record| id.tasks.is_some() || record.number == id.number);
    let [record] = &records[..] else { return Err(Failure::error("--jobid must name one job.")) };
    let (attempt, host) = (enter::running_attempt(&record.job)?, record.node(""));
    if options
        .read("nodelist", slurm::scontrol::hosts)?
        .is_some_and(|wanted| wanted.iter().any(|name| *name != host))
    {
        return Err(Failure::error(format!("--nodelist asks for another node; the job has only {host}.")));
    }
    if !other_users::may_enter(client, &record.job).await? {
        return Err(Failure::error("The job was not entered."));
    }
    let launch = launch_of(client, record, options).await?;
    let allocation =
        Allocation { launch, number: record.number, task: record.task, host, restarts: attempt.attempt - 1 };
    // The owner of the job can read them, so an admin's stay here.
    let is_own = other_users::other_owner(client, &record.job).await?.is_none();
    let mut variables =
        if is_own { slurm::variables::for_other_job(options, &environment()) } else { Variables::new() };
    variables.extend(allocation.variables());
    variables.extend([Running::variable_from_outside(allocation)]);
    variables.extend(["SLURM_NTASKS", "SLURM_NPROCS"].map(|name| (name.to_owned(), "1".to_owned())));
    variables.extend(
        options.text("cpus-per-task").map(|count| ("SLURM_CPUS_PER_TASK".to_owned(), count.to_owned())),
    );
    let here = std::env::current_dir().map_err(about("the current folder"))?;
    let folder = options.text("chdir").map_or(here.clone(), |folder| here.join(folder));
    let folder = Some(folder.to_string_lossy().into_owned());
    let open = Open { words: options.operands.clone(), variables, folder, ..Open::default() };
    let tty = options.has("pty") && io::stdin().is_terminal();
    let terminal = TerminalFlags { tty, no_tty: !tty, takes_input: false };
    enter::in_attempt(client, attempt, open, terminal.streams_as_ssh(false), &mut EndSignals::listen()?).await
}

/// What Slurm's commands have submitted, or the least of that for any other job. Only the former says how many cores it has.
async fn launch_of(client: &Client, record: &Record, options: &Options) -> Result<Launch, Failure> {
    let answer = client.api.send(ApiRequest::get(&format!("{JOBS}/{}/payload", record.job.id))).await?;
    let payload = answer.bytes().await.map_err(about("reading the job"))?;
    if let Some((mut launch, _)) = Launch::of_payload(&payload) {
        record.fields().inspect(|fields| launch.adopt(fields));
        step::count_cores(options, 1, &launch)?;
        return Ok(launch);
    }
    let mut launch = Launch::default();
    (launch.name, launch.user, launch.cpus) = (record.name(), record.user(), 1);
    Ok(launch)
}
