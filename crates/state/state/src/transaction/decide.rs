//! The rules for each request of a Kafka transaction: starting a producer, adding partitions, writing, and ending it.
//!
//! A transactional id belongs to one producer at a time, and clients repeat requests whose answers were lost. So each
//! rule must refuse a replaced producer, but recognize a retry. `Transactions` has the state of each id, a
//! `Transactional`, and `apply/transactions.rs` calls these rules for each command in the log.
//!
//! For example, the id `billing` has the producer id 5 with *epoch* 2, and an open transaction. A new instance calls
//! `init`, and gets epoch 3. Requests with epoch 2 are then refused, which is called *fencing*. `init` also returns an
//! `Ending`, which lists the partitions and groups in which the caller must abort the open transaction.
//!
//! A producer can also raise its own epoch. The old one is then saved as `previous_epoch`, to recognize a retry of that
//! request. When the epochs are exhausted, the id *rotates* to a new producer id with epoch 0, and `previous_producer`
//! serves the same purpose.
//!
//! A request can be delayed on its way from another member. So a command can have `seen`, an LSN that was applied
//! before its request was sent. It is refused if that precedes the producer's last end (`ended`). A request with
//! offsets is compared with the last offsets (`sent_offsets`) instead.

use daybook_command::{
    AddToTransaction, EndTransaction, InitProducer, ProducerIdAllocated, TransactionRefusal, TransactionalProducer,
};
use daybook_types::{GroupId, Lsn, PartitionId, ProducerEpoch, ProducerId, TimestampMs, TransactionalId};

use crate::transaction::transactional::is_exhausted;
use crate::transaction::{Ending, GROUPS_MAX, Open, Phase, TRANSACTIONAL_IDS_MAX, Transactional, Transactions};

/// Allocates unique producer ids.
pub trait ProducerIds {
    fn allocate(&mut self) -> ProducerId;
}

impl<F: FnMut() -> ProducerId> ProducerIds for F {
    fn allocate(&mut self) -> ProducerId {
        self()
    }
}

impl Transactions {
    /// Assigns a transactional id to the requesting producer and fences the previous one. Aborts any open transaction.
    pub fn init(
        &mut self,
        init: &InitProducer,
        time: TimestampMs,
        mut ids: impl ProducerIds,
    ) -> Result<(ProducerIdAllocated, Option<Ending>), TransactionRefusal> {
        let id = &init.transactional_id;
        let Some(before) = self.by_id.get(id) else {
            if self.by_id.len() >= TRANSACTIONAL_IDS_MAX {
                return Err(TransactionRefusal::TooManyIds { max: TRANSACTIONAL_IDS_MAX });
            }
            let new = Transactional {
                producer: ids.allocate(),
                epoch: ProducerEpoch(0),
                previous_producer: ProducerId::NONE,
                previous_epoch: ProducerEpoch::NONE,
                timeout_ms: init.timeout_ms,
                phase: Phase::Empty,
                updated: time,
                ended: Lsn(0),
                sent_offsets: Lsn(0),
            };
            return Ok((self.put_and_answer(id, new), None));
        };
        let mut next =
            Transactional { timeout_ms: init.timeout_ms, updated: time, sent_offsets: Lsn(0), ..before.clone() };
        let ending = next.abort_open();
        match init.expected {
            // A new producer names no earlier identity, and always takes over. One that names its id and epoch only
            // asks for the next epoch (KIP-360), and is refused if it was replaced.
            None => next.take_epoch(ProducerEpoch::NONE, &mut ids),
            Some((producer, epoch)) => {
                let is_repeated_rotation = producer == before.previous_producer && is_exhausted(epoch);
                if producer != before.producer && !is_repeated_rotation {
                    return Err(TransactionRefusal::Fenced { epoch, current: before.epoch });
                }
                if producer == before.producer && epoch == before.epoch {
                    next.take_epoch(epoch, &mut ids);
                } else if epoch == before.previous_epoch && ending.is_none() {
                    // A retry: the first response was lost.
                    next.phase = Phase::Empty;
                } else {
                    return Err(TransactionRefusal::Fenced { epoch, current: before.epoch });
                }
            }
        }
        Ok((self.put_and_answer(id, next), ending))
    }

