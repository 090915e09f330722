//! Parses the text of a search, such as `"connection refused" node:worker1 -retry`, into an expression of SQLite's full-text index,
//! and checks lines that are in no index.
//!
//! | Text | Lines that |
//! | --- | --- |
//! | `refused orders-db` | have both, in any case |
//! | `"connection refused"` | have these words side by side |
//! | `refus*` | have a word that begins so |
//! | `lost or requeued` | have one of them |
//! | `-retry` | do not have it |
//! | `node:w1`, `event:lost`, `level:warn`, `source:cluster` | are of this node, kind, level (or a louder one), or the ledger |
//! | `job:ID` or the id alone | are about this job |

use std::fmt::Write as _;

use protocol::JobId;

use crate::limits;
use crate::line::Line;
use crate::record::Level;

/// What lines must have. Nothing of a user's text is syntax in `with` and `without`, because every word is quoted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LineMatch {
    /// Full-text expression that lines match.
    pub(crate) with: Option<String>,
    /// Full-text expression that lines do not match.
    pub(crate) without: Option<String>,
    pub(crate) job: Option<JobId>,
    /// This level or a higher one. Only `debug` and `info`: the others are words of the index.
    pub(crate) level: Option<Level>,
    /// The same as `with`: lines meet one condition of each group.
    required: Vec<Vec<Condition>>,
    /// The same as `without`.
    excluded: Vec<Condition>,
}

/// What the index can tell of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Condition {
    /// Its message has these words side by side.
    Phrase(String),
    /// The same, but the last word may go on.
    Beginning(String),
    Tag(String),
    WarningOrError,
}

impl Condition {
    fn expression(&self) -> String {
        match self {
            Self::Phrase(text) => format!("message : {}", quoted(text)),
            Self::Beginning(text) => format!("message : {} *", quoted(text)),
            Self::Tag(tag) => format!("tags : \"{tag}\""),
            Self::WarningOrError => format!("tags : (\"{WARN_TAG}\" OR \"{ERROR_TAG}\")"),
        }
    }

    /// `message` is a result of [`spaced_words`].
    fn holds(&self, message: &str, tags: &str) -> bool {
        let has_tag = |wanted: &str| tags.split(' ').any(|tag| tag == wanted);
        match self {
            Self::Phrase(text) => message.contains(&spaced_words(text)),
            Self::Beginning(text) => message.contains(spaced_words(text).trim_end()),
            Self::Tag(tag) => has_tag(tag),
            Self::WarningOrError => has_tag(WARN_TAG) || has_tag(ERROR_TAG),
        }
    }
}

/// The words of a text in lower case, with a space on both sides of each. Unlike the index, it keeps accents.
fn spaced_words(text: &str) -> String {
    let mut spaced = String::from(" ");
    for word in text.to_lowercase().split(|c: char| !c.is_alphanumeric()) {
        if !word.is_empty() {
            spaced.push_str(word);
            spaced.push(' ');
        }
    }
    spaced
}

/// A mistake in the text of a search.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at {at}")]
pub(crate) struct BadSearch {
    what: String,
    /// Number of the character, from 1.
    at: usize,
}

/// A word of the search with its place.
struct Word<'a> {
    text: &'a str,
    /// Whether the text is only text: `"node:a"` is no filter.
    is_quoted: bool,
    is_negative: bool,
    at: usize,
}

impl Word<'_> {
    fn is_or(&self) -> bool {
        !self.is_quoted && !self.is_negative && self.text.eq_ignore_ascii_case("or")
    }
}

/// What a word means.
enum Term {
    Index(Condition),
    Job(JobId),
    /// `level:info` or `level:debug`, which most lines have.
    Level(Level),
    /// Only punctuation, which the index does not have.
    Nothing,
}

