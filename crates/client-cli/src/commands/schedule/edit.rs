//! `schedule edit`: reads a schedule, replaces what is named, and sends it back.

use std::path::PathBuf;

use api_types::ErrorCode;
use api_types::{Answer, Schedule, ScheduleFields, to_json};
use calendar::split_zone;
use clap::Args;
use http_service::{ApiError, ApiRequest};
use protocol::submit::{EXCLUDE_FIELD, replaced_by};
use serde_json::{Map, Value};

use super::{add_command, print_times_and_folder, print_with_warning};
use crate::requests::client::{Client, encoded};
use crate::requests::routes::SCHEDULES;
use crate::submission::files::{current_folder, exclude};
use crate::submission::job_flags::{JobFlags, StdinNotice, is_program};
use crate::submission::job_options::JobOptions;
use crate::submission::{client_fields, shell_text};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output::{print_notice, quoted, safe};

/// Fields of which the second goes when the first is named, beside those that [`replaced_by`] knows. A retry differs: there,
/// `max_attempts` does not end `at_most_once`.
const REPLACED: [(&str, &str); 3] =
    [("at_most_once", "max_attempts"), ("at_most_once", "max_lost"), ("max_attempts", "at_most_once")];

/// The fields of a job. Kept as JSON, so that those of a newer node stay too.
type Fields = Map<String, Value>;

/// Changes of a schedule.
#[derive(Debug, Args)]
pub struct EditFlags {
    /// Name of the schedule
    #[arg(value_name = "NAME")]
    schedule: String,
    /// New class of the job, with its payload
    class: Option<String>,
    /// New payload of the job, as for `submit`
    #[arg(value_name = "PAYLOAD")]
    words: Vec<String>,
    /// New command to run as typed, in the folder that the schedule has
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// New times as in a crontab, in quotes: '30 2 * * *' is 02:30 each day
    #[arg(long, value_name = "CRON", help_heading = "Schedule")]
    cron: Option<String>,
    /// New time zone, such as Europe/Prague
    #[arg(long, value_name = "ZONE", help_heading = "Schedule")]
    timezone: Option<String>,
    /// What to do if the previous job has not ended
    #[arg(long, value_name = "skip|queue|replace", help_heading = "Schedule")]
    overlap: Option<String>,
    /// Missed jobs to make up for after the cluster was off
    #[arg(long, value_name = "none|last|all", help_heading = "Schedule")]
    catch_up: Option<String>,
    /// Remove a field of the job, such as timeout, webhook or env.NAME (repeatable)
    #[arg(long, value_name = "FIELD", help_heading = "Schedule")]
    unset: Vec<String>,
    /// Read the new payload from this file; the words after CLASS are its arguments
    #[arg(long, value_name = "FILE", help_heading = "Work")]
    script: Option<PathBuf>,
    #[command(flatten)]
    options: JobOptions,
}

/// Changes a schedule, and prints what it is now.
pub(super) async fn run(client: &Client, flags: EditFlags) -> Outcome {
    let path = format!("{SCHEDULES}/{}", encoded(&flags.schedule));
    let stored: Schedule = client.get(&path).await?;
    let class = stored.job.as_ref().and_then(|job| job.get("class")?.as_str());
    if let Some(hint) = flags.mistake(class.unwrap_or_default()) {
        return Err(Failure::usage(hint));
    }
    let is_here = flags.options.files.is_here() && !flags.options.files.anywhere;
    let should_stay = is_bound(&stored) && !flags.options.files.anywhere;
    let body = flags.applied_to(client, stored).await?;
    let sent = client_fields::send_as(client, ApiRequest::put(&path), body).await;
    let schedule: Answer<Schedule> = sent.map_err(explained)?;
    if is_here && current_folder::binding_text(&schedule).is_none() {
        print_notice(
            "the schedule still runs in any folder with this path; to bind it to this machine's, remove it and add it again",
        );
    }
    if should_stay && is_in_any_folder(&schedule) {
        let text = format!(
            "the schedule is no longer bound to a machine, and runs in any node's folder with this path; \
             to choose the machine: understudy schedule edit {} --node NODE",
            quoted(&schedule.name)
        );
        crate::terminal::warnings::warn(protocol::WarningCode::OtherFolder, text);
    }
    print_with_warning(client, &schedule, |schedule| {
        print_times_and_folder(schedule)?;
        add_command::print(schedule)
    })
}

