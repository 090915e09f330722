//! Generates `docs/reference/commands.md` from the command line's definition.

use clap::{Arg, Command};
use protocol::submit::{FieldChange, fields_with};
use tests::reference::{Explanation, Page, link, markdown};

use super::Cli;
use super::examples::EXAMPLES;
use super::help::COMMANDS;

const INTRODUCTION: &str = "`understudy COMMAND --help` prints the same for one command. \
    [The command line](../cli.md) explains ids, filters, use in scripts and [exit codes](../cli.md#exit-codes).";
const NODE_FLAGS: &str = "Node flags";

const ABOUT_JOB_FLAGS: &str = "These flags set the [fields of a job](job-fields.md#fields). Most have the name of \
    their field; `--script` sets `payload`, `--input` sets `files`, `--export` adds to `env`, `--in` sets `delay`, \
    and `--at` sets `run_at`.";
const ABOUT_FILTERS: &str = "A job must match all filters. Commands that take ids accept filters instead. \
    `--text` searches neither running jobs nor earlier attempts.";
const ABOUT_NODE_FLAGS: &str = "These flags set the [settings of a node](settings.md), where each is explained \
    with its key and its environment variable. `--config FILE` (`-c`, `UNDERSTUDY_CONFIG`) names the settings file.";

/// What the short help of a command leaves out.
const NOTES: [(&str, &str); 1] = [(
    "up",
    "It runs until Ctrl-C, and does not pass `UNDERSTUDY_…` variables on to its processes. Restart a `--dir` with the \
     same `--workers`: with fewer, `up` warns, and it refuses to start the master alone of three voters. With \
     `--slots 0` there is no first job. With more than 50 workers and no settings file, the election timeout is 10 ms \
     for each worker.",
)];

/// Flags that several commands take. They stand once, and the commands link to them.
struct Group<'a> {
    title: &'static str,
    about: String,
    flags: Vec<&'a Arg>,
}

impl<'a> Group<'a> {
    /// The flags of one command that stand below a heading which begins with `heading`.
    fn of(command: &'a Command, heading: &str, title: &'static str, about: &str) -> Self {
        let mut flags = shown_flags(command);
        flags.retain(|flag| !flag.is_global_set() && !flag.is_positional());
        flags.retain(|flag| flag.get_help_heading().is_some_and(|own| own.starts_with(heading)));
        Self { title, about: about.to_string(), flags }
    }

    fn has(&self, flag: &Arg) -> bool {
        self.flags.iter().any(|own| is_same(own, flag))
    }

    /// Says that a command takes these flags. Returns `None` if it has less than half of them.
    fn mention(&self, command: &Command) -> Option<String> {
        let mut accepted = shown_flags(command);
        if self.title == NODE_FLAGS {
            // `init` and `join` take them all, although their help shows only a few.
            accepted = command.get_arguments().collect();
        }
        let shared = accepted.iter().filter(|flag| self.has(flag)).count();
        if shared * 2 < self.flags.len() {
            return None;
        }
        let mut absent = self.flags.clone();
        absent.retain(|flag| accepted.iter().all(|own| own.get_long() != flag.get_long()));
        let mut mention = link(&self.title.to_lowercase(), self.title);
        if !absent.is_empty() {
            mention += &format!(" (without {})", names(&absent));
        }
        Some(mention)
    }
}

fn groups(cli: &Command) -> Vec<Group<'_>> {
    let command = |name| cli.find_subcommand(name).unwrap();
    let mut removable = Vec::new();
    for field in fields_with(FieldChange::Removable) {
        removable.push(format!("`--{}`", field.replace('_', "-")));
    }
    let about_changes = format!(
        "These flags change the new jobs of a retry; everything else stays. `--arg`, `--output`, `--set-node` \
         and `--exclude-node` replace all old values, and the other repeatable flags add or replace one. The value \
         `none` removes {}.",
        removable.join(", ")
    );
    let mut globals = shown_flags(cli);
    globals.retain(|flag| flag.is_global_set());
    let about_globals = "All commands that ask a cluster take these flags.".to_string();
    vec![
        Group::of(command("run"), "", "Job flags", ABOUT_JOB_FLAGS),
        Group::of(command("jobs"), "Filters", "Job filters", ABOUT_FILTERS),
        Group::of(command("retry"), "Changes", "Change flags", &about_changes),
        Group::of(command("config").find_subcommand("check").unwrap(), "", NODE_FLAGS, ABOUT_NODE_FLAGS),
        Group { title: "Global flags", about: about_globals, flags: globals },
    ]
}

/// Arguments and flags in the order of the help, without `--help`.
fn shown_flags(command: &Command) -> Vec<&Arg> {
    let mut flags: Vec<&Arg> = command.get_arguments().collect();
    flags.retain(|flag| !flag.is_hide_set() && flag.get_id() != "help");
    flags.sort_by_key(|flag| (!flag.is_positional(), flag.get_index(), flag.get_display_order()));
    flags
}

/// The heading without an addition, as in "Filters, instead of ids".
fn topic(flag: &Arg) -> &str {
    flag.get_help_heading().unwrap_or_default().split(',').next().unwrap_or_default()
}

