//! What the writer and the two fetchers know together: where sources are, and what has arrived of them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits;
use crate::peers::Peer;

/// Most sources that are remembered in each respect. Then the store begins anew, and fetches some lines twice.
const REMEMBERED: usize = 16 * limits::FETCH_SOURCES;

/// Shared state of a store that has addresses to fetch from.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    state: Mutex<DirectoryState>,
    has_unknown_source: Notify,
    has_new_facts: Notify,
}

#[derive(Debug, Default)]
struct DirectoryState {
    /// All addresses that are asked.
    bases: BTreeSet<String>,
    /// Those of them that have not answered when they were asked last.
    silent: BTreeSet<String>,
    /// Who has answered last at each of them.
    peers: BTreeMap<String, Peer>,
    /// The address of each source that has answered.
    found: HashMap<Arc<str>, String>,
    /// Sources that have sent lines about facts and have not answered yet, with the time of the first.
    sought: HashMap<Arc<str>, Instant>,
    /// Sources that have sent lines about facts since facts were fetched.
    with_facts: BTreeSet<Arc<str>>,
    /// The highest number of each source that has reached the writer, which may still hold it.
    arrived: HashMap<Arc<str>, u64>,
    /// How many lines of each source the store lacks that are not in gaps: those after its newest one.
    missing: BTreeMap<String, u64>,
}

fn insert<V>(map: &mut HashMap<Arc<str>, V>, source: &Arc<str>, value: V) {
    if map.len() >= REMEMBERED && !map.contains_key(source) {
        map.clear();
    }
    map.insert(Arc::clone(source), value);
}

impl Directory {
    pub(crate) fn missing(&self) -> BTreeMap<String, u64> {
        self.state.lock().missing.clone()
    }

    pub(super) fn set_missing(&self, source: &str, missing: u64) {
        let all = &mut self.state.lock().missing;
        if missing == 0 {
            all.remove(source);
        } else {
            all.insert(source.to_string(), missing);
        }
    }

    pub(super) fn set_bases(&self, bases: BTreeSet<String>) {
        let mut state = self.state.lock();
        state.silent.retain(|base| bases.contains(base));
        state.peers.retain(|base, _| bases.contains(base));
        state.bases = bases;
    }

    pub(super) fn add_silent(&self, base: &str) {
        self.state.lock().silent.insert(base.to_string());
    }

    pub(crate) fn is_silent(&self, base: &str) -> bool {
        self.state.lock().silent.contains(base)
    }

    pub(super) fn bases(&self) -> BTreeSet<String> {
        self.state.lock().bases.clone()
    }

    /// The processes at all addresses, each once, in the order of their numbers.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        let state = self.state.lock();
        let mut peers = Vec::new();
        for base in &state.bases {
            let unknown = || Peer { name: None, number: None, url: base.clone() };
            peers.push(state.peers.get(base).cloned().unwrap_or_else(unknown));
        }
        peers.sort_by_key(|peer| peer.number.unwrap_or(u32::MAX));
        peers.dedup_by(|a, b| a.number.is_some() && a.number == b.number && a.name == b.name);
        peers
    }

    /// The address of a process that has the pages, if possible one that answers.
    pub(crate) fn pages(&self) -> Option<String> {
        let peers = self.peers();
        let answering = peers.iter().find(|peer| !self.is_silent(&peer.url));
        answering.or(peers.first()).map(|peer| peer.url.clone())
    }

    /// Notes that a source with this number answers at this address.
    pub(super) fn add_found(&self, source: &Arc<str>, number: Option<u32>, base: &str) {
        let mut state = self.state.lock();
        let name = source.split_once('/').map(|(name, _)| name.to_string());
        state.peers.insert(base.to_string(), Peer { name, number, url: base.to_string() });
        insert(&mut state.found, source, base.to_string());
        state.silent.remove(base);
        if state.sought.remove(source).is_some() {
            self.has_new_facts.notify_one();
        }
    }

    /// Returns true if this source has answered, so that the store can fetch its facts.
    pub(crate) fn is_found(&self, source: &str) -> bool {
        self.state.lock().found.contains_key(source)
    }

    /// Notes that this source has sent lines that repeat facts.
    pub(crate) fn add_with_facts(&self, source: &Arc<str>) {
        let mut state = self.state.lock();
        if state.with_facts.len() < limits::FETCH_SOURCES {
            state.with_facts.insert(Arc::clone(source));
        }
        if state.found.contains_key(source) {
            self.has_new_facts.notify_one();
        } else if !state.sought.contains_key(source) {
            insert(&mut state.sought, source, Instant::now());
            self.has_unknown_source.notify_one();
        }
    }

    /// Returns true if a source that has sent such lines may still be found in time.
    pub(crate) fn is_seeking(&self) -> bool {
        let patience = Duration::from_millis(limits::FIND_SOURCE_MS);
        self.state.lock().sought.values().any(|since| since.elapsed() < patience)
    }

    /// Waits until there is a new source to seek.
    pub(super) async fn unknown_source(&self) {
        self.has_unknown_source.notified().await;
    }

    /// Waits until nodes have new facts, and returns their addresses.
    pub(super) async fn bases_with_facts(&self) -> BTreeSet<String> {
        self.has_new_facts.notified().await;
        let state = &mut *self.state.lock();
        let bases = state.with_facts.iter().filter_map(|source| state.found.get(source).cloned()).collect();
        state.with_facts.retain(|source| state.sought.contains_key(source));
        bases
    }

    /// Notes that a line has reached the writer.
    pub(crate) fn add_arrived(&self, source: &Arc<str>, seq: u64) {
        let arrived = &mut self.state.lock().arrived;
        let highest = arrived.get(source).map_or(seq, |known| seq.max(*known));
        insert(arrived, source, highest);
    }

    /// The highest number of this source that has reached the writer.
    pub(super) fn arrived(&self, source: &str) -> Option<u64> {
        self.state.lock().arrived.get(source).copied()
    }

    /// Notes that the writer has dropped what it held.
    pub(crate) fn forget_arrived(&self) {
        self.state.lock().arrived.clear();
    }
}
