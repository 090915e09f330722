//! `schedule import`: makes a schedule of each line of a crontab.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api_types::{Identity, RemovedSchedule, Schedule};
use calendar::Zone;
use clap::Args;
use http_service::{ApiRequest, ProblemKind};
use protocol::WarningCode;
use serde_json::{Value, json};
use system::clock::wall_ms;

use super::SCHEDULES;
use super::crontab::{self, Entry};
use crate::client::{Client, encoded};
use crate::exit::{Exit, Failure, Outcome};
use crate::jobs::batch;
use crate::output::{self, safe};
use crate::submission::client_fields;
use crate::submission::job_options::pair;
use crate::warnings;

const FILE_BYTES: u64 = 1 << 20;
/// Most characters of the program in a name.
const PROGRAM_CHARS: usize = 24;
/// Hexadecimal digits of the checksum of the command in a name.
const SUM_DIGITS: usize = 6;
/// So many lines with one command may have been removed, and the others still find their schedules.
const NAME_GAPS: usize = 64;

/// A crontab to import.
#[derive(Debug, Args)]
pub struct ImportFlags {
    /// Crontab of a user, or - for standard input
    file: PathBuf,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Remove schedules of an earlier import whose lines are gone
    #[arg(long)]
    prune: bool,
    /// Beginning of the names, which tells crontabs apart [default: cron-USER]
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Time zone of lines without CRON_TZ [default: the local one]
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Header that the node must have, such as host=db1 (repeatable)
    #[arg(long, value_name = "HEADER=VALUE", value_parser = pair)]
    require: Vec<(String, String)>,
}

pub(super) async fn run(client: &Client, flags: &ImportFlags) -> Outcome {
    let text = match flags.file == Path::new("-") {
        true => http_service::read_text_from(std::io::stdin(), FILE_BYTES),
        false => http_service::read_text(&flags.file, FILE_BYTES),
    };
    let text = text.map_err(|error| Failure::usage(format!("reading {}: {error}", flags.file.display())))?;
    let prefix = flags.prefix.clone().unwrap_or_else(|| format!("cron-{}", client_fields::user_or_account()));
    let (entries, mut earlier) = (Vec::from_iter(crontab::entries(&text)), imported(client, &prefix).await?);
    if entries.is_empty() {
        return Err(Failure::error("the crontab has no line with a command"));
    }
    let mut names = take_names(&prefix, &entries, &mut earlier);
    let (mut items, mut errors, mut has_mail) = (Vec::new(), Vec::new(), false);
    // A line with a typing error may be that of a schedule that seems to have none.
    let mut may_prune = flags.prune;
    let mut report = |line: Option<usize>, name: &str, result: &str| {
        items.push(json!({"line": line, "name": name, "result": result}));
        let place = line.map(|line| format!("line {line}: ")).unwrap_or_default();
        let text = format!("{place}{name}: {result}{}", if flags.dry_run { " (dry run)" } else { "" });
        if client.json { Ok(()) } else { output::line(&safe(&text)) }
    };
    for (line, entry) in entries {
        let stored = match entry {
            Ok(entry) => {
                has_mail |= entry.variables.get("MAILTO").is_some_and(|address| !address.is_empty());
                let name = names.remove(&line).unwrap_or_default();
                store(client, flags, &name, &entry).await?.map(|result| (name, result))
            }
            Err(why) => Err(why),
        };
        match stored {
            Ok((name, result)) => report(Some(line), &name, result)?,
            Err(why) => {
                output::print_notice(&safe(&format!("line {line} is not imported: {why}")));
                may_prune &= why == crontab::NO_REBOOT;
                errors.push(json!({"line": line, "detail": why}));
            }
        }
    }
    for name in earlier.into_keys() {
        if !may_prune {
            let advice = "--prune removes it if all lines can be imported";
            warnings::warn(
                WarningCode::Crontab,
                format!("{name} has no line any more, and still runs; {advice}"),
            );
            continue;
        }
        if !flags.dry_run {
            client.api.json::<RemovedSchedule>(ApiRequest::delete(&path_of(&name))).await?;
        }
        report(None, &name, "removed")?;
    }
    if has_mail {
        warnings::warn(
            WarningCode::Crontab,
            "MAILTO has no effect; jobs keep their output, and a webhook can report failures",
        );
    }
    if client.json {
        output::json(&json!({"items": items, "errors": errors, "dry_run": flags.dry_run}))?;
    } else if !flags.dry_run && items.iter().any(|item| item["result"] == "created") {
        crate::notes::print("remove the imported lines from the crontab, or they run twice");
    }
    Ok(if errors.is_empty() { Exit::Ok } else { Exit::Error })
}

fn path_of(name: &str) -> String {
    format!("{SCHEDULES}/{}", encoded(name))
}

