//! The token file. A line is `NAME ROLE TOKEN`, or a token alone, which has all rights. Errors never quote a line: it has a secret.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use icu_normalizer::ComposingNormalizerBorrowed;
use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};
use sha2::{Digest as _, Sha256};

use crate::reloaded::{Reloaded, texts_of};
use crate::role::Role;
use crate::token::{NONCE_BYTES, PROOF_BYTES, TOKEN_LEAST_BYTES, TOKEN_MOST_BYTES, Token};

/// Most tokens in a file.
const TOKENS: usize = 1_000;
/// Most tokens without a name: the old and the new one, while it is being changed.
const UNNAMED_TOKENS: usize = 2;
const NAME_BYTES: usize = 64;
const LINE_FORM: &str = "a line is NAME ROLE TOKEN with spaces between them, or a token alone";

/// The tokens that a process accepts.
#[derive(Debug)]
pub struct TokenList {
    /// By the hash of their text, so that the time of a search says nothing about the text.
    tokens: BTreeMap<[u8; 32], Token>,
    /// The one that is sent to others: the first with the role `admin`, or else the first.
    own: Token,
    /// Whether some token has the role `own`.
    pub(crate) has_private: bool,
    own_names: Arc<BTreeSet<String>>,
    pub(crate) all_names: Arc<BTreeSet<String>>,
}

impl TokenList {
    /// Reads the file of a server, which reads it again when it changes.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn of_server(file: &Path) -> Result<Reloaded<Self>, String> {
        Reloaded::read(&[file], |files, texts| match Self::of_file(files, texts)? {
            list if list.own.role() == Role::Admin => Ok(list),
            _ => Err(format!(
                "{}: no token has the role admin, which processes need to call each other",
                files[0].display()
            )),
        })
    }

    /// Reads the token that a client sends.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn of_client(file: &Path) -> Result<Token, String> {
        let files = [file.to_path_buf()];
        Ok(Self::of_file(&files, &texts_of(&files)?)?.own)
    }

    fn of_file(files: &[PathBuf], texts: &[String]) -> Result<Self, String> {
        Self::parse(&texts[0]).map_err(|why| format!("{}: {why}", files[0].display()))
    }

    fn parse(text: &str) -> Result<Self, String> {
        // The only token of a file may begin with `#`.
        let only = Token::new(text.trim(), None, Role::Admin).filter(|token| token.text().starts_with('#'));
        let mut listed = Vec::from_iter(only.map(|token| (1, token)));
        for (number, line) in (1..).zip(text.lines()) {
            listed.extend(
                parse_line(line).map_err(|why| format!("line {number}: {why}"))?.map(|token| (number, token)),
            );
            if listed.len() > TOKENS {
                return Err(format!("it has more than {TOKENS} tokens"));
            }
        }
        if listed.iter().filter(|(_, token)| token.name().is_none()).count() > UNNAMED_TOKENS {
            return Err(format!("it has more than {UNNAMED_TOKENS} tokens without a name: {LINE_FORM}"));
        }
        let own = listed.iter().find(|(_, token)| token.role() == Role::Admin).or(listed.first());
        let own = own.ok_or_else(|| format!("it has no token: {}", token_form()))?.1.clone();
        let mut tokens = BTreeMap::new();
        for (number, token) in &listed {
            let earlier = tokens.insert(Sha256::digest(token.text()).into(), token.clone());
            if earlier.is_some_and(|earlier| (earlier.name(), earlier.role()) != (token.name(), token.role()))
            {
                return Err(format!("line {number}: an earlier line has the same token"));
            }
        }
        let names_with =
            |role| tokens.values().filter(move |token| token.role() == role).filter_map(Token::name);
        let mut own_names: BTreeSet<String> = names_with(Role::Own).map(String::from).collect();
        let has_private = !own_names.is_empty();
        for name in names_with(Role::Submit).chain(names_with(Role::Admin)) {
            own_names.remove(name);
        }
        let all_names = Arc::new(tokens.values().filter_map(Token::name).map(String::from).collect());
        Ok(Self { tokens, own, has_private, own_names: Arc::new(own_names), all_names })
    }

    /// The names whose highest role is `own`.
    #[must_use]
    pub fn own_names(&self) -> Arc<BTreeSet<String>> {
        Arc::clone(&self.own_names)
    }

    /// The token that this process sends to others.
    #[must_use]
    pub fn own(&self) -> &Token {
        &self.own
    }

    /// The names of the tokens that have one.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.tokens.values().filter_map(Token::name)
    }

    pub(crate) fn len(&self) -> usize {
        self.tokens.len()
    }

    pub(crate) fn find(&self, given: &[u8]) -> Option<&Token> {
        self.tokens.get(&<[u8; 32]>::from(Sha256::digest(given)))
    }

    pub(crate) fn has_signed(&self, given: &crate::token::attempt::AttemptToken) -> bool {
        self.tokens.values().any(|token| given.is_signed_by(token))
    }

    pub(crate) fn has_proved(&self, claim: &str, proof: &[u8; NONCE_BYTES + PROOF_BYTES]) -> bool {
        self.tokens.values().any(|token| token.role() == Role::Admin && token.has_proved(claim, proof))
    }

    /// The highest role of the tokens with this name.
    pub(crate) fn role_of(&self, name: &str) -> Option<Role> {
        let has = |role: &Role| {
            self.tokens.values().any(|token| token.name() == Some(name) && token.role() == *role)
        };
        [Role::Admin, Role::Submit, Role::Own, Role::Read].into_iter().find(has)
    }

    /// The text of the token that a session mark stands for, if one of these has made the mark and it has not expired.
    pub(crate) fn of_mark(&self, mark: &str, now_s: u64) -> Option<Vec<u8>> {
        self.tokens.values().find_map(|token| token.open_mark(mark, now_s))
    }
}

