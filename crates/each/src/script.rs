//! Puts a line in the place of placeholders in a script. It never becomes part of the program.

use api_types::csv;
use text::safe;

use super::placeholders::Placeholders;
use super::shell::Refusal;
use super::{python, shell};
use crate::Message;

/// The script for one line. A word that means nothing to a shell or to Python stands in the script itself, other text in a variable.
pub(super) fn fill(
    class: &str,
    script: &str,
    placeholders: &Placeholders,
    values: &[String],
) -> Result<String, Message> {
    let plain = plain_values(class, script, placeholders, values);
    fill_with(class, script, placeholders, &plain, values, values)
}

/// For each value, whether it can stand in the script itself.
pub(super) fn plain_values(
    class: &str,
    script: &str,
    placeholders: &Placeholders,
    values: &[String],
) -> Vec<bool> {
    if placeholders.are_columns() {
        // Each cell by itself, so that a number can stand in code beside a name with blanks.
        let language = language(class, script);
        return values.iter().map(|cell| is_plain_cell(cell, language)).collect();
    }
    vec![values.iter().all(|value| value.chars().all(is_plain)); values.len()]
}

/// The script with `values` where they are `plain`, and elsewhere with `quoted` between quotes.
pub(super) fn fill_with(
    class: &str,
    script: &str,
    placeholders: &Placeholders,
    plain: &[bool],
    values: &[String],
    quoted: &[String],
) -> Result<String, Message> {
    let language = language(class, script);
    if placeholders.are_columns() {
        let mut words = values.to_vec();
        for index in (0..words.len()).filter(|index| !plain[*index]) {
            words[index] = placeholders.text(index).to_string();
        }
        return as_text(language, &placeholders.replaced(script, &words), placeholders, quoted);
    }
    if plain.contains(&false) {
        return as_text(language, script, placeholders, quoted);
    }
    Ok(placeholders.replaced(script, values))
}

/// Whether a shell runs this script.
pub fn is_shell(class: &str, script: &str) -> bool {
    class == "sh" && language(class, script) == Language::Shell
}

/// The script with values that can be nothing but text in it.
fn as_text(
    language: Language,
    script: &str,
    placeholders: &Placeholders,
    values: &[String],
) -> Result<String, Message> {
    if !placeholders.are_in(script) {
        return Ok(script.to_string());
    }
    let filled = match language {
        Language::Shell => shell::with_references(script, placeholders)
            .map(|filled| with_variables(&filled, placeholders, values))
            .map_err(refused),
        Language::Python => python::with_line(script, placeholders, values).ok_or_else(|| {
            ("would be code of Python for some lines".to_string(), "`import sys` and sys.argv[1]")
        }),
        Language::Other => Err(("stands in code that this program cannot check".to_string(), "\"$1\"")),
    };
    filled.map_err(|(why, instead)| usage(placeholders, script, &why, instead))
}

/// Whether a cell can stand in a script as it is. An empty one would be no word, and `0,5` would be two numbers in code.
fn is_plain_cell(cell: &str, language: Language) -> bool {
    match language {
        Language::Shell => !cell.is_empty() && cell.chars().all(|c| is_plain(c) && c != ','),
        Language::Python => csv::is_number(cell) || ["True", "False", "None"].contains(&cell),
        Language::Other => csv::is_number(cell),
    }
}

/// Whether a character means nothing to a shell, in quotes or outside.
pub(super) fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_./:@%+=,-".contains(c)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Shell,
    Python,
    Other,
}

/// The language of a script: that of its first line (`#!`), else that of its class.
fn language(class: &str, script: &str) -> Language {
    let Some(name) = interpreter(script) else {
        return if class == "python" { Language::Python } else { Language::Shell };
    };
    match name {
        "sh" | "bash" | "dash" | "ash" | "ksh" | "mksh" | "zsh" => Language::Shell,
        _ if name.starts_with("python") => Language::Python,
        _ => Language::Other,
    }
}

/// The name of the program in the first line (`#!`).
pub(super) fn interpreter(script: &str) -> Option<&str> {
    let first = script.strip_prefix("#!")?.lines().next()?;
    let mut names = first.split_whitespace().map(|word| word.rsplit('/').next().unwrap_or(word));
    Some(names.find(|name| *name != "env" && !name.starts_with('-')).unwrap_or_default())
}

/// The script with the variables that it refers to, on its first line, so that the numbers of its lines stay.
fn with_variables(script: &str, placeholders: &Placeholders, values: &[String]) -> String {
    let mut variables = String::new();
    for (index, value) in values.iter().enumerate() {
        let name = placeholders.variable(index);
        if script.contains(&format!("${{{name}}}")) {
            variables.push_str(&format!("{name}='{}'; ", value.replace('\'', r"'\''")));
        }
    }
    with_prefix(script, &variables)
}

/// The script with these commands before its first one, on the same line.
pub(super) fn with_prefix(script: &str, commands: &str) -> String {
    let begin =
        if script.starts_with("#!") { script.find('\n').map_or(script.len(), |at| at + 1) } else { 0 };
    format!("{}{commands}{}", &script[..begin], &script[begin..])
}

/// Why a placeholder cannot stand in a shell script, and what can.
pub(super) fn refused(refusal: Refusal) -> (String, &'static str) {
    match refusal {
        Refusal::Code(program) => (format!("would be code for {program}"), "an argument, \"$1\""),
        Refusal::Arithmetic => ("stands where the shell computes".to_string(), "\"$1\""),
        Refusal::TooDeep => {
            (format!("stands in a script with more than {} levels of nesting", shell::DEPTH), "\"$1\"")
        }
        Refusal::QuotedDocument => {
            ("stands in a here-document with a quoted end".to_string(), "\"$1\" and an end without quotes")
        }
    }
}

fn usage(placeholders: &Placeholders, script: &str, why: &str, instead: &str) -> Message {
    if placeholders.are_columns() {
        let used: Vec<&str> = placeholders.used_in(script).collect();
        let first = used.first().unwrap_or(&"");
        let text = format!("{} {why}, and the cell could run as a command; ", used.join(" or "));
        return Message::new(safe(&text)).ending(
            &safe(&format!("add {first} to the arguments and use {instead}")),
            &safe(&format!("end the command line with -- {} and use {instead}", text::quoted(first))),
        );
    }
    let placeholder = placeholders.line();
    let rest = format!(
        " could run as a command; use {instead}. Without {placeholder} in the job, each line is the script's first argument"
    );
    let message = Message::new(format!("{placeholder} {why}, and a line"));
    message.ending(&rest, &format!(" of the file{rest}")).of_flag("--each")
}

#[cfg(test)]
mod tests;