impl LineMatch {
    /// Parses the text of a search.
    pub(crate) fn parse(text: &str) -> Result<Self, BadSearch> {
        let mut found = Self::default();
        // Alternatives that the next word may belong to.
        let mut group: Vec<Condition> = Vec::new();
        let mut after_or: Option<usize> = None;
        let words = split(text)?;
        for (index, word) in words.iter().enumerate() {
            let bad = |what: &str| BadSearch { what: what.to_string(), at: word.at };
            if word.is_or() {
                if group.is_empty() || after_or.is_some() {
                    return Err(bad("\"or\" has no word before it"));
                }
                after_or = Some(word.at);
                continue;
            }
            let is_alternative = after_or.is_some() || words.get(index + 1).is_some_and(Word::is_or);
            let term = term(word)?;
            if is_alternative && (word.is_negative || !matches!(term, Term::Index(_))) {
                return Err(bad(
                    "only words, node:, event:, source:, level:warn and level:error can stand beside \"or\"",
                ));
            }
            if after_or.take().is_none() {
                found.require(&mut group);
            }
            match term {
                Term::Index(condition) if word.is_negative => found.exclude(condition),
                Term::Index(condition) => group.push(condition),
                Term::Nothing => {}
                _ if word.is_negative => return Err(bad("a job or level:info cannot be left out")),
                Term::Job(job) if found.job.is_some_and(|other| other != job) => {
                    return Err(bad("a line has one job, and this is a second"));
                }
                Term::Job(job) => found.job = Some(job),
                Term::Level(level) => found.level = found.level.max(Some(level)),
            }
        }
        if let Some(at) = after_or {
            return Err(BadSearch { what: "\"or\" has no word behind it".to_string(), at });
        }
        found.require(&mut group);
        Ok(found)
    }

    /// Reads the parameters `q`, `job`, `node` and `level`, and ignores others.
    pub(crate) fn from_parameters(pairs: &[(String, String)]) -> Result<Self, String> {
        let text = pairs.iter().rev().find(|(name, _)| name == "q").map_or("", |(_, text)| text);
        let mut matches = Self::parse(text).map_err(|error| format!("parameter q: {error}"))?;
        for (name, value) in pairs {
            let excerpt: String = value.chars().take(64).collect();
            let bad = |must: &str| format!("parameter {name}: must be {must}, this is {excerpt:?}");
            match name.as_str() {
                "job" => {
                    let job = value.parse().map_err(|_| bad("the id of a job"))?;
                    if matches.job.is_some_and(|other| other != job) {
                        return Err(bad("the job that q names"));
                    }
                    matches.job = Some(job);
                }
                "node" => matches.of_node(value),
                "level" => {
                    matches.of_level(Level::of_word(value).ok_or_else(|| bad("debug, info, warn or error"))?)
                }
                _ => {}
            }
        }
        Ok(matches)
    }

    /// Returns true if every line matches.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds a condition: lines are of this node.
    pub(crate) fn of_node(&mut self, node: &str) {
        self.require(&mut vec![Condition::Tag(node_tag(node))]);
    }

    /// Adds a condition: lines have this level or a higher one.
    pub(crate) fn of_level(&mut self, level: Level) {
        match level_term(level) {
            Term::Index(condition) => self.require(&mut vec![condition]),
            _ => self.level = self.level.max(Some(level)),
        }
    }

    /// Returns true if the log store would find this line.
    pub(crate) fn fits(&self, line: &Line, is_fact: bool) -> bool {
        let kind = &line.kind;
        if self.job.is_some_and(|job| line.job != Some(job)) || Some(kind.level) < self.level {
            return false;
        }
        if self.required.is_empty() && self.excluded.is_empty() {
            return true;
        }
        // As in the index, the id of the line's own job is no word.
        let message = spaced_words(&kind.message(Some(" ")));
        let tags = tags(kind.level, &kind.node, &kind.event, is_fact);
        let any_holds = |conditions: &[Condition]| conditions.iter().any(|one| one.holds(&message, &tags));
        self.required.iter().all(|group| any_holds(group)) && !any_holds(&self.excluded)
    }

    fn require(&mut self, alternatives: &mut Vec<Condition>) {
        if alternatives.is_empty() {
            return;
        }
        let expressions: Vec<String> = alternatives.iter().map(Condition::expression).collect();
        let one = format!("({})", expressions.join(" OR "));
        self.required.push(std::mem::take(alternatives));
        self.with =
            Some(self.with.take().map_or_else(|| one.clone(), |others| format!("{others} AND {one}")));
    }