fn token_form() -> String {
    format!(
        "a token must be {TOKEN_LEAST_BYTES} to {TOKEN_MOST_BYTES} printable characters without spaces: head -c 32 /dev/urandom | base64"
    )
}

/// Returns `None` for an empty line or a comment.
fn parse_line(line: &str) -> Result<Option<Token>, String> {
    let is_before_comment = |(at, word): &(usize, &str)| *at == 2 || !word.starts_with('#');
    let words: Vec<&str> =
        line.split_whitespace().enumerate().take_while(is_before_comment).map(|(_, word)| word).collect();
    // A row of a spreadsheet would otherwise be one long token with all rights.
    let is_row = |text: &str| {
        text.split([',', ';', ':', '|']).any(|cell| Role::parse(cell.trim_matches('"')).is_some())
    };
    let (text, name, role) = match words[..] {
        [] => return Ok(None),
        [text] if !is_row(text) => (text, None, Role::Admin),
        [name, role, text] => {
            (text, Some(name), Role::parse(role).ok_or("the second word must be read, own, submit or admin")?)
        }
        _ => return Err(LINE_FORM.to_string()),
    };
    let name = name.map(parse_name).transpose()?;
    Token::new(text, name.as_deref(), role).map(Some).ok_or_else(token_form)
}

