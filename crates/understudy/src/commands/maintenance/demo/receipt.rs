//! Reads the replicated record, and puts the receipt into words.

use api_types::{LogLine, Receipt};
use client_cli::exit::Failure;
use http_service::{ApiClient, ApiRequest};
use serde::Deserialize;

/// Most ids that an error names.
const NAMED_JOBS: usize = 3;
/// Facts in one answer.
const PAGE_FACTS: u64 = 1_000;

/// The first line of a node's log.
#[derive(Deserialize)]
struct Head {
    last: u64,
}

/// Reads a page of the ledger's facts after this number. Also returns the number of the newest fact on that node.
pub(super) async fn read(node: &ApiClient, after: u64) -> Result<(u64, Vec<LogLine>), Failure> {
    let failed = |cause: &dyn std::error::Error| Failure::error(format!("reading the record: {cause}"));
    let path = format!("/logging?source=cluster&format=jsonl&after={after}&limit={PAGE_FACTS}");
    let text = node.send(ApiRequest::get(&path)).await?.text().await.map_err(|cause| failed(&cause))?;
    let mut lines = text.lines();
    let head: Head =
        serde_json::from_str(lines.next().unwrap_or_default()).map_err(|cause| failed(&cause))?;
    Ok((
        head.last,
        lines.map(serde_json::from_str).collect::<Result<_, _>>().map_err(|cause| failed(&cause))?,
    ))
}

/// Reads the facts after `after`, up to `last`. Fails if the node does not have them all yet.
pub(super) async fn read_all(node: &ApiClient, mut after: u64, last: u64) -> Result<Vec<LogLine>, Failure> {
    let mut facts = Vec::new();
    while after < last {
        let (_, page) = read(node, after).await?;
        after = page.last().ok_or_else(|| Failure::error("facts are missing"))?.seq;
        facts.extend(page.into_iter().filter(|fact| fact.seq <= last));
    }
    Ok(facts)
}

/// Why the promise was broken. `None`: it was kept.
pub(super) fn fault(receipt: &Receipt) -> Option<String> {
    let of_all = |jobs: &[String]| {
        let more = if jobs.len() > NAMED_JOBS { " …" } else { "" };
        format!(
            "{} of {} jobs: {}{more}",
            jobs.len(),
            receipt.accepted,
            jobs[..jobs.len().min(NAMED_JOBS)].join(" ")
        )
    };
    match (&receipt.lost[..], &receipt.recorded_twice[..]) {
        ([], []) => None,
        ([], twice) => Some(format!("the record has two results for {}", of_all(twice))),
        (lost, _) => Some(format!("the record lacks {}", of_all(lost))),
    }
}

pub(super) fn text(receipt: &Receipt) -> String {
    let Receipt { accepted, done, run_again, .. } = receipt;
    let (lost, twice) = (receipt.lost.len(), receipt.recorded_twice.len());
    let silence =
        receipt.silent_ms.map(|ms| format!(" · without a leader {}", seconds(ms))).unwrap_or_default();
    format!(
        "accepted {accepted} · done {done} · lost {lost} · recorded twice {twice} · run again {run_again}{silence}"
    )
}

/// A time as people say it.
pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{:02} s", ms / 1_000, ms % 1_000 / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_names_what_is_missing_or_there_twice() {
        let whole =
            Receipt { accepted: 2, done: 2, run_again: 1, silent_ms: Some(1_050), ..Receipt::default() };
        let words = "accepted 2 · done 2 · lost 0 · recorded twice 0 · run again 1 · without a leader 1.05 s";
        assert_eq!((fault(&whole), text(&whole)), (None, words.to_string()));
        let twice = Receipt { recorded_twice: vec!["B".into()], ..whole };
        assert_eq!(fault(&twice).unwrap(), "the record has two results for 1 of 2 jobs: B");
        assert_eq!(
            fault(&Receipt { lost: vec!["A".into()], ..twice }).unwrap(),
            "the record lacks 1 of 2 jobs: A"
        );
    }
}
