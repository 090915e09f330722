//! Puts references to variables in the place of placeholders in a shell script, so that no line of a list becomes part of it.
//!
//! ```text
//!   cp {} "out/$(basename {} .ppm).png"   becomes   cp "${EACH}" "out/$(basename "${EACH}" .ppm).png"
//! ```
//!
//! Follows the quotes, substitutions, comments and here-documents of POSIX shells and bash. A mistake can split a word or leave a
//! name in a text, but runs nothing: a shell does not interpret what a variable holds. Where another program would (`sh -c`, `eval`,
//! `ssh`), or where no variable is replaced (a quoted here-document), the placeholder is refused.

use super::evaluators::SimpleCommand;
use super::placeholders::Placeholders;

/// Deepest nesting of substitutions and parentheses.
pub(super) const DEPTH: usize = 100;

/// Why a placeholder cannot be a reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// This program would run it as code.
    Code(String),
    /// The shell computes with what stands there, and runs commands in it.
    Arithmetic,
    /// A here-document whose end is quoted.
    QuotedDocument,
    /// The script has more than [`DEPTH`] levels.
    TooDeep,
}

/// What in a script makes the choice of its shell matter.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Syntax {
    pub(super) has_pipe: bool,
    pub(super) sets_pipefail: bool,
    /// The first thing that bash knows and a POSIX shell does not.
    pub(super) of_bash: Option<&'static str>,
}

/// What ends a list of commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Script,
    /// Of a substitution or a subshell.
    Parenthesis,
    Backquote,
}

/// A here-document whose text follows at the next line.
struct Document {
    end: String,
    is_quoted: bool,
    may_be_indented: bool,
}

/// The script with references in place of its placeholders.
pub(super) fn with_references(script: &str, placeholders: &Placeholders) -> Result<String, Refusal> {
    let filler = Filler::read(script, placeholders);
    filler.refusal.map_or(Ok(filler.filled), Err)
}

/// Reads the script of a pipeline's step.
pub(super) fn syntax(script: &str) -> Syntax {
    Filler::read(script, &Placeholders::of_step()).syntax
}

/// The programs that the commands of a script name, in their order.
pub fn programs(script: &str) -> Vec<String> {
    Filler::read(script, &Placeholders::of_step()).programs
}

struct Filler<'a> {
    rest: &'a str,
    filled: String,
    placeholders: &'a Placeholders,
    documents: Vec<Document>,
    /// A program on this line that runs what it reads, such as a here-document.
    reader: Option<String>,
    refusal: Option<Refusal>,
    syntax: Syntax,
    programs: Vec<String>,
    depth: usize,
}

impl<'a> Filler<'a> {
    fn read(script: &'a str, placeholders: &'a Placeholders) -> Self {
        let mut filler = Self {
            rest: script,
            filled: String::new(),
            placeholders,
            documents: Vec::new(),
            reader: None,
            refusal: None,
            syntax: Syntax::default(),
            programs: Vec::new(),
            depth: 0,
        };
        while !filler.rest.is_empty() {
            filler.list(End::Script);
            // A surplus parenthesis: the shell will report it.
            filler.copy(1);
        }
        filler
    }

    /// Reads one level deeper, or gives up on the script before the stack overflows.
    fn nested(&mut self, read: impl FnOnce(&mut Self)) {
        if self.depth == DEPTH {
            self.refuse(Refusal::TooDeep);
            self.rest = "";
            return;
        }
        self.depth += 1;
        read(self);
        self.depth -= 1;
    }

