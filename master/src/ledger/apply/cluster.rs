//! Changes of the cluster: its members, their drains, and whether it accepts jobs, and its manual recovery.

use protocol::{ClusterChange, ClusterId, FactKind, JobNumbering, NodeId, numbering};

use super::EntryApplier;
use crate::limits::RECOVERIES;

impl EntryApplier<'_> {
    /// Takes calendar time back, but not behind the time of the entry.
    pub(super) fn correct_time(&mut self, wall_ms: u64) -> Option<()> {
        let wall_ms = wall_ms.max(self.wall_ms);
        self.ledger.is_ahead_of(wall_ms).then_some(())?;
        let back_ms = core::mem::replace(&mut self.ledger.wall_ms, wall_ms) - wall_ms;
        self.add_fact(FactKind::TimeCorrected { back_ms });
        Some(())
    }

    pub(super) fn configure(&mut self, change: &ClusterChange) -> Option<()> {
        match change {
            ClusterChange::Member(member) | ClusterChange::Ephemeral(member) => {
                let is_ephemeral = matches!(change, ClusterChange::Ephemeral(_));
                self.ledger.members.join(member, is_ephemeral).then_some(())?;
                self.add_fact(FactKind::Joined { node: member.id, name: member.name.clone() });
            }
            ClusterChange::Open => {
                (!self.ledger.open).then_some(())?;
                self.ledger.open = true;
                self.add_fact(FactKind::Opened);
            }
            ClusterChange::Leave(node) => {
                self.ledger.members.leave(*node).then_some(())?;
                self.ledger.gateways.retire(*node);
                self.ledger.absences.remove(*node);
                self.add_fact(FactKind::Left { node: *node });
            }
            ClusterChange::Drain { node, draining } => {
                self.ledger.members.drain(*node, *draining).then_some(())?;
                self.add_fact(FactKind::Drained { node: *node, draining: *draining });
            }
            ClusterChange::Level(level) => {
                (*level > self.ledger.level).then_some(())?;
                if self.ledger.level < numbering::LEVEL && *level >= numbering::LEVEL {
                    self.ledger.numbering =
                        JobNumbering::starting_at(self.ledger.last_order() + 1, self.ledger.epoch());
                }
                self.ledger.level = *level;
                self.add_fact(FactKind::Upgraded { level: *level });
                self.isolate_schedules();
            }
            ClusterChange::Quotas(quotas) => self.ledger.set_quotas(quotas.clone()),
            ClusterChange::OwnNames(names) => {
                self.ledger.own_names = names.clone();
                self.isolate_schedules();
            }
            ClusterChange::Run { node, run } => self.ledger.record_run(*node, *run),
            ClusterChange::Accounts(has_accounts) => {
                self.ledger.accounts.is_on = *has_accounts;
                self.isolate_schedules();
            }
            ClusterChange::AccountRules(rules) => self.ledger.accounts.rules = rules.clone(),
            ClusterChange::Lead { node, silent_ms } => self.lead(*node, *silent_ms)?,
        }
        Some(())
    }

    /// Starts the next epoch. The fact contains the node's name, because the node may leave the cluster later.
    pub(super) fn recover(&mut self, epoch: u32, node: NodeId, former: ClusterId) -> Option<()> {
        (epoch == self.ledger.epoch() + 1 && epoch <= RECOVERIES).then_some(())?;
        self.ledger.former.push(former);
        let age_ms = self.ledger.facts.newest().map_or(0, |fact| self.wall_ms.saturating_sub(fact.wall_ms));
        self.ledger.numbering.skip_lost(self.ledger.last_order() + 1, age_ms);
        let name = self.ledger.name_of(node);
        self.add_fact(FactKind::Recovered { epoch, node, name });
        Some(())
    }
}
