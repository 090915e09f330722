//! Reads the crontab of a user as Debian's cron does.

use std::collections::BTreeMap;
use std::io::Read;

use calendar::Cron;

use super::programs;
use super::shell_line::ShellLine;

/// Why a line with `@reboot` is no entry.
pub(super) const NO_REBOOT: &str = "@reboot is not supported; leave this line in the crontab";
const FILE_BYTES: u64 = 1 << 20;
const NOT_UTF_8: &str = "it is not UTF-8; save the crontab in that encoding";

/// A line with a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) cron: String,
    pub(super) command: String,
    pub(super) stdin: String,
}

/// A line that is neither empty nor a comment. Entries have no copy of the variables above them, which would take memory by the square
/// of the file's size.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    Variable { name: String, value: String },
    Command { number: usize, entry: Result<Entry, String> },
}

/// The variables that a command gets.
#[derive(Debug, Default)]
pub(super) struct Variables {
    values: BTreeMap<String, String>,
    bytes: usize,
}

impl Variables {
    /// Those before the first line.
    pub(super) fn of_cron() -> Self {
        let mut variables = Self::default();
        variables.set("HOME", &std::env::var("HOME").unwrap_or_default());
        variables.set("PATH", "/usr/bin:/bin");
        variables.set("SHELL", "/bin/sh");
        variables
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.bytes += name.len() + value.len();
        if let Some(old) = self.values.insert(name.to_string(), value.to_string()) {
            self.bytes -= name.len() + old.len();
        }
    }

    /// Empty if it is not set.
    pub(super) fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    pub(super) fn all(&self) -> &BTreeMap<String, String> {
        &self.values
    }
}

/// Reads the lines. Comments may have any encoding, since cron reads bytes.
pub(super) fn read(source: impl Read) -> Result<Vec<Line>, String> {
    let mut bytes = Vec::new();
    source.take(FILE_BYTES + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > FILE_BYTES {
        return Err(format!("it has more than {FILE_BYTES} bytes"));
    }
    let decoded = text::file::decode(&bytes).map_err(|error| error.to_string())?;
    let is_utf_8 = str::from_utf8(&decoded).is_ok();
    let lossy = String::from_utf8_lossy(&decoded);
    let text = text::file::text(lossy.as_bytes()).map_err(|error| error.to_string())?;
    let is_damaged = |part: &str| !is_utf_8 && part.contains(char::REPLACEMENT_CHARACTER);

    let mut variables = Variables::of_cron();
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim_start)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some((name, value)) = variable(line) {
            if is_damaged(line) {
                return Err(format!("line {number}: {NOT_UTF_8}"));
            }
            variables.set(name, value);
            lines.push(Line::Variable { name: name.to_string(), value: value.to_string() });
            continue;
        }
        let mut entry = entry(line, &variables);
        if let Ok(Entry { command, stdin, .. }) = &entry {
            let code_bytes = ShellLine::of(command).comment_at.unwrap_or(command.len());
            if is_damaged(&command[..code_bytes]) || is_damaged(stdin) {
                entry = Err(NOT_UTF_8.to_string());
            }
        }
        lines.push(Line::Command { number, entry });
    }
    Ok(lines)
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

fn entry(line: &str, variables: &Variables) -> Result<Entry, String> {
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
    if matches!(rest.split_whitespace().next(), Some("*" | "?")) {
        return Err("it has more than five time fields".into());
    }
    let most = protocol::limits::HEADERS_BYTES;
    if variables.bytes > most {
        return Err(format!("the variables above it have {} bytes, the limit is {most}", variables.bytes));
    }
    programs::check_user_column(rest, variables)?;
    let (command, stdin) = split_input(rest);
    Ok(Entry { cron, command, stdin })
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

#[cfg(test)]
mod tests {
    use super::*;

    /// For each command, why it is refused.
    fn refusals(bytes: &[u8]) -> Vec<Option<String>> {
        let mut all = Vec::new();
        for line in read(bytes).unwrap() {
            if let Line::Command { entry, .. } = line {
                all.push(entry.err());
            }
        }
        all
    }

    #[test]
    fn latin_1_is_refused_only_where_it_would_change_what_runs() {
        let bytes =
            b"# gr\xf6\xdfe\r\n@daily a # \xe4\r\n@daily ls '# \xe4'\r\n@daily cat%\xe4\r\n@daily b\r\n";
        let refused = Some(NOT_UTF_8.to_string());
        assert_eq!(refusals(bytes), [None, refused.clone(), refused, None]);
        assert_eq!(read(&b"\nA=\xe4\n@daily a"[..]), Err(format!("line 2: {NOT_UTF_8}")));
        assert_eq!(refusals("@daily echo \u{fffd}".as_bytes()), [None]);
    }

    #[test]
    fn a_command_is_refused_while_the_variables_above_it_are_too_large() {
        let large = "x".repeat(protocol::limits::HEADERS_BYTES);
        let refused = refusals(format!("@daily a\nA={large}\n@daily b\nA=x\n@daily c").as_bytes());
        assert_eq!(refused.iter().map(Option::is_some).collect::<Vec<_>>(), [false, true, false]);
    }
}
