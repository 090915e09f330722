//! The help of `-h`, and of a command line without a command: what is used most, on one screen.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::ErrorKind;
use clap::{Arg, Command};

use super::examples::EXAMPLES;
use super::help::{CONNECTION, example_file};
use super::{Cli, NAME};

/// A small terminal, without the line of the next prompt.
const LINES: usize = 23;
const COLUMNS: usize = 80;
/// Most examples that are shown.
const SHOWN_EXAMPLES: usize = 2;

const COMMANDS: &str = "up init login status run submit jobs wait output why schedule pipeline";
/// Further commands that new users look for. They are only named.
const MORE_COMMANDS: &str = "exec, shell, cancel, retry, logs, secret, invite, join, backup";

/// The common flags of commands that have many, the most common first. They are shown as far as the screen has room.
const COMMON_FLAGS: [(&[&str], &str); 18] = [
    (&["run"], "name script input output here env timeout cpu memory gpus max-attempts"),
    (&["exec"], "name env input output workdir timeout cpu memory gpus node max-attempts"),
    (&["shell"], "gpus cpu memory timeout node name env workdir packages"),
    (&["submit"], "name each header input output here timeout cpu memory after script"),
    (&["schedule add"], "name timezone overlap workdir input env secret timeout webhook"),
    (&["schedule edit"], "cron timezone overlap unset workdir input env timeout webhook"),
    (&["jobs"], "state name batch label user submitter node text since limit json"),
    (
        &["job", "cancel", "hold", "release", "requeue", "priority"],
        "state name batch label user since yes json",
    ),
    (&["wait"], "timeout state name batch label user since json"),
    (&["output"], "follow tail stderr csv files state name batch label"),
    (&["retry"], "state name batch reason timeout memory env input force yes"),
    (&["update"], "timeout memory cpu gpus set-node limit-concurrency batch name"),
    (&["batch retry"], "timeout memory env input payload max-attempts final"),
    (&["up"], "workers slots dir port restore isolate config webhook-allow"),
    (&["init", "join"], "service accounts from dir name advertise slots gpus isolate listen allow"),
    (&["master", "worker"], "config name data listen join slots allow cluster-key-file token-file"),
    (&["config show", "config check"], "origin config json"),
    (&["client-web", "logdb"], "config listen servers logdb database pull token-file"),
];

/// Shorter texts for flags and arguments, by how their usual text begins.
const BRIEF_TEXTS: [(&str, &str); 15] = [
    ("Class of the job: sh", "sh, python, or another class; not needed with `--`"),
    ("After `--`: arguments", "After `--`: a command to run as typed"),
    ("Name to find the job by", "Name to find the job by"),
    ("Read the payload from this file", "Read the payload from this file"),
    ("Submit a job for each line", "A job for each line of this file; {} is the line"),
    ("With --each: the file is a table", "The file is a table (CSV); {NAME} is a cell"),
    ("File or folder to send along", "File or folder to send along"),
    ("File, folder or pattern such as", "File, folder or pattern to keep with the result"),
    ("Run in the current folder", "Run in the current folder, not in an empty one"),
    ("Memory to reserve", "Memory to reserve, such as 512MiB"),
    ("GPUs to reserve", "GPUs to reserve"),
    ("Start after this job (id, or", "Start after this job has succeeded"),
    ("Jobs typed under this account", "Jobs typed under this account of a machine"),
    ("Jobs of this batch", "Jobs of the batch with this id or name"),
    ("Ids of jobs", "Ids, numbers such as %42, names, or `latest`"),
];

/// Replaces the whole help by the short one, unless `--help` or `help` has asked for it. The stream and the exit code stay.
pub(super) fn instead_of(error: clap::Error, typed: &[OsString]) -> clap::Error {
    let is_flag = |word: &&OsString| *word == "-h" || *word == "--help";
    let flag = match error.kind() {
        ErrorKind::DisplayHelp if typed.iter().find(is_flag).is_some_and(|word| word == "-h") => Some("-h"),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => None,
        // A variable such as UNDERSTUDY_SERVER counts as an argument.
        ErrorKind::MissingSubcommand if typed.len() == 1 => None,
        _ => return error,
    };
    let mut cli = Cli::for_help();
    cli.build();
    let mut command = &cli;
    let mut path = Vec::new();
    for word in typed.iter().skip(1).take_while(|word| !is_flag(word)) {
        if let Some(inner) = command.find_subcommand(word) {
            command = inner;
            path.push(inner.get_name());
        }
    }
    let shown = Command::new(NAME).override_help(text(command, &path.join(" "))).arg_required_else_help(true);
    shown.try_get_matches_from([NAME].into_iter().chain(flag)).err().unwrap_or(error)
}

