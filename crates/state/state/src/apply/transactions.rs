//! Applies the commands of Kafka's transactions, which SQL and sources also use under ids with their own prefixes.
//!
//! A transaction can write to several partitions and commit the offsets of consumer groups, all or nothing.
//! `crate::transaction` (here `derived.transactions`) only decides whether a producer may make a request. This file
//! carries out the result in the partitions and groups. `dispatch.rs` calls it for each such command in the log.
//!
//! For example, a producer copies records from `orders` to `invoices`:
//!
//! 1. `init_producer` gives it a producer id and an epoch, and aborts an open transaction of its predecessor.
//! 2. `append_to_transaction` appends its batch to `invoices`. The partition must have been added to the transaction,
//!    unless the command has `joins`, which adds it.
//! 3. `commit_offsets_in_transaction` stores its offset in `orders` as pending.
//! 4. `end_transaction` gets an `Ending` with these partitions and groups. `carry_out_ending` writes a marker to
//!    `invoices`, and commits the offset.
//!
//! The last step happens within one entry, so a transaction needs no second phase and is never half committed.
//!
//! A request can be delayed on its way to the log. So a command can have `seen`, an LSN that was applied before the
//! request was sent. An addition or an end is refused if the producer has ended a transaction after that LSN, and
//! offsets are refused if it has sent other offsets since.

use daybook_command::state_machine::EntryId;
use daybook_command::{
    AddToTransaction, AppendRefusal, AppendToTransaction, Appended, CommitOffsetsInTransaction, EndTransaction,
    InitProducer, ProducerIdAllocated, SQL_TRANSACTION_PREFIX, SweepTransaction, TransactionRefusal,
    TransactionalProducer,
};
use daybook_types::{PartitionId, ProducerEpoch, ProducerId, TimestampMs, TransactionalId};

use crate::apply::events::circumstances;
use crate::apply::sources::source_of;
use crate::apply::state::{Counters, ShardState};
use crate::partition::{Offered, show};
use crate::transaction::Ending;

/// Leaves room for the base of a timeline and for 2^53 further ids after any time.
const PRODUCER_ID_TIME_MS_MAX: i64 = (1 << 62) / 1000;

impl ShardState {
    pub(crate) fn init_producer(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        init: &InitProducer,
    ) -> Result<ProducerIdAllocated, TransactionRefusal> {
        self.refuse_lost_producer(init)?;

        let base = self.producer_id_base();
        let allocate = || self.counters.allocate_producer_id(base, time);
        let initialised = self.derived.transactions.write().init(init, time, allocate);
        let (producer_identity, ending) = initialised?;
        self.carry_out_ending(at, time, ending);
        Ok(producer_identity)
    }

    /// Fences a producer whose transactional id existed only in entries that a restore or a promotion has lost. It
    /// would otherwise get that id again as if it had expired, although another producer may have replaced it. The
    /// known ids were fenced when the new *timeline*, the history after that loss, began.
    fn refuse_lost_producer(&self, init: &InitProducer) -> Result<(), TransactionRefusal> {
        let Some((producer, epoch)) = init.expected else { return Ok(()) };
        let is_earlier = self.derived.timelines().is_some_and(|timelines| timelines.is_earlier_producer(producer));
        if is_earlier && self.derived.transactions.read().get(&init.transactional_id).is_none() {
            return Err(TransactionRefusal::Fenced { epoch, current: ProducerEpoch::NONE });
        }
        Ok(())
    }

