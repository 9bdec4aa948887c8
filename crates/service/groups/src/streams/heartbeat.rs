//! Handles StreamsGroupHeartbeat, the one request with which a thread of a Kafka Streams application joins its group,
//! stays and leaves (KIP-1071).
//!
//! A joining member sends the application's *topology*, which lists the topics that its parts read and write. The
//! server derives *tasks* from that. Each heartbeat then updates the member, computes a new assignment if needed, and
//! answers with the tasks that the member may run now.
//!
//! `StreamsGroup` (in `streams.rs`) is one such group, as its coordinator keeps it in memory. Its `epoch` increases
//! (`bump_epoch`) whenever a new assignment is needed. `resolved` is the topology matched with the existing topics, and
//! `gathering_since` is set while a new group waits for further members. `changes` notes which of its records must be
//! written to the log. Each `Member` has a `target` with the tasks that it should have in the end, those that are
//! `assigned` now, and those that it must give up (`to_revoke`). `reconcile.rs` moves the tasks.
//!
//! The epoch in a request is 0 to join, -1 to leave, and -2 (`AWAY`) if a static member leaves but will return.
//! `is_none` is true for both negative values. The *endpoints* tell the clients which instance of the application has
//! which partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::info;

use super::{Endpoint, Endpoints, Member, NotReady, StreamsGroup, Tasks, Timer, Topology};
use crate::assignment::Topics;
use crate::error::GroupError;
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};

/// A heartbeat request of a member of a streams group (KIP-1071). A field is `None` if the member omitted it because it
/// did not change.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    pub member: MemberId,
    pub epoch: Generation,
    /// The [`Endpoints::epoch`] that the member last received.
    pub endpoints_epoch: i32,
    pub instance: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    pub rebalance_timeout_ms: Option<u64>,
    /// Given exactly when the member joins.
    pub topology: Option<Arc<Topology>>,
    pub owned: Option<Tasks>,
    pub process: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// Asks all clients of the application to stop.
    pub shutdown: bool,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub configs: StreamsConfigs,
}

/// The effective values of the group's `streams.*` configs.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamsConfigs {
    pub session_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
    pub initial_rebalance_delay_ms: u64,
    pub standby_replicas: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsAnswer {
    pub epoch: Generation,
    /// The time until the next heartbeat.
    pub interval_ms: u64,
    pub not_ready: Option<NotReady>,
    /// The member that asked all clients to stop.
    pub shutdown_by: Option<MemberId>,
    /// The member's tasks, if they must be sent.
    pub assignment: Option<Tasks>,
    /// `None` if the member has the current ones.
    pub endpoints: Option<Arc<Endpoints>>,
}

impl StreamsHeartbeat {
    /// Runs the checks that do not depend on the group.
    pub(crate) fn check(&self) -> Result<(), GroupError> {
        let joins = self.is_joining();
        let faults = [
            (self.member.is_none(), "MemberId can't be empty."),
            (self.epoch < Generation::AWAY, "MemberEpoch is invalid."),
            (self.instance.as_ref().is_some_and(|instance| instance.0.is_empty()), "InstanceId can't be empty."),
            (joins != self.topology.is_some(), "Topology must be given when (re-)joining, and only then."),
            (joins && self.rebalance_timeout_ms.is_none(), "RebalanceTimeoutMs must be given when (re-)joining."),
            (joins && self.process.is_none(), "ProcessId must be given when (re-)joining."),
            (joins && !self.owned.as_ref().is_some_and(Tasks::is_empty), "Tasks must be empty when (re-)joining."),
        ];
        match faults.into_iter().find(|(is_fault, _)| *is_fault) {
            Some((_, reason)) => Err(GroupError::InvalidRequest { reason }),
            None => self.topology.as_deref().map_or(Ok(()), Topology::check),
        }
    }

    pub(crate) fn is_joining(&self) -> bool {
        self.epoch == Generation::JOINING
    }

    /// Whether the request adds a member, or replaces details that the group stores.
    pub(crate) fn may_grow(&self) -> bool {
        let has_details = self.rack.is_some() || self.endpoint.is_some() || self.tags.is_some();
        self.is_joining() || (has_details && !self.epoch.is_none())
    }

    /// The memory that a new group with this member needs, without tasks.
    pub(crate) fn bytes(&self) -> usize {
        self.applied_to(Member::default()).bytes() + self.topology.as_deref().map_or(0, Topology::bytes)
    }

    fn applied_to(&self, mut member: Member) -> Member {
        if self.is_joining() {
            // A joining member runs no tasks. It keeps only its target, and may now be in another process.
            let process = self.process.clone().unwrap_or_default();
            member = Member { instance: self.instance.clone(), process, target: member.target, ..Member::default() };
        }
        Member {
            id: self.member.clone(),
            rack: self.rack.clone().or(member.rack),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            endpoint: self.endpoint.clone().or(member.endpoint),
            tags: self.tags.clone().unwrap_or(member.tags),
            session_timeout_ms: self.configs.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(member.rebalance_timeout_ms),
            ..member
        }
    }
}

