//! Readable texts about workers: their names and their progress.

use broker::RoutingId;
use bytes::Bytes;
use protocol::limits::PROGRESS_TEXT_BYTES;
use protocol::{AttemptRef, Progress};

/// Progress in thousandths for each state. `FAILED` and `ABORTED` do not change it.
const STATES: [(&[u8], u16); 5] =
    [(b"DOWNLOADED", 100), (b"STARTED", 200), (b"ENDED", 800), (b"UPLOADED", 900), (b"FINISHED", 1_000)];

/// Progress of an evaluation as reported by its worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EvaluationProgress {
    permille: u16,
    /// Empty if nothing was reported yet.
    text: String,
}

impl EvaluationProgress {
    /// Handles reported states. `TASK` is followed by a task and its state, which do not change the total progress.
    pub(super) fn update(&mut self, states: &[Bytes]) {
        let of_task = states.first().filter(|_| states.len() > 1).is_some_and(|word| &word[..] == b"TASK");
        let shown = if of_task { &states[1..] } else { states };
        if !of_task
            && let Some(entry) =
                STATES.iter().find(|(state, _)| Some(*state) == shown.first().map(|word| &word[..]))
        {
            self.permille = entry.1;
        }
        let words: Vec<_> = shown.iter().map(|word| String::from_utf8_lossy(word)).collect();
        self.text = truncated(&without_control_characters(&words.join(" ")), PROGRESS_TEXT_BYTES);
    }

    /// Returns this progress for an attempt. Returns `None` if nothing was reported yet.
    pub(super) fn progress(&self, attempt: AttemptRef) -> Option<Progress> {
        let is_reported = !self.text.is_empty();
        is_reported.then(|| Progress { attempt, permille: self.permille, text: self.text.clone() })
    }
}

/// Returns a worker's readable name: its connection's routing id and its description.
pub(super) fn display_name(peer: &RoutingId, description: &str) -> String {
    let name: String = peer.0.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{name} ({})", without_control_characters(description))
}

fn without_control_characters(text: &str) -> String {
    text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

fn truncated(text: &str, max: usize) -> String {
    text::truncated(text, max).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(progress: &mut EvaluationProgress, states: &[&'static str]) -> (u16, String) {
        let states: Vec<Bytes> = states.iter().map(|state| Bytes::from_static(state.as_bytes())).collect();
        progress.update(&states);
        (progress.permille, progress.text.clone())
    }

    #[test]
    fn a_state_says_how_far_the_whole_is_and_a_task_only_what_it_is_at() {
        let mut progress = EvaluationProgress::default();
        let attempt = AttemptRef { job: protocol::JobId(1), attempt: 1 };
        assert_eq!(progress.progress(attempt), None, "who said nothing is nowhere");
        let table: &[(&[&'static str], u16, &str)] = &[
            (&["DOWNLOADED"], 100, "DOWNLOADED"),
            (&["STARTED"], 200, "STARTED"),
            (&["TASK", "t1", "COMPLETED"], 200, "t1 COMPLETED"),
            (&["ENDED"], 800, "ENDED"),
            (&["FAILED"], 800, "FAILED"),
            (&["UPLOADED"], 900, "UPLOADED"),
            (&["ABORTED"], 900, "ABORTED"),
            (&["FINISHED"], 1_000, "FINISHED"),
            (&["TASK"], 1_000, "TASK"),
        ];
        for (states, permille, text) in table {
            assert_eq!(update(&mut progress, states), (*permille, (*text).to_owned()), "{states:?}");
        }
        let reported = progress.progress(attempt).map(|progress| (progress.permille, progress.text));
        assert_eq!(reported, Some((1_000, "TASK".to_owned())));
    }

    #[test]
    fn a_text_is_bounded_and_holds_no_control_characters() {
        let long: &'static str = "\u{e4}".repeat(PROGRESS_TEXT_BYTES).leak();
        let (_, text) = update(&mut EvaluationProgress::default(), &["TASK", "a\nb", long]);
        assert!(text.starts_with("a b \u{e4}") && text.len() <= PROGRESS_TEXT_BYTES, "{text}");
        assert_eq!(display_name(&RoutingId(Bytes::from_static(b"\x00\xe4")), "w\u{1b}one"), "00e4 (w one)");
    }
}
