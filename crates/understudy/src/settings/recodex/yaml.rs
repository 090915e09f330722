//! Reads the part of YAML that a settings file needs. Returns each value with the dotted name of its key and its line. Values
//! stay text, and the caller converts them. So `port: 9658` and `port: "9658"` are equal, as for the original broker.

use std::collections::BTreeMap;

use client_cli::pipeline::yaml::{self, Content, Entry, Extras, Node};

/// Most values of one file. A file with more is refused.
const VALUES: usize = 1_000;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// No value, or one of YAML's words for null.
    Nothing,
    /// A text or a number as written.
    Text(String),
    /// A map. Its keys are listed by their own names.
    Map,
    /// A list with any contents.
    List,
}

impl Value {
    /// The value as it appears in messages.
    pub(super) fn description(&self) -> String {
        match self {
            Self::Nothing => "nothing".to_string(),
            Self::Text(text) => format!("{text:?}"),
            Self::Map => "a map".to_string(),
            Self::List => "a list".to_string(),
        }
    }
}

/// A value and its line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LineValue {
    /// Line number, counted from 1.
    pub(super) line: usize,
    pub(super) value: Value,
}

/// All values, including maps, by the dotted names of their keys. If a key occurs twice, the last value counts.
pub(super) fn values(text: &str) -> Result<BTreeMap<String, LineValue>, String> {
    let mut all = BTreeMap::new();
    match yaml::read(text, Extras::Ignore)
        .map_err(|error| format!("line {}: {}", error.line, error.detail))?
    {
        Some(Node { content: Content::Map(entries), .. }) => add(&mut all, "", &entries)?,
        Some(other) => {
            let found = value_of(&other).description();
            return Err(format!("line {}: must be keys with values, this is {found}", other.line));
        }
        None => {}
    }
    Ok(all)
}

/// Contents of a list get no names: no setting has a list, and an unknown key is reported with the list's own key.
fn add(all: &mut BTreeMap<String, LineValue>, prefix: &str, entries: &[Entry]) -> Result<(), String> {
    for Entry { key, value, .. } in entries {
        all.insert(format!("{prefix}{key}"), LineValue { line: value.line, value: value_of(value) });
        if all.len() > VALUES {
            return Err(format!("line {}: more than {VALUES} values", value.line));
        }
        if let Content::Map(inner) = &value.content {
            add(all, &format!("{prefix}{key}."), inner)?;
        }
    }
    Ok(())
}

fn value_of(node: &Node) -> Value {
    match &node.content {
        _ if node.is_null() => Value::Nothing,
        Content::Scalar { text, .. } => Value::Text(text.clone()),
        Content::List(_) => Value::List,
        Content::Map(_) => Value::Map,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_cli::pipeline::yaml::DEPTH;

    fn texts(text: &str) -> Vec<(String, usize, Value)> {
        let all = values(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        all.into_iter().map(|(name, entry)| (name, entry.line, entry.value)).collect()
    }

    fn one(name: &str, line: usize, text: &str) -> (String, usize, Value) {
        (name.to_string(), line, Value::Text(text.to_string()))
    }

    #[test]
    fn every_value_has_its_full_name_and_its_line() {
        let map = |name: &str, line| (name.to_string(), line, Value::Map);
        let text = "# first\na: \"*\" # any\nb:\n  c: 1\n  'd e': {f: 'x: y'}\ng: ~\n";
        let expected = [
            one("a", 2, "*"),
            map("b", 4),
            one("b.c", 4, "1"),
            map("b.d e", 5),
            one("b.d e.f", 5, "x: y"),
            ("g".to_string(), 6, Value::Nothing),
        ];
        assert_eq!(texts(text), expected);
    }

    #[test]
    fn a_value_is_what_was_written_and_the_last_of_a_key_counts() {
        assert_eq!(texts("a: 007\n"), [one("a", 1, "007")]);
        assert_eq!(texts("a: no\na: yes\n"), [one("a", 2, "yes")]);
        assert_eq!(texts("\u{feff}a: ''\n"), [one("a", 1, "")]);
        assert_eq!(texts("a: [1, [2, 3]]\nb: 4\n"), [("a".to_string(), 1, Value::List), one("b", 2, "4")]);
        assert_eq!(
            texts("a: [{b: {c: 1}}, 2]\nd: 3\n"),
            [("a".to_string(), 1, Value::List), one("d", 2, "3")]
        );
        assert_eq!(texts("---\na: 1\n---\nb: 2\n"), [one("a", 2, "1")]);
        for empty in ["", "# nothing\n", "---\n", "~\n", "{}\n"] {
            assert_eq!(texts(empty), [], "{empty:?}");
        }
    }

    #[test]
    fn what_is_no_settings_file_is_refused_with_its_line() {
        for (text, why) in [
            ("a: *\n", "line 1"),
            ("a: 1\n  b: 2\n", "line 2"),
            ("a: \"open\n", "line"),
            ("a: &x 1\nb: *x\n", "line 2: a reference"),
            ("- 1\n", "line 1: must be keys with values, this is a list"),
            ("just words\n", "line 1: must be keys with values"),
            ("[1, 2]: 3\n", "line 1: "),
        ] {
            let refusal = values(text).expect_err(text);
            assert!(refusal.contains(why), "{text:?}: {refusal}");
        }
        let deep = format!("a: {}1{}\n", "[".repeat(DEPTH + 1), "]".repeat(DEPTH + 1));
        assert!(values(&deep).is_err());
    }
}
