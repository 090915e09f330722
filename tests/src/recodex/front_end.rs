//! Calls of the front end. Each has its own DEALER socket and waits for `ack`, then for the verdict.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use zmq::Socket;

use super::{Frames, dealer, next, send};

/// Time limit for each answer. To compare with the real front end's limit, use [`Verdict::took`] in the stage `timing`.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of an `eval` request.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The reason for a rejection. `None`: accepted.
    pub rejected: Option<String>,
    /// Time from the request to the verdict.
    pub took: Duration,
}

/// The broker's counters by name.
pub type Stats = BTreeMap<String, u64>;

/// One call.
pub struct FrontEnd {
    socket: Socket,
}

impl FrontEnd {
    /// Connects to a node.
    #[must_use]
    pub fn new(url: &str) -> Self {
        Self { socket: dealer(url) }
    }

    /// Sends a message.
    pub fn send<T: AsRef<[u8]>>(&self, frames: &[T]) {
        send(&self.socket, frames);
    }

    /// The next answer. Returns `None` if none arrives in time.
    #[must_use]
    pub fn receive(&self, within: Duration) -> Option<Frames> {
        next(&self.socket, within)
    }

    /// Requests an evaluation with this id and these headers. The two addresses are derived from the id.
    pub fn request_evaluation(&self, id: &str, headers: &[&str]) {
        let addresses = [format!("http://f/{id}.zip"), format!("http://f/{id}/result")];
        let mut frames = vec!["eval", id];
        frames.extend(headers);
        frames.extend(["", &addresses[0], &addresses[1]]);
        self.send(&frames);
    }

    /// Waits for the verdict on [`Self::request_evaluation`].
    ///
    /// # Panics
    /// If there is no `ack` or no verdict, or another answer.
    #[must_use]
    pub fn verdict(&self, id: &str, asked: Instant) -> Verdict {
        let ack = self.receive(REPLY_TIMEOUT);
        assert_eq!(ack.as_deref(), Some(&["ack".to_string()][..]), "{id}: ack within {REPLY_TIMEOUT:?}");
        let reply = self.receive(REPLY_TIMEOUT);
        let frames = reply.unwrap_or_else(|| panic!("{id}: no verdict within {REPLY_TIMEOUT:?}"));
        let took = asked.elapsed();
        let words: Vec<&str> = frames.iter().map(String::as_str).collect();
        match words[..] {
            ["accept"] => Verdict { rejected: None, took },
            ["reject", why] => Verdict { rejected: Some(why.to_string()), took },
            _ => panic!("{id}: {frames:?} is no verdict"),
        }
    }

    /// Requests an evaluation and returns the verdict.
    pub fn eval(url: &str, id: &str, headers: &[&str]) -> Verdict {
        let call = Self::new(url);
        let asked = Instant::now();
        call.request_evaluation(id, headers);
        call.verdict(id, asked)
    }

    /// As [`Self::eval`], for a request that must be accepted.
    ///
    /// # Panics
    /// If the request is rejected.
    pub fn accepted(url: &str, id: &str, headers: &[&str]) -> Verdict {
        let verdict = Self::eval(url, id, headers);
        assert_eq!(verdict.rejected, None, "{id} at {url}");
        verdict
    }

    /// Sends `freeze` or `unfreeze`.
    ///
    /// # Panics
    /// If there is no `ack`.
    pub fn freeze(url: &str, frozen: bool) {
        let call = Self::new(url);
        call.send(&[if frozen { "freeze" } else { "unfreeze" }]);
        assert_eq!(call.receive(REPLY_TIMEOUT).as_deref(), Some(&["ack".to_string()][..]), "freeze at {url}");
    }

    /// Sends `get-runtime-stats`.
    ///
    /// # Panics
    /// If the answer does not consist of pairs of names and numbers.
    #[must_use]
    pub fn stats(url: &str) -> Stats {
        let call = Self::new(url);
        call.send(&["get-runtime-stats"]);
        let reply = call.receive(REPLY_TIMEOUT);
        let frames = reply.unwrap_or_else(|| panic!("no stats of {url} within {REPLY_TIMEOUT:?}"));
        let number = |text: &String| text.parse().unwrap_or_else(|_| panic!("{text} in {frames:?}"));
        frames.chunks(2).map(|pair| (pair[0].clone(), number(&pair[1]))).collect()
    }
}