    pub(crate) fn append_to_transaction(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        append: &AppendToTransaction,
    ) -> Result<Appended, AppendRefusal> {
        let id = append.partition;
        let unknown = AppendRefusal::UnknownPartition { partition: id };
        let Some(topic) = self.derived.catalog.read().topic_by_id(id.topic).cloned() else { return Err(unknown) };
        // Only its source may write to the topic of a source. Some other topics accept only the writes of SQL.
        if append.transactional_id.as_str().starts_with(SQL_TRANSACTION_PREFIX) {
            self.check_topic_source(&topic, None)?;
        } else {
            self.check_topic_writer(&topic, source_of(&append.transactional_id))?;
        }
        let Some(partition) = self.partitions.get_mut(&id) else { return Err(unknown) };
        if topic.settings.internal {
            return Err(AppendRefusal::InternalTopic { name: topic.name.clone() });
        }
        if topic.settings.streams {
            return Err(TransactionRefusal::EventTopic { partition: id }.into());
        }
        let producer = producer_of(&append.transactional_id, Offered::Whole(&append.batch))?;
        self.derived.transactions.write().admit(&producer, id, append.joins, time)?;
        let (appended, count) = partition.append_in_transaction(&append.batch, circumstances(at, time, &topic))?;
        if count > 0 {
            self.changed.append(id);
            partition.log().wake();
            // The conflict check of SQL commits must know that these offsets change no key yet.
            self.note_uncommitted(id, appended.base_offset..appended.next_offset);
        }
        Ok(appended)
    }

    pub(crate) fn add_to_transaction(
        &mut self,
        time: TimestampMs,
        add: &AddToTransaction,
    ) -> Result<(), TransactionRefusal> {
        for partition in &add.partitions {
            self.check_may_join(*partition)?;
            self.check_writer([*partition], None)?;
        }
        self.derived.transactions.write().add(add, time)
    }

    pub(crate) fn commit_offsets_in_transaction(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        commit: &CommitOffsetsInTransaction,
    ) -> Result<(), TransactionRefusal> {
        let CommitOffsetsInTransaction { producer, joins, commit, seen } = commit;
        let mut transactions = self.derived.transactions.write();
        transactions.check_after_offsets(producer, *seen)?;
        transactions.admit_group(producer, &commit.group, *joins, time)?;
        if seen.is_some() {
            transactions.note_offsets(producer.id, at.lsn);
        }
        drop(transactions);

        let partitions = &self.partitions;
        let exists = |partition| partitions.contains_key(&partition);
        self.derived.groups.write().commit_in_transaction(producer.id, commit, (at.lsn, time), exists);
        Ok(())
    }

    pub(crate) fn end_transaction(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        end: &EndTransaction,
    ) -> Result<ProducerIdAllocated, TransactionRefusal> {
        let base = self.producer_id_base();
        let allocate = || self.counters.allocate_producer_id(base, time);
        let ended = self.derived.transactions.write().end(end, time, allocate);
        let (producer_identity, ending) = ended?;
        // A repeated end counts too, because an earlier repetition can still be on its way.
        if end.seen.is_some() {
            self.derived.transactions.write().note_end(end.producer.id, at.lsn);
        }
        self.carry_out_ending(at, time, ending);
        Ok(producer_identity)
    }

    /// Applies a cleanup: it aborts a transaction that has timed out or hangs, or forgets an unused transactional id.
    pub(crate) fn sweep_transaction(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        sweep: &SweepTransaction,
    ) -> Result<(), TransactionRefusal> {
        match sweep {
            SweepTransaction::TimedOut { producer, started } => {
                let ending = self.derived.transactions.write().time_out(producer, *started, time)?;
                self.carry_out_ending(at, time, Some(ending));
                Ok(())
            }
            SweepTransaction::Unused { transactional_id, unused_ms } => {
                self.derived.transactions.write().forget_unused(transactional_id, *unused_ms, time)
            }
            SweepTransaction::Hanging { partition, producer, epoch } => {
                self.abort_hanging(at, time, *partition, *producer, *epoch)
            }
        }
    }

    /// Aborts the transactions that have records in an existing partition, and fences their producers.
    pub(crate) fn abort_all_in(&mut self, at: EntryId, time: TimestampMs, id: PartitionId) {
        for (producer, window) in self.partitions[&id].producers() {
            if window.open_from().is_some() {
                self.abort_hanging(at, time, id, producer, window.epoch()).expect("the epoch is the current one");
            }
        }
    }

