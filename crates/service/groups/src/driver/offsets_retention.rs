//! Deletes the committed offsets that a Kafka group no longer uses, after `offsets.retention.minutes` (KIP-211,
//! KIP-496). The coordinator calls this periodically. Otherwise the state of abandoned groups would stay permanently.
//!
//! An offset expires if it was not committed during the retention time, and
//! - its group has had no members during that time, or
//! - its group has members, and it is known that none subscribes to its topic.
//!
//! A group with neither members nor offsets is removed.
//!
//! `Coordinator` (`driver.rs`) runs all groups on the leader. `with_stripe` locks the *stripe*, the part of the groups
//! in memory to which one belongs, so no member can join between a check and its command. The log has the offsets, and
//! separately the *memberships*: the stored members of each group, with the time of their last change. A group is
//! *vacant* if it has no members and awaits none. `unstable_offsets` are those that open transactions are about to
//! commit.

use std::collections::{BTreeSet, HashMap};

use daybook_command::{DeleteOffsets, ExpireOffsets};
use daybook_handle::ShardHandle;
use daybook_types::{GroupId, PartitionId, TimestampMs};
use tracing::info;

use super::Coordinator;
use super::lock_stripe::LockStripe;
use crate::error::GroupError;

impl Coordinator {
    /// Deletes the offsets of `log` that are expired at `now`, and the unused groups. Fails if the coordinator cannot write.
    pub async fn expire_offsets(&self, log: &ShardHandle, now: TimestampMs) -> Result<(), GroupError> {
        let cutoff = TimestampMs(now.0.saturating_sub_unsigned(self.inner.settings.offsets_retention_ms));
        // This is `cutoff`, unless a jump of the clock has given entries too old a time. The command repeats it, so
        // that an offset which is committed meanwhile stays.
        let committed_until = log.expired_before(cutoff);
        let mut groups: BTreeSet<GroupId> = log.inspect_memberships(|all| all.groups().keys().cloned().collect());
        groups.extend(log.groups().into_iter().map(|(group, _)| group));
        groups.extend(self.list()?.into_iter().map(|listed| listed.group));
        for group in &groups {
            let answer = self.with_stripe(group, |stripe, _| {
                let partitions = expired(stripe, log, group, committed_until);
                Ok((!partitions.is_empty()).then(|| {
                    info!(%group, partitions = partitions.len(), "offsets expire (group.offsets_retention_minutes)");
                    let offsets = DeleteOffsets { group: group.clone(), partitions };
                    self.inner.queue.propose(ExpireOffsets { offsets, committed_until })
                }))
            })?;
            match answer {
                Some(answer) => answer.await?,
                None => tokio::task::yield_now().await,
            }
            self.with_stripe(group, |stripe, _| {
                if is_empty(stripe, log, group)
                    && log.unstable_offsets(group).is_empty()
                    && log.group_offsets(group).is_none()
                {
                    stripe.delete(group);
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Whether the group has no members, neither in memory nor in the log, which can be behind.
fn is_empty(stripe: &LockStripe, log: &ShardHandle, id: &GroupId) -> bool {
    stripe.get(id).is_none_or(|group| group.is_vacant())
        && log.inspect_memberships(|all| all.groups().get(id).is_none_or(|stored| stored.members.is_empty()))
}

fn expired(stripe: &mut LockStripe, log: &ShardHandle, id: &GroupId, until: TimestampMs) -> Vec<PartitionId> {
    let Some(offsets) = log.group_offsets(id) else { return Vec::new() };
    let old =
        offsets.offsets.iter().filter(|(_, offset)| offset.committed_at <= until).map(|(partition, _)| *partition);
    if !is_empty(stripe, log, id) {
        let Some(group) = stripe.get(id).filter(|group| !group.is_vacant()) else { return Vec::new() };
        let catalog = log.catalog();
        let may_expire =
            |topic| catalog.topic_by_id(topic).is_some_and(|topic| group.may_expire_offsets_of(topic.name.as_str()));
        let mut by_topic = HashMap::new();
        return old.filter(|old| *by_topic.entry(old.topic).or_insert_with(|| may_expire(old.topic))).collect();
    }
    match log.inspect_memberships(|all| all.groups().get(id).map(|stored| stored.changed_at)) {
        Some(empty_since) if empty_since > until => Vec::new(),
        None if !offsets.protocol_type.is_empty() => {
            // The group had members under a version that did not store them, so its retention starts now. `evict`
            // stores an empty membership with the present time.
            stripe.evict(id);
            Vec::new()
        }
        _ => old.collect(),
    }
}
