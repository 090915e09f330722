//! Text from other programs.

use alloc::string::String;
use alloc::vec;

/// Makes text safe for terminals and logs: control characters become visible escapes.
#[must_use]
pub fn safe(text: &str) -> String {
    text.chars().flat_map(|c| if c.is_control() { c.escape_default().collect() } else { vec![c] }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible() {
        assert_eq!(safe("a\u{1b}[2Jb\n"), "a\\u{1b}[2Jb\\n");
        assert_eq!(safe("ñ …"), "ñ …");
    }
}