impl StreamsGroup {
    /// Handles a heartbeat, with which a member joins, stays or leaves. `request` must have passed
    /// [`StreamsHeartbeat::check`].
    pub fn heartbeat(
        &mut self,
        request: &StreamsHeartbeat,
        topics: &dyn Topics,
        now: MonotonicMs,
    ) -> Result<StreamsAnswer, GroupError> {
        let id = &request.member;
        let before = self.sender(request)?.cloned();
        if !request.epoch.is_none() {
            self.admit(request, before.as_ref(), now)?;
        }
        self.changes.members.insert(id.clone());
        if request.shutdown && self.shutdown_by.is_none() {
            self.shutdown_by = Some(id.clone());
            self.changes.state = true;
        }
        if request.epoch.is_none() {
            self.leave(id, request.epoch);
            return Ok(StreamsAnswer { epoch: request.epoch, ..StreamsAnswer::default() });
        }
        self.timers.set(Timer::Session(id.clone()), now.plus(request.configs.session_timeout_ms));
        self.update_tasks(&request.configs, topics, now);
        self.maybe_make_target(now);
        self.reconcile(id, request.owned.as_ref(), now);
        let endpoints =
            Some(self.endpoints()).filter(|current| request.is_joining() || current.epoch != request.endpoints_epoch);
        let member = self.members.get(id).ok_or(GroupError::UnknownMemberId)?;
        let assignment = member.assignment();
        // A member that missed a response reports other tasks than it was assigned.
        let is_news = request.is_joining()
            || before.is_none_or(|before| before.assigned != member.assigned)
            || request.owned.as_ref().is_some_and(|owned| *owned != assignment);
        Ok(StreamsAnswer {
            epoch: member.epoch,
            interval_ms: self.interval_ms(request.configs.heartbeat_interval_ms, now),
            not_ready: self.resolved.not_ready.clone(),
            shutdown_by: self.shutdown_by.clone(),
            assignment: is_news.then_some(assignment),
            endpoints,
        })
    }

    /// The member that sent the request, or the static member that it replaces. `None` for a new member.
    fn sender(&self, request: &StreamsHeartbeat) -> Result<Option<&Member>, GroupError> {
        let known = self.members.get(&request.member);
        if request.instance.is_some()
            && let Some(owner) = self.members.values().find(|member| member.instance == request.instance)
            && owner.id != request.member
        {
            return match request.is_joining() {
                true if owner.is_away() && known.is_none() => Ok(Some(owner)),
                true => Err(GroupError::UnreleasedInstanceId),
                false => Err(GroupError::FencedInstanceId),
            };
        }
        if request.is_joining() {
            return Ok(known);
        }
        let member = known.ok_or(GroupError::UnknownMemberId)?;
        let missed_an_answer = request.epoch == member.previous_epoch
            && request.owned.as_ref().is_some_and(|owned| owned.keys().all(|task| member.assigned.contains_key(task)));
        if request.epoch.is_none() || request.epoch == member.epoch || missed_an_answer {
            Ok(known)
        } else {
            Err(GroupError::FencedMemberEpoch)
        }
    }

    /// Adds or updates the member. After an error, the group is unchanged.
    fn admit(
        &mut self,
        request: &StreamsHeartbeat,
        before: Option<&Member>,
        now: MonotonicMs,
    ) -> Result<(), GroupError> {
        let member = request.applied_to(before.cloned().unwrap_or_default());
        if before.is_none() && self.members.len() >= self.settings.consumer.group_size_max {
            return Err(GroupError::GroupMaxSizeReached);
        }
        let growth = member.bytes().saturating_sub(before.map_or(0, Member::bytes));
        if growth > 0 && self.bytes() + growth > self.settings.group_bytes_max {
            return Err(GroupError::GroupTooLarge);
        }
        if let Some(topology) = &request.topology {
            self.accept_topology(topology, now)?;
            info!(group = %self.id, member = %member.id, client_id = %member.client_id, "member joins");
            if let Some(before) = before {
                self.take_member(&before.id);
            }
        }
        if before.is_none_or(|before| before.process != member.process || before.endpoint != member.endpoint) {
            self.bump_epoch();
        }
        self.members.insert(member.id.clone(), member);
        Ok(())
    }

    /// The first running member starts the application and determines its topology. The others must have the same one.
    fn accept_topology(&mut self, topology: &Arc<Topology>, now: MonotonicMs) -> Result<(), GroupError> {
        let is_stopped = self.members.values().all(Member::is_away);
        if *topology != self.topology {
            if !is_stopped {
                return Err(GroupError::OtherTopology);
            }
            self.topology = topology.clone();
            // This makes the same heartbeat resolve the new topology, and assign its tasks without the usual pause.
            self.resolved.version = None;
            self.target_made_at = None;
            self.bump_epoch();
        }
        if is_stopped {
            self.changes.state |= self.shutdown_by.take().is_some();
        }
        if self.is_empty() {
            self.gathering_since = Some(now);
        }
        Ok(())
    }

    fn leave(&mut self, id: &MemberId, epoch: Generation) {
        match self.members.get_mut(id) {
            Some(member) if epoch == Generation::AWAY && member.instance.is_some() => {
                // Its target reserves its tasks until it returns or its session ends.
                member.epoch = epoch;
                member.previous_epoch = epoch;
                member.assigned.clear();
                member.to_revoke.clear();
                self.endpoints = None;
                self.timers.cancel(&Timer::Rebalance(id.clone()));
            }
            _ => self.remove(id, "it leaves"),
        }
    }

    /// The interval is shorter during a rebalance and just after it, because tasks move only with heartbeats.
    fn interval_ms(&self, normal_ms: u64, now: MonotonicMs) -> u64 {
        let is_settled = self.gathering_since.is_none()
            && self.target_made_at.is_none_or(|at| at.plus(normal_ms) <= now)
            && self.members.values().all(|member| member.is_away() || member.is_reconciled_to(self.epoch));
        // Clients derive from the interval how long they wait for missing source topics.
        if is_settled || matches!(self.resolved.not_ready, Some(NotReady::MissingSources(_))) {
            return normal_ms;
        }
        self.settings.consumer.rebalance_heartbeat_interval_ms.min(normal_ms)
    }
}
