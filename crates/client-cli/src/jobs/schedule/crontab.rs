//! Reads the crontab of a user as Debian's cron does.

use std::collections::BTreeMap;

use calendar::Cron;

/// Why a line with `@reboot` is no entry.
pub(super) const NO_REBOOT: &str = "@reboot is not supported; leave this line in the crontab";

/// A line with a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) cron: String,
    pub(super) command: String,
    pub(super) stdin: String,
    /// Those that the lines above it set.
    pub(super) variables: BTreeMap<String, String>,
}

/// Each line that is not empty, a comment or a variable, with its number.
pub(super) fn entries(text: &str) -> impl Iterator<Item = (usize, Result<Entry, String>)> {
    let mut variables = BTreeMap::new();
    let lines = (1..)
        .zip(text.lines().map(str::trim_start))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines.filter_map(move |(number, line)| match variable(line) {
        Some((name, value)) => {
            variables.insert(name.to_string(), value.to_string());
            None
        }
        None => Some((number, entry(line, &variables))),
    })
}

/// Nothing in a value is expanded, and `#` is a part of it. Spaces at its end are dropped, even in quotes.
fn variable(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = Some(unquoted(name)).filter(|name| !name.is_empty() && !name.contains(char::is_whitespace))?;
    Some((name, unquoted(value).trim_end()))
}

fn unquoted(text: &str) -> &str {
    let text = text.trim();
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

fn entry(line: &str, variables: &BTreeMap<String, String>) -> Result<Entry, String> {
    let (mut fields, mut rest) = (Vec::new(), line);
    while fields.len() < if line.starts_with('@') { 1 } else { 5 } {
        let split = rest.split_once([' ', '\t']).filter(|(_, rest)| !rest.trim().is_empty());
        let (field, after) = split.ok_or("expected NAME=VALUE, or five time fields and a command")?;
        fields.push(field);
        rest = after.trim_start();
    }
    let cron = match fields[0] {
        "@reboot" => return Err(NO_REBOOT.into()),
        "@annually" => "@yearly".into(),
        "@midnight" => "@daily".into(),
        _ => fields.join(" "),
    };
    let cron = cron.parse::<Cron>().map_err(|error| format!("invalid times: {error}"))?.as_str().to_string();
    match rest.split_whitespace().next() {
        Some("root" | "www-data" | "nobody") => {
            return Err("it names a user, as /etc/crontab does; remove that column".into());
        }
        Some("*" | "?") => return Err("it has more than five time fields".into()),
        _ => {}
    }
    let (command, stdin) = split_input(rest);
    Ok(Entry { cron, command, stdin, variables: variables.clone() })
}

/// The first `%` begins standard input, and further ones end its lines. `\%` is a percent sign, and in the command `\\` a backslash.
fn split_input(text: &str) -> (String, String) {
    let (mut command, mut chars) = (String::new(), text.chars().peekable());
    while let Some(c) = chars.next().filter(|c| *c != '%') {
        command.push(chars.next_if(|next| c == '\\' && matches!(next, '%' | '\\')).unwrap_or(c));
    }
    let rest: String = chars.collect();
    let mut stdin = rest.split("\\%").map(|part| part.replace('%', "\n")).collect::<Vec<_>>().join("%");
    if !stdin.is_empty() && !stdin.ends_with('\n') {
        stdin.push('\n');
    }
    (command, stdin)
}
