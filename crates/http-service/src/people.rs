//! A process's copy of the token hashes of the cluster's people. Tokens must work without a majority, and in processes without a ledger.
//!
//! ```text
//!   ledger ──▶ copy of a replica ◀── GET /internal/v1/people, waits for a change ── worker, client-web, log store
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::neighbour::{ClusterClient, read_body};
use crate::role::Role;
use crate::secret::hash_text;
use crate::security::HttpSecurity;
use crate::token::Token;
use crate::token_list::TokenList;

/// Where a node answers with its copy.
pub const PEOPLE_PATH: &str = "/internal/v1/people";
/// Name of the copy in a data folder.
pub const PEOPLE_FILE: &str = "people.json";
/// How long a node waits for a change. Then the next one is asked, because this one may be cut off from the leader.
const WAIT: Duration = Duration::from_secs(10);
/// Further time for its answer.
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// Shortest time between two requests that bring nothing new.
const PAUSE: Duration = Duration::from_secs(1);
/// Size limit of a list.
const LIST_BYTES: usize = 4 << 20;

/// Which state of which cluster a list shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeopleVersion {
    /// Id of the cluster.
    pub cluster: String,
    /// Rises with each change.
    pub version: u64,
}

impl PeopleVersion {
    /// A node that lags behind must not bring a removed person back. A restored or recovered cluster has a new id.
    fn replaces(&self, known: &Self) -> bool {
        self.version > known.version || self.cluster != known.cluster
    }
}

/// The tokens of all people, as it is sent and stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeopleList {
    /// The state that it shows.
    #[serde(flatten)]
    pub of: PeopleVersion,
    /// Name and role, by the SHA-256 of the token in hexadecimal.
    pub tokens: BTreeMap<String, (String, String)>,
}

/// The copy. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct People {
    list: watch::Sender<Arc<PeopleList>>,
    /// Who in the list has the role `own`. This is asked for each event and each new job.
    own_names: Arc<RwLock<BTreeSet<String>>>,
    /// Locked while the file is written.
    file: Arc<OnceLock<tokio::sync::Mutex<PathBuf>>>,
}

impl PartialEq for People {
    fn eq(&self, other: &Self) -> bool {
        self.now() == other.now()
    }
}

impl Eq for People {}

impl People {
    fn now(&self) -> Arc<PeopleList> {
        Arc::clone(&self.list.borrow())
    }

    fn noted(&self, list: PeopleList) -> Arc<PeopleList> {
        let own = list.tokens.values().filter(|(_, role)| role == Role::Own.word());
        *self.own_names.write() = own.map(|(name, _)| name.clone()).collect();
        Arc::new(list)
    }

    /// Begins with the copy in this file, if there is one, and writes each change to it.
    pub fn keep_in(&self, file: PathBuf) {
        match std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(list) => drop(self.list.send_replace(self.noted(list))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(name: "tokens", "Ignoring {}: {error}", file.display()),
        }
        self.file.get_or_init(|| file.into());
    }

    /// Returns true if a list of this state would replace the copy.
    #[must_use]
    pub fn lacks(&self, version: &PeopleVersion) -> bool {
        version.replaces(&self.list.borrow().of)
    }

    /// Takes a list, unless the copy is newer. Returns true if it was taken.
    pub async fn update(&self, list: PeopleList) -> bool {
        let is_taken = self.list.send_if_modified(|known| {
            list.of.replaces(&known.of).then(|| *known = self.noted(list)).is_some()
        });
        if let Some(file) = self.file.get().filter(|_| is_taken) {
            let locked = file.lock().await;
            let (file, list) = (locked.clone(), self.now());
            let write = move || match list.of.version {
                0 if !file.exists() => Ok(()),
                _ => system::folders::write_private(&file, &serde_json::to_vec(&*list)?),
            };
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                tracing::warn!(name: "tokens", "Writing {}: {error}", locked.display());
            }
        }
        is_taken
    }

    /// The copy, as soon as it is newer than `known`. `None` if that does not happen within some seconds.
    pub async fn newer_than(&self, known: &PeopleVersion) -> Option<Arc<PeopleList>> {
        let mut changes = self.changes();
        let newer = changes.wait_for(|list| !list.of.cluster.is_empty() && list.of.replaces(known));
        Some(Arc::clone(&*timeout(WAIT, newer).await.ok()?.ok()?))
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Arc<PeopleList>> {
        self.list.subscribe()
    }

    /// The role of a name as a person, or else in the token file.
    pub(crate) fn role_of(&self, name: &str, tokens: &TokenList) -> Option<Role> {
        let list = self.now();
        match list.tokens.values().find(|(own, _)| own == name) {
            Some((_, role)) => Role::parse(role).or(Some(Role::Own)),
            None => tokens.role_of(name),
        }
    }

    /// A role that this version does not know gives no rights.
    pub(crate) fn find(&self, given: &[u8]) -> Option<Token> {
        let list = self.now();
        let (name, role) = list.tokens.get(&hash_text(given))?;
        Token::new(str::from_utf8(given).ok()?, Some(name), Role::parse(role)?)
    }
}

