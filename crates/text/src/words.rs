//! Counts, and texts that must fit.

use alloc::format;
use alloc::string::{String, ToString};
use core::borrow::Borrow;

/// Formats a number with commas between thousands.
#[must_use]
pub fn count(number: impl Borrow<u64>) -> String {
    match *number.borrow() {
        small @ 0..1_000 => small.to_string(),
        large => format!("{},{:03}", count(large / 1_000), large % 1_000),
    }
}

/// `1 job`, `2 jobs`.
#[must_use]
pub fn counted(number: impl Borrow<u64>, noun: &str) -> String {
    let number = *number.borrow();
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// The longest beginning of a text that has at most so many bytes.
#[must_use]
pub fn truncated(text: &str, most_bytes: usize) -> &str {
    (0..=most_bytes.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Quotes a word for a POSIX shell.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        String::from(word)
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_singular_and_no_character_is_split() {
        assert_eq!(
            [0, 1, 1_002_030].map(|nodes| counted(nodes, "node")),
            ["0 nodes", "1 node", "1,002,030 nodes"]
        );
        assert_eq!([0, 2, 3, 9].map(|bytes| truncated("añb", bytes)), ["", "a", "añ", "añb"]);
    }
}