    /// Notes the one of these operators of bash that stands here.
    fn note_bash(&mut self, operators: &[&'static str]) {
        let found = operators.iter().copied().find(|operator| self.begins(operator));
        self.syntax.of_bash = self.syntax.of_bash.or(found);
    }

    /// Copies this number of characters.
    fn copy(&mut self, count: usize) {
        let length = self.rest.chars().take(count).map(char::len_utf8).sum();
        let (copied, rest) = self.rest.split_at(length);
        self.filled.push_str(copied);
        self.rest = rest;
    }

    fn begins(&self, text: &str) -> bool {
        self.rest.starts_with(text)
    }

    fn refuse(&mut self, refusal: Refusal) {
        self.refusal.get_or_insert(refusal);
    }

    /// The variable of a placeholder that stands here. Skips the placeholder.
    fn placeholder(&mut self) -> Option<String> {
        let (length, index) = self.placeholders.at(&self.filled, self.rest)?;
        self.rest = &self.rest[length..];
        Some(self.placeholders.variable(index))
    }

    /// Reads commands up to `end`, which stays unread.
    fn list(&mut self, end: End) {
        let mut command = SimpleCommand::default();
        let mut open_cases = 0_usize;
        while let Some(c) = self.rest.chars().next() {
            self.note_bash(&["&>", "|&", "<(", ">(", "<<<"]);
            match c {
                '`' if end == End::Backquote => break,
                ')' if end == End::Parenthesis && open_cases == 0 => break,
                '\n' | ';' | '&' | ')' | '|' => {
                    self.check(&command);
                    let is_pipe = c == '|' && !self.begins("||");
                    self.syntax.has_pipe |= is_pipe && !(open_cases > 0 && self.is_case_pattern());
                    command = if is_pipe { command.piped() } else { SimpleCommand::default() };
                    self.copy(if self.begins("||") || self.begins("&&") || self.begins("|&") {
                        2
                    } else {
                        1
                    });
                    if c == '\n' {
                        self.read_documents();
                    }
                }
                '#' => self.comment(end),
                '(' if self.begins("((") && self.is_arithmetic() => {
                    self.note_bash(&["(("]);
                    self.arithmetic(2);
                }
                '(' => {
                    if self.filled.ends_with('=') {
                        self.syntax.of_bash.get_or_insert("=(");
                    }
                    self.group(1);
                    // The name of a function stood before it, and its commands follow.
                    command = SimpleCommand::default();
                }
                '<' | '>' if self.rest[1..].starts_with('(') => self.group(2),
                '<' if self.begins("<<") && !self.begins("<<<") => self.document(),
                '<' | '>' => {
                    let follows_number = self.filled.ends_with(|c: char| c.is_ascii_digit());
                    command.redirect(self.begins("<<<"), follows_number);
                    self.copy(self.rest.chars().take_while(|c| "<>&|".contains(*c)).count());
                }
                _ if c.is_ascii_whitespace() => self.copy(1),
                _ => {
                    let word = self.word(end);
                    match word.as_str() {
                        "case" => open_cases += 1,
                        "esac" => open_cases = open_cases.saturating_sub(1),
                        _ => {}
                    }
                    command.push(word);
                }
            }
        }
        self.check(&command);
    }

    /// Whether the bar that stands here separates the patterns of a `case`.
    fn is_case_pattern(&self) -> bool {
        self.rest.chars().find(|c| "();\n".contains(*c)) == Some(')')
    }

    /// The commands between parentheses, which open after `opening` characters.
    fn group(&mut self, opening: usize) {
        self.copy(opening);
        self.nested(|this| this.list(End::Parenthesis));
        self.copy(1);
    }

    /// Refuses what a whole command makes of its placeholders.
    fn check(&mut self, command: &SimpleCommand) {
        if let Some(refusal) = command.refusal() {
            self.refuse(refusal);
        }
        self.programs.extend(command.program().cloned());
        self.syntax.sets_pipefail |= command.sets_pipefail();
        self.syntax.of_bash = self.syntax.of_bash.or(command.of_bash());
        if let Some(reader) = command.reads_code() {
            self.reader = Some(reader.to_string());
        }
    }

    /// Copies a comment, in which nothing is replaced.
    fn comment(&mut self, end: End) {
        let is_over = |c: char| c == '\n' || (c == '`' && end == End::Backquote);
        self.copy(self.rest.chars().take_while(|c| !is_over(*c)).count());
    }

    /// Reads a word and returns it without its quotes. [`SimpleCommand::MARK`] stands for each placeholder.
    fn word(&mut self, end: End) -> String {
        let mut word = String::new();
        while let Some(c) = self.rest.chars().next() {
            if let Some(variable) = self.placeholder() {
                self.filled.push_str(&format!("\"${{{variable}}}\""));
                word.push(SimpleCommand::MARK);
                continue;
            }
            match c {
                _ if c.is_ascii_whitespace() || ";&|<>()".contains(c) => break,
                '`' if end == End::Backquote => break,
                '\\' => {
                    word.extend(self.rest.chars().nth(1));
                    self.copy(2);
                }
                '\'' => self.single_quotes(&mut word, "'"),
                '$' if self.begins("$'") => {
                    self.note_bash(&["$'"]);
                    self.single_quotes(&mut word, "$'");
                }
                '"' => self.quotes(&mut word, end),
                '$' | '`' => self.expansion(&mut word, false, end),
                _ => {
                    if c == '{' && is_brace_expansion(self.rest) {
                        self.syntax.of_bash.get_or_insert("{a,b} and {1..3}");
                    }
                    word.push(c);
                    self.copy(1);
                }
            }
        }
        word
    }

    /// A text with its double quotes.
    fn quotes(&mut self, word: &mut String, end: End) {
        self.copy(1);
        self.double_quotes(word, |rest| rest.starts_with('"'), end);
        self.copy(1);
    }

    /// Text between single quotes, in which no variable is replaced: the quotes end before a reference and open again behind it.
    fn single_quotes(&mut self, word: &mut String, opening: &str) {
        self.copy(opening.len());
        while let Some(c) = self.rest.chars().next() {
            if let Some(variable) = self.placeholder() {
                self.filled.push_str(&format!("'\"${{{variable}}}\"{opening}"));
                word.push(SimpleCommand::MARK);
                continue;
            }
            let is_escaped = opening == "$'" && c == '\\';
            self.copy(if is_escaped { 2 } else { 1 });
            if c == '\'' {
                return;
            }
            word.push(c);
        }
    }

    /// Text in which variables are replaced but no words are split, up to its end, which stays unread.
    fn double_quotes(&mut self, word: &mut String, is_end: impl Fn(&str) -> bool, end: End) {
        while let Some(c) = self.rest.chars().next().filter(|_| !is_end(self.rest)) {
            if let Some(variable) = self.placeholder() {
                self.filled.push_str(&format!("${{{variable}}}"));
                word.push(SimpleCommand::MARK);
                continue;
            }
            match c {
                '\\' => {
                    word.extend(self.rest.chars().nth(1));
                    self.copy(2);
                }
                // The end of the surrounding substitution: the quotes are not closed, which the shell will report.
                '`' if end == End::Backquote => return,
                '$' | '`' => self.expansion(word, true, end),
                _ => {
                    word.push(c);
                    self.copy(1);
                }
            }
        }
    }

    /// A substitution, or a parameter with its operators.
    fn expansion(&mut self, word: &mut String, is_quoted: bool, end: End) {
        if self.begins("$((") && self.is_arithmetic() {
            return self.arithmetic(3);
        }
        let (opening, inner) = if self.begins("$(") { (2, End::Parenthesis) } else { (1, End::Backquote) };
        if self.begins("$(") || self.begins("`") {
            self.copy(opening);
            let documents = std::mem::take(&mut self.documents);
            self.nested(|this| this.list(inner));
            self.documents = documents;
            self.copy(1);
            // Its output is unknown.
            word.push('?');
        } else if self.begins("${") {
            self.copy(2);
            let is_end = |rest: &str| rest.starts_with('}');
            word.push('$');
            self.nested(|this| match is_quoted {
                true => this.double_quotes(word, is_end, end),
                false => this.parameter(word, end),
            });
            self.copy(1);
        } else {
            word.push('$');
            self.copy(1);
        }
    }

    /// The inside of `${…}` outside quotes: quotes may stand in it.
    fn parameter(&mut self, word: &mut String, end: End) {
        while let Some(c) = self.rest.chars().next().filter(|c| *c != '}') {
            if let Some(variable) = self.placeholder() {
                self.filled.push_str(&format!("\"${{{variable}}}\""));
                word.push(SimpleCommand::MARK);
                continue;
            }
            match c {
                '\\' => self.copy(2),
                '\'' => self.single_quotes(word, "'"),
                '"' => self.quotes(word, end),
                '$' | '`' => self.expansion(word, false, end),
                _ => {
                    word.push(c);
                    self.copy(1);
                }
            }
        }
    }

    /// Returns true if the parentheses that open here are closed together, as those of a calculation are.
    fn is_arithmetic(&self) -> bool {
        let (mut depth, mut chars) = (0_usize, self.rest.trim_start_matches('$').chars().peekable());
        while let Some(c) = chars.next() {
            match c {
                '(' => depth += 1,
                ')' if depth == 2 => return chars.peek() == Some(&')'),
                ')' => depth = depth.saturating_sub(1),
                _ => {}
            }
        }
        false
    }

    /// Copies a calculation. A shell runs commands that stand in an index there, even if they come from a variable.
    fn arithmetic(&mut self, opening: usize) {
        self.copy(opening);
        let mut depth = 2_usize;
        while depth > 0 && !self.rest.is_empty() {
            if self.placeholder().is_some() {
                self.refuse(Refusal::Arithmetic);
                continue;
            }
            match self.rest.chars().next() {
                Some('(') => depth += 1,
                Some(')') => depth -= 1,
                _ => {}
            }
            self.copy(1);
        }
    }

    /// Notes a here-document, whose text begins at the next line.
    fn document(&mut self) {
        self.copy(2);
        let may_be_indented = self.begins("-");
        self.copy(usize::from(may_be_indented));
        self.copy(self.rest.chars().take_while(|c| matches!(c, ' ' | '\t')).count());
        let is_part = |c: &char| !c.is_ascii_whitespace() && !";&|<>()`".contains(*c);
        let word: String = self.rest.chars().take_while(is_part).collect();
        self.copy(word.chars().count());
        let end: String = word.chars().filter(|c| !"'\"\\".contains(*c)).collect();
        self.documents.push(Document { is_quoted: end != word, end, may_be_indented });
    }

    fn read_documents(&mut self) {
        let reader = self.reader.take();
        for document in std::mem::take(&mut self.documents) {
            let mut text = String::new();
            while !self.rest.is_empty() {
                let line = self.rest.lines().next().unwrap_or_default();
                let is_end = match document.may_be_indented {
                    true => line.trim_start_matches('\t') == document.end,
                    false => line == document.end,
                };
                if is_end {
                    self.copy(line.chars().count() + 1);
                    break;
                }
                if document.is_quoted {
                    self.quoted_line(self.rest.len() - line.len());
                } else {
                    self.double_quotes(&mut text, |rest| rest.starts_with('\n'), End::Script);
                }
                self.copy(1);
            }
            if let Some(reader) = reader.as_ref().filter(|_| text.contains(SimpleCommand::MARK)) {
                self.refuse(Refusal::Code(reader.clone()));
            }
        }
    }

    /// Copies the rest of a line in which no variable is replaced. `left` bytes follow it.
    fn quoted_line(&mut self, left: usize) {
        while self.rest.len() > left {
            if self.placeholder().is_some() {
                self.refuse(Refusal::QuotedDocument);
            } else {
                self.copy(1);
            }
        }
    }
}

/// Whether bash makes several words of the braces that this text begins with.
fn is_brace_expansion(text: &str) -> bool {
    let inside = &text[1..];
    let Some(end) = inside.find(|c: char| c.is_ascii_whitespace() || "{}'\"".contains(c)) else {
        return false;
    };
    inside[end..].starts_with('}') && (inside[..end].contains(',') || inside[..end].contains(".."))
}