    fn exclude(&mut self, condition: Condition) {
        let expression = condition.expression();
        self.excluded.push(condition);
        let others = self.without.take();
        self.without =
            Some(others.map_or_else(|| expression.clone(), |others| format!("{others} OR {expression}")));
    }
}

fn split(text: &str) -> Result<Vec<Word<'_>>, BadSearch> {
    let place = |byte: usize| text[..byte].chars().count() + 1;
    if text.len() > limits::SEARCH_BYTES {
        let what = format!("more than {} bytes; the text goes on", limits::SEARCH_BYTES);
        return Err(BadSearch { what, at: place(text::truncated(text, limits::SEARCH_BYTES).len()) });
    }
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        let (is_negative, body) = match rest.strip_prefix('-') {
            Some(body) if !body.starts_with(char::is_whitespace) && !body.is_empty() => (true, body),
            _ => (false, rest),
        };
        let (word, is_quoted, after) = if let Some(quoted) = body.strip_prefix('"') {
            let end = quoted.find('"').ok_or_else(|| BadSearch {
                what: "there is no end of the quote that begins".to_string(),
                at: place(text.len() - body.len()),
            })?;
            (&quoted[..end], true, &quoted[end + 1..])
        } else {
            let end = body.find(char::is_whitespace).unwrap_or(body.len());
            (&body[..end], false, &body[end..])
        };
        words.push(Word { text: word, is_quoted, is_negative, at: place(start) });
        rest = after.trim_start();
        if words.len() > limits::SEARCH_WORDS {
            let what = format!("more than {} words; the next is", limits::SEARCH_WORDS);
            return Err(BadSearch { what, at: place(start) });
        }
    }
    Ok(words)
}

fn term(word: &Word<'_>) -> Result<Term, BadSearch> {
    let bad = |what: String| BadSearch { what, at: word.at };
    if !word.is_quoted {
        if let Ok(job) = word.text.parse::<JobId>() {
            return Ok(Term::Job(job));
        }
        match word.text.split_once(':') {
            Some(("node", name)) if !name.is_empty() => {
                return Ok(Term::Index(Condition::Tag(node_tag(name))));
            }
            Some(("event", name)) if !name.is_empty() => {
                return Ok(Term::Index(Condition::Tag(event_tag(name))));
            }
            Some(("source", "cluster")) => return Ok(Term::Index(Condition::Tag(FACT_TAG.to_string()))),
            Some(("source", _)) => return Err(bad("source: must be cluster".to_string())),
            Some(("job", id)) => {
                return id.parse().map(Term::Job).map_err(|_| bad("job: needs the id of a job".to_string()));
            }
            Some(("level", name)) => {
                let level = Level::of_word(name);
                return level
                    .map(level_term)
                    .ok_or_else(|| bad("level: must be debug, info, warn or error".to_string()));
            }
            _ => {}
        }
    }
    if !word.text.contains(char::is_alphanumeric) {
        return Ok(Term::Nothing);
    }
    let beginning = word.text.strip_suffix('*').filter(|_| !word.is_quoted);
    if let Some(beginning) = beginning {
        let letters = beginning.chars().filter(|c| c.is_alphanumeric()).count();
        if letters < limits::SEARCH_PREFIX {
            return Err(bad(format!("before * there must be {} letters or more", limits::SEARCH_PREFIX)));
        }
        return Ok(Term::Index(Condition::Beginning(beginning.to_string())));
    }
    Ok(Term::Index(Condition::Phrase(word.text.to_string())))
}

fn level_term(level: Level) -> Term {
    match level {
        Level::Debug | Level::Info => Term::Level(level),
        Level::Warn => Term::Index(Condition::WarningOrError),
        Level::Error => Term::Index(Condition::Tag(ERROR_TAG.to_string())),
    }
}

/// A string of the index's language. A zero byte would end the whole expression.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\"").replace('\0', " "))
}

