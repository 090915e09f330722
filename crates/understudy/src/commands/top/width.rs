//! Text in the columns of a terminal, where Chinese, Japanese and Korean characters and emoji take two, and separate accents none.

/// The columns of a character, by the main blocks of Unicode. A wrong guess only shifts the rest of its line.
fn of_char(c: char) -> usize {
    match u32::from(c) {
        0x300..=0x36f | 0x200b..=0x200f | 0x3099..=0x309a | 0xfe00..=0xfe0f => 0,
        0x1100..=0x115f | 0x2e80..=0xa4cf | 0xac00..=0xd7a3 | 0xf900..=0xfaff | 0xff01..=0xff60 => 2,
        0x1_f300..=0x1_faff | 0x2_0000..=0x3_fffd => 2,
        _ => 1,
    }
}

fn of(text: &str) -> usize {
    text.chars().map(of_char).sum()
}

/// The text in at most so many columns.
pub(super) fn cut(text: &str, columns: usize) -> String {
    if of(text) <= columns {
        return text.to_string();
    }
    let mut used = 0;
    let fits = |c: &char| {
        used += of_char(*c);
        used < columns
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

/// A line for each row, with the cells below each other.
pub(super) fn aligned(rows: &[Vec<String>]) -> Vec<String> {
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| of(cell)).max();
    let widths: Vec<usize> = (0..).map_while(widest).collect();
    let padded = |(cell, width): (&String, &usize)| format!("{cell}{}", " ".repeat(width + 2 - of(cell)));
    rows.iter().map(|row| row.iter().zip(&widths).map(padded).collect::<String>().trim_end().into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_and_separate_accents_keep_the_columns() {
        assert_eq!([cut("日本語", 6), cut("日本語", 5), cut("日本語", 4)], ["日本語", "日本…", "日…"]);
        let rows = [["日本", "a"], ["u\u{308}", "b"]].map(|row| row.map(String::from).to_vec());
        assert_eq!(aligned(&rows), ["日本  a", "u\u{308}     b"]);
    }
}
