//! Parses a command line with only the subcommand that it names. Defining all of them and arranging their help takes longer than
//! a short job. Help and errors are left to the full definition, so that their texts have one source.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Subcommand};
use client_cli::ClientCommand as Client;
use client_cli::client::ClientFlags;
use client_cli::submission::cache;

use super::{Command, NAME, VERSION};

/// Returns the values of a valid command line, or the answer to `--version`. `None` if the full definition must decide.
pub(super) fn parse(typed: &[OsString]) -> Option<clap::error::Result<ArgMatches>> {
    // If the first such word is the value of a flag, the subcommand behind it is unknown here, which is an error.
    let named = typed.iter().skip(1).find_map(|word| subcommand(word.to_str()?));
    let command = root().subcommands(named);
    let words = cache::join_age(&command, typed.iter().cloned());
    match command.try_get_matches_from(words) {
        Err(error) if error.kind() != ErrorKind::DisplayVersion => None,
        parsed => Some(parsed),
    }
}

/// The program without subcommands.
fn root() -> clap::Command {
    ClientFlags::augment_args(clap::Command::new(NAME)).version(VERSION).subcommand_required(true)
}

/// Defines the subcommand with this name, if there is one.
fn subcommand(name: &str) -> Option<clap::Command> {
    let command = match name {
        "up" => with_flags("up", Command::Up),
        "init" => with_flags("init", Command::Init),
        "join" => with_flags("join", Command::Join),
        "login" => with_flags("login", Command::Login),
        "logout" => with_flags("logout", Command::Logout),
        "demo" => with_flags("demo", Command::Demo),
        "master" => with_flags("master", Command::Master),
        "worker" => with_flags("worker", Command::Worker),
        "client-web" => with_flags("client-web", Command::ClientWeb),
        "logdb" => with_flags("logdb", Command::Logdb),
        "listen" => with_flags("listen", Command::Listen),
        "bridge" => with_subcommands("bridge", Command::Bridge),
        "backup" => with_flags("backup", Command::Backup),
        "bench" => with_subcommands("bench", Command::Bench),
        "simulate" => with_flags("simulate", Command::Simulate),
        "config" => with_subcommands("config", Command::Config),
        "restore" => with_flags("restore", Command::Restore),
        "repair" => with_flags("repair", Command::Repair),
        "recover" => with_flags("recover", Command::Recover),
        "slurm" => with_subcommands("slurm", Command::Slurm),
        "completions" => with_flags("completions", Command::Completions),
        "man" => with_flags("man", Command::Man),
        "keygen" => with_flags("keygen", Command::Keygen),
        "keeper" => clap::Command::new("keeper"),
        _ => return client_subcommand(name),
    };
    Some(command)
}

fn client_subcommand(name: &str) -> Option<clap::Command> {
    let command = match name {
        "run" => with_flags("run", Client::Run),
        "exec" => with_flags("exec", Client::Exec),
        "shell" => with_flags("shell", Client::Shell),
        "enter" => with_flags("enter", Client::Enter),
        "port-forward" => with_flags("port-forward", Client::PortForward),
        "submit" => with_flags("submit", Client::Submit),
        "jobs" => with_flags("jobs", Client::Jobs),
        "job" => with_flags("job", Client::Job),
        "wait" => with_flags("wait", Client::Wait),
        "cancel" => with_flags("cancel", Client::Cancel),
        "retry" => with_flags("retry", Client::Retry),
        "update" => with_flags("update", Client::Update),
        "hold" => with_flags("hold", Client::Hold),
        "release" => with_flags("release", Client::Release),
        "requeue" => with_flags("requeue", Client::Requeue),
        "priority" => with_flags("priority", Client::Priority),
        "why" => with_flags("why", Client::Why),
        "output" => with_flags("output", Client::Output),
        "batch" => with_subcommands("batch", Client::Batch),
        "pipeline" => with_subcommands("pipeline", Client::Pipeline),
        "schedule" => with_subcommands("schedule", Client::Schedule),
        "webhook" => with_subcommands("webhook", Client::Webhook),
        "invite" => with_flags("invite", Client::Invite),
        "people" => with_subcommands("people", Client::People),
        "alert" => with_subcommands("alert", Client::Alert),
        "secret" => with_subcommands("secret", Client::Secret),
        "status" => with_flags("status", Client::Status),
        "top" => with_flags("top", Client::Top),
        "nodes" => clap::Command::new("nodes"),
        "usage" => with_flags("usage", Client::Usage),
        "logs" => with_flags("logs", Client::Logs),
        "stop" => with_flags("stop", Client::Stop),
        "resume" => with_flags("resume", Client::Resume),
        "drain" => with_flags("drain", Client::Drain),
        "undrain" => with_flags("undrain", Client::Undrain),
        "restart" => with_flags("restart", Client::Restart),
        "forget" => with_flags("forget", Client::Forget),
        "transfer" => with_flags("transfer", Client::Transfer),
        "disk" => with_flags("disk", Client::Disk),
        "say" => with_flags("say", Client::Say),
        "health" => clap::Command::new("health"),
        _ => return None,
    };
    Some(command)
}

