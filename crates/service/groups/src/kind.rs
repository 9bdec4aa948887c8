//! [`AnyGroup`] is a Kafka group of any of the three protocols: classic, consumer (KIP-848) or streams (KIP-1071).
//!
//! All groups share one namespace, but each protocol has its own state machine. This file passes each request to the
//! right one, or refuses it if the group uses another protocol. It also changes the protocol of a group. An empty group
//! takes that of its next member. A group with members can change only between classic and consumer, if the migration
//! policy allows that.
//!
//! The coordinator (`driver.rs`) calls these methods under the lock of the group. A classic JoinGroup or SyncGroup can
//! have to wait for other members. It is then known by its `WaiterId`, and a later call returns its answer as an
//! `Effect`. A `MemberClaim` has the member id and the generation or epoch that a request states. A *pending* member
//! has been given an id, but has not joined with it yet.

use std::sync::Arc;

use daybook_types::GroupId;
use daybook_types::codec::DecodeError;

use crate::answer::{GroupKind, JoinRefused, Left, ListedGroup, Synced};
use crate::assignment::Topics;
use crate::classic::{CONSUMER_PROTOCOL, Effect, Group, GroupState, IdSource, WaiterId};
use crate::consumer::{
    CommitPermit, ConsumerGroup, ConsumerGroupState, ConsumerHeartbeat, HeartbeatAnswer, can_upgrade,
};
use crate::error::GroupError;
use crate::ident::MonotonicMs;
use crate::request::{JoinRequest, Leaver, MemberClaim, SyncRequest};
use crate::settings::Settings;
use crate::stored::{self, Records, Storable};
use crate::streams::{StreamsAnswer, StreamsGroup, StreamsHeartbeat};

// The size of the variants does not matter: there are at most a few thousand groups, each stored in a map.
#[allow(clippy::large_enum_variant)]
#[derive(Debug)]
pub(crate) enum AnyGroup {
    Classic(Group),
    Consumer(ConsumerGroup),
    Streams(StreamsGroup),
}

/// The context that is available to an event of a group.
pub(crate) struct EventContext<'a> {
    pub id: &'a GroupId,
    pub settings: &'a Arc<Settings>,
    pub topics: &'a dyn Topics,
    pub ids: &'a mut dyn IdSource,
    pub now: MonotonicMs,
}

impl AnyGroup {
    pub fn restore(
        id: GroupId,
        records: &Records,
        settings: Arc<Settings>,
        topics: &dyn Topics,
        now: MonotonicMs,
    ) -> Result<Self, DecodeError> {
        match records.kind()? {
            stored::CLASSIC => Group::restore(id, records, settings, now).map(Self::Classic),
            stored::CONSUMER => ConsumerGroup::restore(id, records, settings, topics, now).map(Self::Consumer),
            stored::STREAMS => StreamsGroup::restore(id, records, settings, topics, now).map(Self::Streams),
            tag => Err(DecodeError::UnknownTag { tag }),
        }
    }

    pub fn storable(&mut self) -> &mut dyn Storable {
        match self {
            Self::Classic(group) => group,
            Self::Consumer(group) => group,
            Self::Streams(group) => group,
        }
    }

    /// Whether old offsets of the topic may expire although the group has members.
    pub fn may_expire_offsets_of(&self, topic: &str) -> bool {
        let knows_subscriptions = match self {
            Self::Classic(group) => group.is_of_consumers() && group.state() == GroupState::Stable,
            _ => true,
        };
        knows_subscriptions && !self.is_subscribed_to(topic)
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        match self {
            Self::Classic(group) => group.next_deadline(),
            Self::Consumer(group) => group.next_deadline(),
            Self::Streams(group) => group.next_deadline(),
        }
    }

    pub fn tick(&mut self, now: MonotonicMs) -> Vec<Effect> {
        match self {
            Self::Classic(group) => group.tick(now),
            Self::Streams(group) => {
                group.tick(now);
                Vec::new()
            }
            Self::Consumer(group) => {
                group.tick(now);
                Vec::new()
            }
        }
    }

