//! One group of the consumer group protocol (KIP-848) as a pure state machine. It uses no clock and no randomness:
//! every event carries its time and, where needed, the current topics. [`ConsumerGroup::next_deadline`] says when to
//! call [`ConsumerGroup::tick`].
//!
//! The group epoch increases with every change that affects the assignment: members, subscriptions or topics. A target
//! assignment is computed for one epoch. Each member moves towards its target through its own heartbeats:
//!
//! ```text
//!              target changes, nothing to give up            partitions not given up by others yet
//!        ┌────────────────────────────────────────▶ Stable ◀──────────────────────▶ Unreleased
//!        │                                            │                                │
//!   (joins at epoch 0)                                │ partitions to give up          │
//!                                                     ▼                                │
//!                                                 Unrevoked ◀──────────────────────────┘
//!                                                     └── it no longer names them as its own: on to the target
//! ```
//!
//! A group can include members that use the classic protocol; their joins act as heartbeats (`classic_member.rs`). A
//! group can also change its protocol while it has members (`migration.rs`).
//!
//! Invariants, at the end of every event:
//! - A partition has at most one holder: a member that was assigned it and has neither released it nor timed out.
//! - The epochs of the group, the target and each member never decrease, except for the special epoch with which a
//!   static member leaves temporarily.
//! - Every member has a session timer. A member that must release partitions also has a rebalance timer, unless it uses
//!   the classic protocol.
//!
//! A member is `Unrevoked` while it must still give up partitions, and `Unreleased` while it waits for those that
//! others hold. To *fence* a member is to remove it after a timeout. `changes` marks the records of the group that must
//! be written to the log after the event.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use daybook_types::{GroupId, PartitionId};
use tracing::info;

use crate::assignment::{Assignor, KnownTopic, Partitions};
use crate::classic::IdSource;
use crate::error::GroupError;
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::Changes;

mod classic_encoding;
mod classic_member;
mod commit;
mod describe;
mod heartbeat;
mod member;
mod migration;
mod reconcile;
mod regexes;
mod stored;
mod target_assignment;

pub use classic_encoding::read_assignment;
pub use commit::CommitPermit;
pub use describe::{ConsumerDescription, ConsumerMemberDescription};
pub use heartbeat::{ConsumerHeartbeat, HeartbeatAnswer};

use member::Member;
use regexes::Regexes;

pub(crate) use migration::can_upgrade;

/// Kafka's states of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConsumerGroupState {
    Empty,
    /// The epoch has no target assignment yet.
    Assigning,
    /// Members are moving to their target assignments.
    Reconciling,
    Stable,
    /// The group has ended; its owner may drop it.
    Dead,
}

/// Timers that are due in the same millisecond fire in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Timer {
    /// The member did not release partitions in time.
    Rebalance(MemberId),
    /// The classic member did not rejoin in time.
    Join(MemberId),
    /// The classic member did not sync in time.
    Sync(MemberId),
    /// The member's session timed out.
    Session(MemberId),
}

#[derive(Debug)]
pub struct ConsumerGroup {
    id: GroupId,
    settings: Arc<Settings>,
    epoch: Generation,
    /// For which epoch the target assignment was made.
    target_epoch: Generation,
    target_made_at: Option<MonotonicMs>,
    /// When the last target was computed, or else when the group was created.
    changed_at: MonotonicMs,
    members: BTreeMap<MemberId, Member>,
    by_instance: HashMap<InstanceId, MemberId>,
    /// The member that holds each partition.
    holders: HashMap<PartitionId, MemberId>,
    /// The topics that members want and that exist.
    topics: BTreeMap<Arc<str>, KnownTopic>,
    /// The catalog version from which `topics` was read; `None` if it must be read again.
    topics_version: Option<u64>,
    regexes: Regexes,
    timers: crate::timers::Timers<Timer>,
    members_bytes: usize,
    is_dead: bool,
    changes: Changes,
}

impl ConsumerGroup {
    pub fn new(id: GroupId, settings: Arc<Settings>, now: MonotonicMs) -> Self {
        Self {
            id,
            settings,
            epoch: Generation(0),
            target_epoch: Generation(0),
            target_made_at: None,
            changed_at: now,
            members: BTreeMap::new(),
            by_instance: HashMap::new(),
            holders: HashMap::new(),
            topics: BTreeMap::new(),
            topics_version: None,
            regexes: Regexes::default(),
            timers: crate::timers::Timers::default(),
            members_bytes: 0,
            is_dead: false,
            changes: Changes { all: true, ..Changes::default() },
        }
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.timers.next()
    }

