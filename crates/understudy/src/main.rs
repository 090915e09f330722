//! Understudy: a job cluster in one program.
//!
//! ```text
//!   flags (clap) ──▶ master, worker ──▶ settings ──▶ node::run      serves until a signal
//!                ├─▶ client-web ──▶ client_web::app                 serves until a signal
//!                ├─▶ logdb ──▶ logdb::store::run                serves until a signal
//!                ├─▶ listen ──▶ node::pubsub                        serves until a signal
//!                ├─▶ bridge ──▶ bridge::{lab, pattern, amqp}        serves until a signal
//!                ├─▶ init, join ──▶ settings and keys ──▶ master, worker
//!                ├─▶ up ──▶ child processes of this program         serves until Ctrl-C
//!                ├─▶ demo ──▶ the same, and the HTTP API of its nodes      stops the leader, then ends
//!                ├─▶ run, submit, status … ──▶ http_service::client (HTTP) ──▶ any node
//!                ├─▶ bench ──▶ bench::run                           measures, then ends
//!                └─▶ simulate ──▶ simulator;  keeper ──▶ executor::supervisor
//!   links named sbatch, squeue … ──▶ slurm ──▶ http_service::client
//! ```
//!
//! **Decides:** arguments, settings, which server to ask, exit codes ([`exit`]).
//! **May not touch:** state machines, links, ledgers. This package starts nodes and uses their HTTP API.
//! **Driven by:** its command line. Data goes to standard output, messages to standard error.

mod cli;
mod client;
mod commands;
mod exit;
mod interrupt;
mod local_disk;
mod logins;
mod notes;
mod output;
mod settings;
mod similar_names;
mod submission;
mod terminal;
mod yaml;

use std::process::ExitCode;

use crate::exit::{Exit, Failure, Outcome};
use cli::{Cli, Command};
use client::ClientFlags;
use commands::{ClientCommand, cluster, maintenance, servers, setup};

// mimalloc replaces `malloc` in the whole program, including SQLite and libzmq. Many threads allocate and free batches of many
// sizes, for which the system's allocator uses much processor time: it asks the kernel again for each large one. As a
// `#[global_allocator]`, mimalloc would be asked for an alignment each time, which is slower for sizes that are no power of two.
use mimalloc as _;

fn main() -> ExitCode {
    // Each attempt starts a supervisor process, which must not spend time on parsing the command line.
    if std::env::args_os().nth(1).is_some_and(|word| word == "keeper") {
        return executor::supervisor::main(std::env::args_os().skip(2));
    }
    system::name_lookup::use_built_in_sources();
    if let Some(exit) = commands::slurm::run_if_called() {
        return exit.into();
    }
    let cli = Cli::read();
    let outcome = run_command(cli);
    if outcome.as_ref().map_or_else(|failure| failure.exit, |exit| *exit) != Exit::Ok {
        notes::print_kept();
    }
    match outcome {
        Ok(exit) => exit.into(),
        Err(failure) => {
            if !failure.message.is_empty() {
                output::print_notice(&format!("understudy: {}", failure.message));
            }
            failure.exit.into()
        }
    }
}

fn run_command(mut cli: Cli) -> Outcome {
    cli.check_variables()?;
    if cli.uses_login() {
        logins::apply(&mut cli.common)?;
    }
    client::trust(cli.common.ca_file.clone());
    // A proxy cannot reach the cluster that a command starts on this machine.
    let starts_cluster = matches!(cli.command, Command::Up(_))
        || (matches!(cli.command, Command::Demo(_)) && !cli.common.server_is_given);
    client::use_proxy(cli.common.proxy.as_deref().filter(|_| !starts_cluster));
    match cli.command {
        Command::Master(flags) => servers::start::run(&flags, settings::Role::Master),
        Command::Worker(flags) => servers::start::run(&flags, settings::Role::Worker),
        Command::ClientWeb(flags) => servers::client_web::run(&flags),
        Command::Listen(flags) => servers::listen::run(&flags),
        Command::Logdb(flags) => servers::logdb::run(&flags),
        Command::Init(flags) => setup::init::run(&flags),
        Command::Join(flags) => setup::join::run(&flags),
        Command::Login(flags) => setup::login::login(&flags, &cli.common),
        Command::Logout(flags) => setup::login::logout(&flags, &cli.common),
        Command::Up(mut flags) => {
            flags.token_file = cli.common.token_file;
            block_on(cluster::up::run(&flags, cli.common.json))
        }
        Command::Demo(flags) => {
            let ClientFlags { server, token_file, json, server_is_given, .. } = cli.common;
            let servers = server_is_given.then_some(server);
            block_on(interrupt::until_ctrl_c(maintenance::demo::run(&flags, servers, token_file, json)))
        }
        Command::Bridge(command) => servers::bridge::run(&command, cli.common),
        Command::Bench(command) => {
            let own = std::env::current_exe().map_err(|error| Failure::error(format!("bench: {error}")))?;
            bench::run(&command, &own).map(|()| Exit::Ok).map_err(|error| Failure::error(error.to_string()))
        }
        Command::Simulate(flags) => maintenance::simulate::run(&flags, cli.common.json),
        Command::Config(command) => maintenance::config::run(&command, cli.common.json),
        Command::Restore(flags) => maintenance::restore::run(&flags, cli.common.json),
        Command::Repair(flags) => maintenance::repair::run(&flags),
        Command::Recover(flags) => maintenance::recover::run(&flags),
        Command::Completions(flags) => maintenance::completions::completions(&flags),
        Command::Man(flags) => maintenance::completions::man(&flags),
        Command::Slurm(command) => commands::slurm::install::run(&command),
        Command::Keygen(flags) => maintenance::keygen::run(&flags),
        Command::Keeper => Err(Failure::usage("keeper is started by a node, not by people")),
        Command::Client(command) => {
            notes::configure(&cli.common);
            if matches!(command, ClientCommand::Run(_) | ClientCommand::Exec(_) | ClientCommand::Pipeline(_))
            {
                interrupt::report_termination();
            }
            block_on(interrupt::until_ctrl_c(commands::client(command, cli.common)))
        }
    }
}

/// Runs async work on this thread.
fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|cause| Failure::error(format!("starting: {cause}")))?;
    let outcome = runtime.block_on(work);
    // A thread that reads standard input may still be blocked in the kernel. The program does not wait for it.
    runtime.shutdown_background();
    outcome
}

#[cfg(test)]
mod manual_tests;
