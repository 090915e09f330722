//! The placeholders for a line or the cells of a row, and for their parts.

use api_types::chunk::compact::{Encoding, hole};
use protocol::item::PathPart;

/// What stands for the line.
#[derive(Debug, Default)]
pub struct PlaceholderFlags {
    /// Stands in place of `{}`, or on both sides of the name of a column. Not empty.
    pub replace: Option<String>,
    /// Whether `{.}`, `{/}` and the like are replaced too.
    pub replace_parts: bool,
}

/// A part of a line: its placeholder, and the variable that holds it in a shell script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Path(PathPart),
    Number,
}

/// The parts of a path, by what stands for them in braces: alone for a line, behind the name for a column.
fn parts() -> impl Iterator<Item = (&'static str, Part)> {
    PathPart::ALL
        .into_iter()
        .map(|part| (part.mark(), Part::Path(part)))
        .filter(|(_, part)| *part != Part::LINE)
}

#[derive(Clone, Debug)]
struct Placeholder {
    text: String,
    /// The index of its column in a table.
    column: Option<usize>,
    part: Part,
}

impl Placeholder {
    /// Whether it stands between these texts. `${name}` belongs to the shell, `{{name}}` to templates and f-strings.
    fn is_at(&self, before: &str, text: &str) -> bool {
        let Some(behind) = text.strip_prefix(&self.text) else { return false };
        let is_foreign = before.ends_with('$') || (before.ends_with('{') && behind.starts_with('}'));
        !(is_foreign && self.column.is_some() && self.text.starts_with('{'))
    }
}

/// The placeholders of a submission.
#[derive(Clone, Debug)]
pub(super) struct Placeholders(Vec<Placeholder>);

impl Default for Placeholders {
    fn default() -> Self {
        Self::of(&PlaceholderFlags::default())
    }
}

impl Placeholders {
    pub(super) fn of(flags: &PlaceholderFlags) -> Self {
        let line = (flags.replace.clone().unwrap_or_else(|| "{}".to_string()), Part::LINE);
        let parts = parts().chain([("#", Part::Number)]).filter(|_| flags.replace_parts);
        let all = [line].into_iter().chain(parts.map(|(mark, part)| (format!("{{{mark}}}"), part)));
        Self(all.map(|(text, part)| Placeholder { text, column: None, part }).collect())
    }

    /// The placeholders that the cluster replaces in a step of a pipeline.
    pub(super) fn of_step() -> Self {
        let one = |part: PathPart| Placeholder {
            text: format!("{{{}}}", part.mark()),
            column: None,
            part: Part::Path(part),
        };
        Self(PathPart::ALL.map(one).into())
    }

    /// The placeholders for a table whose columns have these names.
    pub(super) fn of_columns(flags: &PlaceholderFlags, names: &[String]) -> Self {
        let (open, close) =
            flags.replace.as_deref().filter(|text| *text != "{}").map_or(("{", "}"), |text| (text, text));
        let one =
            |column, name: &str, part| Placeholder { text: format!("{open}{name}{close}"), column, part };
        let mut all = Vec::new();
        // Whole cells come first, so that a column named `No.` is not taken for a part of another.
        for (mark, part) in [("", Part::LINE)].into_iter().chain(parts().filter(|_| flags.replace_parts)) {
            all.extend(
                names
                    .iter()
                    .enumerate()
                    .map(|(index, name)| one(Some(index), &format!("{name}{mark}"), part)),
            );
        }
        all.extend(flags.replace_parts.then(|| one(None, "#", Part::Number)));
        Self(all)
    }

    pub(super) fn are_columns(&self) -> bool {
        self.0[0].column.is_some()
    }

    pub(super) fn has_braces(&self) -> bool {
        self.line().starts_with('{')
    }

    /// The placeholder for the whole line.
    pub(super) fn line(&self) -> &str {
        self.text(0)
    }

    pub(super) fn text(&self, index: usize) -> &str {
        &self.0[index].text
    }

