//! Replaces the short ids in the text of a search, as `jobs` and the pages show them, by whole ones, which log lines have.

use std::ops::Range;

use crate::requests::client::Client;
use crate::selection::lookup::JobRef;
use crate::selection::one_job;
use crate::terminal::exit::Failure;

/// Lengths of a word that may be a part of an id. The pages show five characters.
const PART_CHARS: Range<usize> = 5..26;

/// Returns the text with the whole id for `job:PART`, `job:NAME` and `%42`, and for a word that is the beginning or end of one job's id.
pub(super) async fn expand(client: &Client, query: &str) -> Result<String, Failure> {
    let mut pieces = Vec::new();
    for (index, piece) in query.split('"').enumerate() {
        let is_quoted = index % 2 == 1;
        let mut words = Vec::new();
        for word in piece.split(' ') {
            let named = word.strip_prefix("job:").or(Some(word).filter(|word| is_number(word)));
            let part = named.or(Some(word).filter(|word| may_be_part(word))).filter(|_| !is_quoted);
            let mut id = None;
            if word.starts_with("job:") {
                if let Some(Ok(job)) = part.map(str::parse) {
                    id = Some(one_job(client, &job).await?);
                }
            } else if let Some(Ok(job)) = part.map(str::parse::<JobRef>) {
                // If no job has it, it is a word like any other.
                id = job.resolve(client).await.ok();
            }
            words.push(id.map_or_else(|| word.to_string(), |id| id.to_string()));
        }
        pieces.push(words.join(" "));
    }
    Ok(pieces.join("\""))
}

fn is_number(word: &str) -> bool {
    word.strip_prefix('%').is_some_and(|digits| digits.parse::<u64>().is_ok())
}

/// Returns true for characters of an id that are neither a number nor a word in small letters: those may end an id by chance.
fn may_be_part(word: &str) -> bool {
    let is_of_ids = |c: char| c.is_ascii_alphanumeric() && !"ILOU".contains(c.to_ascii_uppercase());
    let is_ordinary =
        word.chars().all(|c| c.is_ascii_lowercase()) || word.chars().all(|c| c.is_ascii_digit());
    PART_CHARS.contains(&word.len()) && word.chars().all(is_of_ids) && (!is_ordinary || word.len() >= 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_words_are_not_looked_up() {
        assert!(["7K3QW9ZD", "7k3qw9zd", "QWZDA", "12345678"].into_iter().all(may_be_part));
        for word in ["ended", "30021", "FAILED", "7K3Q", "-7K3QW9ZD", "node:w1", "01ARZ3NDEKTSV4RRFFQ69G5FAV"]
        {
            assert!(!may_be_part(word), "{word}");
        }
    }
}
