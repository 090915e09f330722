//! What Python prints when a program fails.

/// The module that the last line of a traceback misses. From version 3.15 on, a suggestion may follow its name.
#[must_use]
pub fn missing_module(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("ModuleNotFoundError: No module named '")?;
    Some(rest.split_once('\'')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_is_no_part_of_the_name() {
        let line = "ModuleNotFoundError: No module named 'model'. Did you mean: 'code'?";
        assert_eq!(missing_module(line), Some("model"));
    }
}
