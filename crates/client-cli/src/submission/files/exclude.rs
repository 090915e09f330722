//! The patterns of `--exclude` that a job keeps, so that they apply again when a folder is sent for a retry or a changed schedule.

use std::collections::BTreeSet;

use file_store::pattern::expand_braces;
use protocol::WarningCode;
use protocol::submit::fits_exclude;

use crate::terminal::warnings;

/// The field `exclude` of a job. Patterns that are too long for it must not keep the job from running.
pub(crate) fn to_store(patterns: &[String]) -> Vec<String> {
    if fits_exclude(patterns) {
        return patterns.to_vec();
    }
    warn_not_stored();
    Vec::new()
}

pub(crate) fn warn_not_stored() {
    let text =
        "there is no room to store the patterns of --exclude; repeat them when you send a folder again";
    warnings::warn(WarningCode::ExcludeNotStored, text);
}

/// Patterns that leave out what any of the stored lists does, followed by the new ones.
pub(crate) fn combined(stored: &BTreeSet<Vec<String>>, new: &[String]) -> Vec<String> {
    let lists: Vec<&Vec<String>> = stored.iter().filter(|list| !list.is_empty()).collect();
    let mut all = Vec::new();
    for pattern in lists.iter().copied().flatten() {
        if lists.len() == 1 {
            all.push(pattern.clone());
        } else {
            all.extend(without_negation(pattern));
        }
    }
    all.extend_from_slice(new);
    // The last pattern that matches decides, so an earlier copy means nothing.
    let mut seen = BTreeSet::new();
    all.reverse();
    all.retain(|pattern| seen.insert(pattern.clone()));
    all.reverse();
    all
}

/// One job's `!` must not take back what another job has excluded.
fn without_negation(pattern: &str) -> Vec<String> {
    let mut lines = expand_braces(pattern).unwrap_or_default();
    if !lines.iter().any(|line| line.starts_with('!')) {
        return vec![pattern.to_string()];
    }
    // Such a pattern also stands for a name that begins with `!`.
    for line in lines.iter_mut().filter(|line| line.starts_with('!')) {
        line.insert(0, '\\');
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::submission::files::inputs::exclusions;

    fn sent(stored: &[&[&str]], new: &[&str]) -> Vec<&'static str> {
        let texts = |list: &[&str]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
        let stored = stored.iter().map(|list| texts(list)).collect();
        let exclusions = exclusions(&combined(&stored, &texts(new))).unwrap();
        let mut names = vec!["a.key", "b.key", "c.csv", "!b.key"];
        names.retain(|name| !exclusions.excludes(&[], Path::new(name), false));
        names
    }

    #[test]
    fn new_patterns_follow_the_stored_ones() {
        assert_eq!(sent(&[&["*.key", "!b.key"], &[]], &[]), ["b.key", "c.csv"]);
        assert_eq!(sent(&[&["*.key", "!b.key"]], &["*.csv", "!a.key"]), ["a.key", "b.key"]);
        assert_eq!(sent(&[&["*.key", "!b.key"]], &["*.key"]), ["c.csv"]);
    }

    #[test]
    fn no_job_gets_what_it_has_excluded() {
        assert_eq!(sent(&[&["*.key"], &["*.key", "!b.key"]], &[]), ["c.csv"]);
        assert_eq!(sent(&[&["b.key"], &["c.*", "!b.key"]], &[]), ["a.key"]);
    }
}
