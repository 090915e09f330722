//! The subcommands that ask a cluster, and how each of them begins and ends.

mod change;
pub mod cluster;
mod jobs;
mod list;
pub mod people;
mod pipeline;
mod schedule;
pub mod slurm;

use clap::{Args, Subcommand};

use crate::commands::change::{Change, ChangeFlags, PriorityFlags};
use crate::commands::cluster::{alert, disk, drain, logs, nodes, restart, say, status, top, usage, verify};
pub use crate::commands::jobs::output::values_hint;
use crate::commands::jobs::{
    batch, enter, exec, job, output, port_forward, retry, run, shell, submit, update, wait, webhook,
};
use crate::commands::people::{accounts, invite, secret};
use crate::requests::client::{Client, ClientFlags, block_on};
use crate::selection;
use crate::terminal::exit::{Exit, Outcome};
use crate::terminal::{interrupt, notes};

/// Commands that send requests to a running cluster.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Run a job, print its output and exit with its exit code
    Run(run::RunFlags),
    /// Run a command as typed, in the current folder
    Exec(exec::ExecFlags),
    /// Open a shell as a new job, in the current folder
    Shell(shell::ShellFlags),
    /// Open a shell in a running job, or run a command there
    Enter(enter::EnterFlags),
    /// Reach a port of a running job from this machine
    PortForward(port_forward::PortForwardFlags),
    /// Submit a job and print its id
    Submit(submit::SubmitFlags),
    /// List jobs, newest first
    Jobs(jobs::JobsFlags),
    /// Show jobs with their attempts and the end of their output
    Job(selection::SelectionFlags),
    /// Wait until jobs or batches have ended
    Wait(wait::WaitFlags),
    /// Cancel jobs
    Cancel(ChangeFlags),
    /// Repeat failed or cancelled jobs as new jobs, also with changes
    Retry(Box<retry::RetryCommand>),
    /// Change the time limit of jobs, or what waiting jobs need
    Update(Box<update::UpdateCommand>),
    /// Keep waiting jobs from starting
    Hold(ChangeFlags),
    /// Let held jobs start
    Release(ChangeFlags),
    /// Stop running jobs and queue them again
    Requeue(ChangeFlags),
    /// Change the priority of waiting jobs
    Priority(PriorityFlags),
    /// Explain why a job waits, or why it runs on its node
    Why(selection::OneJob),
    /// Print the output of jobs, also as a table, or write their files
    Output(output::OutputFlags),
    /// List, show, retry or cancel batches: jobs submitted together
    #[command(subcommand)]
    Batch(batch::BatchCommand),
    /// Run steps that pass files on, now or at fixed times
    #[command(subcommand)]
    Pipeline(pipeline::PipelineCommand),
    /// Run jobs at fixed times
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Test a webhook: an address that is called when jobs end
    #[command(subcommand)]
    Webhook(webhook::WebhookCommand),
    /// Print the line with which a machine joins, or a person logs in
    Invite(invite::InviteFlags),
    /// List, add or remove the people who may use the cluster
    #[command(subcommand)]
    People(accounts::PeopleCommand),
    /// Store passwords and keys that jobs ask for with --secret
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Show the leader, the nodes and the number of jobs by state
    Status(StatusFlags),
    /// Show the cluster and its jobs live; q ends it
    Top(top::TopFlags),
    /// Hear of problems by chat or mail
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// List the nodes
    Nodes,
    /// Show what each submitter has used in a month
    Usage(usage::UsageFlags),
    /// Search the log lines of all nodes, or print the log of one
    Logs(logs::LogsFlags),
    /// Simulate a crash of a node that runs with --chaos
    Stop(NodeName),
    /// End a simulated crash
    Resume(NodeName),
    /// Give a node no new jobs; those that run there continue
    Drain(drain::DrainFlags),
    /// Give a drained node jobs again
    Undrain(NodeName),
    /// Restart a node while its jobs continue
    Restart(restart::RestartFlags),
    /// Remove a node that left from the cluster
    Forget(NodeName),
    /// Transfer leadership to another node
    Transfer(nodes::TransferFlags),
    /// Show the disk usage of each node, or delete old jobs
    Disk(disk::DiskFlags),
    /// Publish a message to the subscribers of a node
    Say(say::SayFlags),
    /// Exit with 0 if the first node of --server is ready
    Health,
}

/// What `status` shows.
#[derive(Debug, Args)]
pub struct StatusFlags {
    /// Compare the data of all nodes; exit code 1 if it differs or a node does not answer
    #[arg(long)]
    pub(crate) verify: bool,
}

/// Names a node.
#[derive(Debug, Args)]
pub struct NodeName {
    /// Name of the node, or `self` for the node that is asked
    pub(crate) node: String,
}

/// Runs a subcommand. It blocks, so that the program does not compile its future once more.
pub fn run(command: ClientCommand, common: ClientFlags) -> Outcome {
    match &command {
        ClientCommand::Run(flags) => flags.on_interrupt.watch(&common),
        ClientCommand::Exec(flags) => flags.on_interrupt.watch(&common),
        ClientCommand::Pipeline(_) => interrupt::report_termination(None),
        _ => {}
    }
    let shows_nodes = matches!(command, ClientCommand::Status(_) | ClientCommand::Nodes);
    let servers = common.server.clone();
    if matches!(command, ClientCommand::Shell(_) | ClientCommand::Enter(_) | ClientCommand::PortForward(_)) {
        // These tell their job before a signal ends them.
        return block_on(with_login(common, false, async |client| run_with(client, command, servers).await));
    }
    with_client(common, shows_nodes, async |client| run_with(client, command, servers).await)
}

