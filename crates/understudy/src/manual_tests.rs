//! Checks that the manual describes each command, flag and variable of the command line, and names no others.

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Command, CommandFactory as _};

use crate::cli::Cli;

/// Describes the commands, and links to the flags that several commands share.
const COMMANDS: &str = "cli.md";
const SETTINGS: &str = "configuration.md";

/// The text of a page.
fn page(name: &str) -> String {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = package.ancestors().map(|folder| folder.join("docs").join(name));
    let file = files.find(|file| file.exists()).unwrap_or_else(|| panic!("there is no docs/{name}"));
    std::fs::read_to_string(file).unwrap()
}

/// Commands without subcommands, each with its full name, such as `bench http`.
fn commands(outer: &Command, typed: &str) -> Vec<(String, Command)> {
    let mut found = Vec::new();
    for command in outer.get_subcommands().filter(|command| !command.is_hide_set()) {
        let typed = format!("{typed}{}", command.get_name());
        match command.has_subcommands() {
            true => found.extend(commands(command, &format!("{typed} "))),
            false => found.push((typed, command.clone())),
        }
    }
    found
}

/// Texts between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The leading part of a text that can be the name of a flag or variable.
fn name(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_').next().unwrap_or_default()
}

/// Flags between backquotes.
fn flags(text: &str) -> BTreeSet<&str> {
    let words = quoted(text).flat_map(str::split_whitespace);
    // Two dashes without a name only separate arguments.
    words.filter_map(|word| word.strip_prefix("--")).map(name).filter(|flag| !flag.is_empty()).collect()
}

/// Level and anchor of a heading. Returns `None` for other lines.
fn heading(line: &str) -> Option<(usize, String)> {
    let text = line.trim_start_matches('#');
    let level = line.len() - text.len();
    let kept = text.trim().chars().filter(|c| c.is_alphanumeric() || *c == ' ' || *c == '-');
    (level > 0).then(|| (level, kept.collect::<String>().to_lowercase().replace(' ', "-")))
}

/// The section with this anchor, including its subsections.
fn section(page: &str, anchor: &str) -> String {
    let mut lines = page.lines();
    let level = lines.find_map(|line| heading(line).filter(|(_, found)| found == anchor));
    let (level, _) = level.unwrap_or_else(|| panic!("no heading has the anchor {anchor}"));
    let inner = lines.take_while(|line| heading(line).is_none_or(|(inner, _)| inner > level));
    inner.collect::<Vec<_>>().join("\n")
}

/// The table row of a command and the sections that it links to. Returns `None` if there is no row.
fn described(page_of_commands: &str, typed: &str) -> Option<String> {
    let is_it =
        |text: &str| text.strip_prefix(typed).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let first_cell =
        |line: &str| line.strip_prefix('|').and_then(|row| row.split('|').next()).map(String::from);
    let is_row = |line: &&str| first_cell(line).is_some_and(|cell| quoted(&cell).any(is_it));
    let row = page_of_commands.lines().find(is_row)?;
    let links = row.split("](").skip(1).filter_map(|rest| rest.split(')').next()?.split_once('#'));
    let linked = links.map(|(file, anchor)| match file {
        "" => section(page_of_commands, anchor),
        _ => section(&page(file), anchor),
    });
    Some(std::iter::once(row.to_string()).chain(linked).collect::<Vec<_>>().join("\n"))
}

fn none_of(faults: &[String]) {
    assert!(faults.is_empty(), "\n  {}\n", faults.join("\n  "));
}

#[test]
fn the_manual_describes_each_command_with_its_flags() {
    let (cli, text) = (Cli::command(), page(COMMANDS));
    let mut faults = Vec::new();
    for (typed, command) in commands(&cli, "") {
        let Some(described) = described(&text, &typed) else {
            faults.push(format!("docs/{COMMANDS} has no row for `{typed}`"));
            continue;
        };
        let documented = flags(&described);
        let expected =
            command.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(|flag| flag.get_long());
        let absent = expected.filter(|flag| !documented.contains(flag));
        faults.extend(absent.map(|flag| {
            format!(
                "--{flag} stands neither in the row of `{typed}` in docs/{COMMANDS} nor where that links to"
            )
        }));
    }
    let (documented, globals) = (flags(&text), cli.get_arguments().filter_map(|flag| flag.get_long()));
    let absent = globals.filter(|flag| !documented.contains(flag));
    faults.extend(absent.map(|flag| format!("--{flag} is not in docs/{COMMANDS}")));
    none_of(&faults);
}

#[test]
fn the_manual_names_all_variables_and_nothing_that_the_command_line_lacks() {
    let (cli, pages) = (Cli::for_help(), [COMMANDS, SETTINGS].map(page).join("\n"));
    let mut all = commands(&cli, "");
    all.push((String::new(), cli));
    let arguments = || all.iter().flat_map(|(_, command)| command.get_arguments());
    let known: BTreeSet<&str> = arguments().filter_map(|flag| flag.get_long()).collect();
    let mut faults: Vec<String> = flags(&pages)
        .difference(&known)
        .map(|flag| format!("the manual names --{flag}, which no command has"))
        .collect();
    let visible = arguments().filter(|flag| !flag.is_hide_set());
    let variables: BTreeSet<&str> = visible.filter_map(|flag| flag.get_env()?.to_str()).collect();
    let documented = pages.match_indices("UNDERSTUDY_").map(|(at, _)| name(&pages[at..]));
    let documented: BTreeSet<&str> = documented.filter(|name| !name.ends_with('_')).collect();
    let absent = variables.difference(&documented);
    faults.extend(absent.map(|name| format!("{name} is neither in docs/{COMMANDS} nor in docs/{SETTINGS}")));
    let unknown = documented.difference(&variables);
    faults.extend(unknown.map(|name| format!("the manual names {name}, which no flag has")));
    none_of(&faults);
}

#[test]
fn the_manual_lists_the_code_of_each_warning() {
    let text = page("warnings.md");
    let listed: BTreeSet<&str> =
        text.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    assert_eq!(listed, protocol::WarningCode::NAMES.iter().copied().collect());
}
