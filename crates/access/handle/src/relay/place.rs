//! The last step of a write to a data shard: copies the decisions of the main shard into the log of the data shard.
//!
//! A *decision* says, for example, at which offset a stored batch is appended. The data shard *places* it by applying
//! it, and only then can consumers read the batch. This loop runs on the leader of the data shard. Decisions are
//! numbered, so after a failure it continues with the first one that is not placed.
//!
//! `Link` (`relay.rs`) has the handles of both Raft groups for one term of the data shard. `main` is shard 0, which
//! orders all writes, and `replica` is the data shard, which stores the records of some partitions. `decided` is the
//! number of the next decision that `main` will make, and `placed` that of the next one that `replica` must apply.

use std::collections::VecDeque;

use daybook_command::ProposeError;
use daybook_state::apply::OrderProgress;
use daybook_types::DecisionNumber;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Link, backoff};

/// A command exceeds this by at most one decision.
const COMMAND_BYTES_MAX: usize = 1024 * 1024;
const IN_FLIGHT_MAX: usize = 8;

impl Link {
    /// Runs until it is cancelled, or the main shard no longer has this data shard.
    pub(super) async fn place_decisions(&self, mut progress: watch::Receiver<OrderProgress>) {
        let mut backoff = backoff();
        while let Err(error) = self.place_until_failure(&mut progress).await {
            tracing::debug!(shard = self.replica.id().0, %error, "placing decisions failed and will be repeated");
            sleep(backoff.next_pause()).await;
        }
    }

    async fn place_until_failure(&self, progress: &mut watch::Receiver<OrderProgress>) -> Result<(), ProposeError> {
        let mut next = self.replica.stage_progress().borrow().placed;
        let mut in_flight = VecDeque::new();

        loop {
            let decided = progress.borrow_and_update().decided;
            while next < decided && in_flight.len() < IN_FLIGHT_MAX {
                // The main shard forgets decisions once they are placed. If these are missing, a later leader has
                // placed them.
                let command = self.main.derived.decisions(self.replica.id(), next, COMMAND_BYTES_MAX);
                let command = command.ok_or(ProposeError::NotLeader)?;
                assert_eq!(command.from, next, "decisions are placed without gaps");
                assert!(!command.decisions.is_empty(), "a command places at least one decision");

                next = DecisionNumber(command.from.0 + command.decisions.len() as u64);
                in_flight.push_back((next, self.replica.submit(command).await?));
            }

            // The answer to a command is the new value of `placed`. If it is below the end of the command, the caller
            // starts again from what is really placed.
            let oldest = async {
                let (end, pending) = in_flight.front_mut()?;
                Some(pending.await.map(|applied| applied.answer >= *end))
            };
            tokio::select! {
                biased;
                Some(is_placed) = oldest => match is_placed? {
                    true => drop(in_flight.pop_front()),
                    false => return Err(ProposeError::Unknown),
                },
                changed = progress.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }
}
