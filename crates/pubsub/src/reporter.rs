//! Publishes node information when it changes and periodically, and jobs and leader changes as they happen. Runs as a task, so
//! that serialization does not delay the event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::{Load, Member};
use serde::Serialize;
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::limits::{LOAD_INTERVAL, REPEAT_INTERVALS, ROLE_PAUSE};
use super::queue::PublishQueue;
use super::topics;
use crate::cache::WatchedNode;
use crate::node_info::{
    ClusterRoleInfo, CommonInfo, DynamicInfo, LocalInfo, NodeStatus, PublisherAddresses, StaticInfo,
};
use crate::state::PubSubState;
use crate::subscriber::SubscriberCommands;
use crate::topics::InfoKind;
use crate::{JsonFormats, NodeEvent};

/// State of the task.
pub(crate) struct StatusReporter {
    pub(crate) state: PubSubState,
    pub(crate) queue: Arc<PublishQueue>,
    pub(crate) commands: Arc<SubscriberCommands>,
    pub(crate) me: LocalInfo,
    pub(crate) status: watch::Receiver<NodeStatus>,
    pub(crate) load: watch::Receiver<Load>,
    pub(crate) events: broadcast::Receiver<NodeEvent>,
    /// Log index up to which changes were already committed when this run started. They are not published.
    pub(crate) quiet_index: u64,
    pub(crate) formats: JsonFormats,
}

/// Information published last, and the members to which this node subscribes.
#[derive(Default)]
struct LastReport {
    followed: Option<(Arc<Vec<Member>>, Arc<PublisherAddresses>)>,
    subscribes: bool,
    common: Option<CommonInfo>,
    fixed: Option<StaticInfo>,
    role: Option<ClusterRoleInfo>,
}

impl StatusReporter {
    /// Runs until the event loop of this run has ended.
    pub(crate) async fn run(mut self) {
        // There is nothing to publish before the event loop has reported its first status.
        if self.status.changed().await.is_err() {
            return;
        }
        let mut last = LastReport::default();
        self.follow_members(&mut last);
        self.publish_all(&mut last);
        let mut periods = interval(LOAD_INTERVAL);
        periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut count, mut role_due) = (0_u32, None::<Instant>);
        let mut role_not_before = Instant::now() + ROLE_PAUSE;
        loop {
            tokio::select! {
                            changed = self.status.changed() => {
                                if changed.is_err() {
                                    return;
                                }
                                self.follow_members(&mut last);
                                role_due = role_due.or(Some(role_not_before));
                            }
                            () = sleep_until(role_due.unwrap_or(role_not_before)), if role_due.is_some() => {
                                self.publish_role(&mut last, false);
                                (role_due, role_not_before) = (None, Instant::now() + ROLE_PAUSE);
                            }
                            event = self.events.recv() => match event {
                                Ok(event) => self.publish_event(&event),
                                Err(RecvError::Lagged(missed)) if self.queue.jobs_wanted() => {
                                    self.queue.count_dropped(missed);
                                }
                                Err(RecvError::Lagged(_)) => {}
                                Err(RecvError::Closed) => return,
                            },
                            _ = periods.tick() => {
                                count += 1;
                                if count.is_multiple_of(REPEAT_INTERVALS) {
                                    self.publish_all(&mut last);
                                } else {
            let memory_bytes = self.load.borrow().memory_total_bytes;
            // The rest of it comes from the kernel's files, and can wait for the next repetition.
            if !last.fixed.as_ref().is_some_and(|fixed| fixed.is_of(&self.status.borrow(), memory_bytes)) { self.publish_static(&mut last, false); }
            self.publish_dynamic();
                                }
                            }
                        }
        }
    }

    fn publish_all(&self, last: &mut LastReport) {
        self.publish_static(last, true);
        self.publish_dynamic();
        self.publish_role(last, true);
    }

    /// Publishes information that rarely changes.
    fn publish_static(&self, last: &mut LastReport, repeat: bool) {
        let load = *self.load.borrow();
        let (common, fixed) =
            (CommonInfo::of(&self.me), StaticInfo::of(&self.status.borrow(), &load, &self.formats));
        self.publish_if_changed(InfoKind::Common, common, &mut last.common, repeat);
        self.publish_if_changed(InfoKind::Static, fixed, &mut last.fixed, repeat);
    }

    fn publish_dynamic(&self) {
        let load = *self.load.borrow();
        let dynamic = DynamicInfo::of(&self.status.borrow(), &load);
        self.state.publish_info(InfoKind::Dynamic, &dynamic);
    }

    fn publish_role(&self, last: &mut LastReport, repeat: bool) {
        let role = ClusterRoleInfo::of(&self.status.borrow(), &self.me, false);
        self.publish_if_changed(InfoKind::State, role, &mut last.role, repeat);
    }

    fn publish_if_changed<What: Serialize + PartialEq>(
        &self,
        kind: InfoKind,
        what: What,
        last: &mut Option<What>,
        repeat: bool,
    ) {
        if repeat || last.as_ref() != Some(&what) {
            self.state.publish_info(kind, &what);
            *last = Some(what);
        }
    }

    fn publish_event(&self, event: &NodeEvent) {
        let name = |id| self.status.borrow().name(id);
        let quiet_index = self.quiet_index.max(self.status.borrow().quiet_index);
        let (topic, text) = match event {
            NodeEvent::Job { fact, job } if fact.rev.index > quiet_index && self.queue.jobs_wanted() => {
                let text = match (self.formats.is_private)() {
                    true => Some(
                        json!({"id": job.id.to_string(), "class": job.spec.class, "state": job.state.name()})
                            .to_string(),
                    ),
                    false => (self.formats.job)(job, &name),
                };
                let Some(text) = text else { return };
                (topics::job(&job.spec.class), text)
            }
            NodeEvent::Leader { term, leader, previous, gap_ms } => {
                let (leader, previous) = (name(*leader), previous.map(name));
                let what = json!({"term": term, "leader": leader, "previous": previous, "gap_ms": gap_ms});
                (topics::LEADER.to_string(), what.to_string())
            }
            _ => return,
        };
        // If the queue is full, it drops and counts the message.
        let _ = self.queue.put(topic, text.into());
    }

    /// Subscribes to all current members whose addresses are known.
    fn follow_members(&self, last: &mut LastReport) {
        let status = self.status.borrow();
        let same = last.followed.as_ref().is_some_and(|(members, addresses)| {
            Arc::ptr_eq(&status.members, members) && Arc::ptr_eq(&status.addresses, addresses)
        });
        if std::mem::replace(&mut last.subscribes, status.subscribes) == status.subscribes && same {
            return;
        }
        last.followed = Some((Arc::clone(&status.members), Arc::clone(&status.addresses)));
        let others =
            || status.members.iter().filter(|member| status.subscribes && member.id != self.me.member.id);
        let wanted = |member: &Member| WatchedNode { id: member.id.to_string(), boot: member.boot.0 };
        let wanted: BTreeMap<String, WatchedNode> =
            others().map(|member| (member.name.clone(), wanted(member))).collect();
        self.state.watch(wanted);
        let endpoints: BTreeSet<String> = others()
            .filter_map(|member| status.addresses.get(&member.id))
            .map(|(_, address)| format!("tcp://{address}"))
            .collect();
        self.commands.subscribe_to(endpoints);
    }
}

#[cfg(test)]
mod tests;