impl HttpSecurity {
    /// Whether some token has the role `own`. What everybody can read must then tell nothing about the work of others.
    #[must_use]
    pub fn has_private_jobs(&self) -> bool {
        let Some(tokens) = &self.tokens else { return false };
        tokens.now().has_private
            || !self.people.own_names.read().is_empty()
            || self.members_role == Some(Role::Own)
    }

    /// Whether this name has the role `own`, as a person, in the token file, or as the default of members.
    #[must_use]
    pub fn has_role_own(&self, name: &str) -> bool {
        let Some(tokens) = &self.tokens else { return false };
        let tokens = tokens.now();
        let is_default =
            || self.members_role == Some(Role::Own) && self.people.role_of(name, &tokens).is_none();
        tokens.own_names().contains(name) || self.people.own_names.read().contains(name) || is_default()
    }

    /// If members have the role `own` by default: the names in the token file, whose roles hold instead.
    #[must_use]
    pub fn own_unless(&self) -> Option<Arc<BTreeSet<String>>> {
        let tokens = self.tokens.as_ref().filter(|_| self.members_role == Some(Role::Own))?;
        Some(Arc::clone(&tokens.now().all_names))
    }

    /// The role of a new person for whom none is asked: `submit`, or the lower one that the name has in the token file or as a member.
    #[must_use]
    pub fn role_of_new(&self, name: &str) -> Role {
        let in_file = self.tokens.as_ref().and_then(|tokens| tokens.now().role_of(name));
        match in_file.or(self.members_role) {
            Some(lower @ (Role::Own | Role::Read)) => lower,
            _ => Role::Submit,
        }
    }

    /// Keeps the copy current by asking `nodes` in turn, until the process ends. Asks nobody while it is stopped.
    pub async fn follow_people(self, nodes: impl Fn() -> Vec<String>, mut stopped: watch::Receiver<bool>) {
        if self.tokens.is_none() {
            return;
        }
        let client = ClusterClient::new(&self, |limits| {
            limits.connect_timeout(ANSWER_PATIENCE).timeout(WAIT + ANSWER_PATIENCE)
        });
        for turn in 0_usize.. {
            if stopped.wait_for(|is_stopped| !is_stopped).await.is_err() {
                return;
            }
            let (began, nodes) = (Instant::now(), nodes());
            let pause = match turn.checked_rem(nodes.len()) {
                Some(next) => self.ask(&client, &nodes[next]).await.unwrap_or(PAUSE),
                None => PAUSE,
            };
            sleep_until(began + pause).await;
        }
    }

    /// Returns the time from this request to the next.
    async fn ask(&self, client: &ClusterClient, node: &str) -> Option<Duration> {
        let PeopleVersion { cluster, version } = self.people.now().of.clone();
        let node = node.trim().trim_end_matches('/');
        let answer = client.get(format!("{node}{PEOPLE_PATH}?cluster={cluster}&version={version}"));
        let answer = answer.send().await.ok()?;
        if answer.status().is_client_error() {
            // An older node, or a wrong token, which must not use up the attempts of others.
            return Some(WAIT);
        }
        (answer.status() == StatusCode::OK).then_some(())?;
        let list = serde_json::from_slice(&read_body(answer, LIST_BYTES).await.ok()??).ok()?;
        self.people.update(list).await.then_some(PAUSE / 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn list(cluster: &str, version: u64, role: Option<&str>) -> PeopleList {
        let entry = role.map(|role| (hash_text(TOKEN.as_bytes()), ("anna".to_string(), role.to_string())));
        PeopleList {
            of: PeopleVersion { cluster: cluster.into(), version },
            tokens: entry.into_iter().collect(),
        }
    }

    fn role(people: &People) -> Option<Role> {
        people.find(TOKEN.as_bytes()).map(|token| token.role())
    }

    #[tokio::test]
    async fn an_older_list_brings_nobody_back_unless_it_is_of_another_cluster() {
        let people = People::default();
        assert!(people.update(list("a", 5, None)).await && !people.update(list("a", 4, Some("read"))).await);
        assert_eq!(role(&people), None);
        assert!(people.update(list("b", 1, Some("read"))).await);
        assert_eq!(role(&people), Some(Role::Read));
        people.update(list("b", 2, Some("of-a-later-version"))).await;
        assert_eq!(role(&people), None);
    }

    #[tokio::test]
    async fn the_file_has_only_hashes_and_keeps_its_form() {
        let folder = tempfile::tempdir().unwrap();
        let (before, after, file) = (People::default(), People::default(), folder.path().join(PEOPLE_FILE));
        before.keep_in(file.clone());
        before.update(list("a", 5, Some("submit"))).await;
        // The hash is that of `sha256sum`.
        let hash = "3eb1bd439947eb762998e566ccc2e099c791118b2f40579cc4f7da2b5061b7f9";
        let stored = format!(r#"{{"cluster":"a","version":5,"tokens":{{"{hash}":["anna","submit"]}}}}"#);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), stored);
        after.keep_in(file);
        assert_eq!(role(&after), Some(Role::Submit));
    }
}
