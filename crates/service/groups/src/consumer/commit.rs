//! Decides whether a member of a consumer group (KIP-848) may commit or fetch offsets.
//!
//! A member that has lost a partition must not overwrite the offset of its successor. Each request therefore has the
//! member's *epoch*, which increases as its assignment changes. With the current epoch, it may commit any partition.
//! With an older one, it may commit only the partitions that it has held since then.
//!
//! `ConsumerGroup` (`consumer.rs`) is the state machine of one group. A `MemberClaim` has the member id and the epoch
//! (`generation`) that a request states, and `is_none` means a negative epoch. A member's `assigned` and `to_revoke`
//! have the partitions that it may read and those that it must give up, each with the epoch in which it got them.
//! `classic` is set for a member of the older protocol, which expects other error codes.

use std::collections::BTreeSet;

use daybook_types::PartitionId;

use super::ConsumerGroup;
use crate::error::GroupError;
use crate::ident::{Generation, MemberId};
use crate::request::MemberClaim;

/// The partitions for which offsets may be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitPermit {
    Any,
    /// Only these partitions; the others are refused with this error.
    Only(BTreeSet<PartitionId>, GroupError),
}

impl CommitPermit {
    pub fn check(&self, partition: PartitionId) -> Result<(), GroupError> {
        match self {
            Self::Only(partitions, error) if !partitions.contains(&partition) => Err(*error),
            Self::Any | Self::Only(..) => Ok(()),
        }
    }
}

impl ConsumerGroup {
    /// Decides for which partitions the claimed member may commit offsets. `knows_epochs` says whether the version of
    /// its request supports member epochs.
    pub fn check_commit(&self, claim: &MemberClaim, knows_epochs: bool) -> Result<CommitPermit, GroupError> {
        // An administrator, or a client with manual assignment, may commit only while the group is empty.
        if claim.generation.is_none() && self.members.is_empty() {
            return Ok(CommitPermit::Any);
        }
        let member = self.members.get(&claim.member).ok_or(GroupError::UnknownMemberId)?;
        let stale = if member.classic.is_some() { GroupError::IllegalGeneration } else { GroupError::StaleMemberEpoch };
        if member.classic.is_none() && !knows_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        if claim.generation == member.epoch {
            return Ok(CommitPermit::Any);
        }
        if claim.generation > member.epoch || claim.generation.is_none() {
            return Err(stale);
        }
        // The member's epoch advanced while the commit was in flight. It may still commit partitions that it has held
        // since the claimed epoch (KIP-1251).
        let held = member.assigned.iter().chain(&member.to_revoke);
        let since = held.filter(|(_, epoch)| **epoch <= claim.generation).map(|(partition, _)| *partition);
        Ok(CommitPermit::Only(since.collect(), stale))
    }

    pub fn check_fetch(&self, member: &MemberId, epoch: Generation) -> Result<(), GroupError> {
        let member = self.members.get(member).ok_or(GroupError::UnknownMemberId)?;
        match epoch == member.epoch {
            true => Ok(()),
            false if member.classic.is_some() => Err(GroupError::IllegalGeneration),
            false => Err(GroupError::StaleMemberEpoch),
        }
    }
}