/// The name of each valid line by its number. Lines with equal commands keep the schedules that have their times, then take other
/// earlier ones, then new names. `earlier` has times by name, and is left with the schedules that no line has.
fn take_names(
    prefix: &str,
    entries: &[(usize, Result<Entry, String>)],
    earlier: &mut BTreeMap<String, String>,
) -> BTreeMap<usize, String> {
    let mut lines_of = BTreeMap::<_, Vec<_>>::new();
    for (line, entry) in entries.iter().filter_map(|(line, entry)| Some((*line, entry.as_ref().ok()?))) {
        lines_of.entry(entry.command.trim_end()).or_default().push((line, &entry.cron));
    }
    let (mut names, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for (command, mut lines) in lines_of {
        let mut free: Vec<String> = names_of(prefix, command)
            .filter(|name| !taken.contains(name))
            .take(lines.len() + NAME_GAPS)
            .collect();
        free.sort_by_key(|name| !earlier.contains_key(name));
        let mut chosen = Vec::new();
        lines.retain(|(line, cron)| {
            let same = free.iter().position(|name| earlier.get(name) == Some(cron));
            chosen.extend(same.map(|index| (*line, free.remove(index))));
            same.is_none()
        });
        for (line, name) in chosen.into_iter().chain(lines.iter().map(|(line, _)| *line).zip(free)) {
            earlier.remove(&name);
            taken.insert(name.clone());
            names.insert(line, name);
        }
    }
    names
}

/// The names `PREFIX.PROGRAM-SUM` for a command. They depend on nothing else, so a line keeps its schedule when it moves or gets other times.
fn names_of(prefix: &str, command: &str) -> impl Iterator<Item = String> {
    let mut programs =
        command.split(['&', ';']).filter_map(|part| part.split_whitespace().find(|word| !word.contains('=')));
    let program =
        programs.find(|word| !matches!(*word, "cd" | "." | "source" | "test" | "[" | "[[")).unwrap_or("job");
    let stem = Path::new(program).file_stem().unwrap_or_default().to_string_lossy();
    let stem: String =
        stem.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).take(PROGRAM_CHARS).collect();
    let hash = |text: &str| http_service::secret::hash_text(text.as_bytes());
    let sums = std::iter::successors(Some(hash(command)), move |sum| Some(hash(sum)));
    sums.map(move |sum| format!("{prefix}.{stem}-{sum:.SUM_DIGITS$}"))
}

/// Creates or updates the schedule of a line, and says which. The inner error concerns only this line.
async fn store(
    client: &Client,
    flags: &ImportFlags,
    name: &str,
    entry: &Entry,
) -> Result<Result<&'static str, String>, Failure> {
    let path = path_of(name);
    let stored = match client.get::<Value>(&path).await {
        Err(error) if batch::is_unknown(&error) => None,
        answer => Some(answer?),
    };
    let mut wanted = match definition(flags, entry, stored.clone()) {
        Ok(wanted) if Some(&wanted) == stored.as_ref() => return Ok(Ok("unchanged")),
        Ok(wanted) => wanted,
        Err(why) => return Ok(Err(why)),
    };
    if !flags.dry_run {
        (wanted["paused"], wanted["paused_until"]) = (Value::Null, Value::Null);
        match client_fields::send_as(client, || ApiRequest::put(&path), wanted).await {
            Ok(Schedule { warning: Some(warning), .. }) => {
                warnings::warn(WarningCode::Unsatisfiable, format!("{name}: {warning}"))
            }
            Ok(_) => {}
            Err(error) if matches!(error.kind(), Some(ProblemKind::Invalid | ProblemKind::Forbidden)) => {
                return Ok(Err(error.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Ok(if stored.is_some() { "updated" } else { "created" }))
}

/// What a crontab cannot say, such as a webhook or a time limit, stays as it is stored.
fn definition(flags: &ImportFlags, entry: &Entry, stored: Option<Value>) -> Result<Value, String> {
    let new = || json!({"catch_up": "none", "job": {"max_attempts": 1, "user": client_fields::user()}});
    let mut schedule = stored.unwrap_or_else(new);
    let named = entry.variables.get("CRON_TZ").filter(|zone| !zone.is_empty()).or(flags.timezone.as_ref());
    let had_variable = schedule["job"]["env"]["CRON_TZ"].as_str().is_some_and(|zone| !zone.is_empty());
    let zone = match named.map(String::as_str).or(schedule["timezone"].as_str().filter(|_| !had_variable)) {
        Some(zone) => zone.parse::<Zone>().map_err(|error| format!("invalid time zone: {error}"))?,
        None => Zone::named_of_machine(wall_ms())
            .ok_or("the time zone of this machine has no name; add --timezone")?,
    };
    (schedule["cron"], schedule["timezone"]) = (json!(entry.cron), json!(zone.name()));
    let home = std::env::var("HOME").unwrap_or_default();
    let mut env = BTreeMap::from([("HOME", &*home), ("PATH", "/usr/bin:/bin"), ("SHELL", "/bin/sh")]);
    env.extend(entry.variables.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    if !env["HOME"].starts_with('/') {
        return Err("HOME must be an absolute path, because the command runs there".into());
    }
    let job = &mut schedule["job"];
    (job["class"], job["payload"]) = (json!("sh"), json!(protocol::EXEC_SCRIPT));
    (job["args"], job["stdin"]) = (json!([env["SHELL"], "-c", entry.command]), json!(entry.stdin));
    (job["workdir"], job["env"]) = (json!(env["HOME"]), json!(env));
    job.as_object_mut()
        .into_iter()
        .for_each(|job| job.retain(|field, value| field != "stdin" || value != ""));
    flags.require.iter().for_each(|(header, value)| job["requires"][header] = json!(value));
    Ok(schedule)
}

/// The times of the caller's schedules of earlier imports with this prefix, by name.
async fn imported(client: &Client, prefix: &str) -> Result<BTreeMap<String, String>, Failure> {
    let caller = client.get::<Identity>("/api/v1/self").await?.name.unwrap_or_default();
    let is_imported = |name: &str| {
        let sum = name
            .rsplit_once('.')
            .filter(|(first, _)| *first == prefix)
            .and_then(|(_, rest)| rest.rsplit_once('-'));
        sum.is_some_and(|(_, sum)| {
            sum.len() == SUM_DIGITS && sum.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    };
    let all = super::read_all(client, Some(&caller)).await?;
    // The role `own` has its name before those of its schedules.
    let own = all.iter().map(|schedule| {
        let name = schedule.name.strip_prefix(&format!("{caller}:")).unwrap_or(&schedule.name);
        (name.to_string(), schedule.cron.clone())
    });
    Ok(own.filter(|(name, _)| is_imported(name)).collect())
}
