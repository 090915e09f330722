//! Slurm's commands, which are links to this program. The package `slurm` reads and writes their texts.

mod control;
mod details;
mod interactive;
mod links;
mod mpi;
mod processes;
mod queue;
mod runner;
mod step;
mod submit;
mod update;

use std::env;
use std::io::IsTerminal as _;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Args as _, FromArgMatches as _};
use slurm::launch::RUNNER;
use slurm::options::{Options, Syntax};
use slurm::{Refusal, Variables};

use crate::requests::client::{self, Client, ClientFlags, block_on};
use crate::requests::{logins, routes};
use crate::selection::person::user_or_account as user;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{notes, output};

/// The names of the links.
pub const COMMANDS: [&str; 10] =
    ["sacct", "sacctmgr", "salloc", "sbatch", "scancel", "scontrol", "sinfo", "squeue", "srun", "sshare"];
/// The version that the tests compare with. Tools choose options by it.
const SLURM_VERSION: &str = "22.05.8";

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::error(refusal.0)
    }
}

/// Runs one of Slurm's commands or the runner, if the program was called as that.
pub fn run_if_called() -> Option<Exit> {
    let mut words = env::args_os();
    let program = words.next()?;
    let name = COMMANDS.into_iter().find(|name| Path::new(&program).ends_with(name));
    let name = name.or_else(|| (words.next()? == RUNNER).then_some(RUNNER))?;
    let words = words
        .map(|word| word.into_string().map_err(|word| Failure::error(format!("{word:?} is not UTF-8."))));
    Some(match words.collect::<Result<Vec<_>, _>>().and_then(|words| run(name, &words)) {
        Ok(exit) => exit,
        Err(failure) if failure.message.is_empty() => failure.exit,
        Err(failure) => {
            output::print_notice(&format!("{name}: error: {}", failure.message));
            Exit::Error
        }
    })
}

fn run(name: &str, words: &[String]) -> Outcome {
    let with = |syntax: Syntax, command: &dyn Fn(&Options) -> Outcome| match syntax.parse(words)? {
        options if options.has("help") || options.has("usage") => print(&(syntax.help(name) + "\n")),
        options if options.has("version") => print(&format!("slurm-understudy {SLURM_VERSION}\n")),
        options => command(&options),
    };
    match name {
        RUNNER => runner::run(words),
        "sbatch" => with(slurm::sbatch::SBATCH, &submit::sbatch),
        "salloc" => with(slurm::sbatch::SALLOC, &|options| {
            ask(async |client| interactive::salloc(client, options).await)
        }),
        "srun" => with(slurm::sbatch::SRUN, &|options| srun(options, words)),
        "squeue" => {
            with(slurm::squeue::SQUEUE, &|options| ask(async |client| queue::squeue(client, options).await))
        }
        "sacct" => {
            with(slurm::sacct::SACCT, &|options| ask(async |client| queue::sacct(client, options).await))
        }
        "sinfo" => with(slurm::nodes::SINFO, &|options| {
            ask(async |client| print(&slurm::nodes::sinfo(options, &routes::reported(client).await?)?))
        }),
        "scancel" => with(slurm::selection::SCANCEL, &|options| {
            ask(async |client| control::scancel(client, options).await)
        }),
        "scontrol" => with(slurm::scontrol::SCONTROL, &control::scontrol),
        // There are no accounts to list. Snakemake then accepts any.
        _ if name == "sshare" || words.iter().any(|word| word == "list" || word == "show") => Ok(Exit::Ok),
        _ => Err(Refusal::unsupported("Managing accounts").into()),
    }
}

fn srun(options: &Options, words: &[String]) -> Outcome {
    if options.operands.is_empty() {
        return Err(Failure::error("No command is given."));
    }
    let around = runner::Running::around_this_process();
    // The `srun` that has submitted such a job has said it.
    let is_told = around.as_ref().is_some_and(|job| job.allocation.launch.is_step);
    if options.has("pty") && !std::io::stdin().is_terminal() && !is_told {
        output::print_notice("srun: warning: --pty is ignored, because standard input is no terminal");
    }
    let named = options.text("jobid");
    match around {
        Some(job) if named.is_none_or(|number| number == job.allocation.number.to_string()) => {
            step::run(&job, options)
        }
        _ if options.has("jobid") => ask(async |client| interactive::enter(client, options).await),
        _ => ask(async |client| {
            let (options, work) = submit::job_of_srun(words)?;
            if work.is_interactive {
                return interactive::attend(client, "srun", &options, &work).await;
            }
            submit::srun(client, &options, &work).await
        }),
    }
}

/// Does work with the cluster that the variables or the login name.
fn ask(work: impl AsyncFnOnce(&Client) -> Outcome) -> Outcome {
    let invalid = |error: clap::Error| Failure::error(error.to_string());
    let matches = ClientFlags::augment_args(clap::Command::new("understudy"))
        .try_get_matches_from([""])
        .map_err(invalid)?;
    let mut flags = ClientFlags::from_arg_matches(&matches).map_err(invalid)?;
    flags.server_is_given = matches.value_source("server") != Some(ValueSource::DefaultValue);
    logins::apply(&mut flags)?;
    logins::require(&flags)?;
    notes::configure(flags.quiet, flags.verbose);
    client::trust(flags.ca_file);
    client::use_proxy(flags.proxy.as_deref());
    block_on(async {
        let client = Client::new(flags.server, flags.token_file, false)?;
        let exit = work(&client).await?;
        if let Some(login) = flags.servers_of {
            login.refresh(&client, false).await;
        }
        Ok(exit)
    })
}

fn print(text: &str) -> Outcome {
    output::bytes(text.as_bytes()).map(|()| Exit::Ok)
}

/// Makes an error about this file or program.
pub fn about<E: std::fmt::Display>(path: impl AsRef<Path>) -> impl Fn(E) -> Failure {
    move |error| Failure::error(format!("{}: {error}", path.as_ref().display()))
}

fn host() -> String {
    system::machine::host_name().split('.').next().unwrap_or_default().into()
}

/// The variables of this process that are UTF-8.
fn environment() -> Variables {
    env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}
