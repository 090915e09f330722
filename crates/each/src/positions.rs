//! Finds the placeholders by which GNU parallel numbers columns, such as `{1}` and `{2/.}`. Here they would stay as they are.

use protocol::item::PathPart;
use serde_json::{Map, Value};
use text::quoted;

use super::columns::in_braces;
use super::placeholders::Placeholders;
use super::texts;
use crate::Message;

/// Fields whose texts a program gets as single words.
const WORD_FIELDS: [&str; 3] = ["args", "env", "outputs"];
/// What takes regular expressions or programs with braces, beside the variants of awk and grep.
const PATTERN_WORDS: [&str; 10] =
    ["sed", "rg", "perl", "python", "python3", "ruby", "jq", "rename", "-regex", "=~"];
/// Most numbers in braces that are examined. For each, all text before it is read.
const EXAMINED: usize = 100;

pub(super) fn warning(job: &Map<String, Value>, placeholders: &Placeholders) -> Option<Message> {
    // `--replace` is the way to keep braces.
    if !placeholders.has_braces() {
        return None;
    }
    let command = command(job);
    // These have numbers in braces of their own.
    if command.split([' ', '\n', '|', '/']).any(|word| word == "parallel") || command.contains(".format(") {
        return None;
    }
    let numbers = in_braces(&command).filter(|(_, word)| word.contains(char::is_numeric));
    let mut found = numbers.take(EXAMINED).filter(|(before, word)| is_position(before, word));
    let used =
        found.find_map(|(_, word)| Some(format!("{{{word}}}")).filter(|used| !placeholders.are_in(used)))?;
    if placeholders.are_columns() {
        let names: Vec<&str> = placeholders.whole().collect();
        return Some(format!("{used} is not replaced; the table has {}", names.join(", ")).into());
    }
    let message = Message::new(format!("{used} is not replaced; {{}} is the whole line, and "));
    Some(message.ending("in a table {NAME} is a column", "with --header {NAME} is a column"))
}

/// The job as one would type it into a shell.
fn command(job: &Map<String, Value>) -> String {
    let mut command = String::new();
    if job.get("class").is_some_and(|class| class == "sh") {
        command += job.get("payload").and_then(Value::as_str).unwrap_or_default();
    }
    for word in WORD_FIELDS.iter().filter_map(|field| job.get(*field)).flat_map(texts) {
        // A quote within the word would seem to end it.
        command += &format!(" {}", quoted(&word.replace('\'', "\"")));
    }
    command
}

/// Whether this text in braces means a column. `before` is all that stands before the opening brace.
fn is_position(before: &str, word: &str) -> bool {
    let number = word.trim_end_matches(['.', '/']);
    let mark = &word[number.len()..];
    let is_number =
        matches!(number.trim_start_matches('-').as_bytes(), [b'1'..=b'9'] | [b'1'..=b'9', b'0'..=b'9']);
    if !is_number || PathPart::ALL.iter().all(|part| part.mark() != mark) {
        return false;
    }
    // Variables of the shell, and the syntax of curl, git, TeX and templates.
    if before.ends_with(['$', '%', '@', '\\', '{']) {
        return false;
    }
    // No regular expression has these forms.
    if !mark.is_empty() || number.starts_with('-') {
        return true;
    }
    // A repetition follows what it repeats.
    let quote = open_quote(before);
    let starts_word = before.is_empty() || before.ends_with([' ', '\n', '<', '>']);
    if before.ends_with('^') || (starts_word && quote.is_none()) {
        return true;
    }
    let mut words = before.split([' ', '\n', '\'', '"', '|', ';', '(', '/']);
    if quote.is_some_and(|at| at + 1 == before.len()) {
        return !words.any(|word| word.ends_with("awk"));
    }
    if words.any(|word| word.ends_with("awk") || word.ends_with("grep") || PATTERN_WORDS.contains(&word)) {
        return false;
    }
    // Other programs may take patterns too, but hardly anybody repeats a letter once.
    let follows_letter = before.ends_with(char::is_alphanumeric);
    starts_word || before.ends_with(['=', '/', '_', '-']) || (follows_letter && number == "1")
}

