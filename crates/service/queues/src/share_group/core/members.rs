//! The members of one share group (KIP-932): who has joined, which topics each subscribes to, and from which partitions
//! it should fetch.
//!
//! Members join, stay and leave by heartbeats, and are removed when these stop. The *epoch* of a member numbers its
//! assignments, so that the server notices a lost response. None of this is stored, so members join again after a
//! restart.
//!
//! As in KIP-932, a member receives a new assignment with its next heartbeat and may use it at once. There is no
//! revocation, since records are locked individually.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_types::{PartitionId, PartitionIndex, TopicId};
use thiserror::Error;

use super::assignor::{Assignment, assign};
use crate::delivery::MonotonicMs;
use crate::share_group::ident::MemberId;

/// The epochs with which a member joins and leaves.
const EPOCH_JOIN: i32 = 0;
const EPOCH_LEAVE: i32 = -1;

/// A topic by name: its id and how many partitions it has.
pub type Topics<'a> = &'a dyn Fn(&str) -> Option<(TopicId, i32)>;

#[derive(Clone, Copy, Debug)]
pub struct GroupRules {
    pub members_max: usize,
    pub session_timeout_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Heartbeat {
    pub member: MemberId,
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// `None` if unchanged.
    pub subscribed: Option<BTreeSet<Arc<str>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatOutcome {
    pub epoch: i32,
    /// `None` if unchanged.
    pub assignment: Option<Assignment>,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum HeartbeatError {
    #[error("the member is not in the group; it must join again with epoch 0")]
    UnknownMember,
    #[error("the member epoch is fenced; the member must release its partitions and join again with epoch 0")]
    FencedEpoch,
    #[error("the group has reached its maximum number of members")]
    GroupFull,
    #[error("a member that joins must name the topics that it subscribes to")]
    NoTopics,
}

#[derive(Debug, Default)]
pub struct Group {
    epoch: i32,
    members: BTreeMap<MemberId, Member>,
    /// Every subscribed topic, with its partition count at the time of the assignment.
    topics: BTreeMap<TopicId, i32>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub epoch: i32,
    previous_epoch: i32,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub subscribed: BTreeSet<Arc<str>>,
    /// The assignment last sent to the member.
    pub assignment: Assignment,
    target: Assignment,
    expires: MonotonicMs,
}

impl Group {
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn members(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter()
    }

    pub fn heartbeat(
        &mut self,
        beat: Heartbeat,
        topics: Topics<'_>,
        rules: &GroupRules,
        now: MonotonicMs,
    ) -> Result<HeartbeatOutcome, HeartbeatError> {
        if beat.epoch == EPOCH_LEAVE {
            self.remove(&beat.member, topics).ok_or(HeartbeatError::UnknownMember)?;
            return Ok(HeartbeatOutcome { epoch: EPOCH_LEAVE, assignment: None });
        }
        let is_changed = self.admit(&beat, rules)?;
        if is_changed {
            self.epoch += 1;
        }
        self.refresh(topics, is_changed);
        let member = self.members.get_mut(&beat.member).ok_or(HeartbeatError::UnknownMember)?;
        member.expires = now.plus(rules.session_timeout_ms);
        // A member that sends the previous epoch has missed the last response.
        let sends_assignment =
            beat.epoch == EPOCH_JOIN || beat.epoch != member.epoch || member.assignment != member.target;
        if member.epoch != self.epoch {
            member.previous_epoch = member.epoch;
            member.epoch = self.epoch;
        }
        member.assignment.clone_from(&member.target);
        let assignment = sends_assignment.then(|| member.assignment.clone());
        Ok(HeartbeatOutcome { epoch: member.epoch, assignment })
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.members.values().map(|member| member.expires).min()
    }

    /// Removes members whose session has timed out.
    pub fn expire(&mut self, topics: Topics<'_>, now: MonotonicMs) -> Vec<MemberId> {
        let gone: Vec<MemberId> =
            self.members.iter().filter(|(_, member)| member.expires <= now).map(|(id, _)| id.clone()).collect();
        for id in &gone {
            self.remove(id, topics);
        }
        gone
    }

    fn remove(&mut self, id: &MemberId, topics: Topics<'_>) -> Option<Member> {
        let gone = self.members.remove(id)?;
        self.epoch += 1;
        self.refresh(topics, true);
        Some(gone)
    }

    /// Updates a member from its heartbeat. Returns whether a new assignment may be needed.
    fn admit(&mut self, beat: &Heartbeat, rules: &GroupRules) -> Result<bool, HeartbeatError> {
        let is_full = self.members.len() >= rules.members_max;
        let Some(member) = self.members.get_mut(&beat.member) else {
            if beat.epoch != EPOCH_JOIN {
                return Err(HeartbeatError::UnknownMember);
            }
            if is_full {
                return Err(HeartbeatError::GroupFull);
            }
            let subscribed =
                beat.subscribed.clone().filter(|names| !names.is_empty()).ok_or(HeartbeatError::NoTopics)?;
            let member = Member {
                epoch: 0,
                previous_epoch: 0,
                rack: beat.rack.clone(),
                client_id: beat.client_id.clone(),
                client_host: beat.client_host.clone(),
                subscribed,
                assignment: Assignment::new(),
                target: Assignment::new(),
                expires: MonotonicMs::default(),
            };
            self.members.insert(beat.member.clone(), member);
            return Ok(true);
        };
        if beat.epoch != EPOCH_JOIN && beat.epoch != member.epoch && beat.epoch != member.previous_epoch {
            return Err(HeartbeatError::FencedEpoch);
        }
        member.client_id = beat.client_id.clone();
        member.client_host = beat.client_host.clone();
        if beat.rack.is_some() {
            member.rack = beat.rack.clone();
        }
        match &beat.subscribed {
            Some(names) if *names != member.subscribed => {
                member.subscribed.clone_from(names);
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Reads the topics again and reassigns if anything changed.
    fn refresh(&mut self, topics: Topics<'_>, is_changed: bool) {
        let names: BTreeSet<&Arc<str>> = self.members.values().flat_map(|member| &member.subscribed).collect();
        let found: BTreeMap<&str, (TopicId, i32)> =
            names.into_iter().filter_map(|name| topics(name).map(|topic| (&**name, topic))).collect();
        let now: BTreeMap<TopicId, i32> = found.values().copied().collect();
        if !is_changed && now == self.topics {
            return;
        }
        let partitions = |name: &Arc<str>| {
            let (id, count) = found.get(&**name).copied().unwrap_or((TopicId::from_bytes([0; 16]), 0));
            (0..count).map(move |index| PartitionId { topic: id, index: PartitionIndex(index) })
        };
        let wanted = |member: &Member| member.subscribed.iter().flat_map(partitions).collect::<Assignment>();
        let wanted = self.members.iter().map(|(id, member)| (id.clone(), wanted(member))).collect();
        let before = self.members.iter().map(|(id, member)| (id.clone(), member.target.clone())).collect();
        if !is_changed {
            self.epoch += 1;
        }
        self.topics = now;
        for (id, target) in assign(&wanted, &before) {
            if let Some(member) = self.members.get_mut(&id) {
                member.target = target;
            }
        }
    }
}
