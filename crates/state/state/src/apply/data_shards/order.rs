//! Applies `OrderBatches` in the main shard: assigns offsets to batches whose records are in a data shard.
//!
//! The data shard has *staged* these batches under consecutive numbers, and sends only their headers. Each is accepted
//! or refused by the same rules as a direct append. It gets exactly one *decision*, "append at this offset" or
//! "discard", which is queued for the data shard. Batches that were already ordered are skipped, so the command can be
//! repeated.
//!
//! A data shard is a Raft group that stores the records of some partitions. In its queue, `ordered` is the number of
//! the next batch to decide, and `decided` that of the next decision. With `placed`, the data shard reports up to where
//! it has carried out the decisions, which can then be forgotten.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. The *main shard* is the Raft
//! group of all members. `changed.append(id)` records that a partition has grown, for the next checkpoint and for the
//! views, and `log().wake()` wakes its waiting readers. `check_writer` refuses a topic that only a source or SQL may
//! write. A transactional batch has `seen`, an LSN that was applied before it was sent. If its producer has ended a
//! transaction since, the batch is `Late`, and must not join the next one.

use daybook_command::state_machine::EntryId;
use daybook_command::{AppendRefusal, Appended, Decision, OrderBatches, Ordered, ShardRefusal, StagedHeader};
use daybook_types::{ShardId, TimestampMs};

use super::recover::SKIPPED_BATCHES;
use crate::apply::ShardState;
use crate::apply::events::circumstances;
use crate::partition::Offered;

impl ShardState {
    pub(crate) fn order_batches(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        order: &OrderBatches,
    ) -> Result<Ordered, ShardRefusal> {
        self.derived.shard_map.borrow().find(order.shard)?;
        let queue = self.queue(order.shard);
        let before = queue.lock().progress();
        let repeated =
            before.ordered.0.checked_sub(order.from.0).ok_or(ShardRefusal::Gap { expected: before.ordered })?;
        if repeated >= SKIPPED_BATCHES / 2 {
            // A recovery of a data shard skips `SKIPPED_BATCHES` numbers. A command that is this far behind comes from
            // a leader of the time before it.
            return Err(ShardRefusal::Stale);
        }
        if order.placed > before.decided {
            return Err(ShardRefusal::Invalid);
        }

        let mut answers = Vec::with_capacity(order.headers.len());
        for staged in order.headers.iter().skip(repeated as usize) {
            let answer = self.order_batch(at, time, order.shard, staged);
            // A refused batch, or a producer's retry that adds no records, must still leave the queue of staged
            // batches.
            if matches!(answer, Err(_) | Ok((_, 0))) {
                queue.push(Decision::Discard);
            }
            answers.push(answer.map(|(appended, _)| appended));
        }

        let mut state = queue.lock();
        let decided = state.progress().decided.0 - before.decided.0;
        assert_eq!(decided, answers.len() as u64, "each staged batch gets exactly one decision");

        state.ordered = before.ordered.plus(answers.len() as u64);
        state.at = before.at.max(order.at);
        state.decisions.forget_below(order.placed.0);
        Ok(Ordered { from: before.ordered, answers })
    }

    /// Also returns the number of new records. If there are any, the partition has queued the decision.
    fn order_batch(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        shard: ShardId,
        staged: &StagedHeader,
    ) -> Result<(Appended, u64), AppendRefusal> {
        let id = staged.partition;
        let batch = Offered::Staged(&staged.header);
        self.check_writer([id], None)?;

        let context = self.derived.catalog.read().topic_by_id(id.topic).map(|topic| circumstances(at, time, topic));
        let partition =
            self.partitions.get_mut(&id).filter(|found| found.placement().is_some_and(|to| to.shard == shard));
        let (context, partition) = context.zip(partition).ok_or(AppendRefusal::UnknownPartition { partition: id })?;

        let (appended, count) = match &staged.transaction {
            None => partition.append(batch, context)?,
            Some(transaction) => {
                let producer = crate::apply::transactions::producer_of(&transaction.id, batch)?;
                let mut transactions = self.derived.transactions.write();
                if transactions.has_ended_after(&producer, transaction.seen)? {
                    return Err(AppendRefusal::Late);
                }
                transactions.admit(&producer, id, transaction.joins, time)?;
                drop(transactions);

                partition.append_in_transaction(batch, context)?
            }
        };

        if count > 0 {
            self.changed.append(id);
            partition.log().wake();
        }
        Ok((appended, count))
    }
}
