//! Handles ConsumerGroupHeartbeat, the one request with which a member of a consumer group (KIP-848) joins, stays and
//! leaves.
//!
//! The *epoch* in the request says which: 0 joins, -1 leaves, and -2 leaves for a restart (only a static member, which
//! has an instance id). Any other value must be the epoch that the member was last given. A heartbeat that does not
//! leave then takes these steps:
//!
//! 1. It adds or updates the member. If that changes the members or the subscriptions, the epoch of the group
//!    increases.
//! 2. If the *target assignment*, which says who should read what, is older than that epoch, it computes a new one.
//! 3. It moves this member towards its target (`reconcile.rs`), and answers with the partitions that the member may
//!    read now.
//!
//! `ConsumerGroup` (`consumer.rs`) is the state machine of one group. `by_instance` finds a static member, which is
//! *away* after the epoch -2 and keeps its assignment meanwhile. `holders` says which member still has each partition,
//! including those that it must give up (`to_revoke`). `regexes` has the topics that each subscribed expression
//! matches. Setting `topics_version` to `None` makes `look_at_topics` read the topics again. `changes` marks what must
//! be stored in the log. A member's `classic` field is set if it uses the older protocol.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_types::GroupId;
use tracing::{debug, info};

use super::member::{Held, Member};
use super::{ConsumerGroup, ConsumerGroupState, Timer};
use crate::assignment::{Assignor, Partitions, Subscription, TopicFilter, TopicRegex, Topics};
use crate::classic::IdSource;
use crate::error::GroupError;
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};

/// Maximum heartbeats per second for one group during a rebalance: the larger the group, the longer each member waits.
const REBALANCE_HEARTBEATS_PER_SECOND_MAX: u64 = 2_000;

/// A heartbeat request of a member of a consumer group (KIP-848). A field is `None` if the member omitted it because it
/// did not change.
#[derive(Clone, Debug)]
pub struct ConsumerHeartbeat {
    pub group: GroupId,
    pub member: MemberId,
    pub epoch: Generation,
    pub instance: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: Option<i32>,
    pub names: Option<BTreeSet<Arc<str>>>,
    /// An empty string removes the expression.
    pub regex: Option<Arc<str>>,
    /// Limits what the member's expression matches. `None` if the member may see all topics.
    pub regex_filter: Option<Arc<dyn TopicFilter>>,
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member owns.
    pub owned: Option<Partitions>,
    /// Whether members make their ids themselves: from version 1 on (KIP-1082).
    pub makes_its_id: bool,
    /// `consumer.session.timeout.ms` of this group, if set.
    pub session_timeout_ms: Option<u64>,
    /// `consumer.heartbeat.interval.ms` of this group, if set.
    pub heartbeat_interval_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatAnswer {
    pub member: MemberId,
    pub epoch: Generation,
    /// The time until the next heartbeat.
    pub interval_ms: u64,
    /// The member's assignment, if it must be sent.
    pub assignment: Option<Partitions>,
}

impl ConsumerHeartbeat {
    /// Runs the checks that do not depend on the group.
    pub fn check(&self) -> Result<(), GroupError> {
        let invalid = |reason| Err(GroupError::InvalidRequest { reason });
        let is_empty = |text: Option<&str>| text.is_some_and(str::is_empty);
        if self.member.is_none() && (self.makes_its_id || self.epoch != Generation::JOINING) {
            return invalid("MemberId can't be empty.");
        }
        if self.group.as_str().is_empty() {
            return invalid("GroupId can't be empty.");
        }
        if is_empty(self.instance.as_ref().map(InstanceId::as_str)) {
            return invalid("InstanceId can't be empty.");
        }
        if is_empty(self.rack.as_deref()) {
            return invalid("RackId can't be empty.");
        }
        match self.epoch {
            // The owned partitions and the rebalance timeout may be omitted: librdkafka omits both when it resubscribes
            // right after leaving, and treats a refusal as fatal.
            Generation::JOINING if self.owned.as_ref().is_some_and(|owned| !owned.is_empty()) => {
                return invalid("TopicPartitions must be empty when (re-)joining.");
            }
            Generation::JOINING if self.names.is_none() && self.regex.is_none() => {
                return invalid("SubscribedTopicNames or SubscribedTopicRegex must be given when (re-)joining.");
            }
            Generation::AWAY if self.instance.is_none() => return invalid("InstanceId can't be null."),
            Generation(epoch) if epoch < Generation::AWAY.0 => return invalid("MemberEpoch is invalid."),
            _ => {}
        }
        if self.assignor.as_ref().is_some_and(|name| Assignor::of_name(name).is_none()) {
            return Err(GroupError::UnsupportedAssignor);
        }
        match self.regex.as_deref().filter(|regex| !regex.is_empty()).map(TopicRegex::new) {
            Some(Err(invalid)) => {
                debug!(group = %self.group, member = %self.member, %invalid, "member subscribes with an invalid regular expression");
                Err(GroupError::InvalidRegex)
            }
            _ => Ok(()),
        }
    }

