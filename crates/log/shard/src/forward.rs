//! Sends a follower's proposals to the leader, and answers their callers with the outcomes of this member's own apply.
//!
//! If the other member no longer leads, it has appended nothing, and the proposals are sent again. After any other
//! error, a write may have been appended, so its caller gets the error instead. The proposer has only one batch in
//! flight, which keeps the order across these retries.
//!
//! A *proposal* is the commands of one caller, and the *proposer* is the task that sends them. A proposal without
//! commands writes nothing, so it is sent again after any error. `replicas` is the number of voters that must have the
//! entry before the answer.

use std::sync::Arc;

use daybook_command::{MemberId, ProposeError};
use daybook_consensus::Status;
use tokio::time::timeout;

use crate::apply::Engine;
use crate::queue::Queued;

/// Answers the proposals of `batch`. If it was not applied here, returns those that can safely be sent again.
pub(crate) async fn forward(
    consensus: Arc<Engine>,
    status: Status,
    leader: MemberId,
    mut batch: Vec<Queued>,
) -> Result<(), Vec<Queued>> {
    let commands = batch.iter().flat_map(|queued| &queued.proposal.commands).cloned().collect();
    let replicas = batch.first().map_or(0, |queued| queued.proposal.replicas);
    match consensus.forward(leader, status.term, commands, replicas).await {
        Ok((lsn, outcomes)) => {
            let mut outcomes = outcomes.into_iter();
            for queued in batch {
                let (commands, waiter) = queued.proposal.split();
                // Only a leader reports the index to another member.
                waiter.applied(lsn, 0, outcomes.by_ref().take(commands.len()).collect());
            }
            return Ok(());
        }
        Err(ProposeError::NotLeader) => {}
        Err(error) => {
            let writes = batch.extract_if(.., |queued| !queued.proposal.commands.is_empty());
            writes.for_each(|queued| queued.proposal.refuse(error.clone()));
        }
    }
    let _ = timeout(consensus.options().heartbeat_interval, consensus.until(|now| *now != status)).await;
    Err(batch)
}
