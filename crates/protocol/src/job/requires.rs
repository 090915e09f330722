//! Requirements of a job for a node's capability headers.
//!
//! ```text
//!   linux        this value
//!   a100|h100    one of these (each in one of the forms above and below)
//!   8            this value, or a number that is at least this
//!   >=8          a number that is at least this
//!   *            any value at all
//! ```
//! A header of a node may have several values; one match is enough. Only whole numbers are compared, so that version
//! 3.10 is not treated as lower than 3.9.

use alloc::collections::BTreeSet;
use alloc::string::String;

/// The text is not a valid requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequirementError {
    /// An empty value.
    #[error("must not be empty, and no alternative of it either")]
    Empty,
    /// `>=` without a number.
    #[error(">= must be followed by a whole number up to 18446744073709551615")]
    NoNumber,
    /// `*` together with other values.
    #[error("* stands for any value and stands alone")]
    NotAlone,
    /// An unknown form.
    #[error("is in no known form: a value, a|b, 8 or >=8 (at least), or * (any value)")]
    Unknown,
}

/// Checks that a text is a valid requirement.
///
/// # Errors
/// The text is in none of the forms.
pub fn check(requirement: &str) -> Result<(), RequirementError> {
    if requirement.trim() == "*" {
        return Ok(());
    }
    requirement.split('|').map(str::trim).try_for_each(|alternative| {
        if alternative.is_empty() {
            Err(RequirementError::Empty)
        } else if alternative.contains('*') {
            Err(RequirementError::NotAlone)
        } else if let Some(minimum) = alternative.strip_prefix(">=") {
            number(minimum.trim()).map(drop).ok_or(RequirementError::NoNumber)
        } else if alternative.starts_with(['<', '>', '=', '!', '~']) {
            Err(RequirementError::Unknown)
        } else {
            Ok(())
        }
    })
}

/// Whether a header with these values satisfies a requirement. Without values, the node does not have the header.
#[must_use]
pub fn satisfies(requirement: &str, values: &BTreeSet<String>) -> bool {
    if requirement.trim() == "*" {
        return !values.is_empty();
    }
    requirement.split('|').map(str::trim).any(|alternative| {
        let minimum = number(alternative.strip_prefix(">=").map_or(alternative, str::trim));
        let is_enough =
            |value: &String| minimum.is_some_and(|minimum| number(value).is_some_and(|v| v >= minimum));
        values.contains(alternative) || values.iter().any(is_enough)
    })
}

fn number(text: &str) -> Option<u64> {
    // The parser would accept a sign, which is not allowed here.
    text.parse().ok().filter(|_| text.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn value_set(values: &[&str]) -> BTreeSet<String> {
        values.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_form_takes_what_it_should_and_nothing_else() {
        let table: &[(&str, &[&str], bool)] = &[
            ("linux", &["linux"], true),
            ("linux", &["Linux", "bsd"], false),
            ("linux", &[], false),
            ("windows | linux", &["linux"], true),
            ("c|d", &["a", "b"], false),
            ("*", &["anything"], true),
            (" * ", &["anything"], true),
            ("*", &[], false),
            ("8", &["8"], true),
            ("8", &["16"], true),
            ("8", &["4", "16"], true),
            ("16", &["8"], false),
            ("007", &["7"], true),
            (">=8", &["8"], true),
            (">= 9", &["8"], false),
            (">=8", &["eight"], false),
            ("none|>=8", &["9"], true),
            ("none|>=8", &["none"], true),
            ("+8", &["9"], false),
            ("3.9", &["3.10"], false),
        ];
        for (requirement, values, fits) in table {
            assert_eq!(check(requirement), Ok(()), "{requirement}");
            assert_eq!(satisfies(requirement, &value_set(values)), *fits, "{requirement} of {values:?}");
        }
    }

    #[test]
    fn what_is_in_no_form_is_refused() {
        let table = [
            ("", RequirementError::Empty),
            ("  ", RequirementError::Empty),
            ("a||b", RequirementError::Empty),
            ("a|", RequirementError::Empty),
            (">=", RequirementError::NoNumber),
            (">=x", RequirementError::NoNumber),
            (">=-1", RequirementError::NoNumber),
            (">=1.5", RequirementError::NoNumber),
            (">=18446744073709551616", RequirementError::NoNumber),
            ("a|*", RequirementError::NotAlone),
            ("a100*", RequirementError::NotAlone),
            ("<8", RequirementError::Unknown),
            (">8", RequirementError::Unknown),
            ("!=a", RequirementError::Unknown),
            ("a|~b", RequirementError::Unknown),
        ];
        for (requirement, fault) in table {
            assert_eq!(check(requirement), Err(fault), "{requirement:?}");
        }
    }
}
