//! Items: the lines or files for each of which a job runs.

use alloc::format;
use alloc::string::{String, ToString};

use crate::job::JobSpec;
use crate::start_time::StartTime;

/// The label with the item of a job.
pub const LABEL: &str = "item";
/// The variable with the item of a job.
pub const VARIABLE: &str = "EACH";

/// A part of an item that is a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathPart {
    /// `a/b.c`
    Whole,
    /// `a/b`
    WithoutEnding,
    /// `b.c`
    Name,
    /// `a`
    Folder,
    /// `b`
    Stem,
}

impl PathPart {
    /// All parts.
    pub const ALL: [Self; 5] = [Self::Whole, Self::WithoutEnding, Self::Name, Self::Folder, Self::Stem];

    /// What stands for it between braces.
    #[must_use]
    pub fn mark(self) -> &'static str {
        ["", ".", "/", "//", "/."][self as usize]
    }

    /// What follows [`VARIABLE`] in the name of its variable.
    #[must_use]
    pub fn suffix(self) -> &'static str {
        ["", "_PATH", "_NAME", "_FOLDER", "_STEM"][self as usize]
    }

    /// This part of an item.
    #[must_use]
    pub fn of(self, item: &str) -> &str {
        let (folder, name) = item.rsplit_once('/').unwrap_or((".", item));
        // A leading point belongs to the name, as in `.profile`.
        let ending = name.rfind('.').filter(|at| *at > 0).map_or(0, |at| name.len() - at);
        match self {
            Self::Whole => item,
            Self::WithoutEnding => &item[..item.len() - ending],
            Self::Name => name,
            Self::Folder if folder.is_empty() => "/",
            Self::Folder => folder,
            Self::Stem => &name[..name.len() - ending],
        }
    }
}

/// The pattern that matches only this text.
#[must_use]
pub fn escape(text: &str) -> String {
    text.chars().flat_map(|c| "*?[{}\\".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// The text with the parts of an item, as `written` gives them, in place of their placeholders.
fn fill(text: &str, item: &str, written: impl Fn(&str) -> String) -> String {
    let mut pieces = text.split('{');
    let first = pieces.next().unwrap_or_default().to_string();
    pieces.fold(first, |filled, piece| {
        let rest = |part: PathPart| Some((part, piece.strip_prefix(part.mark())?.strip_prefix('}')?));
        match PathPart::ALL.into_iter().find_map(rest) {
            Some((part, rest)) => filled + &written(part.of(item)) + rest,
            None => filled + "{" + piece,
        }
    })
}

fn fill_pattern(pattern: &str, item: &str) -> String {
    // A comma would end an alternative, as in `{{}.a,b}`.
    let has_braces = fill(pattern, item, |_| String::new()).contains('{');
    let filled =
        fill(pattern, item, |part| if has_braces { escape(part).replace(',', "\\,") } else { escape(part) });
    // The folder of an item without one is `.`, which names of files cannot have.
    filled.trim_start_matches("./").replace("/./", "/")
}

impl JobSpec {
    /// The job of a step for one of its items. The payload stays as it is, so that no name can become code.
    #[must_use]
    pub fn for_item(&self, item: &str) -> Self {
        let mut job = self.clone();
        for text in job.args.iter_mut().chain(job.env.values_mut()).chain(job.labels.values_mut()) {
            *text = fill(text, item, ToString::to_string);
        }
        job.env.extend(
            PathPart::ALL.map(|part| (format!("{VARIABLE}{}", part.suffix()), part.of(item).to_string())),
        );
        job.labels.insert(LABEL.to_string(), item.to_string());
        let extensions = &mut job.extensions;
        // The step has waited already.
        extensions.start = extensions.start.map(|_| StartTime::After(0));
        if let Some(step) = &mut extensions.step {
            step.item = Some(item.to_string());
            let needed = step.needs.iter_mut().filter_map(|source| source.pattern.as_mut());
            needed.chain(&mut extensions.outputs).for_each(|pattern| *pattern = fill_pattern(pattern, item));
        }
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_is_neither_a_pattern_nor_a_placeholder() {
        assert_eq!(fill("{x} {/.}-{//} {{}}", "a/{}.b", ToString::to_string), "{x} {}-a {a/{}.b}");
        assert_eq!(fill_pattern("{}.*", "a,[1]*"), r"a,\[1]\*.*");
        assert_eq!(fill_pattern("{{},log}", "a,b"), r"{a\,b,log}");
        assert_eq!(fill_pattern("{//}/{/.}.png", "a.svg"), "a.png");
    }
}
