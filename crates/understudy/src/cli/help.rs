//! Arranges the help: commands by purpose, examples, and of the flags that all commands accept only those that a command uses.

use std::fmt::Write as _;

use clap::{Arg, ArgAction, Command};
use client_cli::pipeline::EXAMPLE_FILE;

use super::examples::EXAMPLES;
use crate::settings::ACCESS_TITLE;

/// The commands as the help of the program lists them, everyday ones first.
pub(super) const COMMANDS: [(&str, &[&str]); 5] = [
    (
        "Jobs",
        &[
            "run",
            "exec",
            "shell",
            "enter",
            "port-forward",
            "submit",
            "jobs",
            "job",
            "wait",
            "output",
            "why",
            "cancel",
            "retry",
            "update",
            "hold",
            "release",
            "requeue",
            "priority",
            "batch",
            "pipeline",
            "schedule",
            "secret",
            "webhook",
        ],
    ),
    (
        "Cluster",
        &[
            "up", "status", "top", "nodes", "usage", "logs", "health", "alert", "drain", "undrain",
            "restart", "transfer", "forget", "stop", "resume", "say",
        ],
    ),
    ("Machines and people", &["init", "join", "invite", "login", "logout", "people"]),
    ("Servers", &["master", "worker", "client-web", "logdb", "listen", "bridge"]),
    (
        "Maintenance and tools",
        &[
            "disk",
            "backup",
            "restore",
            "config",
            "repair",
            "recover",
            "demo",
            "simulate",
            "bench",
            "slurm",
            "completions",
            "man",
        ],
    ),
];

/// Heading of the flags for requests to a cluster.
pub(super) const CONNECTION: &str = "Connection";

/// Commands that send no requests to a running cluster, and what they use of the flags for that.
const LOCAL_COMMANDS: [(&str, &[&str]); 21] = [
    ("init", &[]),
    ("join", &[]),
    ("login", &["login", "json"]),
    ("logout", &[]),
    ("up", &["token_file", "json"]),
    ("master", &["token_file", "ca_file"]),
    ("worker", &["token_file", "ca_file"]),
    ("client-web", &["token_file", "ca_file"]),
    ("logdb", &["token_file", "ca_file"]),
    ("listen", &[]),
    ("bridge lab", &[]),
    ("config", &["token_file", "ca_file", "json"]),
    ("restore", &["json"]),
    ("repair", &[]),
    ("recover", &[]),
    ("simulate", &["json"]),
    ("bench", &[]),
    ("slurm", &[]),
    ("completions", &[]),
    ("man", &[]),
    ("keygen", &[]),
];

/// Commands whose flags are all environment variables too. One sentence says so, instead of a note at each flag.
const WITH_VARIABLES: [&str; 7] =
    ["master", "worker", "client-web", "logdb", "listen", "config show", "config check"];
const VARIABLES: &str = "Each flag has an environment variable: UNDERSTUDY_LISTEN is that of --listen.";

/// What `--token-file` means in a command that starts servers or describes them.
const SERVER_TOKEN: &str = "File with the HTTP tokens that clients must send";

/// What the commands that only read jobs take in place of an id.
const READ_IDS: &str = "Ids of jobs, their beginnings or ends, numbers (%42), names of jobs, batches or schedules, or `latest`: what you submitted last";

/// Texts of flags that mean something special in one command: the command, the flag and its text.
const SPECIAL_TEXTS: [(&str, &str, &str); 20] = [
    ("job", "ids", READ_IDS),
    ("wait", "ids", READ_IDS),
    ("output", "ids", READ_IDS),
    ("login", "login", "Name under which the login is saved [default: PERSON@HOST]"),
    ("init", "listen", "Address for HTTP; all ports use its host [default: 0.0.0.0:3002]"),
    ("join", "listen", "Address for HTTP; all ports use its host [default: 0.0.0.0:3002]"),
    ("init", "allow", "Script classes that may run here [default: sh,python]"),
    ("join", "allow", "Script classes that may run here [default: sh,python]"),
    ("exec", "workdir", "Run in this folder, on any node that has the path [default: --here]"),
    ("exec", "here", "Run in the current folder, on this machine or one that shares it (the default)"),
    ("shell", "workdir", "Run in this folder, on any node that has the path [default: --here]"),
    ("shell", "here", "Run in the current folder, on this machine or one that shares it (the default)"),
    ("schedule add", "workdir", "Run in this folder, on any node that has the path"),
    ("schedule edit", "workdir", "Run in this folder, on any node that has the path"),
    ("demo", "server", "Running cluster to use, whose nodes have --chaos [default: start a new one]"),
    ("schedule add", "name", "Name of the schedule [default: that of the command]"),
    ("master", "listen", "Address for HTTP; all ports use its host [default: 127.0.0.1:3002]"),
    ("worker", "listen", "Address for HTTP; all ports use its host [default: 127.0.0.1:3004]"),
    ("client-web", "listen", "Address for HTTP [default: 127.0.0.1:3001]"),
    ("logdb", "listen", "Address for HTTP [default: 127.0.0.1:3003]"),
];