    /// Checks that the producer may write to the partition in its transaction. With `joins`, any partition is allowed.
    pub fn admit(
        &mut self,
        producer: &TransactionalProducer,
        partition: PartitionId,
        joins: bool,
        time: TimestampMs,
    ) -> Result<(), TransactionRefusal> {
        let found = self.current(producer)?;
        match found.open() {
            Some(open) if open.partitions.contains(&partition) => Ok(()),
            _ if !joins => Err(TransactionRefusal::PartitionNotAdded { partition }),
            _ => {
                self.change_open(&producer.transactional_id, time, |open| {
                    open.partitions.insert(partition);
                });
                Ok(())
            }
        }
    }

    /// Whether the producer has ended a transaction after the entry `seen`. A batch from before then must not join its
    /// next transaction, which can have the same epoch.
    pub fn has_ended_after(&self, producer: &TransactionalProducer, seen: Lsn) -> Result<bool, TransactionRefusal> {
        Ok(self.current(producer)?.ended > seen)
    }

    /// Refuses a request that may have been sent before the producer's last end, and so may belong to an earlier transaction.
    fn check_after_end(&self, producer: &TransactionalProducer, seen: Option<Lsn>) -> Result<(), TransactionRefusal> {
        self.check_after(producer, seen, |found| found.ended)
    }

    /// Refuses offsets that may have been sent before the producer's last offsets, which they would replace.
    pub fn check_after_offsets(
        &self,
        producer: &TransactionalProducer,
        seen: Option<Lsn>,
    ) -> Result<(), TransactionRefusal> {
        self.check_after(producer, seen, |found| found.sent_offsets)
    }

    fn check_after(
        &self,
        producer: &TransactionalProducer,
        seen: Option<Lsn>,
        last: fn(&Transactional) -> Lsn,
    ) -> Result<(), TransactionRefusal> {
        match seen {
            Some(seen) if last(self.current(producer)?) > seen => Err(TransactionRefusal::Overtaken),
            _ => Ok(()),
        }
    }

    /// Records an end for [`Self::has_ended_after`], and for the commands that have `seen`.
    pub fn note_end(&mut self, producer: ProducerId, lsn: Lsn) {
        self.change_by_producer(producer, |found| found.ended = lsn);
    }

    /// Records offsets for [`Self::check_after_offsets`].
    pub fn note_offsets(&mut self, producer: ProducerId, lsn: Lsn) {
        self.change_by_producer(producer, |found| found.sent_offsets = lsn);
    }

    fn change_by_producer(&mut self, producer: ProducerId, change: impl FnOnce(&mut Transactional)) {
        if let Some(id) = self.by_producer.get(&producer)
            && let Some(found) = self.by_id.get_mut(id)
        {
            change(found);
            self.changed.insert(id.clone());
        }
    }

    /// Checks that the producer may commit the group's offsets in its transaction. With `joins`, any group is allowed.
    pub fn admit_group(
        &mut self,
        producer: &TransactionalProducer,
        group: &GroupId,
        joins: bool,
        time: TimestampMs,
    ) -> Result<(), TransactionRefusal> {
        let found = self.current(producer)?;
        match found.open() {
            Some(open) if open.groups.contains(group) => Ok(()),
            _ if !joins => Err(TransactionRefusal::GroupNotAdded { group: group.clone() }),
            _ => self.add_all(producer, &[], std::slice::from_ref(group), time),
        }
    }

    /// Adds to the open transaction; begins one if there is none.
    pub fn add(&mut self, add: &AddToTransaction, time: TimestampMs) -> Result<(), TransactionRefusal> {
        self.check_after_end(&add.producer, add.seen)?;
        self.add_all(&add.producer, &add.partitions, &add.groups, time)
    }

    fn add_all(
        &mut self,
        producer: &TransactionalProducer,
        partitions: &[PartitionId],
        groups: &[GroupId],
        time: TimestampMs,
    ) -> Result<(), TransactionRefusal> {
        let groups_before = self.current(producer)?.open().map_or(0, |open| open.groups.len());
        if groups_before + groups.len() > GROUPS_MAX {
            return Err(TransactionRefusal::TooManyGroups { max: GROUPS_MAX });
        }
        self.change_open(&producer.transactional_id, time, |open| {
            open.partitions.extend(partitions);
            open.groups.extend(groups.iter().cloned());
        });
        Ok(())
    }