fn is_bound(schedule: &Schedule) -> bool {
    let id = schedule.job.as_ref().and_then(|job| job.get(protocol::workdir_id::FIELD)?.as_str());
    id.and_then(protocol::workdir_id::WorkdirId::parse).is_some_and(|id| !id.is_by_path)
}

/// Whether the job has a folder, and nothing that says on which machine.
fn is_in_any_folder(schedule: &Schedule) -> bool {
    let has = |field| schedule.job.as_ref().is_some_and(|job| job.contains_key(field));
    has("workdir") && !has(protocol::workdir_id::FIELD) && !has("nodes")
}

/// Adds to the refusal of a shortened address that it may be the node's version.
fn explained(error: ApiError) -> Failure {
    let is_shortened = matches!(&error, ApiError::Refused(problem) if problem.errors_with(ErrorCode::ShortenedAddress).count() > 0);
    let mut failure = Failure::from(error);
    if is_shortened {
        failure
            .message
            .push_str(" with --webhook URL; only nodes from 0.3.0 on keep the stored address of its host");
    }
    failure
}

impl EditFlags {
    /// Says what to type instead, if the arguments show a common mistake.
    fn mistake(&self, stored_class: &str) -> Option<String> {
        let name = safe(&quoted(&self.schedule));
        let edit = format!("understudy schedule edit {name}");
        if self.options.work.name.is_some() {
            return Some(format!(
                "a schedule keeps its name: understudy schedule show {name} prints the command that adds it, with any --name"
            ));
        }
        if self.options.work.key.is_some() {
            return Some("--key is not needed: the same change can be repeated".to_string());
        }
        let Some(class) = self.class.as_deref() else {
            return shell_text::advice(&self.command).filter(|_| self.script.is_none());
        };
        let is_cron_part =
            self.cron.as_ref().is_some_and(|cron| !cron.contains(' ') && !cron.starts_with('@'));
        let has_work = !self.words.is_empty() || self.script.is_some();
        let is_times = class.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '*' | '@'));
        if is_cron_part || is_times {
            let times = if class.contains(' ') || class.starts_with('@') { class } else { "30 2 * * *" };
            Some(format!("the times must follow --cron, in quotes: {edit} --cron '{}'", safe(times)))
        } else if !has_work
            || class.starts_with(['.', '/', '~'])
            || is_program(class) && class != stored_class
        {
            let words = self.class.iter().chain(&self.words).map(|word| safe(&quoted(word)));
            let words = words.collect::<Vec<_>>().join(" ");
            Some(format!("a command must follow `--`, and a class needs its payload: {edit} -- {words}"))
        } else {
            None
        }
    }

    /// The definition of the stored schedule with these changes.
    async fn applied_to(mut self, client: &Client, stored: Schedule) -> Result<Value, Failure> {
        let (in_text, cron) = self.cron.as_deref().map(split_zone).unzip();
        if in_text.flatten().is_some() && self.timezone.is_some() {
            return Err(Failure::usage("the times name a zone, and so does --timezone: leave one out"));
        }
        let is_named =
            [&self.cron, &self.timezone, &self.overlap, &self.catch_up].iter().any(|flag| flag.is_some());
        let mut definition = to_json(&ScheduleFields {
            cron: cron.map_or(stored.cron, String::from),
            timezone: in_text.flatten().map(String::from).or(self.timezone.take()).or(Some(stored.timezone)),
            overlap: self.overlap.take().or(Some(stored.overlap)),
            catch_up: self.catch_up.take().or(Some(stored.catch_up)),
            ..ScheduleFields::default()
        });
        let mut job = stored.job.unwrap_or_default();
        if let Some(pipeline) = stored.pipeline {
            if !is_named || !self.unset.is_empty() || !self.named_fields(client, &mut job).await?.is_empty() {
                return Err(Failure::usage(
                    "the schedule runs a pipeline: change its file, then run understudy pipeline apply FILE",
                ));
            }
            definition["pipeline"] = pipeline.into();
            return Ok(definition);
        }
        self.unset.iter().try_for_each(|field| unset(&mut job, field))?;
        if self.options.work.no_stdin {
            job.retain(|field, _| !field.starts_with("stdin"));
        }
        let is_anywhere = self.options.files.anywhere;
        if is_anywhere {
            job.remove(protocol::workdir_id::FIELD);
        }
        let is_named = is_named || !self.unset.is_empty() || self.options.work.no_stdin || is_anywhere;
        let named = self.named_fields(client, &mut job).await?;
        if !is_named && named.is_empty() {
            let name = safe(&quoted(&stored.name));
            return Err(Failure::usage(format!(
                "name what changes, such as: understudy schedule edit {name} --cron '30 2 * * *' --timeout 1h -- ./backup"
            )));
        }
        merge(&mut job, named);
        definition["job"] = Value::Object(job);
        Ok(definition)
    }

    /// The fields of the job that the arguments name. A command that gives way to a payload is removed from `job`.
    async fn named_fields(self, client: &Client, job: &mut Fields) -> Result<Fields, Failure> {
        let Self { class, words, command, script, mut options, .. } = self;
        // Standard input is no change unless it is asked for.
        options.work.no_stdin = !options.work.stdin;
        let is_typed = class.is_none() && script.is_none() && !command.is_empty();
        let has_work = is_typed || class.is_some() || script.is_some();
        let was_typed = job.get("payload").is_some_and(|payload| payload == protocol::EXEC_SCRIPT);
        if !options.work.args.is_empty() && (is_typed || was_typed && !has_work) {
            return Err(Failure::usage("--arg is for scripts: give the whole command after `--`"));
        }
        if was_typed && has_work {
            job.remove("args");
        }
        if is_typed && !was_typed && !job.contains_key("workdir") && !job.contains_key("files") {
            let was_here = options.files.is_here();
            options.files = options.files.or_here();
            // A schedule that was free to run on any machine stays so, unless the user names this folder.
            options.files.anywhere |= !was_here;
        }
        if options.files.needs_stored_exclude() {
            let stored = job.get(EXCLUDE_FIELD).cloned().unwrap_or_default();
            let stored = serde_json::from_value(stored).unwrap_or_default();
            options.files.exclude = exclude::combined(&[stored].into(), &options.files.exclude);
        }
        let (class, words) = match class {
            Some(class) => (class, words),
            None if is_typed => ("sh".to_string(), vec![protocol::EXEC_SCRIPT.to_string()]),
            None if has_work => (String::new(), words),
            // Without a word, standard input would be read as the payload.
            None => (String::new(), vec![String::new()]),
        };
        let flags = JobFlags { class, words, arguments: command, script, options, is_typed };
        let mut named = flags.body(client, StdinNotice::Silent).await?;
        flags.options.after.add_to(client, &mut named).await?;
        // The jobs stay those of the user who added the schedule.
        named.user = None;
        named.payload = named.payload.filter(|_| has_work);
        let mut named = to_json(&named).as_object().cloned().unwrap_or_default();
        named.retain(|field, value| field != "class" || value != "");
        Ok(named)
    }
}