/// Flags of a job that make no sense in one command: a schedule decides itself when its jobs start, `exec` has all arguments, and a
/// shell runs once.
const MEANINGLESS: [(&str, &[&str]); 4] = [
    ("schedule add", &["delay", "at", "after", "input_from", "cache"]),
    ("schedule edit", &["delay", "at", "after", "input_from", "cache", "name", "key"]),
    ("exec", &["args"]),
    (
        "shell",
        &[
            "args",
            "cache",
            "quiet_limit",
            "max_attempts",
            "retry_on",
            "no_retry_code",
            "retry_base",
            "retry_max",
            "at_most_once",
        ],
    ),
];

/// Returns true if a command sends requests to the nodes of `--server`.
pub(super) fn uses_server(command: &str) -> bool {
    LOCAL_COMMANDS.iter().all(|(name, _)| *name != command)
}

/// The command line with its help arranged. What it accepts stays the same.
pub(super) fn arranged(command: Command) -> Command {
    let help = Arg::new("help")
        .short('h')
        .long("help")
        .help("Print this help; -h prints a summary")
        .help_heading(CONNECTION);
    let command = command.disable_help_flag(true).arg(help.action(ArgAction::Help).global(true));
    let globals: Vec<Arg> = command.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect();
    let command = command.mut_subcommands(|subcommand| {
        let name = subcommand.get_name().to_string();
        let order = COMMANDS.iter().flat_map(|(_, names)| *names).position(|listed| *listed == name);
        arranged_subcommand(subcommand, &name, &globals).display_order(order.unwrap_or(usize::MAX))
    });
    let overview = overview(&command);
    let examples = examples(&command, "");
    command.help_template(overview).after_help(examples).mut_args(without_value)
}

/// The help names the variable of a flag, not what it holds now.
fn without_value(flag: Arg) -> Arg {
    flag.hide_env_values(true)
}

/// Arranges the help of a subcommand, such as `schedule add`, and of those below it.
fn arranged_subcommand(mut command: Command, path: &str, globals: &[Arg]) -> Command {
    let is_it = |(name, _): &&(&str, &[&str])| path.split(' ').next() == Some(*name) || path == *name;
    if let Some((_, used)) = LOCAL_COMMANDS.iter().find(is_it) {
        command = with_local_flags(command, used, globals);
    }
    for (_, id, text) in SPECIAL_TEXTS.iter().filter(|(name, ..)| *name == path) {
        let is_own = command.get_arguments().any(|flag| flag.get_id() == id);
        // A global flag has another text only where the command defines it again.
        let global = globals.iter().filter(|flag| !is_own && flag.get_id() == id).cloned();
        command = command.args(global).mut_arg(id, |flag| flag.help(*text));
    }
    for id in MEANINGLESS.iter().filter(|(name, _)| *name == path).flat_map(|(_, ids)| *ids) {
        command = command.mut_arg(id, |flag| flag.hide(true));
    }
    if matches!(path, "init" | "join") {
        command = command.mut_args(setup_flag);
    }
    if path == "schedule add" {
        command = command.mut_arg("name", |flag| flag.help_heading("Schedule"));
    }
    if WITH_VARIABLES.contains(&path) {
        command = command.mut_args(|flag| flag.hide_env(true));
    }
    let examples = examples(&command, path);
    command.after_help(examples).mut_args(without_value).mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        arranged_subcommand(subcommand, &path, globals)
    })
}

