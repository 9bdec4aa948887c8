//! One group of Kafka Streams clients (KIP-1071) as a pure state machine.
//!
//! Epochs and reconciliation work as in a [consumer group](crate::consumer), but the server assigns *tasks*: one partition
//! number of all inputs of a subtopology. It derives the tasks and the internal topics from the application's [`Topology`].
//!
//! Invariants, at the end of every event:
//! - At most one member holds a task as active. A member holds a task until it reports that it has released it.
//! - At most one member of a process holds a task in any role, because a process has one state directory.
//! - Every member has a session timer. A member that must release tasks also has a rebalance timer.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_types::{GroupId, PartitionId, PartitionIndex};
use tracing::info;

use crate::consumer::CommitPermit;
use crate::error::GroupError;
use crate::ident::{Generation, MemberId, MonotonicMs};
use crate::request::MemberClaim;
use crate::settings::Settings;
use crate::stored::Changes;
use crate::timers::Timers;

mod assignor;
mod endpoints;
mod heartbeat;
mod member;
mod reconcile;
mod stored;
mod topology;

pub use endpoints::{Endpoint, Endpoints};
pub use heartbeat::{StreamsAnswer, StreamsConfigs, StreamsHeartbeat};
pub use member::{Member, Role, Task, Tasks};
pub use topology::{InternalTopic, InternalTopics, NotReady, Subtopology, Topology};

use topology::Resolved;

#[derive(Debug)]
pub(crate) struct StreamsGroup {
    id: GroupId,
    settings: Arc<Settings>,
    epoch: Generation,
    /// For which epoch the target assignment was made.
    target_epoch: Generation,
    target_made_at: Option<MonotonicMs>,
    /// When the first member joined, until the initial rebalance delay has passed.
    gathering_since: Option<MonotonicMs>,
    topology: Arc<Topology>,
    resolved: Resolved,
    /// The number of tasks to assign in this epoch, by subtopology. Empty while the group waits for topics or members.
    task_counts: BTreeMap<Arc<str>, i32>,
    standby_replicas: u64,
    /// The member that asked all clients to stop. The request ends when they have left.
    shutdown_by: Option<MemberId>,
    members: BTreeMap<MemberId, Member>,
    /// Caches which instance of the application has which partitions. It is `None` after a change.
    endpoints: Option<Arc<Endpoints>>,
    timers: Timers<Timer>,
    /// Marks the records of the group that must be written to the log after the event.
    changes: Changes,
    is_dead: bool,
}

/// A streams group as StreamsGroupDescribe reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsDescription {
    /// Kafka's name of the state.
    pub state: &'static str,
    pub epoch: Generation,
    pub target_epoch: Generation,
    /// With the partition counts of the internal topics, as far as they are known.
    pub topology: Topology,
    pub members: Vec<Member>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Timer {
    /// The member did not release tasks in time.
    Rebalance(MemberId),
    Session(MemberId),
}

impl StreamsGroup {
    pub fn new(id: GroupId, settings: Arc<Settings>) -> Self {
        Self {
            id,
            settings,
            epoch: Generation(0),
            target_epoch: Generation(0),
            target_made_at: None,
            gathering_since: None,
            topology: Arc::default(),
            resolved: Resolved::default(),
            task_counts: BTreeMap::new(),
            standby_replicas: 0,
            shutdown_by: None,
            members: BTreeMap::new(),
            endpoints: None,
            timers: Timers::default(),
            changes: Changes { all: true, ..Changes::default() },
            is_dead: false,
        }
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.timers.next()
    }

    /// Fires all timers that are due.
    pub fn tick(&mut self, now: MonotonicMs) {
        while let Some(timer) = self.timers.pop_due(now) {
            match timer {
                Timer::Rebalance(id) => self.remove(&id, "it did not release tasks within its rebalance timeout"),
                Timer::Session(id) => self.remove(&id, "it sent no heartbeat within its session timeout"),
            }
        }
    }

    /// Kafka's name of the state.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.resolved.not_ready.is_some() {
            "NotReady"
        } else if self.epoch != self.target_epoch || self.gathering_since.is_some() {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled_to(self.epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn is_dead(&self) -> bool {
        self.is_dead
    }

    pub fn close(&mut self) {
        self.is_dead = true;
        self.timers.clear();
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        const GROUP_BYTES: usize = 2048;
        GROUP_BYTES
            + self.id.as_str().len()
            + self.topology.bytes()
            + self.members.values().map(Member::bytes).sum::<usize>()
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.subscribed_topics().any(|input| input == topic)
    }

    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.topology.0.values().flat_map(Subtopology::inputs).map(|input| &**input)
    }

    /// Decides for which partitions the claimed member may commit offsets. `knows_epochs` says whether the version of
    /// its request supports member epochs.
    pub fn check_commit(&self, claim: &MemberClaim, knows_epochs: bool) -> Result<CommitPermit, GroupError> {
        if claim.generation.is_none() && self.is_empty() {
            return Ok(CommitPermit::Any);
        }
        let member = self.members.get(&claim.member).ok_or(GroupError::UnknownMemberId)?;
        if !knows_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        if claim.generation > member.epoch || claim.generation.is_none() {
            return Err(GroupError::StaleMemberEpoch);
        }
        if claim.generation == member.epoch {
            return Ok(CommitPermit::Any);
        }
        // The epoch advanced while the commit was in flight. Tasks that the member has had since then are not affected.
        let kept = member.holds().filter(|(_, held)| held.role == Role::Active && held.since <= claim.generation);
        let partitions = kept.flat_map(|(task, _)| self.inputs_of(task).map(|(_, partition)| partition));
        Ok(CommitPermit::Only(partitions.collect(), GroupError::StaleMemberEpoch))
    }

    pub fn check_fetch(&self, member: &MemberId, epoch: Generation) -> Result<(), GroupError> {
        let member = self.members.get(member).ok_or(GroupError::UnknownMemberId)?;
        if member.epoch == epoch { Ok(()) } else { Err(GroupError::StaleMemberEpoch) }
    }

    pub fn describe(&self) -> StreamsDescription {
        let mut topology = (*self.topology).clone();
        for subtopology in topology.0.values_mut() {
            for (name, topic) in subtopology.repartition_sources.iter_mut().chain(&mut subtopology.changelogs) {
                topic.partitions = self.resolved.partitions.get(name).copied().unwrap_or(topic.partitions);
            }
        }
        let members = self.members.values().cloned().collect();
        StreamsDescription {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch,
            topology,
            members,
        }
    }

    /// The partitions that a task reads, with the names of their topics.
    fn inputs_of<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = (&'a Arc<str>, PartitionId)> {
        self.topology.0.get(&task.subtopology).into_iter().flat_map(Subtopology::inputs).filter_map(|name| {
            let topic = self.resolved.inputs.get(name).filter(|topic| task.partition < topic.partitions)?;
            Some((name, PartitionId { topic: topic.id, index: PartitionIndex(task.partition) }))
        })
    }

    fn remove(&mut self, id: &MemberId, reason: &'static str) {
        info!(group = %self.id, member = %id, reason, "member is removed");
        self.take_member(id);
        self.bump_epoch();
    }

    fn take_member(&mut self, id: &MemberId) -> Option<Member> {
        self.timers.cancel(&Timer::Session(id.clone()));
        self.timers.cancel(&Timer::Rebalance(id.clone()));
        self.changes.members.insert(id.clone());
        self.members.remove(id)
    }

    fn bump_epoch(&mut self) {
        self.epoch = self.epoch.next();
        self.changes.state = true;
        self.endpoints = None;
    }
}

#[cfg(test)]
mod tests;
