//! Finds a command such as `-- sh -c 'wc {}'`, whose program would run a part of a line. The arguments of a command get the line as it
//! is, as with xargs, and some users want that. So this is a warning, where a script is refused.

use serde_json::{Map, Value};
use text::safe;

use super::Items;
use super::evaluators::SimpleCommand;
use super::placeholders::Placeholders;
use super::script::is_plain;
use super::shell::Refusal;

/// The warning about the first item that would be code.
pub(super) fn warning(
    job: &Map<String, Value>,
    items: &Items,
    placeholders: &Placeholders,
) -> Option<String> {
    let words = command(job)?;
    for index in 0..items.count() {
        let values = placeholders.values(items.cells(index), index + 1);
        if let Some(program) = evaluator(&words, placeholders, &values) {
            return Some(text(&format!("item {}", index + 1), &program, "{}"));
        }
    }
    None
}

/// The warning about a cell that the changed command of a retry would run as code.
pub(super) fn warning_of_retry(
    words: &[&str],
    placeholders: &Placeholders,
    values: &[String],
) -> Option<String> {
    let program = evaluator(words, placeholders, values)?;
    Some(text("a cell", &program, "{NAME}"))
}

fn command(job: &Map<String, Value>) -> Option<Vec<&str>> {
    if job.get("payload")? != protocol::EXEC_SCRIPT {
        return None;
    }
    Some(job.get("args")?.as_array()?.iter().filter_map(Value::as_str).collect())
}

fn text(what: &str, program: &str, placeholder: &str) -> String {
    format!(
        "{what} has blanks or special characters, and {} reads them as code; \
         pass it as an argument, as in sh -c 'wc \"$1\"' sh {placeholder}",
        safe(program)
    )
}

/// The program that gets a value with special characters as a part of its code.
fn evaluator(words: &[&str], placeholders: &Placeholders, values: &[String]) -> Option<String> {
    let is_special = |value: &String| !value.chars().all(is_plain);
    if !values.iter().any(is_special) {
        return None;
    }
    let mark = SimpleCommand::MARK.to_string();
    let marks: Vec<String> =
        values.iter().map(|value| if is_special(value) { &mark } else { value }.clone()).collect();
    let mut command = SimpleCommand::default();
    let mut before = "";
    for word in words {
        let marked = placeholders.replaced(word, &marks);
        // With `sh -c {}`, the lines are meant to be commands.
        let is_whole_code = before == "-c" && marked == mark;
        command.push(if is_whole_code { String::new() } else { marked });
        before = word;
    }
    match command.refusal()? {
        Refusal::Code(program) => Some(program),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_special_characters_in_the_code_of_a_program_get_the_warning() {
        for (args, line, is_code) in [
            (&["sh", "-c", "wc {}"][..], "a;date", true),
            (&["python3", "-c", "print('{}')"], "it's", true),
            (&["sh", "-c", "wc {}"], "in/a.txt", false),
            (&["sh", "-c", "wc \"$1\"", "sh", "{}"], "a;date", false),
            (&["sh", "-c", "{}"], "cd a; date", false),
            (&["wc", "-c", "{}.txt"], "a;date", false),
        ] {
            let job = json!({"class": "sh", "payload": protocol::EXEC_SCRIPT, "args": args});
            let items = Items::Lines(vec!["first".to_string(), line.to_string()]);
            let warning = warning(job.as_object().unwrap(), &items, &Placeholders::default());
            assert_eq!(warning.is_some_and(|text| text.starts_with("item 2 ")), is_code, "{args:?} {line}");
        }
    }
}