    pub fn is_joining(&self) -> bool {
        self.epoch == Generation::JOINING
    }

    pub fn is_leaving(&self) -> bool {
        self.epoch.is_none()
    }

    /// Whether the request has all fields that can be omitted. A client sends such a request after an error, and then
    /// needs its assignment again.
    fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some() && (self.names.is_some() || self.regex.is_some()) && self.owned.is_some()
    }

    /// An upper bound on the memory that the member needs for this request.
    pub(crate) fn bytes(&self) -> usize {
        const NAME_BYTES: usize = 64;
        let names: usize = self.names.iter().flatten().map(|name| NAME_BYTES + name.len()).sum();
        names
            + self.regex.as_ref().map_or(0, |regex| regex.len())
            + self.member.as_str().len()
            + self.client_id.len()
            + self.client_host.len()
    }
}

impl ConsumerGroup {
    pub fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        topics: &dyn Topics,
        ids: &mut dyn IdSource,
        now: MonotonicMs,
    ) -> Result<HeartbeatAnswer, GroupError> {
        request.check()?;
        if request.is_leaving() {
            return self.leave(request);
        }
        self.check_room(request)?;
        let standing = self.standing(request)?;
        if let Some(regex) = request.regex.as_ref().filter(|regex| !regex.is_empty()) {
            self.regexes.add(regex, topics).map_err(|_| GroupError::InvalidRegex)?;
        }
        let id = match standing {
            SenderStatus::Member(id) => id,
            SenderStatus::Returns { old } => {
                self.rename_member(&old, &request.member);
                request.member.clone()
            }
            SenderStatus::New => {
                let id = if request.member.is_none() { Self::new_member_id(ids) } else { request.member.clone() };
                info!(group = %self.id, member = %id, client_id = %request.client_id, "member joins");
                self.insert_member(Member { instance: request.instance.clone(), ..Member::new(id.clone()) });
                id
            }
        };
        let assigned_before = self.members.get(&id).map(|member| member.assigned.clone());
        let subscription_changed = self.update_member(&id, request);
        self.filter_regex(&id, request.regex_filter.as_deref());
        self.proceed(&id, request.owned.as_ref(), subscription_changed, topics, now);
        let session_timeout_ms = request.session_timeout_ms.unwrap_or(self.settings.consumer.session_timeout_ms);
        self.timers.set(Timer::Session(id.clone()), now.plus(session_timeout_ms));
        let interval_ms = self.interval_ms(request, now);
        let member = self.members.get_mut(&id).ok_or(GroupError::UnknownMemberId)?;
        member.session_timeout_ms = session_timeout_ms;
        // A member that joins or has lost its state is sent the full assignment.
        let is_notified = request.epoch == Generation::JOINING
            || request.is_full()
            || !assigned_before.is_some_and(|before| before.keys().eq(member.assigned.keys()));
        Ok(HeartbeatAnswer {
            member: id.clone(),
            epoch: member.epoch,
            interval_ms,
            assignment: is_notified.then(|| member.assigned.keys().copied().collect()),
        })
    }

    /// Limits the matches of the member's expression to the topics that its user may see. All members with one
    /// expression share the result, which the first of them decides.
    fn filter_regex(&mut self, id: &MemberId, filter: Option<&dyn TopicFilter>) {
        let regex_of = |id: &MemberId| self.members.get(id).and_then(|member| member.subscription.regex.as_ref());
        if let Some(text) = regex_of(id)
            && self.regexes.filter(text, id, filter, |other| regex_of(other) == Some(text))
        {
            self.topics_version = None;
        }
    }

    /// Updates the group epoch and the target, and moves this member towards the target.
    pub(super) fn proceed(
        &mut self,
        id: &MemberId,
        owned: Option<&Partitions>,
        subscription_changed: bool,
        topics: &dyn Topics,
        now: MonotonicMs,
    ) {
        // Epoch 0 means that the group is new. It must advance even without a subscription, because 0 in a heartbeat
        // means a join.
        if subscription_changed || self.epoch == Generation(0) {
            self.topics_version = None;
            self.bump_epoch();
            let epoch = self.epoch;
            self.look_at_topics(topics, now);
            // `look_at_topics` raises the epoch again if the new subscription has other topics. That is the same
            // change, so it must count only once.
            self.epoch = epoch;
        } else {
            self.look_at_topics(topics, now);
        }
        self.maybe_make_target(now);
        self.reconcile(id, owned, subscription_changed, now);
    }

    fn leave(&mut self, request: &ConsumerHeartbeat) -> Result<HeartbeatAnswer, GroupError> {
        let id = &request.member;
        if let Some(instance) = &request.instance {
            self.check_instance(instance, id)?;
        }
        let member = self.members.get_mut(id).ok_or(GroupError::UnknownMemberId)?;
        if request.epoch == Generation::AWAY {
            info!(group = %self.id, member = %id, "static member leaves temporarily");
            member.epoch = Generation::AWAY;
            self.changes.members.insert(id.clone());
            for partition in std::mem::take(&mut member.to_revoke).keys() {
                self.holders.remove(partition);
            }
            self.timers.cancel(&Timer::Rebalance(id.clone()));
        } else {
            info!(group = %self.id, member = %id, "member leaves");
            self.remove_member(id);
        }
        Ok(HeartbeatAnswer { member: id.clone(), epoch: request.epoch, interval_ms: 0, assignment: None })
    }

    fn check_room(&self, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let is_known = self.members.contains_key(&request.member)
            || request.instance.as_ref().is_some_and(|instance| self.by_instance.contains_key(instance));
        if !is_known && self.members.len() >= self.settings.consumer.group_size_max {
            return Err(GroupError::GroupMaxSizeReached);
        }
        // A request that needs no additional memory is never refused.
        let growth = request.bytes().saturating_sub(self.members.get(&request.member).map_or(0, Member::bytes));
        if growth > 0 && self.members_bytes + growth > self.settings.group_bytes_max {
            return Err(GroupError::GroupTooLarge);
        }
        Ok(())
    }

    /// Determines whether the sender is a current member, a static member that returns, or new. Fails if it is fenced
    /// or unknown.
    fn standing(&self, request: &ConsumerHeartbeat) -> Result<SenderStatus, GroupError> {
        let joins = request.epoch == Generation::JOINING;
        let id = &request.member;
        if let Some(instance) = &request.instance {
            match self.by_instance.get(instance) {
                None if joins && self.members.contains_key(id) => {
                    return Err(GroupError::InvalidRequest { reason: "InstanceId can't be set after joining." });
                }
                None if joins => return Ok(SenderStatus::New),
                None => return Err(GroupError::UnknownMemberId),
                Some(old) if joins && old != id => {
                    let member = self.members.get(old).ok_or(GroupError::UnknownMemberId)?;
                    // A classic member cannot announce a temporary leave, so the newer member replaces it.
                    if member.classic.is_none() && !member.is_away() {
                        info!(group = %self.id, %instance, owner = %old, member = %id, "instance id is not released");
                        return Err(GroupError::UnreleasedInstanceId);
                    }
                    return Ok(SenderStatus::Returns { old: old.clone() });
                }
                Some(old) if joins => return Ok(SenderStatus::Returns { old: old.clone() }),
                Some(current) if current != id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        match self.members.get(id) {
            Some(member) => check_epoch(member, request).map(|()| SenderStatus::Member(id.clone())),
            None if joins => Ok(SenderStatus::New),
            None => Err(GroupError::UnknownMemberId),
        }
    }

    pub(super) fn check_instance(&self, instance: &InstanceId, id: &MemberId) -> Result<(), GroupError> {
        match self.by_instance.get(instance) {
            None => Err(GroupError::UnknownMemberId),
            Some(current) if current != id => Err(GroupError::FencedInstanceId),
            Some(_) => Ok(()),
        }
    }

    /// Updates the member from the request. Returns whether its subscription changed.
    fn update_member(&mut self, id: &MemberId, request: &ConsumerHeartbeat) -> bool {
        let known = self.members.get(id).map(|member| member.subscription.clone()).unwrap_or_default();
        let mut subscription = (*known).clone();
        if let Some(names) = &request.names {
            subscription.names.clone_from(names);
        }
        if let Some(regex) = &request.regex {
            subscription.regex = Some(regex.clone()).filter(|regex| !regex.is_empty());
        }
        let subscription = self.shared_subscription(known, subscription);
        self.change_member(id, |member| {
            let changed = !Arc::ptr_eq(&member.subscription, &subscription);
            member.subscription = subscription;
            if let Some(rack) = &request.rack {
                member.rack = Some(rack.clone());
            }
            if let Some(timeout_ms) = request.rebalance_timeout_ms {
                member.set_rebalance_timeout(timeout_ms);
            }
            if let Some(name) = &request.assignor {
                member.assignor = Assignor::of_name(name);
            }
            member.client_id = request.client_id.clone();
            member.client_host = request.client_host.clone();
            member.classic = None;
            changed
        })
    }

    /// Equal subscriptions are stored once; most members of a group have the same one.
    pub(super) fn shared_subscription(&self, known: Arc<Subscription>, new: Subscription) -> Arc<Subscription> {
        if *known == new {
            return known;
        }
        let others = self.members.values().map(|member| &member.subscription);
        others.into_iter().find(|other| ***other == new).cloned().unwrap_or_else(|| Arc::new(new))
    }

    /// Applies `change` to a member and updates the group's counters.
    pub(super) fn change_member(&mut self, id: &MemberId, change: impl FnOnce(&mut Member) -> bool) -> bool {
        let Some(member) = self.members.get_mut(id) else { return false };
        self.members_bytes -= member.bytes();
        let changed = change(member);
        self.changes.members.insert(id.clone());
        self.members_bytes += member.bytes();
        changed
    }

    /// The interval is shorter while members wait for each other, because it determines how long a rebalance takes. It
    /// also stays short for a while after each change, since changes often come in bursts.
    fn interval_ms(&self, request: &ConsumerHeartbeat, now: MonotonicMs) -> u64 {
        let quiet_ms = request.heartbeat_interval_ms.unwrap_or(self.settings.consumer.heartbeat_interval_ms);
        let is_settled = match self.state() {
            ConsumerGroupState::Reconciling => {
                self.members.values().all(|member| member.is_away() || member.is_reconciled_to(self.target_epoch))
            }
            ConsumerGroupState::Assigning => false,
            ConsumerGroupState::Empty | ConsumerGroupState::Stable | ConsumerGroupState::Dead => true,
        };
        if is_settled && self.changed_at.plus(quiet_ms) <= now {
            return quiet_ms;
        }
        let members = self.members.len() as u64;
        let rebalance_interval_ms = self.settings.consumer.rebalance_heartbeat_interval_ms;
        rebalance_interval_ms.max(members * 1_000 / REBALANCE_HEARTBEATS_PER_SECOND_MAX).min(quiet_ms)
    }
}

/// How the sender of a heartbeat relates to the group.
enum SenderStatus {
    Member(MemberId),
    /// A static member that was known by another id, or joins again with its own.
    Returns {
        old: MemberId,
    },
    New,
}

/// Checks the epoch in a heartbeat. It must be the member's current one. The previous one is accepted too, if the
/// partitions that the member reports show that it has only missed a response.
fn check_epoch(member: &Member, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let missed_an_answer =
        request.epoch == member.previous_epoch && has_at_most(request.owned.as_ref(), &member.assigned);
    if request.epoch == Generation::JOINING || request.epoch == member.epoch || missed_an_answer {
        Ok(())
    } else {
        debug!(member = %member.id, epoch = %member.epoch, given = %request.epoch, "member epoch is fenced");
        Err(GroupError::FencedMemberEpoch)
    }
}

fn has_at_most(owned: Option<&Partitions>, assigned: &Held) -> bool {
    owned.is_some_and(|owned| owned.iter().all(|partition| assigned.contains_key(partition)))
}
