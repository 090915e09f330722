//! Makes the pages in `docs/reference`. A test builds each of them from the code, and fails if the file differs.
//! With `UPDATE_MANUAL=1` it writes the file instead.

use std::collections::BTreeSet;
use std::fs;

use crate::source::root;

/// A page in Markdown.
#[derive(Debug)]
pub struct Page {
    blocks: Vec<String>,
    anchors: BTreeSet<String>,
}

impl Page {
    /// A page with only its title.
    #[must_use]
    pub fn new(title: &str) -> Self {
        let mut page = Self { blocks: Vec::new(), anchors: BTreeSet::new() };
        page.heading(1, title);
        page
    }

    /// Adds a heading.
    ///
    /// # Panics
    /// If an earlier heading has the same anchor, because links could not tell them apart.
    pub fn heading(&mut self, depth: usize, title: &str) {
        assert!(self.anchors.insert(anchor(title)), "two headings have the anchor of {title:?}");
        self.blocks.push(format!("{} {title}", "#".repeat(depth)));
    }

    /// Adds Markdown, unless it is empty.
    pub fn text(&mut self, text: &str) {
        if !text.is_empty() {
            self.blocks.push(text.to_string());
        }
    }

    /// Adds a table without its empty columns, unless it has no rows.
    pub fn table<const N: usize>(&mut self, head: [&str; N], rows: &[[String; N]]) {
        if rows.is_empty() {
            return;
        }
        let mut columns: Vec<usize> = (0..N).collect();
        columns.retain(|column| rows.iter().any(|row| !row[*column].is_empty()));
        let line = |cells: [&str; N]| {
            let mut line = String::from("|");
            for column in &columns {
                line += &format!(" {} |", cells[*column].replace('|', "\\|"));
            }
            line
        };
        let mut lines = vec![line(head), line(["---"; N])];
        for row in rows {
            lines.push(line(row.each_ref().map(String::as_str)));
        }
        self.blocks.push(lines.join("\n"));
    }

    /// Compares the page with `docs/reference/NAME`, or writes it there. `source` says what it is made of.
    ///
    /// # Panics
    /// If the file is out of date.
    pub fn check(mut self, name: &str, source: &str) {
        self.text("---");
        self.text(&format!(
            "This page is generated from {source}. To change it, see [Contributing](../../CONTRIBUTING.md)."
        ));
        let made = self.blocks.join("\n\n") + "\n";
        let file = root().join("docs/reference").join(name);
        if std::env::var_os("UPDATE_MANUAL").is_some() {
            fs::write(&file, made).expect("the page can be written");
            return;
        }
        let is_current = fs::read_to_string(&file).is_ok_and(|page| page == made);
        assert!(
            is_current,
            "docs/reference/{name} is out of date: with UPDATE_MANUAL=1, this test writes it"
        );
    }
}

/// The anchor of a heading, as GitHub derives it.
fn anchor(title: &str) -> String {
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
    anchor
}

/// A link to the heading with this title, on the same page.
#[must_use]
pub fn link(text: &str, title: &str) -> String {
    format!("[{text}](#{})", anchor(title))
}

/// Converts a text of the help, in which only backquotes are markup, to Markdown.
#[must_use]
pub fn markdown(help: &str) -> String {
    let mut parts = Vec::new();
    for (at, part) in help.split('`').enumerate() {
        if at % 2 == 1 {
            parts.push(part.to_string());
        } else {
            parts.push(part.split(' ').map(word_in_markdown).collect::<Vec<_>>().join(" "));
        }
    }
    parts.join("`")
}

fn word_in_markdown(word: &str) -> String {
    let name = word.trim_end_matches([',', ';', ':', '.']);
    if name.starts_with("--") {
        return format!("`{name}`{}", &word[name.len()..]);
    }
    word.replace('*', "\\*").replace('<', "\\<")
}

/// A text of the help in Markdown, split into the columns of a table.
#[derive(Debug)]
pub struct Explanation {
    /// The text without the default.
    pub meaning: String,
    /// What stood in `[default: …]`, or nothing.
    pub default: String,
}

impl Explanation {
    /// Splits a text that may end with `[default: …]`.
    #[must_use]
    pub fn of_help(help: &str) -> Self {
        let (meaning, default) = help.split_once(" [default: ").unwrap_or((help, "]"));
        let default = default.strip_suffix(']').unwrap_or(default);
        Self { meaning: markdown(meaning), default: markdown(default) }
    }
}