/// Joins accents with their letters, as keyboards type them: both forms of `ü` are one owner of jobs.
///
/// # Errors
/// What a name must look like.
pub fn parse_name(word: &str) -> Result<Cow<'_, str>, String> {
    let is_plain = |c: char| c.is_alphanumeric() || "._-@".contains(c);
    // winbind writes them between a domain and a name.
    let is_separator = |c: char| "+\\".contains(c);
    // Some marks have no joined form, as in Hindi and Thai.
    let is_mark =
        |c: char| GeneralCategoryGroup::Mark.contains(CodePointMapData::<GeneralCategory>::new().get(c));
    // Stored jobs have plain names as they are written.
    let name = if word.chars().all(|c| is_plain(c) || is_separator(c)) {
        word.into()
    } else {
        ComposingNormalizerBorrowed::new_nfc().normalize(word)
    };
    if name.len() > NAME_BYTES
        || !name.starts_with(is_plain)
        || !name.chars().all(|c| is_plain(c) || is_separator(c) || is_mark(c))
    {
        return Err(format!("a name has up to {NAME_BYTES} bytes of letters, digits and . _ - @ + \\"));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "0123456789abcdef0123456789abcdef";
    const B: &str = "1123456789abcdef0123456789abcdef";

    fn holder(list: &TokenList, text: &str) -> Option<(Option<String>, Role)> {
        list.find(text.as_bytes()).map(|token| (token.name().map(String::from), token.role()))
    }

    #[test]
    fn a_token_alone_has_all_rights_and_is_only_itself() {
        for text in [A, &format!("#{A}")] {
            let list = TokenList::parse(&format!(" {text}\n")).unwrap();
            assert_eq!(holder(&list, text), Some((None, Role::Admin)));
            for wrong in [&text[1..], &format!("{text}0"), "", &text.to_uppercase()] {
                assert_eq!(holder(&list, wrong), None, "{wrong}");
            }
        }
    }

    #[test]
    fn of_two_tokens_both_are_accepted_and_the_first_is_sent() {
        let both = TokenList::parse(&format!("{B}\r\n\n {A}\n")).unwrap();
        assert!(holder(&both, A).is_some() && both.own().text() == B);
        let mark = both.own().session_mark(None, 1_000).unwrap();
        assert!(TokenList::parse(&format!("{A}\n{B}")).unwrap().of_mark(&mark, 999).is_some());
        let without = TokenList::parse(&format!("{A}\n#{B}")).unwrap();
        assert!(without.of_mark(&mark, 999).is_none() && without.len() == 1, "logins end with their token");
    }

    #[test]
    fn lines_give_names_and_roles_and_the_first_admin_is_sent() {
        let list =
            TokenList::parse(&format!("# name role token\njiří\tSubmit\t{A} # laptop\n\nops admin {B}"))
                .unwrap();
        assert_eq!(holder(&list, A), Some((Some("jiří".to_string()), Role::Submit)));
        assert_eq!(list.own().text(), B);
    }

    #[test]
    fn a_name_may_have_combining_marks_and_both_forms_of_a_letter_are_one_name() {
        for (written, name) in [("ju\u{308}rgen", "j\u{fc}rgen"), ("लक्ष्मी", "लक्ष्मी"), ("ศักดิ์", "ศักดิ์")]
        {
            let list = TokenList::parse(&format!("{written} read {A}")).unwrap();
            assert_eq!(list.own().name(), Some(name));
        }
        for wrong in ["\u{308}u", "a\u{202e}b", "a\u{200b}b"] {
            assert!(parse_name(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_fault_is_named_with_its_line_and_without_the_secret() {
        for (text, why) in [
            (String::new(), "it has no token"),
            (format!("{A}\nshort"), "line 2: a token must be 32 to 512"),
            (format!("{A}\n{B}\n{A}0"), "more than 2 tokens without a name"),
            (format!("anna;submit;{A}"), "line 1: a line is NAME ROLE TOKEN"),
            (format!("\"anna\",\"Read\",\"{A}\""), "line 1: a line is NAME ROLE TOKEN"),
            (format!("anna {A}"), "line 1: a line is NAME ROLE TOKEN"),
            (format!("anna {A} submit"), "line 1: the second word"),
            (format!("anna, submit {A}"), "line 1: a name has"),
            (format!("anna read {A}\nops admin {A}"), "line 2: an earlier line has the same token"),
            ((0..=TOKENS).map(|k| format!("n read {A}{k}\n")).collect(), "more than 1000 tokens"),
        ] {
            let said = TokenList::parse(&text).unwrap_err();
            assert!(said.contains(why) && !said.contains(A), "{said}");
        }
    }

    #[test]
    fn a_file_is_read_as_editors_save_it_and_a_server_needs_an_admin() {
        let folder = tempfile::tempdir().unwrap();
        let (file, saved) = (folder.path().join("token"), format!("\u{feff}anna submit {A}\r\n\r\n"));
        for bytes in [saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), saved.into_bytes()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(TokenList::of_client(&file).unwrap().name(), Some("anna"));
            assert!(TokenList::of_server(&file).unwrap_err().contains("no token has the role admin"));
        }
    }
}