/// `init` and `join` take nearly all flags of a node. Their help shows those that a first start needs.
fn setup_flag(flag: Arg) -> Arg {
    const SHOWN: [&str; 16] = [
        "accounts",
        "accounts-role",
        "isolate",
        "isolate-read",
        "isolate-write",
        "name",
        "listen",
        "advertise",
        "slots",
        "allow",
        "header",
        "resource",
        "gpus",
        "config",
        "ephemeral",
        "help",
    ];
    let is_of_node = flag.get_help_heading().is_some();
    let is_hidden = flag.is_hide_set() || (is_of_node && !SHOWN.contains(&flag.get_id().as_str()));
    let flag = flag.hide(is_hidden);
    match flag.get_id().as_str() {
        "advertise" => flag.help("Host that other nodes use for this one [default: its name or address]"),
        _ => flag,
    }
    .hide_env(is_of_node)
}

/// Display order of the first global flag in a command that sends no requests: behind all flags of its own.
const GLOBAL_ORDER: usize = 1_000;

/// Defines the global flags in a command that sends no requests. Those that it does not use are accepted, but not shown.
fn with_local_flags(command: Command, used: &[&str], globals: &[Arg]) -> Command {
    let own = command.get_arguments().filter(|flag| !flag.is_positional() && !flag.is_hide_set());
    let headings: Vec<Option<&str>> = own.map(Arg::get_help_heading).collect();
    // Flags without a heading come first, where `--help` shall not stand alone.
    let last = (!headings.is_empty() && headings.iter().all(Option::is_some)).then_some("General");
    let has_access = headings.contains(&Some(ACCESS_TITLE));
    // `simulate` has a `--verbose` of its own.
    let is_new = |flag: &&Arg| command.get_arguments().all(|own| own.get_id() != flag.get_id());
    let flags = globals.iter().filter(is_new).cloned().zip(GLOBAL_ORDER..).map(|(flag, order)| {
        let is_shown = flag.get_id() == "help" || used.iter().any(|id| flag.get_id() == id);
        let flag = flag.hide(!is_shown).help_heading(last).display_order(order);
        match flag.get_id() == "token_file" {
            true if has_access => flag.help(SERVER_TOKEN).help_heading(ACCESS_TITLE),
            true => flag.help(SERVER_TOKEN),
            false if flag.get_id() == "ca_file" && has_access => flag.help_heading(ACCESS_TITLE),
            false => flag,
        }
    });
    let flags: Vec<Arg> = flags.collect();
    command.args(flags)
}

/// The help of the program: all commands, each in one line below a heading.
fn overview(command: &Command) -> String {
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    // Writing to a string cannot fail.
    for (title, names) in COMMANDS {
        let _ = writeln!(text, "\n{header}{title}:{header:#}");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string);
            let _ = writeln!(text, "  {literal}{name:<12}{literal:#}  {}", about.unwrap_or_default());
        }
    }
    let _ = write!(text, "\n{header}{CONNECTION}:{header:#}\n{{options}}{{after-help}}");
    text
}

const EXIT_CODES: &str = concat!(
    "  0 success, 1 error, 2 invalid arguments, 3 a job failed or was cancelled,\n",
    "  4 `wait --timeout` expired, 5 no quorum, 130 interrupted.\n",
    "  `run` and `exec` exit with the code of their program.\n\n",
    "understudy COMMAND --help explains a command.",
);

/// The file that the examples of a command use, below a heading. Empty for most commands.
pub(super) fn example_file(command: &Command, path: &str) -> String {
    if path != "pipeline run" {
        return String::new();
    }
    let header = command.get_styles().get_header();
    format!("\n\n{header}report.yaml:{header:#}\n  {}", EXAMPLE_FILE.replace('\n', "\n  "))
}

/// What follows the flags of a command.
fn examples(command: &Command, path: &str) -> String {
    let header = command.get_styles().get_header();
    let mut text = format!("{header}Examples:{header:#}");
    for example in EXAMPLES.iter().filter(|(name, _)| *name == path).flat_map(|(_, examples)| *examples) {
        text.push_str("\n  ");
        text.push_str(example);
    }
    text += &example_file(command, path);
    if path.is_empty() {
        let _ = write!(text, "\n\n{header}Exit codes:{header:#}\n{EXIT_CODES}");
    }
    if matches!(path, "init" | "join") {
        text.push_str(
            "\n\nFurther flags of `understudy worker` work too. All are written to the settings file.",
        );
    }
    if WITH_VARIABLES.contains(&path) {
        text.push_str("\n\n");
        text.push_str(VARIABLES);
    }
    text
}
