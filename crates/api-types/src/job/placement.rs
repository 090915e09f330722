//! The loads by which a node is chosen.

use protocol::{NodeFigures, NodeId, PlacementReason};

use crate::is_default;

objects! {
    /// The chosen node and the runner-up, just before an attempt was given out.
    pub struct Placement {
        /// How many nodes could take the attempt.
        pub candidates: u32,
        /// That of the chosen node.
        pub load: NodeLoad,
        /// The least loaded of the other candidates. Null if there was none.
        pub runner_up: Option<String>,
        pub runner_up_load: Option<NodeLoad>,
        /// What counted most for the chosen node: less `cpu`, `memory`, `slots`, `jobs-sent`, `cpu-pressure` or `memory-pressure`;
        /// `slight` (less than these figures show); at the same load `fewer-jobs` or its `turn`; or whatever its load, `fullest`,
        /// `has-inputs` or `most-time`.
        pub advantage: Option<String>,
    }

    /// How busy a node is.
    pub struct NodeLoad {
        pub cpu_percent: u32,
        pub memory_percent: u32,
        pub slots_used: u32,
        pub slots: u32,
        /// Jobs on their way to it. Each counts as a busy core, because `cpu_percent` cannot show it yet.
        #[serde(skip_serializing_if = "is_default")]
        pub jobs_sent: u32,
        /// The share of the last ten seconds in which a process waited for a processor.
        #[serde(skip_serializing_if = "is_default")]
        pub cpu_pressure_percent: u32,
        /// The same for memory.
        #[serde(skip_serializing_if = "is_default")]
        pub memory_pressure_percent: u32,
    }
}

impl Placement {
    /// `None` for a reason without figures. `name` returns the names of nodes.
    pub fn of(reason: PlacementReason, name: &dyn Fn(NodeId) -> String) -> Option<Self> {
        match reason {
            PlacementReason::OnlyWithFigures(figures) => {
                Some(Self { candidates: 1, load: figures.into(), ..Self::default() })
            }
            PlacementReason::Compared(comparison) => Some(Self {
                candidates: comparison.candidates.into(),
                load: comparison.chosen.into(),
                runner_up: Some(name(comparison.runner_up)),
                runner_up_load: Some(comparison.runner_up_figures.into()),
                advantage: Some(comparison.advantage.name().into()),
            }),
            _ => None,
        }
    }

    /// The chosen node, which has this name, and the runner-up: each as a label with its load.
    #[must_use]
    pub fn labelled(&self, chosen: &str) -> Vec<(String, &NodeLoad)> {
        let mut nodes = vec![(format!("{chosen} (chosen)"), &self.load)];
        if let (Some(name), Some(load)) = (&self.runner_up, &self.runner_up_load) {
            nodes.push((format!("{name} (runner-up)"), load));
        }
        nodes
    }
}

impl From<NodeFigures> for NodeLoad {
    fn from(figures: NodeFigures) -> Self {
        Self {
            cpu_percent: figures.cpu_percent.into(),
            memory_percent: figures.memory_percent.into(),
            slots_used: figures.slots_used.into(),
            slots: figures.slots.into(),
            jobs_sent: figures.sent.into(),
            cpu_pressure_percent: figures.cpu_pressure_percent.into(),
            memory_pressure_percent: figures.memory_pressure_percent.into(),
        }
    }
}

impl NodeLoad {
    /// CPU, RAM and slots in words.
    #[must_use]
    pub fn main_texts(&self) -> [String; 3] {
        [
            format!("CPU {}%", self.cpu_percent),
            format!("RAM {}%", self.memory_percent),
            format!("{}/{} slots in use", self.slots_used, self.slots),
        ]
    }

    /// What else counts as load, as far as the node has any of it.
    #[must_use]
    pub fn further_texts(&self) -> Vec<String> {
        let mut texts = Vec::new();
        match self.jobs_sent {
            0 => {}
            1 => texts.push("1 job on its way".to_string()),
            jobs => texts.push(format!("{jobs} jobs on their way")),
        }
        for (what, percent) in [("a CPU", self.cpu_pressure_percent), ("RAM", self.memory_pressure_percent)] {
            if percent > 0 {
                texts.push(format!("waiting for {what} {percent}% of the time"));
            }
        }
        texts
    }

    /// All figures in one line.
    #[must_use]
    pub fn text(&self) -> String {
        let mut texts = self.main_texts().to_vec();
        texts.extend(self.further_texts());
        texts.join(", ")
    }
}
