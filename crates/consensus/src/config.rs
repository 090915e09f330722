//! Settings and initial state of [`crate::Consensus`].

use crate::{Entry, Error, HardState, PeerId, SnapshotMeta};

/// Identity and timing of this node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node. Never 0, and never reused after its disk was lost.
    pub id: PeerId,
    /// Seed of all random numbers: election timeouts are computed from seed, id and term.
    pub seed: u64,
    /// Ticks between the heartbeats of a leader. At least 1.
    pub heartbeat_ticks: usize,
    /// A follower starts an election after `election_ticks` to `2 * election_ticks - 1` ticks of silence. More than
    /// `heartbeat_ticks`.
    pub election_ticks: usize,
    /// A deliberate fault (simulator only). Without the feature `mutants` it has no effect.
    pub mutant: Option<Mutant>,
}

/// A deliberate fault that the simulator must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Messages that promise durable state are sent before that state is on disk.
    MessagesBeforeSync,
    /// A voter votes for every candidate of a term.
    VotesTwice,
    /// `Leading` is reported at the election, not with the first applied entry of the own term.
    LeadBeforeOwnEntry,
    /// A former voter starts elections although it hears a leader.
    OutsiderStands,
    /// A leader ignores the higher term of a node outside the configuration.
    IgnoresHigherTerm,
    /// The clocks of a node outside the configuration stand still.
    LeaseStays,
    /// A leader sends a slow follower all entries at once.
    NoLogWindow,
    /// A leader sends large entries before it knows where a follower's log ends.
    ProbesWithEntries,
}

/// The state on disk. A new node has only the founder's id.
#[derive(Clone, Debug, Default)]
pub struct InitialState {
    /// Position of the newest snapshot; without one [`SnapshotMeta::initial`]. Later members come from the log.
    pub base: SnapshotMeta,
    /// The last hard state, if any was written.
    pub hard: Option<HardState>,
    /// Entries without gaps up to the end of the log. The first one directly follows the base, or comes earlier.
    pub entries: Vec<Entry>,
}

impl InitialState {
    /// Checks that the data is consistent. Returns the hard state to start from.
    pub(crate) fn check(&self, config: &Config) -> Result<HardState, Error> {
        let base = &self.base;
        if config.id == PeerId(0) {
            return Err(Error::Settings("the id of this node must not be 0".into()));
        }
        if let Some(fault) = base.inconsistency() {
            return Err(Error::Restored(format!("the base at index {} {fault}", base.index)));
        }
        let mut hard = self.hard.unwrap_or(HardState { term: base.term, vote: None, commit: base.index });
        if hard.term < base.term {
            // A leader of this term sent the snapshot, and the process ended before it wrote the term down.
            (hard.term, hard.vote) = (base.term, None);
        }
        hard.commit = hard.commit.max(base.index);
        if !base.is_followed_by(&self.entries) {
            let first = self.entries.first().map_or(0, |entry| entry.index);
            return Err(Error::Restored(format!("entry {first} does not go on from {}", base.index)));
        }
        let first =
            self.entries.first().map_or((base.index, base.term), |e| (e.index - 1, e.term.min(base.term)));
        let (mut index, mut term) = first;
        for entry in &self.entries {
            index += 1;
            if entry.index != index {
                return Err(Error::Restored(format!("entry {} stands where {index} belongs", entry.index)));
            }
            if entry.term < term || entry.term > hard.term {
                return Err(Error::Restored(format!("entry {index} has term {} out of order", entry.term)));
            }
            if index == base.index && entry.term != base.term {
                return Err(Error::Restored(format!("entry {index} is not the one of the snapshot")));
            }
            term = entry.term;
        }
        if hard.commit > index {
            return Err(Error::Restored(format!(
                "index {} is committed, the log ends at {index}",
                hard.commit
            )));
        }
        Ok(hard)
    }
}