    pub fn is_dead(&self) -> bool {
        match self {
            Self::Classic(group) => group.state() == GroupState::Dead,
            Self::Consumer(group) => group.state() == ConsumerGroupState::Dead,
            Self::Streams(group) => group.is_dead(),
        }
    }

    /// Whether the group has neither members nor pending members, so that it can be dropped.
    pub fn is_vacant(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_vacant(),
            Self::Consumer(group) => group.is_empty(),
            Self::Streams(group) => group.is_empty(),
        }
    }

    pub fn bytes(&self) -> usize {
        match self {
            Self::Classic(group) => group.bytes(),
            Self::Consumer(group) => group.bytes(),
            Self::Streams(group) => group.bytes(),
        }
    }

    pub fn may_delete(&self) -> Result<(), GroupError> {
        match self {
            Self::Classic(group) => group.may_delete(),
            Self::Consumer(group) => group.may_delete(),
            Self::Streams(group) if group.is_empty() => Ok(()),
            Self::Streams(_) => Err(GroupError::NonEmptyGroup),
        }
    }

    pub fn listed(&self, id: &GroupId) -> ListedGroup {
        match self {
            Self::Classic(group) => group.listed(),
            Self::Streams(group) => ListedGroup {
                group: id.clone(),
                kind: GroupKind::Streams,
                state: group.state(),
                protocol_type: GroupKind::Streams.as_str().into(),
            },
            Self::Consumer(group) => ListedGroup {
                group: id.clone(),
                kind: GroupKind::Consumer,
                state: group.state().as_str(),
                protocol_type: CONSUMER_PROTOCOL.into(),
            },
        }
    }

    /// Ends the group and answers all waiting requests with `error`. Only a classic group has such requests.
    pub fn close(&mut self, error: GroupError) -> Vec<Effect> {
        match self {
            Self::Classic(group) => group.close(error),
            Self::Streams(group) => {
                group.close();
                Vec::new()
            }
            Self::Consumer(group) => {
                group.close();
                Vec::new()
            }
        }
    }

    /// Whether offsets of the topic may not be deleted, because a member reads it.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Consumer(group) => group.is_subscribed_to(topic),
            Self::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    /// Whether offsets may be deleted at all. The subscriptions of members that are not consumers are unknown.
    pub fn may_delete_offsets(&self) -> Result<(), GroupError> {
        match self {
            Self::Classic(group) if !group.is_of_consumers() => group.may_delete(),
            _ => Ok(()),
        }
    }

    pub fn join(&mut self, request: &JoinRequest, waiter: WaiterId, scene: EventContext<'_>) -> Vec<Effect> {
        if !matches!(self, Self::Classic(_)) && self.is_vacant() {
            *self = Self::Classic(Group::new(scene.id.clone(), scene.settings.clone()));
        }
        match self {
            Self::Classic(group) => group.join(request, waiter, scene.ids, scene.now),
            Self::Streams(_) => {
                let refused =
                    JoinRefused { error: GroupError::InconsistentGroupProtocol, member: request.member.clone() };
                vec![Effect::AnswerJoin { waiter, answer: Err(refused) }]
            }
            Self::Consumer(group) => {
                let answer = group.join_classic(request, scene.topics, scene.ids, scene.now);
                vec![Effect::AnswerJoin { waiter, answer }]
            }
        }
    }

    pub fn sync(&mut self, request: &SyncRequest, waiter: WaiterId, scene: EventContext<'_>) -> Vec<Effect> {
        match self {
            Self::Classic(group) => group.sync(request, waiter, scene.now),
            Self::Streams(_) => vec![Effect::AnswerSync { waiter, answer: Err(GroupError::UnknownMemberId) }],
            Self::Consumer(group) => {
                let answer: Result<Synced, GroupError> = group.sync_classic(request, scene.topics, scene.now);
                vec![Effect::AnswerSync { waiter, answer }]
            }
        }
    }

    pub fn heartbeat(&mut self, claim: &MemberClaim, scene: EventContext<'_>) -> Result<(), GroupError> {
        match self {
            Self::Classic(group) => group.heartbeat(claim, scene.now),
            Self::Streams(_) => Err(GroupError::UnknownMemberId),
            Self::Consumer(group) => group.heartbeat_classic(claim, scene.topics, scene.now),
        }
    }

    pub fn leave(&mut self, leavers: &[Leaver], now: MonotonicMs) -> (Vec<Left>, Vec<Effect>) {
        match self {
            Self::Classic(group) => group.leave(leavers, now),
            Self::Streams(_) => (leavers.iter().map(Left::unknown).collect(), Vec::new()),
            Self::Consumer(group) => (group.leave_classic(leavers), Vec::new()),
        }
    }

    pub fn check_commit(
        &mut self,
        claim: &MemberClaim,
        knows_epochs: bool,
        now: MonotonicMs,
    ) -> Result<CommitPermit, GroupError> {
        match self {
            Self::Classic(group) => group.check_commit(claim, now).map(|()| CommitPermit::Any),
            Self::Consumer(group) => group.check_commit(claim, knows_epochs),
            Self::Streams(group) => group.check_commit(claim, knows_epochs),
        }
    }

    /// Decides for which partitions the claimed member may commit offsets in a transaction (KIP-447). Producers that
    /// predate that KIP name no member.
    pub fn check_transactional_commit(
        &mut self,
        claim: &MemberClaim,
        now: MonotonicMs,
    ) -> Result<CommitPermit, GroupError> {
        match self {
            Self::Classic(group) => group.check_transactional_commit(claim, now).map(|()| CommitPermit::Any),
            _ if claim.is_anonymous() => Ok(CommitPermit::Any),
            _ => self.check_commit(claim, true, now),
        }
    }

    /// Handles a heartbeat of the new protocol. A classic group is converted if it is empty or the migration policy
    /// allows it.
    pub fn consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        scene: EventContext<'_>,
    ) -> (Result<HeartbeatAnswer, GroupError>, Vec<Effect>) {
        if request.is_joining() && matches!(self, Self::Streams(group) if group.is_empty()) {
            *self = Self::Consumer(ConsumerGroup::new(scene.id.clone(), scene.settings.clone(), scene.now));
        }
        let mut effects = Vec::new();
        if let Self::Classic(group) = self {
            if !request.is_joining() {
                // The group of this member no longer exists. It must join again.
                return (Err(GroupError::UnknownMemberId), effects);
            }
            let consumer = if group.state() == GroupState::Empty {
                Some(ConsumerGroup::new(scene.id.clone(), scene.settings.clone(), scene.now))
            } else if can_upgrade(group, scene.settings) {
                ConsumerGroup::from_classic(group.hand_over(), scene.settings.clone(), scene.topics, scene.now)
            } else {
                None
            };
            let Some(consumer) = consumer else { return (Err(GroupError::NotConsumerGroup), effects) };
            effects = group.close(GroupError::RebalanceInProgress);
            *self = Self::Consumer(consumer);
        }
        match self {
            Self::Consumer(group) => (group.heartbeat(request, scene.topics, scene.ids, scene.now), effects),
            Self::Classic(_) | Self::Streams(_) => (Err(GroupError::NotConsumerGroup), effects),
        }
    }

    /// Handles a heartbeat of Kafka Streams. A group of another protocol is converted if it is empty.
    pub fn streams_heartbeat(
        &mut self,
        request: &StreamsHeartbeat,
        scene: EventContext<'_>,
    ) -> Result<StreamsAnswer, GroupError> {
        if request.is_joining() && !matches!(self, Self::Streams(_)) && self.may_delete().is_ok() {
            *self = Self::Streams(StreamsGroup::new(scene.id.clone(), scene.settings.clone()));
        }
        match self {
            Self::Streams(group) => group.heartbeat(request, scene.topics, scene.now),
            _ => Err(GroupError::NotStreamsGroup),
        }
    }

    /// Whether the group should be converted back to the classic protocol after an event.
    pub fn should_downgrade(&self) -> bool {
        matches!(self, Self::Consumer(group) if group.should_downgrade())
    }

    pub fn downgrade(&mut self, settings: &Arc<Settings>, topics: &dyn Topics, now: MonotonicMs) {
        if let Self::Consumer(group) = self {
            *self = Self::Classic(Group::take_over(group.to_classic(topics), settings.clone(), now));
        }
    }
}
