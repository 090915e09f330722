//! Glob patterns as shells and git write them. The `glob` crate matches; this file translates the spellings that it lacks.

use glob::{MatchOptions, Pattern};

use crate::limits::ALTERNATIVES;

/// The character classes of POSIX, for ASCII.
const CLASSES: [(&str, &str); 12] = [
    ("[:alnum:]", "0-9A-Za-z"),
    ("[:alpha:]", "A-Za-z"),
    ("[:blank:]", " \t"),
    ("[:cntrl:]", "\0-\x1f\x7f"),
    ("[:digit:]", "0-9"),
    ("[:graph:]", "\"-~!"),
    ("[:lower:]", "a-z"),
    ("[:print:]", " -~"),
    ("[:punct:]", ":-@!-/[-`{-~"),
    ("[:space:]", "\t-\r "),
    ("[:upper:]", "A-Z"),
    ("[:xdigit:]", "0-9A-Fa-f"),
];

/// A pattern for a name or a path.
#[derive(Clone, Debug)]
pub struct Glob(Pattern);

impl Glob {
    /// With `*`, `?`, `[a-z]` and `\` within a name, and `**` for any folders. An open bracket stands for itself.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let names = text.split('/').map(|name| if name == "**" { name.to_string() } else { translate(name) });
        Self(Pattern::new(&names.collect::<Vec<_>>().join("/")).unwrap_or_default())
    }

    /// With only `*` and `?`, within a name. Names such as `take[1]` are common, so patterns are tried in this way too.
    #[must_use]
    pub fn plain(text: &str) -> Self {
        Self(Pattern::new(&translate(&text.replace('\\', r"\\").replace('[', r"\["))).unwrap_or_default())
    }

    /// Whether a path matches. As for git, a dot is like any other character.
    #[must_use]
    pub fn matches(&self, path: &str) -> bool {
        self.0.matches_with(path, MatchOptions { require_literal_separator: true, ..MatchOptions::new() })
    }
}

fn translate(mut text: &str) -> String {
    let mut out = String::new();
    while let Some(first) = text.chars().next() {
        text = &text[first.len_utf8()..];
        match (first, text.chars().next()) {
            ('*', Some('*')) => {}
            ('\\', Some(escaped)) => {
                out += &Pattern::escape(&escaped.to_string());
                text = &text[escaped.len_utf8()..];
            }
            ('[', _) => {
                let (members, rest) = bracket(text).unwrap_or(("[".to_string(), text));
                out += &format!("[{members}]");
                text = rest;
            }
            _ => out.push(first),
        }
    }
    out
}

/// Reads what follows a `[`. Returns the members, and the text after the `]`.
fn bracket(text: &str) -> Option<(String, &str)> {
    let (negation, mut text) = text.strip_prefix(['!', '^']).map_or(("", text), |rest| ("!", rest));
    let mut members = String::new();
    loop {
        if let Some((name, ranges)) = CLASSES.iter().find(|(name, _)| text.starts_with(name)) {
            members += ranges;
            text = &text[name.len()..];
            continue;
        }
        let mut chars = text.chars();
        match chars.next()? {
            ']' if !members.is_empty() => return Some((format!("{negation}{members}"), chars.as_str())),
            '\\' => match chars.next()? {
                ']' => members.insert(0, ']'),
                // No name has a slash. These two ranges keep `-` and `!` from having a meaning.
                escaped @ ('-' | '!') => members += &format!("/-/{escaped}-{escaped}"),
                escaped => members.push(escaped),
            },
            member => members.push(member),
        }
        text = chars.as_str();
    }
}

/// The patterns that one with `{a,b}` stands for, as in a shell.
///
/// # Errors
/// They are too many.
pub fn expand_braces(text: &str) -> std::io::Result<Vec<String>> {
    let (mut open, mut done) = (vec![text.to_string()], Vec::new());
    while let Some(text) = open.pop() {
        match separators(&text) {
            Some(at) => {
                let (before, after) = (&text[..at[0]], &text[at[at.len() - 1] + 1..]);
                open.extend(
                    at.windows(2).map(|pair| format!("{before}{}{after}", &text[pair[0] + 1..pair[1]])),
                );
            }
            None => done.push(text),
        }
        if open.len() + done.len() > ALTERNATIVES {
            return Err(std::io::Error::other(format!(
                "its braces stand for more than {ALTERNATIVES} patterns"
            )));
        }
    }
    done.sort();
    done.dedup();
    Ok(done)
}

/// The positions of the braces and commas of the first list that closes.
fn separators(text: &str) -> Option<Vec<usize>> {
    let (mut lists, mut bytes) = (Vec::<Vec<usize>>::new(), text.bytes().enumerate());
    while let Some((at, byte)) = bytes.next() {
        match (byte, lists.last_mut()) {
            (b'\\', _) => _ = bytes.next(),
            (b'{', _) => lists.push(vec![at]),
            (b',', Some(list)) => list.push(at),
            (b'}', Some(list)) if list.len() > 1 => return Some([list, &[at][..]].concat()),
            (b'}', _) => _ = lists.pop(),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_expand_as_in_bash() {
        for text in ["a.{png,jpg}", "{a,b/{c,ü}}{,~}", "{a}", "{a,b", "x}{{a},b}"] {
            let printed = std::process::Command::new("bash").args(["-c", &format!("echo {text}")]).output();
            let printed = String::from_utf8(printed.unwrap().stdout).unwrap();
            let mut words: Vec<&str> = printed.split_whitespace().collect();
            words.sort_unstable();
            assert_eq!(expand_braces(text).unwrap(), words);
        }
        assert!(expand_braces(&"{a,b}".repeat(40)).is_err());
    }

    #[test]
    fn a_wildcard_stands_for_characters_and_an_open_bracket_for_itself() {
        for (pattern, name) in [("?ü?", "äüö"), ("[äö]", "ö"), ("a**", "a"), ("a[*", "a[1"), ("[]", "[]")]
        {
            assert!(Glob::new(pattern).matches(name), "{pattern} {name}");
        }
        assert!(Glob::plain(r"a[1]\*").matches(r"a[1]\b") && !Glob::plain("a[1]*").matches("a1"));
        assert!(!Glob::new(&format!("{}b", "*a".repeat(90))).matches(&"a".repeat(250)));
    }
}
