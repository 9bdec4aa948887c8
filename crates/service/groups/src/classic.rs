//! One group of Kafka's classic protocol, as a state machine without I/O.
//!
//! In this protocol, the clients divide the partitions themselves, in a *rebalance*. All members send JoinGroup and
//! wait. The server then begins a new *generation*, and makes one member the *leader*. The leader computes the
//! assignment and submits it with SyncGroup, from which the others receive their parts. A *static* member has a
//! configured instance id, and keeps its place across restarts. A *pending* member has been given an id, but has not
//! joined with it yet.
//!
//! The group uses no clock and no randomness: every call carries its time, and new ids come from the given
//! [`IdSource`]. Responses are returned as [`Effect`]s, and [`Group::next_deadline`] says when to call [`Group::tick`].
//!
//! ```text
//!            first join                  all joined, or timeout
//!   Empty ─────────────▶ PreparingRebalance ─────────────▶ CompletingRebalance
//!     ▲                    │      ▲    ▲                      │      │
//!     └────── no members ──┘      │    └── a member left or ──┘      │ the leader syncs
//!                                 │        did not sync in time      ▼
//!                                 └───── joins, leaves, expiry ─── Stable
//! ```
//!
//! Invariants, at the end of every event:
//! - A group without members is Empty (or Dead), one with members isn't; every change from the one to the other and every
//!   completed rebalance is a new generation.
//! - Joins wait only in PreparingRebalance, syncs only in CompletingRebalance, and every one of them is answered.
//! - Members without a waiting request, new members and pending members have a session timer.
//! - PreparingRebalance has a join timer, CompletingRebalance a sync timer; Dead has none.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;

use crate::answer::{GroupDescription, GroupKind, JoinRefused, Joined, ListedGroup, Synced};
use crate::error::GroupError;
use crate::ident::{Generation, MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::Changes;

mod heartbeat_commit_leave;
mod join;
mod member;
mod member_list;
mod migration;
mod protocols;
mod rebalance;
mod session_timeout;
mod stored;
mod subscription;
mod sync;
mod timers;

pub use crate::ident::WaiterId;

pub(crate) use member::duration_ms;
use member_list::MemberList;
pub(crate) use migration::{HandOver, HandedMember};
pub(crate) use protocols::{ProtocolCounts, Protocols};
use timers::{Timer, Timers};

/// The protocol type of classic groups of consumers.
pub(crate) const CONSUMER_PROTOCOL: &str = "consumer";

/// Kafka's states of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GroupState {
    Empty,
    /// Members are asked to join.
    PreparingRebalance,
    /// The generation is known; the leader's assignments are not.
    CompletingRebalance,
    Stable,
    /// The group has ended; its owner may drop it.
    Dead,
}

/// A response to a waiting or new request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    AnswerJoin { waiter: WaiterId, answer: Result<Joined, JoinRefused> },
    AnswerSync { waiter: WaiterId, answer: Result<Synced, GroupError> },
}

/// The source of the random part of new member ids.
pub trait IdSource {
    fn draw(&mut self) -> String;
}

#[derive(Debug)]
pub struct Group {
    id: GroupId,
    settings: Arc<Settings>,
    state: GroupState,
    generation: Generation,
    /// The protocol type of the last members, if the group ever had any.
    protocol_type: Option<Arc<str>>,
    /// The protocol, such as an assignor, that the members have chosen. It is set while there is a generation with
    /// members.
    protocol_name: Option<Arc<str>>,
    member_list: MemberList,
    /// Set while the first rebalance of the group waits for further members.
    gathering: Option<InitialDelay>,
    timers: Timers,
    effects: Vec<Effect>,
    changes: Changes,
    /// A static member will learn a new member id when the next generation begins.
    has_new_static_id: bool,
}

/// The first rebalance waits for a delay, and repeats the delay as long as new members joined during the last one
/// (KIP-134).
#[derive(Clone, Copy, Debug)]
struct InitialDelay {
    /// The maximum additional wait after the current delay.
    remaining_ms: u64,
    member_came: bool,
}

impl Group {
    pub fn new(id: GroupId, settings: Arc<Settings>) -> Self {
        Self {
            id,
            settings,
            state: GroupState::Empty,
            generation: Generation(0),
            protocol_type: None,
            protocol_name: None,
            member_list: MemberList::default(),
            gathering: None,
            timers: Timers::default(),
            changes: Changes::default(),
            has_new_static_id: false,
            effects: Vec::new(),
        }
    }

