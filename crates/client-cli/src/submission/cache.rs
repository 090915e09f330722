//! Jobs that may be answered with an earlier result: the flag `--cache`, and what the answer says about it.

use std::ffi::OsString;

use api_types::Job;
use clap::{Arg, Args, Command};
use serde_json::{Value, json};

use crate::terminal::output;

/// The flag, as typed.
const FLAG: &str = "--cache";
/// The value of the flag without an age.
const DEFAULT_AGE: &str = "true";

/// Whether the result of an earlier job is enough.
#[derive(Debug, Default, Args)]
pub(crate) struct CacheFlags {
    /// Take the result of the same job if it is at most this old [default: 1d]
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = DEFAULT_AGE)]
    cache: Option<String>,
}

impl CacheFlags {
    /// The value of the field, if it is given.
    pub(crate) fn field(&self) -> Option<Value> {
        self.cache.as_deref().map(|age| if age == DEFAULT_AGE { json!(true) } else { json!(age) })
    }
}

/// Says whose result answered a job that was just submitted. `None` if the job runs.
pub(crate) fn answer_notice(job: &Job) -> Option<String> {
    let earlier = job.answered_by.as_ref()?;
    Some(format!("not run again: this is the result of job {}", output::safe(earlier)))
}

/// Joins the flag and an age behind it: `--cache 1h` becomes `--cache=1h`. clap would take any word for the age, such as the command
/// of `exec --cache make`.
pub fn join_age(root: &Command, typed: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut typed = typed.into_iter().peekable();
    let mut joined: Vec<OsString> = typed.next().into_iter().collect();
    let mut command = root;
    while let Some(word) = typed.next() {
        let text = word.to_str().unwrap_or_default();
        let age = typed.peek().and_then(|next| next.to_str()).filter(|next| text::parse_ms(next).is_ok());
        if text == FLAG
            && let Some(age) = age
        {
            joined.push(format!("{FLAG}={age}").into());
            typed.next();
            continue;
        }
        let is_named = |argument: &&Arg| {
            let long = argument.get_long().is_some_and(|name| text.strip_prefix("--") == Some(name));
            long || argument.get_short().is_some_and(|name| text.strip_prefix('-') == Some(&name.to_string()))
        };
        let flag = command.get_arguments().chain(root.get_arguments()).find(is_named);
        let has_value = text != FLAG && flag.is_some_and(|flag| flag.get_action().takes_values());
        // What follows belongs to the command that is to run.
        let ends_flags = text == "--"
            || !text.starts_with('-') && command.get_positionals().any(Arg::is_trailing_var_arg_set);
        command = command.find_subcommand(text).unwrap_or(command);
        joined.push(word);
        if has_value {
            joined.extend(typed.next());
        }
        if ends_flags {
            break;
        }
    }
    joined.extend(typed);
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answered_job_names_another() {
        let notice = answer_notice(&Job { answered_by: Some("a".into()), ..Job::default() });
        assert_eq!(notice.as_deref(), Some("not run again: this is the result of job a"));
        assert_eq!(answer_notice(&Job::default()), None);
    }
}
