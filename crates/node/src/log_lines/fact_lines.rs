//! Facts as log lines. They are made when somebody reads them, and have the same number and time on every node.

use std::collections::BTreeMap;
use std::sync::Arc;

use logdb::{CLUSTER, FactWording, Line, LineKind, Record};
use protocol::{Fact, FactKind, JobState, LeaderTerm, Member, NodeId};

use super::fact_text::line_of;
use super::name_of;
use super::steps::{Members, Step};

/// Makes the lines of facts.
#[derive(Debug)]
pub struct FactLines {
    members: Arc<Members>,
    leaders: Vec<LeaderTerm>,
    wording: FactWording,
    /// The kinds of routine lines so far, by step and by the node that took it.
    kinds: BTreeMap<(Step, Option<NodeId>), Arc<LineKind>>,
}

impl FactLines {
    /// `leaders` are the last ones, oldest first. Facts from before them name no leader.
    #[must_use]
    pub fn new(members: Arc<BTreeMap<NodeId, Member>>, leaders: &[LeaderTerm], wording: FactWording) -> Self {
        Self { members, leaders: leaders.to_vec(), wording, kinds: BTreeMap::new() }
    }

    /// The line of a fact. What happens to a job is done by the leader, so that is the node of its line.
    pub fn line(&mut self, fact: &Fact) -> Line {
        let Fact { number: seq, wall_ms: time_ms, .. } = *fact;
        let leader = self.leaders.iter().rfind(|leader| leader.since_ms <= time_ms).map(|leader| leader.node);
        let members = &self.members;
        let name = |node: Option<NodeId>| node.map(|node| name_of(node, members)).unwrap_or_default();
        let container = |node: Option<NodeId>| Some(members.get(&node?)?.number).filter(|number| *number > 0);
        let (event, step, by) = match fact.kind {
            // A schedule has made the job.
            FactKind::Accepted { gateway: NodeId(0), .. } => ("accepted", Step::Created, leader),
            FactKind::Accepted { gateway, .. } => match self.wording {
                FactWording::Alone => ("accepted", Step::Created, Some(gateway)),
                FactWording::AmongLines => ("accepted", Step::Received, leader),
            },
            FactKind::Assigned { node, .. } => ("dispatched", Step::Dispatched(node), leader),
            FactKind::Finished { state: JobState::Succeeded, .. } => ("finished", Step::Result, leader),
            _ => {
                let (line, job) = (line_of(&fact.kind, members), fact.kind.job());
                let node = name(if job.is_some() { leader } else { line.node });
                let record =
                    Record::new(CLUSTER, seq, time_ms, line.level, line.event, job, &node, &line.message);
                return Line::of_record(record, container(leader));
            }
        };
        let kind = self.kinds.entry((step, by));
        let kind = kind
            .or_insert_with(|| Arc::new(step.kind(event, &name(by), members).of_container(container(by))));
        Line { seq, time_ms, job: fact.kind.job(), kind: Arc::clone(kind) }
    }
}