    /// Fires all timers that are due.
    pub fn tick(&mut self, now: MonotonicMs) {
        while let Some(timer) = self.timers.pop_due(now) {
            match timer {
                Timer::Rebalance(id) => self.fence(&id, "it did not release partitions within its rebalance timeout"),
                Timer::Join(id) => self.fence(&id, "it did not join again within its rebalance timeout"),
                Timer::Sync(id) => self.fence(&id, "it did not sync within its rebalance timeout"),
                Timer::Session(id) => self.fence(&id, "it sent no heartbeat within its session timeout"),
            }
        }
    }

    pub fn state(&self) -> ConsumerGroupState {
        if self.is_dead {
            ConsumerGroupState::Dead
        } else if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch > self.target_epoch {
            ConsumerGroupState::Assigning
        } else if self.members.values().any(|member| !member.is_reconciled_to(self.target_epoch)) {
            ConsumerGroupState::Reconciling
        } else {
            ConsumerGroupState::Stable
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn may_delete(&self) -> Result<(), GroupError> {
        if self.members.is_empty() { Ok(()) } else { Err(GroupError::NonEmptyGroup) }
    }

    /// Ends the group.
    pub fn close(&mut self) {
        self.is_dead = true;
        self.timers.clear();
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        const GROUP_BYTES: usize = 2048;
        const HOLDER_BYTES: usize = 256;
        GROUP_BYTES + self.id.as_str().len() + self.members_bytes + self.holders.len() * HOLDER_BYTES
    }

    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(|name| &**name)
    }

    /// Whether any member subscribes to the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| {
            let by_regex = member.subscription.regex.as_ref().and_then(|regex| self.regexes.names(regex));
            member.subscription.names.contains(topic) || by_regex.is_some_and(|names| names.contains(topic))
        })
    }

    /// The assignor with the most votes, or the server's default if no member votes.
    pub fn assignor(&self) -> Assignor {
        let votes = |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        // In a tie the last one wins, so the default comes last.
        Assignor::ALL.into_iter().rev().max_by_key(|assignor| votes(*assignor)).unwrap_or(Assignor::Uniform)
    }

    fn fence(&mut self, id: &MemberId, reason: &'static str) {
        if self.members.contains_key(id) {
            info!(group = %self.id, member = %id, reason, "member is fenced");
            self.remove_member(id);
        }
    }

    fn insert_member(&mut self, member: Member) {
        self.changes.members.insert(member.id.clone());
        if let Some(instance) = &member.instance {
            self.by_instance.insert(instance.clone(), member.id.clone());
        }
        self.members_bytes += member.bytes();
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member, releases its partitions and starts a new epoch.
    fn remove_member(&mut self, id: &MemberId) {
        let Some(member) = self.take_member(id) else { return };
        for partition in member.holds() {
            self.holders.remove(partition);
        }
        self.topics_version = None;
        self.bump_epoch();
    }

    /// Removes a member without releasing its partitions.
    fn take_member(&mut self, id: &MemberId) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.changes.members.insert(id.clone());
        self.members_bytes -= member.bytes();
        if let Some(instance) = &member.instance
            && self.by_instance.get(instance) == Some(id)
        {
            self.by_instance.remove(instance);
        }
        for timer in [Timer::Rebalance, Timer::Join, Timer::Sync, Timer::Session] {
            self.timers.cancel(&timer(id.clone()));
        }
        Some(member)
    }

    /// Transfers the state of a returning static member to its new id, except for its epoch.
    fn rename_member(&mut self, old: &MemberId, new: &MemberId) {
        let Some(mut member) = self.take_member(old) else { return };
        info!(group = %self.id, old_member = %old, member = %new, "static member is replaced");
        for partition in member.holds() {
            self.holders.insert(*partition, new.clone());
        }
        member.id = new.clone();
        member.epoch = Generation(0);
        member.previous_epoch = Generation(0);
        self.insert_member(member);
    }

    fn bump_epoch(&mut self) {
        self.epoch = self.epoch.next();
        self.changes.state = true;
        info!(group = %self.id, epoch = %self.epoch, members = self.members.len(), "group has a new epoch");
    }

    /// The target of a member, limited to the topics that it still subscribes to.
    fn wanted_target(&self, id: &MemberId) -> Partitions {
        let Some(member) = self.members.get(id) else { return Partitions::new() };
        let wants = self.wanted_topics(&member.subscription);
        let wants =
            |partition: &&PartitionId| wants.binary_search_by_key(&partition.topic, |(topic, _)| *topic).is_ok();
        member.target.iter().filter(wants).copied().collect()
    }

    fn new_member_id(ids: &mut dyn IdSource) -> MemberId {
        MemberId::new(&ids.draw())
    }
}

impl ConsumerGroupState {
    /// Kafka's name of the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

#[cfg(test)]
mod tests;