    /// When `tick` must be called next. An earlier event may change it.
    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.timers.next()
    }

    /// Fires all timers that are due.
    pub fn tick(&mut self, now: MonotonicMs) -> Vec<Effect> {
        while let Some(timer) = self.timers.pop_due(now) {
            match timer {
                Timer::Join => self.on_join_time_over(now),
                Timer::Sync => self.on_sync_timeout(now),
                Timer::Session(member) => self.on_session_timeout(&member, now),
            }
        }
        self.take_effects()
    }

    pub fn state(&self) -> GroupState {
        self.state
    }

    /// Whether the group has neither members nor pending members, so that it can be dropped.
    pub fn is_vacant(&self) -> bool {
        self.state == GroupState::Empty && self.member_list.pending_count() == 0
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        const GROUP_BYTES: usize = 1024;
        GROUP_BYTES + self.id.as_str().len() + self.member_list.bytes()
    }

    /// Whether the group may be deleted: it has no members.
    pub fn may_delete(&self) -> Result<(), GroupError> {
        match self.state {
            GroupState::Empty | GroupState::Dead => Ok(()),
            GroupState::PreparingRebalance | GroupState::CompletingRebalance | GroupState::Stable => {
                Err(GroupError::NonEmptyGroup)
            }
        }
    }

    /// Ends the group and answers all waiting requests with `error`.
    pub fn close(&mut self, error: GroupError) -> Vec<Effect> {
        for id in self.member_list.ids() {
            self.refuse_waiting_join(&id, error, id.clone());
            self.refuse_waiting_sync(&id, error);
        }
        self.member_list = MemberList::default();
        self.gathering = None;
        self.timers.clear();
        self.state = GroupState::Dead;
        self.take_effects()
    }

    /// Whether a member subscribes to the topic. Assumed true while the subscriptions are unknown.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.member_list.iter().any(|member| {
            let metadata = self.protocol_name.as_ref().and_then(|name| member.protocols.metadata(name));
            let topics = metadata.and_then(|metadata| subscription::topics(metadata));
            topics.is_none_or(|topics| topics.contains(topic.as_bytes()))
        })
    }

    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        let protocol = self.protocol_name.as_ref().filter(|_| self.is_of_consumers());
        let lists = self
            .member_list
            .iter()
            .filter_map(move |member| subscription::topics(member.protocols.metadata(protocol?)?));
        lists.flatten().filter_map(|name| std::str::from_utf8(name).ok())
    }

    /// Whether the members are consumers, whose subscriptions can be parsed.
    pub fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL)
    }

    pub fn describe(&self) -> GroupDescription {
        let protocol_name = if self.state == GroupState::Stable { self.protocol_name.clone() } else { None };
        GroupDescription {
            state: self.state,
            generation: self.generation,
            protocol_type: self.protocol_type_or_empty(),
            leader: self.member_list.leader().cloned(),
            members: self.member_list.iter().map(|member| member.describe(protocol_name.as_deref())).collect(),
            protocol_name,
        }
    }

    pub fn listed(&self) -> ListedGroup {
        ListedGroup {
            group: self.id.clone(),
            kind: GroupKind::Classic,
            state: self.state.as_str(),
            protocol_type: self.protocol_type_or_empty(),
        }
    }

    fn protocol_type_or_empty(&self) -> Arc<str> {
        self.protocol_type.clone().unwrap_or_else(|| "".into())
    }

    fn protocol_name_or_empty(&self) -> Arc<str> {
        self.protocol_name.clone().unwrap_or_else(|| "".into())
    }

    fn accept_join(&mut self, waiter: WaiterId, joined: Joined) {
        self.effects.push(Effect::AnswerJoin { waiter, answer: Ok(joined) });
    }

    fn refuse_join(&mut self, waiter: WaiterId, error: GroupError, member: MemberId) {
        self.effects.push(Effect::AnswerJoin { waiter, answer: Err(JoinRefused { error, member }) });
    }

    fn refuse_waiting_join(&mut self, id: &MemberId, error: GroupError, shown_id: MemberId) {
        if let Some(waiter) = self.member_list.take_join_waiter(id) {
            self.refuse_join(waiter, error, shown_id);
        }
    }

    fn accept_sync(&mut self, waiter: WaiterId, assignment: Bytes) {
        let synced = Synced {
            protocol_type: self.protocol_type_or_empty(),
            protocol_name: self.protocol_name_or_empty(),
            assignment,
        };
        self.effects.push(Effect::AnswerSync { waiter, answer: Ok(synced) });
    }

    fn refuse_sync(&mut self, waiter: WaiterId, error: GroupError) {
        self.effects.push(Effect::AnswerSync { waiter, answer: Err(error) });
    }

    fn refuse_waiting_sync(&mut self, id: &MemberId, error: GroupError) {
        if let Some(waiter) = self.member_list.get_mut(id).and_then(|member| member.sync_waiter.take()) {
            self.refuse_sync(waiter, error);
        }
    }

    fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }
}

impl GroupState {
    /// Kafka's name of the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests;
