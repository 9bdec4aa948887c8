//! Moves partitions between the members of a consumer group (KIP-848), so that no partition ever has two readers.
//!
//! The server computes a *target assignment*, which says which member should read which partition. It cannot simply
//! send that to each member, because the previous reader of a partition may still be processing its records. Instead,
//! each heartbeat moves its sender as far towards its target as is safe. Kafka calls this *reconciliation*.
//!
//! 1. If the member still reads partitions that are not in its target, it is asked to give them up, and gets nothing
//!    new. Its state is `Unrevoked`, and it keeps its old epoch. It is removed if it does not comply within its
//!    rebalance timeout.
//! 2. When a heartbeat no longer lists those partitions as *owned*, they become free. The member gets the epoch of the
//!    target, and each partition of its target that no other member holds.
//! 3. If another member still holds one of them, the state is `Unreleased`, and each heartbeat tries again. Otherwise
//!    it is `Stable`.
//!
//! For example, A reads the partitions 0 and 1 in epoch 4. B joins, and the target of epoch 5 gives partition 1 to B:
//!
//! ```text
//! heartbeat        answer                state of the sender
//! B owns nothing   epoch 5, nothing      Unreleased: A holds 1
//! A owns 0 and 1   epoch 4, partition 0  Unrevoked
//! A owns 0         epoch 5, partition 0  Stable
//! B owns nothing   epoch 5, partition 1  Stable
//! ```
//!
//! Invariant: `holders` maps each partition to at most one member. A member holds the partitions that are assigned to
//! it, and those that it has not given up yet.
//!
//! These are methods of `ConsumerGroup` (`consumer.rs`), the state machine of one group. A member's `assigned` and
//! `to_revoke` have the partitions that it may read and those that it must give up, each with the epoch in which it got
//! them (`Held`). `wanted_target` is its target without the topics that it no longer subscribes to. `changes` marks
//! what must be stored in the log. A `classic` member uses Kafka's older group protocol.

use std::collections::btree_map::Entry;

use daybook_types::PartitionId;
use tracing::debug;

use super::member::{Held, MemberState};
use super::{ConsumerGroup, Timer};
use crate::assignment::Partitions;
use crate::ident::{MemberId, MonotonicMs};

impl ConsumerGroup {
    /// Moves the member `id` towards its target, if it can make progress. `owned` has the partitions that its heartbeat
    /// reports as still in use, or is `None` if the heartbeat omits them. If `subscription_changed` is set, the member
    /// must give up the topics that it no longer subscribes to, even before a new target is computed.
    pub(super) fn reconcile(
        &mut self,
        id: &MemberId,
        owned: Option<&Partitions>,
        subscription_changed: bool,
        now: MonotonicMs,
    ) {
        let Some(member) = self.members.get(id) else { return };
        let continues = match member.state {
            MemberState::Stable => member.epoch != self.target_epoch || subscription_changed,
            MemberState::Unrevoked => subscription_changed || !owns_any(owned, &member.to_revoke),
            MemberState::Unreleased => true,
        };
        if continues {
            self.advance(id, owned, now);
        }
    }

    /// Asks the member to give up what is not in its target. If nothing is left to give up, assigns the free partitions
    /// of its target.
    fn advance(&mut self, id: &MemberId, owned: Option<&Partitions>, now: MonotonicMs) {
        let target = self.wanted_target(id);
        let Some(member) = self.members.get(id) else { return };
        let mut assigned = member.assigned.clone();
        let mut to_revoke = Held::new();
        assigned.retain(|partition, epoch| {
            let stays = target.contains(partition);
            if !stays {
                to_revoke.insert(*partition, *epoch);
            }
            stays
        });
        // Partitions that were revoked earlier and that the member still owns.
        if owns_any(owned, &member.to_revoke) {
            to_revoke.extend(member.to_revoke.iter().filter(|(partition, _)| is_owned(owned, partition)));
        }
        if owns_any(owned, &to_revoke) {
            return self.settle_member(id, MemberState::Unrevoked, assigned, to_revoke, now);
        }
        let mut state = MemberState::Stable;
        for partition in target {
            let Entry::Vacant(slot) = assigned.entry(partition) else { continue };
            if self.holders.get(&partition).is_none_or(|holder| holder == id) {
                slot.insert(self.target_epoch);
            } else {
                state = MemberState::Unreleased;
            }
        }
        if let Some(member) = self.members.get_mut(id) {
            member.set_epoch(self.target_epoch);
        }
        self.settle_member(id, state, assigned, Held::new(), now);
    }

    /// Stores the member's new state and updates partition holders and timers.
    fn settle_member(&mut self, id: &MemberId, state: MemberState, assigned: Held, to_revoke: Held, now: MonotonicMs) {
        let Some(member) = self.members.get_mut(id) else { return };
        for partition in member.holds() {
            self.holders.remove(partition);
        }
        self.changes.members.insert(id.clone());
        member.state = state;
        member.assigned = assigned;
        member.to_revoke = to_revoke;
        for partition in member.holds() {
            let other = self.holders.insert(*partition, id.clone());
            debug_assert!(other.is_none(), "{partition} is held by {other:?} and given to {id}");
        }
        debug!(
            group = %self.id, member = %id, epoch = %member.epoch, ?state, assigned = member.assigned.len(),
            to_revoke = member.to_revoke.len(), "member moves towards its target"
        );
        let timer = Timer::Rebalance(id.clone());
        if state != MemberState::Unrevoked {
            self.timers.cancel(&timer);
        } else if member.classic.is_none() {
            // A classic member is limited by its join and sync timers instead.
            self.timers.set(timer, now.plus(member.rebalance_timeout_ms));
        }
    }
}

fn is_owned(owned: Option<&Partitions>, partition: &PartitionId) -> bool {
    owned.is_none_or(|owned| owned.contains(partition))
}

/// A member that does not report its partitions is assumed to own all of them.
fn owns_any(owned: Option<&Partitions>, partitions: &Held) -> bool {
    partitions.keys().any(|partition| is_owned(owned, partition))
}