impl ClientCommand {
    /// The exit code of its own failures, if the usual ones could be taken for those of a command in a job.
    #[must_use]
    pub fn own_failure(&self) -> Option<Exit> {
        matches!(self, Self::Enter(_) | Self::PortForward(_)).then_some(jobs::attach::OWN_FAILURE)
    }

    /// Whether an account that is no member can use it, as monitors, systemd and CI do.
    #[must_use]
    pub fn needs_no_token(&self) -> bool {
        match self {
            Self::Health => true,
            Self::Restart(flags) => flags.pid.is_some(),
            Self::Pipeline(pipeline::PipelineCommand::Run(flags)) => flags.dry_run,
            _ => false,
        }
    }
}

/// Does work with the cluster that the flags name, until it ends or Ctrl-C is pressed. Then brings the login's list of nodes up to
/// date: always with `shows_nodes`, else if that is due.
pub fn with_client(
    common: ClientFlags,
    shows_nodes: bool,
    work: impl AsyncFnOnce(&Client) -> Outcome,
) -> Outcome {
    block_on(interrupt::until_ctrl_c(with_login(common, shows_nodes, work)))
}

async fn with_login(
    common: ClientFlags,
    shows_nodes: bool,
    work: impl AsyncFnOnce(&Client) -> Outcome,
) -> Outcome {
    notes::configure(common.quiet, common.verbose);
    let client = Client::new(common.server, common.token_file, common.json)?;
    let exit = work(&client).await?;
    if let Some(login) = common.servers_of {
        login.refresh(&client, shows_nodes).await;
    }
    Ok(exit)
}

async fn run_with(client: &Client, command: ClientCommand, servers: Vec<String>) -> Outcome {
    match command {
        ClientCommand::Run(flags) => run::run(client, &flags.job.or_command()).await,
        ClientCommand::Exec(flags) => exec::run(client, flags).await,
        ClientCommand::Shell(flags) => shell::run(client, flags).await,
        ClientCommand::Enter(flags) => enter::run(client, flags).await,
        ClientCommand::PortForward(flags) => port_forward::run(client, flags).await,
        ClientCommand::Submit(flags) => submit::run(client, flags).await,
        ClientCommand::Jobs(flags) => jobs::list(client, flags).await,
        ClientCommand::Job(jobs) => job::show(client, jobs).await,
        ClientCommand::Wait(flags) => wait::run(client, flags).await,
        ClientCommand::Cancel(jobs) => Change::cancel().run(client, jobs).await,
        ClientCommand::Retry(flags) => retry::run(client, *flags).await,
        ClientCommand::Update(flags) => update::run(client, *flags).await,
        ClientCommand::Requeue(jobs) => Change::requeue().run(client, jobs).await,
        ClientCommand::Hold(jobs) => Change::hold().run(client, jobs).await,
        ClientCommand::Release(jobs) => Change::release().run(client, jobs).await,
        ClientCommand::Priority(flags) => Change::priority(flags.priority).run(client, flags.jobs).await,
        ClientCommand::Why(job) => job::why(client, &job).await,
        ClientCommand::Output(flags) => output::run(client, flags).await,
        ClientCommand::Batch(command) => batch::run(client, command).await,
        ClientCommand::Pipeline(command) => pipeline::run(client, command).await,
        ClientCommand::Schedule(command) => schedule::run(client, command).await,
        ClientCommand::Webhook(command) => webhook::run(client, command).await,
        ClientCommand::Invite(flags) => invite::run(client, flags).await,
        ClientCommand::People(command) => accounts::run(client, command).await,
        ClientCommand::Secret(command) => secret::run(client, command).await,
        ClientCommand::Status(flags) if flags.verify => verify::run(client).await,
        ClientCommand::Status(_) => status::run(client).await,
        ClientCommand::Top(flags) => top::run(client, servers, &flags).await,
        ClientCommand::Alert(command) => alert::run(client, command).await,
        ClientCommand::Nodes => nodes::list(client).await,
        ClientCommand::Usage(flags) => usage::run(client, &flags).await,
        ClientCommand::Logs(flags) => logs::run(client, &flags).await,
        ClientCommand::Stop(name) => {
            nodes::change(client, &name.node, "stop", "stopped").await.and(Ok(Exit::Ok))
        }
        ClientCommand::Resume(name) => {
            nodes::change(client, &name.node, "resume", "resumed").await.and(Ok(Exit::Ok))
        }
        ClientCommand::Drain(flags) => drain::run(client, &flags).await,
        ClientCommand::Undrain(name) => {
            nodes::change(client, &name.node, "undrain", "gets jobs again").await.and(Ok(Exit::Ok))
        }
        ClientCommand::Restart(flags) => restart::run(client, &flags).await,
        ClientCommand::Forget(name) => nodes::forget(client, &name.node).await,
        ClientCommand::Transfer(flags) => nodes::transfer(client, &flags).await,
        ClientCommand::Disk(flags) => disk::run(client, &flags).await,
        ClientCommand::Say(flags) => say::run(client, &flags).await,
        ClientCommand::Health => nodes::health(client).await,
    }
}
