//! The names of imported schedules, by which a later import finds them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api_types::Identity;

use super::crontab::Line;
use crate::commands::schedule::read_all;
use crate::requests::client::Client;
use crate::terminal::exit::Failure;

/// Most characters of the program in a name.
const PROGRAM_CHARS: usize = 24;
/// Hexadecimal digits of the checksum of the command in a name.
const SUM_DIGITS: usize = 6;
/// So many lines with one command may have been removed, and the others still find their schedules.
const NAME_GAPS: usize = 64;

/// The name of each valid line by its number. Lines with equal commands keep the schedules that have their times, then take other
/// earlier ones, then new names. `earlier` has times by name, and is left with the schedules that no line has.
pub(super) fn take_names(
    prefix: &str,
    lines: &[Line],
    earlier: &mut BTreeMap<String, String>,
) -> BTreeMap<usize, String> {
    let mut lines_of = BTreeMap::<_, Vec<_>>::new();
    for line in lines {
        if let Line::Command { number, entry: Ok(entry) } = line {
            lines_of.entry(entry.command.trim_end()).or_default().push((*number, &entry.cron));
        }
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

/// The times of the caller's schedules of earlier imports with this prefix, by name.
pub(super) async fn imported(client: &Client, prefix: &str) -> Result<BTreeMap<String, String>, Failure> {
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
    let all = read_all(client, Some(&caller)).await?;
    // The role `own` has its name before those of its schedules.
    let own = all.iter().map(|schedule| {
        let name = schedule.name.strip_prefix(&format!("{caller}:")).unwrap_or(&schedule.name);
        (name.to_string(), schedule.cron.clone())
    });
    Ok(own.filter(|(name, _)| is_imported(name)).collect())
}