/// Defines a subcommand with the flags that this variant holds.
fn with_flags<T: Args, Enum>(name: &'static str, _variant: fn(T) -> Enum) -> clap::Command {
    T::augment_args(clap::Command::new(name))
}

/// Defines a subcommand with the subcommands that this variant holds.
fn with_subcommands<T: Subcommand, Enum>(name: &'static str, _variant: fn(T) -> Enum) -> clap::Command {
    T::augment_subcommands(clap::Command::new(name).subcommand_required(true).arg_required_else_help(true))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    /// All of a definition but what the list of commands shows.
    fn definition(command: clap::Command) -> String {
        format!("{:?}", command.about(None).long_about(None).hide(false).display_order(0))
    }

    #[test]
    fn every_subcommand_is_defined_as_in_the_full_command_line() {
        for full in Cli::command().get_subcommands() {
            let name = full.get_name();
            let quick = subcommand(name).unwrap_or_else(|| panic!("`{name}` is missing in `subcommand`"));
            assert!(definition(quick) == definition(full.clone()), "{name}");
        }
    }

    /// Adds the rules of the arguments of a command and of those below it, without what only the help shows.
    fn add_rules(command: &clap::Command, path: &str, rules: &mut BTreeMap<String, String>) {
        for argument in command.get_arguments().filter(|argument| argument.get_id() != "help") {
            let plain = argument.clone().help(None).help_heading(None).display_order(0);
            let plain = plain.hide(false).hide_env(false).hide_env_values(false);
            rules.insert(format!("{path} {}", argument.get_id()), format!("{plain:?}"));
        }
        for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help") {
            add_rules(inner, &format!("{path} {}", inner.get_name()), rules);
        }
    }

    #[test]
    fn every_argument_has_the_rules_that_it_has_with_the_help_arranged() {
        let mut full = Cli::for_help();
        let mut quick =
            root().subcommands(full.get_subcommands().filter_map(|command| subcommand(command.get_name())));
        let (mut full_rules, mut quick_rules) = (BTreeMap::new(), BTreeMap::new());
        full.build();
        quick.build();
        add_rules(&full, "", &mut full_rules);
        add_rules(&quick, "", &mut quick_rules);
        assert_eq!(quick_rules.len(), full_rules.len());
        for (argument, rules) in &full_rules {
            assert_eq!(quick_rules.get(argument), Some(rules), "{argument}");
        }
    }

    fn typed(line: &str) -> Vec<OsString> {
        [NAME].into_iter().chain(line.split_whitespace()).map(OsString::from).collect()
    }

    #[test]
    fn a_word_is_a_subcommand_only_where_the_full_command_line_takes_it_for_one() {
        for line in [
            "--json --server http://a run --cache 1h -- true",
            "--login run run sh status",
            "exec status --help --version",
            "batch cancel jobs",
        ] {
            let quick = parse(&typed(line)).unwrap().unwrap();
            assert_eq!(crate::cli::tests::values(&quick), crate::cli::tests::values_of_full(&typed(line)));
        }
        assert!(parse(&typed("--login run status")).is_none());
    }

    #[test]
    fn help_and_errors_are_left_to_the_full_command_line() {
        for line in
            ["", "--json", "-h", "help run", "run --help", "batch", "rnu", "run --tmieout 1s sh", "job"]
        {
            assert!(parse(&typed(line)).is_none(), "{line}");
        }
        let quick = parse(&typed("--version")).unwrap().unwrap_err();
        let full = Cli::for_help().try_get_matches_from(typed("--version")).unwrap_err();
        assert_eq!(quick.render(), full.render());
    }
}
