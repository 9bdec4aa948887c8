//! Handles the acknowledgements with which a member of a share group accepts, releases or rejects the records that it
//! has fetched.
//!
//! They change the state of the partition in memory, and the response waits until that state is stored in the log. So
//! an accepted record is not delivered again after a restart.
//!
//! `ShareDelivery` (in `share_group/driver.rs`) delivers the records of all share groups on this node, and `Inner` is
//! its shared state. It has the *share sessions* of KIP-932, and a `SharePartition` for each group and partition. The
//! *window* of that has the unfinished records with their locks. `load` reads the window from the log if necessary,
//! `with` locks it for a change, and `store` writes it in a task. `wake_fetches` lets the waiting fetches of a group
//! look for records again.

use daybook_types::{GroupId, PartitionId};
use futures::future::join_all;

use super::ShareDelivery;
use crate::share_group::core::{Acknowledgement, SessionKey};
use crate::share_group::error::ShareError;
use crate::share_group::ident::MemberId;

/// Acknowledgements of one partition.
#[derive(Clone, Debug)]
pub struct AcknowledgeAsk {
    pub partition: PartitionId,
    pub acknowledgements: Vec<Acknowledgement>,
}

/// The result of the acknowledgements for one partition.
pub type Taken = (PartitionId, Result<(), ShareError>);

impl ShareDelivery {
    /// Checks that a request that only acknowledges matches its session.
    pub fn begin_acknowledge(&self, group: &GroupId, member: &MemberId, epoch: i32) -> Result<(), ShareError> {
        let key = SessionKey { group: group.clone(), member: member.clone() };
        Ok(self.inner.sessions.lock().acknowledge(&key, epoch)?)
    }

    /// Applies the acknowledgements of a member, and waits until the accepted ones are stored. Returns one result for
    /// each partition.
    pub async fn acknowledge(&self, group: &GroupId, member: &MemberId, asks: Vec<AcknowledgeAsk>) -> Vec<Taken> {
        let all = asks.into_iter().map(|ask| async move {
            let partition = ask.partition;
            (partition, self.acknowledge_one(group, member, ask).await)
        });
        let taken = join_all(all).await;
        if !taken.is_empty() {
            self.inner.wake_fetches(group);
        }
        taken
    }

    /// Ends a session that the member closed, and releases its records.
    pub fn end_session(&self, group: &GroupId, member: &MemberId) {
        self.inner.end_session(&SessionKey { group: group.clone(), member: member.clone() });
    }

    async fn acknowledge_one(&self, group: &GroupId, member: &MemberId, ask: AcknowledgeAsk) -> Result<(), ShareError> {
        let inner = &self.inner;
        let rules = inner.group_settings(group).rules;
        let partition = inner.share_partition(group, ask.partition)?;
        partition.load(inner).await?;
        let now = inner.timer.now();
        partition.with(|window| {
            // A lock whose time is over must not be acknowledged, even if the timer has not fired yet.
            window.expire(&rules, now);
            window.settle(member, &ask.acknowledgements, &rules, now)
        })??;
        if rules.backoff.first_ms > 0 {
            partition.next_deadline().inspect(|deadline| inner.timer.wake_for(*deadline));
        }
        partition.store(inner).await.map_err(|_| ShareError::Lost)?
    }
}