/// Removes a field such as `timeout`, or a member such as `env.NAME`.
fn unset(job: &mut Fields, typed: &str) -> Result<(), Failure> {
    let (field, member) =
        typed.split_once('.').map_or((typed, None), |(field, member)| (field, Some(member)));
    // Flags have `-` for `_`, and the singular.
    let field = field.replace('-', "_");
    let field = if job.contains_key(&field) { field } else { format!("{field}s") };
    let removed = match member {
        _ if field == "class" => None,
        Some(member) => {
            job.get_mut(&field).and_then(Value::as_object_mut).and_then(|members| members.remove(member))
        }
        // Without the field, the cluster would keep the owner.
        None if field == "submitter" => job.insert(field, Value::from("")),
        None => job.remove(&field),
    };
    removed.map(drop).ok_or_else(|| {
        let names = job.iter().filter(|(field, _)| *field != "class").flat_map(|(field, value)| match value
            .as_object()
        {
            Some(members) => members.keys().map(|member| format!("{field}.{member}")).collect(),
            None => vec![field.clone()],
        });
        let names = names.collect::<Vec<_>>().join(", ");
        Failure::usage(safe(&format!(
            "--unset {typed}: the job has no such field to remove; it has: {names}"
        )))
    })
}

/// Puts named fields into a job. Objects keep their other members, lists are replaced.
fn merge(job: &mut Fields, mut named: Fields) {
    for replaced in replaced_by(&named) {
        job.remove(replaced);
    }
    for (_, replaced) in REPLACED.iter().filter(|(field, _)| named.contains_key(*field)) {
        job.remove(*replaced);
    }
    // The old version of Python belongs to the old packages.
    if named.contains_key(protocol::packages::FIELD) {
        job.remove(protocol::packages::FIELD);
    }
    // A new address is called like the first old one, unless flags say otherwise.
    let old = job.get("webhook").and_then(|webhooks| webhooks[0].as_object());
    let new = named.get_mut("webhook").and_then(Value::as_array_mut).into_iter().flatten();
    for webhook in new.filter_map(Value::as_object_mut) {
        for (member, value) in old.into_iter().flatten() {
            webhook.entry(member).or_insert_with(|| value.clone());
        }
    }
    for (field, value) in named {
        match (job.get_mut(&field), value) {
            (Some(Value::Object(members)), Value::Object(new)) => {
                members.extend(new.into_iter().filter(|(_, value)| !value.is_null()));
            }
            (_, value) => drop(job.insert(field, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        flags: EditFlags,
    }

    fn parse(words: &[&str]) -> EditFlags {
        Line::parse_from([&["x", "backup"], words].concat()).flags
    }

    /// The job after an edit, or the message.
    async fn edited(job: &Value, words: &[&str]) -> Result<Value, String> {
        let client = Client::new(vec!["http://unused.test".into()], None, false).unwrap();
        let stored = Schedule { job: job.as_object().cloned(), ..Schedule::default() };
        let definition = parse(words).applied_to(&client, stored).await;
        definition.map(|mut definition| definition["job"].take()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn only_what_is_named_changes() {
        let job = json!({"class": "sh", "payload": protocol::EXEC_SCRIPT, "args": ["./backup"], "workdir": "/srv", "user": "anna",
            "env": {"A": "1", "B": "2"}, "max_attempts": 2, "newer": 1, "limits": {"key": "k", "concurrency": 2},
            "webhook": [{"url": "https://a.test/…", "on": ["failed"]}]});
        assert_eq!(edited(&job, &["--cron", "@daily"]).await.as_ref(), Ok(&job));
        for (words, field, value) in [
            (&["--env", "B=3"][..], "env", json!({"A": "1", "B": "3"})),
            (&["--unset", "env.A"], "env", json!({"B": "2"})),
            (&["--node", "a,b"], "nodes", json!(["a", "b"])),
            (&["--exclude-node", "c"], "exclude_nodes", json!(["c"])),
            (&["--timeout", "1h"], "timeout", json!("1h")),
            (
                &["--limit-key=k", "--limit-rate=1/s"],
                "limits",
                json!({"key": "k", "concurrency": 2, "rate": "1/s"}),
            ),
            (
                &["--webhook", "https://b.test/x"],
                "webhook",
                json!([{"url": "https://b.test/x", "on": ["failed"]}]),
            ),
        ] {
            let mut expected = job.clone();
            expected[field] = value;
            assert_eq!(edited(&job, words).await, Ok(expected), "{words:?}");
        }
        let command = edited(&job, &["--at-most-once", "--", "./other", "-v"]).await.unwrap();
        assert_eq!(
            json!([command["args"], command["workdir"], command["max_attempts"]]),
            json!([["./other", "-v"], "/srv", null])
        );
        let script = edited(&job, &["python", "print(1)"]).await.unwrap();
        assert_eq!(
            json!([script["class"], script["payload"], script["args"]]),
            json!(["python", "print(1)", null])
        );
        for (words, hint) in [
            (&[][..], "name what changes"),
            (&["--unset", "nice"], "env.B"),
            (&["--arg", "x"], "whole command"),
        ] {
            assert!(edited(&job, words).await.unwrap_err().contains(hint), "{words:?}");
        }
    }

    #[test]
    fn common_mistakes_name_what_to_type_instead() {
        for (typed, meant) in [
            (&["0 3 * * *"][..], "--cron '0 3 * * *'"),
            (&["--cron", "0", "3", "a.txt", "b.txt"], "--cron '30 2 * * *'"),
            (&["./backup", "all"], "-- ./backup all"),
            (&["sort", "list"], "-- sort list"),
            (&["--name", "other"], "with any --name"),
        ] {
            let hint = parse(typed).mistake("sh").unwrap_or_default();
            assert!(hint.ends_with(meant), "{typed:?}: {hint}");
        }
        assert_eq!(parse(&["--cron", "@daily", "sh", "df -h"]).mistake("sh"), None);
        assert_eq!(parse(&["sort", "b a"]).mistake("sort"), None, "a node defines this class");
    }
}