    /// Changes the open transaction of an id that is known; begins one if there is none.
    fn change_open(&mut self, id: &TransactionalId, time: TimestampMs, change: impl FnOnce(&mut Open)) {
        let Some(found) = self.by_id.get_mut(id) else { return };
        found.updated = time;
        if let Phase::Ongoing(open) = &mut found.phase {
            change(open);
            self.changed.insert(id.clone());
            return;
        }
        let mut open = Open::at(time);
        change(&mut open);
        let next = Transactional { phase: Phase::Ongoing(open), ..found.clone() };
        self.put(id.clone(), next);
    }

    /// Commits or aborts the producer's transaction. A retry gets the original answer.
    pub fn end(
        &mut self,
        end: &EndTransaction,
        time: TimestampMs,
        ids: impl ProducerIds,
    ) -> Result<(ProducerIdAllocated, Option<Ending>), TransactionRefusal> {
        self.check_after_end(&end.producer, end.seen)?;

        let id = &end.producer.transactional_id;
        let found = self.by_id.get(id).ok_or_else(|| TransactionRefusal::UnknownId { transactional_id: id.clone() })?;
        let taken =
            if end.bumps_epoch { found.end_with_bump(end, time, ids) } else { found.end_without_bump(end, time) };
        match taken? {
            None => Ok((found.producer_identity(), None)),
            Some((next, ending)) => Ok((self.put_and_answer(id, next), ending)),
        }
    }

    /// Aborts an open transaction that has timed out at `time`, and fences the producer.
    pub fn time_out(
        &mut self,
        producer: &TransactionalProducer,
        started: TimestampMs,
        time: TimestampMs,
    ) -> Result<Ending, TransactionRefusal> {
        let found = self.current(producer)?;
        let is_due = found.open().is_some_and(|open| open.started == started)
            && found.deadline().is_some_and(|deadline| deadline <= time);
        if !is_due {
            return Err(TransactionRefusal::InvalidState { state: found.phase.name(), wish: "timed out" });
        }
        let wish = "timed out";
        self.fence(&producer.transactional_id.clone(), time)
            .ok_or(TransactionRefusal::InvalidState { state: "not open", wish })
    }

    /// Aborts the producer's transaction that includes the partition, and fences the producer. `None` if there is none.
    pub fn abort_hanging(&mut self, partition: PartitionId, producer: ProducerId, time: TimestampMs) -> Option<Ending> {
        if !self.involves(producer, partition) {
            return None;
        }
        let id = self.by_producer.get(&producer)?.clone();
        self.fence(&id, time)
    }

    /// Removes a transactional id that was unused for `unused_ms`.
    pub fn forget_unused(
        &mut self,
        id: &TransactionalId,
        unused_ms: i64,
        time: TimestampMs,
    ) -> Result<(), TransactionRefusal> {
        let found = self.by_id.get(id).ok_or_else(|| TransactionRefusal::UnknownId { transactional_id: id.clone() })?;
        if !found.is_unused(time, unused_ms) {
            return Err(TransactionRefusal::InvalidState { state: found.phase.name(), wish: "forgotten" });
        }
        self.remove(id);
        Ok(())
    }

    fn fence(&mut self, id: &TransactionalId, time: TimestampMs) -> Option<Ending> {
        let mut next = self.by_id.get(id)?.clone();
        let ending = next.abort_open()?;
        next.epoch = ending.epoch;
        next.previous_epoch = ProducerEpoch::NONE;
        next.phase = Phase::Aborted;
        next.updated = time;
        self.put(id.clone(), next);
        Some(ending)
    }

    /// The state of the transactional id, if the producer's id and epoch are still current.
    fn current(&self, producer: &TransactionalProducer) -> Result<&Transactional, TransactionRefusal> {
        let transactional_id = &producer.transactional_id;
        let unknown = || TransactionRefusal::UnknownId { transactional_id: transactional_id.clone() };
        let found = self.by_id.get(transactional_id).ok_or_else(unknown)?;
        if found.producer != producer.id {
            return Err(found.other_producer(producer));
        }
        if found.epoch != producer.epoch {
            return Err(TransactionRefusal::Fenced { epoch: producer.epoch, current: found.epoch });
        }
        Ok(found)
    }

    fn put_and_answer(&mut self, id: &TransactionalId, transactional: Transactional) -> ProducerIdAllocated {
        let producer_identity = transactional.producer_identity();
        self.put(id.clone(), transactional);
        producer_identity
    }
}

/// The state after an end and the work to do; `None` for a retry.
type Ended = Result<Option<(Transactional, Option<Ending>)>, TransactionRefusal>;

