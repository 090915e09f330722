//! The loads behind the choice of a node. Every assignment carries them, so they are whole percents and small counts.

use alloc::format;
use alloc::string::String;
use serde::{Deserialize, Serialize};

use crate::NodeId;

/// From this level on, the reason of a placement has figures.
pub const LEVEL: u16 = 5;

/// How busy a node is. A figure that is too large for its type has the largest value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFigures {
    /// Measured use of its processors.
    pub cpu_percent: u8,
    /// Measured use of its memory.
    pub memory_percent: u8,
    /// Its own slots that are in use.
    pub slots_used: u16,
    /// All its own slots.
    pub slots: u16,
    /// Attempts that are on their way to it, and so not in the measured use.
    pub sent: u8,
    /// The share of the time in which a process waits for a processor.
    pub cpu_pressure_percent: u8,
    /// The same for memory.
    pub memory_pressure_percent: u8,
}

/// The chosen node beside the least loaded of the others, before the assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// What has decided.
    pub advantage: Advantage,
    /// Number of nodes that could take the attempt.
    pub candidates: u16,
    /// The load of the chosen node.
    pub chosen: NodeFigures,
    /// The least loaded of the others.
    pub runner_up: NodeId,
    /// Its load.
    pub runner_up_figures: NodeFigures,
}

/// What counted most for the chosen node. It is recorded, because rounded figures cannot tell. New variants must be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Advantage {
    /// Less use of its processors.
    Cpu,
    /// Less use of its memory.
    Memory,
    /// A smaller share of slots in use.
    Slots,
    /// Fewer attempts on their way, for each core.
    Sent,
    /// Less waiting for a processor.
    CpuPressure,
    /// Less waiting for memory.
    MemoryPressure,
    /// A load that is lower by less than the figures show.
    Slight,
    /// The same load, and fewer attempts.
    FewerJobs,
    /// The same load and as many attempts.
    Turn,
    /// See [`super::PlacementReason::Fullest`].
    Fullest,
    /// See [`super::PlacementReason::HasInputs`].
    HasInputs,
    /// See [`super::PlacementReason::MostTime`].
    MostTime,
}

impl Advantage {
    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Slots => "slots",
            Self::Sent => "jobs-sent",
            Self::CpuPressure => "cpu-pressure",
            Self::MemoryPressure => "memory-pressure",
            Self::Slight => "slight",
            Self::FewerJobs => "fewer-jobs",
            Self::Turn => "turn",
            Self::Fullest => "fullest",
            Self::HasInputs => "has-inputs",
            Self::MostTime => "most-time",
        }
    }

    /// What spoke against the runner-up, which has this name, or in vain for it.
    #[must_use]
    pub fn text(self, runner_up: &str) -> String {
        let difference = match self {
            Self::Cpu => "used more of its CPU",
            Self::Memory => "used more of its RAM",
            Self::Slots => "had a larger share of its slots in use",
            Self::Sent => "was about to get busier, with jobs on their way to it",
            Self::CpuPressure => "had processes waiting longer for a CPU",
            Self::MemoryPressure => "had processes waiting longer for RAM",
            Self::Slight => "had almost the same load",
            Self::FewerJobs => "had the same load, but more jobs",
            Self::Turn => "had the same load, and equal nodes take turns",
            Self::Fullest | Self::HasInputs | Self::MostTime => "would have got it by load alone",
        };
        format!("{runner_up} {difference}")
    }
}
