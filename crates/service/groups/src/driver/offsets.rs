//! Commits and deletes the offsets of Kafka groups, for the handlers of those requests.
//!
//! A commit is valid only while its sender is a current member, and only the coordinator knows that. So each commit is
//! checked and queued for the log under the lock of its group. No rebalance can then come between the check and the
//! write. The queue proposes only while this node is still the leader that made the check.
//!
//! These are methods of `Coordinator` (`driver.rs`), which runs all groups on the leader. `with_stripe` locks the
//! *stripe*, the part of the groups to which one belongs. `stripe.event` runs a function on that group, and returns
//! `None` if it is unknown. `queue.propose` queues a command at once, and returns a future of its result. A
//! `MemberClaim` has the member id and the generation that a request states, and a `CommitPermit` says which partitions
//! that member may commit.

use daybook_command::{CommitOffsets, CommitOffsetsInTransaction, DeleteGroup, DeleteOffsets, TransactionRefusal};
use daybook_types::GroupId;

use super::lock_stripe::LockStripe;
use super::{Coordinator, GROUP_ID_BYTES_MAX};
use crate::consumer::CommitPermit;
use crate::error::GroupError;
use crate::ident::MonotonicMs;
use crate::kind::AnyGroup;
use crate::request::MemberClaim;

impl Coordinator {
    /// Commits all offsets or none, and waits until they are applied. Sets the command's protocol type to that of the group.
    /// `knows_epochs`: whether the request version supports member epochs.
    ///
    /// # Errors
    /// A fencing error if the claimed member may not commit one of the offsets, and `NotCoordinator` if the term has ended.
    /// After `CoordinatorNotAvailable` the offsets may have been committed.
    pub async fn commit(
        &self,
        claim: &MemberClaim,
        knows_epochs: bool,
        mut commit: CommitOffsets,
    ) -> Result<(), GroupError> {
        let group = commit.group.clone();
        let answer = self.with_stripe(&group, |stripe, now| {
            admit(stripe, claim, &mut commit, now, |group| group.check_commit(claim, knows_epochs, now))?;
            Ok(self.inner.queue.propose(commit))
        })?;
        answer.await
    }

    /// Like [`Self::commit`], in a transaction (KIP-447). The inner error is the refusal by apply.
    pub async fn commit_in_transaction(
        &self,
        claim: &MemberClaim,
        mut command: CommitOffsetsInTransaction,
    ) -> Result<Result<(), TransactionRefusal>, GroupError> {
        let group = command.commit.group.clone();
        let answer = self.with_stripe(&group, |stripe, now| {
            admit(stripe, claim, &mut command.commit, now, |group| group.check_transactional_commit(claim, now))?;
            Ok(self.inner.queue.propose(command))
        })?;
        answer.await
    }

    /// Deletes offsets that [`Self::subscribed`] reported as unused. It is not an error if they do not exist.
    pub async fn delete_offsets(&self, command: DeleteOffsets) -> Result<(), GroupError> {
        let group = command.group.clone();
        self.with_stripe(&group, |_, _| Ok(self.inner.queue.propose(command)))?.await.map(drop)
    }

    /// Deletes a group and its offsets.
    ///
    /// # Errors
    /// `NonEmptyGroup` if it has members, and `UnknownGroup` if it does not exist.
    pub async fn delete(&self, group: &GroupId) -> Result<(), GroupError> {
        let (was_known, answer) = self.with_stripe(group, |stripe, _| {
            let was_known = stripe.get(group).map(AnyGroup::may_delete).transpose()?.is_some();
            stripe.delete(group);
            Ok((was_known, self.inner.queue.propose(DeleteGroup { group: group.clone() })))
        })?;
        if answer.await?.is_ok() || was_known { Ok(()) } else { Err(GroupError::UnknownGroup) }
    }
}

/// Checks that the sender may commit all offsets, and sets the protocol type of the command. A group that is unknown
/// here accepts only a commit without a generation, as from a client that assigns partitions itself.
fn admit(
    stripe: &mut LockStripe,
    claim: &MemberClaim,
    commit: &mut CommitOffsets,
    now: MonotonicMs,
    check: impl FnOnce(&mut AnyGroup) -> Result<CommitPermit, GroupError>,
) -> Result<(), GroupError> {
    if commit.group.as_str().len() > GROUP_ID_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    let checked = stripe.event(&commit.group, now, |group, scene| ((check(group), group.listed(scene.id)), Vec::new()));
    let Some((permit, listed)) = checked else {
        return if claim.generation.is_none() { Ok(()) } else { Err(GroupError::UnknownMemberId) };
    };
    let permit = permit?;
    commit.protocol_type = listed.protocol_type.to_string();
    commit.offsets.iter().try_for_each(|offset| permit.check(offset.partition))
}
