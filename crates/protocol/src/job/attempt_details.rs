//! Fields of an attempt that were added after the first version, and their encoding.
//!
//! Attempts are stored in snapshots and in the job history, in postcard encoding. Their last field used to be
//! `Option<u64>`, the peak memory, which begins with a byte 0 or 1. So 2 introduces a list of notes, and new notes
//! are added at the end (as with [`crate::JobExtensions`], [ADR 11](../../../../docs/adr/0011-a-job-spec-that-grows.md)).
//!
//! ```text
//!   0            no details
//!   1 bytes      only the peak memory
//!   2 n note…    anything else
//! ```

pub mod figures;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize, Serializer};

use self::figures::{Advantage, Comparison, NodeFigures};
use crate::NodeId;
use crate::chunk_rounds::ItemCounts;

/// Fields of an attempt that were added after the first version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "AttemptDetailsWire")]
pub struct AttemptDetails {
    /// Largest resident memory, if known.
    pub memory_peak_bytes: Option<u64>,
    /// The reason for the placement. `None`: an earlier version assigned the attempt.
    pub placement: Option<PlacementReason>,
    /// Cluster time of the assignment, from [`crate::absence::LEVEL`] on. It is dropped with the attempt's result.
    pub started_clock_ms: Option<u64>,
    /// A user has [requeued](crate::Adjustment::Requeue) the job: the attempt is stopped, and its result does not count.
    pub is_requeued: bool,
    /// How the items have fared, if this is a failed attempt of a chunk.
    pub items: Option<ItemCounts>,
}

/// Why the leader chose the node of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementReason {
    /// No other node could take the attempt at that moment.
    Only,
    /// The node had the lowest load.
    LeastLoaded {
        /// Number of nodes that could take the attempt.
        candidates: u32,
        /// The node's score: the sum of all kinds of load, per mille of its capacity.
        score: u64,
    },
    /// No node was free. The attempt was prefetched to the node where attempts of its class end the soonest.
    Prefetched {
        /// Number of nodes that it could be prefetched to.
        candidates: u32,
    },
    /// It was the node's turn (policy `multi`).
    RoundRobin {
        /// Number of nodes that could take the attempt.
        candidates: u32,
    },
    /// Large jobs were waiting, and the node had the fewest free cores.
    Fullest {
        /// Number of nodes that could take the attempt.
        candidates: u32,
    },
    /// The node had large input files of the job.
    HasInputs {
        /// Number of nodes that could take the attempt.
        candidates: u32,
    },
    /// The job may outlast every node, and this one had the most time left.
    MostTime {
        /// Number of nodes that could take the attempt.
        candidates: u32,
    },
    /// [`Self::Only`] with the node's load.
    OnlyWithFigures(NodeFigures),
    /// Another choice among nodes with a free slot, with the loads behind it.
    Compared(Comparison),
}

impl PlacementReason {
    /// The lowest level of a cluster that may record it.
    #[must_use]
    pub fn level(self) -> u16 {
        match self {
            Self::Only | Self::LeastLoaded { .. } | Self::Prefetched { .. } | Self::RoundRobin { .. } => 0,
            Self::Fullest { .. } | Self::HasInputs { .. } | Self::MostTime { .. } => {
                crate::placement_hints::LEVEL
            }
            Self::OnlyWithFigures(_) | Self::Compared(_) => figures::LEVEL,
        }
    }

    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Only | Self::OnlyWithFigures(_) => "only",
            Self::LeastLoaded { .. } => "least-loaded",
            Self::Prefetched { .. } => "ahead",
            Self::RoundRobin { .. } => "turn",
            Self::Fullest { .. } => "fullest",
            Self::HasInputs { .. } => "has-inputs",
            Self::MostTime { .. } => "most-time",
            Self::Compared(comparison) => comparison.rule().name(),
        }
    }

    /// A sentence about the node for display. `name` returns the names of nodes.
    #[must_use]
    pub fn text(self, name: &dyn Fn(NodeId) -> String) -> String {
        match self {
            Self::Only | Self::OnlyWithFigures(_) => "the only node that could take it then".to_string(),
            Self::Compared(comparison) => {
                let difference = comparison.advantage.text(&name(comparison.runner_up));
                format!("{}; {difference}", comparison.rule().text(name))
            }
            Self::LeastLoaded { candidates, .. } => {
                format!("the least loaded of {candidates} nodes that could take it")
            }
            Self::Prefetched { .. } => "no slot was free: it was sent ahead of the next one here".to_string(),
            Self::RoundRobin { candidates } => {
                format!("its turn had come, among {candidates} nodes that could take it")
            }
            Self::Fullest { candidates } => {
                format!("the fullest of {candidates} nodes that could take it, to leave room for large jobs")
            }
            Self::HasInputs { candidates } => {
                format!("one of {candidates} nodes that could take it, and it had its large input files")
            }
            Self::MostTime { candidates } => {
                format!("the one with the most time left of {candidates} nodes that could take it")
            }
        }
    }
}

