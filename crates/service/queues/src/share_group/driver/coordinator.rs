//! Handles the heartbeats of share groups (KIP-932), and removes the members that stop sending them.
//!
//! This service runs on the leader of the main shard. It only decides from which partitions each member fetches. The
//! records are delivered by the leader of each partition, through [`ShareDelivery`]. Members are not stored, so they
//! join again after a change of leader.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_handle::{Service, ShardHandle, StopSignal};
use daybook_types::{GroupId, TopicId};
use parking_lot::Mutex;

use super::ShareDelivery;
use super::timer::Timer;
use crate::delivery::MonotonicMs;
use crate::share_group::core::{Group, GroupRules, Heartbeat, HeartbeatOutcome, SessionKey};
use crate::share_group::error::ShareError;

/// The service that coordinates share groups. Each term starts without members.
pub struct ShareService(pub ShareDelivery);

/// A handle to the coordinator. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct ShareCoordinator {
    pub(super) shard: ShardHandle,
    pub(super) delivery: ShareDelivery,
    pub(super) groups: Arc<Mutex<HashMap<GroupId, Group>>>,
    timer: Arc<Timer>,
}

impl Service for ShareService {
    const NAME: &'static str = "share_coordinator";
    type Api = ShareCoordinator;

    fn start(
        &self,
        shard: ShardHandle,
        stop: StopSignal,
    ) -> (ShareCoordinator, impl Future<Output = ()> + Send + 'static) {
        let timer = Arc::new(Timer::new());
        let coordinator = ShareCoordinator { shard, delivery: self.0.clone(), groups: Arc::default(), timer };

        let api = coordinator.clone();
        (api, stop.cancel(async move { coordinator.timer.run(|now| coordinator.expire_members(now)).await }))
    }
}

impl ShareCoordinator {
    /// A member joins, stays or leaves. A leaving member keeps its share session, because its last acknowledgements use
    /// another connection and may arrive later.
    pub fn heartbeat(&self, group: &GroupId, beat: Heartbeat) -> Result<HeartbeatOutcome, ShareError> {
        if group.as_str().is_empty() {
            return Err(ShareError::InvalidGroupId);
        }

        let settings = &self.delivery.inner.settings;
        let now = self.timer.now();
        let session_timeout_ms = self.delivery.inner.group_settings(group).session_timeout_ms;
        let rules = GroupRules { members_max: settings.members_max, session_timeout_ms };

        let mut groups = self.groups.lock();
        if !groups.contains_key(group) && groups.len() >= settings.groups_max {
            return Err(ShareError::Full);
        }

        let entry = groups.entry(group.clone()).or_default();
        let outcome = entry.heartbeat(beat, &|name| self.topic(name), &rules, now);
        if entry.is_empty() {
            groups.remove(group);
        }

        self.timer.wake_for(now.plus(session_timeout_ms));
        Ok(outcome?)
    }

    /// Returns the next deadline. Records that a member holds on other nodes are released when their locks expire.
    fn expire_members(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        let mut groups = self.groups.lock();
        let mut gone = Vec::new();
        for (id, group) in groups.iter_mut() {
            let expired = group.expire(&|name| self.topic(name), now);
            gone.extend(expired.into_iter().map(|member| SessionKey { group: id.clone(), member }));
        }

        groups.retain(|_, group| !group.is_empty());
        let next = groups.values().filter_map(Group::next_deadline).min();
        drop(groups);

        gone.iter().for_each(|key| self.delivery.inner.end_session(key));
        next
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.shard.catalog().topic(name).map(|topic| (topic.id, topic.partitions))
    }
}
