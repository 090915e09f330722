//! Finds the passwords and tokens in the addresses of indexes and packages.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

/// Stands for a password in what people see.
pub(super) const HIDDEN: &str = "****";

/// The text with `****` in place of the login and the query of each address.
#[must_use]
pub fn without_credentials(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut copied = 0;
    for range in secret_ranges(text) {
        shown.push_str(&text[copied..range.start]);
        shown.push_str(HIDDEN);
        copied = range.end;
    }
    shown.push_str(&text[copied..]);
    shown
}

/// The parts that [`without_credentials`] replaces.
pub fn credentials(text: &str) -> impl Iterator<Item = &str> {
    secret_ranges(text).into_iter().map(|range| &text[range])
}

/// In ascending order.
fn secret_ranges(text: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut next = 0;
    while let Some(found) = text[next..].find("://") {
        let start = next + found + "://".len();
        let length = text[start..].find(char::is_whitespace).unwrap_or(text.len() - start);
        let address = &text[start..start + length];
        let login_length = login_length(address);
        // A token may be the name, so the whole login is secret.
        if is_secret(&address[..login_length]) {
            ranges.push(start..start + login_length);
        }
        if let Some(mark) = address[login_length..].find('?') {
            let query = login_length + mark + 1;
            let end = address[query..].find('#').map_or(length, |fragment| query + fragment);
            if query < end {
                ranges.push(start + query..start + end);
            }
        }
        next = start + length;
    }
    ranges
}

/// The length of what stands before the `@` of the host. A later `@` names a revision of Git.
fn login_length(address: &str) -> usize {
    let authority = address.split(['/', '?', '#']).next().unwrap_or_default();
    if let Some(length) = authority.rfind('@') {
        return length;
    }
    // A password with a character that should have been escaped looks like a port that is no number.
    let port = authority.rsplit(']').next().and_then(|host| host.split_once(':'));
    let is_broken = port.is_some_and(|(_, port)| port.parse::<u16>().is_err());
    if is_broken { address.rfind('@').unwrap_or(0) } else { 0 }
}

/// `git` is the account of every Git server, and uv replaces `${NAME}` by a variable.
fn is_secret(login: &str) -> bool {
    let last = login.split_once(':').map_or(login, |(_, password)| password);
    let name = last.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let is_variable = name.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
    !(login.is_empty() || login == "git" || is_variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_and_queries_are_hidden() {
        for (given, shown) in [
            ("-i https://ann:s3cret@host/simple\nnumpy", "-i https://****@host/simple\nnumpy"),
            ("x @ git+https://token@host/x.git@v1", "x @ git+https://****@host/x.git@v1"),
            ("-i https://ann@lab:p@ss@host:8443/", "-i https://****@host:8443/"),
            ("-i https://ann:a/b?c@host/simple", "-i https://****@host/simple"),
            (
                "x @ https://host/x.whl?sig=ä#sha256=1 ; os_name",
                "x @ https://host/x.whl?****#sha256=1 ; os_name",
            ),
        ] {
            assert_eq!(without_credentials(given), shown);
        }
        assert_eq!(credentials("a://b:c@d?e f://g@h").collect::<Vec<_>>(), ["b:c", "e", "g"]);
    }

    #[test]
    fn other_addresses_stay() {
        for text in [
            "x @ git+ssh://git@host/x.git@v1",
            "x @ git+https://host:8443/x.git@v1",
            "x @ git+https://[::1]/x.git@v1",
            "-i https://ann:${TOKEN}@host/simple",
            "-f file:///srv/wheels",
            "://",
        ] {
            assert_eq!(without_credentials(text), text);
        }
    }
}