impl Comparison {
    /// The same reason without figures.
    #[must_use]
    pub fn rule(self) -> PlacementReason {
        let candidates = self.candidates.into();
        match self.advantage {
            Advantage::Fullest => PlacementReason::Fullest { candidates },
            Advantage::HasInputs => PlacementReason::HasInputs { candidates },
            Advantage::MostTime => PlacementReason::MostTime { candidates },
            _ => PlacementReason::LeastLoaded { candidates, score: 0 },
        }
    }
}

/// Why the result of an attempt was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultRejection {
    /// The attempt failed after it was lost, so the failure does not count.
    LateFailure,
    /// The job had already ended.
    JobEnded,
    /// The job had already been cancelled.
    JobCancelled,
}

impl ResultRejection {
    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::LateFailure => "late-failure",
            Self::JobEnded => "job-ended",
            Self::JobCancelled => "job-cancelled",
        }
    }

    /// A sentence for display.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::LateFailure => "it failed after it had been given up, and counts no more",
            Self::JobEnded => "it came back after the job had ended",
            Self::JobCancelled => "it came back after the job had been cancelled",
        }
    }
}

/// The encoding. The order of the variants must not change.
#[derive(Serialize, Deserialize)]
enum AttemptDetailsWire {
    Nothing,
    MemoryPeak(u64),
    Notes(Vec<Note>),
}

/// One note; at most one of each kind. New variants must be added at the end.
#[derive(Serialize, Deserialize)]
enum Note {
    MemoryPeak(u64),
    Why(PlacementReason),
    Started(u64),
    Requeued,
    Items(ItemCounts),
}

impl Serialize for AttemptDetails {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Destructured, so that a new field cannot be forgotten here.
        let AttemptDetails { memory_peak_bytes, placement, started_clock_ms, is_requeued, items } = self;
        let added = [
            placement.map(Note::Why),
            started_clock_ms.map(Note::Started),
            is_requeued.then_some(Note::Requeued),
            items.map(Note::Items),
        ];
        if added.iter().all(Option::is_none) {
            return memory_peak_bytes.serialize(serializer);
        }
        let notes = memory_peak_bytes.map(Note::MemoryPeak).into_iter().chain(added.into_iter().flatten());
        AttemptDetailsWire::Notes(notes.collect()).serialize(serializer)
    }
}