/// The place of the quote that is open at the end of this part of a command.
fn open_quote(command: &str) -> Option<usize> {
    let mut open: Option<(usize, char)> = None;
    for (at, c) in command.char_indices() {
        match open {
            Some((_, quote)) if quote == c => open = None,
            None if c == '\'' || c == '"' => open = Some((at, c)),
            _ => {}
        }
    }
    open.map(|(at, _)| at)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::PlaceholderFlags;
    use super::*;

    fn warning_of(job: &Value, placeholders: &Placeholders) -> String {
        warning(job.as_object().unwrap(), placeholders).map(|message| message.with_flags).unwrap_or_default()
    }

    #[test]
    fn a_numbered_column_is_noticed_and_a_repetition_or_an_action_of_awk_is_not() {
        for (script, used) in [
            ("sed -n '/^{1},/p' all >{1}.csv", "{1}"),
            ("cp {} out_{2}.txt", "{2}"),
            ("wc \"{2}\"", "{2}"),
            ("lame {} out{1/.}.mp3", "{1/.}"),
            ("echo {-1}", "{-1}"),
            ("awk '{print $1}' {1}", "{1}"),
            ("grep -c x '{1}'", "{1}"),
            ("convert {} out{1}.png", "{1}"),
            ("echo \"file {2}\"", "{2}"),
            ("awk -F/ '{1}' {}", ""),
            ("awk -v f={} '{1}' x", ""),
            ("sed -E 's/ {1}/_/' {}", ""),
            ("rg '[a-z]-{1}' {}", ""),
            ("grep -E -e -{3} {}", ""),
            ("./match 'a{2}[0-9]{1}' {}", ""),
            ("awk '{1}' {}", ""),
            ("gawk -F, 'NR > 1 {1}; {2}' {}", ""),
            (r"grep -E 'x{1}|[0-9]{2}|(ab){1}|\d{1}|.{1}|y{1,2}' {}", ""),
            (r"grep -E x{2} {} | sed -E 's/ {2}/-/; s/-{3}//; s/a\{1\}//'", ""),
            ("echo ${1} {1..3} {0}; git show HEAD@{1}", ""),
            ("parallel echo {1} :::: {}", ""),
            ("python3 -c 'print(\"{0} {1}\".format(1, 2))'", ""),
        ] {
            let said = warning_of(&json!({"class": "sh", "payload": script}), &Placeholders::default());
            assert_eq!(said.split(' ').next(), Some(used), "{script}");
        }
    }

    #[test]
    fn a_command_as_typed_is_read_like_a_script() {
        for (args, warns) in [
            (json!(["mv", "{2}", "x"]), true),
            (json!(["sh", "-c", "echo 'a' {1}"]), true),
            (json!(["awk", "-F", "\t", "{1}"]), false),
            (json!(["grep", "-E", "a {2}"]), false),
            (json!(["grep", "-E", "-e", "-{3}", "{}"]), false),
            (json!(["convert", "{}", "out{1}.png"]), true),
        ] {
            let job = json!({"class": "sh", "payload": protocol::EXEC_SCRIPT, "args": args});
            assert_eq!(!warning_of(&job, &Placeholders::default()).is_empty(), warns, "{args}");
        }
    }

    #[test]
    fn a_table_names_its_columns_and_may_have_one_that_is_a_number() {
        let job = json!({"class": "sh", "payload": "echo {town} >{1}"});
        let table = |second: &str| {
            Placeholders::of_columns(&PlaceholderFlags::default(), &["town".to_string(), second.to_string()])
        };
        assert_eq!(warning_of(&job, &table("area")), "{1} is not replaced; the table has {town}, {area}");
        assert_eq!(warning_of(&job, &table("1")), "");
        let other = Placeholders::of(&PlaceholderFlags { replace: Some("@@".into()), replace_parts: false });
        assert_eq!(warning_of(&job, &other), "");
    }
}