    /// Aborts the transaction that `producer` has open in `partition`. If a transactional id owns it, it is aborted in
    /// all its partitions. Otherwise only this partition gets a marker.
    fn abort_hanging(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        partition: PartitionId,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<(), TransactionRefusal> {
        let Some(found) = self.partitions.get(&partition) else {
            return Err(TransactionRefusal::UnknownPartition { partition });
        };
        let known = found.producer(producer);
        if let Some((current, _)) = known.filter(|(current, _)| epoch < *current) {
            return Err(TransactionRefusal::Fenced { epoch, current });
        }
        let ending = self.derived.transactions.write().abort_hanging(partition, producer, time);
        if ending.is_some() {
            self.carry_out_ending(at, time, ending);
        } else if known.is_some_and(|(_, is_open)| is_open) {
            let partitions = [partition].into();
            let groups = Default::default();
            self.carry_out_ending(at, time, Some(Ending { producer, epoch, commits: false, partitions, groups }));
        }
        Ok(())
    }

    /// Writes markers to all partitions and offsets to all groups, makes them visible atomically, then wakes waiting
    /// readers.
    fn carry_out_ending(&mut self, at: EntryId, time: TimestampMs, ending: Option<Ending>) {
        let Some(Ending { producer, epoch, commits, partitions, groups }) = ending else { return };
        // A batch for a data shard (a further Raft group) arrives here later than it was sent. The recorded end keeps
        // it from joining the next transaction.
        if self.derived.has_data_shards() {
            self.derived.transactions.write().note_end(producer, at.lsn);
        }

        let mut ends = Vec::with_capacity(partitions.len());
        for id in &partitions {
            // A topic may have been deleted meanwhile.
            let topic = self.derived.catalog.read().topic_by_id(id.topic).cloned();
            let (Some(topic), Some(partition)) = (topic, self.partitions.get_mut(id)) else { continue };
            ends.push(partition.end_transaction(producer, epoch, commits, circumstances(at, time, &topic)));
            self.changed.append(*id);
        }
        // Held until the markers are visible in all partitions.
        let mut of_groups = self.derived.groups.write();
        of_groups.end_transaction(producer, &groups, commits);
        show(&ends);
        drop(of_groups);
        for partition in partitions.iter().filter_map(|id| self.partitions.get(id)) {
            partition.log().wake();
        }
    }

    /// Events must not be visible before they are committed, and the stream index cannot hold uncommitted events.
    fn check_may_join(&self, partition: PartitionId) -> Result<(), TransactionRefusal> {
        match self.derived.catalog.read().topic_by_id(partition.topic) {
            Some(topic) if topic.settings.streams => Err(TransactionRefusal::EventTopic { partition }),
            Some(topic) if topic.settings.internal => Err(TransactionRefusal::InternalTopic { partition }),
            Some(_) if self.partitions.contains_key(&partition) => Ok(()),
            _ => Err(TransactionRefusal::UnknownPartition { partition }),
        }
    }
}

/// The identity that a transactional batch claims.
pub(crate) fn producer_of(id: &TransactionalId, batch: Offered<'_>) -> Result<TransactionalProducer, AppendRefusal> {
    let header = batch.header()?;
    Ok(TransactionalProducer { transactional_id: id.clone(), id: header.producer_id, epoch: header.producer_epoch })
}

impl Counters {
    /// Returns a new producer id, which is at least the entry's time in microseconds.
    ///
    /// A node that starts from an older copy of its files has an older counter, while producers still use the ids that
    /// were given out after the copy. Its time is later than theirs, so it does not repeat these ids.
    /// `base` separates the ids of a timeline from those of the one before it, whatever the clock says.
    pub(crate) fn allocate_producer_id(&mut self, base: i64, time: TimestampMs) -> ProducerId {
        let time_us = time.0.clamp(0, PRODUCER_ID_TIME_MS_MAX) * 1000;
        let count = self.next_producer_id.max(time_us);
        self.next_producer_id = count + 1;
        ProducerId(base + count)
    }
}

#[cfg(test)]
mod tests;