/// A command, argument or flag with its explanation.
struct Row {
    name: String,
    text: String,
}

fn text(command: &Command, path: &str) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let about = wrapped(&about, COLUMNS).join("\n");
    let head = format!("{about}\n\n{}\n\n", command.clone().render_usage().ansi());
    let tail = tail(command, path);
    let mut rows = rows(command, path);
    loop {
        let text = format!("{head}{}{tail}", table(command, &rows));
        if screen_lines(&text) <= LINES || rows.pop().is_none() {
            return text;
        }
    }
}

/// The lines that a text takes on the screen, where a long usage continues in a second one.
fn screen_lines(text: &str) -> usize {
    let plain = StyledStr::from(text.to_string()).to_string();
    plain.lines().map(|line| line.chars().count().div_ceil(COLUMNS).max(1)).sum()
}

fn rows(command: &Command, path: &str) -> Vec<Row> {
    let mut rows = Vec::new();
    if command.has_subcommands() {
        let mut shown: Vec<&Command> = command.get_subcommands().collect();
        if path.is_empty() {
            shown = COMMANDS.split(' ').filter_map(|name| command.find_subcommand(name)).collect();
        }
        for inner in shown.into_iter().filter(|inner| inner.get_name() != "help") {
            let text = inner.get_about().map(ToString::to_string).unwrap_or_default();
            rows.push(Row { name: inner.get_name().to_string(), text });
        }
        return rows;
    }
    let mut flags: Vec<&Arg> = command.get_arguments().filter(|flag| !flag.is_positional()).collect();
    flags.retain(|flag| !flag.is_hide_set() && flag.get_id() != "help");
    match COMMON_FLAGS.iter().find(|(paths, _)| paths.contains(&path)) {
        Some((_, names)) => {
            let named = |name| flags.iter().copied().find(|flag| flag.get_long() == Some(name));
            flags = names.split(' ').filter_map(named).collect();
        }
        None => flags.retain(|flag| flag.get_help_heading() != Some(CONNECTION)),
    }
    for flag in command.get_positionals().filter(|flag| !flag.is_hide_set()).chain(flags) {
        let short = flag.get_long().and(flag.get_short());
        let short = short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
        rows.push(Row { name: format!("{short}{flag}"), text: brief(flag) });
    }
    rows
}

fn brief(flag: &Arg) -> String {
    let text = flag.get_help().map(ToString::to_string).unwrap_or_default();
    if let Some((_, brief)) = BRIEF_TEXTS.iter().find(|(beginning, _)| text.starts_with(beginning)) {
        return brief.to_string();
    }
    text.split(" [default").next().unwrap_or_default().replace(" (repeatable)", "")
}

fn table(command: &Command, rows: &[Row]) -> String {
    let literal = command.get_styles().get_literal();
    let width = rows.iter().map(|row| row.name.chars().count()).max().unwrap_or(0);
    let indentation = format!("\n{}", " ".repeat(width + 4));
    let mut table = String::new();
    for Row { name, text } in rows {
        let text = wrapped(text, COLUMNS.saturating_sub(width + 4)).join(&indentation);
        table += &format!("  {literal}{name:<width$}{literal:#}  {text}\n");
    }
    if command.get_name() == NAME {
        table += &format!("  and {MORE_COMMANDS}, …\n");
    }
    if rows.is_empty() { table } else { table + "\n" }
}