    /// The placeholders for whole cells, in the order of the columns.
    pub(super) fn whole(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|one| one.part == Part::LINE).map(|one| one.text.as_str())
    }

    /// The length and the index of a placeholder that `text` begins with, behind the text `before`.
    pub(super) fn at(&self, before: &str, text: &str) -> Option<(usize, usize)> {
        let index = self.0.iter().position(|one| one.is_at(before, text))?;
        Some((self.text(index).len(), index))
    }

    /// The placeholders that stand in the text, in their own order.
    pub(super) fn used_in<'a>(&'a self, text: &'a str) -> impl Iterator<Item = &'a str> {
        let is_in = |one: &&Placeholder| {
            text.match_indices(&one.text).any(|(at, _)| one.is_at(&text[..at], &text[at..]))
        };
        self.0.iter().filter(is_in).map(|one| one.text.as_str())
    }

    /// For each placeholder, whether it stands in the text.
    pub(super) fn each_is_in(&self, text: &str) -> Vec<bool> {
        let used: Vec<&str> = self.used_in(text).collect();
        self.0.iter().map(|one| used.contains(&one.text.as_str())).collect()
    }

    /// Whether the cell of this column, or a part of it, stands in the text.
    pub(super) fn has_column(&self, column: usize, text: &str) -> bool {
        let is_in = self.each_is_in(text);
        self.0.iter().zip(is_in).any(|(one, is_in)| is_in && one.column == Some(column))
    }

    /// For each placeholder, how often it stands in the text at most.
    pub(super) fn counts_in(&self, text: &str) -> Vec<usize> {
        self.0.iter().map(|one| text.matches(&one.text).count()).collect()
    }

    /// Returns true if a placeholder stands in the text.
    pub(super) fn are_in(&self, text: &str) -> bool {
        self.used_in(text).next().is_some()
    }

    /// The variable that holds a part in a shell script.
    pub(super) fn variable(&self, index: usize) -> String {
        let part = match self.0[index].part {
            Part::Path(part) => part.suffix(),
            Part::Number => "_NUMBER",
        };
        match self.0[index].column {
            Some(column) => format!("EACH_{}{part}", column + 1),
            None => format!("EACH{part}"),
        }
    }

    /// What each placeholder stands for, in their order. A line is a row of one cell. Rows are counted from 1.
    pub(super) fn values(&self, cells: &[impl AsRef<str>], number: usize) -> Vec<String> {
        self.0.iter().map(|one| one.part.of(cells[one.column.unwrap_or(0)].as_ref(), number)).collect()
    }

    /// What stands for each value in a compact plan, whose rows begin with the number.
    pub(super) fn holes(&self, encoding: Encoding) -> Vec<String> {
        let of = |one: &Placeholder| match one.part {
            Part::Path(part) => hole(one.column.unwrap_or(0) + 1, part, encoding),
            Part::Number => hole(0, PathPart::Whole, encoding),
        };
        self.0.iter().map(of).collect()
    }

    /// The text with these values in place of its placeholders.
    pub(super) fn replaced(&self, text: &str, values: &[String]) -> String {
        // All placeholders that do not begin with a brace begin like the first one.
        if !text.contains('{') && !text.contains(self.line().chars().next().unwrap_or_default()) {
            return text.to_string();
        }
        let (mut filled, mut rest) = (String::with_capacity(text.len()), text);
        while let Some(c) = rest.chars().next() {
            let length = match self.at(&text[..text.len() - rest.len()], rest) {
                Some((length, index)) => {
                    filled.push_str(&values[index]);
                    length
                }
                None => {
                    filled.push(c);
                    c.len_utf8()
                }
            };
            rest = &rest[length..];
        }
        filled
    }
}

impl Part {
    const LINE: Self = Self::Path(PathPart::Whole);

    fn of(self, line: &str, number: usize) -> String {
        match self {
            Self::Path(part) => part.of(line).to_string(),
            Self::Number => number.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_path_are_those_of_gnu_parallel() {
        let all = Placeholders::of(&PlaceholderFlags { replace: None, replace_parts: true });
        let values = |line: &str| all.replaced("{}|{.}|{/}|{//}|{/.}|{#}", &all.values(&[line], 7));
        assert_eq!(values("a b/c.d/pic 0.ppm"), "a b/c.d/pic 0.ppm|a b/c.d/pic 0|pic 0.ppm|a b/c.d|pic 0|7");
        assert_eq!(values("a.b/c"), "a.b/c|a.b/c|c|a.b|c|7");
        assert_eq!(values("/x.tar.gz"), "/x.tar.gz|/x.tar|x.tar.gz|/|x.tar|7");
        assert_eq!(values(".profile"), ".profile|.profile|.profile|.|.profile|7");
    }

    #[test]
    fn only_what_was_asked_for_is_replaced() {
        let plain = Placeholders::default();
        assert_eq!(plain.replaced("${#} s/{/}/ {}", &plain.values(&["x"], 1)), "${#} s/{/}/ x");
        let other = Placeholders::of(&PlaceholderFlags { replace: Some("@@".into()), replace_parts: false });
        assert_eq!(other.replaced("d = {}; open('@@')", &other.values(&["{}"], 1)), "d = {}; open('{}')");
    }
}