impl From<AttemptDetailsWire> for AttemptDetails {
    fn from(wire: AttemptDetailsWire) -> Self {
        match wire {
            AttemptDetailsWire::Nothing => Self::default(),
            AttemptDetailsWire::MemoryPeak(bytes) => {
                Self { memory_peak_bytes: Some(bytes), ..Self::default() }
            }
            AttemptDetailsWire::Notes(notes) => {
                notes.into_iter().fold(Self::default(), |details, note| match note {
                    Note::MemoryPeak(bytes) => Self { memory_peak_bytes: Some(bytes), ..details },
                    Note::Why(why) => Self { placement: Some(why), ..details },
                    Note::Started(at_ms) => Self { started_clock_ms: Some(at_ms), ..details },
                    Note::Requeued => Self { is_requeued: true, ..details },
                    Note::Items(counts) => Self { items: Some(counts), ..details },
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::ids::Boot;
    use crate::job::Attempt;
    use crate::job::states::{AttemptState, FailureReason};

    #[test]
    fn the_reasons_of_level_4_stay_as_they_are() {
        let candidates = 3;
        let reasons = [
            PlacementReason::Fullest { candidates },
            PlacementReason::HasInputs { candidates },
            PlacementReason::MostTime { candidates },
        ];
        assert_eq!(reasons.map(|reason| codec::encode(&reason)), [[4, 3], [5, 3], [6, 3]]);
    }

    #[test]
    fn the_reasons_with_figures_are_small_and_stay_as_they_are() {
        use Advantage::{
            Cpu, CpuPressure, FewerJobs, Fullest, HasInputs, Memory, MemoryPressure, MostTime, Sent, Slight,
            Slots, Turn,
        };

        let chosen = NodeFigures {
            cpu_percent: 200,
            memory_percent: 40,
            slots_used: 1,
            slots: 300,
            sent: 2,
            cpu_pressure_percent: 3,
            memory_pressure_percent: 4,
        };
        let only = PlacementReason::OnlyWithFigures(chosen);
        assert_eq!((codec::encode(&only), only.level()), ([7, 200, 40, 1, 172, 2, 2, 3, 4].into(), 5));
        let loads = [Cpu, Memory, Slots, Sent, CpuPressure, MemoryPressure];
        let others = [Slight, FewerJobs, Turn, Fullest, HasInputs, MostTime];
        for (advantage, number) in loads.into_iter().chain(others).zip(0..) {
            let reason = PlacementReason::Compared(Comparison {
                advantage,
                candidates: 3,
                chosen,
                runner_up: NodeId(9),
                runner_up_figures: NodeFigures { slots: 8, ..NodeFigures::default() },
            });
            let bytes = [8, number, 3, 200, 40, 1, 172, 2, 2, 3, 4, 9, 0, 0, 0, 8, 0, 0, 0];
            assert_eq!((codec::encode(&reason), reason.level()), (bytes.into(), 5));
            assert_eq!(codec::decode(&bytes), Ok(reason));
        }
        assert!(size_of::<Option<PlacementReason>>() <= 32, "each attempt in the ledger has one");
    }

    #[test]
    fn an_attempt_without_notes_is_written_as_the_first_version_did() {
        for memory_peak_bytes in [None, Some(300)] {
            let details = AttemptDetails { memory_peak_bytes, ..AttemptDetails::default() };
            assert_eq!(codec::encode(&details), codec::encode(&memory_peak_bytes));
            assert_eq!(codec::decode(&codec::encode(&memory_peak_bytes)), Ok(details));
        }
    }

    #[test]
    fn every_note_reads_back_from_bytes_that_never_change() {
        let cases: [(AttemptDetails, &[u8]); 5] = [
            (AttemptDetails { started_clock_ms: Some(7), ..AttemptDetails::default() }, &[2, 1, 2, 7]),
            (AttemptDetails { is_requeued: true, ..AttemptDetails::default() }, &[2, 1, 3]),
            (
                AttemptDetails { placement: Some(PlacementReason::Only), ..AttemptDetails::default() },
                &[2, 1, 1, 0],
            ),
            (
                AttemptDetails {
                    memory_peak_bytes: Some(5),
                    placement: Some(PlacementReason::LeastLoaded { candidates: 3, score: 300 }),
                    ..AttemptDetails::default()
                },
                &[2, 2, 0, 5, 1, 1, 3, 172, 2],
            ),
            (
                AttemptDetails {
                    memory_peak_bytes: None,
                    placement: Some(PlacementReason::Prefetched { candidates: 2 }),
                    ..AttemptDetails::default()
                },
                &[2, 1, 1, 2, 2],
            ),
        ];
        for (details, bytes) in cases {
            assert_eq!(codec::encode(&details), bytes, "what is in rows is there for years");
            assert_eq!(codec::decode(bytes), Ok(details));
            assert!(codec::decode::<Option<u64>>(bytes).is_err(), "the first version refuses it");
        }
        assert!(codec::decode::<AttemptDetails>(&[2, 1, 99, 0]).is_err());
    }

    #[test]
    fn what_was_refused_is_read_off_an_attempt() {
        let attempt = |state, reason, finished_wall_ms| Attempt {
            number: 1,
            node: NodeId(1),
            boot: Boot(1),
            term: 1,
            state,
            reason,
            exit_code: None,
            signal: None,
            started_wall_ms: 1,
            finished_wall_ms,
            cpu_ms: None,
            details: AttemptDetails::default(),
        };
        let (lost, cancelled) = (AttemptState::Lost, AttemptState::Cancelled);
        assert_eq!(attempt(lost, None, Some(2)).rejection(), None);
        assert_eq!(
            attempt(lost, Some(FailureReason::Exit), Some(2)).rejection(),
            Some(ResultRejection::LateFailure)
        );
        assert_eq!(attempt(cancelled, None, None).rejection(), None);
        assert_eq!(attempt(cancelled, None, Some(2)).rejection(), Some(ResultRejection::JobCancelled));
        assert_eq!(
            attempt(AttemptState::Superseded, None, Some(2)).rejection(),
            Some(ResultRejection::JobEnded)
        );
        assert_eq!(attempt(AttemptState::Failed, Some(FailureReason::Exit), Some(2)).rejection(), None);
    }
}
