//! Whether a node may fail now. Only voters count that have answered the present leader.

use api_types::{Losses, Status};

/// The state of the cluster in a heading and a sentence.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// `well`, `weak`, `changing` while the answer is not known yet, or `lost`.
    pub(super) kind: &'static str,
    pub(super) title: String,
    pub(super) text: String,
}

/// How many more voters may fail now.
pub(crate) fn spare_voters(status: &Status) -> usize {
    let here = status.voters_answering();
    if status.quorum { here.saturating_sub(status.voters_alive().1 / 2 + 1) } else { 0 }
}

impl Verdict {
    pub(super) fn new(status: &Status, losses: &Losses) -> Self {
        let (alive, all) = status.voters_alive();
        let (here, needed) = (status.voters_answering(), all / 2 + 1);
        let verdict = |kind, title: &str, text: String| Self { kind, title: title.to_string(), text };
        let count = format!("{here} of {all} voters answer");
        if all == 0 {
            return verdict(
                "changing",
                "The state of the cluster is not known.",
                "No node has reported it.".to_string(),
            );
        }
        if status.is_electing() {
            return verdict(
                "changing",
                "A leader is being elected.",
                "New jobs wait until then; running ones continue.".to_string(),
            );
        }
        if status.quorum && here < alive {
            let text = format!("{here} of {all} voters have answered since the leader changed.");
            return verdict("changing", "The new leader waits for answers.", text);
        }
        if alive < needed {
            return verdict(
                "lost",
                "There is no majority.",
                format!("{count}, {needed} are needed. New jobs are refused; reads still work."),
            );
        }
        if !status.quorum {
            return verdict(
                "lost",
                "There is no leader.",
                format!("{count}, but have not elected a leader. New jobs are refused; reads still work."),
            );
        }
        let is_safe = !losses.items.is_empty() && losses.items.iter().all(|loss| loss.failing == 0);
        let safe = if is_safe { " Nothing would be lost." } else { "" };
        let title = match spare_voters(status) {
            0 => "Cannot tolerate a voter failure.".to_string(),
            1 => format!("Tolerates one node failure.{safe}"),
            spare => format!("Tolerates {spare} node failures.{safe}"),
        };
        let text = match all {
            1 => "There is one voter. Three tolerate one failure.".to_string(),
            _ if here == needed => format!("{count}; {needed} are needed."),
            _ => format!("{count}; {needed} are enough."),
        };
        verdict(if here == all && here > needed { "well" } else { "weak" }, &title, text)
    }

    pub(super) fn icon(&self) -> &'static str {
        match self.kind {
            "well" => "succeeded",
            "weak" => "lost",
            "lost" => "failed",
            _ => "scheduled",
        }
    }

    /// Whether it is likely to change soon, without news.
    pub(super) fn is_unsettled(&self) -> bool {
        matches!(self.kind, "changing" | "lost")
    }
}

#[cfg(test)]
mod tests {
    use api_types::{Node, NodeLoss};

    use super::*;

    /// A letter for each voter: it `a`nswers, is `u`nconfirmed, or is `s`ilent.
    fn status(voters: &str, leaderless_ms: u64) -> Status {
        let node = |letter| Node {
            voter: true,
            alive: letter != 's',
            unconfirmed: letter == 'u',
            ..Node::default()
        };
        Status {
            quorum: leaderless_ms == 0,
            leaderless_ms,
            nodes: voters.chars().map(node).collect(),
            ..Status::default()
        }
    }

    #[test]
    fn the_verdict_says_how_many_may_fail_and_nothing_while_that_is_not_known() {
        for (voters, leaderless_ms, kind, text) in [
            ("aaa", 0, "well", "3 of 3 voters answer; 2 are enough."),
            ("aas", 400, "changing", "New jobs wait until then"),
            ("aau", 0, "changing", "2 of 3 voters have answered since"),
            ("auu", 0, "changing", "1 of 3 voters have answered since"),
            ("aas", 0, "weak", "2 of 3 voters answer; 2 are needed."),
            ("aaaas", 0, "weak", "4 of 5 voters answer; 3 are enough."),
            ("ass", 400, "lost", "1 of 3 voters answer, 2 are needed."),
            ("aas", 10_000, "lost", "2 of 3 voters answer, but have not elected a leader."),
        ] {
            let verdict = Verdict::new(&status(voters, leaderless_ms), &Losses::default());
            assert!(
                verdict.kind == kind && verdict.text.starts_with(text),
                "{voters} {leaderless_ms}: {verdict:?}"
            );
        }
    }

    #[test]
    fn only_voters_that_answer_are_spare() {
        let spare = ["a", "aaa", "aas", "aau", "ass", "aaaaa", "aaaas"]
            .map(|voters| spare_voters(&status(voters, 0)));
        assert_eq!(spare, [0, 1, 0, 0, 0, 2, 1]);
    }

    #[test]
    fn nothing_would_be_lost_only_if_no_job_would_fail() {
        let title = |failing| {
            let losses =
                Losses { items: vec![NodeLoss { failing, ..NodeLoss::default() }], ..Losses::default() };
            Verdict::new(&status("aaa", 0), &losses).title
        };
        assert_eq!(
            [title(0), title(1)],
            ["Tolerates one node failure. Nothing would be lost.", "Tolerates one node failure."]
        );
    }
}