fn is_same(one: &Arg, other: &Arg) -> bool {
    one.get_long() == other.get_long() && one.get_help() == other.get_help() && topic(one) == topic(other)
}

fn names(flags: &[&Arg]) -> String {
    let names: Vec<String> = flags.iter().map(|flag| format!("`--{}`", flag.get_long().unwrap())).collect();
    names.join(", ")
}

fn about(command: &Command) -> String {
    markdown(&command.get_about().unwrap().to_string())
}

fn row(flag: &Arg) -> [String; 4] {
    let mut name = format!("`{}`", flag.to_string().replace(['<', '>'], ""));
    if let Some(letter) = flag.get_short() {
        name = format!("`-{letter}`, {name}");
    }
    for alias in flag.get_visible_aliases().unwrap_or_default() {
        name += &format!(", `--{alias}`");
    }
    let Explanation { mut meaning, mut default } =
        Explanation::of_help(&flag.get_help().unwrap().to_string());
    let takes_values = flag.get_action().takes_values();
    if takes_values && !flag.is_hide_possible_values_set() && !flag.get_possible_values().is_empty() {
        let values = flag.get_possible_values();
        let values: Vec<&str> = values.iter().map(|value| value.get_name()).collect();
        meaning += &format!(": `{}`", values.join("`, `"));
    }
    if takes_values && default.is_empty() && !flag.is_hide_default_value_set() {
        let values: Vec<_> = flag.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        default = markdown(&values.join(","));
    }
    if flag.is_require_equals_set() && !default.is_empty() {
        // Such a default is that of the value, and does not apply without the flag.
        default += ", if the flag has no value";
    }
    let variable = flag.get_env().map(|name| format!("`{}`", name.display()));
    [name, meaning, default, variable.unwrap_or_default()]
}

fn add_table(page: &mut Page, flags: &[&Arg]) {
    let rows: Vec<_> = flags.iter().map(|flag| row(flag)).collect();
    let has_arguments = flags.iter().any(|flag| flag.is_positional());
    page.table([if has_arguments { "Argument" } else { "Flag" }, "Meaning", "Default", "Variable"], &rows);
}

fn add_group(page: &mut Page, group: &Group<'_>) {
    page.heading(2, group.title);
    page.text(&group.about);
    let mut topics = Vec::new();
    for flag in &group.flags {
        if !topics.contains(&topic(flag)) {
            topics.push(topic(flag));
        }
    }
    for title in &topics {
        let mut flags = group.flags.clone();
        flags.retain(|flag| topic(flag) == *title);
        if group.title == NODE_FLAGS {
            page.text(&format!("**{title}:** {}", names(&flags)));
            continue;
        }
        if topics.len() > 1 {
            page.text(&format!("**{title}**"));
        }
        add_table(page, &flags);
    }
}

fn add_command(page: &mut Page, command: &Command, path: &str, groups: &[Group<'_>]) {
    page.heading(1 + path.split(' ').count(), path);
    page.text(&format!("{}.", about(command)));
    if let Some((_, note)) = NOTES.iter().find(|(name, _)| *name == path) {
        page.text(note);
    }
    if command.has_subcommands() {
        for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help") {
            add_command(page, inner, &format!("{path} {}", inner.get_name()), groups);
        }
        return;
    }
    let usage = command.clone().render_usage().to_string().replace(['<', '>'], "");
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    page.text(&format!("```text\n{}\n```", usage.join("\n")));
    let mut own = shown_flags(command);
    let mut mentions = Vec::new();
    for group in groups {
        if let Some(mention) = group.mention(command) {
            own.retain(|flag| !group.has(flag));
            mentions.push(mention);
        }
    }
    add_table(page, &own);
    if !mentions.is_empty() {
        page.text(&format!("Takes the {}.", mentions.join(" and the ")));
    }
    let (_, examples) = EXAMPLES.iter().find(|(name, _)| *name == path).unwrap();
    // The tests of the manual would type a block of the language `sh`.
    page.text(&format!("```shell\n{}\n```", examples.join("\n")));
}

#[test]
fn the_reference_of_the_commands_is_up_to_date() {
    let mut cli = Cli::for_help();
    cli.build();
    let groups = groups(&cli);
    let mut page = Page::new("Commands");
    page.text(INTRODUCTION);
    let mut contents = Vec::new();
    for (title, names) in COMMANDS {
        let links: Vec<String> = names.iter().map(|name| link(&format!("`{name}`"), name)).collect();
        contents.push([title.to_string(), links.join(", ")]);
    }
    let links: Vec<String> = groups.iter().map(|group| link(group.title, group.title)).collect();
    contents.push(["Shared".to_string(), links.join(", ")]);
    page.table(["Topic", "Commands"], &contents);
    for name in COMMANDS.iter().flat_map(|(_, names)| *names) {
        add_command(&mut page, cli.find_subcommand(name).unwrap(), name, &groups);
    }
    for group in &groups {
        add_group(&mut page, group);
    }
    page.check("commands.md", "the help of the program");
}