const WARN_TAG: &str = "lv2";
const ERROR_TAG: &str = "lv3";
const FACT_TAG: &str = "fact";
/// Marks a row that stands for further lines.
pub(crate) const GROUP_TAG: &str = "grp";

/// A name as one word of the index, whatever characters it has.
fn tag(kind: &str, name: &str) -> String {
    name.bytes().fold(kind.to_string(), |mut tag, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(tag, "{byte:02x}");
        tag
    })
}

fn node_tag(name: &str) -> String {
    tag("nd", name)
}

fn event_tag(name: &str) -> String {
    tag("ev", name)
}

/// The words of the index that a line has beside its text.
pub(crate) fn tags(level: Level, node: &str, event: &str, is_fact: bool) -> String {
    let level = match level {
        Level::Debug | Level::Info => "",
        Level::Warn => WARN_TAG,
        Level::Error => ERROR_TAG,
    };
    let fact = if is_fact { FACT_TAG } else { "" };
    // The leader's own line about this fact has another event, and the fact stands for it.
    let result = if is_fact && event == "finished" { event_tag("result") } else { String::new() };
    let received = if is_fact && event == "accepted" { event_tag("received") } else { String::new() };
    format!("{} {} {level} {fact} {result}{received}", node_tag(node), event_tag(event))
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

    fn with(text: &str) -> String {
        LineMatch::parse(text).unwrap().with.unwrap()
    }

    #[test]
    fn words_phrases_beginnings_and_alternatives_become_quoted_expressions() {
        assert_eq!(with("refused orders-db"), "(message : \"refused\") AND (message : \"orders-db\")");
        assert_eq!(with("\"a OR b\""), "(message : \"a OR b\")");
        assert_eq!(with("refus*"), "(message : \"refus\" *)");
        assert_eq!(
            with("lost or requeued w1"),
            "(message : \"lost\" OR message : \"requeued\") AND (message : \"w1\")"
        );
        assert_eq!(with("a b or c"), "(message : \"a\") AND (message : \"b\" OR message : \"c\")");
        assert_eq!(with("node:a level:warn"), "(tags : \"nd61\") AND (tags : (\"lv2\" OR \"lv3\"))");
        assert_eq!(
            with("a\"b NEAR("),
            "(message : \"a\"\"b\") AND (message : \"NEAR(\")",
            "nothing is syntax"
        );
    }

    #[test]
    fn jobs_common_levels_and_what_is_left_out_are_apart() {
        let found = LineMatch::parse(&format!("{JOB} level:info -retry -event:load")).unwrap();
        assert_eq!((found.job, found.level), (JOB.parse().ok(), Some(Level::Info)));
        assert_eq!(found.without.as_deref(), Some("message : \"retry\" OR tags : \"ev6c6f6164\""));
        assert_eq!(found.with, None);
        assert_eq!(LineMatch::parse(" -- "), Ok(LineMatch::default()), "punctuation is not in the index");
    }

    #[test]
    fn a_mistake_is_told_with_its_place() {
        for (text, told) in [
            ("grüß \"no end", "there is no end of the quote that begins at 6"),
            ("or a", "\"or\" has no word before it at 1"),
            ("a or", "\"or\" has no word behind it at 3"),
            ("a or or b", "\"or\" has no word before it at 6"),
            ("a ab*", "before * there must be 3 letters or more at 3"),
            ("level:loud", "level: must be debug, info, warn or error at 1"),
            ("x job:7", "job: needs the id of a job at 3"),
            ("source:me", "source: must be cluster at 1"),
        ] {
            assert_eq!(LineMatch::parse(text).unwrap_err().to_string(), told, "{text}");
        }
        assert!(
            LineMatch::parse(&format!("a or {JOB}")).unwrap_err().to_string().contains("beside \"or\" at 6")
        );
        assert!(LineMatch::parse(&format!("-{JOB}")).is_err());
        assert!(LineMatch::parse(&"ab ".repeat(33)).unwrap_err().to_string().ends_with("at 97"));
        assert!(LineMatch::parse(&"é".repeat(600)).is_err());
    }
}
