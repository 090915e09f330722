//! Text in the columns of a terminal, where Chinese, Japanese and Korean characters and emoji take two, and separate accents none.

use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The text in at most so many columns.
pub(crate) fn cut(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.to_string();
    }
    let mut used = 0;
    let fits = |c: &char| {
        used += c.width().unwrap_or(1);
        used < columns
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

fn colour_of(state: &str) -> Option<u8> {
    match state.split(' ').next()? {
        "succeeded" | "alive" => Some(32),
        "failed" | "silent" => Some(31),
        "running" => Some(36),
        "cancelled" | "scheduled" | "draining" | "stopped" | "unconfirmed" => Some(33),
        _ => None,
    }
}

/// The width of each column, in columns of the terminal.
pub(crate) fn widths(rows: &[Vec<String>]) -> Vec<usize> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width_of = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width()).max().unwrap_or(0)
    };
    (0..columns).map(width_of).collect()
}

/// Formats rows in aligned columns.
pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    coloured(rows, None)
}

/// Formats rows in aligned columns, with colours for the states in one of them.
pub(crate) fn coloured(rows: &[Vec<String>], states: Option<usize>) -> String {
    let widths = widths(rows);
    let cell = |(column, text): (usize, &String)| {
        let gap = " ".repeat(widths[column] + 2 - text.width());
        match colour_of(text).filter(|_| states == Some(column)) {
            Some(colour) => format!("\u{1b}[{colour}m{text}\u{1b}[0m{gap}"),
            None => format!("{text}{gap}"),
        }
    };
    rows.iter()
        .map(|row| format!("{}\n", row.iter().enumerate().map(cell).collect::<String>().trim_end()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_and_separate_accents_keep_the_columns() {
        assert_eq!([cut("日本語", 6), cut("日本語", 5), cut("日本語", 4)], ["日本語", "日本…", "日…"]);
        let rows = [["日本", "a"], ["u\u{308}", "b"]].map(|row| row.map(String::from).to_vec());
        assert_eq!(aligned(&rows), "日本  a\nu\u{308}     b\n");
    }
}