/// The first examples, and where the rest is.
fn tail(command: &Command, path: &str) -> String {
    let header = command.get_styles().get_header();
    let file = example_file(command, path);
    let mut left = if file.is_empty() { SHOWN_EXAMPLES } else { 1 };
    let mut text = format!("{header}Examples:{header:#}");
    for line in EXAMPLES.iter().filter(|(name, _)| *name == path).flat_map(|(_, lines)| *lines) {
        text += &format!("\n  {line}");
        if !line.ends_with('\\') {
            left -= 1;
        }
        // One example of several lines is enough.
        if left == 0 || (line.starts_with(' ') && !line.ends_with('\\')) {
            break;
        }
    }
    let rest = match path {
        "" => "--help lists all commands, and understudy COMMAND -h explains one".to_string(),
        _ => format!("{path} --help lists all flags"),
    };
    // The heading of a file stands out enough without an empty line.
    format!("{text}{}\n{NAME} {rest}.\n", file.replacen("\n\n", "\n", 1))
}

fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= columns => {
                *line += &format!(" {word}");
            }
            _ => lines.push(word.to_string()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::parse_in_full;
    use crate::cli::tests::names;

    fn answer(line: &str) -> clap::Error {
        let typed: Vec<OsString> =
            [NAME].into_iter().chain(line.split_whitespace()).map(OsString::from).collect();
        instead_of(parse_in_full(&typed).unwrap_err(), &typed)
    }

    /// Each command with its path, the program first.
    fn commands(cli: &Command) -> Vec<(String, &Command)> {
        let mut all = vec![(String::new(), cli)];
        for path in names(&Cli::for_help(), "") {
            let command = path.split(' ').fold(cli, |outer, name| outer.find_subcommand(name).unwrap());
            all.push((path, command));
        }
        all
    }

    #[test]
    fn the_short_help_of_every_command_fits_a_screen_and_is_as_it_was_reviewed() {
        let mut cli = Cli::for_help();
        cli.build();
        let mut reviewed = String::new();
        for (path, command) in commands(&cli) {
            let help = StyledStr::from(text(command, &path)).to_string();
            assert!(screen_lines(&help) <= LINES && help.contains("Examples:\n  "), "{help}");
            if ["", "run", "submit", "pipeline run", "schedule", "schedule add", "init"]
                .contains(&path.as_str())
            {
                reviewed += &format!("=== {path}\n{help}");
            }
        }
        insta::assert_snapshot!("short_help", reviewed);
    }

    #[test]
    fn the_lists_of_the_short_help_name_only_what_exists() {
        let mut cli = Cli::for_help();
        cli.build();
        let all = commands(&cli);
        let mut named = COMMANDS.split(' ').chain(MORE_COMMANDS.split(", "));
        assert!(named.all(|name| cli.find_subcommand(name).is_some()));
        for (paths, names) in COMMON_FLAGS {
            let commands = all.iter().filter(|(path, _)| paths.contains(&path.as_str()));
            assert_eq!(commands.clone().count(), paths.len(), "{paths:?}");
            let flags: Vec<&Arg> = commands.flat_map(|(_, command)| command.get_arguments()).collect();
            for name in names.split(' ') {
                assert!(flags.iter().any(|flag| flag.get_long() == Some(name)), "{paths:?} --{name}");
            }
        }
        let flags = all.iter().flat_map(|(_, command)| command.get_arguments());
        let texts: Vec<String> = flags.filter_map(|flag| Some(flag.get_help()?.to_string())).collect();
        for (beginning, _) in BRIEF_TEXTS {
            assert!(texts.iter().any(|text| text.starts_with(beginning)), "{beginning}");
        }
    }

    #[test]
    fn only_the_short_flag_and_a_missing_command_get_the_short_help() {
        for (line, code, end) in [
            ("", 2, "explains one.\n"),
            ("-h", 0, "explains one.\n"),
            ("schedule", 2, "understudy schedule --help lists all flags.\n"),
            ("--json schedule add -h --help", 0, "understudy schedule add --help lists all flags.\n"),
        ] {
            let error = answer(line);
            assert_eq!((error.exit_code(), error.use_stderr()), (code, code == 2), "{line}");
            assert!(error.to_string().ends_with(end), "{line}: {error}");
        }
        for line in ["submit --help", "submit --help -h", "help submit"] {
            assert!(answer(line).to_string().contains("--webhook-per"), "{line}");
        }
    }
}