impl Transactional {
    fn producer_identity(&self) -> ProducerIdAllocated {
        ProducerIdAllocated { id: self.producer, epoch: self.epoch }
    }

    /// The epoch does not change, so only the state distinguishes an end from its retry.
    fn end_without_bump(&self, end: &EndTransaction, time: TimestampMs) -> Ended {
        if end.producer.id != self.producer {
            return Err(self.other_producer(&end.producer));
        }
        if end.producer.epoch != self.epoch {
            return Err(self.fenced(&end.producer));
        }
        match (&self.phase, end.commits) {
            (Phase::Ongoing(open), commits) => {
                let next = Self { phase: Phase::ended(commits), updated: time, ..self.clone() };
                Ok(Some((next, Some(self.ending(open, self.epoch, commits)))))
            }
            (Phase::Committed, true) | (Phase::Aborted, false) => Ok(None),
            _ => Err(self.invalid(end)),
        }
    }

    /// The epoch increases, so an end with the previous epoch is a retry, and one with the current epoch ends the next
    /// transaction. Aborting an empty transaction still increases the epoch, because a batch may be in flight
    /// (KIP-890).
    fn end_with_bump(&self, end: &EndTransaction, time: TimestampMs, mut ids: impl ProducerIds) -> Ended {
        let TransactionalProducer { id, epoch, .. } = end.producer;
        let is_repeated_rotation =
            id == self.previous_producer && is_exhausted(epoch) && self.epoch == ProducerEpoch(0);
        if id != self.producer && !is_repeated_rotation {
            return Err(self.other_producer(&end.producer));
        }
        let is_ended = matches!(self.phase, Phase::Committed | Phase::Aborted);
        let is_repeated = is_ended && (is_repeated_rotation || epoch.next() == self.epoch);
        if is_repeated {
            return if self.phase == Phase::ended(end.commits) { Ok(None) } else { Err(self.invalid(end)) };
        }
        if id != self.producer || epoch != self.epoch {
            return Err(self.fenced(&end.producer));
        }
        let ending = match (&self.phase, end.commits) {
            (Phase::Ongoing(open), commits) => Some(self.ending(open, epoch.next(), commits)),
            (_, false) => None,
            (_, true) => return Err(self.invalid(end)),
        };
        let mut next = Self { phase: Phase::ended(end.commits), updated: time, ..self.clone() };
        if self.is_exhausted() {
            next.rotate(epoch, &mut ids);
        } else {
            next.previous_epoch = epoch;
            next.epoch = epoch.next();
        }
        Ok(Some((next, ending)))
    }

    /// Aborts the open transaction with markers of the next epoch. The caller must set the phase.
    fn abort_open(&mut self) -> Option<Ending> {
        let open = self.open()?;
        Some(self.ending(open, self.epoch.next(), false))
    }

    /// Starts a new epoch, with a new producer id if the epochs are exhausted.
    fn take_epoch(&mut self, previous: ProducerEpoch, ids: &mut impl ProducerIds) {
        self.phase = Phase::Empty;
        if self.is_exhausted() {
            self.rotate(previous, ids);
        } else {
            self.epoch = self.epoch.next();
            self.previous_epoch = previous;
        }
    }

    fn rotate(&mut self, previous: ProducerEpoch, ids: &mut impl ProducerIds) {
        self.previous_producer = self.producer;
        self.producer = ids.allocate();
        self.epoch = ProducerEpoch(0);
        self.previous_epoch = previous;
    }

    fn ending(&self, open: &Open, epoch: ProducerEpoch, commits: bool) -> Ending {
        let Open { partitions, groups, .. } = open.clone();
        Ending { producer: self.producer, epoch, commits, partitions, groups }
    }

    fn other_producer(&self, producer: &TransactionalProducer) -> TransactionRefusal {
        let transactional_id = producer.transactional_id.clone();
        TransactionRefusal::OtherProducer { transactional_id, producer: producer.id, current: self.producer }
    }

    fn fenced(&self, producer: &TransactionalProducer) -> TransactionRefusal {
        TransactionRefusal::Fenced { epoch: producer.epoch, current: self.epoch }
    }

    fn invalid(&self, end: &EndTransaction) -> TransactionRefusal {
        let wish = if end.commits { "committed" } else { "aborted" };
        TransactionRefusal::InvalidState { state: self.phase.name(), wish }
    }
}

impl Phase {
    fn ended(commits: bool) -> Self {
        if commits { Self::Committed } else { Self::Aborted }
    }
}
