//! Asks nodes what they have under the path of a job's folder, and answers such questions.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use node::FolderMatch;
use protocol::workdir_id::WorkdirId;
use protocol::{Member, NodeId};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use crate::NodeClient;

/// Path at which a node answers a [`Question`].
pub const PATH: &str = "/internal/v1/workdir";
/// Longest wait for the answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest wait for further answers once they only save the job a detour, so that one broken node does not delay each submission.
const FURTHER_TIMEOUT: Duration = Duration::from_millis(200);
const ANSWER_BYTES: usize = 16;
const ANSWERS: [(FolderMatch, &str); 4] = [
    (FolderMatch::Local, "local"),
    (FolderMatch::Shared, "shared"),
    (FolderMatch::Other, "other"),
    (FolderMatch::Missing, "missing"),
];
/// Limits the threads that hung shares can block.
static LOOKUPS: Semaphore = Semaphore::const_new(32);

/// Whether a node has the folder `id` under `path`.
#[derive(Clone, Debug)]
pub struct Question {
    /// An isolating node tells only of the paths that this submitter sees.
    pub(super) submitter: String,
    pub(super) path: String,
    pub(super) id: WorkdirId,
}

/// How long a survey waits for the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    ForAll,
    /// Until a node has the folder, and briefly after that.
    ForHolder,
    Briefly,
}

impl Question {
    /// Reads the query of a request to [`PATH`].
    #[must_use]
    pub fn parse(query: &str) -> Option<Self> {
        let value = |name: &str| {
            let mut pairs = form_urlencoded::parse(query.as_bytes());
            pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
        };
        let id = WorkdirId::parse(&value("id")?)?;
        Some(Self { submitter: value("submitter")?, path: value("path")?, id })
    }

    /// This node's answer, as it is sent.
    pub async fn answer_text(self, client: &NodeClient) -> &'static str {
        let found = timeout(ANSWER_TIMEOUT, self.look_up(client)).await.unwrap_or(FolderMatch::Unknown);
        ANSWERS.iter().find(|(answer, _)| *answer == found).map_or("unknown", |(_, text)| text)
    }

    async fn look_up(self, client: &NodeClient) -> FolderMatch {
        let settings = std::sync::Arc::clone(&client.node.settings);
        let Ok(permit) = LOOKUPS.acquire().await else { return FolderMatch::Unknown };
        let found = node::on_own_thread(move || {
            let _permit = permit;
            if !settings.isolation.shares(&self.submitter, self.path.as_ref()) {
                return FolderMatch::Unknown;
            }
            FolderMatch::of_unwatched(&self.path, &self.id, &settings.name)
        });
        found.await.unwrap_or(FolderMatch::Unknown)
    }

    async fn send(&self, client: &NodeClient, member: &Member) -> Option<FolderMatch> {
        let mut id = self.id.clone();
        id.holders.retain(|holder| holder.node == member.name);
        let pairs = [("submitter", &self.submitter), ("path", &self.path), ("id", &id.text())];
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let response = client.peers.get(format!("{}{PATH}?{query}", member.http)).send().await.ok()?;
        let body = http_service::read_body(response, ANSWER_BYTES).await.ok()??;
        ANSWERS.iter().find(|(_, text)| text.as_bytes() == &body[..]).map(|(answer, _)| *answer)
    }

    /// The answers of these members, in their order. `own` is this node.
    pub(super) async fn ask(
        &self,
        client: &NodeClient,
        own: NodeId,
        members: &[&Member],
        wait: Wait,
    ) -> Vec<FolderMatch> {
        let mut pending = FuturesUnordered::new();
        for (position, member) in members.iter().enumerate() {
            pending.push(async move {
                if member.id == own {
                    return (position, self.clone().look_up(client).await);
                }
                (position, self.send(client, member).await.unwrap_or(FolderMatch::Unknown))
            });
        }
        let mut answers = vec![FolderMatch::Unknown; members.len()];
        let mut deadline =
            Instant::now() + if wait == Wait::Briefly { FURTHER_TIMEOUT } else { ANSWER_TIMEOUT };
        while let Ok(Some((position, answer))) = timeout_at(deadline, pending.next()).await {
            answers[position] = answer;
            if wait == Wait::ForHolder && matches!(answer, FolderMatch::Local | FolderMatch::Shared) {
                deadline = deadline.min(Instant::now() + FURTHER_TIMEOUT);
            }
        }
        answers
    }
}
